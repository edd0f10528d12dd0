//! Checks by the gRPC health protocol (`grpc.health.v1.Health/Check`) over HTTP/2.

use std::error::Error;
use std::time::Instant;

use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue, Request, Uri};
use http_body_util::BodyExt;
use hyper::client::conn::http2;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::attempt::{ms, with_timeout};
use crate::dial::ResolvedTarget;
use crate::finding::{Failure, Fault, Finding, Obstacle, PartKind, separate_obstacle};
use crate::http::{AGENT, is_up};
use crate::plan::{Plan, Target};

/// An answer has two bytes. Later versions of the protocol may add fields.
const ANSWER_BYTES_MAX: usize = 1 << 10;

/// For all headers of an answer together.
const HEADER_BYTES_MAX: u32 = 16 << 10;

/// How much a server may send before the check reads it. This is HTTP/2's default, because hyper's is 2 MiB.
const WINDOW_BYTES: u32 = (64 << 10) - 1;

/// Statuses without an answer about health: the service is unknown, the node may not ask, or the server has no health
/// service.
const NO_HEALTH_ANSWER: [u32; 4] = [5, 7, 12, 16];

pub(crate) async fn check(plan: &Plan, resolved: &ResolvedTarget<'_>) -> Result<Finding, Obstacle> {
    let started_at = Instant::now();
    let mut is_connected = false;
    let response = with_timeout(plan, async {
        let stream = resolved.connect(b"h2").await?;
        is_connected = true;
        request_health(stream, &plan.target, &plan.service).await.map_err(Failure::from)
    });
    let serving = separate_obstacle(response.await)?;
    let connectivity = match serving {
        Err(fault) if !is_connected => Err(fault),
        Ok(()) | Err(_) => Ok(()),
    };
    // The response time counts for every answer.
    let answered = match serving {
        Ok(()) | Err(Fault::NotServing | Fault::GrpcStatus(_) | Fault::HttpCode(_)) => Some(ms(started_at.elapsed())),
        Err(_) => None,
    };
    let parts = [(PartKind::Connectivity, connectivity), (PartKind::Serving, serving)];
    // Many servers have no health service. That counts as a fault only if the check is required or names a service.
    let has_health_answer = plan.is_required || !plan.service.is_empty() || !serving.is_err_and(has_no_health_answer);
    Ok(Finding::new(if has_health_answer { &parts } else { &parts[..1] }, answered))
}

fn has_no_health_answer(fault: Fault) -> bool {
    match fault {
        Fault::GrpcStatus(status) => NO_HEALTH_ANSWER.contains(&status),
        Fault::HttpCode(status) => is_up(status),
        _ => false,
    }
}

async fn request_health<S>(stream: S, target: &Target, service: &str) -> Result<(), Fault>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let tasks = Tasks::default();
    let _ended = tasks.0.clone().drop_guard();
    let mut builder = http2::Builder::new(tasks.clone());
    builder.initial_stream_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
    builder.max_header_list_size(HEADER_BYTES_MAX);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(|_| Fault::NoAnswer)?;
    tasks.execute(connection);
    let transport = tower::service_fn(move |mut request: Request<Body>| {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        let answer = sender.send_request(request);
        async move {
            let mut answer = answer.await.map_err(|_| Fault::NoAnswer)?;
            if !answer.status().is_success() {
                return Err(Fault::HttpCode(answer.status().as_u16()));
            }
            strip_details(answer.headers_mut());
            Ok(answer.map(|body| {
                let body = body.map_frame(|mut frame| {
                    if let Some(trailers) = frame.trailers_mut() {
                        strip_details(trailers);
                    }
                    frame
                });
                body.map_err(|_| Fault::NoAnswer)
            }))
        }
    });
    let scheme = if target.tls { "https" } else { "http" };
    let origin = Uri::builder().scheme(scheme).authority(&*target.authority).path_and_query("/").build();
    let client = HealthClient::with_origin(transport, origin.map_err(|_| Fault::NoAnswer)?);
    let request = HealthCheckRequest { service: service.to_owned() };
    let answer = client.max_decoding_message_size(ANSWER_BYTES_MAX).check(request).await;
    match answer.map_err(|status| to_fault(&status))?.get_ref().status() {
        ServingStatus::Serving => Ok(()),
        _ => Err(Fault::NotServing),
    }
}

/// Runs the tasks of one connection, and stops them when the check ends. Otherwise a server that reads nothing could
/// keep them forever.
#[derive(Clone, Default)]
struct Tasks(CancellationToken);

