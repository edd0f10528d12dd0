//! How an instance says that its program stops in an orderly way.

/// The key of the metadata that marks the instance as stopping. Its `degraded` then raises no alert. It is metadata,
/// because nodes of all versions accept that. A heartbeat cannot remove a key, so an empty text counts as none.
pub const STOPPING: &str = "rollcall-stopping";
