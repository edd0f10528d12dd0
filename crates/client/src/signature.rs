//! Signs registrations and deregistrations, and manages signature settings.

use std::time::{SystemTime, UNIX_EPOCH};

use reqwest::Method;
use reqwest::header::{IF_MATCH, IF_NONE_MATCH};
use rollcall_api::{
    DeregisterRequest, OwnerKeyInfo, OwnerKeysResponse, PutOwnerKeyRequest, Registered, RemoveOwnerKeyResponse,
    ServiceSignatureResponse, SetSignaturesRequest, SignatureMode, SignaturesResponse,
};
use rollcall_signature::{SigningKey, statement};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::client::{Client, Condition, addressable, condition_header};
use crate::error::Error;
use crate::query::{Consistency, Federated};
use crate::request::{Repeat, Request};

const REGISTER: [&str; 3] = ["api", "services", "register"];
const SIGNATURES: [&str; 2] = ["api", "signatures"];
const OWNER_KEYS: [&str; 2] = ["api", "owner-keys"];

/// The metadata key for the time of signing. It makes a registration differ from one that its owner has withdrawn.
const SIGNED_AT: &str = "signed_at_ms";

impl Client {
    /// Gives a registration an id if it has none. A repeated request then creates no second instance. A signed
    /// registration gets its id from its content.
    pub(crate) fn choose_id(&self, document: &mut Value) {
        if let Value::Object(fields) = document
            && fields.get("id").is_none_or(Value::is_null)
            && self.signing_key().is_none()
            && !fields.contains_key(statement::SIGNATURE)
        {
            fields.insert("id".to_owned(), Uuid::new_v4().to_string().into());
        }
    }

    /// Returns the registration as it is if this client has no key.
    pub(crate) fn sign_if_possible(&self, document: Value) -> Result<Value, Error> {
        match (self.signing_key(), document) {
            (Some(key), Value::Object(members)) => signed(members, key),
            (_, document) => Ok(document),
        }
    }

    pub(crate) async fn register_document(
        &self,
        document: &Value,
        condition: Option<Condition>,
    ) -> Result<Registered, Error> {
        let Some((key, members)) = self.signing_key().zip(document.as_object()) else {
            return self.send_registration(document, condition).await;
        };
        let registered = self.send_registration(&signed(members.clone(), key)?, condition).await;
        match registered {
            // The owner withdrew this exact document. Signing one with the current time registers it again.
            Err(error) if error.code() == Some("signature_replayed") => {
                let mut members = members.clone();
                if !stamp_registration(&mut members) {
                    return Err(error);
                }
                self.send_registration(&signed(members, key)?, condition).await
            }
            registered => registered,
        }
    }

    async fn send_registration(&self, document: &Value, condition: Option<Condition>) -> Result<Registered, Error> {
        // A signed registration without an id gets one from its content, so a repetition has the same id.
        let has_id = !document["id"].is_null() || !document[statement::SIGNATURE].is_null();
        let repeat = if condition.is_none() && has_id { Repeat::Safe } else { Repeat::IfNotApplied };
        let request = Request::new(Method::POST, &REGISTER, repeat).json(document)?;
        let request = match condition.map(condition_header) {
            Some((absent, value)) => request.header(if absent { IF_NONE_MATCH } else { IF_MATCH }, value),
            None => request,
        };
        self.send(&request).await
    }

    /// The body of a deregistration. None if this client does not sign, or the registration is not signed.
    pub(crate) async fn signed_deregistration(&self, id: &str) -> Result<Option<DeregisterRequest>, Error> {
        let Some(key) = self.signing_key() else { return Ok(None) };
        // The signature must cover the latest registration, whichever node has it.
        let latest = Consistency { linearizable: true, ..Consistency::default() };
        let service = self.instance(id, latest, Federated::No).await?;
        let Some((owner, signature)) = service.owner.zip(service.signature) else { return Ok(None) };
        let statement = statement::deregistration(id, &owner, &signature);
        let deregistration_signature = Some(key.sign(statement.as_bytes()).to_string());
        Ok(Some(DeregisterRequest { deregistration_signature }))
    }

    /// Returns how the tenant treats signatures.
    ///
    /// # Errors
    /// 503 while no leader is known.
    pub async fn signatures(&self) -> Result<SignaturesResponse, Error> {
        self.send(&Request::new(Method::GET, &SIGNATURES, Repeat::Safe)).await
    }

    /// Sets how the tenant treats signatures. `None` restores the configuration of the nodes.
    ///
    /// # Errors
    /// 409 `too_many_signature_modes`.
    pub async fn set_signatures(&self, mode: Option<SignatureMode>) -> Result<SignaturesResponse, Error> {
        self.set(&SIGNATURES, mode.map(|mode| SetSignaturesRequest { mode })).await
    }

    /// Returns owners and their keys, sorted by name: up to `limit` owners after `after`.
    ///
    /// # Errors
    /// 400 for a limit above 1,000; 503 while no leader is known.
    pub async fn owner_keys(&self, after: Option<&str>, limit: Option<u32>) -> Result<OwnerKeysResponse, Error> {
        let after = after.map(|after| ("after", after.to_owned()));
        let limit = limit.map(|limit| ("limit", limit.to_string()));
        let request = Request::new(Method::GET, &OWNER_KEYS, Repeat::Safe);
        self.send(&request.query(after.into_iter().chain(limit).collect())).await
    }

    /// Sets the key of an owner.
    ///
    /// # Errors
    /// 400 for an invalid key; 409 `too_many_owner_keys`.
    pub async fn put_owner_key(&self, owner: &str, public_key: &str) -> Result<OwnerKeyInfo, Error> {
        let [api, keys] = OWNER_KEYS;
        let body = PutOwnerKeyRequest { public_key: public_key.to_owned() };
        self.send(&Request::new(Method::PUT, &[api, keys, addressable(owner)?], Repeat::Safe).json(&body)?).await
    }

    /// Removes the key of an owner. The next key that signs in the owner's name becomes the owner's key.
    ///
    /// # Errors
    /// 404 `owner_key_not_found`.
    pub async fn remove_owner_key(&self, owner: &str) -> Result<RemoveOwnerKeyResponse, Error> {
        let [api, keys] = OWNER_KEYS;
        let path = [api, keys, addressable(owner)?];
        self.send(&Request::new(Method::DELETE, &path, Repeat::IfNotApplied)).await
    }

    /// Returns an instance's signature and the signed document, so that a client can verify it.
    ///
    /// # Errors
    /// 404 `not_found`, `not_signed`.
    pub async fn service_signature(&self, id: &str) -> Result<ServiceSignatureResponse, Error> {
        let path = ["api", "services", addressable(id)?, "signature"];
        self.send(&Request::new(Method::GET, &path, Repeat::Safe)).await
    }
}

fn signed(mut document: Map<String, Value>, key: &SigningKey) -> Result<Value, Error> {
    statement::sign_registration(&mut document, key).map_err(|source| Error::Sign { source })?;
    Ok(Value::Object(document))
}

/// Writes the current time into a registration's metadata, so that it differs from an earlier, withdrawn one. Returns
/// false if its metadata is not an object.
pub fn stamp_registration(registration: &mut Map<String, Value>) -> bool {
    let metadata = registration.entry("metadata").or_insert_with(|| json!({}));
    let Some(metadata) = metadata.as_object_mut() else { return false };
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    metadata.insert(SIGNED_AT.to_owned(), u64::try_from(since.as_millis()).unwrap_or(u64::MAX).into());
    true
}
