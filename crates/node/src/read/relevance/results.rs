//! Goes from the profiles that fit to the best instances that pass the filter. The others are only counted.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, HashMap};

use rollcall_registry::{Filter, ForeignOrigin, InstanceId, InstanceView, Score, Status};

use super::fit::{Fit, Fits};
use super::index::{Index, Member};
use super::replicas::{Excluded, take_turn};
use super::{Relevant, Task};
use crate::caller::Caller;
use crate::node::Node;
use crate::read::readers::pause;
use crate::read::view::{Search, View};

/// How many instances to read under one lock.
const READ_MAX: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    List,
    /// Only the instances that share the best fit.
    Pick,
}

/// The best is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Order<'i> {
    /// Whether the instance is in doubt, and its fit.
    class: (bool, Reverse<Fit>),
    rank: Reverse<u32>,
    id: &'i str,
}

type ForeignCopy = (InstanceView, ForeignOrigin);

#[derive(Clone)]
struct Candidate<'i> {
    member: &'i Member,
    profile: usize,
    copy: Option<ForeignCopy>,
    score: Score,
}

#[derive(Default)]
struct Replicas<'i> {
    count: usize,
    best: Option<Order<'i>>,
    /// Those that differ from the best only by their ids.
    equals: Vec<Candidate<'i>>,
}

impl<'i> Replicas<'i> {
    /// Returns the order of the best one before.
    fn add(&mut self, order: Order<'i>, candidate: &Candidate<'i>) -> Option<Order<'i>> {
        let best = self.best.unwrap_or(order);
        match (order.class, order.rank).cmp(&(best.class, best.rank)) {
            Ordering::Less => self.equals = vec![candidate.clone()],
            Ordering::Equal => self.equals.push(candidate.clone()),
            Ordering::Greater => {}
        }
        self.best.replace(best.min(order))
    }
}

pub(super) struct Results<'a> {
    index: &'a Index,
    search: &'a Search,
    task: Task<'a>,
    purpose: Purpose,
    /// Whether the filter asks for more than the status. Audiences have dealt with the viewer.
    reads_instances: bool,
    best: BTreeMap<Order<'a>, Candidate<'a>>,
    agents: HashMap<u64, Replicas<'a>>,
    pub(super) total: usize,
    pub(super) foreign: usize,
}

impl<'a> Results<'a> {
    pub(super) fn new(index: &'a Index, search: &'a Search, task: Task<'a>, purpose: Purpose) -> Self {
        let Filter { statuses, viewer, .. } = search.filter();
        let plain = Filter { statuses: statuses.clone(), viewer: viewer.clone(), ..Filter::default() };
        let (reads_instances, best, agents) = (*search.filter() != plain, BTreeMap::new(), HashMap::new());
        Self { index, search, task, purpose, reads_instances, best, agents, total: 0, foreign: 0 }
    }

    pub(super) async fn collect(
        &mut self,
        node: &Node,
        by: &Caller,
        fits: &Fits<'_>,
        excluded: &Excluded,
    ) -> Vec<Relevant> {
        let (index, mut profiles) = (self.index, fits.profiles().await);
        excluded.narrow(index, &mut profiles);
        while let Some(&(fit, number)) = profiles.peek().filter(|(fit, _)| self.has_room_for(*fit)) {
            profiles.pop();
            for part in index.profiles.rows[number].members.chunks(READ_MAX) {
                let passed: Vec<_> = part.iter().filter(|member| self.passes(member)).collect();
                if !passed.is_empty() {
                    node.read(by, |view| self.rank(view, number, fit, &passed));
                }
                pause().await;
            }
        }
        if self.purpose == Purpose::List {
            self.count_others(node, by, profiles.into_vec()).await;
        } else if let Some(first) = self.best.keys().next().copied() {
            self.best.retain(|order, _| order.class == first.class);
        }
        let (mut found, mut skills) = (Vec::new(), HashMap::new());
        let turn = if self.task.groups_replicas { node.next_turn_for(self.search, self.task.text) } else { 0 };
        for (order, first) in std::mem::take(&mut self.best) {
            let replicas = self.agents.remove(&index.profiles.rows[first.profile].agent).unwrap_or_default();
            let Candidate { member, profile: number, copy, score } =
                take_turn(replicas.equals, turn, |one| &one.member.instance).unwrap_or(first);
            let (profile, (view, origin)) = (&index.profiles.rows[number], copy.unzip());
            found.push(Relevant {
                view: view.unwrap_or_else(|| {
                    node.read(by, |view| crate::read::catalog::view_of(view.state, &member.instance))
                }),
                origin,
                relevance: order.class.1.0.relevance(),
                score,
                skills: skills.entry(number).or_insert_with(|| fits.skills(profile)).clone(),
                replicas: replicas.count.max(1),
            });
            pause().await;
        }
        found
    }

