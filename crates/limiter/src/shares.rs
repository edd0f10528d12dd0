//! Decides which waiting work starts next. Plain state.

use std::collections::{BTreeMap, BTreeSet};

/// Divides a tenant's share. Lower priorities leave room for higher ones and yield to them, but keep a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Highest,
    High,
    Low,
    Lowest,
}

/// For each priority, how many eighths of the share it may use together with all lower ones.
const EIGHTHS_MAX: [usize; 4] = [8, 7, 6, 5];

/// While several priorities wait, their use times this is kept equal.
const WEIGHTS: [usize; 4] = [1, 1, 4, 4];

/// What a piece of work needs.
#[derive(Clone, Debug)]
pub struct Claim<K> {
    pub tenant: K,
    pub priority: Priority,
    /// In the unit of the limit, such as connections or bytes.
    pub amount: usize,
    /// Within a priority, the lowest starts first. Equal ones start in the order of their arrival.
    pub due: u64,
}

/// Names work that waits or runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

#[derive(Debug, Default)]
struct Lane {
    used: usize,
    /// With the amounts.
    waiting: BTreeMap<(u64, Ticket), usize>,
}

#[derive(Debug, Default)]
struct Tenant {
    lanes: [Lane; 4],
    /// Tenants that use the same take turns.
    turn: u64,
}

impl Tenant {
    fn used_from(&self, lane: usize) -> usize {
        self.lanes[lane..].iter().map(|lane| lane.used).sum()
    }

    fn is_waiting(&self) -> bool {
        self.lanes.iter().any(|lane| !lane.waiting.is_empty())
    }

    /// The lane whose first work may start now.
    fn next_lane(&self, free: usize) -> Option<usize> {
        let share = (self.used_from(0) + free).div_ceil(2);
        let fits = |lane: usize, amount: usize| {
            let used = self.used_from(lane);
            used == 0 || used + amount <= share * EIGHTHS_MAX[lane] / 8
        };
        let first = |lane: usize| Some((lane, *self.lanes[lane].waiting.first_key_value()?.1));
        // Small work must not overtake large work for ever, so the lane is chosen without regard to the amount.
        let open = (0..self.lanes.len()).filter_map(first).filter(|(lane, _)| (1..=*lane).all(|it| fits(it, 1)));
        let (lane, amount) = open.min_by_key(|(lane, _)| self.lanes[*lane].used * WEIGHTS[*lane])?;
        (amount <= free && fits(0, amount)).then_some(lane)
    }
}

/// `K` names a tenant, and `W` describes a piece of work.
#[derive(Debug)]
pub struct Shares<K, W> {
    max: usize,
    used: usize,
    /// Those with work.
    tenants: BTreeMap<K, Tenant>,
    /// Those that wait, by use and turn.
    waiting: BTreeSet<(usize, u64, K)>,
    work: BTreeMap<Ticket, (Claim<K>, W)>,
    /// Numbers tickets and turns.
    counter: u64,
}

impl<K: Clone + Ord, W> Shares<K, W> {
    pub fn new(max: usize) -> Self {
        Self { max, used: 0, tenants: BTreeMap::new(), waiting: BTreeSet::new(), work: BTreeMap::new(), counter: 0 }
    }

    /// Lets work wait. Work that is larger than the limit runs alone.
    pub fn push(&mut self, mut claim: Claim<K>, work: W) -> Ticket {
        self.counter += 1;
        let ticket = Ticket(self.counter);
        claim.amount = claim.amount.min(self.max);
        self.change(&claim.tenant, |tenant| {
            tenant.lanes[claim.priority as usize].waiting.insert((claim.due, ticket), claim.amount)
        });
        self.work.insert(ticket, (claim, work));
        ticket
    }

    /// Starts work of the tenant that uses least. None if all work must go on waiting.
    pub fn start_next(&mut self) -> Option<(Ticket, &mut W)> {
        let free = self.max - self.used;
        let mut candidates = self.waiting.iter().take_while(|(used, ..)| *used < free);
        let (name, lane) =
            candidates.find_map(|(.., it)| self.tenants[it].next_lane(free).map(|lane| (it.clone(), lane)))?;
        self.counter += 1;
        let turn = self.counter;
        let ticket = self.change(&name, |tenant| {
            let ((_, ticket), amount) = tenant.lanes[lane].waiting.pop_first().expect("the lane has work");
            tenant.lanes[lane].used += amount;
            tenant.turn = turn;
            ticket
        });
        self.work.get_mut(&ticket).map(|(_, work)| (ticket, work))
    }

    /// Ends work, whether it waits or runs.
    pub fn remove(&mut self, ticket: Ticket) -> Option<W> {
        let (claim, work) = self.work.remove(&ticket)?;
        self.change(&claim.tenant, |tenant| {
            let lane = &mut tenant.lanes[claim.priority as usize];
            if lane.waiting.remove(&(claim.due, ticket)).is_none() {
                lane.used -= claim.amount;
            }
        });
        Some(work)
    }

