//! Receives the endpoints of a service as Envoy does: by a gRPC stream that brings all of them after each change.
//!
//! It reads only the nonce of each response, which the client must send back. A thousand clients may receive a large
//! response at the same time, on the machine that is being measured.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use h2::SendStream;
use h2::client::{Builder, SendRequest};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, TE};
use hyper::{Method, Request, StatusCode, Uri};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::error::RequestError;
use crate::http::Endpoint;

const METHOD: &str = "/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints";
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

/// How much a node may send before the client has read it.
const WINDOW_BYTES: u32 = 256 << 10;

/// Length of the gRPC prefix: a flag, and the length of the message.
const PREFIX_BYTES: usize = 5;

/// The number of the field `nonce` in a response.
const NONCE: u32 = 5;

/// More than a field's number, its length and a nonce take.
const FIELD_BYTES_MAX: usize = 128;

#[derive(Clone, PartialEq, Message)]
struct DiscoveryRequest {
    #[prost(string, repeated, tag = "3")]
    resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    type_url: String,
    #[prost(string, tag = "5")]
    response_nonce: String,
}

/// Receives the endpoints of a service on a connection of its own, until that fails. Calls `on_response` with the
/// size of each response, and then confirms it.
///
/// # Errors
/// If the node refuses or ends the stream.
pub(crate) async fn receive_endpoints(
    endpoint: &Endpoint,
    service: &str,
    mut on_response: impl FnMut(u64) + Send,
) -> Result<Infallible, RequestError> {
    let mut endpoint = endpoint.clone();
    if let Some(tls) = &mut endpoint.tls {
        Arc::make_mut(&mut tls.config).alpn_protocols = vec![b"h2".to_vec()];
    }
    let socket = endpoint.connect().await?;
    let mut http = Builder::new();
    http.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    let (requests, connection) = http.handshake(socket).await.map_err(broken(&endpoint))?;
    let streams = async {
        loop {
            let sent = endpoint.authorization();
            let ended = receive(&endpoint, requests.clone(), service, &mut on_response).await;
            // A stream ends with its token.
            if !endpoint.has_replaced(sent.as_ref()) {
                break ended;
            }
        }
    };
    tokio::select! {
        ended = connection => Err(match ended {
            Ok(()) => unexpected("the node closed the connection"),
            Err(error) => broken(&endpoint)(error),
        }),
        ended = streams => ended,
    }
}

async fn receive(
    endpoint: &Endpoint,
    requests: SendRequest<Bytes>,
    service: &str,
    mut on_response: impl FnMut(u64) + Send,
) -> Result<Infallible, RequestError> {
    let mut requests = requests.ready().await.map_err(broken(endpoint))?;
    let (response, mut sending) = requests.send_request(request(endpoint), false).map_err(broken(endpoint))?;
    let mut ask = DiscoveryRequest {
        resource_names: vec![service.to_owned()],
        type_url: ENDPOINTS.to_owned(),
        response_nonce: String::new(),
    };
    send(&mut sending, &ask).map_err(broken(endpoint))?;
    let response = response.await.map_err(broken(endpoint))?;
    if response.status() != StatusCode::OK {
        return Err(RequestError::UnexpectedStatus { status: response.status().as_u16() });
    }
    if response.headers().contains_key("grpc-status") {
        return Err(ended(response.headers()));
    }
    let (mut body, mut scanner) = (response.into_body(), Scanner::default());
    while let Some(part) = body.data().await {
        let part = part.map_err(broken(endpoint))?;
        body.flow_control().release_capacity(part.len()).map_err(broken(endpoint))?;
        let mut rest = &part[..];
        while let Some(response) = scanner.next(&mut rest)? {
            on_response(response.bytes);
            ask.response_nonce = response.nonce;
            send(&mut sending, &ask).map_err(broken(endpoint))?;
        }
    }
    let trailers = body.trailers().await.map_err(broken(endpoint))?;
    Err(ended(&trailers.unwrap_or_default()))
}

fn request(endpoint: &Endpoint) -> Request<()> {
    let scheme = if endpoint.tls.is_some() { "https" } else { "http" };
    let uri = Uri::try_from(format!("{scheme}://{}{METHOD}", endpoint.authority));
    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    *request.uri_mut() = uri.expect("the authority is part of a valid URL");
    let headers = request.headers_mut();
    headers.clone_from(&endpoint.headers);
    headers.remove(HOST);
    headers.extend(endpoint.authorization().map(|token| (AUTHORIZATION, token)));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    request
}

fn send(sending: &mut SendStream<Bytes>, message: &DiscoveryRequest) -> Result<(), h2::Error> {
    sending.send_data(framed(&message.encode_to_vec()).into(), false)
}

/// A message after its gRPC prefix.
fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

