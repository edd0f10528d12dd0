//! The services and instances of a fleet, and their requests. The same seed gives the same fleet.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

use hyper::Method;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use super::large_agents::LargeAgents;
use crate::http::{Call, uri};
use crate::setup::REGISTER;

const INSTANCES_PER_SERVICE: u32 = 50;

/// Every agent has it, so a pick by it has most of the fleet as candidates.
pub(super) const COMMON_SKILL: &str = "chat";

/// A medium or large agent reports the status `degraded` with a higher load. Loads are random numbers below 1.
const DEGRADED_LOAD: f64 = 0.9;

const WORDS: &str = "answers archives audits books checks claims compares contracts customers drafts estimates \
    explains forecasts images invoices letters meetings orders parcels payments plans prices questions receipts \
    refunds reports reviews routes schedules sorts suppliers summarises tables tickets translates weather";

/// How an instance registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Consul,
    Native,
    Eureka,
    A2a,
    Mcp,
    /// A medium or large agent, which sends its tools as `rollcall run --mcp` does.
    LargeMcp,
}

impl Kind {
    const ORDINARY: [Self; 5] = [Self::Consul, Self::Native, Self::Eureka, Self::A2a, Self::Mcp];

    pub(super) fn is_agent(self) -> bool {
        !matches!(self, Self::Consul | Self::Eureka)
    }
}

pub(super) struct Service {
    pub(super) name: String,
    pub(super) kind: Kind,
    ttl: Duration,
    description: String,
    /// A JSON array. Replicas have the same skills, but each has its own address and labels.
    skills: String,
}

pub(super) fn words(count: usize, random: &mut SmallRng) -> String {
    let all: Vec<_> = WORDS.split(' ').collect();
    (0..count).map(|_| all[random.random_range(0..all.len())]).collect::<Vec<_>>().join(" ")
}

impl Service {
    pub(super) fn new(name: String, kind: Kind, ttl: Duration, random: &mut SmallRng) -> Self {
        // With the last skill and the other members, a card has 1 to 4 KB.
        let (bytes, mut skills) = (random.random_range(800..3_200), Vec::<String>::new());
        while kind.is_agent() && skills.iter().map(String::len).sum::<usize>() < bytes {
            let id = match skills.len() {
                0 => COMMON_SKILL.to_owned(),
                number => format!("{}-{number}", words(1, random)),
            };
            let description = words(20, random);
            let skill = match kind {
                Kind::A2a => json!({
                    "id": id, "name": id, "description": description,
                    "tags": [words(1, random)], "examples": [words(6, random)],
                }),
                _ => json!({
                    "capability_name": id, "description": description,
                    "input_schema": {"type": "object", "properties": {words(1, random): {"type": "string"}}},
                }),
            };
            skills.push(skill.to_string());
        }
        Self { name, kind, ttl, description: words(10, random), skills: format!("[{}]", skills.join(",")) }
    }
}

/// An instance. Its number is unique in its service.
#[derive(Clone, Copy)]
pub(super) struct Instance<'a> {
    pub(super) service: &'a Service,
    pub(super) number: u32,
}

