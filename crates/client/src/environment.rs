//! The variables `ROLLCALL_…`, for a program that asks for them.
//!
//! The command line and the Python SDK have the same rules (`sdk/python/src/rollcall_client/settings.py`).

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as StdError;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use rollcall_text_file as text_file;

use crate::error::BuildError;
use crate::startup_port::StartupPort;
use crate::token::{GivenToken, Token};

const ENDPOINTS: &str = "ROLLCALL_ENDPOINTS";
const FIXED_ENDPOINTS: &str = "ROLLCALL_FIXED_ENDPOINTS";
const TENANT: &str = "ROLLCALL_TENANT";
const TOKEN: &str = "ROLLCALL_TOKEN";
const TOKEN_FILE: &str = "ROLLCALL_TOKEN_FILE";
const CA: &str = "ROLLCALL_CA";
const CLIENT_CERT: &str = "ROLLCALL_CLIENT_CERT";
const CLIENT_KEY: &str = "ROLLCALL_CLIENT_KEY";
const SIGN_KEY: &str = "ROLLCALL_SIGN_KEY";
const STARTUP_PORT: &str = "ROLLCALL_STARTUP_PORT";

/// Without a scheme, so that it means https if an authority is given.
const ENDPOINT_DEFAULT: &str = "127.0.0.1:7900";

/// The variables that are set and not blank.
#[derive(Clone)]
pub(crate) struct Environment {
    values: BTreeMap<&'static str, OsString>,
    /// Those that the builder has taken. Only they can have caused its error.
    used: BTreeSet<&'static str>,
}

impl Environment {
    pub(crate) fn capture(lookup: impl Fn(&'static str) -> Option<OsString>) -> Self {
        let names = [
            ENDPOINTS,
            FIXED_ENDPOINTS,
            TENANT,
            TOKEN,
            TOKEN_FILE,
            CA,
            CLIENT_CERT,
            CLIENT_KEY,
            SIGN_KEY,
            STARTUP_PORT,
        ];
        let values = names.into_iter().filter_map(|name| Some((name, trimmed(lookup(name)?))));
        // Compose and Helm write `${X:-}` for a variable that is not set.
        Self { values: values.filter(|(_, value)| !value.is_empty()).collect(), used: BTreeSet::new() }
    }

    pub(crate) fn endpoints(&mut self) -> Result<Vec<String>, BuildError> {
        let list = self.text(ENDPOINTS)?;
        Ok(text_file::split_setting(list.as_deref().unwrap_or(ENDPOINT_DEFAULT)).map(str::to_owned).collect())
    }

    pub(crate) fn fixed_endpoints(&mut self) -> Result<Option<bool>, BuildError> {
        let Some(word) = self.text(FIXED_ENDPOINTS)? else { return Ok(None) };
        let unknown = || fault(FIXED_ENDPOINTS, format!("it must be true or false, not `{}`", word.escape_debug()));
        text_file::parse_switch(&word).map(Some).ok_or_else(unknown)
    }

    pub(crate) fn tenant(&mut self) -> Result<Option<String>, BuildError> {
        self.text(TENANT)
    }

    pub(crate) fn startup_port(&mut self) -> Result<Option<StartupPort>, BuildError> {
        let Some(text) = self.text(STARTUP_PORT)? else { return Ok(None) };
        text.parse().map(Some).map_err(|error| fault(STARTUP_PORT, format!("{error}, not `{}`", text.escape_debug())))
    }

    pub(crate) fn token(&mut self) -> Result<Option<GivenToken>, BuildError> {
        Ok(match self.text(TOKEN)? {
            Some(token) => Some(GivenToken::Token(Token::fixed(&token))),
            None => self.take(TOKEN_FILE).map(|path| GivenToken::File(path.into())),
        })
    }

    pub(crate) fn ca(&mut self) -> Result<Option<Vec<u8>>, BuildError> {
        self.pem(CA)
    }

    /// The certificate and its key.
    pub(crate) fn client_certificate(&mut self) -> Result<Option<[Vec<u8>; 2]>, BuildError> {
        let alone = |name, other| Err(fault(name, format!("{other} is not set: give both, or neither")));
        match (self.pem(CLIENT_CERT)?, self.pem(CLIENT_KEY)?) {
            (Some(certificate), Some(key)) => Ok(Some([certificate, key])),
            (Some(_), None) => alone(CLIENT_CERT, CLIENT_KEY),
            (None, Some(_)) => alone(CLIENT_KEY, CLIENT_CERT),
            (None, None) => Ok(None),
        }
    }

    pub(crate) fn signing_key(&mut self) -> Result<Option<Vec<u8>>, BuildError> {
        self.pem(SIGN_KEY)
    }

    /// Adds to an error of the builder the variables that the faulty settings came from, if any did.
    pub(crate) fn blame(&self, error: BuildError) -> BuildError {
        let suspects: &[&'static str] = match &error {
            // An authority rules out plain http.
            BuildError::Endpoint { endpoint, .. } if endpoint.starts_with("http://") => &[ENDPOINTS, CA],
            BuildError::NoEndpoint | BuildError::Endpoint { .. } => &[ENDPOINTS],
            BuildError::TokenWithoutAuthority => &[ENDPOINTS, TOKEN, TOKEN_FILE],
            BuildError::Header { what: "tenant", .. } => &[TENANT],
            BuildError::Header { .. } | BuildError::TokenFile { .. } => &[TOKEN, TOKEN_FILE],
            BuildError::NoAuthority | BuildError::Authority { .. } => &[CA],
            BuildError::ClientCertificate { .. } => &[CLIENT_CERT, CLIENT_KEY],
            // The HTTP library is the first to look inside the certificates, and does not say which one it refuses.
            BuildError::Http { .. } => &[CA, CLIENT_CERT, CLIENT_KEY],
            BuildError::MachineAuthorities { .. } => &[ENDPOINTS, CLIENT_CERT, CLIENT_KEY],
            BuildError::SigningKey { .. } => &[SIGN_KEY],
            BuildError::Environment { .. } => &[],
        };
        let variables: Vec<_> = suspects.iter().copied().filter(|name| self.used.contains(name)).collect();
        if variables.is_empty() { error } else { BuildError::Environment { variables, source: error.into() } }
    }

    fn take(&mut self, name: &'static str) -> Option<OsString> {
        let value = self.values.remove(name)?;
        self.used.insert(name);
        Some(value)
    }

    fn text(&mut self, name: &'static str) -> Result<Option<String>, BuildError> {
        self.take(name).map(|value| value.into_string().map_err(|_| fault(name, "it is not UTF-8"))).transpose()
    }

    fn pem(&mut self, name: &'static str) -> Result<Option<Vec<u8>>, BuildError> {
        let Some(value) = self.take(name) else { return Ok(None) };
        // The error of a missing file has its path, which here would put a private key into the log.
        if value.to_string_lossy().contains("-----BEGIN") {
            return Err(fault(name, "it must be the path of a PEM file, not its content"));
        }
        let path = PathBuf::from(value);
        text_file::read_pem(&path).map(Some).map_err(|source| fault(name, Unreadable { path, source }))
    }
}

/// Shows no values, because one is a token.
impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.values.keys()).finish()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("read {}", path.display())]
struct Unreadable {
    path: PathBuf,
    #[source]
    source: std::io::Error,
}

