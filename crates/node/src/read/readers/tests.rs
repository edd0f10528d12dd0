use std::sync::mpsc;
use std::thread::{self, ThreadId};

use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::fair::{FairQueues, Queue};
use super::*;
use crate::background::metrics::ReaderMetrics;

const READ: Urgency = Urgency::Read { patience: Duration::from_secs(600) };

/// With one thread.
fn pool() -> (Arc<Pool>, ReaderMetrics) {
    let metrics = ReaderMetrics::default();
    (Arc::new(Pool::new(2, metrics.clone())), metrics)
}

fn tenant(name: &'static str) -> impl Fn() -> Share {
    move || Share(Some(TenantId::parse(name).unwrap()))
}

fn compute(time: Duration) -> ThreadId {
    let end = thread_time() + time;
    while thread_time() < end {}
    thread::current().id()
}

async fn scan() -> ThreadId {
    compute(2 * CHEAP_STEP);
    pause().await;
    thread::current().id()
}

async fn endless_scan() {
    loop {
        pause().await;
    }
}

fn expensive() -> WorkKind {
    let kind = WorkKind::new();
    kind.record(Duration::from_secs(60));
    kind
}

#[tokio::test]
async fn p15_only_long_work_leaves_the_clients_threads() {
    let ((pool, _), here) = (pool(), thread::current().id());
    for urgency in [READ, Urgency::Stream, Urgency::Urgent] {
        let (kind, cheap) = (WorkKind::new(), async { thread::current().id() });
        assert_eq!(run(&pool, &kind, urgency, tenant("a"), cheap.boxed()).await.unwrap(), here);
        assert_ne!(run(&pool, &kind, urgency, tenant("a"), scan().boxed()).await.unwrap(), here);
    }
}

#[tokio::test]
async fn p15_work_that_never_pauses_sends_its_kind_away() {
    let ((pool, _), kind, here) = (pool(), WorkKind::new(), thread::current().id());
    let work = |ms| async move { compute(Duration::from_millis(ms)) }.boxed();
    assert_eq!(run(&pool, &kind, READ, tenant("a"), work(300)).await.unwrap(), here);
    assert_ne!(run(&pool, &kind, READ, tenant("a"), work(0)).await.unwrap(), here);
    assert_eq!(run(&pool, &kind, Urgency::Urgent, tenant("a"), work(0)).await.unwrap(), here);
}

#[tokio::test]
async fn p15_endless_work_holds_up_only_long_work_of_its_tenant_and_kind() {
    let ((pool, metrics), kind, other_kind) = (pool(), expensive(), expensive());
    let mut endless = run(&pool, &kind, READ, tenant("a"), endless_scan().boxed()).boxed();
    assert!((&mut endless).now_or_never().is_none());
    run(&pool, &kind, READ, tenant("b"), scan().boxed()).await.unwrap();
    run(&pool, &other_kind, READ, tenant("a"), scan().boxed()).await.unwrap();
    run(&pool, &kind, READ, tenant("a"), async {}.boxed()).await.unwrap();
    let impatient = Urgency::Read { patience: Duration::from_millis(20) };
    let refused = run(&pool, &kind, impatient, tenant("a"), endless_scan().boxed()).await;
    assert!(matches!(refused, Err(Error::Overloaded(_))), "{refused:?}");

    // Its client leaves.
    drop(endless);
    run(&pool, &kind, READ, tenant("a"), scan().boxed()).await.unwrap();
    assert_eq!((metrics.refused.get(), metrics.abandoned.get(), metrics.waiting.get()), (1, 1, 0));
}

#[tokio::test]
async fn p15_waiting_work_is_dropped_with_its_client() {
    let ((pool, _), kind) = (pool(), expensive());
    let (_release, released) = mpsc::channel::<()>();
    let mut blocking = run(&pool, &kind, READ, tenant("a"), async move { released.recv() }.boxed()).boxed();
    assert!((&mut blocking).now_or_never().is_none());
    let (ran, has_run) = mpsc::channel();
    assert!(run(&pool, &kind, READ, tenant("a"), async move { ran.send(()) }.boxed()).now_or_never().is_none());
    assert_eq!(has_run.try_recv(), Err(mpsc::TryRecvError::Disconnected));
}

#[tokio::test]
async fn p15_cpu_time_of_a_read_is_bounded() {
    let mut pool = Pool::new(2, ReaderMetrics::default());
    pool.read_time_max = Duration::from_millis(10);
    let refused = run(&Arc::new(pool), &WorkKind::new(), READ, tenant("a"), endless_scan().boxed()).await;
    assert!(refused.unwrap_err().to_string().contains("narrower filter"));
}

#[tokio::test]
async fn work_that_waits_or_panics_takes_no_thread() {
    let ((pool, _), kind) = (pool(), expensive());
    let (wake, woken) = oneshot::channel();
    let mut waiting = run(&pool, &kind, READ, tenant("a"), woken.boxed()).boxed();
    assert!((&mut waiting).now_or_never().is_none());
    let panicking = run::<()>(&pool, &kind, READ, tenant("a"), async { panic!("boom") }.boxed());
    assert!(std::panic::AssertUnwindSafe(panicking).catch_unwind().await.is_err());
    wake.send(7).unwrap();
    assert_eq!(waiting.await.unwrap(), Ok(7));
}

#[tokio::test(start_paused = true)]
async fn p15_only_a_read_behind_another_is_refused() {
    let ((pool, metrics), lock) = (pool(), Arc::new(tokio::sync::Mutex::new(())));
    let _held = lock.lock().await;
    let wait = || behind_others(lock.clone().lock_owned()).map(drop).boxed();
    let end = async |urgency, work| {
        let kind = WorkKind::new();
        tokio::time::timeout(Duration::from_secs(700), run(&pool, &kind, urgency, tenant("a"), work)).await.ok()
    };
    assert!(matches!(end(READ, wait()).await, Some(Err(Error::Overloaded(_)))));
    let given_up = wait();
    let long_poll = async move {
        assert!(given_up.now_or_never().is_none());
        std::future::pending().await
    };
    for (urgency, work) in [(Urgency::Stream, wait()), (Urgency::Urgent, wait()), (READ, long_poll.boxed())] {
        assert!(end(urgency, work).await.is_none(), "{urgency:?}");
    }
    assert_eq!(metrics.refused.get(), 1);
}

/// The cost of each step in milliseconds, for a queue that never ends.
impl Queue for u64 {
    fn waiting(&self) -> usize {
        1
    }
}

#[test]
fn queues_get_equal_time_whatever_their_steps_cost_and_whenever_they_begin() {
    let mut queues = FairQueues::<u64, u64>::default();
    *queues.charge(&1, Duration::from_secs(100)) = 1;
    *queues.of(&10) = 10;
    let mut used = [0_u64; 11];
    for _ in 0..1_100 {
        let cost = *queues.next().unwrap();
        queues.charge(&cost, Duration::from_millis(cost));
        used[usize::try_from(cost).unwrap()] += cost;
    }
    assert!(used[1].abs_diff(used[10]) <= 10, "{used:?}");
}
