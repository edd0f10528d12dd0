//! Checks by HTTP. The node sends `GET` for the health endpoint, like Kubernetes' `httpGet` probes. Without an
//! endpoint, it sends `HEAD` for the URL.
//!
//! A plain check has its own URL and sends `GET` or `HEAD` for it. Its answers mean what they mean in Consul.
//!
//! The answer of a health endpoint decides. After `HEAD`, any answer shows that the server runs, because many
//! frameworks answer 404, 405 or 501. The node sends no body, and reads only the head of the answer.

use std::pin::pin;
use std::time::Instant;

use http::response;
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use reqwest::Url;

use crate::attempt::{ms, with_timeout};
use crate::dial::ResolvedTarget;
use crate::finding::{Failure, Fault, Finding, Obstacle, PartKind, separate_obstacle};
use crate::plan::{Plan, Rigor, Target, path_of};
use crate::probe::ProbeMethod;

/// For the status line and the headers.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// Kubernetes follows as many.
const REDIRECTS_MAX: usize = 10;

pub(crate) const AGENT: &str = concat!("rollcall-check/", env!("CARGO_PKG_VERSION"));

pub(crate) async fn check(plan: &Plan, resolved: &ResolvedTarget<'_>) -> Result<Finding, Obstacle> {
    let started_at = Instant::now();
    let Some(endpoint) = &plan.endpoint else {
        let response = with_timeout(plan, send(resolved, plan, Method::HEAD, &plan.target.path)).await;
        let connectivity = match separate_obstacle(response)? {
            Ok(head) if is_up(head.status.as_u16()) => Ok(()),
            Ok(head) => Err(Fault::HttpCode(head.status.as_u16())),
            // A server that speaks only HTTP/2, such as one for gRPC, runs too.
            Err(Fault::OtherProtocol) => Ok(()),
            Err(fault) => Err(fault),
        };
        let response_ms = has_answer(connectivity).then(|| ms(started_at.elapsed()));
        return Ok(Finding::new(&[(PartKind::Connectivity, connectivity)], response_ms));
    };
    let status = separate_obstacle(with_timeout(plan, get_status(resolved, plan, endpoint)).await)?;
    let passing = if plan.rigor == Rigor::Lenient { 200..400 } else { 200..300 };
    let health_answer =
        status.and_then(|status| if passing.contains(&status) { Ok(()) } else { Err(Fault::HttpCode(status)) });
    let response_ms = status.is_ok().then(|| ms(started_at.elapsed()));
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

/// Returns the status for a path. Follows redirects only on the same server. A redirect to another server is the
/// answer itself, so a client's headers reach only the addresses that were judged.
async fn get_status(resolved: &ResolvedTarget<'_>, plan: &Plan, endpoint: &str) -> Result<u16, Failure> {
    let method = match plan.options.method {
        ProbeMethod::Get => Method::GET,
        ProbeMethod::Head => Method::HEAD,
    };
    let mut path = endpoint.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        let head = send(resolved, plan, method.clone(), &path).await?;
        match redirect_path(&plan.target, &path, &head).filter(|_| !plan.options.ignores_redirects) {
            Some(next) => path = next,
            None => return Ok(head.status.as_u16()),
        }
    }
    Err(Fault::Redirects.into())
}

/// The path of a redirect. None if there is no redirect, or if it leads to another server.
fn redirect_path(target: &Target, path: &str, head: &response::Parts) -> Option<String> {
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
    (there.origin() == here.origin()).then(|| path_of(&there))
}

/// Sends one request on a new connection, and reads the head of the answer.
async fn send(
    resolved: &ResolvedTarget<'_>,
    plan: &Plan,
    method: Method,
    path: &str,
) -> Result<response::Parts, Failure> {
    let stream = resolved.connect(b"http/1.1").await?;
    let handshake = http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|_| Fault::NoAnswer)?;
    let (method, body) = plan.options.own_request.as_deref().cloned().unwrap_or((method, bytes::Bytes::new()));
    let mut request = Request::builder()
        .method(method)
        .uri(path)
        .header(HOST, &*plan.target.authority)
        .header(USER_AGENT, AGENT)
        .header(ACCEPT, "*/*")
        .body(Full::new(body))
        .map_err(|_| Fault::NoAnswer)?;
    // These replace the headers of the same name.
    request.headers_mut().extend(plan.options.headers.to_map());
    let mut response = pin!(sender.send_request(request));
    let answer = tokio::select! {
        biased;
        answer = &mut response => Some(answer),
        _ = connection => None,
    };
    let answer = match answer {
        Some(answer) => answer,
        // The answer may have arrived before the connection ended.
        None => response.await,
    };
    match answer {
        Ok(answer) => Ok(answer.into_parts().0),
        Err(error) if error.is_parse() => Err(Fault::OtherProtocol.into()),
        Err(_) => Err(Fault::NoAnswer.into()),
    }
}

#[cfg(test)]
mod tests {
    use http::Response;

    use super::*;

    #[test]
    fn redirects_stay_on_the_same_server() {
        let target = Target { host: "a".into(), port: 80, tls: false, authority: "a".into(), path: "/base".into() };
        let next = |status: u16, location: &str| {
            let head = Response::builder().status(status).header(LOCATION, location).body(()).unwrap().into_parts().0;
            redirect_path(&target, "/base/health?x=1", &head)
        };
        assert_eq!(next(307, "/base/health/").as_deref(), Some("/base/health/"));
        assert_eq!(next(302, "ready?deep=1").as_deref(), Some("/base/ready?deep=1"));
        assert_eq!(next(308, "http://a:80/x").as_deref(), Some("/x"));
        for elsewhere in ["http://b/x", "//b/x", "https://a/x", "http://a:81/x"] {
            assert_eq!(next(302, elsewhere), None, "{elsewhere}");
        }
        assert_eq!(next(200, "/x"), None);
    }
}
