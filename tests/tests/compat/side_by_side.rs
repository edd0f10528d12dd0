//! A node of the previous release and a current one get the same random requests, and must give the same answers. This
//! finds changes to parsing, storing and rendering for which the stored answers have no example.

use std::collections::BTreeSet;
use std::path::Path;

use reqwest::header::CONTENT_TYPE;
use rollcall_tests::{Answer, Api, Cluster, Node};

use crate::answers::Rules;
use crate::release::previous_program;
use crate::releases::LAST_RELEASE;
use crate::requests::{Request, Requests};

const SEED: u64 = 1;
const REQUESTS: usize = 1_500;

#[tokio::test]
async fn random_requests_get_the_answers_of_the_previous_release() {
    let Some(old) = previous_program("the comparison of random requests") else { return };
    let (old, new) = tokio::join!(start(Some(&old)), start(None));
    let rules = Rules::for_new_data(&LAST_RELEASE.json("expected.json"));
    let (mut requests, mut outcomes) = (Requests::new(SEED), BTreeSet::new());
    for number in 0..REQUESTS {
        let request = requests.generate();
        let (expected, found) = tokio::join!(send(&old.nodes[0].api, &request), send(&new.nodes[0].api, &request));
        let differences = differences(&rules, &expected, &found);
        assert!(
            differences.is_empty(),
            "request {number} of seed {SEED}: {} {} {}\n{differences:#?}",
            request.method,
            request.path,
            String::from_utf8_lossy(request.body.as_deref().unwrap_or_default()),
        );
        if let ("register", Some(lease)) = (request.kind, expected.body["lease"]["id"].as_u64()) {
            requests.add_lease(lease);
        }
        outcomes.insert((request.kind, expected.status));
    }
    let wanted: [(&str, &[u16]); 6] = [
        ("register", &[200, 201, 400]),
        ("heartbeat", &[200, 400, 404, 409]),
        ("heartbeats", &[200]),
        ("deregister", &[200, 404]),
        ("get", &[200, 404]),
        ("lookup", &[200, 400]),
    ];
    for (kind, statuses) in wanted {
        for status in statuses {
            assert!(outcomes.contains(&(kind, *status)), "no request of the kind `{kind}` got {status}");
        }
    }
}

async fn start(program: Option<&Path>) -> Cluster {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::new(directory.path(), "node", Vec::new());
    node.set_program(program);
    Cluster::bootstrap(directory, vec![node]).await
}

async fn send(api: &Api, request: &Request) -> Answer {
    let mut builder = api.request(request.method.clone(), &request.path);
    if let Some(body) = &request.body {
        builder = builder.header(CONTENT_TYPE, "application/json").body(body.clone());
    }
    api.send(builder).await.unwrap_or_else(|error| panic!("{} {}: {error:?}", request.method, request.path))
}

fn differences(rules: &Rules, expected: &Answer, found: &Answer) -> Vec<String> {
    if found.status != expected.status {
        return vec![format!("{} {} became {} {}", expected.status, expected.body, found.status, found.body)];
    }
    let mut differences = rules.differences(&expected.body, &found.body);
    for name in ["content-type", "etag", "rollcall-revision"] {
        let (before, now) = (expected.headers.get(name), found.headers.get(name));
        if before.is_some() && now != before {
            differences.push(format!("the header {name} is {now:?}, and was {before:?}"));
        }
    }
    differences
}
