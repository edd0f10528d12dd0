//! What readers get of a registration: all but the token in `auth` and the [secrets in URLs](crate::url_secrets).
//!
//! Nodes refuse a new registration with such a URL. But stored ones can have one, and so can those that nodes and
//! clusters of an earlier release write. Indexes and filters read the redacted form too, so no query can test a guess.

use std::borrow::Cow;
use std::ops::Range;

use crate::metadata::{Metadata, MetadataValue, Pairs};
use crate::registration::{JsonText, Kind, Registration, RegistrationView};
use crate::url_secrets::{text_without_passwords, text_without_secrets, url_without_secrets};

/// Members that explain something to people and models, as schemas do. Their URLs are examples, such as the
/// `postgres://user:password@host` in the description of a database tool. The last three are those of a `server.json`.
const EXPLANATIONS: [&str; 6] = [
    "description",
    "examples",
    "representative_queries",
    "environmentVariables",
    "packageArguments",
    "runtimeArguments",
];

/// Members with links for people. A token in such a link is meant for everyone, as that of an image at a file host is.
const PUBLIC_LINKS: [&str; 4] = ["iconUrl", "icons", "documentationUrl", "websiteUrl"];

/// A registration as readers get it.
pub(crate) struct Redacted {
    pub(crate) registration: Registration,
    /// The first field that had a URL with a secret. None if there was only a token, or the secret of a check.
    pub(crate) field: Option<String>,
}

/// Returns None if the registration has no secret.
pub(crate) fn redact(stored: RegistrationView<'_>) -> Option<Redacted> {
    let extras = stored.extras;
    let mut finder = Finder { kind: stored.kind, field: None };
    let url = url_without_secrets(stored.url, stored.kind).inspect(|_| finder.note(&["url"]));
    let tag = { stored.tags }.position(|tag| text_without_secrets(tag, stored.kind).is_some());
    if let Some(position) = tag {
        finder.note(&[&format!("tags[{position}]")]);
    }
    let endpoints = extras.endpoints.and_then(|json| finder.json(&["endpoints"], json));
    let health_check = extras.health_check.and_then(|json| finder.json(&["health_check"], json));
    let without_token = extras.auth.and_then(without_token);
    let auth = without_token.as_deref().or(extras.auth).and_then(|json| finder.json(&["auth"], json));
    let auth = auth.or(without_token);
    let metadata = finder.metadata(stored.metadata);
    let document = extras.document.and_then(|json| finder.json(&[], json));
    if finder.field.is_none() && auth.is_none() && health_check.is_none() && metadata.is_none() && document.is_none()
    {
        return None;
    }

    let mut registration = stored.to_registration();
    registration.url = url.map_or(registration.url, Into::into);
    if tag.is_some() {
        let shown =
            |tag: &str| text_without_secrets(tag, stored.kind).map_or_else(|| tag.into(), String::into_boxed_str);
        registration.tags = stored.tags.map(shown).collect();
    }
    registration.metadata = metadata.unwrap_or(registration.metadata);
    let shown = &mut registration.extras;
    for (field, json) in
        [(&mut shown.endpoints, endpoints), (&mut shown.health_check, health_check), (&mut shown.auth, auth)]
    {
        *field = json.map(|json| JsonText(json.into())).or(field.take());
    }
    // A signed document has all secrets, and would not verify without them.
    shown.document =
        document.map(Into::into).or(shown.document.take()).filter(|_| stored.signed_document().is_none());
    Some(Redacted { registration, field: finder.field })
}

/// For the metadata of heartbeats. Returns None if no value has a secret.
pub(crate) fn redact_metadata(stored: Pairs<'_>) -> Option<Metadata> {
    Finder { kind: Kind::Service, field: None }.metadata(stored)
}

/// In compact JSON, the text can only be the member, because quotes inside values are escaped. `type` comes before it.
fn without_token(auth: &str) -> Option<String> {
    const MEMBER: &str = r#","token":""#;
    let start = auth.find(MEMBER)?;
    let end = string_end(auth, start + MEMBER.len());
    Some([&auth[..start], auth.get(end + 1..)?].concat())
}

fn is_explanation(member: &str) -> bool {
    EXPLANATIONS.contains(&member) || member.ends_with("_schema") || member.ends_with("Schema")
}

/// Only nodes request the URL of a check, and they read the stored one. So it is enough to hide its secret.
fn is_of_check(path: &[&str]) -> bool {
    matches!(path, ["health_check" | "checks", ..] | ["metadata", "health_check_endpoint"])
}

