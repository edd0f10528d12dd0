//! openraft answers a request first, and publishes its metrics afterwards. On a busy machine, that can be much later.

use std::fmt::Debug;

use rollcall_replica::{Operation, OperationOptions};
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::field::Field;
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use super::*;

/// Stops openraft at the line that it logs just before it publishes its metrics, until no other task can go on. So
/// each task that an answer has woken reads the old metrics, unless it waits for the new ones.
#[derive(Clone, Default)]
struct LateMetrics {
    enabled: Arc<AtomicBool>,
    delays: Arc<AtomicUsize>,
}

impl<S: Subscriber> Layer<S> for LateMetrics {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if !self.enabled.load(SeqCst) || event.metadata().target() != "openraft::core::raft_core" {
            return;
        }
        event.record(&mut |_: &Field, value: &dyn Debug| {
            if format!("{value:?}").starts_with("report metrics") {
                self.delays.fetch_add(1, SeqCst);
                let runtime = Handle::current();
                // The count is odd while the runtime's only worker has nothing to do.
                let is_idle = || async { runtime.metrics().worker_park_unpark_count(0) % 2 == 1 };
                tokio::task::block_in_place(|| runtime.block_on(until("an idle runtime", is_idle)));
            }
        });
    }
}

impl LateMetrics {
    /// Only the threads of this runtime are affected.
    fn runtime(&self) -> Runtime {
        let dispatch = Dispatch::new(tracing_subscriber::registry().with(self.clone()));
        // The subscriber stays until the thread ends.
        let subscribe = move || std::mem::forget(tracing::dispatcher::set_default(&dispatch));
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).enable_all().on_thread_start(subscribe).build().expect("a runtime")
    }
}

#[test]
fn change_can_follow_the_last_one_at_once() {
    let late = LateMetrics::default();
    let runtime = late.runtime();
    // As a task, the test keeps the worker busy while it runs.
    let test = runtime.spawn(async move {
        let (dir, network) = (TempDir::new().unwrap(), Network::default());
        // A single voter keeps its leadership, however slow it is.
        let a = network.start(&dir, "a", StartMode::Bootstrap).await;
        let join = StartMode::Join { peers: vec!["a".to_owned()], token: None };
        let node_id = network.start_as(&dir, "b", join, true).await.node_id();
        // A member that runs would announce its real address again.
        network.end("b").await;
        late.enabled.store(true, SeqCst);
        let mut seen = a.status().await.membership_index;
        for port in 8000..8005 {
            let address = format!("b:{port}");
            let (peer_address, api_address) = ("b".to_owned(), Some(address.clone()));
            let relocate = Operation::Relocate { node_id, peer_address, api_address };
            let options = OperationOptions { if_membership: Some(seen), ..OperationOptions::default() };
            let report = a.operate(relocate, options, soon()).await.unwrap();
            assert!(report.membership_index > seen, "the report names the membership before the change");
            seen = report.membership_index;
            let status = a.status().await;
            assert_eq!((status.members_changing, &status.members[1].api_address), (false, &address));
        }
        assert!(late.delays.load(SeqCst) > 0, "openraft must log `report metrics`, where this test stops it");
        a.shutdown().await;
    });
    runtime.block_on(test).expect("the test passes");
}