    fn has_room_for(&self, fit: Fit) -> bool {
        let to_beat = match self.purpose {
            Purpose::List => self.best.last_key_value().filter(|_| self.best.len() >= self.task.limit),
            Purpose::Pick => self.best.first_key_value(),
        };
        to_beat.is_none_or(|(order, _)| (false, Reverse(fit)) <= order.class)
    }

    fn passes(&self, Member { instance, status, .. }: &Member) -> bool {
        let filter = self.search.filter();
        let has_status =
            if filter.statuses.is_empty() { *status != Status::Offline } else { filter.statuses.contains(status) };
        has_status
            && (!self.reads_instances || filter.matches(instance))
            && self.task.fits.is_none_or(|fits| fits(instance))
    }

    /// None if a list would show another instance with this id.
    fn shown_copy(&self, view: &View<'_>, member: &Member) -> Option<ForeignCopy> {
        let id = InstanceId::parse(member.instance.id()).ok()?;
        let (shown, origin) = view.get_federated(&id)?;
        let origin = origin.filter(|origin| self.index.key(Some(&origin.peer), id.as_str()) == member.key)?;
        let is_hidden = view.get(&id).is_some_and(|own| self.search.filter().matches(&own.instance));
        (!is_hidden).then(|| (InstanceView { instance: member.instance.clone(), ..shown }, origin))
    }

    fn rank(&mut self, view: &View<'_>, number: usize, fit: Fit, members: &[&'a Member]) {
        let (profile, mut count) = (&self.index.profiles.rows[number], 0);
        let scores = view.scores(self.search, members.iter().map(|member| &*member.instance));
        for (&member, score) in members.iter().zip(scores) {
            let copy = if profile.is_foreign { self.shown_copy(view, member) } else { None };
            if profile.is_foreign && copy.is_none() {
                continue;
            }
            count += 1;
            let is_stale = copy.as_ref().is_some_and(|(_, origin)| view.now() > origin.stale_after);
            let class = (score.suspect || is_stale && self.purpose == Purpose::Pick, Reverse(fit));
            let order = Order { class, rank: Reverse(score.total), id: member.instance.id() };
            let candidate = Candidate { member, profile: number, copy, score };
            if self.task.groups_replicas
                && let Some(former) = self.agents.entry(profile.agent).or_default().add(order, &candidate)
            {
                if former < order {
                    continue;
                }
                self.best.remove(&former);
            }
            if self.best.len() >= self.task.limit {
                if self.best.last_key_value().is_none_or(|(last, _)| *last < order) {
                    continue;
                }
                self.best.pop_last();
            }
            self.best.insert(order, candidate);
        }
        self.count(number, count);
    }

    fn count(&mut self, profile: usize, instances: usize) {
        let (profile, mut results) = (&self.index.profiles.rows[profile], instances);
        if self.task.groups_replicas && instances > 0 {
            let count = &mut self.agents.entry(profile.agent).or_default().count;
            results = usize::from(*count == 0);
            *count += instances;
        }
        results = results.min(self.count_max() - self.total);
        self.total += results;
        self.foreign += if profile.is_foreign { results } else { 0 };
    }

    fn count_max(&self) -> usize {
        self.task.count_max.max(self.task.limit)
    }

    async fn count_others(&mut self, node: &Node, by: &Caller, profiles: Vec<(Fit, usize)>) {
        let (all, groups) = (&self.index.profiles.rows, self.task.groups_replicas);
        let mut shown: Vec<_> = self.best.values().filter(|_| groups).map(|one| all[one.profile].agent).collect();
        shown.sort_unstable();
        for (_, number) in profiles {
            let profile = &all[number];
            let is_shown = groups && shown.binary_search(&profile.agent).is_ok();
            if self.total == self.count_max() && !is_shown {
                continue;
            }
            // One replica proves that there is such an agent.
            let needed = if groups && !is_shown { 1 } else { usize::MAX };
            for part in profile.members.chunks(READ_MAX) {
                let is_listed = |member: &&Member| {
                    self.passes(member)
                        && (!profile.is_foreign || node.read(by, |view| self.shown_copy(view, member)).is_some())
                };
                let count = part.iter().filter(is_listed).take(needed).count();
                self.count(number, count);
                pause().await;
                if count == needed {
                    break;
                }
            }
        }
    }
}
