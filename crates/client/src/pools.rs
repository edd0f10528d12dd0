//! The connections of a client. Those of an endpoint lead to one address, also if its name has several (rule 1).

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::time::Duration;

use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rollcall_names::Resolver;

use crate::connecting;
use crate::endpoint::Endpoint;
use crate::endpoints::Endpoints;
use crate::tls::Tls;

/// How long to keep a connection without requests. Many load balancers close it after 60 s, perhaps while the next
/// request is on its way.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Pools {
    tls: Tls,
    names: Names,
    /// A client whose endpoints are http may learn members that are https, so each scheme has its common pool.
    plain: OnceLock<reqwest::Client>,
    secure: OnceLock<reqwest::Client>,
}

/// Resolves names, and tells the list of endpoints.
#[derive(Clone, Debug)]
struct Names {
    resolver: Resolver,
    /// Weak, because the endpoints own their pools.
    endpoints: Weak<Mutex<Endpoints>>,
}

impl Pools {
    pub(crate) fn new(tls: Tls, resolver: Resolver, endpoints: &Arc<Mutex<Endpoints>>) -> Self {
        let names = Names { resolver, endpoints: Arc::downgrade(endpoints) };
        Self { tls, names, plain: OnceLock::new(), secure: OnceLock::new() }
    }

    /// The pool for URLs with an IP address. For a name without an address, it returns the error of the lookup.
    pub(crate) fn common(&self, url: &Url) -> reqwest::Result<&reqwest::Client> {
        let common = if url.scheme() == "https" { &self.secure } else { &self.plain };
        if let Some(common) = common.get() {
            return Ok(common);
        }
        let new = pool(&self.tls, url, self.names.resolver.clone())?;
        Ok(common.get_or_init(|| new))
    }

    pub(crate) fn of<'a>(&'a self, endpoint: &'a Endpoint) -> reqwest::Result<&'a reqwest::Client> {
        let url = endpoint.url();
        let Some(address) = url.domain().and(endpoint.address()) else { return self.common(url) };
        if let Some(own) = endpoint.connections().get() {
            return Ok(own);
        }
        let own = pool(&self.tls, url, OneAddress { names: self.names.clone(), url: url.clone(), address })?;
        Ok(endpoint.connections().get_or_init(|| own))
    }

    /// Looks up an endpoint's name. The first time, that can take seconds while a name server is dead.
    pub(crate) async fn resolve(&self, endpoint: &Endpoint) {
        // If the lookup fails, the request that follows reports the error.
        let _ = self.names.lookup(endpoint.url()).await;
    }

    /// The addresses of an endpoint. None if its name is unknown.
    pub(crate) async fn addresses(&self, url: &Url) -> Vec<IpAddr> {
        self.names.lookup(url).await.iter().flat_map(|found| found.iter().map(SocketAddr::ip)).collect()
    }

    /// Looks up an endpoint's name in the background.
    pub(crate) fn resolve_soon(&self, endpoint: Endpoint) {
        let names = self.names.clone();
        tokio::spawn(async move { names.lookup(endpoint.url()).await });
    }

    /// Begins to look up these names, so that a dead name server does not delay one after the other.
    pub(crate) fn prefetch(&self, endpoints: &[Endpoint]) {
        let names = endpoints.iter().filter(|it| it.address().is_none()).filter_map(|it| it.url().domain());
        names.for_each(|name| self.names.resolver.prefetch(name));
    }
}

impl Names {
    async fn lookup(&self, url: &Url) -> std::io::Result<Arc<[SocketAddr]>> {
        let found = self.resolver.lookup(url.host_str().unwrap_or_default()).await?;
        if let Some(endpoints) = self.endpoints.upgrade() {
            endpoints.lock().unwrap_or_else(PoisonError::into_inner).resolved(url, found.iter().map(SocketAddr::ip));
        }
        Ok(found)
    }
}

/// Lets a new connection go to one address, as long as the name still has it.
#[derive(Clone)]
struct OneAddress {
    names: Names,
    url: Url,
    address: IpAddr,
}

impl Resolve for OneAddress {
    fn resolve(&self, _: Name) -> Resolving {
        let Self { names, url, address } = self.clone();
        Box::pin(async move {
            let found = names.lookup(&url).await?.iter().copied().find(|found| found.ip() == address);
            let found = found.ok_or_else(|| format!("the name has lost the address {address}"))?;
            Ok(Box::new(std::iter::once(found)) as Addrs)
        })
    }
}

fn pool(tls: &Tls, url: &Url, resolver: impl Resolve + 'static) -> reqwest::Result<reqwest::Client> {
    tls.configure(connecting::configure(reqwest::Client::builder()), url)
        .dns_resolver(Arc::new(resolver))
        .user_agent(concat!("rollcall-client/", env!("CARGO_PKG_VERSION")))
        .pool_idle_timeout(IDLE_TIMEOUT)
        .redirect(reqwest::redirect::Policy::none())
        .no_proxy()
        .build()
}
