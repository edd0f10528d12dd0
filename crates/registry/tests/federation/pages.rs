//! Queries that include copies of peers' instances.

use rollcall_registry::{ClusterTime, Filter, InstanceId, PickStrategy, Query, Ranking, Sort, Viewer, Visibility};

use super::{connected, send_all, tenant};

#[test]
fn own_instance_hides_copy() {
    let (_, mut receiver, _) = connected();
    receiver.register("rouge", "y", "http://own", Visibility::Private, false);
    let shown: Vec<_> = receiver.foreign("rouge").into_keys().collect();
    assert_eq!(shown, ["x", "z"]);
    // The viewer must not infer a hidden instance from a missing copy.
    let filter = Filter { viewer: Viewer::named("a stranger"), ..Filter::default() };
    let query = Query {
        tenant: tenant("rouge"),
        filter,
        sort: Sort::Id,
        ranking: Ranking::default(),
        after: None,
        limit: 10,
    };
    let found = receiver.state.query_federated(&query, None).expect("valid input");
    assert_eq!(found.foreign, 3);
}

#[test]
fn federated_pages_merge_in_order() {
    let (_, mut receiver, _) = connected();
    for id in ["a", "xx", "yy", "zz"] {
        receiver.register("rouge", id, "http://own", Visibility::Public, false);
    }
    for limit in 1..9 {
        let mut query = Query {
            tenant: tenant("rouge"),
            filter: Filter::default(),
            sort: Sort::Id,
            ranking: Ranking::default(),
            after: None,
            limit,
        };
        let mut ids = Vec::new();
        let revision = receiver.state.revision();
        loop {
            let first = query.after.is_none();
            let found = receiver.state.query_federated(&query, (!first).then_some(revision)).expect("valid input");
            assert_eq!((found.page.total, found.foreign), (4, 3));
            assert_eq!(found.page.found.len(), found.origins.len());
            for (view, origin) in found.page.found.iter().zip(&found.origins) {
                let id = view.instance.id();
                assert_eq!(origin.is_some(), ["x", "y", "z"].contains(&id), "{id}");
                ids.push(id.to_owned());
            }
            match found.page.next {
                Some(next) => query.after = Some(next),
                None => break,
            }
        }
        assert_eq!(ids, ["a", "x", "xx", "y", "yy", "z", "zz"], "pages of {limit}");
    }
}

#[test]
fn federated_pages_agree_for_many_copies() {
    let (mut origin, mut receiver, mut sender) = connected();
    for n in 0..40 {
        origin.register("red", &format!("f-{n:02}"), "http://1", Visibility::Public, false);
    }
    send_all(&mut origin, &mut receiver, &mut sender, &mut 50);
    receiver.register("rouge", "f-05", "http://own", Visibility::Public, false);
    receiver.register("rouge", "f-06", "http://own", Visibility::Private, false);
    for (viewer, own) in [(Viewer::All, vec!["f-05", "f-06"]), (Viewer::named("a stranger"), vec!["f-05"])] {
        for limit in [1, 2, 3, 7, 100] {
            let filter = Filter { viewer: viewer.clone(), ..Filter::default() };
            let tenant = tenant("rouge");
            let mut query = Query { tenant, filter, sort: Sort::Id, ranking: Ranking::default(), after: None, limit };
            let mut ids = Vec::new();
            loop {
                let found = receiver.state.query_federated(&query, None).expect("the current revision is known");
                assert_eq!((found.page.total, found.foreign), (own.len() as u64, 43 - own.len() as u64));
                for (view, origin) in found.page.found.iter().zip(&found.origins) {
                    assert_eq!(origin.is_none(), own.contains(&view.instance.id()));
                    ids.push(view.instance.id().to_owned());
                }
                let Some(next) = found.page.next else { break };
                query.after = Some(next);
            }
            let many = (0..40).map(|n| format!("f-{n:02}"));
            assert_eq!(ids, many.chain(["x", "y", "z"].map(str::to_owned)).collect::<Vec<_>>(), "pages of {limit}");
        }
    }
}

fn all() -> Query {
    let (tenant, filter, ranking) = (tenant("rouge"), Filter::default(), Ranking::default());
    Query { tenant, filter, sort: Sort::Id, ranking, after: None, limit: 1 }
}

#[test]
fn federated_get_finds_own_instance_or_copy() {
    let (_, mut receiver, _) = connected();
    receiver.register("rouge", "y", "http://own", Visibility::Private, false);
    let url = |receiver: &super::Cluster, id: &str, viewer: &Viewer| {
        let id = InstanceId::parse(id).expect("valid input");
        let (view, origin) = receiver.state.get_federated(&tenant("rouge"), &id, viewer)?;
        Some((view.instance.registration().url.to_owned(), origin.map(|origin| origin.peer.as_str().to_owned())))
    };
    let own = ("http://own".to_owned(), None);
    let others = ("http://1".to_owned(), Some("a".to_owned()));
    assert_eq!(url(&receiver, "x", &Viewer::All), Some(others.clone()));
    assert_eq!(url(&receiver, "y", &Viewer::All), Some(own));
    assert_eq!(url(&receiver, "y", &Viewer::named("a stranger")), Some(others), "a hidden instance does not count");
    assert_eq!(url(&receiver, "w", &Viewer::All), None);
}

#[test]
fn federated_pick_chooses_stale_copies_last() {
    let (_, mut receiver, _) = connected();
    receiver.register("rouge", "own", "http://own", Visibility::Public, false);
    receiver.register("rouge", "x", "http://own", Visibility::Public, false);
    let chosen = |receiver: &super::Cluster, turn: u64| {
        let (picked, origin) = receiver
            .state
            .select(&all(), Some(receiver.now))
            .pick(&all(), PickStrategy::RoundRobin(turn))
            .expect("there are matches");
        (picked.view.instance.id().to_owned(), origin.is_some(), picked.candidates)
    };
    let around = |receiver: &super::Cluster| {
        let mut seen: Vec<_> = (0..4).map(|turn| chosen(receiver, turn)).collect();
        seen.sort();
        seen.dedup();
        seen
    };
    let of = |id: &str, is_foreign: bool, candidates: u64| (id.to_owned(), is_foreign, candidates);
    assert_eq!(around(&receiver), [of("own", false, 4), of("x", false, 4), of("y", true, 4), of("z", true, 4)]);
    receiver.now = ClusterTime(receiver.now.0 + 31_000);
    assert_eq!(around(&receiver), [of("own", false, 2), of("x", false, 2)]);
    for id in ["own", "x"] {
        let (tenant, id) = (tenant("rouge"), InstanceId::parse(id).expect("valid input"));
        let condition = rollcall_registry::Condition::None;
        receiver.apply(rollcall_registry::Command::deregister(tenant, id, None, condition));
    }
    assert_eq!(
        around(&receiver),
        [of("x", true, 3), of("y", true, 3), of("z", true, 3)],
        "stale copies are better than none"
    );
}
