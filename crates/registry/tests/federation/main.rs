//! Federation between two clusters over a network that loses, repeats and delays messages. Meanwhile leaders change,
//! either cluster is restored from a checkpoint, and the receiver adds the sender again.
//!
//! Once the network works again, the receiver must have exactly the shared instances. It must never have had any
//! other.

mod checkpoint;
mod follower;
mod pages;
mod resync;

use std::collections::BTreeMap;

use follower::Follower;
use rollcall_registry::federation::sender::{Batch, Next, OutgoingMessage, Sender, batch_after};
use rollcall_registry::federation::{FOREIGN_MESSAGES_MAX, SWEEP_MAX};
use rollcall_registry::state::MemoryCheckpoint;
use rollcall_registry::{
    ClusterKey, ClusterTime, Command, Condition, Direction, Epoch, FederationCommand, FederationOutcome,
    FederationRefusal, Filter, ForeignBatch, ForeignChange, ForeignMessage, HistoryLimits, InstanceId, MessageResult,
    Metadata, MetadataValue, Offered, Options, Outcome, Peer, PeerName, PeerTerms, Proposal, Query, Ranking,
    Received, ReceivedInstance, Refusal, Registration, Revision, ServiceName, Sort, State, Status, TenantId,
    TenantPair, Term, Trust, Visibility, WallTime,
};

const SEEDS: std::ops::Range<u64> = 0..60;
const STEPS: usize = 250;

/// SplitMix64. Its state is one number, so a seed reproduces a run.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (z ^ (z >> 31)) % bound
    }

    fn once_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }
}

fn tenant(name: &str) -> TenantId {
    TenantId::parse(name).expect("valid input")
}

fn name(text: &str) -> PeerName {
    PeerName::parse(text).expect("valid input")
}

fn terms(peer: &str, direction: Direction, pairs: &[(&str, &str)]) -> PeerTerms {
    PeerTerms {
        name: name(peer),
        key: ClusterKey([7; 32]),
        urls: ["http://peer:1".into()].into(),
        ca: None,
        direction,
        tenants: pairs.iter().map(|(l, r)| TenantPair { local: tenant(l), remote: tenant(r) }).collect(),
        offered: Offered::Public,
        selector: "!secret".parse().expect("valid input"),
        trust: Trust::try_from(700).expect("valid input"),
        priority: 0,
    }
}

/// A cluster without consensus.
struct Cluster {
    state: State,
    now: ClusterTime,
    kept: MemoryCheckpoint,
}

impl Cluster {
    fn new(history: usize) -> Self {
        let history = HistoryLimits { changes_max: history, bytes_max: usize::MAX };
        let state = State::for_test(Options { seed: 1, history, keys: &[] });
        Self { state, now: ClusterTime(1), kept: MemoryCheckpoint::default() }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let wall = WallTime(self.now.0);
        let proposal = Proposal { stamp: self.now, wall, commands: vec![command], once: Vec::new() };
        let outcome = self.state.apply(Term(1), &proposal).remove(0);
        self.state.assert_consistent();
        outcome
    }

