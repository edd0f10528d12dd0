//! The texts of all tenants with their vectors, and the order in which the missing ones are fetched. Has no I/O.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rollcall_registry::TenantId;
use tokio::time::Instant;

use super::vector::Vector;

/// The default of TEI. OpenAI takes 2,048.
const BATCH_TEXTS_MAX: usize = 32;

/// About 4,000 tokens. At a server with one worker, a search waits behind a batch.
const BATCH_BYTES_MAX: usize = 16 << 10;

/// A batch that fails is halved. That finds both an endpoint's limit and a text that it refuses. After so many
/// successes, the size doubles again.
const SUCCESSES_TO_GROW: u32 = 8;

/// A text that failed alone waits for 1 s, then 2 s, and so on up to 512 s.
const RETRY_DOUBLINGS_MAX: u32 = 9;

/// Counts the models that the endpoint has had. Vectors of two models cannot be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Generation(u64);

/// One distinct text of a tenant. Searches read it without the lock of [`Texts`].
#[derive(Debug)]
pub(super) struct Slot {
    /// Rises in the order of arrival.
    number: u64,
    pub(super) text: Arc<str>,
    pub(super) vector: RwLock<Option<(Generation, Vector)>>,
}

/// Texts of one tenant for one request.
pub(super) struct Batch {
    tenant: TenantId,
    pub(super) slots: Vec<Arc<Slot>>,
    /// It has one text, which has failed alone before.
    pub(super) is_retry: bool,
}

#[derive(Default)]
pub(super) struct Texts {
    tenants: BTreeMap<TenantId, Tenant>,
    /// Tenants take turns.
    last_served: Option<TenantId>,
    arrivals: u64,
    generation: Generation,
    count: usize,
    vectors: usize,
    /// 0 until the model is known.
    vectors_max: usize,
}

/// Each entry's slot is in exactly one of `waiting`, `postponed` and `filled`.
#[derive(Default)]
struct Tenant {
    entries: HashMap<Arc<str>, Entry>,
    waiting: BTreeMap<u64, Arc<Slot>>,
    postponed: BTreeMap<(Instant, u64), Arc<Slot>>,
    filled: BTreeMap<u64, Arc<Slot>>,
    /// For each tenant, so that its refused texts do not slow the others. None is the largest size.
    batch_size: Option<usize>,
    successes: u32,
}

struct Entry {
    slot: Arc<Slot>,
    holders: usize,
    failures: u32,
    retry_at: Option<Instant>,
}

impl Tenant {
    /// Takes a text out of `waiting` or `postponed`. None if it is in neither.
    fn take_missing(&mut self, text: &str) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(text)?;
        let taken = match entry.retry_at.take() {
            Some(at) => self.postponed.remove(&(at, entry.slot.number)),
            None => self.waiting.remove(&entry.slot.number),
        };
        taken.and(Some(entry))
    }

    fn batch(&self, id: &TenantId, room: usize, now: Instant) -> Option<Batch> {
        let is_retry = self.waiting.is_empty();
        let slots: Vec<_> = if is_retry {
            let first = self.postponed.iter().take(room.min(1));
            first.filter(|((at, _), _)| *at <= now).map(|(_, slot)| slot.clone()).collect()
        } else {
            let mut bytes = 0;
            let first = self.waiting.values().take(room.min(self.batch_size.unwrap_or(BATCH_TEXTS_MAX)));
            let fitting = first.take_while(|slot| {
                bytes += slot.text.len();
                bytes <= BATCH_BYTES_MAX
            });
            fitting.cloned().collect()
        };
        (!slots.is_empty()).then(|| Batch { tenant: id.clone(), slots, is_retry })
    }
}

impl Texts {
    pub(super) fn generation(&self) -> Generation {
        self.generation
    }

    pub(super) fn vectors(&self) -> usize {
        self.vectors
    }

    pub(super) fn missing(&self) -> usize {
        self.count - self.vectors
    }

    pub(super) fn lacks_room(&self) -> bool {
        self.vectors_max > 0 && self.count > self.vectors_max
    }

    pub(super) fn hold(&mut self, id: &TenantId, text: &str) -> Arc<Slot> {
        let tenant = self.tenants.entry(id.clone()).or_default();
        if let Some(entry) = tenant.entries.get_mut(text) {
            entry.holders += 1;
            return entry.slot.clone();
        }
        self.arrivals += 1;
        self.count += 1;
        let slot = Arc::new(Slot { number: self.arrivals, text: text.into(), vector: RwLock::new(None) });
        let entry = Entry { slot: slot.clone(), holders: 1, failures: 0, retry_at: None };
        tenant.entries.insert(slot.text.clone(), entry);
        tenant.waiting.insert(slot.number, slot.clone());
        slot
    }

    /// Returns the text's vector if this was its last holder.
    pub(super) fn release(&mut self, id: &TenantId, slot: &Slot) -> Option<(Generation, Vector)> {
        let tenant = self.tenants.get_mut(id)?;
        let entry = tenant.entries.get_mut(&slot.text)?;
        entry.holders -= 1;
        if entry.holders > 0 {
            return None;
        }
        tenant.take_missing(&slot.text);
        tenant.entries.remove(&slot.text);
        self.count -= 1;
        self.vectors -= usize::from(tenant.filled.remove(&slot.number).is_some());
        if tenant.entries.is_empty() {
            self.tenants.remove(id);
        }
        slot.vector.write().take()
    }

