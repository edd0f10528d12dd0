//! Reads and sends recorded requests. A recording has one line of JSON for each, in the client's order.

use std::collections::BTreeMap;

use futures_util::stream;
use reqwest::{Body, RequestBuilder};
use serde::Deserialize;

use crate::node::{Answer, Node, answer};

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Recorded {
    method: String,
    /// With its query, in which `{index}` stands for the last `X-Consul-Index` of this path.
    pub(super) path: String,
    headers: BTreeMap<String, String>,
    /// `{checked}` stands for the address of the client's own health check.
    pub(super) body: Option<String>,
    /// The one that the client needs.
    pub(super) status: u16,
    /// Whether it is a blocking query, which stays open while the client sends the next requests.
    #[serde(default)]
    pub(super) waits: bool,
    /// Whether an operator has deregistered the client's instance before this request.
    #[serde(default)]
    pub(super) after_removal: bool,
}

pub(super) fn parse(recording: &str) -> Vec<Recorded> {
    recording.lines().map(|line| serde_json::from_str(line).expect("a recorded request")).collect()
}

impl Recorded {
    pub(super) fn path_without_query(&self) -> &str {
        self.path.split_once('?').map_or(&self.path, |(path, _)| path)
    }

    /// Sends the request, and checks the status of its response.
    pub(super) fn send(&self, node: &Node) -> impl Future<Output = Answer> + use<> {
        let request = self.request(node);
        let recorded = self.clone();
        async move {
            let answer = answer(request).await;
            assert_eq!(answer.status, recorded.status, "{recorded:?} got {answer:?}");
            answer
        }
    }

    fn request(&self, node: &Node) -> RequestBuilder {
        let mut request = node.request(self.method.parse().expect("a method"), &self.path);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let is_chunked = self.headers.keys().any(|name| name.eq_ignore_ascii_case("transfer-encoding"));
        match self.body.clone() {
            Some(text) if is_chunked => {
                request.body(Body::wrap_stream(stream::iter([Ok::<_, std::io::Error>(text)])))
            }
            Some(text) => request.body(text),
            None => request,
        }
    }
}
