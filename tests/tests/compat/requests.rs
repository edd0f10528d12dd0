//! Makes random requests for the routes that agents use most: valid ones, and ones with several faults.
//!
//! Leave out input that only the current program accepts. After such a request, the nodes of the two versions would
//! hold different instances.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};

/// Some of them need escapes in JSON or in a URL, and one needs two digits for its packed length.
const WORDS: &[&str] = &["a", "A", "web", "café", "x y", "q\"z", "b\\s", "日本", "😀", LONG_WORD];
const LONG_WORD: &str = "a-name-that-is-longer-than-the-sixty-three-bytes-of-one-packed-digit";
const INVALID_WORDS: &[&str] = &["", "a\nb", "\u{7f}", "\u{85}"];
const URLS: &[&str] = &["http://127.0.0.1:1", "https://127.0.0.1:1/é?x#y", "grpc://127.0.0.1:1", "urn:x:y"];

/// Few, so that requests often meet an instance that an earlier one has changed.
const INSTANCES: u32 = 20;

/// No lease may end during a test.
const TTL_MS: u32 = 3_600_000;

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) kind: &'static str,
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) body: Option<Vec<u8>>,
}

/// The name of a member, and a function that makes a valid value for it.
type Member = (&'static str, fn(&mut Requests) -> Value);

#[derive(Debug)]
pub(crate) struct Requests {
    random: SmallRng,
    /// The chance of a fault at each place in the current request.
    fault_chance: f64,
    leases: Vec<u64>,
}

impl Requests {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: SmallRng::seed_from_u64(seed), fault_chance: 0.0, leases: Vec::new() }
    }

    /// Later heartbeats can name this lease.
    pub(crate) fn add_lease(&mut self, lease: u64) {
        self.leases.push(lease);
    }

    pub(crate) fn generate(&mut self) -> Request {
        self.fault_chance = self.one_of(&[0.0, 0.0, 0.03, 0.15]);
        let id = format!("i{}", self.random.random_range(0..INSTANCES));
        let instance = format!("/api/services/{id}");
        let (kind, method, path, body) = match self.random.random_range(0..20) {
            0..9 => ("register", Method::POST, "/api/services/register".to_owned(), Some(self.registration(&id))),
            9..12 => ("heartbeat", Method::POST, format!("{instance}/heartbeat"), Some(self.heartbeat())),
            12 => {
                let leases = self.list(40, Self::lease);
                ("heartbeats", Method::POST, "/api/heartbeats".to_owned(), Some(json!({ "leases": leases })))
            }
            13 => ("deregister", Method::DELETE, instance, None),
            14..16 => ("get", Method::GET, instance, None),
            _ => ("lookup", Method::GET, format!("/api/services?{}", self.query()), None),
        };
        Request { kind, method, path, body: body.map(|body| self.encode(&body)) }
    }

    fn registration(&mut self, id: &str) -> Value {
        let required: &[Member] = &[("name", Self::word), ("url", |r| r.one_of(URLS).into())];
        let optional: &[Member] = &[
            ("type", |r| r.one_of(&["agent", "tool", "service"]).into()),
            ("version", |r| r.one_of(&["1.2.3", "2.0.0", "v1"]).into()),
            ("tags", Self::words),
            ("protocol", |r| r.one_of(&["http", "grpc"]).into()),
            ("endpoints", |r| r.list(2, Self::endpoint)),
            ("auth", |r| r.object(&[("type", |_| "api_key".into())], &[("token", Self::word)])),
            ("owner", Self::word),
            ("visibility", |r| r.one_of(&["public", "internal", "private"]).into()),
            ("capabilities", |r| r.list(2, Self::capability)),
            ("consumed_events", Self::words),
            ("produced_events", Self::words),
            ("metadata", Self::metadata),
            ("locality", |r| r.object(&[], &[("region", Self::word), ("zone", Self::word)])),
            ("weight", |r| r.random.random_range(0..100).into()),
            ("reap_after_ms", |r| r.one_of(&[0, 63, 64, 5_000]).into()),
        ];
        let mut body = self.object(required, optional);
        (body["id"], body["ttl_ms"]) = (id.into(), TTL_MS.into());
        // The default of 0.6 was `private`.
        if body["visibility"].is_null() {
            body["visibility"] = "internal".into();
        }
        body
    }

    fn endpoint(&mut self) -> Value {
        let required: &[Member] = &[("path", |_| "/x".into()), ("method", |_| "GET".into())];
        self.object(required, &[("description", Self::word), ("input_schema", Self::any), ("rate_limit", Self::any)])
    }

    fn capability(&mut self) -> Value {
        if self.random.random() {
            return self.word();
        }
        let details: &[Member] = &[("input_schema", Self::metadata), ("input_types", Self::words)];
        self.object(&[("capability_name", Self::word)], details)
    }

    fn heartbeat(&mut self) -> Value {
        let optional: &[Member] = &[
            ("lease_id", Self::lease),
            ("status", |r| r.one_of(&["active", "degraded"]).into()),
            ("metadata", Self::metadata),
        ];
        self.object(&[], optional)
    }

    fn query(&mut self) -> String {
        let parameters: &[Member] = &[
            ("name", Self::word),
            ("type", |r| r.one_of(&["agent", "tool", "robot"]).into()),
            ("tags", Self::word),
            ("capabilities", Self::word),
            ("status", |r| r.one_of(&["active", "degraded"]).into()),
            ("owner", Self::word),
            ("region", Self::word),
            ("version", |r| r.one_of(&["^1", ">=2", "1.2.3"]).into()),
            ("limit", |r| r.one_of(&["0", "1", "5", "100"]).into()),
        ];
        let mut url = reqwest::Url::parse("http://localhost").expect("a URL");
        for (name, valid) in parameters {
            if self.random.random_bool(0.15) {
                url.query_pairs_mut().append_pair(name, valid(self).as_str().expect("a text"));
            }
        }
        url.query().unwrap_or_default().to_owned()
    }

    /// Its faults are missing members, unknown members and arbitrary values. The members are in random order.
    fn object(&mut self, required: &[Member], optional: &[Member]) -> Value {
        let mut members = Vec::new();
        for (listed, chance) in [(required, 1.0 - self.fault_chance), (optional, 0.4)] {
            for (name, valid) in listed {
                if self.random.random_bool(chance) {
                    members.push((*name, if self.is_faulty() { self.any() } else { valid(self) }));
                }
            }
        }
        for unknown in ["Name", "colour", "size"] {
            if self.is_faulty() {
                members.push((unknown, 1.into()));
            }
        }
        members.shuffle(&mut self.random);
        members.into_iter().collect()
    }

    fn metadata(&mut self) -> Value {
        (0..self.random.random_range(0..4)).map(|_| (self.text(), self.any())).collect()
    }

    fn any(&mut self) -> Value {
        match self.random.random_range(0..9) {
            0 => Value::Null,
            1 => true.into(),
            2 => self.one_of(&[0, -1, 7, i64::MAX]).into(),
            3 => self.one_of(&[1.5, 1e20]).into(),
            4 => self.list(2, Self::any),
            5 => self.metadata(),
            _ => self.word(),
        }
    }

    /// One of the latest leases. Newer registrations have replaced many of them.
    fn lease(&mut self) -> Value {
        let latest = &self.leases[self.leases.len().saturating_sub(INSTANCES as usize)..];
        latest.choose(&mut self.random).map_or(1, |lease| *lease).into()
    }

    fn words(&mut self) -> Value {
        self.list(3, Self::word)
    }

    fn word(&mut self) -> Value {
        self.text().into()
    }

    fn text(&mut self) -> &'static str {
        let texts = if self.is_faulty() { INVALID_WORDS } else { WORDS };
        self.one_of(texts)
    }

    fn list(&mut self, length_max: usize, item: fn(&mut Self) -> Value) -> Value {
        (0..self.random.random_range(0..=length_max)).map(|_| item(self)).collect()
    }

    /// Its faults are a missing end and a byte that is not UTF-8.
    fn encode(&mut self, body: &Value) -> Vec<u8> {
        let mut text = body.to_string().into_bytes();
        let at = self.random.random_range(1..text.len());
        if self.is_faulty() {
            if self.random.random() { text.truncate(at) } else { text.insert(at, 0xff) }
        }
        text
    }

    fn is_faulty(&mut self) -> bool {
        self.random.random_bool(self.fault_chance)
    }

    fn one_of<T: Copy>(&mut self, items: &[T]) -> T {
        *items.choose(&mut self.random).expect("at least one item")
    }
}
