//! What the readers of a fleet ask, and how often.

/// In paths and bodies, `SERVICE` stands for the name of a service, `AGENT` for the id of an instance with an A2A card,
/// `SKILL` for a skill of all agents, and `WORDS` for a task. `NUMBER` is that of a random instance, so that nodes
/// cannot share the answer.
#[derive(Clone, Copy)]
pub(super) enum Request {
    /// From a client that accepts zstd, as the SDKs do.
    Native(&'static str),
    /// From a client that accepts gzip.
    Get(&'static str),
    Post(&'static str, &'static str),
    /// The name and the arguments of a tool of MCP.
    Tool(&'static str, &'static str),
    DnsByUdp,
    DnsByTcp,
}

pub(super) struct Question {
    pub(super) name: &'static str,
    /// For every 10,000 instances.
    clients: u32,
    /// The default of the protocol's usual client, if it polls: 30 s for Eureka, 15 s for Traefik at Consul, 60 s for
    /// Prometheus, and the TTL for DNS.
    every_s: u32,
    pub(super) request: Request,
}

impl Question {
    pub(super) fn per_s(&self, instances: usize) -> f64 {
        f64::from(self.clients) * instances as f64 / 10_000.0 / f64::from(self.every_s)
    }

    pub(super) fn is_dns(&self) -> bool {
        matches!(self.request, Request::DnsByUdp | Request::DnsByTcp)
    }
}

const fn ask(name: &'static str, clients: u32, every_s: u32, request: Request) -> Question {
    Question { name, clients, every_s, request }
}

pub(super) const QUESTIONS: &[Question] = {
    use Request::{DnsByTcp, DnsByUdp, Get, Native, Post, Tool};
    &[
        ask("native_lookup", 1_000, 10, Native("/api/services?name=SERVICE")),
        ask("native_pick", 1_000, 10, Native("/api/services/pick?name=SERVICE&strategy=weighted")),
        ask("native_pick_of_all", 10, 10, Native("/api/services/pick?capabilities=SKILL&strategy=least_loaded")),
        ask("native_rank", 10, 10, Native("/api/services?capabilities=SKILL&sort=rank&requester_zone=a&limit=5")),
        ask("native_search", 100, 60, Native("/api/services?task=WORDS&limit=5")),
        ask("native_pick_by_task", 100, 60, Native("/api/services/pick?task=WORDS&strategy=least_loaded")),
        ask("consul_services", 10, 15, Get("/v1/catalog/services")),
        ask("consul_health", 200, 15, Get("/v1/health/service/SERVICE?stale&filter=Service.Meta.pod!=pNUMBER")),
        ask("consul_scan", 1, 15, Get("/v1/agent/services?filter=Meta.pod%20matches%20%22pNUMBER$%22")),
        ask("consul_all_checks", 1, 15, Get("/v1/health/state/any?stale")),
        // Each instance of Eureka is a client too, and fetches the whole list when it starts.
        ask("eureka_delta", 2_000, 30, Get("/eureka/apps/delta")),
        ask("eureka_apps", 10, 30, Get("/eureka/apps")),
        ask("eureka_vip", 100, 30, Get("/eureka/vips/SERVICE")),
        ask("prometheus", 2, 60, Get("/sd/prometheus")),
        ask("dns_udp", 500, 5, DnsByUdp),
        ask("dns_tcp", 10, 5, DnsByTcp),
        ask("a2a_card", 100, 60, Get("/a2a/agents/AGENT/.well-known/agent-card.json")),
        ask("ard_manifest", 10, 60, Get("/.well-known/ard.json")),
        ask(
            "ard_search",
            10,
            60,
            Post("/ard/search", r#"{"query":{"text":"WORDS","filter":{"capabilities":"SKILL"}}}"#),
        ),
        ask("mcp_find", 10, 60, Tool("find_agents", r#"{"task":"WORDS"}"#)),
        ask("mcp_pick", 10, 60, Tool("pick_agent", r#"{"skills":["SKILL"]}"#)),
        ask("mcp_registry", 10, 60, Get("/v0.1/servers?limit=30")),
        ask("soorma", 100, 60, Get("/v1/agents?name=SERVICE")),
        ask("protolink", 100, 60, Get("/agents/?name=SERVICE")),
    ]
};
