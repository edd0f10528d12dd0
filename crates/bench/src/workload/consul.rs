//! One operation of Consul's API or DNS. It uses nothing else, so the same load measures Rollcall and a real Consul.

use std::net::Ipv4Addr;
use std::time::Duration;

use hyper::Method;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::dns::{DnsServers, DnsSession};
use super::{ClosedLoop, Finished, Operation, Run, Work, with_operation};
use crate::args::Node;
use crate::error::{Error, RequestError};
use crate::http::{Call, Connection, KeepBody, uri};
use crate::report::Report;

const LOOKUP_INSTANCES: usize = 100;
const DNS_INSTANCES: usize = 10;

/// New instances are spread over so many services.
const SERVICES: u64 = 1_000;

const POLL_PAUSE: Duration = Duration::from_millis(50);

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// What to measure
    #[arg(long, value_enum)]
    operation: Asked,
    #[command(flatten)]
    closed_loop: ClosedLoop,
    #[command(flatten)]
    dns: DnsServers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
enum Asked {
    /// Register new instances, each with a TTL check
    Register,
    /// Register new instances directly in the catalog, each on its own node. They stay until they are deregistered
    CatalogRegister,
    /// Pass a TTL check. Each session has its own
    Heartbeat,
    /// Read the health of a service of 100 instances, from the node's own state
    Lookup,
    /// Look up the addresses of a service of 10 instances by UDP
    Dns,
}

impl Work for Args {
    const NEEDS_STATUS: bool = false;

    fn check(&self) -> Result<(), Error> {
        let what = if self.closed_loop.sessions.node != Node::Any {
            "--node: this workload knows no roles; choose the nodes by --endpoint"
        } else if self.operation == Asked::Dns && self.dns.addresses.is_empty() {
            "--operation dns: needs --dns"
        } else {
            return Ok(());
        };
        Err(Error::Usage { what: what.to_owned() })
    }

    async fn run(&self, run: &Run) -> Result<Finished, Error> {
        let mut connections = self.closed_loop.connect(run).await?;
        let services = Services { name: format!("bench-{}", run.name), ttl_ms: self.closed_loop.lasting_ttl_ms() };
        let instances = match self.operation {
            Asked::Register | Asked::CatalogRegister => 0,
            Asked::Heartbeat => connections.len(),
            Asked::Lookup => LOOKUP_INSTANCES,
            Asked::Dns => DNS_INSTANCES,
        };
        let failed = |source| Error::Request { action: "set up the service by Consul's API", source };
        let version = version(&mut connections[0]).await.map_err(failed)?;
        services.set_up(run, &mut connections, instances).await.map_err(failed)?;
        let own = json!({ "operation": self.operation, "instances": instances, "version": version });
        let (closed_loop, kinds) = (&self.closed_loop, &["request"]);
        let report = match self.operation {
            Asked::Register => {
                closed_loop.run(run, "consul", kinds, with_operation(connections, |_| services.clone()), own).await.0
            }
            Asked::CatalogRegister => {
                let sessions = with_operation(connections, |_| Catalog(services.clone()));
                closed_loop.run(run, "consul", kinds, sessions, own).await.0
            }
            Asked::Heartbeat | Asked::Lookup => {
                let call =
                    |place| if self.operation == Asked::Lookup { services.health() } else { services.pass(place) };
                closed_loop.run(run, "consul", kinds, with_operation(connections, call), own).await.0
            }
            Asked::Dns => {
                let mut sessions = Vec::new();
                for server in self.dns.addresses.iter().cycle().take(connections.len()) {
                    let opened = DnsSession::open(*server, &self.dns.name_of(&services.name), instances as u16).await;
                    sessions.push(opened.map_err(|source| Error::Request { action: "reach the DNS port", source })?);
                }
                closed_loop.run(run, "consul", kinds, sessions, own).await.0
            }
        };
        Ok(run.finish(Report { target: "consul-api".to_owned(), ..report }))
    }
}

