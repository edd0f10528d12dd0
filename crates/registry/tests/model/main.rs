//! Applies random commands to three replicas and a naive model. All outcomes, queries, pages and changes must agree.
//! The replicas have different seeds and history limits, and one restarts often.
//!
//! A failure shows its seed, a command that replays it, and all proposals up to the failure.

mod access;
mod criteria;
mod fleet;
mod health;
mod model;
mod protection;
mod random;
mod services;
mod shares;
mod signatures;
mod silence;
mod tenant_settings;

use std::cell::RefCell;
use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use criteria::Criterion;
use model::Model;
use random::Random;
use rollcall_registry::query::Forgotten;
use rollcall_registry::state::{MemoryCheckpoint, Row};
use rollcall_registry::{
    BatchId, ClusterTime, Definition, DefinitionContent, HistoryLimits, HostKind, Instance, OnceBatch, Options,
    Outcome, Page, PickStrategy, Position, Presence, Proposal, Query, Refusal, Registration, Revision, Selection,
    Sort, State, Term, WallTime,
};

const SEEDS: std::ops::Range<u64> = 0..50;
const STEPS: usize = 300;

/// Revisions in the history of the replica `forgetful`, besides those of the load alone.
const SHORT_HISTORY: usize = 12;

#[test]
fn p2_p4_p6_p7_p8_p10_agrees_with_the_model() {
    match std::env::var("ROLLCALL_SEED") {
        Ok(seed) => drop(check(seed.parse().expect("ROLLCALL_SEED is a number"))),
        Err(_) => {
            let suspected: u64 = SEEDS.map(check).sum();
            assert!(suspected > 500, "protection kept only {suspected} leases, so it was hardly tested");
        }
    }
}

/// Runs one seed, and returns how many leases protection kept.
fn check(seed: u64) -> u64 {
    let trace = RefCell::new(String::new());
    let run = AssertUnwindSafe(|| World::new(seed, &trace).run());
    std::panic::catch_unwind(run).unwrap_or_else(|_| {
        let replay = format!("ROLLCALL_SEED={seed} cargo test -p rollcall-registry --test model");
        panic!("seed {seed} fails, see above; replay it with\n    {replay}\n{}", trace.borrow());
    })
}

/// A query with a next page.
struct Cursor {
    query: Query,
    criteria: Vec<Criterion>,
    revision: Revision,
    /// The ranking mark of the first page.
    mark: u64,
    shown: usize,
}

struct World<'a> {
    random: Random,
    trace: &'a RefCell<String>,
    model: Model,
    /// Has an unlimited history.
    state: State,
    /// Has a short history and another seed.
    forgetful: State,
    /// Restarts from its checkpoint now and then, each time with another seed.
    restored: State,
    kept: MemoryCheckpoint,
    /// The entries since the last checkpoint.
    log: Vec<(Term, Proposal)>,
    cursors: Vec<Cursor>,
    term: Term,
    clock: ClusterTime,
    batch: u64,
}

impl<'a> World<'a> {
    fn new(seed: u64, trace: &'a RefCell<String>) -> Self {
        let short = HistoryLimits { changes_max: SHORT_HISTORY, bytes_max: usize::MAX };
        let options = |seed, history| Options { seed, history, keys: &[] };
        Self {
            random: Random::new(seed),
            trace,
            model: Model::default(),
            state: State::for_test(options(1, HistoryLimits::default())),
            forgetful: State::for_test(options(2, short)),
            restored: State::for_test(options(3, HistoryLimits::default())),
            kept: MemoryCheckpoint::default(),
            log: Vec::new(),
            cursors: Vec::new(),
            term: Term(1),
            clock: ClusterTime(0),
            batch: 0,
        }
    }

    fn run(mut self) -> u64 {
        for _ in 0..STEPS {
            self.step();
            self.query();
            self.turn_a_page();
            if self.random.once_in(12) {
                self.checkpoint();
            }
            if self.random.once_in(30) {
                self.restore();
            }
            self.compare();
        }
        self.state.tally().suspected
    }

