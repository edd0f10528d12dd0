//! Finds what the tests of the TypeScript SDK need.

use std::path::PathBuf;

use crate::{Missing, python_tool, skip, workspace};

/// The Node that `scripts/lib/typescript.sh` installs. None, and a skip of `what`, unless `scripts/test` has built the SDK.
pub fn typescript_node(what: &str) -> Option<PathBuf> {
    let is_built = workspace().join("sdk/typescript/dist/index.js").is_file();
    let node = python_tool("typescript", "node").filter(|_| is_built);
    if node.is_none() {
        skip(what, Missing::Tool("node and tsc"));
    }
    node
}