/// Each method returns its text without secrets, or None if it has none. `path` has the names of the text's field.
struct Finder {
    kind: Kind,
    field: Option<String>,
}

impl Finder {
    fn note(&mut self, path: &[&str]) {
        self.field.get_or_insert_with(|| path.join("."));
    }

    fn text(&mut self, path: &[&str], text: &str) -> Option<String> {
        let mut shown =
            text_without_secrets(text, self.kind).filter(|_| !path.iter().copied().any(is_explanation))?;
        if path.iter().any(|member| PUBLIC_LINKS.contains(member)) {
            shown = text_without_passwords(text)?;
        }
        if !is_of_check(path) {
            self.note(path);
        }
        Some(shown)
    }

    fn metadata(&mut self, stored: Pairs<'_>) -> Option<Metadata> {
        let changed: Vec<_> = stored
            .filter_map(|(key, value)| match value {
                MetadataValue::Text(text) => Some((key, self.text(&["metadata", key], text)?, false)),
                MetadataValue::Json(json) => Some((key, self.json(&["metadata", key], json)?, true)),
            })
            .collect();
        let shown = changed.iter().map(|(key, value, is_json)| {
            (*key, if *is_json { MetadataValue::Json(value) } else { MetadataValue::Text(value) })
        });
        (!changed.is_empty()).then(|| Metadata::new(stored.chain(shown)))
    }

    /// Changes only the strings that have a secret, because protocols return their documents byte for byte.
    fn json(&mut self, path: &[&str], json: &str) -> Option<String> {
        if !json.contains('@') && !json.contains('=') && !json.contains(r"\u00") {
            return None;
        }
        let mut changes: Vec<(Range<usize>, String)> = Vec::new();
        let mut path = path.to_vec();
        let mut position = 0;
        while let Some(byte) = json.as_bytes().get(position) {
            position += 1;
            match byte {
                b'{' => path.push(""),
                b'}' => _ = path.pop(),
                b'"' => {
                    let string = position..string_end(json, position);
                    position = (string.end + 1).min(json.len());
                    let text = &json[string.clone()];
                    match path.last_mut() {
                        Some(member) if json[position..].trim_start().starts_with(':') => *member = text,
                        _ => changes.extend(self.text(&path, &with_plain_signs(text)).map(|shown| (string, shown))),
                    }
                }
                _ => {}
            }
        }
        let mut shown = String::new();
        let mut copied = 0;
        for (string, text) in &changes {
            shown.extend([&json[copied..string.start], text]);
            copied = string.end;
        }
        (!changes.is_empty()).then(|| shown + &json[copied..])
    }
}

/// The position of the quote that ends the JSON string whose text begins at `start`.
fn string_end(json: &str, start: usize) -> usize {
    let mut position = start;
    while let Some(byte) = json.as_bytes().get(position) {
        match byte {
            b'"' => return position,
            b'\\' => position += 2,
            _ => position += 1,
        }
    }
    json.len()
}