    fn federation(&mut self, command: FederationCommand) -> Result<FederationOutcome, Refusal> {
        match self.apply(Command::Federation(command)) {
            Outcome::Federation(outcome) => Ok(*outcome),
            Outcome::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn peer(&self, peer: &str) -> Peer {
        self.state.peer(&name(peer)).expect("valid input").clone()
    }

    fn register(&mut self, of: &str, id: &str, url: &str, visibility: Visibility, secret: bool) {
        let label = secret.then_some(("secret", MetadataValue::Text("yes")));
        let registration = Registration {
            visibility,
            metadata: Metadata::new(label),
            ..Registration::new(
                InstanceId::parse(id).expect("valid input"),
                ServiceName::parse("web").expect("valid input"),
                url,
                1 << 30,
            )
        };
        let (tenant, registration, condition) = (tenant(of), registration.pack(), Condition::None);
        self.apply(Command::register(tenant, registration, condition));
    }

    /// Encodes the messages as the server would, and applies them.
    fn receive(&mut self, batch: &Batch, told_at: u64) -> Result<(Vec<MessageResult>, Received), Refusal> {
        let messages = batch.messages.iter().map(|message| match message.clone() {
            OutgoingMessage::Put { after, revision, instance, .. } => {
                let (tenant, change) = (instance.tenant.clone(), ForeignChange::Put(told(&instance)));
                ForeignMessage::Change { after, revision, tenant, change }
            }
            OutgoingMessage::Remove { after, revision, tenant, id } => {
                ForeignMessage::Change { after, revision, tenant, change: ForeignChange::Remove(id) }
            }
            OutgoingMessage::Begin { at } => ForeignMessage::Begin { at },
            OutgoingMessage::Entry { at, number, instance } => {
                let tenant = instance.tenant.clone();
                ForeignMessage::Entry { at, number, tenant, told: Ok(told(&instance)) }
            }
            OutgoingMessage::End { at, count } => ForeignMessage::End { at, count },
            OutgoingMessage::Bookmark { after, at } => ForeignMessage::Bookmark { after, at },
        });
        let batch = ForeignBatch {
            peer: name("a"),
            key: ClusterKey([7; 32]),
            stream: batch.stream,
            told_at: WallTime(told_at),
            ttl_ms: 3_600_000,
            messages: messages.collect(),
        };
        match self.federation(FederationCommand::Receive(batch))? {
            FederationOutcome::Received { results, received } => Ok((results, received)),
            other => panic!("{other:?}"),
        }
    }

    fn sweep(&mut self) {
        for _ in 0..1_000 {
            match self.federation(FederationCommand::Sweep { limit: 3 }) {
                Ok(FederationOutcome::Swept { more: true }) => {}
                Ok(FederationOutcome::Swept { more: false }) => return,
                other => panic!("{other:?}"),
            }
        }
        panic!("a sweep does not end");
    }

    /// The copies that queries show for a tenant, with URL and status.
    fn foreign(&self, of: &str) -> BTreeMap<String, (String, Status)> {
        let filter = Filter { statuses: Status::ALL.to_vec(), ..Filter::default() };
        let query = Query {
            tenant: tenant(of),
            filter,
            sort: Sort::Id,
            ranking: Ranking::default(),
            after: None,
            limit: 1_000,
        };
        let found = self.state.query_federated(&query, None).expect("valid input");
        let views = found.page.found.iter().zip(&found.origins).filter(|(_, origin)| origin.is_some());
        let shown = views.map(|(view, _)| {
            let registration = view.instance.registration();
            (registration.id.to_owned(), (registration.url.to_owned(), view.instance.status()))
        });
        shown.collect()
    }
}

fn told(instance: &rollcall_registry::Instance) -> ReceivedInstance {
    ReceivedInstance {
        registration: instance.registration.clone(),
        status: instance.status(),
        revision: instance.revision,
        registered_at: instance.registered_at,
    }
}

/// The receiver would refuse other instances, but the sender must not send them at all.
fn assert_is_shared(message: &OutgoingMessage) {
    match message {
        OutgoingMessage::Put { instance, .. } | OutgoingMessage::Entry { instance, .. } => {
            let registration = instance.registration();
            assert!(PAIRS.iter().any(|(local, _)| tenant(local) == instance.tenant), "{}", instance.tenant);
            assert_eq!(registration.visibility, Visibility::Public);
            assert!(registration.metadata.get("secret").is_none());
        }
        OutgoingMessage::Remove { tenant: of, .. } => {
            assert!(PAIRS.iter().any(|(local, _)| tenant(local) == *of), "{of}")
        }
        OutgoingMessage::Begin { .. } | OutgoingMessage::End { .. } | OutgoingMessage::Bookmark { .. } => {}
    }
}

const PAIRS: [(&str, &str); 2] = [("red", "rouge"), ("blue", "bleu")];

struct World {
    random: Random,
    origin: Cluster,
    receiver: Cluster,
    sender: Sender,
    told_at: u64,
    /// All batches that were sent. An attacker may repeat any of them.
    recorded: Vec<(Batch, u64)>,
    /// Follows the receiver's changes.
    follower: Follower,
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut random, mut receiver) = (Random(seed), Cluster::new(1 << 20));
        // With a short history, the sender sometimes needs a resync.
        let mut origin = Cluster::new(random.pick(&[4, 30, 1_000]));
        origin
            .federation(FederationCommand::Add(Box::new(terms("b", Direction::Send, &PAIRS))))
            .expect("valid input");
        let mapped = PAIRS.map(|(local, remote)| (remote, local));
        receiver
            .federation(FederationCommand::Add(Box::new(terms("a", Direction::Receive, &mapped))))
            .expect("valid input");
        let (sender, follower) = (Sender::default(), Follower::default());
        Self { random, origin, receiver, sender, told_at: 1, recorded: Vec::new(), follower }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.origin.now.0 += 10;
            self.receiver.now.0 += 10;
            match self.random.below(40) {
                0..=15 => self.change(),
                16..=30 => drop(self.send()),
                31 => self.repeat(),
                // The leader changes.
                32 => self.sender = Sender::default(),
                33 => self.receiver.checkpoint(),
                34 => self.origin.checkpoint(),
                35 if self.random.once_in(4) => self.restore_receiver(),
                36 if self.random.once_in(4) => self.restore_origin(),
                37 if self.random.once_in(4) => self.add_peer_again(),
                38 => drop(self.receiver.federation(FederationCommand::Sweep { limit: 1 })),
                39 => self.ask(),
                _ => {}
            }
            self.assert_no_other_tenant();
            self.follower.follow(&self.receiver.state);
        }
        self.converge();
        self.follower.follow(&self.receiver.state);
        for (local, remote) in PAIRS {
            assert_eq!(self.receiver.foreign(remote), self.offered(local), "tenant {local}");
        }
    }

    fn change(&mut self) {
        let of = self.random.pick(&["red", "blue", "green"]);
        let id = self.random.pick(&["a", "b", "c", "d", "e", "f"]);
        if self.random.once_in(3) {
            let (tenant, id) = (tenant(of), InstanceId::parse(id).expect("valid input"));
            let command = match self.random.once_in(2) {
                true => Command::deregister(tenant, id, None, Condition::None),
                false => {
                    let status = Some(self.random.pick(Status::ALL));
                    Command::Heartbeat { tenant, id, lease: None, status, metadata: None, by: None }
                }
            };
            self.origin.apply(command);
            return;
        }
        let url = self.random.pick(&["http://1", "http://2", "http://3"]);
        let visibility = self.random.pick(&[Visibility::Public, Visibility::Public, Visibility::Private]);
        let secret = self.random.once_in(5);
        self.origin.register(of, id, url, visibility, secret);
    }

    /// Sends one batch. Returns false if there was nothing to send.
    fn send(&mut self) -> bool {
        let peer = self.origin.peer("b");
        let is_due = self.random.once_in(3);
        let batch = match self.sender.next(&self.origin.state, &peer, is_due) {
            Next::Send(batch) => batch,
            Next::More => return true,
            Next::Idle => return false,
        };
        assert!(batch.messages.len() <= FOREIGN_MESSAGES_MAX);
        batch.messages.iter().for_each(assert_is_shared);
        self.told_at += 1;
        self.recorded.push((Batch::clone(&batch), self.told_at));
        // The request is lost, or the receiver accepts only its beginning.
        if self.random.once_in(5) {
            return true;
        }
        let mut arrived = Batch::clone(&batch);
        if self.random.once_in(5) {
            arrived.messages.truncate(self.random.below(arrived.messages.len() as u64 + 1) as usize);
        }
        let (_, received) = self.receiver.receive(&arrived, self.told_at).expect("valid input");
        // The answer is lost.
        if !self.random.once_in(5) {
            self.sender.on_answer(&self.origin.state, &peer, &batch, &received);
        }
        true
    }

    /// An attacker repeats a recorded batch.
    fn repeat(&mut self) {
        if self.recorded.is_empty() {
            return;
        }
        let at = self.random.below(self.recorded.len() as u64) as usize;
        let (batch, told_at) = self.recorded[at].clone();
        let before = self.receiver.peer("a").received;
        match self.receiver.receive(&batch, told_at) {
            Ok(_) => assert!(told_at >= before.told_at.0),
            Err(refusal) => assert_eq!(refusal, Refusal::Federation(FederationRefusal::Replayed)),
        }
        let after = self.receiver.peer("a").received;
        if told_at <= before.told_at.0 {
            assert_eq!(after.heard_at, before.heard_at, "a replay is no sign of life");
            assert_eq!(after.generation, before.generation, "a replay starts no resync");
        }
    }

    /// The receiver asks for missing changes. Then it must have exactly the shared instances.
    fn ask(&mut self) {
        let peer = self.origin.peer("b");
        loop {
            let received = self.receiver.peer("a").received;
            if received.resync.is_some() || received.sweep.is_some() {
                return;
            }
            let missing = batch_after(&self.origin.state, &peer, received.position, received.position);
            // With another stream or a forgotten revision, only a resync helps.
            let Some(batch) = missing.filter(|batch| Some(batch.stream) == received.stream) else { return };
            let reaches = batch.scanned_to();
            if !batch.messages.is_empty() {
                // The answer has the timestamp of the last message, so that messages on their way do not become
                // replays.
                self.recorded.push((batch.clone(), received.told_at.0));
                let (_, now) = self.receiver.receive(&batch, received.told_at.0).expect("valid input");
                assert_eq!(now.position, reaches);
                assert_eq!((now.told_at, now.heard_at), (received.told_at, received.heard_at));
            }
            if reaches == self.origin.state.revision() {
                break;
            }
        }
        for (local, remote) in PAIRS {
            assert_eq!(self.receiver.foreign(remote), self.offered(local), "tenant {local}");
        }
    }

    fn restore_receiver(&mut self) {
        if let Some(mut state) = self.receiver.restored() {
            state.continue_from(&self.receiver.state);
            self.receiver.state = state;
        }
    }

    fn restore_origin(&mut self) {
        if let Some(mut state) = self.origin.restored() {
            state.begin_epoch(Epoch(self.origin.state.epoch().0 + 1));
            self.origin.state = state;
            self.sender = Sender::default();
        }
    }

    /// The receiver's operator removes the peer and adds it again.
    fn add_peer_again(&mut self) {
        let terms = PeerTerms::clone(&self.receiver.peer("a").terms);
        self.receiver.federation(FederationCommand::Remove { name: name("a") }).expect("valid input");
        assert_eq!(self.receiver.foreign("rouge"), BTreeMap::new(), "copies of a removed peer are hidden");
        self.receiver.sweep();
        self.receiver.federation(FederationCommand::Add(Box::new(terms))).expect("valid input");
        // The new peer has no last timestamp yet, so old messages would be accepted.
        self.recorded.clear();
    }

    fn converge(&mut self) {
        let mut idle = 0;
        for _ in 0..5_000 {
            self.origin.now.0 += 10;
            self.receiver.now.0 += 10;
            idle = if self.send() { 0 } else { idle + 1 };
            if idle > 10 {
                self.receiver.sweep();
                return;
            }
        }
        panic!("the clusters do not converge");
    }

    fn offered(&self, of: &str) -> BTreeMap<String, (String, Status)> {
        let all = self.origin.state.tenant_instances_after(&tenant(of), None);
        let offered = all.filter(|instance| {
            let registration = instance.registration();
            registration.visibility == Visibility::Public && registration.metadata.get("secret").is_none()
        });
        let shown = offered
            .map(|instance| (instance.id().to_owned(), (instance.registration().url.to_owned(), instance.status())));
        shown.collect()
    }

    fn assert_no_other_tenant(&self) {
        for of in ["red", "blue", "green"] {
            assert_eq!(self.receiver.foreign(of), BTreeMap::new(), "the receiver maps this tenant to another name");
        }
    }
}

