//! The keys of metadata by which `rollcall sync` describes a copy. A heartbeat cannot remove a key, so an empty text
//! counts as none.

/// Each copy has this key. The value names the registry or the platform of the original.
pub const COPIED_FROM: &str = "rollcall-copied-from";

/// The machine on which the original runs.
pub const MACHINE: &str = "rollcall-machine";

/// Its pod, as `NAMESPACE/NAME`.
pub const POD: &str = "rollcall-pod";

/// Why it is not active.
pub const REASON: &str = "rollcall-reason";

/// Since when it has awaited its first success, in RFC 3339. Meanwhile its `error` raises no alert. A client of Eureka
/// that is `STARTING` has this key too, with the text `true`.
pub const STARTING: &str = "rollcall-starting";
