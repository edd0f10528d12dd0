//! `rollcall sign`.

use std::io;
use std::path::Path;

use rollcall_client::{Builder, Client, stamp_registration};
use rollcall_signature::{SigningKey, statement};
use serde::Serialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::read_text;
use super::register::read_document;
use crate::args::{Global, Sign, SignCommand, SignKey};
use crate::failure::Failure;
use crate::files::write_secret;
use crate::output::{self, Format};

#[derive(Serialize)]
struct Key {
    public_key: String,
}

#[derive(Serialize)]
struct Deregistration {
    deregistration_signature: String,
}

pub(super) fn run(args: Sign, format: Format) -> Result<(), Failure> {
    match args.command {
        None => {
            let (Some(file), Some(key)) = (args.file, args.key) else {
                return Err(Failure::Usage { what: "name a registration file, and a key with --key".to_owned() });
            };
            let document = signed(read_document(&file)?, &read_key(&key)?, args.stamp)?;
            // The output is a registration, so it is JSON in either format.
            output::show(Format::Json, &document, |_| String::new())
        }
        Some(SignCommand::Keygen { file }) => {
            let key = SigningKey::generate();
            write_new(&file, key.to_pem().as_bytes())?;
            show_public(&key, format)
        }
        Some(SignCommand::PublicKey { file }) => show_public(&read_key(&file)?, format),
        Some(SignCommand::Deregistration { id, owner, registration_signature, key }) => {
            let statement = statement::deregistration(&id, &owner, &registration_signature);
            let deregistration_signature = read_key(&key)?.sign(statement.as_bytes()).to_string();
            output::show(format, &Deregistration { deregistration_signature }, |signed| {
                format!("{}\n", signed.deregistration_signature)
            })
        }
    }
}

/// Returns a client that signs registrations if a key is given.
pub(super) fn client(global: &Global, key: &SignKey) -> Result<Client, Failure> {
    super::build(with_key(super::builder(global, global.tenant.as_deref())?, key)?)
}

pub(super) fn with_key(builder: Builder, key: &SignKey) -> Result<Builder, Failure> {
    let Some(path) = &key.sign_key else { return Ok(builder) };
    Ok(builder.signing_key(&Zeroizing::new(read_text(path)?)))
}

fn signed(mut document: Map<String, Value>, key: &SigningKey, stamp: bool) -> Result<Value, Failure> {
    if stamp {
        stamp_registration(&mut document);
    }
    statement::sign_registration(&mut document, key).map_err(|source| Failure::Sign { source })?;
    Ok(Value::Object(document))
}

fn show_public(key: &SigningKey, format: Format) -> Result<(), Failure> {
    let key = Key { public_key: key.public_key().to_string() };
    output::show(format, &key, |key| format!("{}\n", key.public_key))
}

fn read_key(path: &Path) -> Result<SigningKey, Failure> {
    SigningKey::from_pem(&Zeroizing::new(read_text(path)?))
        .map_err(|source| Failure::SigningKey { path: path.to_owned(), source })
}

fn write_new(path: &Path, text: &[u8]) -> Result<(), Failure> {
    write_secret(path, text).map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists => Failure::KeyExists { path: path.to_owned() },
        _ => Failure::WriteFile { path: path.to_owned(), source },
    })
}