#[test]
fn receiver_converges_to_shared_instances() {
    let seeds = match std::env::var("ROLLCALL_SEED") {
        Ok(seed) => seed.parse().map(|seed| seed..seed + 1).expect("ROLLCALL_SEED is a number"),
        Err(_) => SEEDS,
    };
    for seed in seeds {
        let run = std::panic::AssertUnwindSafe(|| World::new(seed).run());
        if std::panic::catch_unwind(run).is_err() {
            panic!(
                "seed {seed} fails, see above; replay it with\n    ROLLCALL_SEED={seed} cargo test -p rollcall-registry \
                 --test federation"
            );
        }
    }
}

/// A sender and a receiver that has received three instances from it.
fn connected() -> (Cluster, Cluster, Sender) {
    let (mut origin, mut receiver) = (Cluster::new(1_000), Cluster::new(1_000));
    origin
        .federation(FederationCommand::Add(Box::new(terms("b", Direction::Send, &[("red", "rouge")]))))
        .expect("valid input");
    let mapped = terms("a", Direction::Receive, &[("rouge", "red")]);
    receiver.federation(FederationCommand::Add(Box::new(mapped))).expect("valid input");
    for id in ["x", "y", "z"] {
        origin.register("red", id, "http://1", Visibility::Public, false);
    }
    let mut sender = Sender::default();
    send_all(&mut origin, &mut receiver, &mut sender, &mut 1);
    assert_eq!(receiver.foreign("rouge").len(), 3);
    (origin, receiver, sender)
}

