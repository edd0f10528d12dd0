//! The table of protocols: how each registers an instance, and all its requests that change one.

use serde_json::{Value, json};

use crate::eureka;

/// An instance, in the words of no protocol.
#[derive(Clone, Default)]
pub(super) struct Instance {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) capability: Option<&'static str>,
    pub(super) vip: Option<&'static str>,
    pub(super) owner: Option<&'static str>,
    /// The port of the test's own server on loopback.
    pub(super) port: u16,
    /// Known once the instance is registered.
    pub(super) lease: Value,
}

impl Instance {
    /// The test's server makes its tools and cards from this path.
    fn url(&self) -> String {
        format!("http://127.0.0.1:{}/{}/{}/{}", self.port, self.name, self.capability.unwrap_or("-"), self.id)
    }

    fn tags(&self) -> Vec<String> {
        self.vip.iter().map(|vip| format!("vip:{vip}")).collect()
    }

    fn each_capability(&self, form: impl Fn(&str) -> Value) -> Vec<Value> {
        self.capability.iter().map(|name| form(name)).collect()
    }

    fn metadata(&self) -> Value {
        self.capability.map_or(json!({}), |name| json!({"capabilities": name}))
    }
}

pub(super) struct Operation {
    /// Method and path as in the API's document, and a query.
    pub(super) route: &'static str,
    pub(super) body: fn(&Instance) -> Value,
    /// A request for many instances succeeds, and leaves out those of other teams.
    pub(super) is_for_many: bool,
}

const fn with(route: &'static str, body: fn(&Instance) -> Value) -> Operation {
    Operation { route, body, is_for_many: false }
}

const fn plain(route: &'static str) -> Operation {
    with(route, |_| Value::Null)
}

const fn for_many(route: &'static str, body: fn(&Instance) -> Value) -> Operation {
    Operation { route, body, is_for_many: true }
}

pub(super) struct Writer {
    /// The folder in `src/protocols`.
    pub(super) protocol: &'static str,
    pub(super) register: Operation,
    pub(super) remove: Operation,
    pub(super) changes: &'static [Operation],
    /// Whether a registration can name a VIP, be it as a tag.
    pub(super) has_vips: bool,
    pub(super) has_owners: bool,
}

/// The protocols by which no client registers or changes an instance.
pub(super) const READ_ONLY: &[&str] = &["ard", "console", "dns", "envoy", "klp", "mcp", "mdns", "prometheus"];

pub(super) const WRITERS: &[Writer] = &[
    NATIVE,
    BY_ADDRESS,
    DESCRIBED,
    CONSUL,
    CONSUL_CATALOG,
    EUREKA,
    PROTOLINK,
    SOORMA,
    A2A,
    A2A_BY_ADDRESS,
    MCP_REGISTRY,
];

pub(super) const CONSUL_ORDER: Operation = plain("PUT /v1/agent/service/maintenance/{id}?enable=true");
pub(super) const EUREKA_ORDER: Operation = plain("PUT /eureka/apps/{app}/{id}/status?value=OUT_OF_SERVICE");

pub(super) const NATIVE: Writer = Writer {
    protocol: "native",
    register: with("POST /api/services/register", |it| {
        json!({"id": it.id, "name": it.name, "url": it.url(), "owner": it.owner, "tags": it.tags(),
            "capabilities": it.capability.as_slice(), "weight": 1_000_000, "ttl_ms": 600_000, "visibility": "internal"})
    }),
    remove: plain("DELETE /api/services/{id}"),
    changes: &[
        with("POST /api/services/{id}/heartbeat", |_| json!({"metadata": {"a": 1}})),
        for_many("POST /api/heartbeats", |it| json!({"reports": [{"lease_id": it.lease, "metadata": {"b": 1}}]})),
        with("PUT /api/services/{id}/checks/{check}", |it| json!({"url": it.url()})),
        plain("DELETE /api/services/{id}/checks/{check}"),
        for_many("POST /api/deregistrations", |it| json!({"leases": [it.lease]})),
    ],
    has_vips: true,
    has_owners: true,
};

const BY_ADDRESS: Writer = Writer {
    register: with(
        "POST /api/sources",
        |it| json!({"mcp": it.url(), "id": it.id, "name": it.name, "owner": it.owner, "tags": it.tags()}),
    ),
    changes: &[],
    ..NATIVE
};

const DESCRIBED: Writer = Writer {
    register: with("POST /api/sources", |it| {
        let own = json!({"url": it.url(), "id": it.id, "name": it.name, "owner": it.owner, "tags": it.tags()});
        let tools = it.each_capability(|name| json!({"name": name}).to_string().into());
        json!({"registration": own, "mcp": {"transport": "sse", "tools": tools}})
    }),
    ..BY_ADDRESS
};

