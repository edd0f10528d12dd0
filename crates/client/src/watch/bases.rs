//! Completes short events from the instances that a watch has delivered.

use std::collections::HashMap;

use rollcall_api::watch::EventBase;
use rollcall_api::{Instance, SharedList};
use serde_json::Value;

/// Id and origin.
type Key = (String, Option<String>);

/// What a short event can refer to. It has nothing of an instance that has left.
#[derive(Debug, Default)]
pub(super) struct Bases(HashMap<Key, Base>);

#[derive(Debug)]
struct Base {
    revision: u64,
    tags: Vec<String>,
    endpoints: Vec<Value>,
    auth: Option<Value>,
    capabilities: SharedList,
    consumed_events: Vec<String>,
    produced_events: Vec<String>,
    health_check: Option<Value>,
    /// A map would take a kilobyte for its first pair.
    metadata: Vec<(String, Value)>,
}

impl Bases {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Completes an instance that is new or has changed, and keeps it for later events. Returns None if this watch does
    /// not have its base.
    #[must_use]
    pub(super) fn put(&mut self, service: &mut Instance, base: Option<EventBase>) -> Option<()> {
        if let Some(base) = base {
            self.complete(service, base)?;
        }
        self.0.insert(key(service), Base::of(service));
        Some(())
    }

    /// Forgets an instance that is gone. Its removal needs no base, so the last state may stay incomplete.
    pub(super) fn remove(&mut self, service: &mut Instance, base: Option<EventBase>) {
        if let Some(base) = base {
            self.complete(service, base);
        }
        self.0.remove(&key(service));
    }

    fn complete(&self, service: &mut Instance, EventBase { id, revision, members, .. }: EventBase) -> Option<()> {
        let base = self.0.get(&(id, service.origin.clone())).filter(|base| base.revision == revision)?;
        for member in members {
            match member.as_str() {
                "tags" => service.tags.clone_from(&base.tags),
                "endpoints" => service.endpoints.clone_from(&base.endpoints),
                "auth" => service.auth.clone_from(&base.auth),
                "capabilities" => service.capabilities.clone_from(&base.capabilities),
                "consumed_events" => service.consumed_events.clone_from(&base.consumed_events),
                "produced_events" => service.produced_events.clone_from(&base.produced_events),
                "health_check" => service.health_check.clone_from(&base.health_check),
                "metadata" => {
                    let changed = std::mem::take(&mut service.metadata);
                    service.metadata = base.metadata.iter().cloned().collect();
                    service.metadata.extend(changed);
                }
                // A later release may add a member to instances. This client would not read it in a whole event either.
                _ => {}
            }
        }
        Some(())
    }
}

impl Base {
    fn of(service: &Instance) -> Self {
        Self {
            revision: service.revision,
            tags: service.tags.clone(),
            endpoints: service.endpoints.clone(),
            auth: service.auth.clone(),
            capabilities: service.capabilities.clone(),
            consumed_events: service.consumed_events.clone(),
            produced_events: service.produced_events.clone(),
            health_check: service.health_check.clone(),
            metadata: service.metadata.iter().map(|(key, value)| (key.clone(), value.clone())).collect(),
        }
    }
}

fn key(service: &Instance) -> Key {
    (service.id.clone(), service.origin.clone())
}