fn broken(endpoint: &Endpoint) -> impl Fn(h2::Error) -> RequestError {
    move |source| RequestError::Http2 { endpoint: endpoint.authority.clone(), source }
}

/// The error for a stream that the node ended with this status.
fn ended(headers: &HeaderMap) -> RequestError {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    unexpected(&format!("the node ended the stream: {} (gRPC status {})", text("grpc-message"), text("grpc-status")))
}

fn unexpected(what: &str) -> RequestError {
    RequestError::Unexpected { what: what.to_owned() }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Response {
    nonce: String,
    bytes: u64,
}

/// Finds responses in data that arrives in parts of any size. Keeps their nonces only.
#[derive(Debug, Default)]
struct Scanner {
    response: Response,
    /// How much of the response has not arrived. 0 between two responses.
    missing: usize,
    /// How much of that belongs to a field that the client skips.
    skipped: usize,
    /// The start of a prefix or of a field.
    partial: Vec<u8>,
}

impl Scanner {
    /// Reads up to the end of a response, and returns it. None if its end has not arrived.
    fn next(&mut self, bytes: &mut &[u8]) -> Result<Option<Response>, RequestError> {
        while !bytes.is_empty() {
            if self.missing == 0 {
                self.partial.push(bytes.get_u8());
                if self.partial.len() == PREFIX_BYTES {
                    self.missing = (&self.partial[1..]).get_u32() as usize;
                    self.response = Response { nonce: String::new(), bytes: self.missing as u64 };
                    self.partial.clear();
                }
                continue;
            }
            if self.skipped > 0 {
                let count = self.skipped.min(bytes.len());
                bytes.advance(count);
                self.skipped -= count;
                self.missing -= count;
            } else {
                self.partial.push(bytes.get_u8());
                self.missing -= 1;
                self.read_field()?;
            }
            if self.missing == 0 {
                if !self.partial.is_empty() {
                    return Err(malformed());
                }
                return Ok(Some(std::mem::take(&mut self.response)));
            }
        }
        Ok(None)
    }

    /// Reads the start of a field, and a nonce as a whole, once enough has arrived.
    fn read_field(&mut self) -> Result<(), RequestError> {
        if self.partial.len() > FIELD_BYTES_MAX {
            return Err(malformed());
        }
        let mut field = &self.partial[..];
        // An incomplete number is an error too.
        let Ok((number, wire_type)) = decode_key(&mut field) else { return Ok(()) };
        let Ok(value) = decode_varint(&mut field) else { return Ok(()) };
        let length = match wire_type {
            WireType::LengthDelimited => usize::try_from(value).map_err(|_| malformed())?,
            WireType::Varint => 0,
            _ => return Err(malformed()),
        };
        if number == NONCE {
            if field.len() < length {
                return Ok(());
            }
            self.response.nonce = String::from_utf8_lossy(field).into_owned();
        } else if length > self.missing {
            return Err(malformed());
        } else {
            self.skipped = length;
        }
        self.partial.clear();
        Ok(())
    }
}

fn malformed() -> RequestError {
    unexpected("the node sent a malformed discovery response")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, PartialEq, Message)]
    struct DiscoveryResponse {
        #[prost(string, tag = "1")]
        version_info: String,
        #[prost(bytes = "vec", repeated, tag = "2")]
        resources: Vec<Vec<u8>>,
        #[prost(bool, tag = "3")]
        canary: bool,
        #[prost(string, tag = "5")]
        nonce: String,
    }

    #[test]
    fn scanner_finds_nonces_wherever_the_data_is_split() {
        let response = |nonce: &str, resource_bytes| {
            let resources = vec![vec![b'*'; resource_bytes]; 2];
            let (version_info, nonce) = ("7".to_owned(), nonce.to_owned());
            DiscoveryResponse { version_info, resources, canary: true, nonce }.encode_to_vec()
        };
        let messages = [response("1", 300), response("12", 0)];
        let data = messages.iter().flat_map(|message| framed(message)).collect::<Vec<u8>>();
        let expected = [("1", &messages[0]), ("12", &messages[1])]
            .map(|(nonce, message)| Response { nonce: nonce.to_owned(), bytes: message.len() as u64 });
        for size in 1..=data.len() {
            let (mut scanner, mut found) = (Scanner::default(), Vec::new());
            for mut part in data.chunks(size) {
                while let Some(response) = scanner.next(&mut part).expect("valid responses") {
                    found.push(response);
                }
            }
            assert_eq!(found, expected, "in parts of {size}");
        }
    }

    #[test]
    fn scanner_refuses_a_field_that_is_longer_than_its_response() {
        let data = framed(&[0x12, 9, 1]);
        assert!(Scanner::default().next(&mut &data[..]).is_err());
    }
}
