//! Checks by HTTP. The node sends `GET` for the health endpoint, like Kubernetes' `httpGet` probes. Without an
//! endpoint, it sends `HEAD` for the URL.
//!
//! The answer of a health endpoint decides, as in Consul. After `HEAD`, any answer shows that the server runs, because many
//! frameworks answer 404, 405 or 501. The node sends no body, and judges only the head of the answer.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http::response;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use reqwest::Url;
use rollcall_api::CheckType;
use tokio::time::timeout;

use crate::attempt::{ms, with_timeout};
use crate::dial::ResolvedTarget;
use crate::finding::{Failure, Fault, Finding, Obstacle, PartKind, separate_obstacle};
use crate::plan::{Plan, Target, path_of};
use crate::probe::ProbeMethod;

/// For the status line and the headers.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Enough for a page of metrics, which many services offer as their check.
const BODY_BYTES_MAX: usize = 4 << 20;

/// The result waits for the body, so a stream or a stalled body does not get the whole timeout.
const BODY_TIME_MAX: Duration = Duration::from_secs(2);
const BODY_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Kubernetes follows as many.
const REDIRECTS_MAX: usize = 10;

pub(crate) const AGENT: &str = concat!("rollcall-check/", env!("CARGO_PKG_VERSION"));

pub(crate) async fn check(plan: &Plan, resolved: &ResolvedTarget<'_>) -> Result<Finding, Obstacle> {
    let started_at = Instant::now();
    let Some(endpoint) = &plan.endpoint else {
        let response = with_timeout(plan, send(resolved, Method::HEAD, &plan.target.path)).await;
        let connectivity = match separate_obstacle(response)?.map(|answer| answer.head) {
            Ok(head) if is_up(head.status.as_u16()) => Ok(()),
            Ok(head) => Err(Fault::HttpCode(head.status.as_u16())),
            // A server that speaks only HTTP/2, such as one for gRPC, runs too.
            Err(Fault::OtherProtocol) => Ok(()),
            Err(fault) => Err(fault),
        };
        let response_ms = has_answer(connectivity).then(|| ms(started_at.elapsed()));
        return Ok(Finding::new(&[(PartKind::Connectivity, connectivity)], response_ms));
    };
    let answer = separate_obstacle(with_timeout(plan, get(resolved, plan, endpoint)).await)?;
    let response_time = started_at.elapsed();
    let status = answer.as_ref().map(|answer| answer.head.status.as_u16()).map_err(|fault| *fault);
    if let Ok(answer) = answer {
        // The next check, and a renewal by this one, must not be late.
        let left_ms = plan.timeout_ms.saturating_sub(ms(response_time)).min(plan.interval_ms / 2);
        answer.discard(left_ms).await;
    }
    let health_answer =
        status.and_then(|status| if (200..300).contains(&status) { Ok(()) } else { Err(Fault::HttpCode(status)) });
    let response_ms = status.is_ok().then(|| ms(response_time));
    let parts = [(PartKind::Connectivity, status.map(drop)), (PartKind::Endpoint, health_answer)];
    Ok(Finding::new(&parts, response_ms))
}

/// Whether this answer to `HEAD` shows a running server.
pub(crate) fn is_up(status: u16) -> bool {
    status < 500 || status == 501
}

fn has_answer(outcome: Result<(), Fault>) -> bool {
    matches!(outcome, Ok(()) | Err(Fault::HttpCode(_)))
}

/// Returns the answer for a path. A redirect that the check may not follow is the answer itself.
async fn get(resolved: &ResolvedTarget<'_>, plan: &Plan, endpoint: &str) -> Result<Answer, Failure> {
    let method = match plan.options.method {
        ProbeMethod::Get => Method::GET,
        ProbeMethod::Head => Method::HEAD,
    };
    let (mut path, mut neighbor) = (endpoint.to_owned(), None);
    for _ in 0..=REDIRECTS_MAX {
        let server = neighbor.as_ref().unwrap_or(resolved);
        let answer = send(server, method.clone(), &path).await?;
        let redirect = redirect(&server.target, &path, &answer.head).filter(|_| !plan.options.ignores_redirects);
        let Some((here, there)) = redirect else { return Ok(answer) };
        if there.origin() != here.origin() {
            let is_allowed = |next: &Target| plan.options.follows_to_other_ports && (next.tls || !server.target.tls);
            let Some(next) = Target::parse(&there, CheckType::Http).ok().filter(is_allowed) else {
                return Ok(answer);
            };
            let Some(next) = server.neighbor(next, there.host() == here.host()).await? else { return Ok(answer) };
            neighbor = Some(next);
        }
        path = path_of(&there);
        // Ten stalled bodies still leave most of the time to the answer that decides.
        answer.discard(plan.timeout_ms / 50).await;
    }
    Err(Fault::Redirects.into())
}

