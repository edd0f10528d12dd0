//! The id of a program that was given none: the name of its service, and random digits.

use std::hash::{BuildHasher, RandomState};

use rollcall_client::Error;
use rollcall_signature::statement::SIGNATURE;
use serde_json::Value;

const DIGITS: usize = 12;

/// The default of `name_bytes_max`, and its highest value.
const ID_BYTES_MAX: usize = 256;

/// Which id a registration gets if it has none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ids {
    /// The SDK chooses a UUID, or the node the hash of a signed registration.
    Usual,
    Readable,
}

impl Ids {
    /// Registers a document. If the cluster's `name_bytes_max` is too low for a readable id, it gets the usual one.
    pub(super) async fn register<T>(
        self,
        document: &Value,
        register: impl AsyncFn(&Value) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let needs_id = self == Self::Readable && document["id"].is_null() && document[SIGNATURE].is_null();
        let Some(name) = document["name"].as_str().filter(|_| needs_id) else { return register(document).await };
        let mut with_id = document.clone();
        with_id["id"] = readable_id(name).into();
        match register(&with_id).await {
            Err(Error::Refused { problem, .. })
                if problem.errors.iter().any(|fault| ["id", "registration.id"].contains(&&*fault.field)) =>
            {
                register(document).await
            }
            registered => registered,
        }
    }
}

fn readable_id(name: &str) -> String {
    let name = &name[..name.floor_char_boundary(ID_BYTES_MAX - DIGITS - 1)];
    format!("{name}-{:0DIGITS$x}", RandomState::new().hash_one(name) >> (64 - 4 * DIGITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_has_as_much_of_the_name_as_fits() {
        let id = readable_id("web");
        assert!(id.starts_with("web-") && id.len() == 16 && id != readable_id("web"), "{id}");
        assert_eq!(readable_id(&"ü".repeat(128)).len(), 255);
    }
}