    /// Applies one log entry to the model and all replicas.
    fn step(&mut self) {
        if self.random.once_in(40) {
            self.term.0 += 1;
            // The new leader's clock is behind.
            self.clock.0 = self.clock.0.saturating_sub(self.random.below(2_000));
        }
        self.clock = self.clock.plus_ms(self.random.pick(&[0, 0, 1, 100, 400, 1_000]));
        let before = self.model.revision();
        let commands = (0..self.random.below(4))
            .map(|_| random::command(&mut self.random, before, self.clock, self.term))
            .collect();
        let wall = WallTime(1_000_000 + self.random.below(1_000));
        let proposal = Proposal { stamp: self.clock, wall, commands, once: Vec::new() };
        writeln!(self.trace.borrow_mut(), "{:?} {proposal:?}", self.term).expect("writing to a string");

        let expected = self.model.apply(self.term, &proposal);
        let proposal = if self.random.once_in(3) { self.once(proposal) } else { proposal };
        self.apply(&proposal, &expected);
        self.compare_changes(before);
        if !proposal.once.is_empty() && self.random.once_in(2) {
            // The proposer got no answer and proposes the batch again. It must have no effect.
            self.apply(&proposal, &expected);
            let mut outdated = proposal;
            let origin = &mut outdated.once[0].origin;
            if self.random.once_in(2) {
                origin.batch -= 1;
            } else {
                // A batch of an earlier process must have no effect, whatever its number.
                *origin = BatchId { start: origin.start - 1, batch: self.random.below(100), ..*origin };
            }
            let refused = expected.iter().map(|_| Outcome::Refused(Refusal::BatchOutdated)).collect();
            self.apply(&outdated, &refused);
        }
    }

    fn apply(&mut self, proposal: &Proposal, expected: &Vec<Outcome>) {
        for state in [&mut self.state, &mut self.forgetful, &mut self.restored] {
            assert_eq!(state.apply(self.term, proposal), *expected);
        }
        self.log.push((self.term, proposal.clone()));
    }

    /// Puts the same commands into the next batch of some node.
    fn once(&mut self, proposal: Proposal) -> Proposal {
        self.batch += 1;
        // The nodes restart now and then.
        let origin = BatchId { node: self.random.below(3), start: 1 + self.batch / 20, batch: 1 + self.batch % 20 };
        Proposal { commands: Vec::new(), once: vec![OnceBatch { origin, commands: proposal.commands }], ..proposal }
    }

    /// Each revision must be one change, with the versions before and after.
    fn compare_changes(&self, since: Revision) {
        let changes: Vec<_> = self.state.changes_after(since).expect("the history has all revisions").collect();
        assert_eq!(changes.len() as u64, self.model.revision().0 - since.0);
        for (change, revision) in changes.into_iter().zip(since.0 + 1..) {
            let (kind, key, _) = &self.model.past[revision as usize - 1];
            let (before, after) = (self.model.at(Revision(revision - 1)), self.model.at(Revision(revision)));
            assert_eq!((change.revision.0, change.kind), (revision, *kind));
            assert_eq!(change.instance().key(), *key);
            for (instances, told) in [(before, change.before), (after, change.after)] {
                let agrees = match (instances.get(key), told) {
                    (Some(entry), Some(instance)) => entry.is(instance),
                    (None, None) => true,
                    _ => false,
                };
                assert!(agrees, "revision {revision} has {told:?} instead of {:?}", instances.get(key));
            }
        }
    }

    fn query(&mut self) {
        let random = &mut self.random;
        let criteria = Criterion::random(random);
        let sort = random.pick(&[Sort::Id, Sort::Rank, Sort::Lease, Sort::Worst]);
        let limit = random.pick(&[1, 2, 3, 1_000]);
        let (tenant, ranking) = (random::tenant(random), tenant_settings::ranking(random));
        let query = Query { tenant, filter: Criterion::filter(&criteria), sort, ranking, after: None, limit };
        let newest = self.model.revision();
        let revision = Revision(newest.0.saturating_sub(if random.once_in(2) { 0 } else { random.below(40) }));

        let page = self.state.query(&query);
        assert_eq!(page.revision, newest);
        for view in &page.found {
            let key = view.instance.key();
            assert_eq!(view.deadline, self.model.deadlines[&key]);
        }
        for other in [&self.forgetful, &self.restored] {
            assert_eq!(shown(&other.query(&query)), shown(&page), "replicas answer differently");
        }
        let mark = self.state.ranking_fingerprint(&query.tenant, &query.ranking);
        let cursor = Cursor { query, criteria, revision: newest, mark, shown: 0 };
        self.compare_page(&cursor, &page);
        self.pick(&cursor);

        let cursor = Cursor { revision, ..cursor };
        let page = self.state.query_at(&cursor.query, revision).expect("the history has all revisions");
        let next = self.compare_page(&cursor, &page);
        self.keep_open(cursor, next);
    }

