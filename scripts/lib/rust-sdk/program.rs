//! A user's program, which has only the archives of the SDK's crates. `scripts/lib/rust-sdk.sh` builds and runs it.

/// In the workspace, these tests always run with serde_json's `preserve_order`.
#[path = "../crates/rollcall-signature/tests/vector.rs"]
mod vector;

use rollcall_client::Client;

#[test]
fn json_maps_stay_sorted() {
    assert_eq!(serde_json::json!({"b": 1, "a": 2}).to_string(), r#"{"a":2,"b":1}"#);
}

/// The script sets this variable to a word that the SDK refuses.
#[test]
fn only_from_env_reads_the_variables() {
    assert_eq!(Client::from_env().unwrap_err().to_string(), "use ROLLCALL_FIXED_ENDPOINTS");
    Client::builder().endpoint("127.0.0.1:1").build().unwrap();
}
