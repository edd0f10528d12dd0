use futures_util::FutureExt;
use rollcall_registry::{BatchId, LeaseId, LeaseSet, TenantId};

use super::*;
use crate::write::merged::{OutcomeLayout, merge};

fn renew(tenant: &str, leases: &[u64]) -> Command {
    let leases = leases.iter().map(|l| LeaseId(*l)).collect();
    Command::Renew { tenant: TenantId::parse(tenant).unwrap(), leases: LeaseSet::new(leases), by: None }
}

fn request(command: Command) -> Request {
    Request { commands: vec![command], ..Request::default() }
}

const ORIGIN: BatchId = BatchId { node: 1, start: 2, batch: 3 };

fn alone() -> PreviousBatch {
    PreviousBatch { clients: 0, took: Duration::ZERO, answered_at: Instant::now() }
}

fn busy(answered_at: Instant) -> PreviousBatch {
    PreviousBatch { clients: 20, took: GROUP_COMMIT_WAIT_MAX, answered_at }
}

#[tokio::test]
async fn batch_waits_for_as_many_requests_as_before() {
    let (queue, mut waiting) = channel(false);
    let submit = |n: u64| {
        let queue = queue.clone();
        tokio::spawn(async move { queue.submit(request(renew("a", &[n])), soon()).await })
    };
    let mut asked: Vec<_> = (0..19).map(submit).collect();
    while queue.sender.capacity() > WAITING_MAX - 19 {
        tokio::task::yield_now().await;
    }
    // The last request arrives while the batch waits for it.
    let mut last = None;
    let (batch, ()) = tokio::join!(waiting.next_batch(busy(soon())), async {
        while queue.sender.capacity() < WAITING_MAX {
            tokio::task::yield_now().await;
        }
        last = Some(submit(19));
    });
    assert_eq!(batch.unwrap().len(), 20);
    // Fewer requests arrive, and the time is over. The batch does not wait any longer.
    asked.extend((0..5).map(submit).chain(last));
    while queue.sender.capacity() > WAITING_MAX - 5 {
        tokio::task::yield_now().await;
    }
    assert_eq!(waiting.next_batch(busy(Instant::now() - GROUP_COMMIT_WAIT_MAX)).await.unwrap().len(), 5);
}

#[tokio::test]
async fn batch_of_a_follower_counts_as_its_clients() {
    let (queue, mut waiting) = channel(false);
    for (clients, is_enough) in [(19, false), (20, true)] {
        let leases: Vec<u64> = (1..=clients).collect();
        let forwarded = Request { local_only: true, ..request(renew("a", &leases)) };
        assert!(queue.submit(forwarded, soon()).now_or_never().is_none());
        let batch = waiting.next_batch(busy(soon())).now_or_never();
        assert_eq!(batch.is_some(), is_enough, "{clients}");
    }
}

#[tokio::test]
async fn request_in_no_hurry_waits_for_another_one() {
    let (queue, mut waiting) = channel(false);
    let mut first = pin!(queue.submit_with(request(renew("a", &[1])), Haste::AloneAt(soon()), soon()));
    assert!(first.as_mut().now_or_never().is_none());
    let mut batch = pin!(waiting.next_batch(alone()));
    assert!(batch.as_mut().now_or_never().is_none());
    assert!(queue.submit(request(renew("a", &[2])), soon()).now_or_never().is_none());
    let batch = batch.now_or_never().flatten().expect("the second request does not wait");
    let commands: Vec<_> = batch.iter().flat_map(|queued| queued.request.commands.clone()).collect();
    assert_eq!(commands, [renew("a", &[1]), renew("a", &[2])]);
}

#[tokio::test(start_paused = true)]
async fn request_in_no_hurry_goes_alone_at_its_time() {
    let (queue, mut waiting) = channel(false);
    let alone_at = Instant::now() + Duration::from_millis(4);
    assert!(queue.submit_with(request(renew("a", &[1])), Haste::AloneAt(alone_at), soon()).now_or_never().is_none());
    assert_eq!(waiting.next_batch(alone()).await.unwrap().len(), 1);
    assert_eq!(Instant::now(), alone_at);
}