impl Instance<'_> {
    pub(super) fn id(self) -> String {
        format!("{}-{}", self.service.name, self.number)
    }

    /// The method, path and body of the registration.
    fn registration(self) -> (Method, String, String) {
        let Service { name, kind, ttl, description, skills } = self.service;
        let (id, number, ttl_ms) = (self.id(), self.number, ttl.as_millis());
        // On loopback, so that a real client that finds the instance calls no other machine.
        let host = Ipv4Addr::from(0x7f80_0000 | (number & 0x3f_ffff));
        let zone = ["a", "b", "c"][number as usize % 3];
        let labels = format!(r#""stage":"live","zone":"{zone}","pod":"p{number}""#);
        let agent = || format!(r#""name":"{name}","version":"1.4.2","url":"http://{host}:8080""#);
        match kind {
            Kind::Consul => {
                let check = format!(
                    r#""CheckID":"ttl-{id}","TTL":"{ttl_ms}ms","Status":"passing","DeregisterCriticalServiceAfter":"1m""#
                );
                let service =
                    format!(r#""ID":"{id}","Name":"{name}","Address":"{host}","Port":8080,"Tags":["http"]"#);
                let body = format!(r#"{{{service},"Meta":{{{labels}}},"Check":{{{check}}}}}"#);
                (Method::PUT, "/v1/agent/service/register".to_owned(), body)
            }
            Kind::Eureka => {
                let names = format!(r#""instanceId":"{id}","app":"{name}","vipAddress":"{name}","status":"UP""#);
                let place = format!(r#""hostName":"{host}","ipAddr":"{host}","dataCenterInfo":{{"name":"MyOwn"}}"#);
                let lease = format!(r#""leaseInfo":{{"durationInSecs":{}}}"#, ttl.as_secs());
                let body = format!(r#"{{"instance":{{{names},{place},{lease},"metadata":{{{labels}}}}}}}"#);
                (Method::POST, format!("/eureka/apps/{name}"), body)
            }
            Kind::A2a => {
                let card = format!(r#""protocolVersion":"0.3.0","description":"{description}","skills":{skills}"#);
                let path = format!("/a2a/agents?id={id}&ttl_ms={ttl_ms}&zone={zone}");
                (Method::POST, path, format!("{{{},{card}}}", agent()))
            }
            Kind::LargeMcp => {
                let own =
                    format!(r#""id":"{id}","visibility":"public","locality":{{"zone":"{zone}"}},"ttl_ms":{ttl_ms}"#);
                let registration = format!(r#"{{{},{own},"metadata":{{{labels}}}}}"#, agent());
                let server =
                    format!(r#""transport":"streamable-http","description":"{description}","tools":{skills}"#);
                let body = format!(r#"{{"registration":{registration},"mcp":{{{server}}}}}"#);
                (Method::POST, "/api/sources".to_owned(), body)
            }
            Kind::Native | Kind::Mcp => {
                let transport = if *kind == Kind::Mcp { r#","mcp.transport":"streamable-http""# } else { "" };
                let own = format!(
                    r#""id":"{id}","type":"agent","visibility":"public","locality":{{"zone":"{zone}"}},"ttl_ms":{ttl_ms}"#
                );
                let metadata = format!(r#""metadata":{{{labels},"description":"{description}"{transport}}}"#);
                (
                    Method::POST,
                    REGISTER.to_owned(),
                    format!(r#"{{{},{own},{metadata},"capabilities":{skills}}}"#, agent()),
                )
            }
        }
    }

    pub(super) fn document_bytes(self) -> usize {
        self.registration().2.len()
    }

    pub(super) fn register(self) -> Call {
        let (method, path, body) = self.registration();
        Call::new(method, uri(path), body)
    }

    /// Only agents can report a load.
    pub(super) fn heartbeat(self, load: Option<f64>) -> Call {
        let (id, name) = (self.id(), &self.service.name);
        match self.service.kind {
            Kind::Consul => Call::new(Method::PUT, uri(format!("/v1/agent/check/pass/ttl-{id}")), ""),
            Kind::Eureka => Call::new(Method::PUT, uri(format!("/eureka/apps/{name}/{id}")), ""),
            kind @ (Kind::Native | Kind::A2a | Kind::Mcp | Kind::LargeMcp) => {
                let status = |load| match kind {
                    Kind::LargeMcp if load > DEGRADED_LOAD => r#","status":"degraded""#,
                    Kind::LargeMcp => r#","status":"active""#,
                    _ => "",
                };
                let body = load.map(|load| format!(r#"{{"metadata":{{"load":{load:.2}}}{}}}"#, status(load)));
                Call::post(uri(format!("/api/services/{id}/heartbeat")), body.unwrap_or_default())
            }
        }
    }

    pub(super) fn deregister(self) -> Call {
        let (id, name) = (self.id(), &self.service.name);
        let (method, path) = match self.service.kind {
            Kind::Consul => (Method::PUT, format!("/v1/agent/service/deregister/{id}")),
            Kind::Eureka => (Method::DELETE, format!("/eureka/apps/{name}/{id}")),
            Kind::Native | Kind::A2a | Kind::Mcp | Kind::LargeMcp => (Method::DELETE, format!("/api/services/{id}")),
        };
        Call::new(method, uri(path), "")
    }
}

/// Each slot has one instance at a time. The first one has the number of the slot.
pub(super) struct Population {
    pub(super) services: Vec<Service>,
    /// The service of each slot. Slot N belongs to service N if there is one, so no service is empty.
    slots: Vec<usize>,
    /// The last slots, which have all replicas of medium and large agents but their first ones.
    pub(super) large_slots: Range<usize>,
}

impl Population {
    pub(super) fn new(prefix: &str, instances: u32, large: LargeAgents, ttl: Duration, seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let count = Kind::ORDINARY.len().max((instances / INSTANCES_PER_SERVICE) as usize);
        let service = |(number, kind)| Service::new(format!("{prefix}-{number:04}"), kind, ttl, &mut random);
        let mut services: Vec<_> = Kind::ORDINARY.into_iter().cycle().take(count).enumerate().map(service).collect();
        for size in large.sizes() {
            let name = format!("{prefix}-{:04}", services.len());
            let service = Service::new(name, Kind::LargeMcp, ttl, &mut random);
            services.push(Service { skills: size.tools(&mut random), ..service });
        }
        let replicas: Vec<_> = (1..large.replicas).flat_map(|_| count..services.len()).collect();
        let large_slots = instances as usize - replicas.len()..instances as usize;
        // Zipf's law: the size of a service is about inverse to its rank.
        let drawn = std::iter::repeat_with(|| (((count + 1) as f64).powf(random.random()) as usize).min(count) - 1);
        let slots = (0..services.len()).chain(drawn).take(large_slots.start).chain(replicas).collect();
        Self { services, slots, large_slots }
    }

    pub(super) fn slots(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn first_of(&self, slot: usize) -> Instance<'_> {
        Instance { service: &self.services[self.slots[slot]], number: slot as u32 }
    }

    /// The number of instances of each service.
    pub(super) fn sizes(&self) -> Vec<u32> {
        let mut sizes = vec![0; self.services.len()];
        self.slots.iter().for_each(|service| sizes[*service] += 1);
        sizes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn population(seed: u64) -> Population {
        Population::new("fleet-0123456789a", 5_000, LargeAgents::default(), Duration::from_secs(60), seed)
    }

    #[test]
    fn seed_decides_the_fleet() {
        let documents = |seed| {
            let population = population(seed);
            (0..300).map(|slot| population.first_of(slot).registration()).collect::<Vec<_>>()
        };
        assert!(documents(1) == documents(1) && documents(1) != documents(2));
    }

    #[test]
    fn large_agents_have_their_replicas_among_the_instances() {
        let large = LargeAgents { medium_agents: 2, large_agents: 0, replicas: 7 };
        let population = Population::new("fleet", 100, large, Duration::from_secs(60), 1);
        assert_eq!((population.slots(), &population.sizes()[5..]), (100, &[7, 7][..]));
        assert!(population.large_slots.clone().all(|slot| population.first_of(slot).service.kind == Kind::LargeMcp));
    }

    #[test]
    fn services_differ_in_size_and_cards_have_1_to_4_kb() {
        let population = population(1);
        let mut sizes = population.sizes();
        sizes.sort_unstable();
        assert!((1..15).contains(&sizes[0]) && sizes[99] > 500, "{sizes:?}");
        for instance in (0..100).map(|slot| population.first_of(slot)) {
            let (_, _, body) = instance.registration();
            serde_json::from_str::<serde_json::Value>(&body).expect("JSON");
            assert_eq!((1_000..=4_096).contains(&body.len()), instance.service.kind.is_agent(), "{body}");
        }
    }
}
