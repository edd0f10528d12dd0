//! Registration of agents that do not register themselves.

use reqwest::Method;
use rollcall_api::Registered;
use serde::Serialize;

use crate::client::Client;
use crate::error::Error;
use crate::request::{Repeat, Request};

impl Client {
    /// Registers `{"mcp": URL}` or `{"a2a": URL}`, perhaps with members such as `name` and `tags`. The nodes read the
    /// tools or the card, and keep the instance current. It needs no heartbeats.
    ///
    /// For an agent that needs a token, add `"headers": {"Authorization": "Bearer …"}`. The nodes never show them. A slow
    /// agent gets most of this client's timeout.
    ///
    /// # Errors
    /// 400 if the nodes may not connect to the URL, or get no usable answer.
    pub async fn register_source(&self, source: &impl Serialize) -> Result<Registered, Error> {
        // A repetition would do no harm. But each node would get only a share of the time, and agents can be slow.
        let request = Request::new(Method::POST, &["api", "sources"], Repeat::IfNotApplied).json(source)?;
        self.send(&request).await
    }
}