fn send_all(origin: &mut Cluster, receiver: &mut Cluster, sender: &mut Sender, told_at: &mut u64) {
    let peer = origin.peer("b");
    loop {
        match sender.next(&origin.state, &peer, false) {
            Next::Send(batch) => {
                *told_at += 1;
                let (_, received) = receiver.receive(&batch, *told_at).expect("valid input");
                sender.on_answer(&origin.state, &peer, &batch, &received);
            }
            Next::More => {}
            Next::Idle => return,
        }
    }
}

#[test]
fn copies_expire_without_messages() {
    let (mut origin, mut receiver, mut sender) = connected();
    let revision = receiver.state.revision();
    receiver.now.0 += 30_000;
    assert!(!receiver.peer("a").is_stale(receiver.now));
    receiver.now.0 += 1_000;
    assert!(receiver.peer("a").is_stale(receiver.now), "although nothing was applied since");
    receiver.federation(FederationCommand::Sweep { limit: SWEEP_MAX }).expect("valid input");
    let peer = receiver.peer("a");
    assert!(peer.is_stale(receiver.state.now()));
    assert_eq!(receiver.foreign("rouge").len(), 3, "stale copies stay");
    receiver.now.0 += 3_600_000 - 31_000 - 1;
    receiver.sweep();
    assert_eq!(receiver.foreign("rouge").len(), 3);
    receiver.now.0 += 1;
    assert!(receiver.state.is_sweep_due(receiver.now));
    receiver.sweep();
    assert_eq!(receiver.foreign("rouge").len(), 0);
    assert_eq!(receiver.state.foreign_total(), (0, 0));
    assert_eq!(receiver.state.revision(), revision, "copies do not change the revision");
    // The sender does not know yet that the copies have expired. It learns that from the next answer.
    send_all(&mut origin, &mut receiver, &mut sender, &mut 100);
    assert_eq!(receiver.foreign("rouge").len(), 0, "the sender does not know yet that the copies expired");
    sender = Sender::default();
    send_all(&mut origin, &mut receiver, &mut sender, &mut 200);
    assert_eq!(receiver.foreign("rouge").len(), 3);
}

