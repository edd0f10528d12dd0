//! Keeps many instances registered by timely heartbeats, with lookups at the same time.
//!
//! The report's operations are batches of heartbeats. Its processor time per operation includes the lookups.
//!
//! Leases are grouped in blocks, and one request renews a block. While instances are still being registered, complete
//! blocks are renewed as they become due. After that, blocks are renewed at even intervals, beginning with the one
//! whose last renewal is the oldest. No lease then waits longer than twice the interval.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::heartbeat::{batch_answer, batch_call};
use super::lookup::{Consistency, CountedQuery, EachInTurn, count_tagged};
use super::{Finished, Operation, OperationSession, Run, Work, locked, ms, with_operation};
use crate::args::{Sessions, Window, parse_positive_duration, parse_rate};
use crate::documents::{Documents, Shape};
use crate::engine::{self, Done, Load, Session, Span};
use crate::error::{Error, RequestError};
use crate::http::Connection;
use crate::report::{per, percentiles, rounded};
use crate::setup::{register, run_setup};
use crate::usage::Processes;

/// Number of instances of each service.
pub(crate) const SERVICE_INSTANCES: u32 = 100;

/// Enough for a few hundred lookups per second that take some milliseconds each.
const LOOKUP_SESSIONS: u16 = 16;

/// Blocks may become due faster than the last few sessions renew them. The registrations must end even then.
const RENEWALS_PER_REGISTRATION_MAX: usize = 16;

const METADATA_BYTES: usize = 300;

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    #[command(flatten)]
    sessions: Sessions,
    #[command(flatten)]
    window: Window,
    /// Number of instances to keep registered
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    instances: u32,
    /// Time to live of an instance without heartbeats
    #[arg(long, default_value = "60s", value_parser = parse_positive_duration)]
    ttl: Duration,
    /// How often each instance is renewed
    #[arg(long, default_value = "20s", value_parser = parse_positive_duration)]
    every: Duration,
    /// Number of leases to renew with one request
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    batch: u32,
    /// Lookups per second during the heartbeats
    #[arg(long, value_name = "N", default_value = "100", value_parser = parse_rate)]
    lookup_rate: f64,
}

impl Work for Args {
    fn check(&self) -> Result<(), Error> {
        if self.every.saturating_mul(2) < self.ttl {
            return Ok(());
        }
        Err(Error::Usage { what: "--every: must be less than half of --ttl".to_owned() })
    }

    async fn run(&self, run: &Run) -> Result<Finished, Error> {
        let held = HeldInstances::new(run, self.instances, ms(self.ttl));
        let connections = run.target.connect(self.sessions.node, self.sessions.sessions).await?;
        let fill_started = Instant::now();
        let (plan, connections) = self.fill(connections, &held).await?;
        let fill_s = fill_started.elapsed().as_secs_f64();

        let span = Span::Window { warm_up: self.window.warm_up, duration: self.window.duration };
        let blocks_per_s = plan.blocks.len() as f64 / self.every.as_secs_f64();
        let renewals = Load { title: "hold", kinds: &["heartbeats"], span, rate_per_s: Some(blocks_per_s) };
        let lookups = Load { title: "lookups", kinds: &["lookup"], span, rate_per_s: Some(self.lookup_rate) };
        let plan = Arc::new(plan);
        let renew_block = |_| Renew { plan: plan.clone() };
        let queries = held.queries(Consistency::Local);
        let lookup = |_| EachInTurn(queries.clone());
        let mut lookup_sessions = run.target.connect(self.sessions.node, LOOKUP_SESSIONS).await?;
        // After a linearizable read, a node has all registrations.
        held.queries(Consistency::Linearizable)[0]
            .wait_until_visible(&mut lookup_sessions, "look up a service")
            .await?;
        let lookup_sessions = with_operation(lookup_sessions, lookup);
        let no_processes = Processes::default();
        let ((measured, _), (lookup_results, mut lookup_sessions)) = tokio::join!(
            engine::run(&renewals, with_operation(connections, renew_block), &run.processes),
            engine::run(&lookups, lookup_sessions, &no_processes),
        );

        let present = match lookup_sessions.first_mut() {
            Some(OperationSession { connection, .. }) => count_tagged(connection, &held.tag)
                .await
                .map_err(|source| Error::Request { action: "count the instances", source })?,
            None => 0,
        };
        let own = json!({
            "sessions": self.sessions.sessions, "node": self.sessions.node.word(),
            "warm_up_ms": ms(self.window.warm_up), "duration_ms": ms(self.window.duration),
            "instances": self.instances, "ttl_ms": ms(self.ttl), "every_ms": ms(self.every), "batch": self.batch,
            "lookup_rate_per_s": self.lookup_rate, "latency_from": "planned begin",
        });
        let report = run.report("hold", own, &measured);
        let renewals_per_s = report.items_per_s;
        let (lapsed, lookup) = (plan.lapsed().len(), &lookup_results.kinds[0].latency_us);
        let mut report = report.with_extra(json!({
            "fill_s": rounded(fill_s, 3),
            "fill_per_s": per(self.instances.into(), fill_s),
            "renewals_per_s": renewals_per_s,
            "lapsed": lapsed,
            "present_at_end": present,
            "lookups": lookup.len(),
            "lookups_per_s": per(lookup.len() as f64, lookup_results.seconds),
            "not_begun_lookups": lookup_results.not_begun,
            "lookup_errors": lookup_results.errors,
            "lookup_latency_us": percentiles(lookup),
        }));
        report.errors += lookup_results.errors;
        report.error_examples.extend(lookup_results.error_examples);
        if present != u64::from(self.instances) {
            report.add_error(format!("{present} of {} instances are registered at the end", self.instances));
        }
        Ok(run.finish(report))
    }
}

