//! Reads what requests carry besides their path and their body: tenant, deadline and conditions.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;

use axum::extract::{FromRef, FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Uri, header};
use rollcall_api::ResumePoint;
use rollcall_api::watch::InvalidResumePoint;
use rollcall_node::{Caller, Identity, Load, Node, RequestContext, Urgency};
use rollcall_registry::{Condition, Revision, TenantId};

use super::active_request::ActiveRequest;
use super::fault::Faults;
use super::header_names as names;
use super::reply::Failure;
use crate::limits::REQUEST_TIMEOUT;

const TIMEOUT_MS_MAX: u64 = 60_000;
const REQUEST_ID_BYTES_MAX: usize = 128;

/// How long a node without a leader tries to renew a lease, unless the client names a time. Some clients renew less
/// and less often while renewals take long, and then miss the grace period after the outage (P21). The node still
/// tries, because a leader may hear it although it has fallen behind.
const LEADERLESS_RENEWAL_TIMEOUT: Duration = Duration::from_millis(250);

/// The caller of a request, with its tenant and deadline. Handlers take it as an argument.
pub(crate) struct RequestCaller(pub(crate) Caller);

impl Deref for RequestCaller {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.0
    }
}

impl<S: Send + Sync> FromRequestParts<S> for RequestCaller
where
    Node: FromRef<S>,
{
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let identity = parts.extensions.get::<Identity>().cloned();
        Self::new(identity.expect("the edge identifies every caller"), parts, &Node::from_ref(state)).await
    }
}

impl RequestCaller {
    /// For a protocol that identifies the caller itself.
    pub(crate) async fn new(identity: Identity, parts: &Parts, node: &Node) -> Result<Self, Failure> {
        let mut faults = Faults::default();
        let named = tenant(&parts.headers, &mut faults);
        let timeout = timeout(&parts.headers, &mut faults);
        let (Some(tenant), Some(patience), true) = (named, timeout, faults.is_empty()) else {
            return Err(Failure::from_faults(faults));
        };
        let active = parts.extensions.get::<ActiveRequest>().expect("the edge adds it to every request");
        let is_unwilling_to_wait =
            active.load() == Load::Heartbeat && !parts.headers.contains_key(&names::REQUEST_TIMEOUT_MS);
        let envelope = RequestContext {
            tenant,
            reach: active.reach(),
            load: active.load(),
            timeout: if is_unwilling_to_wait && node.has_lost_leader() {
                LEADERLESS_RENEWAL_TIMEOUT
            } else {
                patience
            },
            request: active.request(),
        };
        let caller = node.accept_when_known(identity, envelope).await?;
        active.set_tenant(caller.tenant());
        Ok(Self(caller))
    }
}

/// How the node treats a request's work when it is busy. The handler reports faulty headers.
pub(super) fn urgency(load: Load, headers: &HeaderMap) -> Urgency {
    match load {
        Load::Read => Urgency::read_within(timeout(headers, &mut Faults::default()).unwrap_or(REQUEST_TIMEOUT)),
        Load::Always | Load::Diagnostics | Load::Write | Load::Heartbeat => Urgency::Urgent,
    }
}

/// The tenant in the header, if any. Like the next two functions, it returns `None` if the header is faulty.
fn tenant(headers: &HeaderMap, faults: &mut Faults) -> Option<Option<TenantId>> {
    let Some(text) = single(headers, &names::TENANT_ID, faults)? else { return Some(None) };
    TenantId::parse(text).map(Some).map_err(|error| faults.push("X-Tenant-ID", error.to_string())).ok()
}

fn timeout(headers: &HeaderMap, faults: &mut Faults) -> Option<Duration> {
    let Some(text) = single(headers, &names::REQUEST_TIMEOUT_MS, faults)? else {
        return Some(REQUEST_TIMEOUT);
    };
    match text.parse() {
        Ok(ms) if (1..=TIMEOUT_MS_MAX).contains(&ms) => Some(Duration::from_millis(ms)),
        _ => {
            faults.push("X-Request-Timeout-Ms", format!("must be a whole number from 1 to {TIMEOUT_MS_MAX}"));
            None
        }
    }
}

/// The text of a header that may be given once.
fn single<'h>(headers: &'h HeaderMap, name: &HeaderName, faults: &mut Faults) -> Option<Option<&'h str>> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Some(None),
        (Some(value), None) if value.to_str().is_ok() => Some(value.to_str().ok()),
        (Some(_), None) => {
            faults.push(name.as_str(), "must be visible ASCII");
            None
        }
        (Some(_), Some(_)) => {
            faults.push(name.as_str(), "must not be given twice");
            None
        }
    }
}

