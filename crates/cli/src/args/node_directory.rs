//! The flags of commands that work on a node's data directory.

use std::path::PathBuf;

use clap::Args;

use super::PATH;

#[derive(Args, Debug)]
pub(crate) struct NodeDirectory {
    /// Data directory of the node [default: as for `serve`, from the node's variables and configuration file]
    #[arg(long, value_name = "DIR", value_parser = PATH)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Configuration file of the node, with its data directory and addresses
    #[arg(long, value_name = "FILE", value_parser = PATH)]
    pub(crate) config: Option<PathBuf>,
}
