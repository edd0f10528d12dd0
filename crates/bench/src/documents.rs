//! Registration documents, rendered before the measurement except for their ids.

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use serde_json::{Map, Value, json};

/// The common content of a service's instances.
#[derive(Clone, Debug)]
pub struct Shape {
    pub name: String,
    pub tags: Vec<String>,
    pub capabilities: Vec<String>,
    /// Metadata that selectors can match.
    pub labels: Vec<(&'static str, String)>,
    /// Size of the metadata in JSON. The labels may exceed it.
    pub metadata_bytes: usize,
    pub ttl_ms: u64,
}

impl Shape {
    /// A typical agent, with five tags, three capabilities and four labels. `number` identifies the service.
    pub fn usual(name: String, number: u64, metadata_bytes: usize, ttl_ms: u64) -> Self {
        let word = |kind: &str, step: u64, of: u64| format!("{kind}-{}", (number * 7 + step * 13) % of);
        Self {
            name,
            tags: (0..5).map(|step| word("tag", step, 200)).collect(),
            capabilities: (0..3).map(|step| word("capability", step, 100)).collect(),
            labels: vec![
                ("env", ["prod", "staging", "test"][(number % 3) as usize].to_owned()),
                ("tier", ["front", "middle", "back"][(number / 3 % 3) as usize].to_owned()),
                ("team", format!("team-{}", number % 40)),
                ("build", format!("2026.{}", number % 12 + 1)),
            ],
            metadata_bytes,
            ttl_ms,
        }
    }

    /// Renders everything after the id and URL.
    fn render(&self) -> Vec<u8> {
        let mut metadata: Map<String, Value> =
            self.labels.iter().map(|(key, value)| ((*key).to_owned(), value.clone().into())).collect();
        metadata.insert("note".to_owned(), "".into());
        let missing = self.metadata_bytes.saturating_sub(Value::from(metadata.clone()).to_string().len());
        metadata.insert("note".to_owned(), filler(missing).into());
        let document = json!({
            "name": self.name, "type": "agent", "version": "1.4.2", "tags": self.tags,
            "capabilities": self.capabilities, "metadata": metadata, "ttl_ms": self.ttl_ms,
        });
        document.to_string().into_bytes()[1..].to_vec()
    }
}

/// Text made of words, like real metadata. All instances of a service get the same one.
fn filler(bytes: usize) -> String {
    const WORDS: &[&str] =
        &["reads", "invoices", "and", "answers", "questions", "about", "them", "in", "many", "tongues"];
    let mut text = String::with_capacity(bytes + 16);
    let mut step = 0;
    while text.len() < bytes {
        text.push_str(WORDS[(step * 7 + step / 3) % WORDS.len()]);
        text.push(' ');
        step += 1;
    }
    text.truncate(bytes);
    text
}

/// Registration documents by number. The shapes repeat: with three shapes, documents 0 and 3 have the same one.
#[derive(Debug)]
pub struct Documents {
    prefix: String,
    rests: Vec<Vec<u8>>,
    /// The first number with another shape, and that shape.
    spare: Option<(u64, Vec<u8>)>,
    /// See [`Self::with_addresses`].
    with_addresses: bool,
}

impl Documents {
    /// # Panics
    /// If there is no shape.
    pub fn new(prefix: String, shapes: impl IntoIterator<Item = Shape>) -> Self {
        let rests: Vec<_> = shapes.into_iter().map(|shape| shape.render()).collect();
        assert!(!rests.is_empty(), "documents have a shape");
        Self { prefix, rests, spare: None, with_addresses: false }
    }

    /// The instances of one service, whose ids begin with its name.
    pub(crate) fn for_service(name: &str, ttl_ms: u64) -> Arc<Self> {
        Arc::new(Self::new(format!("{name}-"), [Shape::usual(name.to_owned(), 0, 300, ttl_ms)]))
    }

    /// Makes the URLs have IPv4 addresses instead of host names.
    pub(crate) fn with_addresses(self) -> Self {
        Self { with_addresses: true, ..self }
    }

    pub fn with_spare(self, from: u64, shape: &Shape) -> Self {
        Self { spare: Some((from, shape.render())), ..self }
    }

    /// The common beginning of all ids.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    pub fn id(&self, number: u64) -> String {
        format!("{}{number}", self.prefix)
    }

    pub fn render(&self, number: u64) -> Bytes {
        self.render_at(number, "")
    }

    /// Renders another version of a document. Versions differ only in their URL.
    pub fn render_version(&self, number: u64, version: u64) -> Bytes {
        self.render_at(number, &format!("/{version}"))
    }

    fn render_at(&self, number: u64, path: &str) -> Bytes {
        let rest = match &self.spare {
            Some((from, rest)) if number >= *from => rest,
            _ => &self.rests[(number % self.rests.len() as u64) as usize],
        };
        let id = self.id(number);
        let host = match self.with_addresses {
            true => Ipv4Addr::from(10 << 24 | (number + 1) as u32).to_string(),
            false => format!("{id}.agents.test"),
        };
        let mut document = BytesMut::with_capacity(id.len() * 2 + 48 + path.len() + rest.len());
        for part in ["{\"id\":\"", &id, "\",\"url\":\"http://", &host, ":8080", path, "\","] {
            document.put_slice(part.as_bytes());
        }
        document.put_slice(rest);
        document.freeze()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_api::Registration;

    use super::*;

    #[test]
    fn document_is_a_registration_with_metadata_of_the_given_size() {
        let documents = Documents::new("a-".into(), (0..3).map(|n| Shape::usual(format!("s-{n}"), n, 300, 30_000)));
        for number in [0, 1, 7] {
            let registration: Registration = serde_json::from_slice(&documents.render(number)).expect("JSON");
            assert_eq!(registration.id, Some(format!("a-{number}")));
            assert_eq!(registration.name, format!("s-{}", number % 3));
            assert_eq!(registration.tags.map(|tags| tags.len()), Some(5));
            assert_eq!(registration.capabilities.map(|capabilities| capabilities.len()), Some(3));
            let metadata = Value::from(registration.metadata.expect("metadata"));
            assert_eq!(metadata.to_string().len(), 300);
        }
    }

    #[test]
    fn document_versions_differ_only_in_their_url() {
        let documents = Documents::new("a-".into(), [Shape::usual("s".into(), 0, 300, 30_000)]);
        let read = |bytes: &[u8]| serde_json::from_slice::<Registration>(bytes).expect("JSON");
        let (plain, mut version) = (read(&documents.render(4)), read(&documents.render_version(4, 7)));
        assert_eq!((&*plain.url, &*version.url), ("http://a-4.agents.test:8080", "http://a-4.agents.test:8080/7"));
        version.url.clone_from(&plain.url);
        assert_eq!(version, plain);
    }

    #[test]
    fn spare_shape_starts_at_its_number() {
        let shape = |name: &str| Shape::usual(name.into(), 0, 0, 1_000);
        let documents = Documents::new("a-".into(), [shape("s")]).with_spare(5, &shape("t"));
        let name = |number| serde_json::from_slice::<Registration>(&documents.render(number)).expect("JSON").name;
        assert_eq!([name(4), name(5)], ["s", "t"]);
    }

    #[test]
    fn addresses_replace_host_names() {
        let documents = Documents::new("a-".into(), [Shape::usual("s".into(), 0, 0, 1_000)]).with_addresses();
        let read = |number| serde_json::from_slice::<Registration>(&documents.render(number)).expect("JSON").url;
        assert_eq!([read(0), read(255)], ["http://10.0.0.1:8080", "http://10.0.1.0:8080"]);
    }
}