impl Args {
    /// Registers all instances, and renews the due leases meanwhile.
    async fn fill(
        &self,
        connections: Vec<Connection>,
        held: &HeldInstances,
    ) -> Result<(Plan, Vec<Connection>), Error> {
        let ledger = Arc::new(Mutex::new(Ledger::new(self.instances, self.batch, self.every)));
        let fill = |connection| FillSession {
            connection,
            documents: held.documents.clone(),
            ledger: ledger.clone(),
            ttl: self.ttl,
        };
        let sessions = run_setup(connections.into_iter().map(fill).collect(), self.instances.into()).await?;
        let connections = sessions.into_iter().map(|session| session.connection).collect();
        let plan = locked(&ledger).plan();
        Ok((plan, connections))
    }
}

/// The instances of this run, with the queries that find them.
struct HeldInstances {
    documents: Arc<Documents>,
    names: Vec<String>,
    instances: u32,
    tag: String,
}

impl HeldInstances {
    fn new(run: &Run, instances: u32, ttl_ms: u64) -> Self {
        let tag = format!("held-{}", run.name);
        let services = instances.div_ceil(SERVICE_INSTANCES);
        let name = |service: u32| format!("bench-hold-{}-{service}", run.name);
        let shape = |service| {
            let mut shape = Shape::usual(name(service), service.into(), METADATA_BYTES, ttl_ms);
            shape.tags[0].clone_from(&tag);
            shape
        };
        let documents = Documents::new(format!("bench-hold-{}-", run.name), (0..services).map(shape));
        Self { documents: Arc::new(documents), names: (0..services).map(name).collect(), instances, tag }
    }

    /// One query for each service, which must return all its instances.
    fn queries(&self, consistency: Consistency) -> Arc<Vec<CountedQuery>> {
        let services = self.names.len() as u32;
        let find = |(service, name): (u32, &String)| {
            let instances = self.instances / services + u32::from(service < self.instances % services);
            CountedQuery::new(&format!("name={name}"), instances, consistency)
        };
        Arc::new((0..).zip(&self.names).map(find).collect())
    }
}

/// The registered leases, and when each block is due.
struct Ledger {
    leases: Vec<u64>,
    batch: usize,
    every: Duration,
    /// When each complete block was last renewed.
    renewed_at: Vec<Instant>,
    /// Sorted by time.
    due: VecDeque<(Instant, usize)>,
    /// Since when some block has always been due.
    behind_since: Option<Instant>,
}

impl Ledger {
    fn new(instances: u32, batch: u32, every: Duration) -> Self {
        let leases = Vec::with_capacity(instances as usize);
        Self {
            leases,
            batch: batch as usize,
            every,
            renewed_at: Vec::new(),
            due: VecDeque::new(),
            behind_since: None,
        }
    }

    fn add(&mut self, lease: u64, now: Instant) {
        self.leases.push(lease);
        if self.leases.len().is_multiple_of(self.batch) {
            self.due.push_back((now + self.every, self.renewed_at.len()));
            self.renewed_at.push(now);
        }
    }

    /// Returns the leases of a due block. The caller must renew them now.
    fn take_due(&mut self, now: Instant) -> Option<Vec<u64>> {
        let due = self.due.front().filter(|(due, _)| *due <= now).copied();
        self.behind_since = due.map(|_| self.behind_since.unwrap_or(now));
        let (_, block) = due?;
        self.due.pop_front();
        self.due.push_back((now + self.every, block));
        self.renewed_at[block] = now;
        Some(self.leases.chunks(self.batch).nth(block)?.to_vec())
    }

