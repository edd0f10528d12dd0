//! A varied fleet that changes, with clients of every protocol: what does it cost, and does a live lease expire?
//!
//! The report's operations are the heartbeats of the fleet. If its instances share connections, they have long leases,
//! so the load stays the same if the generator or the cluster falls behind, and only the canaries can expire. With
//! their own connections, all can.
//!
//! Read in this order: `population`, `large_agents`, `client`, `members`, `agents`, `agent_client`, `tally`,
//! `canaries`, `questions`, `readers`.

mod agent_client;
mod agents;
mod canaries;
mod client;
mod large_agents;
mod members;
mod population;
mod questions;
mod readers;
mod tally;
mod thread;
mod tokens;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::dns::DnsServers;
use super::lookup::count_tagged;
use super::watch_idle::cpu_s;
use super::{Finished, Run, Work, locked, ms};
use crate::args::{Node, Window, parse_positive_duration, parse_rate};
use crate::engine::{self, Load, Meter, Span};
use crate::error::Error;
use crate::files::open_files_max;
use crate::http::Connection;
use crate::record::chain;
use crate::report::{Report, per, rounded};
use crate::setup::run_setup;
use crate::usage::{Processes, Watched};
use agents::Agents;
use canaries::{CANARIES_MAX, Canaries};
use client::Client;
use large_agents::LargeAgents;
use members::{Members, Write, Writer};
use population::{Kind, Population};
use readers::{DIRECTORY, QUERY_WAIT, Reader, Readers, WAITS};
use tokens::Tokens;

/// Connections for the fleet's heartbeats, and as many for its ordinary readers.
const SESSIONS: usize = 128;

/// The fleet's leases are this much longer than the load, which leaves time to register all instances.
const SPARE_TTL: Duration = Duration::from_secs(900);

/// Each way to wait for changes has one reader for so many instances, and one more for so many greedy readers.
const INSTANCES_PER_WAITING: u32 = 200;
const GREEDY_PER_WAITING: u32 = 20;

/// The callers of each medium or large agent.
const DIRECTORIES_PER_SERVICE: usize = 10;

/// So many replicas of these agents register at once. The set-up is not meant to overload the nodes.
const LARGE_SESSIONS: usize = 4;

/// An overloaded cluster must not delay the kill by not saying who its leader is.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Open files besides connections.
const SPARE_FILES: u32 = 64;

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    #[command(flatten)]
    window: Window,
    /// Number of instances, which are registered first
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    instances: u32,
    #[command(flatten)]
    large: LargeAgents,
    /// Give each instance its own connection and a short lease, and each service its own token if the given one can
    /// create tokens. An expiry is an error
    #[arg(long)]
    own_connections: bool,
    /// Time to live of these leases, in whole seconds. A heartbeat follows after each third. To see whether
    /// they expire, choose a --duration of at least twice this
    #[arg(long, default_value = "30s", value_parser = parse_positive_duration, requires = "own_connections")]
    ttl: Duration,
    /// Run these instances without readers and canaries
    #[arg(long, requires = "own_connections", conflicts_with_all = ["greedy", "canaries", "canary_ttl"])]
    agents_only: bool,
    /// Instances that are replaced per second [default: each instance once an hour]
    #[arg(long, value_name = "N", value_parser = parse_rate)]
    churn: Option<f64>,
    /// Share of the agents that report another load with each heartbeat
    #[arg(long, value_name = "PERCENT", default_value_t = 20, value_parser = clap::value_parser!(u8).range(..=100))]
    reporting: u8,
    /// Number of instances with short leases for each of the native API, Consul and Eureka. An expiry is an error
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=CANARIES_MAX))]
    canaries: u32,
    /// Time to live of these leases, in whole seconds
    #[arg(long, default_value = "10s", value_parser = parse_positive_duration)]
    canary_ttl: Duration,
    /// Number of further readers, which ask by every protocol without a pause. Some hundreds overload a cluster
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=10_000))]
    greedy: u32,
    /// Kill a follower by SIGKILL in the middle of the measurement. It must run on this machine, and stays down
    #[arg(long)]
    kill_follower: bool,
    /// Kill the leader in the same way
    #[arg(long, conflicts_with = "kill_follower")]
    kill_leader: bool,
    /// Only register the instances, and measure their memory
    #[arg(long, conflicts_with_all = ["greedy", "kill_follower", "kill_leader", "own_connections"])]
    memory_only: bool,
    #[command(flatten)]
    dns: DnsServers,
}

