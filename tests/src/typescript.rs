//! Finds what the tests of the TypeScript SDK need.

use std::path::PathBuf;

use crate::{Missing, python_tool, skip, workspace};

/// The Node that `scripts/lib/typescript.sh` installs. None unless that script has also built the SDK.
pub(crate) fn find_typescript_node() -> Option<PathBuf> {
    let is_built = workspace().join("sdk/typescript/dist/index.js").is_file();
    python_tool("typescript", "node").filter(|_| is_built)
}

/// As [`find_typescript_node`], but records a skip of `what` if there is none.
pub fn typescript_node(what: &str) -> Option<PathBuf> {
    let node = find_typescript_node();
    if node.is_none() {
        skip(what, Missing::Tool("node and tsc"));
    }
    node
}
