//! Finds the cluster's nodes, and selects those that get the load.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue};
use rollcall_api::header::{REQUEST_TIMEOUT_MS, TENANT_ID};
use rollcall_api::scheme::{Credentials, DefaultScheme};
use rollcall_api::{Cluster, Role};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};

use crate::args::{Common, Node};
use crate::error::{Error, RequestError};
use crate::http::{Call, Connection, Endpoint, KeepBody, Tls};
use crate::token::Bearer;
use crate::usage::Processes;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The longest timeout that a node accepts.
const NODE_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Addresses and credentials of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Client ports, as `https://127.0.0.1:7900`, `http://127.0.0.1:7900` or
    /// `127.0.0.1:7900`. The last form means https with a `ca`, or with a token beyond loopback.
    pub endpoints: Vec<String>,
    /// The authority (PEM) that signed the nodes' certificates.
    pub ca: Option<Vec<u8>>,
    pub token: Option<Bearer>,
    pub tenant: Option<String>,
    /// Timeout of one request. Default: 10 s.
    pub timeout: Option<Duration>,
}

impl Access {
    fn scheme(&self) -> DefaultScheme {
        DefaultScheme::of(Credentials { has_ca: self.ca.is_some(), has_token: self.token.is_some() })
    }

    /// The URL for an address that the cluster reports.
    fn member_url(&self, api_address: &str) -> String {
        self.scheme().for_members(&self.endpoints).url_of(api_address)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Target {
    access: Access,
    /// The endpoints from `access`. Never empty.
    pub(crate) endpoints: Vec<Arc<Endpoint>>,
    pub(crate) timeout: Duration,
    cluster: Option<Cluster>,
}

impl Target {
    /// Connects to the cluster and reads its status.
    ///
    /// # Errors
    /// If an endpoint is invalid, or none responds.
    pub(crate) async fn find(access: Access) -> Result<Self, Error> {
        let given = Self::given(access).await?;
        Ok(Self { cluster: Some(status(&given.endpoints, given.timeout).await?), ..given })
    }

    /// Only the endpoints, without their roles or other members.
    ///
    /// # Errors
    /// If an endpoint is invalid, or there is none.
    pub(crate) async fn given(access: Access) -> Result<Self, Error> {
        let timeout = access.timeout.unwrap_or(TIMEOUT_DEFAULT);
        let mut endpoints = Vec::new();
        for text in access.endpoints.iter().filter(|text| !text.is_empty()) {
            endpoints.push(resolve(text, &access, timeout).await?);
        }
        if endpoints.is_empty() {
            return Err(Error::Usage { what: "no endpoint is given".to_owned() });
        }
        Ok(Self { access, endpoints, timeout, cluster: None })
    }

    /// Returns the current leader's id and client address.
    ///
    /// # Errors
    /// If no endpoint responds.
    pub(crate) async fn leader(&self) -> Result<Option<(u64, String)>, Error> {
        let now = status(&self.endpoints, self.timeout).await?;
        Ok(leader_of(&now).map(|(id, address)| (id, address.to_owned())))
    }

    /// Returns the current term, and the last log entry that a node has applied.
    ///
    /// # Errors
    /// If no endpoint responds.
    pub(crate) async fn log_position(&self) -> Result<(u64, u64), Error> {
        let now = status(&self.endpoints, self.timeout).await?;
        Ok((now.term, now.applied_index))
    }

    /// The client address of the node that was leader at the start.
    pub(crate) fn leader_address(&self) -> Option<&str> {
        leader_of(self.cluster.as_ref()?).map(|(_, address)| address)
    }

    /// Returns the selected nodes.
    ///
    /// # Errors
    /// If there are none.
    pub(crate) async fn nodes(&self, node: Node) -> Result<Vec<Arc<Endpoint>>, Error> {
        let leader = self.cluster.as_ref().and_then(|cluster| cluster.leader_id);
        let addresses: Vec<_> = match node {
            Node::Any => return Ok(self.endpoints.clone()),
            Node::Leader => self.leader_address().into_iter().collect(),
            Node::Followers => {
                let members = self.cluster.iter().flat_map(|cluster| &cluster.members);
                let voters = members.filter(|member| member.role == Role::Voter);
                voters
                    .filter(|member| Some(member.node_id) != leader && leader.is_some())
                    .map(|member| member.api_address.as_str())
                    .collect()
            }
        };
        if addresses.is_empty() {
            return Err(Error::Usage { what: format!("--node {}: the cluster has none now", node.word()) });
        }
        let mut nodes = Vec::new();
        for address in addresses {
            nodes.push(resolve(&self.access.member_url(address), &self.access, self.timeout).await?);
        }
        Ok(nodes)
    }

    /// Returns the first of the selected nodes.
    ///
    /// # Errors
    /// If there are none.
    pub(crate) async fn first(&self, node: Node) -> Result<Arc<Endpoint>, Error> {
        Ok(self.nodes(node).await?.swap_remove(0))
    }

    /// The endpoints, with another timeout in their request headers.
    pub(crate) fn endpoints_with_timeout(&self, timeout: Duration) -> Vec<Arc<Endpoint>> {
        let impatient = |endpoint: &Arc<Endpoint>| {
            let mut endpoint = Endpoint::clone(endpoint);
            for headers in [&mut endpoint.headers, &mut endpoint.headers_of_json] {
                headers.insert(REQUEST_TIMEOUT_MS, timeout_value(timeout));
            }
            Arc::new(endpoint)
        };
        self.endpoints.iter().map(impatient).collect()
    }

    /// Opens `count` connections to the selected nodes in turn.
    ///
    /// # Errors
    /// If a node cannot be reached.
    pub(crate) async fn connect(&self, node: Node, count: u16) -> Result<Vec<Connection>, Error> {
        let nodes = self.nodes(node).await?;
        let mut connections = Vec::with_capacity(count.into());
        for endpoint in nodes.iter().cycle().take(count.into()) {
            let connection = Connection::open(endpoint.clone(), self.timeout).await;
            connections.push(connection.map_err(|source| Error::Request { action: "reach every node", source })?);
        }
        Ok(connections)
    }

    /// Connects to the first endpoint that can be reached.
    ///
    /// # Errors
    /// If none can be reached.
    pub(crate) async fn connect_any(&self) -> Result<Connection, Error> {
        connect_any(&self.endpoints, self.timeout).await
    }

    /// The nodes' processes: those given as arguments, or else those found on this machine.
    pub(crate) async fn processes(&self, common: &Common) -> Processes {
        if !common.pids.is_empty() {
            return Processes::new(common.pids.clone());
        }
        let mut addresses: Vec<SocketAddr> = self.all_nodes().await.iter().map(|node| node.address).collect();
        addresses.retain(|address| address.ip().is_loopback());
        Processes::listening_at(&addresses)
    }

    /// The endpoints, and the other members whose addresses resolve here.
    pub(crate) async fn all_nodes(&self) -> Vec<Arc<Endpoint>> {
        let mut nodes = self.endpoints.clone();
        for member in self.cluster.iter().flat_map(|cluster| &cluster.members) {
            if let Ok(endpoint) =
                resolve(&self.access.member_url(&member.api_address), &self.access, self.timeout).await
                && nodes.iter().all(|node| node.address != endpoint.address)
            {
                nodes.push(endpoint);
            }
        }
        nodes
    }
}

fn leader_of(cluster: &Cluster) -> Option<(u64, &str)> {
    let leader = cluster.members.iter().find(|member| Some(member.node_id) == cluster.leader_id)?;
    Some((leader.node_id, &leader.api_address))
}

async fn connect_any(endpoints: &[Arc<Endpoint>], timeout: Duration) -> Result<Connection, Error> {
    let mut last = None;
    for endpoint in endpoints {
        match Connection::open(endpoint.clone(), timeout).await {
            Ok(connection) => return Ok(connection),
            Err(error) => last = Some(error),
        }
    }
    Err(match last {
        Some(source) => Error::Request { action: "reach a node", source },
        None => Error::Usage { what: "no endpoint is given".to_owned() },
    })
}

async fn status(endpoints: &[Arc<Endpoint>], timeout: Duration) -> Result<Cluster, Error> {
    let mut connection = connect_any(endpoints, timeout).await?;
    let failed = |source| Error::Request { action: "ask for the cluster status", source };
    let call = Call::get(Uri::from_static("/api/cluster/status")).keep(KeepBody::All);
    connection.send(&call).await.map_err(failed)?;
    serde_json::from_slice(connection.body())
        .map_err(|error| failed(RequestError::Unexpected { what: format!("no cluster status: {error}") }))
}

async fn resolve(text: &str, access: &Access, timeout: Duration) -> Result<Arc<Endpoint>, Error> {
    let wrong = |why: &str| Error::Usage { what: format!("endpoint `{text}`: {why}") };
    let uri: Uri = access.scheme().complete(text).parse().map_err(|_| wrong("it is not an http URL"))?;
    let is_secure = match uri.scheme_str() {
        Some("https") => true,
        Some("http") if access.ca.is_none() => false,
        _ => return Err(wrong("it must be https, or http without a certificate authority (--ca)")),
    };
    if uri.path().len() > 1 || uri.query().is_some() {
        return Err(wrong("it must not have a path or a query"));
    }
    let host = uri.host().ok_or_else(|| wrong("it has no host"))?;
    let port = uri.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
    let address = tokio::net::lookup_host(format!("{host}:{port}")).await.ok().and_then(|mut found| found.next());
    let address = address.ok_or_else(|| wrong("its host has no address"))?;

    let tls = match is_secure {
        false => None,
        true => {
            let bare = host.trim_matches(['[', ']']).to_owned();
            let name = ServerName::try_from(bare).map_err(|_| wrong("a certificate cannot hold its host name"))?;
            Some(Tls { config: trusting(access.ca.as_deref())?, name, handshakes: None })
        }
    };
    let authority = format!("{host}:{port}");
    let mut headers = HeaderMap::new();
    let mut add = |name: HeaderName, text: &str| {
        let value = HeaderValue::from_str(text);
        let unfit = |_| Error::Usage { what: "the tenant does not fit into a header".to_owned() };
        headers.insert(name, value.map_err(unfit)?);
        Ok(())
    };
    add(HOST, &authority)?;
    if let Some(tenant) = &access.tenant {
        add(HeaderName::from_static(TENANT_ID), tenant)?;
    }
    headers.insert(REQUEST_TIMEOUT_MS, timeout_value(timeout));
    let mut headers_of_json = headers.clone();
    headers_of_json.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let token = access.token.clone();
    Ok(Arc::new(Endpoint { authority, address, tls, token, headers, headers_of_json, receive_buffer_bytes: None }))
}

/// Without an authority, trusts those of the machine.
fn trusting(ca: Option<&[u8]>) -> Result<Arc<ClientConfig>, Error> {
    let wrong = |error: &dyn std::fmt::Display| Error::Usage { what: format!("the certificate authority: {error}") };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca.unwrap_or_default()) {
        roots.add(certificate.map_err(|error| wrong(&error))?).map_err(|error| wrong(&error))?;
    }
    if ca.is_none() {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    } else if roots.is_empty() {
        return Err(wrong(&"it contains no PEM certificate"));
    }
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().map_err(|error| wrong(&error))?;
    Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()))
}

/// The timeout that is sent to a node. It is a little shorter, so that the node's timeout response arrives in time.
fn timeout_value(timeout: Duration) -> HeaderValue {
    let timeout = (timeout * 9 / 10).clamp(Duration::from_millis(1), NODE_TIMEOUT_MAX);
    HeaderValue::from(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX))
}
