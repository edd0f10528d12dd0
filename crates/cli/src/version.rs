//! What `rollcall --version` prints.

use std::sync::LazyLock;

use rollcall_server::offline::FEATURE_LEVEL;

static VERSION: LazyLock<String> = LazyLock::new(|| {
    format!("{} ({}, feature level {FEATURE_LEVEL})", env!("CARGO_PKG_VERSION"), env!("BUILT_FROM"))
});

/// For example `0.7.0 (commit 0123456789ab, feature level 11)`.
pub(crate) fn version() -> &'static str {
    &VERSION
}
