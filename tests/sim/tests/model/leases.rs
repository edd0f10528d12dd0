//! One instance with two holders, and two nodes that may both believe to lead.
//!
//! Within its bounds, the model tries everything. A leader may pause for any time and continue, or be deposed without
//! knowing it. An election may keep or drop uncommitted entries. Renewals may arrive late, at either node. A second
//! holder may replace the first, which continues to renew.
//!
//! The product provides the clocks, their start, and the proposal and application of expiries.

use std::io::Write as _;
use std::time::Duration;

use rollcall_registry::{
    ClusterTime, Command, Condition, InstanceId, LeaseId, LeaseSet, Options, Outcome, Proposal, Registration,
    ServiceName, State, TenantId, Term, WallTime,
};
use rollcall_replica::logic::{ClockOptions, LeadershipClock, ReceivedClock, expire_request};
use stateright::{Checker, HasDiscoveries, Model, Property};
use tokio::time::Instant;

/// The unit of time: how long a leader may be silent without being deposed.
const UNIT_MS: u64 = 400;
/// In units.
const GRACE: u64 = 2;
const TTL: u64 = 2;

#[derive(Clone, Copy, Debug)]
struct Bounds {
    time: u64,
    elections: u64,
    renewals: usize,
    events: usize,
}

const BOUNDS: Bounds = Bounds { time: 4, elections: 1, renewals: 1, events: 9 };

/// With `ROLLCALL_SIM_MODEL=long`. Takes some minutes.
const BOUNDS_LONG: Bounds = Bounds { time: 5, elections: 1, renewals: 1, events: 12 };

fn bounds() -> Bounds {
    if std::env::var_os("ROLLCALL_SIM_MODEL").is_some_and(|form| form == "long") { BOUNDS_LONG } else { BOUNDS }
}

#[derive(Clone, Copy, Debug)]
struct Policy {
    step_cap: bool,
    /// An expiry checks each lease again when it is applied.
    recheck: bool,
    /// An old lease of the instance cannot renew it.
    incarnation: bool,
}

