//! Heartbeats, one by one or in batches.

use std::sync::Arc;

use hyper::Uri;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rollcall_api::{HeartbeatsRequest, HeartbeatsResponse};
use serde_json::json;

use super::register::SERVICES;
use super::{ClosedLoop, Finished, Operation, Run, Work, with_operation};
use crate::documents::{Documents, Shape};
use crate::error::{Error, RequestError};
use crate::http::{Call, Connection, KeepBody};
use crate::setup::register_all;

pub(super) const HEARTBEATS: &str = "/api/heartbeats";

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    #[command(flatten)]
    closed_loop: ClosedLoop,
    /// Number of instances, which are registered first
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    instances: u32,
    /// Number of leases to renew with one request, as a host with many agents does
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: Option<u32>,
}

impl Work for Args {
    fn check(&self) -> Result<(), Error> {
        match self.batch {
            Some(batch) if batch > self.instances => {
                Err(Error::Usage { what: "--batch must not exceed --instances".to_owned() })
            }
            _ => Ok(()),
        }
    }

    async fn run(&self, run: &Run) -> Result<Finished, Error> {
        let ttl_ms = self.closed_loop.lasting_ttl_ms();
        let shape = |number| Shape::usual(format!("bench-heartbeat-{number}"), number, 300, ttl_ms);
        let documents = Arc::new(Documents::new("bench-heartbeat-".to_owned(), (0..SERVICES).map(shape)));
        let connections = self.closed_loop.connect(run).await?;
        let (leases, connections) = register_all(connections, &documents, self.instances.into()).await?;

        let own = json!({ "instances": self.instances, "batch": self.batch, "ttl_ms": ttl_ms });
        let report = match self.batch {
            None => {
                let calls = single_calls(&documents, self.instances.into());
                let beat = |place| RandomHeartbeat { calls: calls.clone(), random: run.random(place) };
                self.closed_loop.run(run, "heartbeat", &["heartbeat"], with_operation(connections, beat), own).await.0
            }
            Some(batch) => {
                let hosts = connections.len();
                let beat = |place| {
                    let mut random = run.random(place);
                    let calls = batch_calls(&leases, batch as usize, (place, hosts), &mut random);
                    Batch(RandomHeartbeat { calls: Arc::new(calls), random })
                };
                self.closed_loop.run(run, "heartbeat", &["heartbeat"], with_operation(connections, beat), own).await.0
            }
        };
        Ok(run.finish(report))
    }
}

/// One heartbeat request for each instance.
pub(super) fn single_calls(documents: &Documents, instances: u64) -> Arc<Vec<Call>> {
    let uri = |number| format!("/api/services/{}/heartbeat", documents.id(number));
    let call = |number| Call::post(Uri::try_from(uri(number)).expect("generated ids need no encoding"), "");
    Arc::new((0..instances).map(call).collect())
}

/// The batch requests of one host. Each host has every n-th block of leases, as if its agents had registered one
/// after another. The leases of a block are shuffled. If there are fewer blocks than hosts, some hosts share a block.
fn batch_calls(leases: &[u64], batch: usize, (place, hosts): (usize, usize), random: &mut SmallRng) -> Vec<Call> {
    let blocks: Vec<&[u64]> = leases.chunks_exact(batch).collect();
    let mut own: Vec<_> = blocks.iter().skip(place).step_by(hosts).copied().collect();
    if own.is_empty() {
        own.push(blocks[place % blocks.len()]);
    }
    let call = |block: &[u64]| {
        let mut leases = block.to_vec();
        leases.shuffle(random);
        batch_call(leases)
    };
    own.into_iter().map(call).collect()
}

/// A request that renews many leases at once.
pub(super) fn batch_call(leases: Vec<u64>) -> Call {
    let body = serde_json::to_vec(&HeartbeatsRequest { leases, ..HeartbeatsRequest::default() })
        .expect("a list of numbers is JSON");
    Call::post(Uri::from_static(HEARTBEATS), body).keep(KeepBody::All)
}

/// Parses the response to a batch.
pub(super) fn batch_answer(connection: &Connection) -> Result<HeartbeatsResponse, RequestError> {
    serde_json::from_slice(connection.body())
        .map_err(|error| RequestError::Unexpected { what: format!("no heartbeats were answered: {error}") })
}

/// Sends a random one of several heartbeat requests.
pub(super) struct RandomHeartbeat {
    pub(super) calls: Arc<Vec<Call>>,
    pub(super) random: SmallRng,
}

impl Operation for RandomHeartbeat {
    async fn operate(&mut self, connection: &mut Connection, _number: u64) -> Result<u64, RequestError> {
        let chosen = self.random.random_range(0..self.calls.len());
        connection.send(&self.calls[chosen]).await?;
        Ok(1)
    }
}

/// Renews a random block of leases.
struct Batch(RandomHeartbeat);

impl Operation for Batch {
    async fn operate(&mut self, connection: &mut Connection, number: u64) -> Result<u64, RequestError> {
        self.0.operate(connection, number).await?;
        let answer = batch_answer(connection)?;
        if answer.not_found.is_empty() && answer.superseded.is_empty() {
            return Ok(answer.renewed);
        }
        let (lost, replaced) = (answer.not_found.len(), answer.superseded.len());
        Err(RequestError::Unexpected { what: format!("{lost} leases were not found, {replaced} were superseded") })
    }
}