    /// Renewals that never catch up leave almost no time for registrations, and each registration makes that worse.
    fn check_pace(&self, ttl: Duration, now: Instant) -> Result<(), RequestError> {
        match self.behind_since {
            Some(since) if now - since >= ttl => Err(RequestError::Overloaded { instances: self.leases.len() }),
            _ => Ok(()),
        }
    }

    /// Returns the blocks, the one with the oldest renewal first.
    fn plan(&mut self) -> Plan {
        let mut blocks: Vec<_> = std::mem::take(&mut self.leases).chunks(self.batch).map(<[u64]>::to_vec).collect();
        let renewed_at = |place: usize| self.renewed_at.get(place).copied();
        let mut order: Vec<usize> = (0..blocks.len()).collect();
        // The last block may be incomplete. It is the most recent one.
        order.sort_by_key(|place| (renewed_at(*place).is_none(), renewed_at(*place)));
        let blocks = order.into_iter().map(|place| std::mem::take(&mut blocks[place])).collect();
        Plan { blocks, lapsed: Mutex::new(BTreeSet::new()) }
    }
}

/// Takes each block only when the session is ready for it, so that other sessions can take the next ones.
fn due_before_registration(ledger: &Mutex<Ledger>) -> impl Iterator<Item = Vec<u64>> {
    std::iter::from_fn(move || locked(ledger).take_due(Instant::now())).take(RENEWALS_PER_REGISTRATION_MAX)
}

/// The blocks in the order of their renewals, which repeats.
struct Plan {
    blocks: Vec<Vec<u64>>,
    lapsed: Mutex<BTreeSet<u64>>,
}

impl Plan {
    fn lapsed(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        locked(&self.lapsed)
    }
}

/// Renews leases. Returns the number of renewed leases, and the lapsed ones.
async fn renew(connection: &mut Connection, leases: Vec<u64>) -> Result<(u64, Vec<u64>), RequestError> {
    connection.send(&batch_call(leases)).await?;
    let answer = batch_answer(connection)?;
    Ok((answer.renewed, [answer.not_found, answer.superseded].concat()))
}

fn expired_error(count: usize) -> RequestError {
    RequestError::Unexpected { what: format!("{count} leases of a batch have expired") }
}

/// Registers one instance after another. Renews due leases first.
struct FillSession {
    connection: Connection,
    documents: Arc<Documents>,
    ledger: Arc<Mutex<Ledger>>,
    ttl: Duration,
}

impl Session for FillSession {
    type Error = RequestError;

    async fn operate(&mut self, number: u64) -> Result<Done, RequestError> {
        for leases in due_before_registration(&self.ledger) {
            let (_, lapsed) = renew(&mut self.connection, leases).await?;
            if !lapsed.is_empty() {
                return Err(expired_error(lapsed.len()));
            }
        }
        let started = Instant::now();
        locked(&self.ledger).check_pace(self.ttl, started)?;
        let lease = register(&mut self.connection, &self.documents, number).await?;
        locked(&self.ledger).add(lease, started);
        Ok(Done::items(1))
    }
}

/// Renews the next block.
struct Renew {
    plan: Arc<Plan>,
}

impl Operation for Renew {
    async fn operate(&mut self, connection: &mut Connection, number: u64) -> Result<u64, RequestError> {
        let block = (number % self.plan.blocks.len() as u64) as usize;
        let (renewed, lapsed) = renew(connection, self.plan.blocks[block].clone()).await?;
        if lapsed.is_empty() {
            return Ok(renewed);
        }
        let count = lapsed.len();
        self.plan.lapsed().extend(lapsed);
        Err(expired_error(count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_that_catch_up_are_no_overload() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut ledger = Ledger::new(1, 1, second);
        ledger.add(7, start);
        assert_eq!(ledger.take_due(start + second), Some(vec![7]));
        assert!(ledger.check_pace(3 * second, start + 3 * second).is_ok());
        assert!(ledger.check_pace(3 * second, start + 4 * second).is_err());
        assert_eq!(ledger.take_due(start + second), None);
        assert!(ledger.check_pace(3 * second, start + 4 * second).is_ok());
    }

    #[test]
    fn registration_does_not_wait_for_all_due_renewals() {
        let ledger = Mutex::new(Ledger::new(100, 1, Duration::ZERO));
        (0..100).for_each(|lease| locked(&ledger).add(lease, Instant::now()));
        for leases in [0..16, 16..32] {
            let renewed: Vec<_> = due_before_registration(&ledger).take(100).flatten().collect();
            assert_eq!(renewed, Vec::from_iter(leases));
        }
    }
}
