//! The client configuration: a file with the endpoints of a cluster, its authority and a token.
//!
//! - Flags and variables override the file.
//! - The token and the client certificate belong to the file's endpoints, and are not used for others.
//! - No error repeats a token.

use std::path::{Path, PathBuf};
use std::{env, fs};

use rollcall_api::scheme::{Credentials, DefaultScheme};
use rollcall_client::Token;
use rollcall_text_file as text_file;
use url::Url;

use crate::args::{ENDPOINT_DEFAULT, Global, Value};
use crate::failure::Failure;
use crate::toml_file;

pub(crate) const FILE_NAME: &str = "client.toml";

const KEYS: &str = "endpoints, ca, token, token_file, tenant, client_cert, client_key";

#[derive(Default)]
struct ClientConfig {
    endpoints: Vec<String>,
    ca: Option<PathBuf>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    tenant: Option<String>,
    client_cert: Option<PathBuf>,
    client_key: Option<PathBuf>,
}

/// Adds to the flags and variables what the client configuration and the token's file say.
pub(crate) fn complete(global: &mut Global) -> Result<(), Failure> {
    if let Some(path) = global.client_config.clone().or_else(find) {
        ClientConfig::read(&path)?.fill(global);
    }
    global.bearer = match (&global.token, &global.token_file) {
        (Some(token), _) => (!token.is_empty()).then(|| Token::fixed(token)),
        (None, Some(path)) => Some(Token::renewed_in(&read_token(path)?, path, |path| read_token(path).ok())),
        (None, None) => None,
    };
    Ok(())
}

/// The user's file, or else the machine's.
fn find() -> Option<PathBuf> {
    // A relative path would let the working directory choose the cluster.
    let variable = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let own = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    let mut places = own.into_iter().chain(["/etc".into()]).map(|dir| dir.join("rollcall").join(FILE_NAME));
    places.find(|path| fs::symlink_metadata(path).is_ok())
}

pub(crate) fn read_token(path: &Path) -> Result<String, Failure> {
    let text = text_file::read(path).map_err(|source| Failure::ReadFile { path: path.to_owned(), source })?;
    let token = String::read(&[text.into()]).and_then(|token| checked_token(token.ok_or("is empty")?));
    token.map_err(|fault| Failure::Usage { what: format!("the token file {} {fault}", path.display()) })
}

fn checked_token(token: String) -> Result<String, String> {
    let is_word = token.bytes().all(|byte| byte.is_ascii_graphic());
    if is_word { Ok(token) } else { Err("must have one token and nothing else".to_owned()) }
}

impl ClientConfig {
    fn read(path: &Path) -> Result<Self, Failure> {
        let mut config = Self::default();
        let beside = |named: Option<PathBuf>| named.map(|named| path.parent().unwrap_or(path).join(named));
        toml_file::read(path, |key, values| {
            match key {
                "endpoints" => config.endpoints = Value::read(values)?.unwrap_or_default(),
                "ca" => config.ca = beside(Value::read(values)?),
                "token" => config.token = String::read(values)?.map(checked_token).transpose()?,
                "token_file" => config.token_file = beside(Value::read(values)?),
                "tenant" => config.tenant = Value::read(values)?,
                "client_cert" => config.client_cert = beside(Value::read(values)?),
                "client_key" => config.client_key = beside(Value::read(values)?),
                _ => return Err(format!("unknown key; the keys are {KEYS}")),
            }
            Ok(())
        })?;
        if config.endpoints.is_empty() {
            config.endpoints.push(ENDPOINT_DEFAULT.to_owned());
        }
        let fault = if config.token.is_some() && config.token_file.is_some() {
            "give token or token_file, not both"
        } else if config.client_cert.is_some() != config.client_key.is_some() {
            "client_cert and client_key belong together"
        } else {
            return Ok(config);
        };
        Err(Failure::Usage { what: format!("{}: {fault}", path.display()) })
    }

    fn fill(self, global: &mut Global) {
        if !global.has_endpoints {
            global.set_endpoints(self.endpoints);
        } else if !self.names_endpoints_of(global) {
            // A file that the user did not name is about another cluster, and must not change this command.
            if global.client_config.is_some() {
                let is_plain = global.endpoints().any(|endpoint| endpoint.starts_with("http://"));
                global.ca = global.ca.take().or(self.ca.filter(|_| !is_plain));
                global.tenant = global.tenant.take().or(self.tenant);
            }
            return;
        }
        global.ca = global.ca.take().or(self.ca);
        global.tenant = global.tenant.take().or(self.tenant);
        if global.token.is_none() && global.token_file.is_none() {
            (global.token, global.token_file) = (self.token, self.token_file);
        }
        if global.client_cert.is_none() && global.client_key.is_none() {
            (global.client_cert, global.client_key) = (self.client_cert, self.client_key);
        }
    }

    /// Compares schemes too, so that a token for https is never sent in clear text.
    fn names_endpoints_of(&self, global: &Global) -> bool {
        let has_ca = global.ca.is_some() || self.ca.is_some();
        let has_token = self.token.is_some() || self.token_file.is_some();
        let scheme = DefaultScheme::of(Credentials { has_ca, has_token });
        let url = |text: &String| {
            let full = scheme.complete(text);
            Url::parse(&full).map_or(full, String::from).trim_end_matches('/').to_owned()
        };
        let named: Vec<_> = self.endpoints.iter().map(url).collect();
        global.endpoints().all(|endpoint| named.contains(&url(endpoint)))
    }
}
