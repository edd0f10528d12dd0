//! Chooses one instance of a selection, by the numbers of its slots.

use std::cmp::Reverse;

use super::selection::{Candidate, Candidates};
use super::{ForeignOrigin, PickStrategy, Picked, Query, Selection, Sorter, Source};
use crate::index::numbers::Numbers;
use crate::rank::Ranker;
use crate::state::State;

impl State {
    /// Chooses one of the current matches, whatever the query's order and position. It chooses a suspect only if all
    /// are.
    pub fn pick(&self, query: &Query, strategy: PickStrategy) -> Option<Picked> {
        self.select(query, None).pick(query, strategy).map(|(picked, _)| picked)
    }
}

impl Selection<'_> {
    /// Chooses one instance. The query gives the ranking. If it has a location, the strategies that spread calls choose
    /// among the nearest instances.
    pub fn pick(&self, query: &Query, strategy: PickStrategy) -> Option<(Picked, Option<ForeignOrigin>)> {
        let weighted = self.with_weight();
        let pool = weighted.as_ref().unwrap_or(self);
        let (all, ranker) = (pool.candidates(), self.state.ranker(query));
        let nearest = (strategy != PickStrategy::Best).then(|| self.nearest(&all, query)).flatten();
        let count = nearest.as_ref().map_or(all.len(), |nearest| nearest.len() as u64);
        let nth = |n: u64| {
            let n = n.checked_rem(count)?;
            all.iter_from(nearest.as_ref().map_or(n, |nearest| nearest[n as usize])).next()
        };
        let among_nearest = |values: Vec<u32>| match &nearest {
            Some(nearest) => nearest.iter().map(|position| values[*position as usize]).collect(),
            None => values,
        };
        let chosen = match strategy {
            PickStrategy::Best => pool.best(&all, query, &ranker),
            PickStrategy::RoundRobin(turn) => nth(turn),
            PickStrategy::LeastLoaded(turn) => {
                nth(lowest_in_turn(&among_nearest(self.values(&all, |numbers| u32::from(numbers.load))), turn)?)
            }
            PickStrategy::Weighted(random) => {
                nth(draw(&among_nearest(self.values(&all, |numbers| numbers.weight)), random).unwrap_or(random))
            }
        };
        let (view, origin) = chosen?.view(self.state);
        let score = ranker.score(&view.instance);
        let candidates = if weighted.is_some() { self.len() } else { all.len() };
        Some((Picked { view, score, candidates }, origin))
    }

    /// The positions of the candidates with the highest proximity. None if the query has no location.
    fn nearest(&self, all: &Candidates, query: &Query) -> Option<Vec<u64>> {
        let requester = Some(&query.ranking.requester).filter(|requester| !requester.is_unknown())?;
        let (state, foreign) = (self.state, self.state.foreign());
        let mut proximities = all.own.map(|slot| requester.proximity(&state.instance_at(slot).registration()));
        proximities.extend(all.copies.map(|slot| requester.proximity(&foreign.instance_at(slot).registration())));
        let highest = proximities.iter().copied().max()?;
        Some((0..).zip(proximities).filter(|(_, proximity)| *proximity == highest).map(|(at, _)| at).collect())
    }

    /// A value for each candidate, in their order.
    fn values(&self, all: &Candidates, value: impl Fn(&Numbers) -> u32) -> Vec<u32> {
        let (own, copies) = (self.state.numbers(), self.state.foreign().numbers());
        let mut values = all.own.map(|slot| value(&own[slot as usize]));
        values.extend(all.copies.map(|slot| value(&copies[slot as usize])));
        values
    }

    fn best(&self, all: &Candidates, query: &Query, ranker: &Ranker<'_>) -> Option<Candidate> {
        let (state, foreign) = (self.state, self.state.foreign());
        let own = Sorter { source: state, query, ranker }.by_rank(&self.own, &all.own, None, 1);
        let own = own.into_iter().map(|slot| (Candidate::Own(slot), state.instance_at(slot)));
        let copy = Sorter { source: foreign, query, ranker }.by_rank(&self.copies, &all.copies, None, 1);
        let copy = copy.into_iter().map(|slot| (Candidate::Copy(slot), foreign.instance_at(slot)));
        let best = own.chain(copy).min_by_key(|&(_, each)| (Reverse(ranker.score(each).sort_key()), each.id()));
        best.map(|(candidate, _)| candidate)
    }
}

/// The position of the lowest value. Equal ones take turns.
fn lowest_in_turn(values: &[u32], turn: u64) -> Option<u64> {
    let lowest = values.iter().copied().min()?;
    let equals = values.iter().filter(|value| **value == lowest).count() as u64;
    let mut positions = (0..).zip(values).filter(|(_, value)| **value == lowest);
    positions.nth((turn % equals) as usize).map(|(position, _)| position)
}

/// A position, with a probability in proportion to its weight. None if all weights are 0.
fn draw(weights: &[u32], random: u64) -> Option<u64> {
    let drawn = random.checked_rem(weights.iter().copied().map(u64::from).sum())?;
    let mut sum = 0;
    let position = weights.iter().position(|weight| {
        sum += u64::from(*weight);
        drawn < sum
    });
    position.map(|position| position as u64)
}