    fn turn_a_page(&mut self) {
        if self.cursors.is_empty() {
            return;
        }
        let at = self.random.below(self.cursors.len() as u64) as usize;
        let cursor = self.cursors.swap_remove(at);
        let mark = self.state.ranking_fingerprint(&cursor.query.tenant, &cursor.query.ranking);
        assert_eq!(self.restored.ranking_fingerprint(&cursor.query.tenant, &cursor.query.ranking), mark);
        if cursor.query.sort == Sort::Rank && cursor.mark != mark {
            // A client would have to start again.
            return;
        }
        let page = self.state.query_at(&cursor.query, cursor.revision).expect("the history has all revisions");
        match self.forgetful.query_at(&cursor.query, cursor.revision) {
            Ok(same) => assert_eq!(shown(&same), shown(&page), "replicas answer differently"),
            Err(Forgotten(revision)) => assert!(revision < self.forgetful.oldest_known()),
        }
        let next = self.compare_page(&cursor, &page);
        self.keep_open(cursor, next);
    }

    fn keep_open(&mut self, cursor: Cursor, next: Option<Position>) {
        if let Some(next) = next
            && self.cursors.len() < 8
        {
            let (shown, query) = (cursor.shown + cursor.query.limit, Query { after: Some(next), ..cursor.query });
            self.cursors.push(Cursor { query, shown, ..cursor });
        }
    }

    fn compare_page(&self, cursor: &Cursor, page: &Page) -> Option<Position> {
        let Cursor { query, criteria, revision, shown, mark: _ } = cursor;
        let all = self.model.found(*revision, &query.tenant, criteria, (query.sort, &query.ranking));
        let expected = &all[(*shown).min(all.len())..(*shown + query.limit).min(all.len())];
        let ids: Vec<&str> = page.found.iter().map(|view| view.instance.id()).collect();
        let agrees = page.found.len() == expected.len()
            && page.found.iter().zip(expected).all(|(view, entry)| entry.is(&view.instance));
        assert!(agrees, "{query:?} at {revision} found {ids:?}, expected {expected:?}");
        assert_eq!(page.total, all.len() as u64, "{query:?} at {revision}");
        assert_eq!(page.revision, *revision);
        assert_eq!(page.next.is_some(), shown + query.limit < all.len(), "{query:?} at {revision}");
        page.next.clone()
    }

    /// Checks the choice of each strategy.
    fn pick(&self, Cursor { query, criteria, revision, .. }: &Cursor) {
        let all = self.model.found(*revision, &query.tenant, criteria, (Sort::Rank, &query.ranking));
        // Suspects come last, and are chosen only if all are suspects.
        let without_suspects = all.iter().take_while(|entry| entry.presence != Presence::Suspect).count();
        let all = if without_suspects > 0 { &all[..without_suspects] } else { &all };
        let picked = |strategy| self.state.pick(query, strategy).map(|picked| picked.view.instance.id().to_owned());
        let id = |entry: &&model::Entry| entry.registration.id.as_str().to_owned();
        assert_eq!(picked(PickStrategy::Best), all.first().map(id));
        let proximity = |entry: &&model::Entry| tenant_settings::proximity(&query.ranking.requester, entry);
        let highest = all.iter().map(proximity).max();
        let mut expected: Vec<_> = all.iter().filter(|entry| Some(proximity(entry)) == highest).map(id).collect();
        let turns = 0..expected.len() as u64;
        let in_turn = turns.clone().filter_map(|n| picked(PickStrategy::RoundRobin(n)));
        let by_lot = turns.filter_map(|n| picked(PickStrategy::Weighted(n)));
        expected.sort();
        for mut each in [in_turn.collect::<Vec<_>>(), by_lot.collect()] {
            each.sort();
            assert_eq!(each, expected, "all weights are equal");
        }
        self.select(query, &all.iter().map(|entry| &entry.registration).collect::<Vec<_>>());
    }