    /// Drops all vectors, because the endpoint has another model.
    pub(super) fn start_again(&mut self, vectors_max: usize) -> Generation {
        for tenant in self.tenants.values_mut() {
            for entry in tenant.entries.values_mut() {
                (entry.failures, entry.retry_at) = (0, None);
                *entry.slot.vector.write() = None;
            }
            tenant.waiting.append(&mut tenant.filled);
            let postponed = std::mem::take(&mut tenant.postponed);
            tenant.waiting.extend(postponed.into_values().map(|slot| (slot.number, slot)));
            tenant.batch_size = None;
        }
        (self.vectors, self.vectors_max) = (0, vectors_max);
        self.generation.0 += 1;
        self.generation
    }

    /// In a full cache, a tenant gets room only from one that has more. So the requests come to an end.
    pub(super) fn next_batch(&mut self, now: Instant) -> Option<Batch> {
        let free = self.vectors_max - self.vectors;
        let most = if free > 0 { 0 } else { self.tenants.values().map(|tenant| tenant.filled.len()).max()? };
        let after = self.last_served.clone().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.tenants.range::<TenantId, _>((after, Bound::Unbounded));
        let batch = later.chain(&self.tenants).find_map(|(id, tenant)| {
            let room = free.max(most.saturating_sub(tenant.filled.len()) / 2);
            tenant.batch(id, room, now)
        })?;
        self.last_served = Some(batch.tenant.clone());
        Some(batch)
    }

    /// Does nothing if the text has a vector, or was released meanwhile.
    pub(super) fn fill(&mut self, id: &TenantId, text: &str, vector: Vector) {
        let Some(tenant) = self.tenants.get_mut(id) else { return };
        let Some(slot) = tenant.take_missing(text).map(|entry| entry.slot.clone()) else { return };
        *slot.vector.write() = Some((self.generation, vector));
        tenant.filled.insert(slot.number, slot);
        self.vectors += 1;
        if self.vectors > self.vectors_max
            && let Some(largest) = self.tenants.values_mut().max_by_key(|tenant| tenant.filled.len())
            && let Some((number, slot)) = largest.filled.pop_last()
        {
            *slot.vector.write() = None;
            largest.waiting.insert(number, slot);
            self.vectors -= 1;
        }
    }

    pub(super) fn succeeded(&mut self, batch: &Batch, vectors: Vec<Vector>) {
        for (slot, vector) in batch.slots.iter().zip(vectors) {
            self.fill(&batch.tenant, &slot.text, vector);
        }
        let Some(tenant) = self.tenants.get_mut(&batch.tenant) else { return };
        tenant.successes = (tenant.successes + 1) % SUCCESSES_TO_GROW;
        if tenant.successes == 0 {
            tenant.batch_size = tenant.batch_size.map(|size| BATCH_TEXTS_MAX.min(size * 2));
        }
    }

    /// Halves the tenant's batches, or postpones a single text. Its delay grows only if it `is_suspect`.
    pub(super) fn failed(&mut self, batch: &Batch, is_suspect: bool, now: Instant) {
        let Some(tenant) = self.tenants.get_mut(&batch.tenant) else { return };
        let [slot] = &batch.slots[..] else {
            (tenant.batch_size, tenant.successes) = (Some(batch.slots.len() / 2), 0);
            return;
        };
        let Some(entry) = tenant.take_missing(&slot.text) else { return };
        let retry_at = now + Duration::from_secs(1 << entry.failures);
        entry.failures = RETRY_DOUBLINGS_MAX.min(entry.failures + u32::from(is_suspect));
        entry.retry_at = Some(retry_at);
        let slot = entry.slot.clone();
        tenant.postponed.insert((retry_at, slot.number), slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(name: &str) -> TenantId {
        TenantId::parse(name).unwrap()
    }

    fn hold(texts: &mut Texts, name: &str, count: usize) -> Vec<Arc<Slot>> {
        (0..count).map(|number| texts.hold(&tenant(name), &number.to_string())).collect()
    }

    /// Returns the size of each batch.
    fn fill_all(texts: &mut Texts) -> Vec<usize> {
        let fill = || {
            let batch = texts.next_batch(Instant::now())?;
            texts.succeeded(&batch, vec![Vector::new(&[1.0]).unwrap(); batch.slots.len()]);
            Some(batch.slots.len())
        };
        std::iter::from_fn(fill).take(100).collect()
    }

    #[test]
    fn p11_full_cache_is_shared_equally_and_comes_to_rest() {
        let filled = |slots: &[Arc<Slot>]| slots.iter().filter(|slot| slot.vector.read().is_some()).count();
        let mut texts = Texts::default();
        texts.start_again(41);
        let first = hold(&mut texts, "a", 100);
        assert_eq!(fill_all(&mut texts), [32, 9]);
        let second = hold(&mut texts, "b", 30);
        assert_eq!(fill_all(&mut texts), [20]);
        assert_eq!((filled(&first), filled(&second), texts.missing()), (21, 20, 89));
        for slot in &first {
            texts.release(&tenant("a"), slot);
        }
        assert_eq!(fill_all(&mut texts), [10]);
        assert_eq!((texts.vectors(), texts.missing(), texts.tenants.len()), (30, 0, 1));
    }

    #[test]
    fn tenants_take_turns() {
        let mut texts = Texts::default();
        texts.start_again(1_000);
        hold(&mut texts, "a", 70);
        hold(&mut texts, "b", 1);
        assert_eq!(fill_all(&mut texts), [32, 1, 32, 6]);
    }

    #[test]
    fn refused_text_waits_ever_longer() {
        let (mut texts, mut now) = (Texts::default(), Instant::now());
        texts.start_again(1);
        hold(&mut texts, "a", 1);
        for seconds in [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 512] {
            let batch = texts.next_batch(now).unwrap();
            texts.failed(&batch, true, now);
            now += Duration::from_secs(seconds);
            assert!(texts.next_batch(now - Duration::from_millis(1)).is_none());
        }
    }
}