const COMPLETE: Policy = Policy { step_cap: true, recheck: true, incarnation: true };

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum ItemKind {
    Blank,
    /// A registration by a holder, each with different content.
    Register {
        holder: u64,
    },
    /// A renewal by a holder, with the lease that it got.
    Renew {
        holder: u64,
        sent_at: u64,
    },
    /// `led_for` is how long the leader had led without interruption when it proposed the expiry.
    Expire {
        up_to: u64,
        led_for: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct LogItem {
    term: u64,
    stamp: u64,
    created_at: u64,
    kind: ItemKind,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    /// The term in which it believes to lead. 0 for a follower.
    term: u64,
    leadership_clock: LeadershipClock<u64>,
    received_clock: Option<ReceivedClock<u64>>,
    tail: Vec<LogItem>,
    /// How many committed items it has applied.
    applied: usize,
    acked_at: Option<u64>,
    /// When it last read its clock, and since when it has done so without interruption.
    looked_at: u64,
    leads_since: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Sent {
    Register { holder: u64 },
    Renew { holder: u64, sent_at: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    time: u64,
    term: u64,
    /// The node that the majority follows.
    leader: usize,
    nodes: [Node; 2],
    committed: Vec<LogItem>,
    sent: Vec<Sent>,
    renewals: usize,
    holders: u64,
    verdict: Verdict,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Verdict {
    /// A lease expired before its TTL had passed since its last effective renewal was sent.
    early: bool,
    /// A lease expired before the leader had led for the grace period.
    too_soon: bool,
    /// The holder of an old lease could renew it.
    superseded_renewed: bool,
    lapsed: bool,
    superseded_refused: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Pass,
    Elect {
        node: usize,
        keeps_tail: bool,
    },
    /// A node that believes to lead reads its clock and proposes an expiry if one is due.
    Look(usize),
    Commit,
    /// The leader reports its clock to the other node with an append.
    Tell,
    Renew {
        holder: u64,
    },
    Replace,
    Receive {
        node: usize,
        sent: usize,
    },
}

struct Leases {
    policy: Policy,
    bounds: Bounds,
    epoch: Instant,
}

fn tenant() -> TenantId {
    TenantId::parse("t").unwrap()
}

fn id() -> InstanceId {
    InstanceId::parse("i").unwrap()
}

impl Leases {
    fn new(policy: Policy) -> Self {
        Self { policy, bounds: bounds(), epoch: Instant::now() + Duration::from_secs(1_000) }
    }

    fn instant(&self, time: u64) -> Instant {
        self.epoch + Duration::from_millis(time * UNIT_MS)
    }

    fn clock_options(&self) -> ClockOptions {
        let step_max = if self.policy.step_cap { UNIT_MS } else { UNIT_MS * 100 };
        ClockOptions { step_max: Duration::from_millis(step_max), grace: Duration::from_millis(GRACE * UNIT_MS) }
    }

    fn command(&self, item: &LogItem, leases: &[Option<LeaseId>]) -> Option<Command> {
        Some(match item.kind {
            ItemKind::Blank => return None,
            ItemKind::Register { holder } => {
                let url = format!("http://{holder}");
                let name = ServiceName::parse("web").unwrap();
                let ttl_ms = u32::try_from(TTL * UNIT_MS).unwrap();
                let registration = Registration::new(id(), name, &url, ttl_ms).pack();
                Command::register(tenant(), registration, Condition::None)
            }
            ItemKind::Renew { holder, .. } if self.policy.incarnation => {
                let leases = leases[holder as usize].into_iter().collect();
                Command::Renew { tenant: tenant(), leases: LeaseSet::new(leases), by: None }
            }
            ItemKind::Renew { .. } => {
                Command::Heartbeat { tenant: tenant(), id: id(), lease: None, status: None, metadata: None, by: None }
            }
            ItemKind::Expire { up_to, .. } if self.policy.recheck => {
                Command::Expire { term: Term(item.term), up_to: ClusterTime(up_to), limit: 10 }
            }
            ItemKind::Expire { .. } => Command::deregister(tenant(), id(), None, Condition::None),
        })
    }

    /// Applies a log, and checks it with a simple record: the current holder, and when its last effective request was
    /// sent.
    fn replay(&self, log: &[LogItem]) -> (State, Verdict) {
        let mut state = State::for_test(Options::default());
        let mut verdict = Verdict::default();
        let mut leases = vec![None; 3];
        // The current holder, and when its last effective registration or renewal was sent.
        let mut holder_since: Option<(u64, u64)> = None;
        for item in log {
            let Some(command) = self.command(item, &leases) else { continue };
            let is_known = !matches!(&command, Command::Renew { leases, .. } if leases.as_slice().is_empty());
            let proposal = Proposal {
                stamp: ClusterTime(item.stamp),
                wall: WallTime(0),
                commands: vec![command],
                once: Vec::new(),
            };
            let was_there = !state.is_empty();
            let outcomes = state.apply(Term(item.term), &proposal);
            let took_effect = match &outcomes[0] {
                Outcome::Renewed { not_found, superseded } => {
                    is_known && not_found.as_slice().is_empty() && superseded.as_slice().is_empty()
                }
                Outcome::Refused(_) => false,
                _ => true,
            };
            match item.kind {
                ItemKind::Register { holder } => {
                    if let Outcome::Registered(registered) = &outcomes[0] {
                        leases[holder as usize] = Some(registered.lease);
                        holder_since = Some((holder, item.created_at));
                    }
                }
                ItemKind::Renew { holder, sent_at } => match holder_since {
                    Some((by, last)) if by == holder && took_effect => holder_since = Some((by, last.max(sent_at))),
                    _ if took_effect => verdict.superseded_renewed = true,
                    _ => verdict.superseded_refused |= is_known,
                },
                ItemKind::Expire { led_for, .. } if was_there && state.is_empty() => {
                    verdict.lapsed = true;
                    verdict.too_soon |= led_for < GRACE;
                    verdict.early |= holder_since.take().is_some_and(|(_, last)| item.created_at < last + TTL);
                }
                ItemKind::Expire { .. } | ItemKind::Blank => {}
            }
        }
        (state, verdict)
    }

    /// Reads a node's clock as the product does.
    fn look(&self, world: &mut World, node: usize) -> Option<(u64, Option<ClusterTime>)> {
        let (now, leads) = (world.time, world.leader == node);
        let state = self.replay(&world.committed[..world.nodes[node].applied]).0;
        let applied_by = world.nodes[node].applied.checked_sub(1).map(|last| world.committed[last].term);
        let (options, at) = (self.clock_options(), self.instant(now));
        let Node { term, leadership_clock, received_clock, acked_at, looked_at, leads_since, .. } =
            &mut world.nodes[node];
        if !leadership_clock.is_for(*term) {
            if !leadership_clock.begin(*term, applied_by, options, state.now(), *received_clock, at) {
                return None;
            }
            (*looked_at, *leads_since) = (now, now);
        }
        if leads {
            *acked_at = Some(now);
        }
        if now - *looked_at > 1 {
            *leads_since = now;
        }
        // Longer times count as the grace period, so that fewer states differ.
        *leads_since = (*leads_since).max(now.saturating_sub(GRACE));
        *looked_at = now;
        let acked_at = acked_at.map(|acked| self.instant(acked));
        leadership_clock.read(at, acked_at).map(|(clock, up_to)| (clock.0, up_to))
    }
}

impl Model for Leases {
    type State = World;
    type Action = Action;

    /// One holder is registered, and the leader of the first term leads.
    fn init_states(&self) -> Vec<World> {
        let item = |kind| LogItem { term: 1, stamp: 0, created_at: 0, kind };
        let committed = vec![item(ItemKind::Blank), item(ItemKind::Register { holder: 0 })];
        let leader = Node { term: 1, applied: 2, acked_at: Some(0), ..Node::default() };
        vec![World {
            time: 0,
            term: 1,
            leader: 0,
            nodes: [leader, Node::default()],
            committed,
            sent: Vec::new(),
            renewals: 0,
            holders: 1,
            verdict: Verdict::default(),
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.time < self.bounds.time {
            actions.push(Action::Pass);
        }
        if world.term <= self.bounds.elections {
            for node in 0..2 {
                let tail = !world.nodes[world.leader].tail.is_empty();
                actions.push(Action::Elect { node, keeps_tail: false });
                if tail {
                    actions.push(Action::Elect { node, keeps_tail: true });
                }
            }
        }
        for node in (0..2).filter(|node| world.nodes[*node].term > 0) {
            actions.push(Action::Look(node));
            actions.extend((0..world.sent.len()).map(|sent| Action::Receive { node, sent }));
        }
        if !world.nodes[world.leader].tail.is_empty() {
            actions.push(Action::Commit);
        }
        actions.push(Action::Tell);
        if world.renewals < self.bounds.renewals {
            actions.extend((0..world.holders).map(|holder| Action::Renew { holder }));
        }
        if world.holders < 2 {
            actions.push(Action::Replace);
        }
    }

    fn next_state(&self, last: &World, action: Action) -> Option<World> {
        let mut world = last.clone();
        match action {
            Action::Pass => {
                world.time += 1;
                let long_ago = world.time.saturating_sub(3);
                for node in &mut world.nodes {
                    node.acked_at = node.acked_at.map(|acked| acked.max(long_ago));
                    node.looked_at = if node.term > 0 { node.looked_at.max(long_ago) } else { 0 };
                }
            }
            Action::Elect { node, keeps_tail } => {
                let tail = std::mem::take(&mut world.nodes[world.leader].tail);
                if node != world.leader {
                    // The old leader does not know about the election, and keeps its uncommitted items.
                    world.nodes[world.leader].tail.clone_from(&tail);
                }
                world.term += 1;
                world.leader = node;
                let known = world.committed.len();
                let node = &mut world.nodes[node];
                (node.term, node.applied, node.acked_at) = (world.term, known, None);
                node.leadership_clock.end();
                node.tail = if keeps_tail { tail } else { Vec::new() };
                node.tail.push(LogItem { term: world.term, stamp: 0, created_at: 0, kind: ItemKind::Blank });
            }
            Action::Look(node) => {
                let lead = self.look(&mut world, node);
                if let Some((clock, Some(up_to))) = lead {
                    let (term, created_at) = (world.nodes[node].term, world.time);
                    let mut state = self.replay(&world.committed[..world.nodes[node].applied]).0;
                    let written = state.now();
                    let request = expire_request(Term(term), up_to, 1, written, |by| state.next_due_by(by));
                    let led_for = created_at - world.nodes[node].leads_since;
                    let tail = &mut world.nodes[node].tail;
                    let pending = tail.iter().any(|item| matches!(item.kind, ItemKind::Expire { .. }));
                    if request.is_some() && !pending {
                        let kind = ItemKind::Expire { up_to: up_to.0, led_for };
                        tail.push(LogItem { term, stamp: clock, created_at, kind });
                    }
                }
            }
            Action::Commit => {
                let tail = std::mem::take(&mut world.nodes[world.leader].tail);
                world.committed.extend(tail);
                world.nodes[world.leader].applied = world.committed.len();
                world.verdict = self.replay(&world.committed).1;
            }
            Action::Tell => {
                let leader = world.leader;
                let clock = self.look(&mut world, leader).map(|(clock, _)| ClusterTime(clock));
                let (term, at) = (world.term, self.epoch);
                let other = &mut world.nodes[1 - world.leader];
                // A node that accepts an append follows its sender. The time of the report does not matter.
                let received_clock = ReceivedClock::after_append(other.received_clock, term, clock, at);
                *other = Node { received_clock, ..Node::default() };
            }
            Action::Renew { holder } => {
                world.renewals += 1;
                world.sent.push(Sent::Renew { holder, sent_at: world.time });
                world.sent.sort();
            }
            Action::Replace => {
                world.sent.push(Sent::Register { holder: world.holders });
                world.holders += 1;
                world.sent.sort();
            }
            Action::Receive { node, sent } => {
                let (clock, _) = self.look(&mut world, node)?;
                let kind = match world.sent.remove(sent) {
                    Sent::Register { holder } => ItemKind::Register { holder },
                    Sent::Renew { holder, sent_at } => ItemKind::Renew { holder, sent_at },
                };
                // For a renewal, only the time of sending matters.
                let created_at = if matches!(kind, ItemKind::Register { .. }) { world.time } else { 0 };
                let term = world.nodes[node].term;
                world.nodes[node].tail.push(LogItem { term, stamp: clock, created_at, kind });
            }
        }
        (world != *last).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("P3 no early expiry", |_, world: &World| !world.verdict.early),
            Property::always("P5 no expiry after an absence of the leader", |_, world: &World| {
                !world.verdict.too_soon
            }),
            Property::always("P7 no renewal by a superseded holder", |_, world: &World| {
                !world.verdict.superseded_renewed
            }),
            Property::sometimes("a lease lapses", |_, world: &World| world.verdict.lapsed),
            Property::sometimes("a superseded holder is refused", |_, world: &World| {
                world.verdict.superseded_refused
            }),
        ]
    }
}

fn found(policy: Policy) -> Vec<&'static str> {
    let broken = HasDiscoveries::AnyFailures;
    let checker = Leases::new(policy).checker().finish_when(broken).spawn_bfs().join();
    let promises = checker.discoveries().into_keys().filter(|name| name.starts_with('P'));
    promises.collect()
}

#[test]
fn p3_p5_p7_hold_in_every_order_of_events() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let checker =
        Leases::new(COMPLETE).checker().threads(threads).target_max_depth(bounds().events).spawn_bfs().join();
    // Reports the shortest way to a violation.
    checker.assert_properties();
    let seen = checker.unique_state_count();
    writeln!(std::io::stderr(), "{seen} states").expect("stderr is open");
    assert!(seen > 10_000, "only {seen} states were seen");
}

#[test]
fn model_finds_an_uncapped_clock_step() {
    let found = found(Policy { step_cap: false, ..COMPLETE });
    assert!(found.contains(&"P5 no expiry after an absence of the leader"), "{found:?}");
}

#[test]
fn model_finds_an_unchecked_expiry() {
    let found = found(Policy { recheck: false, ..COMPLETE });
    assert!(found.contains(&"P3 no early expiry"), "{found:?}");
}

#[test]
fn model_finds_a_renewal_by_an_old_lease() {
    let found = found(Policy { incarnation: false, ..COMPLETE });
    assert!(found.contains(&"P7 no renewal by a superseded holder"), "{found:?}");
}