/// Decodes the escapes that JSON does not need, such as PHP's `\/` and Go's `\u0026`. The result is still the text of a
/// JSON string.
fn with_plain_signs(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, escape)) = rest.split_once('\\') {
        plain.push_str(before);
        let code = escape.strip_prefix("u00").and_then(|digits| u8::from_str_radix(digits.get(..2)?, 16).ok());
        let (sign, escape_bytes) = match code.filter(|code| code.is_ascii_graphic() && !b"\"\\".contains(code)) {
            Some(code) => (char::from(code), "u0026".len()),
            None if escape.starts_with('/') => ('/', 1),
            None if escape.starts_with('\\') => {
                plain.push('\\');
                ('\\', 1)
            }
            None => ('\\', 0),
        };
        plain.push(sign);
        rest = &escape[escape_bytes..];
    }
    (plain + rest).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Instance, InstanceId, PackedRegistration, ServiceName};

    const SECRET: &str = "postgres://app:hunter2@db/x";

    fn packed(change: impl FnOnce(&mut Registration)) -> PackedRegistration {
        let (id, name) = (InstanceId::parse("a").unwrap(), ServiceName::parse("db").unwrap());
        let mut registration = Registration::new(id, name, "postgres://db/x", 1_000);
        change(&mut registration);
        registration.pack()
    }

    fn json(text: &str) -> Option<JsonText> {
        Some(JsonText(text.replace("URL", SECRET).into()))
    }

    #[test]
    fn each_field_is_stored_whole_and_shown_without_its_secret() {
        let nested = json(r#"{"a":{"b":1},"list":[{"c":2},"URL"]}"#).unwrap();
        for (field, registration) in [
            ("url", packed(|it| it.url = SECRET.into())),
            ("tags[1]", packed(|it| it.tags = ["a".into(), format!("db={SECRET}").into()].into())),
            ("endpoints.path", packed(|it| it.extras.endpoints = json(r#"[{"path":"URL"}]"#))),
            ("auth.auth_endpoint", packed(|it| it.extras.auth = json(r#"{"type":"jwt","auth_endpoint":"URL"}"#))),
            ("metadata.db", packed(|it| it.metadata = Metadata::new([("db", MetadataValue::Text(SECRET))]))),
            ("metadata.db.list", packed(|it| it.metadata = Metadata::new([("db", MetadataValue::Json(&nested.0))]))),
            ("iconUrl", packed(|it| it.extras.document = json(r#"a2a:{"iconUrl" : "URL"}"#).map(|json| json.0))),
        ] {
            assert_eq!(registration.field_with_secret().as_deref(), Some(field));
            let stored = registration.stored_view().to_registration();
            assert_eq!(stored.pack(), registration, "{field}");
            let expected = format!("{stored:?}").replace("app:hunter2@", "");
            assert_ne!(format!("{stored:?}"), expected, "{field}");
            assert_eq!(format!("{:?}", registration.view().to_registration()), expected);
        }
    }

    #[test]
    fn secret_of_a_check_is_hidden_and_no_fault() {
        let endpoint = [("health_check_endpoint", MetadataValue::Text("/health?token=hunter2"))];
        for registration in [
            packed(|it| it.extras.health_check = json(r#"{"path":"/health?token=hunter2"}"#)),
            packed(|it| it.extras.health_check = json(r#"{"url":"http://a/health?token=hunter2"}"#)),
            packed(|it| it.metadata = Metadata::new(endpoint)),
            packed(|it| it.extras.set_signed_document(r#"{"checks":[{"path":"/health?token=hunter2"}]}"#)),
        ] {
            assert_eq!(registration.field_with_secret(), None);
            assert!(format!("{:?}", registration.stored_view()).contains("/health?token=hunter2"));
            assert!(!format!("{:?}", registration.view()).contains("hunter2"));
        }
    }

    #[test]
    fn public_links_keep_their_tokens() {
        let card = r#"a2a:{"iconUrl":"URL","icons":[{"src":"URL"}],"documentationUrl":"URL","websiteUrl":"URL"}"#;
        let card = card.replace(r#""URL""#, r#""https://files.example/a?token=t""#);
        let registration = packed(|it| it.extras.document = Some(card.as_str().into()));
        assert_eq!((registration.field_with_secret(), registration.view().extras.document), (None, Some(&*card)));
    }

    #[test]
    fn token_is_no_fault_and_takes_the_signed_document_with_it() {
        let registration = packed(|it| {
            it.extras.auth = json(r#"{"type":"api_key","token":"hun\",ter2","public_key":"p"}"#);
            it.extras.set_signed_document("{}");
        });
        assert_eq!(registration.field_with_secret(), None);
        assert_eq!(registration.view().extras.auth, Some(r#"{"type":"api_key","public_key":"p"}"#));
        assert_eq!(registration.view().signed_document(), None);
        assert_eq!(registration.stored_view().signed_document(), Some("{}"));
    }

    #[test]
    fn document_keeps_its_bytes_and_its_examples() {
        let card = |url: &str| {
            format!(
                r#"a2a:{{ "name":"\u00e4\/\\", "url": "{url}", "description": "as in {SECRET}",
                "skills": [{{"examples": ["{SECRET}"], "input_schema": {{"default": "{SECRET}"}}}}]}}"#
            )
        };
        let registration = packed(|it| it.extras.document = Some(card(r"http:\/\/a\/?b=\\\u0026token=t").into()));
        assert_eq!(registration.view().extras.document, Some(&*card(r"http://a/?b=\\")));
        assert_eq!(packed(|it| it.extras.document = Some(card("http://a").into())).field_with_secret(), None);
    }

    #[test]
    fn reported_metadata_is_shown_without_secrets() {
        let instance = Instance::for_test("t", &packed(|_| {}).view().to_registration());
        let reported = Metadata::new([("db", MetadataValue::Text(SECRET))]);
        let instance = instance.with_reported_at(instance.revision, Some(reported.clone()));
        assert_eq!(instance.metadata_text("db"), Some("postgres://db/x"));
        assert!(instance.metadata().eq([("db", MetadataValue::Text("postgres://db/x"))]));
        assert!(instance.stored_metadata().eq(reported.pairs()));
    }
}
