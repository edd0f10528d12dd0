//! `rollcall cluster upgrade`.

use std::path::PathBuf;

use clap::Args;

use super::PATH;

#[derive(Args, Debug)]
pub(crate) struct Upgrade {
    /// Fail with exit code 4 if the next node may not be replaced now
    #[arg(long, conflicts_with = "finish")]
    pub(crate) check: bool,
    /// Wait until the next node may be replaced, for up to --timeout [default: 60s]
    #[arg(long, conflicts_with = "finish")]
    pub(crate) wait: bool,
    /// Configuration file of the next node, to check with its variables whether this program accepts the settings
    /// [default: ROLLCALL_CONFIG, else /etc/rollcall/node.toml if it exists]
    #[arg(long, value_name = "FILE", value_parser = PATH, conflicts_with = "finish")]
    pub(crate) config: Option<PathBuf>,
    /// Finish the upgrade, once every node runs the new program. After that, no node can go back to an earlier one
    #[arg(long)]
    pub(crate) finish: bool,
    /// Check whether the upgrade can be finished, and change nothing
    #[arg(long, requires = "finish")]
    pub(crate) dry_run: bool,
}
