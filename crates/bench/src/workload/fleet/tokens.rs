//! A token for each service of a fleet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use super::client::Client;
use super::population::Service;
use crate::error::{Error, RequestError};
use crate::http::{Call, KeepBody, uri};
use crate::token::Bearer;
use crate::workload::{Run, ms};

#[derive(Deserialize)]
struct Issued {
    id: String,
    token: String,
}

#[derive(Default)]
pub(super) struct Tokens {
    pub(super) by_service: BTreeMap<String, Bearer>,
    ids: Vec<String>,
}

impl Tokens {
    /// Creates none if the run has no token, or one that may not create others. The TTL ends those that an interrupted
    /// run leaves behind.
    pub(super) async fn create(&mut self, run: &Run, services: &[Service], ttl: Duration) -> Result<(), Error> {
        let mut client = Client::new(&run.target.endpoints, 0, run.target.timeout);
        if client.node().token.is_none() {
            return Ok(());
        }
        let failed = |source| Error::Request { action: "create a token for each service", source };
        for Service { name, .. } in services {
            // A strict tenant requires both scopes.
            let body = json!({
                "role": "agent", "exact_services": [name], "capabilities": ["*"],
                "ttl_ms": ms(ttl), "description": name,
            })
            .to_string();
            match client.send_to_any(&Call::post(uri("/api/tokens".to_owned()), body).keep(KeepBody::All)).await {
                Err(RequestError::Refused { status: 400..=404, .. }) if self.ids.is_empty() => break,
                result => result.map_err(failed)?,
            }
            let Issued { id, token } = serde_json::from_slice(client.connection.body()).map_err(|error| {
                failed(RequestError::Unexpected { what: format!("no token was answered: {error}") })
            })?;
            let token = Arc::<str>::from(token);
            self.ids.push(id);
            self.by_service.insert(name.clone(), Bearer::new(move || token.clone())?);
        }
        Ok(())
    }

    pub(super) async fn revoke(self, run: &Run) -> Result<(), Error> {
        let mut client = Client::new(&run.target.endpoints, 0, run.target.timeout);
        for id in self.ids {
            match client.send_to_any(&Call::new(Method::DELETE, uri(format!("/api/tokens/{id}")), "")).await {
                Ok(()) | Err(RequestError::Refused { status: 404, .. }) => {}
                Err(source) => return Err(Error::Request { action: "revoke the tokens of the fleet", source }),
            }
        }
        Ok(())
    }
}