impl Work for Args {
    fn check(&self) -> Result<(), Error> {
        for (flag, ttl) in [("--canary-ttl", self.canary_ttl), ("--ttl", self.ttl)] {
            if ttl.subsec_nanos() != 0 {
                return Err(Error::Usage { what: format!("{flag}: must be whole seconds, as Eureka's leases are") });
            }
        }
        if self.large.instances() > self.instances as usize / 2 {
            let what = "--replicas: medium and large agents can be at most half of --instances".to_owned();
            return Err(Error::Usage { what });
        }
        let (needed, allowed) = (self.files_of_agents(), open_files_max());
        if self.own_connections && u64::from(needed) > allowed {
            let what = format!(
                "--own-connections: {} instances need {needed} open files, but this process may have {allowed}. Raise \
                 the hard limit (`ulimit -Hn`), or divide the instances among generators that each have another --seed",
                self.instances
            );
            return Err(Error::Usage { what });
        }
        Ok(())
    }

    async fn run(&self, run: &Run) -> Result<Finished, Error> {
        let mut tokens = Tokens::default();
        let (report, revoked) = (self.run_fleet(run, &mut tokens).await, tokens.revoke(run).await);
        let mut report = report?;
        if let Err(error) = revoked {
            report.add_error(chain(&error));
        }
        Ok(run.finish(report))
    }
}

impl Args {
    /// An agent that changes its node can have two connections for a moment, which this allows to half of them.
    fn files_of_agents(&self) -> u32 {
        let directories = self.large.sizes().len() * DIRECTORIES_PER_SERVICE;
        let others = (SESSIONS + directories) as u32 + 3 * self.canaries + 2 * self.greedy;
        self.instances * 3 / 2 + SPARE_FILES + if self.agents_only { 0 } else { others }
    }

    async fn run_fleet(&self, run: &Run, tokens: &mut Tokens) -> Result<Report, Error> {
        let voters = match (self.kill_leader, self.kill_follower) {
            (true, _) => voters(run, "--kill-leader").await?,
            (_, true) => voters(run, "--kill-follower").await?,
            _ => Vec::new(),
        };
        let lasting = self.window.warm_up + self.window.duration + SPARE_TTL;
        let populate =
            |prefix: String, ttl| Arc::new(Population::new(&prefix, self.instances, self.large, ttl, run.seed));
        let (population, agents) = if self.own_connections {
            // Several generators may start in the same millisecond.
            let population = populate(format!("fleet-{}-{}", run.name, run.seed), self.ttl);
            tokens.create(run, &population.services, lasting).await?;
            (population.clone(), Some(Agents::new(run, population, tokens.by_service.clone(), self.ttl)))
        } else {
            (populate(format!("fleet-{}", run.name), lasting), None)
        };
        let members = Arc::new(Members::new(population.clone(), self.reporting, agents));
        let meter = Meter::begin(&[], &run.processes);
        let filled = fill(run, &population, &members).await?;
        let report = if self.memory_only {
            run.report("fleet", json!({ "instances": self.instances }), &meter.end(&run.processes))
        } else if self.agents_only {
            self.measure(run, &members, None, &voters).await?
        } else {
            let readers = Arc::new(Readers::new(population, self.dns.clone()));
            reader(run, &readers, 0, false, Duration::ZERO).ask_each_once().await;
            let canaries = Canaries::start(run, self.canaries, self.canary_ttl).await?;
            canaries.measure(self.window.warm_up, self.window.duration);
            let report = self.measure(run, &members, Some(&readers), &voters).await?;
            canaries.finish(run, readers.add_to_report(report)).await?
        };
        Ok(report.with_extra(filled).with_extra(json!({ "tokens_created": tokens.by_service.len() })))
    }