pub(super) const CONSUL: Writer = Writer {
    protocol: "consul",
    register: with("PUT /v1/agent/service/register", |it| {
        json!({"ID": it.id, "Name": it.name, "Port": it.port, "Tags": it.tags(), "Meta": it.metadata(),
            "Check": {"CheckID": it.id, "TTL": "10m", "Status": "passing"}})
    }),
    remove: plain("PUT /v1/agent/service/deregister/{id}"),
    changes: &[
        plain("PUT /v1/agent/check/fail/{id}"),
        plain("PUT /v1/agent/check/warn/{id}"),
        plain("PUT /v1/agent/check/pass/{id}"),
        with("PUT /v1/agent/check/update/{id}", |_| json!({"Status": "critical"})),
        with("PUT /v1/agent/check/register", |it| json!({"Name": "disk", "ServiceID": it.id, "TTL": "10m"})),
        plain("PUT /v1/agent/check/deregister/{id}"),
        plain("PUT /v1/agent/maintenance?enable=true"),
        CONSUL_ORDER,
    ],
    has_vips: true,
    has_owners: false,
};

const CONSUL_CATALOG: Writer = Writer {
    register: with("PUT /v1/catalog/register", |it| {
        json!({"Node": "db", "Address": "127.0.0.1",
            "Service": {"ID": it.id, "Service": it.name, "Port": it.port, "Tags": it.tags(), "Meta": it.metadata()}})
    }),
    remove: with("PUT /v1/catalog/deregister", |it| json!({"Node": "db", "ServiceID": it.id})),
    changes: &[
        with("PUT /v1/catalog/register", |it| json!({"Node": "db", "Check": {"Name": "disk", "ServiceID": it.id}})),
        for_many("PUT /v1/catalog/register", |_| json!({"Node": "db", "Check": {"Name": "power"}})),
        with("PUT /v1/catalog/deregister", |_| json!({"Node": "db"})),
    ],
    ..CONSUL
};

pub(super) const EUREKA: Writer = Writer {
    protocol: "eureka",
    register: with("POST /eureka/apps/{app}", |it| {
        let more = json!({"hostName": "127.0.0.1", "ipAddr": "127.0.0.1", "port": {"$": it.port, "@enabled": "true"},
            "vipAddress": it.vip.unwrap_or(&it.name), "metadata": it.metadata()});
        eureka::instance(&it.name.to_uppercase(), &it.id, more)
    }),
    remove: plain("DELETE /eureka/apps/{app}/{id}"),
    changes: &[
        plain("PUT /eureka/apps/{app}/{id}"),
        plain("PUT /eureka/apps/{app}/{id}/metadata?a=1"),
        EUREKA_ORDER,
        plain("DELETE /eureka/apps/{app}/{id}/status?value=UP"),
    ],
    has_vips: true,
    has_owners: false,
};

const PROTOLINK: Writer = Writer {
    protocol: "protolink",
    register: with("POST /agents", |it| {
        json!({"name": it.name, "description": "d", "url": it.url(), "tags": it.tags(),
            "skills": it.each_capability(|name| json!({"id": name, "description": "d"}))})
    }),
    remove: with("DELETE /agents", |it| json!({"agent_url": it.id})),
    changes: &[with("POST /agents/heartbeat", |it| json!({"agent_url": it.id}))],
    has_vips: true,
    has_owners: false,
};

const SOORMA: Writer = Writer {
    protocol: "soorma",
    register: with("POST /v1/agents", |it| {
        let event = json!({"eventName": "asked", "topic": "action-requests", "description": "d"});
        let task =
            |name: &str| json!({"taskName": name, "description": "d", "consumedEvent": event, "producedEvents": []});
        json!({"agent": {"agentId": it.id, "name": it.name, "description": "d",
            "capabilities": it.each_capability(task)}})
    }),
    remove: plain("DELETE /v1/agents/{id}"),
    changes: &[
        plain("PUT /v1/agents/{id}/heartbeat"),
        plain("POST /v1/agents/{id}/heartbeat"),
        plain("DELETE /v1/agents/discover"),
    ],
    has_vips: false,
    has_owners: false,
};

const A2A: Writer = Writer {
    protocol: "a2a",
    register: with("POST /a2a/agents?id={id}&ttl_ms=600000", |it| {
        // Only skills have tags.
        let skill = it.capability.or(it.vip.map(|_| it.name.as_str())).map(|id| json!({"id": id, "tags": it.tags()}));
        json!({"name": it.name, "url": it.url(), "skills": skill.as_slice()})
    }),
    changes: &[],
    has_owners: false,
    ..NATIVE
};

const A2A_BY_ADDRESS: Writer = Writer {
    register: with(
        "POST /a2a/agents?id={id}",
        |it| json!({"card_url": format!("{}/{}/card.json", it.url(), it.tags().pop().as_deref().unwrap_or("-"))}),
    ),
    ..A2A
};

const MCP_REGISTRY: Writer = Writer {
    protocol: "mcp_registry",
    register: with("POST /v0.1/publish", |it| {
        json!({"$schema": "https://static.modelcontextprotocol.io/schemas/2025-12-11/server.schema.json",
            "name": format!("localhost.rollcall/{}", it.name), "description": "d", "version": "1",
            "remotes": [{"type": "streamable-http", "url": it.url()}]})
    }),
    remove: plain("DELETE /v0.1/servers/{name}/versions/{version}"),
    changes: &[],
    has_vips: false,
    has_owners: false,
};