async fn version(connection: &mut Connection) -> Result<Value, RequestError> {
    connection.send(&Call::get(uri("/v1/agent/self".to_owned())).keep(KeepBody::All)).await?;
    Ok(serde_json::from_slice::<Value>(connection.body()).unwrap_or_default()["Config"]["Version"].clone())
}

/// Each instance has its own address, on loopback.
fn address(number: u64) -> Ipv4Addr {
    Ipv4Addr::from(0x7f80_0000 | (number as u32 & 0x3f_ffff))
}

/// The services of this run.
#[derive(Clone)]
struct Services {
    name: String,
    ttl_ms: u64,
}

impl Services {
    fn register(&self, service: &str, number: u64) -> Call {
        let id = format!("{}-{number}", self.name);
        let body = json!({
            "ID": id, "Name": service, "Address": address(number),
            "Port": 8080, "Tags": ["http"], "Meta": { "stage": "live", "pod": format!("p{number}") },
            "Check": {
                "CheckID": format!("ttl-{id}"), "TTL": format!("{}ms", self.ttl_ms), "Status": "passing",
                "DeregisterCriticalServiceAfter": "1m",
            },
        });
        Call::new(Method::PUT, uri("/v1/agent/service/register".to_owned()), body.to_string())
    }

    fn pass(&self, number: usize) -> Call {
        Call::new(Method::PUT, uri(format!("/v1/agent/check/pass/ttl-{}-{number}", self.name)), "")
    }

    fn health(&self) -> Call {
        Call::get(uri(format!("/v1/health/service/{}?passing&stale", self.name)))
    }

    /// Registers instances, and waits until every node lists them. Instance N registers by connection N, because in
    /// Consul only that agent knows its check.
    async fn set_up(&self, run: &Run, connections: &mut [Connection], instances: usize) -> Result<(), RequestError> {
        for number in 0..instances {
            connections[number % connections.len()].send(&self.register(&self.name, number as u64)).await?;
        }
        let (health, deadline) = (self.health().keep(KeepBody::All), Instant::now() + run.target.timeout);
        for connection in connections.iter_mut().take(run.target.endpoints.len()) {
            loop {
                connection.send(&health).await?;
                let listed = serde_json::from_slice::<Vec<IgnoredAny>>(connection.body()).map_or(0, |all| all.len());
                if listed == instances {
                    break;
                }
                if Instant::now() > deadline {
                    return Err(RequestError::Unexpected {
                        what: format!("{listed} of {instances} instances are listed"),
                    });
                }
                tokio::time::sleep(POLL_PAUSE).await;
            }
        }
        Ok(())
    }
}

/// Registers a new instance.
impl Operation for Services {
    async fn operate(&mut self, connection: &mut Connection, number: u64) -> Result<u64, RequestError> {
        connection.send(&self.register(&format!("{}-{}", self.name, number % SERVICES), number)).await.map(|()| 1)
    }
}

/// Registers a new instance without an agent.
struct Catalog(Services);

impl Operation for Catalog {
    async fn operate(&mut self, connection: &mut Connection, number: u64) -> Result<u64, RequestError> {
        let name = &self.0.name;
        let id = format!("{name}-{number}");
        // The node must not be that of an agent, which would remove the services that it does not know.
        let body = json!({
            "Node": id, "Address": address(number),
            "Service": {
                "ID": id, "Service": format!("{name}-{}", number % SERVICES), "Port": 8080, "Tags": ["http"],
                "Meta": { "stage": "live", "pod": format!("p{number}") },
            },
            "Check": { "CheckID": format!("alive-{id}"), "Name": "alive", "Status": "passing", "ServiceID": id },
        });
        let call = Call::new(Method::PUT, uri("/v1/catalog/register".to_owned()), body.to_string());
        connection.send(&call).await.map(|()| 1)
    }
}

impl Operation for Call {
    async fn operate(&mut self, connection: &mut Connection, _number: u64) -> Result<u64, RequestError> {
        connection.send(self).await.map(|()| 1)
    }
}
