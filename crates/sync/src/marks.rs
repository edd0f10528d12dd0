//! What sets copies apart from other instances: their mark and their ids.

use std::fmt::Write;

pub use rollcall_client::api::copy_keys::COPIED_FROM;
use xxhash_rust::xxh3::xxh3_128;

/// Only in the metadata of a platform's copies: its identity. The lock has that only while a process runs.
pub(crate) const PLATFORM: &str = "rollcall-platform";

/// Ids, names, versions and places have at most this length.
pub(crate) const TEXT_BYTES_MAX: usize = 256;

/// The id of an instance's copy. `origin` keeps it apart from all other ids. Consul's routes accept no slash and no
/// percent sign in an id.
pub(crate) fn copy_id(origin: &str, id: &str) -> String {
    let mut copy = format!("{origin}:");
    for byte in id.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte) {
            copy.push(char::from(byte));
        } else {
            // A String accepts all text.
            let _ = write!(copy, "={byte:02X}");
        }
    }
    copy
}

/// Before the hash in a shortened id. [`copy_id`] never writes it.
pub(crate) const SHORTENED: &str = "==";

/// The id of a copy in Rollcall. If it is too long, a hash of all of it replaces its end.
pub(crate) fn short_copy_id(origin: &str, id: &str) -> String {
    let id = copy_id(origin, id);
    if id.len() <= TEXT_BYTES_MAX {
        return id;
    }
    let end = format!("{SHORTENED}{:032x}", xxh3_128(id.as_bytes()));
    format!("{}{end}", &id[..id.floor_char_boundary(TEXT_BYTES_MAX - end.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_id_is_distinct_and_has_only_plain_characters() {
        assert_eq!(copy_id("consul:dc1", "node-7:orders_8080"), "consul:dc1:node-7:orders_8080");
        assert_eq!(copy_id("rollcall:default", "http://h/ü%"), "rollcall:default:http:=2F=2Fh=2F=C3=BC=25");
        assert_ne!(copy_id("x", "a=2F"), copy_id("x", "a/"));
    }
}