#[test]
fn receiver_refuses_unwanted_peers() {
    let refused = |change: &dyn Fn(&mut PeerTerms), expected: FederationRefusal| {
        let mut receiver = Cluster::new(10);
        let mut terms = terms("a", Direction::Receive, &[("rouge", "red")]);
        change(&mut terms);
        receiver.federation(FederationCommand::Add(Box::new(terms))).expect("valid input");
        let mut origin = Cluster::new(10);
        origin
            .federation(FederationCommand::Add(Box::new(self::terms("b", Direction::Send, &[("red", "x")]))))
            .expect("valid input");
        let Next::Send(batch) = Sender::default().next(&origin.state, &origin.peer("b"), false) else {
            panic!("the first message asks for the position");
        };
        assert_eq!(receiver.receive(&batch, 5).unwrap_err(), Refusal::Federation(expected));
    };
    refused(&|terms| terms.trust = Trust::try_from(599).expect("valid input"), FederationRefusal::NotTrusted);
    refused(&|terms| terms.direction = Direction::Send, FederationRefusal::NotReceived);
    refused(&|terms| terms.key = ClusterKey([8; 32]), FederationRefusal::Unknown);
    refused(&|terms| terms.name = name("other"), FederationRefusal::Unknown);
}

#[test]
fn paused_peer_keeps_copies_but_is_refused() {
    let (mut origin, mut receiver, mut sender) = connected();
    receiver.federation(FederationCommand::Pause { name: name("a"), paused: true }).expect("valid input");
    origin.register("red", "w", "http://1", Visibility::Public, false);
    let peer = origin.peer("b");
    let Next::Send(batch) = sender.next(&origin.state, &peer, false) else { panic!("there is a change") };
    let refused = receiver.receive(&batch, 50).unwrap_err();
    assert_eq!(refused, Refusal::Federation(FederationRefusal::Paused));
    assert_eq!(receiver.foreign("rouge").len(), 3);
    receiver.federation(FederationCommand::Pause { name: name("a"), paused: false }).expect("valid input");
    send_all(&mut origin, &mut receiver, &mut sender, &mut 60);
    assert_eq!(receiver.foreign("rouge").len(), 4);
}

