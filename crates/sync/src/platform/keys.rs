//! The keys `rollcall/…` of a Service or a container, which say how to register it.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Display;
use std::rc::Rc;

use rollcall_client::api::{Capability, Host, Locality, Registration, Status, build};
use rollcall_registry::ServiceName;
use serde_json::{Map, Value};

use super::snapshot::{Details, MCP_TRANSPORT, Original, Snapshot, Template};
use crate::agent_reader::Agent;
use crate::marks::TEXT_BYTES_MAX;
use crate::state::Gap;

/// The label by which an object asks to be registered.
pub(crate) const REGISTER: &str = "rollcall/register";

/// Each can also be for one port, as `name.8080`.
const OF_PORT: [&str; 11] =
    ["name", "scheme", "path", "protocol", "zone", "type", "version", "tags", "capabilities", "weight", "visibility"];

const OF_OBJECT: [&str; 4] = ["register", "port", "address", "network"];

/// As much as a node accepts.
const WEIGHT_MAX: u32 = 1_000_000;

/// A port that an object declares.
#[derive(Debug, Default)]
pub(crate) struct Port {
    /// What keys may call it. If two ports share a name, the one that has it earlier counts.
    pub(crate) names: Vec<String>,
    /// What the platform says about its protocol.
    pub(crate) scheme: Option<String>,
    pub(crate) agent: Option<Agent>,
}

/// One replica at one port.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) id: String,
    pub(crate) host: Host,
    pub(crate) port: u16,
    pub(crate) zone: Option<String>,
    pub(crate) status: Status,
}

pub(crate) struct Keys {
    /// The object, for messages.
    pub(crate) place: String,
    /// Without `rollcall/`.
    values: BTreeMap<String, String>,
}

impl Keys {
    /// A later pair replaces an earlier one. An empty value is none, because templates leave such. Docker's
    /// usual spelling, as in `rollcall.name`, counts where the one with a slash is missing.
    pub(crate) fn new<'p>(place: String, pairs: impl IntoIterator<Item = (&'p String, &'p String)>) -> Self {
        let mut keys = Self { place, values: BTreeMap::new() };
        for (key, value) in pairs.into_iter().filter(|(_, value)| !value.trim().is_empty()) {
            if let Some(key) = key.strip_prefix("rollcall/") {
                keys.values.insert(key.to_owned(), value.clone());
            } else if let Some(key) = key.strip_prefix("rollcall.") {
                keys.set_default(key, value);
            }
        }
        keys
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(|value| value.trim())
    }

    pub(crate) fn set_default(&mut self, key: &str, value: &str) {
        self.values.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }

    /// Whether the object wants to be registered, if it says so.
    pub(crate) fn wish(&self) -> Result<Option<bool>, String> {
        parse(
            "register",
            |key| self.get(key),
            |text| text.to_ascii_lowercase().parse().or(Err("must be true or false")),
        )
    }

    /// What a fault of this object is. One that did not ask for registration raises no alert.
    pub(crate) fn gap(&self) -> Gap {
        if self.get("register").is_some() { Gap::Faulty } else { Gap::Unfit }
    }

    pub(crate) fn skip(&self, gap: Gap, reason: &str, snapshot: &mut Snapshot) {
        snapshot.gaps.insert((gap, format!("skipped {}: {reason}", self.place)));
    }

    /// Whether to register the object. Also notes keys that mean nothing.
    pub(crate) fn is_chosen(&self, by_default: bool, snapshot: &mut Snapshot) -> bool {
        let wish = self.wish().inspect_err(|reason| snapshot.skip(&self.place, reason));
        let is_chosen = wish.is_ok_and(|wish| wish.unwrap_or(by_default));
        let is_known = |key: &str| match key.split_once('.') {
            Some((first, _)) => first == "metadata" || OF_PORT.contains(&first),
            None => OF_PORT.contains(&key) || OF_OBJECT.contains(&key),
        };
        let unknown = self.values.keys().filter(|key| is_chosen && !is_known(key));
        snapshot.notes.extend(unknown.map(|key| format!("{}: ignored the unknown key rollcall/{key}", self.place)));
        is_chosen
    }

    pub(crate) fn named_ports(&self) -> impl Iterator<Item = &str> {
        self.get("port").into_iter().chain(self.values.keys().filter_map(|key| key.strip_prefix("name.")))
    }

    /// The instances of an object with their ids, or why it has none. `replicas` takes a port's position.
    pub(crate) fn originals(
        &self,
        default_name: &str,
        ports: &[Port],
        replicas: impl Fn(usize) -> Result<Vec<(Replica, Details)>, String>,
    ) -> Result<Vec<(String, Original)>, String> {
        let (mut all, mut ids) = (Vec::new(), HashSet::new());
        for n in self.choose(ports)? {
            for (id, original) in self.at_port(default_name, ports, n, replicas(n)?)? {
                all.push((if ids.insert(id.clone()) { id } else { twin_id(&id, &ports[n].names[0]) }, original));
            }
        }
        Ok(all)
    }

    fn choose(&self, ports: &[Port]) -> Result<Vec<usize>, String> {
        let all = Vec::from_iter(ports.iter().filter_map(|port| port.names.first().map(String::as_str))).join(", ");
        let named = self.named_ports().map(|name| {
            find(ports, name).ok_or_else(|| {
                format!("rollcall/port or rollcall/name.PORT names `{name}`, but its ports are: {all}")
            })
        });
        let mut chosen = named.collect::<Result<Vec<_>, _>>()?;
        chosen.sort_unstable();
        chosen.dedup();
        match (chosen.len(), ports.len()) {
            (0, 0) => Err("it declares no port: add one, or set rollcall/port".to_owned()),
            (0, 1) => Ok(vec![0]),
            (0, _) => {
                Err(format!("it has several ports ({all}): set rollcall/port, or a rollcall/name.PORT for each"))
            }
            _ => Ok(chosen),
        }
    }

    fn at_port(
        &self,
        default_name: &str,
        ports: &[Port],
        n: usize,
        replicas: Vec<(Replica, Details)>,
    ) -> Result<Vec<(String, Original)>, String> {
        let port = &ports[n];
        let text = |key: &str| {
            let mut names = port.names.iter().filter(|name| find(ports, name) == Some(n));
            names.find_map(|name| self.get(&format!("{key}.{name}"))).or_else(|| self.get(key))
        };
        let list = |key: &str| items(text(key).unwrap_or_default());
        // What every node would refuse must not become the last good definition.
        parse("name", text, |name| ServiceName::parse(name).map_err(|error| format!("is no name: {error}")))?;
        let metadata = self.values.iter().filter_map(|(key, value)| Some((key.strip_prefix("metadata.")?, value)));
        let metadata: Map<_, _> =
            metadata.map(|(key, value)| (key.to_owned(), Value::from(value.as_str()))).collect();
        let agent = parse("protocol", text, Agent::parse)?.or(port.agent);
        let path = url_path(text("path"), agent, metadata.get(MCP_TRANSPORT).and_then(Value::as_str));
        let scheme = parse("scheme", text, parse_scheme)?.or_else(|| port.scheme.clone());
        let registration = build!(Registration {
            name: text("name").unwrap_or(default_name).to_owned(),
            kind: parse("type", text, str::parse)?,
            visibility: parse("visibility", text, str::parse)?,
            version: parse("version", text, parse_short)?,
            tags: Some(list("tags")),
            capabilities: Some(list("capabilities").into_iter().map(Capability::Name).collect()),
            metadata: Some(metadata),
            locality: parse("zone", text, parse_short)?
                .map(|zone| Locality { zone: Some(zone), ..Locality::default() }),
            weight: parse("weight", text, parse_weight)?,
        });
        let template = Template::new(self.place.clone(), registration, agent);
        let template = Rc::new(Template { has_default_name: text("name").is_none(), ..template });
        let original = |(Replica { id, host, port, zone, status }, details)| {
            let url = format!("{}://{host}:{port}{path}", scheme.as_deref().unwrap_or("http"));
            (id, Original { template: template.clone(), url, zone, status, is_unchecked: false, details })
        };
        Ok(replicas.into_iter().map(original).collect())
    }
}