#[tokio::test]
async fn request_in_no_hurry_does_not_delay_an_earlier_one() {
    let (queue, mut waiting) = channel(false);
    assert!(queue.submit(request(renew("a", &[1])), soon()).now_or_never().is_none());
    assert!(queue.submit_with(request(renew("a", &[2])), Haste::AloneAt(soon()), soon()).now_or_never().is_none());
    assert_eq!(waiting.next_batch(alone()).now_or_never().flatten().map(|batch| batch.len()), Some(2));
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

#[tokio::test]
async fn renewals_of_one_tenant_share_a_command() {
    let (queue, mut waiting) = channel(false);
    let submit = |command| {
        let queue = queue.clone();
        tokio::spawn(async move { queue.submit(request(command), soon()).await })
    };
    let asked = [renew("a", &[3, 5]), renew("b", &[4]), renew("a", &[5, 9])].map(submit);
    while queue.sender.capacity() > WAITING_MAX - 3 {
        tokio::task::yield_now().await;
    }
    let mut batch = waiting.next_batch(alone()).await.unwrap();
    assert_eq!(batch.len(), 3);
    mark_in_flight(&mut batch);
    let mut merged = merge(&batch, ORIGIN);
    let commands = merged.take_commands();
    assert_eq!(commands, (vec![renew("a", &[3, 5, 9]), renew("b", &[4])], Vec::new()));
    let set = |leases: &[u64]| LeaseSet::new(leases.iter().map(|l| LeaseId(*l)).collect());
    let outcomes = vec![
        Outcome::Renewed { not_found: set(&[9]), superseded: set(&[5]) },
        Outcome::Renewed { not_found: set(&[]), superseded: set(&[]) },
    ];
    let timings = BatchTimings { batch: 1, dequeued_at: Instant::now(), committed_at: Instant::now() };
    let log_id = openraft::testing::log_id::<rollcall_storage::TypeConfig>(1, 1, 1);
    let answer = Answer { outcomes, revision: Revision(1), log_id, timings };
    merged.distribute(batch, &answer, &OutcomeLayout::new(&commands));
    let answers = futures_util::future::join_all(asked).await;
    let answers: Vec<_> = answers.into_iter().map(|answer| answer.unwrap().unwrap().outcomes).collect();
    assert_eq!(answers[0], [Outcome::Renewed { not_found: set(&[]), superseded: set(&[5]) }]);
    assert_eq!(answers[1], [Outcome::Renewed { not_found: set(&[]), superseded: set(&[]) }]);
    assert_eq!(answers[2], [Outcome::Renewed { not_found: set(&[9]), superseded: set(&[5]) }]);
}

#[test]
fn commands_of_one_client_are_split_only_if_they_exceed_an_entry() {
    let parts = |commands: Vec<Command>| split_commands(commands).iter().map(Vec::len).collect::<Vec<_>>();
    assert!(parts(Vec::new()).is_empty());
    assert_eq!(parts(vec![renew("a", &[1]); BATCH_KIB_MAX]), [BATCH_KIB_MAX]);
    assert_eq!(parts(vec![renew("a", &[1]); BATCH_KIB_MAX + 1]), [BATCH_KIB_MAX, 1]);
    // Each takes half of an entry and a little more.
    let large = renew("a", &(0..BATCH_KIB_MAX as u64 * 64).collect::<Vec<_>>());
    assert_eq!(parts(vec![large.clone(), renew("a", &[1]), large]), [2, 1]);
    for part in split_commands(vec![renew("a", &[1]); 3 * BATCH_KIB_MAX]) {
        assert!(Request { commands: part, ..Request::default() }.fits_entry());
    }
}

#[tokio::test(start_paused = true)]
async fn unsent_command_is_not_applied() {
    let (queue, mut waiting) = channel(false);
    let deadline = Instant::now() + Duration::from_millis(100);
    let error = queue.submit(request(renew("a", &[1])), deadline).await.unwrap_err();
    assert_eq!(error, SubmitError::NoLeader);
    let mut batch = waiting.next_batch(alone()).await.unwrap();
    mark_in_flight(&mut batch);
    assert!(batch.is_empty(), "a withdrawn command must not be sent");
}

#[tokio::test]
async fn p1_abandoned_command_is_not_sent() {
    let (queue, mut waiting) = channel(false);
    let asked = tokio::spawn(async move { queue.submit(request(renew("a", &[1])), soon()).await });
    let mut batch = waiting.next_batch(alone()).await.unwrap();
    mark_in_flight(&mut batch);
    assert_eq!(batch.len(), 1);
    // There is no leader, so clients may withdraw the request. This one just hangs up.
    mark_waiting(&batch);
    asked.abort();
    assert!(asked.await.unwrap_err().is_cancelled());
    mark_in_flight(&mut batch);
    assert!(batch.is_empty(), "a write would be applied although its client is gone");
}

#[tokio::test(start_paused = true)]
async fn unanswered_command_is_unknown() {
    let (queue, mut waiting) = channel(false);
    let deadline = Instant::now() + Duration::from_millis(100);
    let sending = tokio::spawn(async move {
        let mut batch = waiting.next_batch(alone()).await.unwrap();
        mark_in_flight(&mut batch);
        std::future::pending::<()>().await;
        drop(batch);
    });
    let error = queue.submit(request(renew("a", &[1])), deadline).await.unwrap_err();
    assert_eq!(error, SubmitError::Unknown);
    sending.abort();
}

/// None if the request waits now. Nothing answers it.
fn refused_at_once(queue: &Queue, command: Command) -> Option<SubmitError> {
    let submit = queue.submit(request(command), soon());
    submit.now_or_never().map(|refused| refused.expect_err("nobody answers here"))
}

#[tokio::test]
async fn p11_full_queue_still_accepts_renewals() {
    let (queue, _waiting) = channel(false);
    let deregister = || {
        Command::deregister(
            TenantId::parse("a").unwrap(),
            rollcall_registry::InstanceId::parse("i").unwrap(),
            None,
            rollcall_registry::Condition::None,
        )
    };
    for _ in 0..WAITING_MAX - RESERVED_FOR_RENEWALS {
        assert_eq!(refused_at_once(&queue, deregister()), None);
    }
    assert!(matches!(refused_at_once(&queue, deregister()), Some(SubmitError::Overloaded { .. })));
    assert_eq!(refused_at_once(&queue, renew("a", &[1])), None);
}

#[tokio::test]
async fn p11_queue_is_bounded_in_bytes() {
    let (queue, mut waiting) = channel(false);
    // So large that the memory limit is reached long before the number of requests.
    let leases: Vec<u64> = (1..=100_000).collect();
    let command = || renew("a", &leases);
    let kib = approximate_kib(&command());
    let most = WAITING_KIB_MAX / kib;
    assert!(most < WAITING_MAX / 4, "the count would be the limit");
    for _ in 0..most {
        assert_eq!(refused_at_once(&queue, command()), None);
    }
    let refused = refused_at_once(&queue, command());
    assert!(matches!(refused, Some(SubmitError::Overloaded { .. })), "{refused:?}");
    // Taking a batch frees its memory.
    drop(waiting.next_batch(alone()).await.unwrap());
    assert_eq!(refused_at_once(&queue, command()), None);
}

#[tokio::test]
async fn p11_queue_is_bounded_in_number() {
    let (queue, _waiting) = channel(false);
    for _ in 0..WAITING_MAX {
        assert_eq!(refused_at_once(&queue, renew("a", &[1])), None);
    }
    let refused = refused_at_once(&queue, renew("a", &[1]));
    assert!(matches!(refused, Some(SubmitError::Overloaded { .. })), "{refused:?}");
    assert!(queue.memory.available_permits() > WAITING_KIB_MAX / 2, "the memory was the limit");
}
