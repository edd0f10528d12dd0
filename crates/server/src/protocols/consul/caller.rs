//! Reads what requests say about their sender: token, tenant and address.

use std::net::IpAddr;
use std::ops::Deref;

use axum::extract::{FromRef, FromRequestParts, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use rollcall_api::header as names;
use rollcall_net::listener::ClientAddress;
use rollcall_node::{Caller, Node, bearer, single_header};
use rollcall_registry::TenantId;
use zeroize::Zeroizing;

use crate::http::{Failure, RequestCaller, accepts_gzip};

/// The query parameter with the token, for clients that can send it only there.
pub(super) const TOKEN: &str = "token";
const TOKEN_HEADER: &str = "x-consul-token";
const NAMESPACE_HEADER: &str = "x-consul-namespace";

/// Returns the token of a request. As in Consul, that of the query comes first.
pub(super) fn credential(headers: &HeaderMap, uri: &Uri) -> Option<Zeroizing<String>> {
    let mut pairs = uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    let in_query = pairs.find(|(name, text)| *name == TOKEN && !text.is_empty());
    let in_query = in_query.and_then(|(_, text)| percent_decode_str(text).decode_utf8().ok());
    let in_header = || single_header(headers, TOKEN_HEADER)?.map(str::trim).filter(|token| !token.is_empty());
    in_query
        .map(|token| Zeroizing::new(token.into_owned()))
        .or_else(|| in_header().map(|token| Zeroizing::new(token.to_owned())))
        .or_else(|| bearer(headers))
}

/// The client that sent a request. Its tenant can have Consul's names too.
pub(super) struct ConsulCaller {
    request: RequestCaller,
    /// The address of the client. Its Consul agent would be there.
    pub(super) address: IpAddr,
    /// Whether it reads compressed answers.
    pub(super) accepts_gzip: bool,
}

impl Deref for ConsulCaller {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.request
    }
}

impl ConsulCaller {
    /// The registry's name of the client's machine.
    pub(super) fn machine(&self) -> Box<str> {
        self.address.to_string().into()
    }

    /// Starts the request's timeout again, after a wait that the client asked for.
    pub(super) fn reset_deadline(&mut self) {
        self.request.0.reset_deadline();
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ConsulCaller
where
    Node: FromRef<S>,
{
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        // A log or a trace must not get it.
        parts.headers.remove(TOKEN_HEADER);
        for (source, text) in namespaces(parts)? {
            name_tenant(&mut parts.headers, source, &text)?;
        }
        let request = RequestCaller::from_request_parts(parts, state).await?;
        let address = parts.extensions.get::<ClientAddress>().expect("the listener adds it to every request");
        Ok(Self { request, address: address.0, accepts_gzip: accepts_gzip(&parts.headers) })
    }
}

/// The tenants that the request names in Consul's way.
fn namespaces(parts: &Parts) -> Result<Vec<(&'static str, String)>, Failure> {
    let query = Query::<Vec<(String, String)>>::try_from_uri(&parts.uri);
    let Query(pairs) = query.map_err(|error| Failure::fault("", format!("the query does not parse: {error}")))?;
    let in_query = pairs.into_iter().filter(|(name, _)| name == "ns").map(|(_, text)| ("ns", text));
    let in_headers = parts.headers.get_all(NAMESPACE_HEADER).iter();
    let in_headers =
        in_headers.map(|text| ("X-Consul-Namespace", String::from_utf8_lossy(text.as_bytes()).into_owned()));
    Ok(in_query.chain(in_headers).filter(|(_, text)| !text.is_empty()).collect())
}

/// Names the tenant in the header that all protocols share.
fn name_tenant(headers: &mut HeaderMap, source: &str, text: &str) -> Result<(), Failure> {
    let tenant = TenantId::parse(text).map_err(|error| Failure::fault(source, error.to_string()))?;
    let tenant = HeaderValue::from_str(tenant.as_str()).expect("a tenant is visible ASCII");
    if headers.get_all(names::TENANT_ID).iter().any(|known| *known != tenant) {
        return Err(Failure::fault(source, "contradicts another name of the tenant in this request"));
    }
    headers.insert(names::TENANT_ID, tenant);
    Ok(())
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, StatusCode};

    use super::*;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn credential_is_in_query_or_header() {
        let read = |query: &str, pairs: &[_]| {
            let uri: Uri = format!("/v1/agent/self{query}").parse().unwrap();
            credential(&headers(pairs), &uri).map(|token| token.to_string())
        };
        let (consul, bearer) = ((TOKEN_HEADER, "b"), ("authorization", "Bearer c"));
        assert_eq!(read("?x=1&token=a%2D1&token=z", &[consul, bearer]).as_deref(), Some("a-1"));
        assert_eq!(read("?token=", &[consul, bearer]).as_deref(), Some("b"));
        assert_eq!(read("?tokens=x", &[(TOKEN_HEADER, ""), bearer]).as_deref(), Some("c"));
        assert_eq!(read("", &[("authorization", "Basic c")]), None);
    }

    #[test]
    fn contradicting_tenants_are_refused() {
        let mut headers = headers(&[]);
        name_tenant(&mut headers, "ns", "a").unwrap();
        name_tenant(&mut headers, "X-Consul-Namespace", "a").unwrap();
        assert_eq!(headers[names::TENANT_ID], "a");
        let failure = name_tenant(&mut headers, "ns", "b").unwrap_err();
        assert_eq!((failure.status(), &headers[names::TENANT_ID]), (StatusCode::BAD_REQUEST, &"a".parse().unwrap()));
        assert!(name_tenant(&mut headers, "ns", "*").unwrap_err().detail().starts_with("ns may contain only"));
    }
}
