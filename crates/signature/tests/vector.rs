//! A signed registration and its deregistration: this crate must produce and accept the same bytes.
//!
//! `vector.json` was made for Rollcall, and is no published vector. Its key is the public example of RFC 8032 (section
//! 7.1, test 1), so it protects nothing. OpenSSL's Ed25519 gives the same two signatures.

use rollcall_signature::{PublicKey, Signature, SigningKey, statement};
use serde_json::{Map, Value};

fn vector() -> Value {
    serde_json::from_str(include_str!("vector.json")).expect("the vector is JSON")
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_else(|| panic!("{name} is a text"))
}

fn request(vector: &Value) -> &Map<String, Value> {
    vector["request"].as_object().expect("an object")
}

#[test]
fn statement_matches_a_foreign_registration_signature() {
    let vector = vector();
    let request = request(&vector);
    let signed = statement::registration(request).expect("it has a canonical text");
    assert_eq!(signed, text(&vector, "signed_bytes_utf8"));
    assert_eq!(statement::derive_id(&signed), text(&vector, "signed_bytes_sha256")[..32]);
    let key = PublicKey::parse(text(&vector["request"], "public_key")).expect("a key");
    let signature = Signature::parse(text(&vector["request"], "signature")).expect("a signature");
    assert!(key.verifies(signed.as_bytes(), &signature));
    assert!(!key.verifies(&signed.as_bytes()[1..], &signature));
}

#[test]
fn statement_matches_a_foreign_deregistration_signature() {
    let vector = vector();
    let request = &vector["request"];
    let signed = statement::deregistration(text(request, "id"), text(request, "owner"), text(request, "signature"));
    assert_eq!(signed, text(&vector["deregistration"], "signed_bytes_utf8"));
    let key = PublicKey::parse(text(request, "public_key")).expect("a key");
    let signature = Signature::parse(text(&vector["deregistration"], "deregistration_signature"));
    assert!(key.verifies(signed.as_bytes(), &signature.expect("a signature")));
}

#[test]
fn signing_key_reproduces_the_foreign_signature() {
    let vector = vector();
    let seed = text(&vector, "private_key_hex");
    let seed: Vec<u8> = (0..32).map(|n| u8::from_str_radix(&seed[2 * n..2 * n + 2], 16).expect("digits")).collect();
    // The PKCS #8 encoding of an Ed25519 key is a constant header followed by the seed.
    let head = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
    let pem = pem::encode(&pem::Pem::new("PRIVATE KEY", [&head[..], &seed].concat()));
    let key = SigningKey::from_pem(&pem).expect("a key");
    let mut document = request(&vector).clone();
    document.remove("signature");
    document.remove("public_key");
    statement::sign_registration(&mut document, &key).expect("it has a canonical text");
    assert_eq!(document, *request(&vector));
}
