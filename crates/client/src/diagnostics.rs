//! What one node says about itself and its cluster, for operators.

use bytes::Bytes;
use futures_util::future::join_all;
use reqwest::header::{ACCEPT, HeaderValue};
use reqwest::{Method, StatusCode};
use rollcall_api::{Cluster, ConnectionsResponse, ReadinessCheck, RefusedRegistrations};
use serde::Deserialize;
use tokio::time::Instant;

use crate::body;
use crate::client::{Client, Readiness};
use crate::error::{Error, with_sources};
use crate::request::{NOT_FROM_NODE, Repeat, Request};
use crate::response::undecodable;
use crate::staleness::Shown;

/// Whether a node is well.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Health {
    /// Whether it takes requests.
    #[serde(default)]
    pub ready: bool,
    #[serde(default)]
    pub checks: Vec<ReadinessCheck>,
    /// Problems that do not stop it. A node names them only while it is ready.
    #[serde(default)]
    pub warnings: Vec<HealthWarning>,
}

/// A problem that does not stop a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct HealthWarning {
    pub name: String,
    pub detail: String,
}

impl Client {
    /// As [`Self::cluster_view`], but from a node that has a leader, if the client knows one. A node that is cut off
    /// would blame all others. Later requests go to the same node.
    ///
    /// # Errors
    /// As [`Self::cluster_view`].
    pub async fn current_cluster_view(&self) -> Result<Cluster, Error> {
        let request = Request::new(Method::GET, &["api", "cluster", "status"], Repeat::Safe).expecting::<Cluster>();
        let deadline = Instant::now() + self.timeout();
        let mut reply = self.fetch(&request).await?;
        // A node that was cut off since its start has a status too, but cannot say how old that is.
        if reply.shown().is_none() {
            reply = self.compare(&request, reply, &Shown::default(), deadline).await;
        }
        reply.parse()
    }

    /// Has the members open new connections to each other.
    ///
    /// # Errors
    /// If no node responds, or the token may not read.
    pub async fn check_connections(&self) -> Result<ConnectionsResponse, Error> {
        let request = Request::new(Method::GET, &["api", "cluster", "connections"], Repeat::Safe).without_hedging();
        self.send(&request).await
    }

    /// Returns the checks and warnings of one node: that of the given endpoint which responded last, or else which the
    /// client tries first. Does not ask another one if that fails.
    ///
    /// # Errors
    /// Only if the node does not respond. A node that is not ready has a health too.
    pub async fn health(&self) -> Result<Health, Error> {
        match self.ask_one(&Request::probe().query(vec![("verbose", "true".to_owned())])).await {
            Ok((endpoint, body)) => {
                serde_json::from_slice(&body).map_err(|source| Error::Answer { endpoint, status: 200, source })
            }
            Err(Error::Refused { problem, .. }) if !problem.checks.is_empty() => {
                Ok(Health { ready: false, checks: problem.checks, warnings: Vec::new() })
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the metrics of one node in the text format of Prometheus. Asks the same node as [`Self::health`].
    ///
    /// # Errors
    /// 401 and 403 if the token may not read metrics.
    pub async fn metrics(&self) -> Result<String, Error> {
        let (_, body) = self.ask_one(&Request::new(Method::GET, &["metrics"], Repeat::Safe)).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Whether one node has keys for JSON Web Tokens, but no `auth`. Only nodes of 0.6 start with such settings, and only
    /// they ask for a token before they describe their service. Asks the same node as [`Self::health`].
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn has_jwt_keys_without_auth(&self) -> Result<bool, Error> {
        let mut request = Request::new(Method::GET, &[""], Repeat::Safe);
        request.headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        match self.ask_one(&request).await {
            Ok(_) => Ok(false),
            Err(error) if error.code().is_some_and(|code| code.starts_with("token_")) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Returns the registrations that one node has refused in the last day. Asks the same node as [`Self::health`].
    ///
    /// # Errors
    /// 401 and 403 unless the token is that of an operator of all tenants.
    pub async fn refused_registrations(&self) -> Result<RefusedRegistrations, Error> {
        let request = Request::new(Method::GET, &["api", "cluster", "refused-registrations"], Repeat::Safe);
        let (endpoint, body) = self.ask_one(&request).await?;
        serde_json::from_slice(&body).map_err(|source| Error::Answer { endpoint, status: 200, source })
    }

    /// Asks every given endpoint once, all at the same time, whether it is ready. The results are in the order of the
    /// endpoints.
    pub async fn ready(&self) -> Vec<Readiness> {
        if let Err(error) = self.find_nodes(self.timeout()).await {
            return vec![Readiness { endpoint: self.first_url(), fault: Some(with_sources(&error)) }];
        }
        let (urls, probe) = (self.endpoints().urls().to_vec(), &Request::probe());
        // Readiness does not depend on the cluster that granted a lease.
        let client = &self.for_one_cluster();
        let asked = urls.into_iter().map(|url| async move {
            Readiness { fault: client.open_at(&url, probe).await.err().map(unready), endpoint: url.into() }
        });
        join_all(asked).await
    }

    /// Sends a request to one given endpoint, once. Returns the endpoint and the whole body.
    async fn ask_one(&self, request: &Request) -> Result<(String, Bytes), Error> {
        self.find_nodes(self.timeout()).await?;
        let url = self.endpoints().given()[0].url().clone();
        let response = self.open_at(&url, request).await?;
        let endpoint = url.to_string();
        match tokio::time::timeout(self.timeout(), body::read(response)).await {
            Ok(Ok(Ok(body))) => Ok((endpoint, body)),
            Ok(Ok(Err(too_long))) => Err(undecodable(&url, StatusCode::OK, &too_long)),
            Ok(Err(source)) => {
                Err(Error::Unreachable { endpoint, may_have_been_applied: false, source: source.without_url() })
            }
            Err(_) => Err(self.timed_out(endpoint, false)),
        }
    }
}

/// Why an endpoint is not ready: the failed checks, if a node lists them.
fn unready(error: Error) -> String {
    match (error.tls_trouble(), error) {
        (_, Error::Refused { status, problem }) => {
            let status = StatusCode::from_u16(status).map_or_else(|_| status.to_string(), |known| known.to_string());
            let failed: Vec<_> = problem.errors.into_iter().map(|check| check.message).collect();
            match if problem.code == NOT_FROM_NODE { problem.detail } else { failed.join("; ") } {
                reason if reason.is_empty() => format!("answers {status}"),
                reason => format!("answers {status}: {reason}"),
            }
        }
        (Some(trouble), _) => trouble.to_string(),
        (None, Error::Answer { .. }) => "does not answer like a node".to_owned(),
        (None, Error::Unreachable { source, .. }) if source.is_connect() && !source.is_timeout() => {
            "nothing listens there".to_owned()
        }
        (None, _) => "does not answer".to_owned(),
    }
}