    async fn measure(
        &self,
        run: &Run,
        members: &Arc<Members>,
        readers: Option<&Arc<Readers>>,
        voters: &[Watched],
    ) -> Result<Report, Error> {
        let Window { warm_up, duration } = self.window;
        let span = Span::Window { warm_up, duration };
        let load = |title, per_s| Load { title, kinds: &["request"], span, rate_per_s: Some(per_s) };
        let churn_per_s = self.churn.unwrap_or(f64::from(self.instances) / 3_600.0);
        let (heartbeats, churn) = (load("heartbeats", members.heartbeats_per_s()), load("churn", churn_per_s));
        let no_processes = Processes::default();
        let renewing = async {
            match &members.agents {
                Some(agents) => agents.measure(run, warm_up, duration).await,
                None => {
                    engine::run(&heartbeats, writers(run, members, Write::Heartbeat, SESSIONS), &run.processes)
                        .await
                        .0
                }
            }
        };
        let reading = async {
            let readers = readers?;
            let ordinary = (0..SESSIONS).map(|place| reader(run, readers, place, false, Duration::ZERO)).collect();
            let (read, _) =
                engine::run::<Reader>(&load("reads", readers.questions_per_s()), ordinary, &no_processes).await;
            Some(per(read.kinds[0].items as f64, read.seconds))
        };
        let endless = async {
            let mut running = readers.map(|readers| self.start_endless_readers(run, readers)).unwrap_or_default();
            sleep(warm_up + duration).await;
            running.shutdown().await;
        };
        let (mut measured, (replaced, _), reads_per_s, (), killed) = tokio::join!(
            renewing,
            engine::run(&churn, writers(run, members, Write::Replace, SESSIONS / 8), &no_processes),
            reading,
            endless,
            kill(run, voters, self.kill_leader, warm_up + duration / 2),
        );
        let (restarted, mut of_agents) = (run.processes.successors(), json!({}));
        if let Some(agents) = &members.agents {
            let leave =
                Load { title: "deregister", span: Span::Count(self.instances.into()), rate_per_s: None, ..churn };
            let (left, _) =
                engine::run(&leave, writers(run, members, Write::Deregister, SESSIONS / 2), &no_processes).await;
            let tally = locked(&agents.tally);
            (measured, of_agents) = (tally.complete(measured), tally.to_json());
            measured.errors += left.errors;
            measured.error_examples.extend(left.error_examples);
        }
        let own = json!({
            "warm_up_ms": ms(warm_up), "duration_ms": ms(duration), "instances": self.instances,
            "heartbeats_per_s": rounded(members.heartbeats_per_s(), 1), "churn_per_s": rounded(churn_per_s, 2),
            "reporting_percent": self.reporting, "canary_ttl_ms": ms(self.canary_ttl), "greedy": self.greedy,
            "dns": self.dns.addresses, "latency_from": "planned begin",
            "own_connections": self.own_connections, "ttl_ms": self.own_connections.then(|| ms(self.ttl)),
            "medium_agents": self.large.medium_agents, "large_agents": self.large.large_agents,
            "replicas": self.large.replicas,
            "agents_only": self.agents_only, "tls": run.target.endpoints[0].tls.is_some(),
        });
        let mut report = run.report("fleet", own, &measured).with_extra(json!({
            "replaced": replaced.kinds[0].items,
            "loads_reported": members.loads_reported.load(Ordering::Relaxed),
            "writes_repeated": members.unavailable.load(Ordering::Relaxed),
            "ordinary_reads_per_s": reads_per_s,
            "killed_address": killed?,
            "restarted_nodes": restarted,
            "server_busy_cores": cpu_s(&measured).map(|cpu_s| rounded(cpu_s / measured.seconds, 2)),
            "generator_busy_cores": rounded(measured.client_cpu_s / measured.seconds, 2),
        }));
        report.errors += replaced.errors;
        report.error_examples.extend(replaced.error_examples);
        Ok(report.with_extra(of_agents))
    }

    /// Starts the readers that wait for changes, and the greedy ones.
    fn start_endless_readers(&self, run: &Run, readers: &Arc<Readers>) -> JoinSet<()> {
        let mut running = JoinSet::new();
        let ordinary = self.instances.div_ceil(INSTANCES_PER_WAITING);
        for wait in WAITS {
            for number in 0..ordinary + self.greedy / GREEDY_PER_WAITING {
                let reader = reader(run, readers, SESSIONS + running.len(), number >= ordinary, QUERY_WAIT);
                running.spawn(reader.wait_forever(wait));
            }
        }
        for service in readers.population.services.iter().filter(|service| service.kind == Kind::LargeMcp) {
            for _ in 0..DIRECTORIES_PER_SERVICE {
                let reader = reader(run, readers, SESSIONS + running.len(), false, QUERY_WAIT);
                running.spawn(reader.follow_forever(DIRECTORY, service.name.clone()));
            }
        }
        for _ in 0..self.greedy {
            running.spawn(reader(run, readers, SESSIONS + running.len(), true, Duration::ZERO).ask_forever());
        }
        running
    }
}

/// `wait` is added to the timeout of its requests.
fn reader(run: &Run, readers: &Arc<Readers>, place: usize, greedy: bool, wait: Duration) -> Reader {
    let client = Client::new(&run.target.endpoints, place, run.target.timeout + wait);
    Reader { readers: readers.clone(), client, random: run.random(place), greedy }
}