/// The request's id in logs and responses. If the client sends none that is usable, the node makes one.
pub(crate) fn request_id(headers: &HeaderMap) -> String {
    let usable = |text: &&str| {
        !text.is_empty() && text.len() <= REQUEST_ID_BYTES_MAX && text.bytes().all(|b| b.is_ascii_graphic())
    };
    let sent = headers.get(&names::REQUEST_ID).and_then(|value| value.to_str().ok()).filter(usable);
    sent.map_or_else(new_request_id, str::to_owned)
}

fn new_request_id() -> String {
    let id = uuid::Builder::from_random_bytes(rand::random::<u128>().to_ne_bytes()).into_uuid();
    id.hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()).to_owned()
}

/// Refuses all query parameters.
pub(crate) fn reject_parameters(uri: &Uri) -> Result<(), Failure> {
    let given = Query::<BTreeMap<String, String>>::try_from_uri(uri);
    let mut faults = Faults::default();
    match given {
        Ok(Query(given)) => given.into_keys().for_each(|name| faults.push(name, "unknown parameter")),
        Err(error) => faults.push("", format!("the query does not parse: {error}")),
    }
    if faults.is_empty() { Ok(()) } else { Err(Failure::from_faults(faults)) }
}

/// The event after which a watch resumes. Browsers send it when they connect again. An empty one counts as missing.
pub(crate) fn last_event_id(headers: &HeaderMap) -> Result<Option<ResumePoint>, Failure> {
    let mut faults = Faults::default();
    let text = single(headers, &HeaderName::from_static("last-event-id"), &mut faults)
        .flatten()
        .filter(|text| !text.is_empty());
    let resume = text.map(str::parse).transpose();
    let resume = resume.unwrap_or_else(|error: InvalidResumePoint| {
        faults.push("Last-Event-ID", error.to_string());
        None
    });
    if faults.is_empty() { Ok(resume) } else { Err(Failure::from_faults(faults)) }
}

/// The condition of a write, from `If-Match` and `If-None-Match`.
pub(crate) fn condition(headers: &HeaderMap) -> Result<Condition, Failure> {
    let mut faults = Faults::default();
    let wanted = single(headers, &header::IF_MATCH, &mut faults).flatten();
    let unwanted = single(headers, &header::IF_NONE_MATCH, &mut faults).flatten();
    let condition = match (wanted, unwanted) {
        (None, None) => Condition::None,
        (Some("*"), None) => Condition::Present,
        (Some(tag), None) => match entity_tag(tag) {
            Some(revision) => Condition::Unchanged(revision),
            None => {
                faults.push("If-Match", "must be `*` or one revision in double quotes");
                Condition::None
            }
        },
        (None, Some("*")) => Condition::Absent,
        (None, Some(_)) => {
            faults.push("If-None-Match", "must be `*`");
            Condition::None
        }
        (Some(_), Some(_)) => {
            faults.push("If-None-Match", "cannot be combined with If-Match");
            Condition::None
        }
    };
    if faults.is_empty() { Ok(condition) } else { Err(Failure::from_faults(faults)) }
}

fn entity_tag(text: &str) -> Option<Revision> {
    let digits = text.strip_prefix('"')?.strip_suffix('"')?;
    let plain = digits.bytes().all(|b| b.is_ascii_digit());
    plain.then(|| digits.parse().ok().map(Revision)).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::{HeaderValue, StatusCode};

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn condition_accepts_one_revision_or_any() {
        let read = |pairs: &[_]| condition(&headers(pairs));
        assert_eq!(read(&[]).unwrap(), Condition::None);
        assert_eq!(read(&[("if-match", "*")]).unwrap(), Condition::Present);
        assert_eq!(read(&[("if-match", "\"17\"")]).unwrap(), Condition::Unchanged(Revision(17)));
        assert_eq!(read(&[("if-none-match", "*")]).unwrap(), Condition::Absent);
        for bad in ["17", "W/\"17\"", "\"17\", \"18\"", "\"\"", "\"+1\"", "\"99999999999999999999\""] {
            let header = HeaderMap::from_iter([(header::IF_MATCH, HeaderValue::from_static(bad))]);
            assert_eq!(condition(&header).unwrap_err().status(), StatusCode::BAD_REQUEST, "{bad}");
        }
        assert!(read(&[("if-none-match", "\"17\"")]).is_err());
        assert!(read(&[("if-match", "*"), ("if-none-match", "*")]).is_err());
    }

    #[test]
    fn unusable_request_id_is_replaced() {
        assert_eq!(request_id(&headers(&[("x-request-id", "abc-1")])), "abc-1");
        for bad in ["", "a b"] {
            assert_eq!(request_id(&headers(&[("x-request-id", bad)])).len(), 36, "{bad:?}");
        }
    }

    #[test]
    fn timeout_is_bounded() {
        let read = |text: &'static str| timeout(&headers(&[("x-request-timeout-ms", text)]), &mut Faults::default());
        assert_eq!(read("60000"), Some(Duration::from_secs(60)));
        for bad in ["0", "60001", "-1", "soon", ""] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
