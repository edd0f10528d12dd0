//! The parameters of paths. The endpoint table finds them together with the endpoint, and handlers take them as
//! arguments. `Path` of axum finds only those of axum's own router.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;
use rollcall_registry::{
    AccessTokenId, BindingName, InstanceId, JoinTokenId, OwnerName, PeerName, ServiceName, TargetName,
};

use super::active_request::ActiveRequest;
use super::reply::Failure;

/// How many parameters an endpoint's path can have.
pub(super) const PARAMS_MAX: usize = 2;

/// Where the parameters begin and end in the path of a request, without `/ns/{tenant}`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ParamSpans([Option<(usize, usize)>; PARAMS_MAX]);

impl ParamSpans {
    /// `params` are parts of `path`.
    pub(super) fn new<'p>(path: &'p str, params: impl Iterator<Item = &'p str>) -> Self {
        let mut spans = Self::default();
        for (span, param) in spans.0.iter_mut().zip(params) {
            let begin = param.as_ptr().addr() - path.as_ptr().addr();
            *span = Some((begin, begin + param.len()));
        }
        spans
    }

    /// The first parameter of the path, still percent-encoded.
    pub(super) fn first(self, path: &str) -> Option<&str> {
        self.0[0].and_then(|(begin, end)| path.get(begin..end))
    }
}

/// Returns the n-th parameter of the request's path, decoded. `None` if the path has fewer.
pub(crate) fn path_param(parts: &Parts, n: usize) -> Result<Option<Cow<'_, str>>, String> {
    let active = parts.extensions.get::<ActiveRequest>().expect("the edge adds it to every request");
    let ParamSpans(spans) = active.params();
    let Some((begin, end)) = spans.get(n).copied().flatten() else { return Ok(None) };
    let text = percent_decode_str(&parts.uri.path()[begin..end]).decode_utf8();
    text.map(Some).map_err(|_| format!("Invalid URL: Invalid UTF-8 in `{}`", param_name(active.template(), n)))
}

/// The name of the n-th parameter in an endpoint's path.
fn param_name(template: &str, n: usize) -> &str {
    let name = template.split(['{', '}']).nth(2 * n + 1).unwrap_or_default();
    name.trim_start_matches('*')
}

/// A path parameter, parsed. Handlers take it as an argument.
pub(crate) struct PathParam<T>(pub(crate) T);

/// A type that can be parsed from a path parameter.
pub(crate) trait FromPathParam: Sized {
    /// The parameter's name in the endpoint's path and in faults.
    const PARAMETER: &'static str;

    fn parse(text: &str) -> Result<Self, impl Display>;
}

impl<T: FromPathParam, S: Send + Sync> FromRequestParts<S> for PathParam<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let fault = |message: String| Failure::fault(T::PARAMETER, message);
        let text = path_param(parts, 0).map_err(fault)?.expect("the endpoint's path has this parameter");
        T::parse(rollcall_api::segment::unescape(&text)).map(Self).map_err(|error| fault(error.to_string()))
    }
}

macro_rules! in_path {
    ($($name:ident::$parse:ident in $parameter:literal;)+) => {$(
        impl FromPathParam for $name {
            const PARAMETER: &'static str = $parameter;

            fn parse(text: &str) -> Result<Self, impl Display> {
                $name::$parse(text)
            }
        }
    )+};
}

in_path! {
    InstanceId::parse in "id";
    AccessTokenId::from_str in "id";
    JoinTokenId::from_str in "id";
    OwnerName::parse in "owner";
    ServiceName::parse in "name";
    PeerName::parse in "name";
    TargetName::parse in "name";
    BindingName::parse in "name";
}

/// The parameters of a path as text. Handlers take it as an argument.
pub(crate) struct Path<T>(pub(crate) T);

/// A text, or one for each parameter.
pub(crate) trait PathTexts: Sized {
    fn read(parts: &Parts) -> Result<Self, String>;
}

impl PathTexts for String {
    fn read(parts: &Parts) -> Result<Self, String> {
        path_text(parts, 0)
    }
}

impl PathTexts for (String, String) {
    fn read(parts: &Parts) -> Result<Self, String> {
        Ok((path_text(parts, 0)?, path_text(parts, 1)?))
    }
}

fn path_text(parts: &Parts, n: usize) -> Result<String, String> {
    Ok(path_param(parts, n)?.expect("the endpoint's path has this parameter").into_owned())
}

impl<T: PathTexts, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        T::read(parts).map(Self).map_err(|message| Failure::fault("", message))
    }
}