impl<F> Executor<F> for Tasks
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

/// Removes what a server adds to its status. Tonic panics if the details are not base64, and logs a warning if the
/// message is not UTF-8.
fn strip_details(headers: &mut HeaderMap) {
    headers.remove("grpc-status-details-bin");
    headers.remove("grpc-message");
}

/// The transport's own error is the source of the status that tonic makes of it. A status from the server has no
/// source.
fn to_fault(status: &Status) -> Fault {
    let cause = status.source().and_then(|cause| cause.downcast_ref()).copied();
    cause.unwrap_or(Fault::GrpcStatus(status.code() as u32))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use http::{HeaderName, Response};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    const SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];

    const STATUS: HeaderName = HeaderName::from_static("grpc-status");

    async fn check_stream(stream: DuplexStream) -> Result<(), Fault> {
        let target = Target { host: "a".into(), port: 1, tls: false, authority: "a:1".into(), path: "/".into() };
        request_health(stream, &target, "").await
    }

    /// Checks a server that answers with this HTTP status, framed message and trailers.
    async fn check_server(status: u16, message: &'static [u8], trailers: &[(HeaderName, &str)]) -> Result<(), Fault> {
        let (near, far) = tokio::io::duplex(1 << 16);
        let trailers = trailers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
        let server = async {
            let mut connection = h2::server::handshake(far).await.unwrap();
            let (_, mut respond) = connection.accept().await.unwrap().unwrap();
            let head = Response::builder().status(status).body(()).unwrap();
            let mut body = respond.send_response(head, false).unwrap();
            body.send_data(Bytes::from_static(message), false).unwrap();
            body.send_trailers(trailers).unwrap();
            while let Some(Ok(_)) = connection.accept().await {}
        };
        tokio::join!(check_stream(near), server).0
    }

    #[tokio::test]
    async fn serving_status_decides() {
        for (message, expected) in [
            (SERVING, Ok(())),
            (&[0, 0, 0, 0, 2, 8, 2], Err(Fault::NotServing)),
            (&[0, 0, 0, 0, 2, 8, 99], Err(Fault::NotServing)),
            // An absent status means unknown.
            (&[0, 0, 0, 0, 0], Err(Fault::NotServing)),
            // Later versions may add fields.
            (&[0, 0, 0, 0, 6, 0x12, 2, b'h', b'i', 8, 1], Ok(())),
        ] {
            assert_eq!(check_server(200, message, &[(STATUS, "0")]).await, expected, "{message:?}");
        }
        assert_eq!(check_server(200, SERVING, &[(STATUS, "14")]).await, Err(Fault::GrpcStatus(14)));
        assert_eq!(check_server(503, SERVING, &[(STATUS, "0")]).await, Err(Fault::HttpCode(503)));
    }

    #[tokio::test]
    async fn malformed_message_is_a_fault() {
        for bad in [
            &[][..],
            &[0, 0, 0, 0],
            &[1, 0, 0, 0, 2, 8, 1],
            &[0, 0, 0, 0, 3, 8, 1],
            &[0, 0, 0, 0, 1, 8],
            &[0, 0, 0, 0, 2, 0x0a, 200],
            &[0, 0, 0, 0, 1, 7],
            &[0, 0, 1, 0, 0, 8, 1],
        ] {
            let found = check_server(200, bad, &[(STATUS, "0")]).await;
            assert!(matches!(found, Err(Fault::GrpcStatus(_))), "{bad:?}: {found:?}");
        }
    }

    #[tokio::test]
    async fn p11_malformed_status_details_are_ignored() {
        let details = HeaderName::from_static("grpc-status-details-bin");
        let message = HeaderName::from_static("grpc-message");
        let trailers = [(STATUS, "5"), (details, "no base64!"), (message, "%ff")];
        assert_eq!(check_server(200, SERVING, &trailers).await, Err(Fault::GrpcStatus(5)));
    }

    #[tokio::test]
    async fn p11_connection_ends_with_its_check() {
        // Too small for the client's first frames, so the client waits until the server reads.
        let (near, mut far) = tokio::io::duplex(16);
        let check = tokio::spawn(check_stream(near));
        // The frames follow the preface.
        far.read_exact(&mut [0; 24 + 1]).await.unwrap();
        check.abort();
        let closed = async { while far.write_all(&[0]).await.is_ok() {} };
        tokio::time::timeout(Duration::from_secs(30), closed).await.unwrap();
    }
}