/// The URL of the request, and the one to which the answer redirects.
fn redirect(target: &Target, path: &str, head: &response::Parts) -> Option<(Url, Url)> {
    let is_redirect = matches!(
        head.status,
        StatusCode::MOVED_PERMANENTLY
            | StatusCode::FOUND
            | StatusCode::SEE_OTHER
            | StatusCode::TEMPORARY_REDIRECT
            | StatusCode::PERMANENT_REDIRECT
    );
    let location = head.headers.get(LOCATION).filter(|_| is_redirect)?.to_str().ok()?;
    let scheme = if target.tls { "https" } else { "http" };
    let here = Url::parse(&format!("{scheme}://{}{path}", target.authority)).ok()?;
    let there = here.join(location).ok()?;
    Some((here, there))
}

struct Answer {
    head: response::Parts,
    body: Incoming,
    /// The body arrives only while this is polled.
    connection: BoxFuture<'static, Infallible>,
}

impl Answer {
    /// Reads the body, because many servers log an error if they cannot write it.
    async fn discard(self, time_ms: u32) {
        let Self { mut body, connection, .. } = self;
        let read = async {
            let mut bytes = 0;
            while bytes <= BODY_BYTES_MAX
                && let Ok(Some(Ok(frame))) = timeout(BODY_PAUSE_MAX, body.frame()).await
            {
                bytes += frame.data_ref().map_or(0, bytes::Bytes::len);
            }
        };
        tokio::select! {
            _ = timeout(BODY_TIME_MAX.min(Duration::from_millis(time_ms.into())), read) => {}
            never = connection => match never {},
        }
    }
}

/// Sends one request on a new connection, and reads the head of the answer.
async fn send(resolved: &ResolvedTarget<'_>, method: Method, path: &str) -> Result<Answer, Failure> {
    let stream = resolved.connect(b"http/1.1").await?;
    let handshake = http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|_| Fault::NoAnswer)?;
    let (method, body) = resolved.options.own_request.as_deref().cloned().unwrap_or((method, bytes::Bytes::new()));
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, &*resolved.target.authority)
        .header(USER_AGENT, AGENT)
        .header(ACCEPT, "*/*")
        .body(Full::new(body))
        .map_err(|_| Fault::NoAnswer)?;
    // These replace the headers of the same name.
    request.headers_mut().extend(resolved.options.headers.to_map());
    let mut connection: BoxFuture<'static, Infallible> = Box::pin(async move {
        // The answer or its body reports how the connection ended.
        let _ = connection.await;
        std::future::pending().await
    });
    let answer = tokio::select! {
        answer = sender.send_request(request) => answer,
        never = &mut connection => match never {},
    };
    match answer.map(http::Response::into_parts) {
        Ok((head, body)) => Ok(Answer { head, body, connection }),
        Err(error) if error.is_parse() => Err(Fault::OtherProtocol.into()),
        Err(_) => Err(Fault::NoAnswer.into()),
    }
}

#[cfg(test)]
mod tests {
    use http::Response;

    use super::*;

    #[test]
    fn redirect_is_relative_to_its_request() {
        let target = Target { host: "a".into(), port: 80, tls: false, authority: "a".into(), path: "/base".into() };
        let next = |status: u16, location: &str| {
            let head = Response::builder().status(status).header(LOCATION, location).body(()).unwrap().into_parts().0;
            redirect(&target, "/base/health?x=1", &head).map(|(_, there)| there.to_string())
        };
        assert_eq!(next(307, "/base/health/").as_deref(), Some("http://a/base/health/"));
        assert_eq!(next(302, "ready?deep=1").as_deref(), Some("http://a/base/ready?deep=1"));
        assert_eq!(next(308, "http://a:80/x").as_deref(), Some("http://a/x"));
        assert_eq!(next(200, "/x"), None);
    }
}
