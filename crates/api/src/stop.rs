//! How an instance says that its program stops in an orderly way, or has crashed.

/// The key of the metadata that marks the instance as stopping. Its `degraded` then raises no alert. It is metadata,
/// because nodes of all versions accept that. A heartbeat cannot remove a key, so an empty text counts as none.
pub const STOPPING: &str = "rollcall-stopping";

/// The key of the metadata by which `rollcall run` tells two starts with one id apart.
pub const STARTED: &str = "rollcall-started";

/// The key of the metadata that says how the program has failed, such as `exit code 1`. The instance reports it together
/// with the status `error`, just before it deregisters.
pub const CRASHED: &str = "rollcall-crashed";
