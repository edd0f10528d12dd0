//! Builds a state from the frames of a snapshot, both at a restart and when a snapshot is installed.
//!
//! A restart waits for this, so the processors share the work. The calling thread reads the frames, other threads decode
//! them, and one thread builds the state from them in their order. Decoding takes the longest. So the calling thread
//! decodes a frame itself while the others have enough to do.

use std::panic::resume_unwind;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use rollcall_registry::state::{ListedRow, LoadedInstances, StateLoadError, StateLoader, TableVisitor, visit_table};
use rollcall_registry::{ClusterTime, Instance, InstanceReader, LeaseId, Options};

use super::frames::{Frame, Row, Rows, SnapshotError};
use super::handle::ReplicatedState;
use super::past::{HistoryRow, decode_down, decode_history};
use super::rows::{RowIndex, StateHeader, Table, is_instance_key};
use super::texts::LoadedTexts;
use crate::codec::{self, Kind};

/// Frames that are being decoded, or wait for the state. They take a few MiB, and even out differences in speed.
const FRAMES_AHEAD_MAX: usize = 8;

/// Threads that only decode. More would wait for the one that reads.
const DECODERS_MAX: usize = 2;

/// Frames that wait for each of these threads, so that it has work while the calling thread decodes a frame.
const FRAMES_PER_DECODER: usize = 2;

enum DecodedFrame {
    Head(StateHeader),
    Content(InsertContent),
    End,
}

/// Inserts the content of a frame into the new state.
type InsertContent = Box<dyn FnOnce(&mut StateLoader) -> Result<(), StateLoadError> + Send>;

type DecodeResult = Result<DecodedFrame, SnapshotError>;

/// A frame that any thread may decode, and where the result must go.
struct Task {
    frame: Frame,
    result: SyncSender<DecodeResult>,
}

/// Builds a state from all frames that `read` passes on. Checks every row, and finally the digest of the state.
/// Adds the rows to `index`. Returns none if there is no frame.
pub(super) fn load<E: From<SnapshotError>>(
    options: Options,
    index: &Mutex<RowIndex>,
    read: impl FnOnce(&mut dyn FnMut(Frame) -> Result<(), E>) -> Result<(), E>,
) -> Result<Option<(ReplicatedState, StateHeader)>, E> {
    let processors = thread::available_parallelism().map_or(1, usize::from);
    load_with(options, index, DECODERS_MAX.min(processors - 1), read)
}

/// As [`load`], with so many threads that only decode.
pub(super) fn load_with<E: From<SnapshotError>>(
    options: Options,
    index: &Mutex<RowIndex>,
    decoders: usize,
    read: impl FnOnce(&mut dyn FnMut(Frame) -> Result<(), E>) -> Result<(), E>,
) -> Result<Option<(ReplicatedState, StateHeader)>, E> {
    let (tasks, waiting) = sync_channel(decoders * FRAMES_PER_DECODER);
    let waiting = &Mutex::new(waiting);
    let texts = &RwLock::default();
    let new_decoder = move || Decoder { options, reader: InstanceReader::default(), texts, index };
    thread::scope(|scope| {
        let (results, frames) = sync_channel(FRAMES_AHEAD_MAX);
        let building = thread::Builder::new()
            .name("state-load".to_owned())
            .spawn_scoped(scope, move || build_state(options, frames))
            .map_err(SnapshotError::Thread)?;
        for _ in 0..decoders {
            thread::Builder::new()
                .name("state-decode".to_owned())
                .spawn_scoped(scope, move || run_tasks(new_decoder(), waiting))
                .map_err(SnapshotError::Thread)?;
        }
        let mut decoder = new_decoder();
        let read = read(&mut |frame| {
            let (result, decoded) = sync_channel(1);
            // The building thread only hangs up after an error. `load` then returns that error.
            results.send(decoded).map_err(|_| SnapshotError::Abandoned)?;
            let task = Task { frame, result };
            // The texts must be decoded before any thread gets a later frame.
            if matches!(task.frame, Frame::Rows { table: Table::Texts, .. }) {
                decoder.run(task);
            } else if let Err(TrySendError::Full(task) | TrySendError::Disconnected(task)) = tasks.try_send(task) {
                decoder.run(task);
            }
            Ok(())
        });
        // Ends the other threads.
        drop((tasks, results));
        let built = building.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        read.map(|()| built)
    })
}

/// Decodes frames until the calling thread has read all.
fn run_tasks(mut decoder: Decoder<'_>, waiting: &Mutex<Receiver<Task>>) {
    loop {
        // One thread waits for the next task, and the others wait for the lock.
        let next = waiting.lock().recv();
        let Ok(task) = next else { return };
        decoder.run(task);
    }
}

/// Returns none if the end frame is missing. The reading thread reports the reason.
fn build_state(
    options: Options,
    frames: Receiver<Receiver<DecodeResult>>,
) -> Result<Option<(ReplicatedState, StateHeader)>, SnapshotError> {
    let Some((loader, header)) = insert_all(options, frames)? else { return Ok(None) };
    let begun = Instant::now();
    let state = loader.finish().map_err(SnapshotError::Restore)?;
    tracing::debug!(instances = state.len(), took = ?begun.elapsed(), "finished the state after its last row");
    let replicated = ReplicatedState::new(state, header.applied, header.membership.clone());
    Ok(Some((replicated, header)))
}