fn writers(run: &Run, members: &Arc<Members>, write: Write, count: usize) -> Vec<Writer> {
    let writer = |place| {
        let client = Client::new(&run.target.endpoints, place, run.target.timeout);
        Writer { write, members: members.clone(), client, random: run.random(place) }
    };
    (0..count).map(writer).collect()
}

/// Registers the fleet, and describes it. Its first third also fills the nodes' buffers, so only the rest counts for
/// the memory of an instance, without the medium and large agents.
async fn fill(run: &Run, population: &Population, members: &Arc<Members>) -> Result<Value, Error> {
    let register = async |slots: std::ops::Range<usize>, sessions| {
        let write = Write::Register { first_slot: slots.start };
        run_setup(writers(run, members, write, sessions), slots.len() as u64).await?;
        for node in &run.target.endpoints {
            // After a linearizable read, a node has all registrations.
            let read = count_tagged(&mut Connection::new(node.clone(), run.target.timeout), &run.name).await;
            read.map_err(|source| Error::Request { action: "wait until every node has the fleet", source })?;
        }
        Ok::<_, Error>(run.processes.rss_bytes())
    };
    let counted = population.large_slots.start / 3..population.large_slots.start;
    let before = register(0..counted.start, SESSIONS / 2).await?;
    let after = register(counted.clone(), SESSIONS / 2).await?;
    if !population.large_slots.is_empty() {
        register(population.large_slots.clone(), LARGE_SESSIONS).await?;
    }
    let growth =
        before.into_iter().zip(after).filter_map(|(before, after)| Some(after?.saturating_sub(before?))).max();
    let documents_bytes: usize = counted.clone().map(|slot| population.first_of(slot).document_bytes()).sum();
    let sizes = population.sizes();
    Ok(json!({
        "services": { "count": sizes.len(), "instances_min": sizes.iter().min(), "instances_max": sizes.iter().max() },
        "memory": {
            "instance_bytes": growth.map(|bytes| bytes / counted.len() as u64),
            "document_bytes": documents_bytes / counted.len(),
        },
    }))
}

/// The processes of the voters, the leader last.
async fn voters(run: &Run, flag: &str) -> Result<Vec<Watched>, Error> {
    let mut nodes = run.target.nodes(Node::Followers).await.unwrap_or_default();
    if nodes.len() < 2 || run.target.endpoints.len() < 2 {
        let what = format!("{flag}: needs a leader and two followers, and the endpoints of at least two nodes");
        return Err(Error::Usage { what });
    }
    // A cluster elsewhere may advertise the same loopback addresses as one on this machine.
    if run.target.endpoints.iter().any(|node| !node.address.ip().is_loopback()) {
        return Err(Error::Usage { what: format!("{flag}: every endpoint must be a loopback address") });
    }
    nodes.push(run.target.first(Node::Leader).await?);
    let process = nodes.iter().map(|node| {
        let label = node.authority.clone();
        match run.processes.pid_of(&label).filter(|_| node.address.ip().is_loopback()) {
            Some(pid) => Ok(Watched { label, pid }),
            None => Err(Error::NoProcess { label }),
        }
    });
    process.collect()
}

/// Kills the voter that is the leader then, or one that is not, and returns its address.
async fn kill(run: &Run, voters: &[Watched], the_leader: bool, after: Duration) -> Result<Option<String>, Error> {
    let Some(first_leader) = voters.last() else { return Ok(None) };
    sleep(after).await;
    let leader = match timeout(STATUS_TIMEOUT, run.target.leader()).await {
        Ok(Ok(Some((_, address)))) => address,
        // With a guess, the report could pass off the loss of a follower as that of the leader.
        _ if the_leader => {
            let what = "--kill-leader: the cluster has no leader to kill".to_owned();
            run.target.leader().await?.ok_or(Error::Usage { what })?.1
        }
        _ => first_leader.label.clone(),
    };
    let chosen = voters.iter().find(|voter| (voter.label == leader) == the_leader);
    let Watched { label, pid } = chosen.ok_or(Error::NoProcess { label: leader })?.clone();
    match Pid::from_raw(pid).map(|process| kill_process(process, Signal::KILL)) {
        Some(Ok(())) => Ok(Some(label)),
        Some(Err(source)) => Err(Error::Signal { label, pid, source: source.into() }),
        None => Err(Error::NoProcess { label }),
    }
}