/// The id at a further port that leads to the same number, as with 53 for TCP and UDP.
pub(crate) fn twin_id(id: &str, port_name: &str) -> String {
    format!("{id}:{port_name}")
}

/// Commas and line ends separate them, and `\,` is a comma within one.
fn items(text: &str) -> Vec<String> {
    let lines = Vec::from_iter(text.split(r"\,").map(|part| part.replace(',', "\n"))).join(",");
    let mut seen = HashSet::new();
    lines.lines().map(str::trim).filter(|item| !item.is_empty() && seen.insert(*item)).map(str::to_owned).collect()
}

fn find(ports: &[Port], name: &str) -> Option<usize> {
    let rank = |(n, port): (usize, &Port)| Some((port.names.iter().position(|own| own == name)?, n));
    ports.iter().enumerate().filter_map(rank).min().map(|(_, n)| n)
}

fn parse<'k, T, E: Display>(
    key: &str,
    text: impl Fn(&str) -> Option<&'k str>,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, String> {
    text(key).map(|text| parse(text).map_err(|rule| format!("rollcall/{key} is `{text}`, but {rule}"))).transpose()
}

fn parse_short(text: &str) -> Result<String, String> {
    (text.len() <= TEXT_BYTES_MAX)
        .then(|| text.to_owned())
        .ok_or_else(|| format!("must have at most {TEXT_BYTES_MAX} bytes"))
}

fn parse_weight(text: &str) -> Result<u32, String> {
    let weight = text.parse().ok().filter(|weight| *weight <= WEIGHT_MAX);
    weight.ok_or_else(|| format!("must be a whole number up to {WEIGHT_MAX}"))
}

pub(crate) fn parse_scheme(text: &str) -> Result<String, &'static str> {
    let is_scheme = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
    is_scheme.then(|| text.to_ascii_lowercase()).ok_or("must be a scheme such as https")
}

/// Empty, or with a slash first. So it cannot change the host of a URL.
pub(crate) fn url_path(given: Option<&str>, agent: Option<Agent>, transport: Option<&str>) -> String {
    let usual = (agent == Some(Agent::Mcp)).then_some(if transport == Some("sse") { "sse" } else { "mcp" });
    given.or(usual).map(|path| format!("/{}", path.strip_prefix('/').unwrap_or(path))).unwrap_or_default()
}
