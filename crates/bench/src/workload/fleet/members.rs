//! What the instances of a fleet write: registrations, heartbeats with loads, and replacements.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use rand::RngExt;
use rand::rngs::SmallRng;

use super::agents::Agents;
use super::client::{Client, is_unavailable};
use super::population::{Instance, Kind, Population};
use crate::engine::{Done, Session};
use crate::error::RequestError;
use crate::http::Call;

/// By default, a client of Eureka sends one heartbeat in this time, and the SDKs send three.
const ROUND_S: f64 = 30.0;

pub(super) struct Members {
    population: Arc<Population>,
    /// None if the instances share the connections of the writers.
    pub(super) agents: Option<Agents>,
    /// The number of each slot's present instance.
    numbers: Vec<AtomicU32>,
    /// The slots in the order of their heartbeats.
    round: Vec<usize>,
    reporting_percent: u8,
    pub(super) loads_reported: AtomicU64,
    /// Writes that found their node down or overloaded.
    pub(super) unavailable: AtomicU64,
}

impl Members {
    pub(super) fn new(population: Arc<Population>, reporting_percent: u8, agents: Option<Agents>) -> Self {
        let (slots, mut round) = (0..population.slots(), Vec::new());
        for third in 0..3 {
            let is_due = |slot: &usize| population.first_of(*slot).service.kind != Kind::Eureka || slot % 3 == third;
            round.extend(slots.clone().filter(is_due));
        }
        let numbers = slots.map(|slot| AtomicU32::new(slot as u32)).collect();
        Self {
            population,
            agents,
            numbers,
            round,
            reporting_percent,
            loads_reported: 0.into(),
            unavailable: 0.into(),
        }
    }

    pub(super) fn heartbeats_per_s(&self) -> f64 {
        match &self.agents {
            Some(agents) => self.numbers.len() as f64 / agents.interval.as_secs_f64(),
            None => self.round.len() as f64 / ROUND_S,
        }
    }

    fn reports(&self, slot: usize) -> bool {
        let kind = self.present(slot).service.kind;
        // The factor spreads the reporting agents over the round.
        kind == Kind::LargeMcp || kind.is_agent() && slot * 37 % 100 < self.reporting_percent.into()
    }

    fn present(&self, slot: usize) -> Instance<'_> {
        Instance { number: self.numbers[slot].load(Ordering::Relaxed), ..self.population.first_of(slot) }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Write {
    Register { first_slot: usize },
    Heartbeat,
    Replace,
    Deregister,
}

pub(super) struct Writer {
    pub(super) write: Write,
    pub(super) members: Arc<Members>,
    pub(super) client: Client,
    pub(super) random: SmallRng,
}

impl Writer {
    async fn send(&mut self, call: &Call) -> Result<(), RequestError> {
        match self.client.send(call).await {
            Err(error) if is_unavailable(&error) => {
                self.members.unavailable.fetch_add(1, Ordering::Relaxed);
                self.client.send_to_any(call).await
            }
            result => result,
        }
    }

    async fn heartbeat(&mut self, members: &Members, turn: usize) -> Result<(), RequestError> {
        let slot = members.round[turn % members.round.len()];
        let instance = members.present(slot);
        let reports = members.reports(slot);
        let load = reports.then(|| self.random.random());
        match self.send(&instance.heartbeat(load)).await {
            // It was replaced meanwhile.
            Err(_) if members.present(slot).number != instance.number => return Ok(()),
            result => result?,
        }
        members.loads_reported.fetch_add(reports.into(), Ordering::Relaxed);
        Ok(())
    }

    /// Starts a new instance and then stops an old one, as a rolling update does. The first instance of each service
    /// stays, so that readers can ask for it.
    async fn replace(&mut self, members: &Members, turn: usize) -> Result<(), RequestError> {
        let slots = members.population.slots();
        let large_slots = members.population.large_slots.clone();
        // Medium and large agents are few, so a short run would otherwise replace none of them.
        let slot = match turn.is_multiple_of(2) && !large_slots.is_empty() {
            true => self.random.random_range(large_slots),
            false => self.random.random_range(members.population.services.len()..large_slots.start),
        };
        let new = Instance { number: (slots + turn) as u32, ..members.present(slot) };
        self.register(members, slot, new).await?;
        let old = Instance { number: members.numbers[slot].swap(new.number, Ordering::Relaxed), ..new };
        self.deregister(members, old).await
    }

    async fn register(&mut self, members: &Members, slot: usize, new: Instance<'_>) -> Result<(), RequestError> {
        match &members.agents {
            Some(agents) => agents.start(slot, new.number, members.reports(slot), self.random.random()).await,
            None => self.send(&new.register()).await,
        }
    }

    async fn deregister(&mut self, members: &Members, old: Instance<'_>) -> Result<(), RequestError> {
        if let Some(agents) = &members.agents {
            return agents.stop(old.number).await;
        }
        match self.send(&old.deregister()).await {
            // An attempt whose response was lost has removed it.
            Err(RequestError::Refused { status: 404, .. }) if members.unavailable.load(Ordering::Relaxed) > 0 => {
                Ok(())
            }
            result => result,
        }
    }
}

impl Session for Writer {
    type Error = RequestError;

    async fn operate(&mut self, number: u64) -> Result<Done, RequestError> {
        let (members, turn) = (self.members.clone(), number as usize);
        match self.write {
            Write::Register { first_slot } => {
                self.register(&members, first_slot + turn, members.present(first_slot + turn)).await?;
            }
            Write::Deregister => self.deregister(&members, members.present(turn)).await?,
            Write::Heartbeat => self.heartbeat(&members, turn).await?,
            Write::Replace => self.replace(&members, turn).await?,
        }
        Ok(Done::items(1))
    }
}
