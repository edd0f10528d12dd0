//! Which faults a run plays, in which order and at which nodes.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::faults::{Effect, FAULTS, Fault, Target};
use super::record::NODES;

/// Pairs that every long run plays, because neither fault does harm alone.
const FIXED_PAIRS: [&str; 1] = ["issuer-down+rolling-restart"];

/// A run of this length plays every fault, even if a busy machine makes it longer.
const FULL_RUN: Duration = Duration::from_secs(30 * 60);

#[derive(Debug)]
pub enum Plan {
    /// Each fault alone in a random order, and then random pairs.
    For(Duration),
    Only(Vec<Scene>),
}

impl Plan {
    /// The scene with this number, unless the run is over after `elapsed`.
    pub fn scene(&self, seed: u64, number: usize, elapsed: Duration) -> Option<Scene> {
        let duration = match self {
            Self::For(duration) => *duration,
            Self::Only(scenes) => return scenes.get(number).copied(),
        };
        let mut random = SmallRng::seed_from_u64(seed);
        let mut fixed: Vec<Scene> = FAULTS.iter().map(|outer| Scene { outer, inner: None }).collect();
        fixed.shuffle(&mut random);
        fixed.extend(FIXED_PAIRS.map(|pair| pair.parse::<Scene>().expect("a possible pair")));
        let required = if duration >= FULL_RUN { fixed.len() } else { 1 };
        let pairs = std::iter::repeat_with(|| Scene::pair(FAULTS.choose(&mut random)?, FAULTS.choose(&mut random)?));
        fixed.into_iter().chain(pairs.flatten()).nth(number).filter(|_| number < required || elapsed < duration)
    }
}

/// A fault, or a pair. The inner fault begins later and ends earlier.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    pub(super) outer: &'static Fault,
    pub(super) inner: Option<&'static Fault>,
}

impl Scene {
    /// `None` if one fault would undo the other, or keep it from ending.
    fn pair(one: &'static Fault, other: &'static Fault) -> Option<Self> {
        // An operator's settings need a quorum, so they come first.
        let (outer, inner) = if one.target <= other.target { (one, other) } else { (other, one) };
        let scene = Self { outer, inner: Some(inner) };
        let needs_all_nodes = inner.target >= Target::Two || scene.has(Effect::NeedsPeers);
        let clashes = one.name == other.name
            || (one.has(Effect::CutsPeers) && other.has(Effect::CutsPeers))
            || (needs_all_nodes && outer.target != Target::NoNode);
        (!clashes).then_some(scene)
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = &'static Fault> {
        [self.outer].into_iter().chain(self.inner)
    }

    pub(super) fn has(&self, effect: Effect) -> bool {
        self.faults().any(|fault| fault.has(effect))
    }

    /// The nodes of the outer fault, and those of the inner one.
    pub(super) fn choose_nodes(&self, leader: usize, random: &mut SmallRng) -> [Vec<usize>; 2] {
        let (follower, any) =
            ((leader + random.random_range(1..NODES)) % NODES, (leader + random.random_range(0..NODES)) % NODES);
        let nodes = |fault: &Fault| match fault.target {
            Target::NoNode => vec![],
            Target::Leader => vec![leader],
            Target::Follower => vec![follower],
            Target::Any => vec![any],
            Target::Two => vec![any, (any + 1) % NODES],
            Target::All => (0..NODES).collect(),
        };
        let (outer, mut inner) = (nodes(self.outer), self.inner.map(nodes).unwrap_or_default());
        // Two faults can share a node only if the harness still reaches its process.
        let can_share =
            self.faults().filter(|it| it.has(Effect::CutsPeers) != it.has(Effect::CutsInstances)).count() == 1;
        if inner == outer && !can_share {
            inner.iter_mut().for_each(|node| *node = (*node + 1) % NODES);
        }
        [outer, inner]
    }
}

impl FromStr for Scene {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let find = |name: &str| {
            let names = || FAULTS.iter().map(|fault| fault.name).collect::<Vec<_>>().join(", ");
            FAULTS
                .iter()
                .find(|fault| fault.name == name)
                .ok_or_else(|| format!("`{name}` is no fault; there are {}", names()))
        };
        let Some((one, other)) = text.split_once('+') else { return Ok(Self { outer: find(text)?, inner: None }) };
        Self::pair(find(one)?, find(other)?).ok_or_else(|| format!("`{one}` and `{other}` cannot be active together"))
    }
}

impl fmt::Display for Scene {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.faults().map(|fault| fault.name).collect::<Vec<_>>().join("+"))
    }
}