#[test]
fn receiver_skips_private_instances_and_unmapped_tenants() {
    let (origin, mut receiver, _) = connected();
    let instance = |visibility| {
        let mut cluster = Cluster::new(10);
        cluster.register("red", "p", "http://1", visibility, false);
        told(cluster.state.tenant_instances_after(&tenant("red"), None).next().expect("valid input"))
    };
    let stream = receiver.peer("a").received.stream.expect("valid input");
    let mut position = receiver.peer("a").received.position;
    let mut receive = |receiver: &mut Cluster, tenant_name: &str, told: ReceivedInstance| {
        let (after, revision) = (position, Revision(position.0 + 1));
        let change = ForeignChange::Put(ReceivedInstance { revision, ..told });
        position = revision;
        let messages = vec![ForeignMessage::Change { after, revision, tenant: tenant(tenant_name), change }];
        let (peer, key, told_at) = (name("a"), ClusterKey([7; 32]), WallTime(1_000));
        let batch = ForeignBatch { peer, key, stream, told_at, ttl_ms: 1_000, messages };
        match receiver.federation(FederationCommand::Receive(batch)).expect("valid input") {
            FederationOutcome::Received { results, .. } => results[0],
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(receive(&mut receiver, "red", instance(Visibility::Private)), MessageResult::NotOffered);
    assert_eq!(receive(&mut receiver, "red", instance(Visibility::Restricted)), MessageResult::NotOffered);
    assert_eq!(receive(&mut receiver, "rouge", instance(Visibility::Public)), MessageResult::TenantNotMapped);
    assert_eq!(receive(&mut receiver, "red", instance(Visibility::Public)), MessageResult::Applied);
    assert_eq!(receiver.peer("a").received.lacking, 3);
    assert_eq!(receiver.foreign("rouge").len(), 4);
    assert_eq!(receive(&mut receiver, "red", instance(Visibility::Private)), MessageResult::NotOffered);
    assert_eq!(receiver.foreign("rouge").len(), 3, "the copy of the public version is removed");
    drop(origin);
}

#[test]
fn federated_query_prefers_peer_of_highest_priority() {
    let (origin, mut receiver, _) = connected();
    let mut other = terms("c", Direction::Receive, &[("rouge", "red")]);
    (other.key, other.priority) = (ClusterKey([9; 32]), 5);
    receiver.federation(FederationCommand::Add(Box::new(other))).expect("valid input");
    let instance = origin.state.tenant_instances_after(&tenant("red"), None).next().expect("valid input");
    let mut registration = instance.registration().to_registration();
    registration.url = "http://from-c".into();
    let put = ReceivedInstance { registration: registration.pack(), ..told(instance) };
    let stream = rollcall_registry::StreamId { epoch: Epoch(1), since: ClusterTime(1) };
    let entry = ForeignMessage::Entry { at: Revision(9), number: 0, tenant: tenant("red"), told: Ok(put) };
    let messages =
        vec![ForeignMessage::Begin { at: Revision(9) }, entry, ForeignMessage::End { at: Revision(9), count: 1 }];
    let (peer, key, told_at) = (name("c"), ClusterKey([9; 32]), WallTime(1_000));
    let batch = ForeignBatch { peer, key, stream, told_at, ttl_ms: 1_000, messages };
    receiver.federation(FederationCommand::Receive(batch)).expect("valid input");
    let shown = receiver.foreign("rouge");
    assert_eq!(shown.len(), 3);
    assert_eq!(shown["x"].0, "http://from-c");
    assert_eq!(shown["y"].0, "http://1");
}
