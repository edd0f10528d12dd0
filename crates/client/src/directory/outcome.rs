//! What the result of a call says about its request and its instance. It knows the types of reqwest, tonic, tokio and
//! `std::io`, also as the source of another error.

use std::any::Any;
use std::error::Error;
use std::io::{self, ErrorKind};

use reqwest::StatusCode;
use tonic::Code;

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // Its `source` skips the error that it wraps.
        Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
        None => error.source(),
    })
}

/// Whether a request of reqwest or tonic got no connection, so that it certainly did not arrive.
pub fn is_unreached(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(|cause| {
        cause.downcast_ref().is_some_and(reqwest::Error::is_connect)
            || cause.is::<tonic::ConnectError>()
            || cause.downcast_ref().map(io::Error::kind) == Some(ErrorKind::ConnectionRefused)
    })
}

/// Whether the call has not done its work, for any reason.
pub(super) fn is_error<T: Any, E>(result: &Result<T, E>) -> bool {
    let Ok(answer) = result else { return true };
    let status = (answer as &dyn Any).downcast_ref().map(reqwest::Response::status);
    status.is_some_and(|status| status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS)
}

/// Whether the instance hung, dropped the connection, or said that it is unavailable.
pub(super) fn blames_instance<T: Any, E: Error + 'static>(result: &Result<T, E>) -> bool {
    // A proxy before a broken instance answers 502 or 504.
    let is_unavailable = |status: Option<StatusCode>| status.is_some_and(|it| matches!(it.as_u16(), 502..=504));
    let error = match result {
        Ok(answer) => return is_unavailable((answer as &dyn Any).downcast_ref().map(reqwest::Response::status)),
        Err(error) => error,
    };
    let is_failure = |cause: &(dyn Error + 'static)| {
        if let Some(error) = cause.downcast_ref::<reqwest::Error>() {
            error.is_timeout() || error.is_request() || error.is_body() || is_unavailable(error.status())
        } else if let Some(status) = cause.downcast_ref::<tonic::Status>() {
            // A status that a server has sent has no source.
            matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled)
                || status.source().is_some()
        } else if let Some(error) = cause.downcast_ref::<io::Error>() {
            use ErrorKind::{
                BrokenPipe, ConnectionAborted, ConnectionReset, HostUnreachable, NetworkUnreachable, TimedOut,
                UnexpectedEof,
            };
            [
                BrokenPipe,
                ConnectionAborted,
                ConnectionReset,
                HostUnreachable,
                NetworkUnreachable,
                TimedOut,
                UnexpectedEof,
            ]
            .contains(&error.kind())
        } else {
            cause.is::<tokio::time::error::Elapsed>()
        }
    };
    causes(error).any(is_failure)
}
