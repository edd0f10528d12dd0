//! The names of the API's headers that most requests or responses touch. A header map parses and copies a text each time
//! that it gets one as a name, but not these.

use axum::http::HeaderName;
use rollcall_api::header as texts;

pub(super) static CLUSTER: HeaderName = HeaderName::from_static(texts::CLUSTER);
pub(super) static EPOCH: HeaderName = HeaderName::from_static(texts::EPOCH);
pub(super) static FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
pub(super) static FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
pub(super) static MEMBERS: HeaderName = HeaderName::from_static(texts::MEMBERS);
pub(super) static NODE: HeaderName = HeaderName::from_static(texts::NODE);
pub(super) static REQUEST_ID: HeaderName = HeaderName::from_static(texts::REQUEST_ID);
pub(super) static REQUEST_TIMEOUT_MS: HeaderName = HeaderName::from_static(texts::REQUEST_TIMEOUT_MS);
pub(super) static REVISION: HeaderName = HeaderName::from_static(texts::REVISION);
pub(super) static STALENESS_MS: HeaderName = HeaderName::from_static(texts::STALENESS_MS);
pub(super) static TENANT_ID: HeaderName = HeaderName::from_static(texts::TENANT_ID);
pub(super) static TRACEPARENT: HeaderName = HeaderName::from_static(texts::TRACEPARENT);