    /// Changes the amount of work that has started. It may grow ahead of work that waits, within its tenant's share,
    /// or beyond that if it runs alone. Returns whether it did.
    pub fn resize(&mut self, ticket: Ticket, amount: usize) -> bool {
        let Some((claim, _)) = self.work.get_mut(&ticket) else { return false };
        let (used, free) = (self.tenants[&claim.tenant].used_from(0), self.max - self.used);
        let more = amount.saturating_sub(claim.amount);
        let fits = more <= free && (used == claim.amount || used + more <= (used + free).div_ceil(2));
        if more > 0 && !fits {
            return false;
        }
        let before = std::mem::replace(&mut claim.amount, amount);
        let (name, lane) = (claim.tenant.clone(), claim.priority as usize);
        self.change(&name, |tenant| tenant.lanes[lane].used = tenant.lanes[lane].used - before + amount);
        true
    }

    /// Removes work unless it has started. Returns whether it did.
    pub fn withdraw(&mut self, ticket: Ticket) -> bool {
        let is_waiting = self.work.get(&ticket).is_some_and(|(claim, _)| {
            self.tenants[&claim.tenant].lanes[claim.priority as usize].waiting.contains_key(&(claim.due, ticket))
        });
        is_waiting && self.remove(ticket).is_some()
    }

    fn change<T>(&mut self, name: &K, edit: impl FnOnce(&mut Tenant) -> T) -> T {
        let tenant =
            self.tenants.entry(name.clone()).or_insert_with(|| Tenant { turn: self.counter, ..Tenant::default() });
        let before = tenant.used_from(0);
        self.waiting.remove(&(before, tenant.turn, name.clone()));
        let result = edit(tenant);
        let after = tenant.used_from(0);
        self.used = self.used + after - before;
        if tenant.is_waiting() {
            self.waiting.insert((after, tenant.turn, name.clone()));
        } else if after == 0 {
            self.tenants.remove(name);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::Priority::{High, Highest, Lowest};
    use super::*;

    type Kind = (char, Priority);

    fn push(shares: &mut Shares<char, Kind>, kind: Kind, amount: usize, count: usize) {
        for _ in 0..count {
            shares.push(Claim { tenant: kind.0, priority: kind.1, amount, due: 0 }, kind);
        }
    }

    fn start(shares: &mut Shares<char, Kind>) -> VecDeque<(Ticket, Kind)> {
        std::iter::from_fn(|| shares.start_next().map(|(ticket, kind)| (ticket, *kind))).collect()
    }

    /// How many of each kind run after the oldest has ended many times. The kinds arrive one after the other.
    fn settled<const N: usize>(max: usize, kinds: [(Kind, usize); N]) -> [usize; N] {
        let (mut shares, mut running) = (Shares::new(max), VecDeque::new());
        for (kind, amount) in kinds {
            push(&mut shares, kind, amount, 4 * max);
            running.extend(start(&mut shares));
        }
        for _ in 0..2 * max {
            shares.remove(running.pop_front().unwrap().0);
            running.extend(start(&mut shares));
        }
        kinds.map(|(kind, _)| running.iter().filter(|(_, it)| *it == kind).count())
    }

    #[test]
    fn p10_busy_tenants_leave_room_for_one_more() {
        let busy = |tenant| ((tenant, Highest), 1);
        assert_eq!(settled(120, ['a'].map(busy)), [60]);
        assert_eq!(settled(120, ['a', 'b'].map(busy)), [40; 2]);
        assert_eq!(settled(120, ['a', 'b', 'c', 'd', 'e'].map(busy)), [20; 5]);
    }

    #[test]
    fn low_priority_leaves_room_and_yields_but_keeps_a_part() {
        assert_eq!(settled(160, [(('a', Lowest), 1)]), [50]);
        assert_eq!(settled(160, [(('a', Lowest), 1), (('a', High), 1)]), [14, 56]);
        assert_eq!(settled(160, [(('a', Highest), 1), (('a', Lowest), 2)]), [64, 8]);
    }

    #[test]
    fn tenants_take_turns_at_one_place() {
        let mut shares = Shares::new(1);
        "abc".chars().for_each(|tenant| push(&mut shares, (tenant, Highest), 9, 2));
        let order = std::iter::from_fn(|| {
            let (ticket, _) = shares.start_next()?;
            assert!(shares.start_next().is_none() && !shares.withdraw(ticket));
            shares.remove(ticket).map(|kind| kind.0)
        });
        assert_eq!(order.collect::<String>(), "abcabc");
        assert!(shares.tenants.is_empty() && shares.waiting.is_empty() && shares.used == 0);
    }
}