    /// Checks that windows show what a pick chooses from, wherever they begin.
    fn select(&self, query: &Query, expected: &[&Registration]) {
        let ids = |registrations: Vec<&Registration>| -> Vec<String> {
            let mut ids: Vec<_> = registrations.iter().map(|registration| registration.id.to_string()).collect();
            ids.sort();
            ids
        };
        let found = |selection: &Selection<'_>, start, limit| -> Vec<String> {
            selection.window(start, limit).iter().map(|view| view.instance.id().to_owned()).collect()
        };
        let selection = self.state.select(query, None);
        assert_eq!(selection.len(), expected.len() as u64);
        let all = found(&selection, 0, expected.len() + 1);
        for start in [0, expected.len() / 2, expected.len()] {
            let mut turned = all.clone();
            turned.rotate_left(start % all.len().max(1));
            assert_eq!(found(&selection, start as u64, expected.len() + 1), turned);
            assert_eq!(found(&selection, start as u64, 1), turned[..turned.len().min(1)]);
        }
        let sorted = |mut ids: Vec<String>| {
            ids.sort();
            ids
        };
        assert_eq!(sorted(all), ids(expected.to_vec()));
        for (kind, urls) in [
            (HostKind::Ipv4, &["http://10.0.0.1"][..]),
            (HostKind::Ipv6, &[]),
            (HostKind::Name, &["http://a", "http://b"]),
        ] {
            let hosts = selection.with_host(&[kind]);
            let expected = expected.iter().copied().filter(|registration| urls.contains(&&*registration.url));
            assert_eq!(sorted(found(&hosts, 1, 1_000)), ids(expected.collect()), "{kind}");
        }
    }

    /// Writes the changed rows, as the crate `storage` does.
    fn checkpoint(&mut self) {
        let delta = self.restored.take_delta();
        for definition in &delta.tables.definitions.put {
            let before = self.kept.tables.definitions.get(&definition.key());
            assert_ne!(before, Some(definition), "an unchanged row was written");
        }
        self.kept.write(delta);
        self.log.clear();
    }

    /// Restores the last checkpoint and replays the later entries.
    fn restore(&mut self) {
        if self.kept.header.is_none() {
            return;
        }
        let options = Options { seed: self.random.next(), history: HistoryLimits::default(), keys: &[] };
        // An interrupted checkpoint may lack recent changes. The history then starts after them.
        let first = if self.random.once_in(3) {
            Revision(self.random.below(self.model.revision().0 + 1))
        } else {
            Revision(0)
        };
        let kept = MemoryCheckpoint { history: self.kept.history.clone().split_off(&first), ..self.kept.clone() };
        self.restored = kept.restore(options).expect("the rows are valid");
        let known = kept.history.keys().next().map_or(self.restored.revision().0, |first| first.0 - 1);
        assert_eq!(self.restored.oldest_known(), Revision(known));
        for (term, proposal) in &self.log {
            self.restored.apply(*term, proposal);
        }
    }

    fn compare(&mut self) {
        let model = &self.model;
        // Mostly the next due time as a leader asks for it, and sometimes without a limit.
        let by = if self.random.once_in(10) { ClusterTime(u64::MAX) } else { model.now };
        for state in [&mut self.state, &mut self.forgetful, &mut self.restored] {
            state.assert_consistent();
            assert_eq!((state.now(), state.wall()), (model.now, model.wall));
            assert_eq!(state.revision(), model.revision());
            assert!(state.join_tokens().eq(model.join_tokens.values()));
            assert!(state.access_tokens().eq(model.access_tokens.values()));
            model.settings.agrees_with(&model.protections, state);
            model.signatures.compare(state);
            assert_eq!(state.len(), model.instances.len());
            let definitions = state.definitions();
            assert_eq!(definitions.len(), model.definitions.len());
            for definition in &model.definitions {
                let Definition { tenant, content, .. } = definition;
                let found = definitions.get(tenant, &content.key());
                assert_eq!(found.map(|found| &**found), Some(definition));
                if let DefinitionContent::Schema(schema) = content {
                    let of_name = |other: &&Definition| match &other.content {
                        DefinitionContent::Schema(other_schema) => {
                            other.tenant == *tenant && other_schema.name == schema.name
                        }
                        _ => false,
                    };
                    let latest = model.definitions.iter().filter(of_name).map(|other| other.edition).max();
                    let found = definitions.latest_schema(tenant, &schema.name);
                    assert_eq!(found.map(|found| found.edition), latest);
                }
            }
            assert_eq!(state.next_due_by(by), model.next_due().filter(|due| *due <= by));
            for ((tenant, id), entry) in &model.instances {
                let view = state.get(tenant, id).expect("the model has it");
                assert!(entry.is(&view.instance), "{:?} is {entry:?}", view.instance);
                assert_eq!(view.deadline, model.deadlines[&(tenant.clone(), id.clone())]);
                assert_eq!(state.holder(entry.lease), Some(&view.instance));
                let own = model.instances.keys().filter(|key| key.0 == *tenant).count();
                assert_eq!(state.tenant_len(tenant), own);
            }
        }
        assert_eq!(self.state.digest(), self.forgetful.digest());
        assert_eq!(self.state.digest(), self.restored.digest());
        let changes = self.state.changes_after(Revision(0)).expect("the history has all revisions");
        let dropped = changes.filter(|change| !change.is_load_only()).nth_back(SHORT_HISTORY);
        assert_eq!(self.forgetful.oldest_known(), dropped.map_or(Revision(0), |change| change.revision));
    }
}

fn shown(page: &Page) -> (Vec<&Arc<Instance>>, u64, Revision, Option<&Position>) {
    (page.found.iter().map(|view| &view.instance).collect(), page.total, page.revision, page.next.as_ref())
}