fn fault(variable: &'static str, source: impl Into<Box<dyn StdError + Send + Sync>>) -> BuildError {
    BuildError::Environment { variables: vec![variable], source: source.into() }
}

/// A path need not be UTF-8. It then stays as it is.
fn trimmed(value: OsString) -> OsString {
    value.to_str().map(|text| text_file::trim_setting(text).into()).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{CertifiedKey, KeyPair, PKCS_ED25519};
    use tempfile::TempDir;

    use super::*;
    use crate::{Builder, Client, with_sources};

    type Variables<'a> = &'a [(&'a str, &'a str)];

    fn builder(variables: Variables<'_>) -> Builder {
        Builder::from_variables(|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.into()))
    }

    fn token(client: &Client) -> Option<String> {
        client.token().map(|token| token.current().to_string())
    }

    /// Saves a file as Notepad does, and returns its path.
    fn save(directory: &TempDir, name: &str, text: &str) -> String {
        let path = directory.path().join(name);
        fs::write(&path, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
        path.display().to_string()
    }

    #[test]
    fn variables_are_read_without_blanks_and_quotes() {
        let endpoints = "\" http://a:1, http://b:2 ,,http://c:3, http://d:4\"\r";
        let variables = [(ENDPOINTS, endpoints), (FIXED_ENDPOINTS, "Yes"), (TENANT, "'shop'"), (TOKEN, " secret\n")];
        // Without fixed endpoints, the client would shuffle them.
        for _ in 0..20 {
            let client = builder(&variables).build().unwrap();
            assert_eq!(client.first_url(), "http://a:1/");
            assert_eq!((client.tenant(), token(&client).as_deref()), (Some("shop"), Some("secret")));
        }
        assert!(!format!("{:?}", builder(&variables)).contains("secret"));
    }

    #[test]
    fn blank_variables_are_not_set() {
        for blank in ["", " \r", "\"\""] {
            let client = Builder::from_variables(|_| Some(blank.into())).build().unwrap();
            assert_eq!(client.first_url(), "http://127.0.0.1:7900/");
            assert_eq!((client.tenant(), token(&client)), (None, None));
        }
    }

    #[test]
    fn calls_override_variables_even_faulty_ones() {
        let directory = TempDir::new().unwrap();
        let CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let client = Builder::from_variables(|_| Some("ftp://no\nuse".into()))
            .endpoint("a:1")
            .fixed_endpoints(false)
            .tenant("shop")
            .startup_port("7990".parse().unwrap())
            .token_file(save(&directory, "token", "own\n"))
            .ca(cert.pem())
            .client_certificate(cert.pem(), signing_key.serialize_pem())
            .signing_key(&KeyPair::generate_for(&PKCS_ED25519).unwrap().serialize_pem())
            .build()
            .unwrap();
        assert_eq!(client.first_url(), "https://a:1/");
        assert_eq!((client.tenant(), token(&client).as_deref()), (Some("shop"), Some("own")));

        let refused = builder(&[(ENDPOINTS, "a:1")]).endpoint("ftp://a").build();
        assert!(matches!(refused, Err(BuildError::Endpoint { .. })), "{refused:?}");
    }

    #[test]
    fn token_file_is_read_again_unless_a_token_is_set() {
        let directory = TempDir::new().unwrap();
        let file = save(&directory, "token", "first\n");
        let client = builder(&[(TOKEN_FILE, &file)]).build().unwrap();
        assert_eq!(token(&client).as_deref(), Some("first"));
        // As `>` in Windows PowerShell writes it.
        let utf_16: Vec<u8> = "\u{feff}second\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(directory.path().join("next"), utf_16).unwrap();
        fs::rename(directory.path().join("next"), &file).unwrap();
        assert_eq!(token(&client).as_deref(), Some("second"));

        let client = builder(&[(TOKEN_FILE, &file), (TOKEN, "fixed")]).build().unwrap();
        assert_eq!(token(&client).as_deref(), Some("fixed"));
    }

    #[test]
    fn pem_files_may_have_a_byte_order_mark_and_crlf() {
        let directory = TempDir::new().unwrap();
        let CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
        let certificate = save(&directory, "cert.pem", &cert.pem());
        let key = save(&directory, "key.pem", &signing_key.serialize_pem());
        let owner = save(&directory, "owner.pem", &KeyPair::generate_for(&PKCS_ED25519).unwrap().serialize_pem());
        let variables = [(CA, &*certificate), (CLIENT_CERT, &certificate), (CLIENT_KEY, &key), (SIGN_KEY, &owner)];
        let client = builder(&variables).build().unwrap();
        assert_eq!(client.first_url(), "https://127.0.0.1:7900/");
        assert!(client.signing_key().is_some());
    }

    #[test]
    fn errors_name_the_variable_and_the_cause() {
        let directory = TempDir::new().unwrap();
        let text = &*save(&directory, "text", "two words\n");
        let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let broken = &*save(&directory, "broken.pem", broken);
        let missing = &*directory.path().join("missing").display().to_string();
        let cases: &[(Variables<'_>, &str)] = &[
            (&[(ENDPOINTS, "a:1,ftp://b")], "endpoint `ftp://b` is not the URL of a node"),
            (&[(ENDPOINTS, ",")], "no endpoint"),
            (&[(ENDPOINTS, "http://a"), (CA, text)], "use https"),
            (&[(ENDPOINTS, "mdns:"), (TOKEN, "secret")], "only over TLS"),
            (&[(FIXED_ENDPOINTS, "maybe")], "true or false, not `maybe`"),
            (&[(TENANT, "a\nb")], "cannot carry the given tenant"),
            (&[(TOKEN, "secret\nsecret")], "cannot carry the given token"),
            (&[(TOKEN_FILE, missing)], missing),
            (&[(TOKEN_FILE, text)], "one token and nothing else"),
            (&[(CA, missing)], missing),
            (&[(CA, text)], "no PEM certificate"),
            (&[(CA, broken)], "create the HTTP client"),
            (&[(CLIENT_CERT, text)], "ROLLCALL_CLIENT_KEY is not set"),
            (&[(CLIENT_KEY, text)], "ROLLCALL_CLIENT_CERT is not set"),
            (&[(CLIENT_CERT, text), (CLIENT_KEY, text)], "client certificate and key"),
            (&[(SIGN_KEY, text)], "signing key"),
            (&[(SIGN_KEY, "-----BEGIN PRIVATE KEY-----\nsecret")], "not its content"),
        ];
        for (variables, cause) in cases {
            let error = builder(variables).build().unwrap_err();
            let names: Vec<_> = variables.iter().map(|(name, _)| *name).collect();
            assert_eq!(error.to_string(), format!("use {}", names.join(" and ")));
            let line = with_sources(&error);
            assert!(line.contains(cause) && !format!("{line} {error:?}").contains("secret"), "{line}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn text_that_is_not_utf_8_is_refused() {
        use std::os::unix::ffi::OsStringExt;

        let builder = Builder::from_variables(|name| (name == TENANT).then(|| OsString::from_vec(b"B\xfcro".into())));
        assert_eq!(with_sources(&builder.build().unwrap_err()), "use ROLLCALL_TENANT: it is not UTF-8");
    }
}
