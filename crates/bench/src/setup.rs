//! Registers the instances that a workload needs, before the measurement.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::{StatusCode, Uri};
use serde::Deserialize;

use crate::documents::Documents;
use crate::engine::{self, Done, Load, Session, Span};
use crate::error::{Error, RequestError};
use crate::http::{Call, Connection, KeepBody};
use crate::usage::Processes;

pub(crate) const REGISTER: &str = "/api/services/register";

/// The fields of the response that workloads need.
#[derive(Deserialize)]
struct Registered {
    lease: Lease,
}

#[derive(Deserialize)]
struct Lease {
    id: u64,
}

/// Registers an instance, or replaces an existing one, and returns its lease.
pub(crate) async fn register(
    connection: &mut Connection,
    documents: &Documents,
    number: u64,
) -> Result<u64, RequestError> {
    let call =
        |status| Call::post(Uri::from_static(REGISTER), documents.render(number)).expect(status).keep(KeepBody::All);
    match connection.send(&call(StatusCode::CREATED)).await {
        // 200 means that the instance existed, and was renewed or replaced.
        Ok(()) | Err(RequestError::UnexpectedStatus { status: 200 }) => {}
        Err(error) => return Err(error),
    }
    let registered: Registered = serde_json::from_slice(connection.body())
        .map_err(|error| RequestError::Unexpected { what: format!("no registration was answered: {error}") })?;
    Ok(registered.lease.id)
}

struct SetupSession {
    connection: Connection,
    documents: Arc<Documents>,
    leases: Vec<(u64, u64)>,
}

impl Session for SetupSession {
    type Error = RequestError;

    async fn operate(&mut self, number: u64) -> Result<Done, RequestError> {
        let lease = register(&mut self.connection, &self.documents, number).await?;
        self.leases.push((number, lease));
        Ok(Done::items(1))
    }
}

/// Registers the first `count` documents. Returns their leases in the same order, and the connections.
///
/// # Errors
/// If a registration fails.
pub(crate) async fn register_all(
    connections: Vec<Connection>,
    documents: &Arc<Documents>,
    count: u64,
) -> Result<(Vec<u64>, Vec<Connection>), Error> {
    let session = |connection| SetupSession { connection, documents: documents.clone(), leases: Vec::new() };
    let sessions = run_setup(connections.into_iter().map(session).collect(), count).await?;
    let (mut leases, mut connections) = (vec![0; usize::try_from(count).unwrap_or(usize::MAX)], Vec::new());
    for session in sessions {
        for (number, lease) in session.leases {
            leases[usize::try_from(number).unwrap_or(usize::MAX)] = lease;
        }
        connections.push(session.connection);
    }
    Ok((leases, connections))
}

/// Skips its operations once any session has failed. The first error decides the result, and the rest could take hours.
struct UntilError<S> {
    session: S,
    has_failed: Arc<AtomicBool>,
}

impl<S: Session> Session for UntilError<S> {
    type Error = S::Error;

    async fn operate(&mut self, number: u64) -> Result<Done, S::Error> {
        if self.has_failed.load(Ordering::Relaxed) {
            return Ok(Done::items(0));
        }
        self.session.operate(number).await.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }
}

/// Runs `count` registrations.
///
/// # Errors
/// If one of them fails.
pub(crate) async fn run_setup<S: Session>(sessions: Vec<S>, count: u64) -> Result<Vec<S>, Error> {
    let load = Load { title: "set up", kinds: &["register"], span: Span::Count(count), rate_per_s: None };
    let has_failed = Arc::new(AtomicBool::new(false));
    let sessions =
        sessions.into_iter().map(|session| UntilError { session, has_failed: has_failed.clone() }).collect();
    let (measured, sessions) = engine::run(&load, sessions, &Processes::default()).await;
    if measured.errors > 0 {
        let example = measured.error_examples.into_iter().next().unwrap_or_default();
        return Err(Error::SetUp { count, example });
    }
    Ok(sessions.into_iter().map(|ended| ended.session).collect())
}
