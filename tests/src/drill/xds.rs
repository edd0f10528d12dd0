//! A stream of endpoints, as Envoy keeps it with `examples/envoy/envoy.yaml`.

use std::time::Duration;

use futures_util::future::join;
use http::uri::PathAndQuery;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prost::Message;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::observers::{LOOK_MS, Lookout};
use super::record::{NODES, Offer, Port};
use super::world::{SERVICE, TOKEN, World, millis};
use crate::{GrpcConnection, wait_for};

const METHOD: &str = "/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints";
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(string, repeated, tag = "3")]
    resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    type_url: String,
    #[prost(string, tag = "5")]
    response_nonce: String,
}

#[derive(Clone, PartialEq, Message)]
struct Response {
    #[prost(bytes = "vec", repeated, tag = "2")]
    resources: Vec<Vec<u8>>,
    #[prost(string, tag = "5")]
    nonce: String,
}

/// An `Any`, a `ClusterLoadAssignment` or a `LocalityLbEndpoints`, which each have the next as their second field.
#[derive(Clone, PartialEq, Message)]
struct List {
    #[prost(bytes = "vec", repeated, tag = "2")]
    items: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct SocketAddress {
    #[prost(uint32, tag = "3")]
    port_value: u32,
}

/// An `LbEndpoint`, an `Endpoint` or an `Address`, which each have the next one as their first field.
#[derive(Clone, PartialEq, Message)]
struct Holder {
    #[prost(bytes = "vec", tag = "1")]
    inner: Vec<u8>,
}

/// Keeps the endpoints when a stream ends, and goes to the next node.
pub(super) async fn watch(lookout: Lookout) {
    let (world, latest) = (&lookout.world, watch::Sender::new(None::<Offer>));
    let streams = async {
        for node in (0..NODES).cycle().skip(lookout.first) {
            follow(world, node, &latest).await;
            latest.send_modify(|offer| offer.iter_mut().for_each(|offer| offer.stream = None));
            wait_for(millis(250)).await;
        }
    };
    let looks = async {
        loop {
            wait_for(millis(LOOK_MS)).await;
            if let Some(offer) = &*latest.borrow() {
                lookout.note(SERVICE, world.now(), Ok(offer.clone()));
            }
        }
    };
    join(streams, looks).await;
}

/// Returns when the stream ends or breaks.
async fn follow(world: &World, node: usize, latest: &watch::Sender<Option<Offer>>) -> Option<()> {
    let address = &world.nodes[node];
    let socket = timeout(Duration::from_secs(5), TcpStream::connect(address)).await.ok()?.ok()?;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_while_idle(true);
    builder.keep_alive_interval(Duration::from_secs(5)).keep_alive_timeout(Duration::from_secs(2));
    let (sender, connection) = builder.handshake(TokioIo::new(socket)).await.ok()?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let mut grpc = Grpc::with_origin(GrpcConnection(sender), format!("http://{address}").parse().expect("a URL"));

    let (requests, mut queue) = mpsc::channel(1);
    let ask = |response_nonce| {
        requests.send(Request {
            resource_names: vec![SERVICE.to_owned()],
            type_url: ENDPOINTS.to_owned(),
            response_nonce,
        })
    };
    ask(String::new()).await.ok()?;
    let mut call = tonic::Request::new(futures_util::stream::poll_fn(move |context| queue.poll_recv(context)));
    call.metadata_mut().insert("authorization", format!("Bearer {TOKEN}").parse().expect("a header"));
    grpc.ready().await.ok()?;
    let codec = ProstCodec::<Request, Response>::default();
    let mut responses = grpc.streaming(call, PathAndQuery::from_static(METHOD), codec).await.ok()?.into_inner();
    let stream = Some((node, world.now()));
    loop {
        let Response { resources, nonce } = responses.message().await.ok()??;
        latest.send_replace(Some(Offer { stream, ..ports(resources) }));
        ask(nonce).await.ok()?;
    }
}

fn ports(resources: Vec<Vec<u8>>) -> Offer {
    fn decode<M: Message + Default>(bytes: Vec<u8>) -> M {
        M::decode(&*bytes).expect("a message of xDS")
    }
    let (items, inner) = (|bytes| decode::<List>(bytes).items, |bytes| decode::<Holder>(bytes).inner);
    let endpoints = resources.into_iter().flat_map(items).flat_map(items).flat_map(items);
    endpoints.map(|endpoint| decode::<SocketAddress>(inner(inner(inner(endpoint)))).port_value as Port).collect()
}
