use rollcall_registry::{
    AlertForm, AlertSecret, ClusterTime, Condition, InstanceId, Options, Proposal, Registration, ServiceName, Status,
    Term,
};

use super::*;

#[test]
fn clock_advances_while_stamps_stand_still() {
    let started_at = Instant::now();
    let mut clock = Clock { base_ms: 0, base_at: started_at };
    let mut read = |wall, after_s| clock.read(wall, started_at + Duration::from_secs(after_s));
    // The stamps are an hour ahead, but each minute still counts.
    assert_eq!(read(3_600_000, 0), 3_600_000);
    assert_eq!(read(3_600_000, 60), 3_660_000);
    assert_eq!(read(3_600_000, 120), 3_720_000);
    assert_eq!(read(7_200_000, 121), 7_200_000);
}

#[tokio::test]
async fn next_leader_sends_alerts_that_were_due_but_unsent() {
    const INTERVAL_MS: u32 = 60_000;
    let (tenant, mut state) = (TenantId::parse("t").unwrap(), State::for_test(Options::default()));
    let id = |id: &str| InstanceId::parse(id).unwrap();
    let register = |name: &str| {
        Command::register(
            tenant.clone(),
            Registration::new(id(name), ServiceName::parse("n").unwrap(), "http://a", 600_000).pack(),
            Condition::None,
        )
    };
    let heartbeat = |status| Command::Heartbeat {
        tenant: tenant.clone(),
        id: id("a"),
        lease: None,
        status: Some(status),
        metadata: None,
        by: None,
    };
    for (at, command) in [
        (0, register("a")),
        (100_000, heartbeat(Status::Error)),
        (110_000, heartbeat(Status::Active)),
        // At this time, the alert about the recovery of `a` is due.
        (161_000, register("b")),
        (162_000, register("c")),
    ] {
        let (stamp, wall) = (ClusterTime(at), WallTime(at));
        state.apply(Term(1), &Proposal { stamp, wall, commands: vec![command], once: Vec::new() });
    }
    let Batch { changes, .. } = Batch::read(&state, None, Revision(0)).unwrap();

    let receiver = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = AlertTarget {
        url: format!("http://{}/", receiver.local_addr().unwrap()).into(),
        form: AlertForm::Json,
        secret: AlertSecret::parse("a secret of some length").unwrap(),
        interval_ms: INTERVAL_MS,
    };
    let target = NamedTarget { tenant: tenant.clone(), name: "pager".to_owned(), target };
    let saved = AlertProgress { revision: Revision(2), ..AlertProgress::default() };
    let mut queue = TargetQueue::start(
        target,
        AlertSource::for_test(),
        saved,
        WebhookClient::new(&[], 1),
        AlertMetrics::default(),
    );
    changes[..2].iter().for_each(|change| queue.replay(change));
    for change in &changes[2..] {
        queue.process(change);
        if change.revision == Revision(3) {
            queue.push_due(&Downs::default(), Vec::new(), 150_000);
        }
    }
    queue.push_due(&Downs::default(), Vec::new(), 162_000);

    let saved = queue.unsaved_position(0).unwrap().0.revision;
    let mut next = Tracker::new(INTERVAL_MS.into(), EXPIRED_MEMORY_MS);
    changes.iter().filter(|change| change.revision <= saved).for_each(|change| replay(&mut next, change));
    let alerts: Vec<_> = next.take_due(162_000, usize::MAX).into_iter().map(|alert| alert.revision).collect();
    assert_eq!(alerts, [Revision(3)]);
}

#[test]
fn protection_phases_are_sent_in_order() {
    let steps = |mut sent: ProtectionPhase, current: ProtectionPhase| {
        let mut steps = Vec::new();
        while let Some((next, begins)) = next_protection_phase(sent, current) {
            steps.push((next, begins));
            sent = next;
            assert!(steps.len() < 5, "{steps:?}");
        }
        steps
    };
    assert_eq!(steps((0, false), (0, false)), []);
    assert_eq!(steps((0, false), (1, true)), [((1, true), true)]);
    assert_eq!(steps((1, true), (1, false)), [((1, false), false)]);
    // Protection began and ended between two checks.
    assert_eq!(steps((1, false), (2, false)), [((2, true), true), ((2, false), false)]);
    assert_eq!(steps((1, true), (3, true)), [((3, true), true)]);
    // An operator switched protection off, and perhaps on again.
    assert_eq!(steps((2, true), (0, false)), [((0, false), false)]);
    assert_eq!(steps((2, false), (0, false)), []);
    assert_eq!(steps((2, false), (1, true)), [((1, true), true)]);
}

#[test]
fn p10_target_that_is_behind_keeps_its_changes_beside_a_busy_tenant() {
    let history = rollcall_registry::HistoryLimits { changes_max: 10, ..Default::default() };
    let mut state = State::for_test(Options { history, ..Options::default() });
    let [shop, ci] = ["shop", "ci"].map(|name| TenantId::parse(name).unwrap());
    let register = |tenant: &TenantId, id: &str| {
        let (id, name) = (InstanceId::parse(id).unwrap(), ServiceName::parse("n").unwrap());
        Command::register(tenant.clone(), Registration::new(id, name, "http://a", 600_000).pack(), Condition::None)
    };
    let (id, status) = (InstanceId::parse("a").unwrap(), Some(Status::Error));
    let failure = Command::Heartbeat { tenant: shop.clone(), id, lease: None, status, metadata: None, by: None };
    let mut commands = vec![Command::Tenancy(rollcall_registry::TenancyCommand::AdoptRules), register(&shop, "a")];
    commands.push(failure);
    commands.extend((0..50).map(|n| register(&ci, &n.to_string())));
    state.apply(Term(1), &Proposal { stamp: ClusterTime(0), wall: WallTime(0), commands, once: Vec::new() });

    assert!(Batch::read(&state, None, Revision(1)).is_none());
    let batch = Batch::read(&state, Some(&shop), Revision(1)).unwrap();
    let revisions: Vec<_> = batch.changes.iter().map(|change| change.revision).collect();
    assert_eq!((revisions, batch.next), (vec![Revision(2)], state.revision()));
}
