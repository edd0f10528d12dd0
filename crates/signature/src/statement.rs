//! The exact bytes that a signature covers.

use aws_lc_rs::digest;
use serde_json::{Map, Value, json};

use crate::canonical::{NotCanonical, canonical};
use crate::key::SigningKey;

/// The field of a registration that holds its signature.
pub const SIGNATURE: &str = "signature";

/// The field of a registration that holds the signer's public key. The signature covers it.
pub const PUBLIC_KEY: &str = "public_key";

/// Length of a derived id, in hexadecimal digits.
const ID_DIGITS: usize = 32;

/// Returns the bytes to sign for a registration: the document as it is sent, without its signature.
///
/// # Errors
/// As [`canonical`].
pub fn registration(document: &Map<String, Value>) -> Result<String, NotCanonical> {
    let mut signed = document.clone();
    // This may reorder the other members, but the canonical text sorts them.
    signed.remove(SIGNATURE);
    canonical(&Value::Object(signed))
}

/// Returns the bytes to sign for a deregistration. They include the signature of the registration to remove, so that an
/// attacker cannot replay the deregistration against a later registration of the same id.
pub fn deregistration(id: &str, owner: &str, registration_signature: &str) -> String {
    let statement = json!({
        "action": "deregister", "id": id, "owner": owner, "registration_signature": registration_signature,
    });
    canonical(&statement).expect("it holds no number")
}

/// Derives the id of a registration that has none, from a hash of its signed bytes. A repeated request therefore gets
/// the same id.
pub fn derive_id(signed: &str) -> String {
    let hash = digest::digest(&digest::SHA256, signed.as_bytes());
    let digits: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    digits[..ID_DIGITS].to_owned()
}

/// Signs a registration: sets its public key and its signature, and replaces any that it has.
///
/// # Errors
/// As [`canonical`].
pub fn sign_registration(document: &mut Map<String, Value>, key: &SigningKey) -> Result<(), NotCanonical> {
    document.insert(PUBLIC_KEY.to_owned(), key.public_key().to_string().into());
    let signature = key.sign(registration(document)?.as_bytes());
    document.insert(SIGNATURE.to_owned(), signature.to_string().into());
    Ok(())
}