/// Inserts the content of all frames up to the end frame.
fn insert_all(
    options: Options,
    frames: Receiver<Receiver<DecodeResult>>,
) -> Result<Option<(StateLoader, StateHeader)>, SnapshotError> {
    let mut building: Option<(StateLoader, StateHeader)> = None;
    for decoded in frames {
        // There is no result if the decoding thread has panicked. Then `load` panics too.
        let Ok(frame) = decoded.recv() else { return Ok(None) };
        match (frame?, &mut building) {
            (DecodedFrame::Head(head), building) => {
                *building = Some((StateLoader::new(options, head.header.clone()), head))
            }
            (DecodedFrame::Content(insert), Some((loader, _))) => insert(loader).map_err(SnapshotError::Restore)?,
            (DecodedFrame::End, Some(_)) => return Ok(building),
            (_, None) => return Err(SnapshotError::OutOfPlace { frame: 0 }),
        }
    }
    Ok(None)
}

/// Decodes frames on one thread.
struct Decoder<'a> {
    options: Options,
    reader: InstanceReader,
    texts: &'a RwLock<LoadedTexts>,
    index: &'a Mutex<RowIndex>,
}

impl Decoder<'_> {
    fn run(&mut self, Task { frame, result }: Task) {
        // After an error, nobody waits for the result.
        let _ = result.send(self.decode(frame));
    }

    fn decode(&mut self, frame: Frame) -> DecodeResult {
        let insert: InsertContent = match frame {
            Frame::Head(head) => return Ok(DecodedFrame::Head(head)),
            Frame::End { .. } => return Ok(DecodedFrame::End),
            Frame::WallClock(clock) => Box::new(move |loader| {
                loader.wall_clock(clock);
                Ok(())
            }),
            Frame::Rows { table: Table::Texts, rows } => {
                rows.iter().try_for_each(|row| self.texts.write().add(row.key, row.record))?;
                Box::new(|_| Ok(()))
            }
            Frame::Rows { table: Table::Deadlines, rows } => {
                let deadlines = decode_rows(&rows, decode_deadline)?;
                Box::new(move |loader| {
                    deadlines.into_iter().for_each(|(lease, deadline)| loader.deadline(lease, deadline));
                    Ok(())
                })
            }
            Frame::Rows { table: Table::Instances, rows } => {
                let mut instances = LoadedInstances::new(self.options);
                for row in rows.iter() {
                    let instance = self.decode_instance(row)?;
                    instances.push(instance).map_err(SnapshotError::Restore)?;
                }
                Box::new(move |loader| loader.instances(instances))
            }
            Frame::Rows { table: Table::History, rows } => {
                let history = decode_rows(&rows, |row| decode_history(row, &self.texts.read(), self.index))?;
                Box::new(move |loader| {
                    for row in history {
                        match row {
                            HistoryRow::Sequence(first, changes) => loader.history(first, changes),
                            HistoryRow::OfTenant(tenant, changes) => loader.tenant_history(tenant, changes),
                            HistoryRow::FloorOfOthers(floor) => loader.floor_of_others(floor),
                        }
                    }
                    Ok(())
                })
            }
            Frame::Rows { table: Table::Downs, rows } => {
                let downs = decode_rows(&rows, |row| decode_down(row, &self.texts.read(), self.index))?;
                Box::new(move |loader| {
                    downs.into_iter().for_each(|(instance, facts)| loader.down(instance, facts));
                    Ok(())
                })
            }
            Frame::Rows { table: table @ Table::Generic(position), rows } => {
                visit_table(position, DecodeRows { table, rows })?
            }
        };
        Ok(DecodedFrame::Content(insert))
    }

    fn decode_instance(&mut self, row: Row<'_>) -> Result<Instance, SnapshotError> {
        let table = Table::Instances;
        let instance = if row.is(Kind::InstanceWithTexts) {
            let mut used = Vec::new();
            let instance = self.texts.read().instance(row.decode(table, Kind::InstanceWithTexts)?, &mut used)?;
            self.index.lock().references.note(table, row.key, used);
            instance
        } else {
            codec::decode_record_by(&mut self.reader, Kind::Instance, row.key, row.record)
                .map_err(table.unreadable())?
        };
        if !is_instance_key(row.key, &instance.tenant, instance.id()) {
            return Err(table.misplaced());
        }
        Ok(instance)
    }
}

