//! `rollcall completions`.

use clap_complete::Shell;

use crate::args;
use crate::failure::Failure;
use crate::output;

pub(super) fn run(shell: Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut args::command(), "rollcall", &mut script);
    output::print(&String::from_utf8_lossy(&script))
}
