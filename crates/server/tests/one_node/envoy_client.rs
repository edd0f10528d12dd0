//! A client of Envoy's discovery protocol by gRPC. It has its own definitions of the messages, so that the tests also
//! check their numbers.

use std::collections::HashMap;

use bytes::{Buf, Bytes, BytesMut};
use h2::{RecvStream, SendStream};
use hyper::{HeaderMap, Request};
use percent_encoding::percent_decode_str;
use prost::Message;
use tokio::net::TcpStream;

use crate::node::{Node, TIMEOUT};

const PREFIX_BYTES: usize = 5;

pub(crate) const LISTENER: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";
pub(crate) const CLUSTER: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
pub(crate) const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

pub(crate) const AGGREGATED: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources";
pub(crate) const AGGREGATED_DELTA: &str =
    "envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
pub(crate) const STREAM_ENDPOINTS: &str = "envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints";
pub(crate) const DELTA_ENDPOINTS: &str = "envoy.service.endpoint.v3.EndpointDiscoveryService/DeltaEndpoints";

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ErrorDetail {
    #[prost(int32, tag = "1")]
    pub(crate) code: i32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ClientNode {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "6")]
    pub(crate) user_agent_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DiscoveryRequest {
    #[prost(string, tag = "1")]
    pub(crate) version_info: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) node: Option<ClientNode>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    pub(crate) type_url: String,
    #[prost(string, tag = "5")]
    pub(crate) response_nonce: String,
    #[prost(message, optional, tag = "6")]
    pub(crate) error_detail: Option<ErrorDetail>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DiscoveryResponse {
    #[prost(string, tag = "1")]
    pub(crate) version_info: String,
    #[prost(message, repeated, tag = "2")]
    pub(crate) resources: Vec<Any>,
    #[prost(string, tag = "4")]
    pub(crate) type_url: String,
    #[prost(string, tag = "5")]
    pub(crate) nonce: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeltaDiscoveryRequest {
    #[prost(string, tag = "2")]
    pub(crate) type_url: String,
    #[prost(string, repeated, tag = "3")]
    pub(crate) resource_names_subscribe: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) resource_names_unsubscribe: Vec<String>,
    #[prost(map = "string, string", tag = "5")]
    pub(crate) initial_resource_versions: HashMap<String, String>,
    #[prost(string, tag = "6")]
    pub(crate) response_nonce: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeltaDiscoveryResponse {
    #[prost(message, repeated, tag = "2")]
    pub(crate) resources: Vec<DeltaResource>,
    #[prost(string, tag = "4")]
    pub(crate) type_url: String,
    #[prost(string, tag = "5")]
    pub(crate) nonce: String,
    #[prost(string, repeated, tag = "6")]
    pub(crate) removed_resources: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeltaResource {
    #[prost(string, tag = "1")]
    pub(crate) version: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) resource: Option<Any>,
    #[prost(string, tag = "3")]
    pub(crate) name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Any {
    #[prost(string, tag = "1")]
    pub(crate) type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) value: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct Assignment {
    #[prost(string, tag = "1")]
    cluster_name: String,
    #[prost(message, repeated, tag = "2")]
    endpoints: Vec<Locality>,
}

#[derive(Clone, PartialEq, Message)]
struct Locality {
    #[prost(message, repeated, tag = "2")]
    lb_endpoints: Vec<LbEndpoint>,
}

#[derive(Clone, PartialEq, Message)]
struct LbEndpoint {
    #[prost(message, optional, tag = "1")]
    endpoint: Option<Endpoint>,
}

#[derive(Clone, PartialEq, Message)]
struct Endpoint {
    #[prost(message, optional, tag = "1")]
    address: Option<EndpointAddress>,
}

#[derive(Clone, PartialEq, Message)]
struct EndpointAddress {
    #[prost(message, optional, tag = "1")]
    socket_address: Option<SocketAddress>,
}

#[derive(Clone, PartialEq, Message)]
struct SocketAddress {
    #[prost(string, tag = "2")]
    address: String,
    #[prost(uint32, tag = "3")]
    port_value: u32,
}

impl Any {
    /// The name of the cluster, and the addresses of its endpoints.
    pub(crate) fn endpoints(&self) -> (String, Vec<String>) {
        assert_eq!(self.type_url, ENDPOINTS);
        let assignment = Assignment::decode(&self.value[..]).expect("endpoints");
        let endpoints = assignment.endpoints.into_iter().flat_map(|locality| locality.lb_endpoints);
        let addresses = endpoints.map(|endpoint| {
            let address =
                endpoint.endpoint.and_then(|endpoint| endpoint.address?.socket_address).expect("an address");
            format!("{}:{}", address.address, address.port_value)
        });
        (assignment.cluster_name, addresses.collect())
    }
}

/// The status at the end of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) code: u32,
    pub(crate) message: String,
}

impl Ended {
    fn read(headers: &HeaderMap) -> Self {
        let text = |name: &str| headers.get(name).map_or("", |value| value.to_str().expect("headers are text"));
        let code = text("grpc-status").parse().expect("a status");
        Self { code, message: percent_decode_str(text("grpc-message")).decode_utf8_lossy().into_owned() }
    }
}

pub(crate) struct Stream {
    sending: SendStream<Bytes>,
    body: RecvStream,
    buffer: BytesMut,
}

impl Stream {
    /// Calls a method on a connection of its own.
    pub(crate) async fn open(node: &Node, method: &str) -> Result<Self, Ended> {
        Self::open_with(node, method, &[]).await
    }

    pub(crate) async fn open_with(node: &Node, method: &str, headers: &[(&str, &str)]) -> Result<Self, Ended> {
        let stream = TcpStream::connect(node.base.trim_start_matches("http://")).await.expect("the node listens");
        let (requests, connection) = h2::client::handshake(stream).await.expect("the node supports HTTP/2");
        tokio::spawn(async move { drop(connection.await) });
        let mut requests = requests.ready().await.expect("the connection lasts");
        let request = Request::post(format!("{}/{method}", node.base));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let request = request.body(()).expect("a request");
        let (answer, sending) = requests.send_request(request, false).expect("it is sent");
        let answer = tokio::time::timeout(TIMEOUT, answer).await.expect("an answer in time").expect("an answer");
        assert_eq!(answer.status(), 200);
        assert_eq!(answer.headers()["content-type"], "application/grpc");
        if answer.headers().contains_key("grpc-status") {
            return Err(Ended::read(answer.headers()));
        }
        Ok(Self { sending, body: answer.into_body(), buffer: BytesMut::new() })
    }

    pub(crate) fn send(&mut self, message: &impl Message) {
        let message = message.encode_to_vec();
        let length = u32::try_from(message.len()).expect("a short message").to_be_bytes();
        let framed = [&[0][..], &length, &message].concat();
        self.sending.send_data(framed.into(), false).expect("the stream is open");
    }

    /// Asks for resources, or confirms the response with this nonce.
    pub(crate) fn request(&mut self, type_url: &str, names: &[&str], nonce: &str) {
        self.send(&DiscoveryRequest {
            resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
            type_url: type_url.to_owned(),
            response_nonce: nonce.to_owned(),
            ..DiscoveryRequest::default()
        });
    }

    /// The next message, or the status at the end.
    pub(crate) async fn next<M: Message + Default>(&mut self) -> Result<M, Ended> {
        loop {
            if self.buffer.len() >= PREFIX_BYTES {
                let length = (&self.buffer[1..PREFIX_BYTES]).get_u32() as usize;
                if self.buffer.len() >= PREFIX_BYTES + length {
                    self.buffer.advance(PREFIX_BYTES);
                    return Ok(M::decode(self.buffer.split_to(length)).expect("a message"));
                }
            }
            match tokio::time::timeout(TIMEOUT, self.body.data()).await.expect("more in time") {
                Some(piece) => {
                    let piece = piece.expect("the response goes on");
                    self.body.flow_control().release_capacity(piece.len()).expect("it was received");
                    self.buffer.extend_from_slice(&piece);
                }
                None => {
                    let trailers = self.body.trailers().await.expect("the response is complete");
                    return Err(Ended::read(&trailers.expect("a status")));
                }
            }
        }
    }

    /// The endpoints in the next response: each name with its addresses.
    pub(crate) async fn endpoints(&mut self) -> (String, Vec<(String, Vec<String>)>) {
        let response: DiscoveryResponse = self.next().await.expect("the stream goes on");
        assert_eq!(response.type_url, ENDPOINTS);
        (response.nonce, response.resources.iter().map(Any::endpoints).collect())
    }
}