fn decode_rows<T>(
    rows: &Rows,
    mut decode: impl FnMut(Row<'_>) -> Result<T, SnapshotError>,
) -> Result<Vec<T>, SnapshotError> {
    let mut decoded = Vec::with_capacity(rows.len());
    for row in rows.iter() {
        decoded.push(decode(row)?);
    }
    Ok(decoded)
}

struct DecodeRows {
    table: Table,
    rows: Rows,
}

impl TableVisitor for DecodeRows {
    type Output = Result<InsertContent, SnapshotError>;

    fn visit<R: ListedRow>(self) -> Self::Output {
        let table = self.table;
        let rows = decode_rows(&self.rows, |row| {
            let decoded: R = row.decode(table, table.kind())?;
            if *row.key == *table.key::<R>(&decoded.key()) { Ok(decoded) } else { Err(table.misplaced()) }
        })?;
        Ok(Box::new(move |loader| rows.into_iter().try_for_each(|row| loader.row(row))))
    }
}

fn decode_deadline(row: Row<'_>) -> Result<(LeaseId, ClusterTime), SnapshotError> {
    let table = Table::Deadlines;
    let lease = LeaseId(u64::from_be_bytes(row.key.try_into().map_err(|_| table.misplaced())?));
    Ok((lease, row.decode(table, Kind::Deadline)?))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rocksdb::WriteBatch;
    use rollcall_registry::{
        Command, Condition, InstanceId, Proposal, Registration, Revision, ServiceName, State, TenantId, Term,
        WallTime,
    };

    use super::super::generation::Generation;
    use super::super::past::put_sequence;
    use super::super::rows::{instance_key, put_delta, put_header};
    use super::super::snapshot::CheckpointView;
    use super::*;
    use crate::types::StoredMembership;

    const DECODERS: [usize; 4] = [0, 1, 2, 5];

    /// Three tenants with 200 instances each. Some of them were registered again.
    fn filled() -> State {
        let mut state = State::new(Options::default());
        for n in 0..1_000u64 {
            let tenant = TenantId::parse(["a", "b", "c"][n as usize % 3]).unwrap();
            let id = InstanceId::parse(&format!("i{}", n % 600)).unwrap();
            let name = ServiceName::parse(&format!("s{}", n % 7)).unwrap();
            let registration = Registration::new(id, name, &format!("http://{n}"), 1_000).pack();
            let commands = vec![Command::register(tenant, registration, Condition::None)];
            let proposal = Proposal { stamp: ClusterTime(n), wall: WallTime(n), commands, once: Vec::new() };
            state.apply(Term(1), &proposal);
        }
        state
    }

    fn save(state: &mut State, generation: &Generation) {
        let (delta, mut batch) = (state.take_delta(), WriteBatch::default());
        put_delta(&generation.db, &mut batch, &mut generation.index.lock(), &delta);
        put_sequence(&generation.db, &mut batch, &delta.history).unwrap();
        let header = StateHeader { applied: None, membership: StoredMembership::default(), header: delta.header };
        put_header(&generation.db, &mut batch, &header);
        generation.db.write(batch).unwrap();
    }

    /// Returns the state, and from how many frames it was built.
    fn load_from(generation: &Arc<Generation>, decoders: usize) -> Result<(State, usize), SnapshotError> {
        let (view, mut frames) = (CheckpointView::open(generation.clone()), 0);
        let loaded = load_with(Options::default(), &Mutex::default(), decoders, |take| {
            view.read_in_frames(1 << 10, |frame| {
                frames += 1;
                take(frame)
            })
        });
        loaded.map(|loaded| (loaded.expect("a checkpoint was written").0.state, frames))
    }

    #[test]
    fn p2_state_is_the_same_however_many_threads_decode_it() {
        let dir = tempfile::tempdir().unwrap();
        let generation = Arc::new(Generation::open_current(dir.path()).unwrap());
        let mut state = State::new(Options::default());
        save(&mut state, &generation);
        for decoders in DECODERS {
            let (loaded, frames) = load_from(&generation, decoders).unwrap();
            assert_eq!((loaded.digest(), frames), (state.digest(), 2), "the first frame and the last");
        }

        let mut state = filled();
        save(&mut state, &generation);
        let changes = |state: &State| {
            let changes = state.changes_after(Revision(0)).expect("no change was dropped");
            changes.map(|change| format!("{change:?}")).collect::<Vec<_>>()
        };
        for decoders in DECODERS {
            let (loaded, frames) = load_from(&generation, decoders).unwrap();
            assert!(frames > 30, "there is too little to share: {frames} frames");
            loaded.assert_consistent();
            assert_eq!(loaded.digest(), state.digest());
            assert!(loaded.instances_after(None).eq(state.instances_after(None)));
            assert_eq!(changes(&loaded), changes(&state));
        }
    }

    #[test]
    fn p12_damaged_row_is_found_however_many_threads_decode() {
        let dir = tempfile::tempdir().unwrap();
        let generation = Arc::new(Generation::open_current(dir.path()).unwrap());
        save(&mut filled(), &generation);
        let mut batch = WriteBatch::default();
        let key = instance_key(&TenantId::parse("b").unwrap(), "i100");
        batch.put_cf(Table::Instances.family(&generation.db), key, b"damaged");
        generation.db.write(batch).unwrap();
        for decoders in DECODERS {
            let refused = load_from(&generation, decoders).unwrap_err();
            assert!(matches!(refused, SnapshotError::Row { table: "instances", .. }), "{refused}");
        }
    }
}
