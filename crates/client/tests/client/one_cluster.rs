//! A program that renews leases itself is safe from those of another cluster.

use serde_json::json;

use crate::keep_alive::{REGISTER, client, web};
use crate::stub::{Reaction, Stub, problem, registered};

#[tokio::test]
async fn client_for_one_cluster_keeps_to_the_first_that_accepts_a_write() {
    let stub = Stub::start(|request, before| {
        let (status, mut answer) = match (request.line.as_str(), before) {
            // This node has not accepted the write, so its cluster does not count.
            (REGISTER, 0) => (400, problem(400, "invalid_request", None)),
            (REGISTER, _) => (201, registered("web-1", 1, 600_000)),
            _ if request.header("rollcall-cluster") == Some("1") => (421, problem(421, "other_cluster", None)),
            _ => (200, json!({"renewed": 1, "not_found": [], "superseded": []})),
        };
        answer["headers"] = json!({"rollcall-cluster": before});
        Reaction::Answer(status, answer)
    })
    .await;
    let any = client(&stub);
    let one = any.for_one_cluster();
    one.register_instance(&web()).await.expect_err("the first request is refused");
    assert_eq!(one.cluster(), None);
    one.register_instance(&web()).await.expect("registered");
    assert_eq!((one.cluster(), any.cluster()), (Some("1"), None));
    let refused = one.heartbeats(&[1]).await.expect_err("another cluster answers");
    assert!(refused.is_other_cluster() && !refused.is_transient(), "{refused:?}");
    assert_eq!(one.cluster(), Some("1"));
    any.heartbeats(&[1]).await.expect("any cluster may answer");
    let again = one.for_one_cluster();
    again.heartbeats(&[1]).await.expect("its first cluster answers");
    assert_eq!(again.cluster(), Some("4"));
}
