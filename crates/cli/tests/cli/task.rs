//! `rollcall discover --task` and `rollcall pick --task`, with stubs of nodes.

use serde_json::{Value, json};

use crate::support::{Stub, discovered, problem, rollcall, run, service};

fn search(command: &str, status: u16, body: Value) -> (Option<i32>, String, String) {
    let stub = Stub::start(move |_| (status, body.clone()));
    let result = run(&mut rollcall(&[command, "--task", "pay, now", "--zone", "a", "--endpoint", &stub.endpoint]));
    let asked: String = stub.requests.try_iter().collect();
    assert!(asked.contains("task=pay%2C+now") && asked.contains("zone=a"), "{asked}");
    result
}

#[test]
fn results_show_scores_skills_and_the_method() {
    let method = json!({"by": "words", "reason": "slow", "detail": "the model is slow"});
    let mut found = service("office");
    (found["score"], found["weak"], found["matched_skills"]) = (json!(12), json!(true), json!(["pay_bill"]));
    let picked = json!({"service": found, "strategy": "rank", "candidates": 1, "revision": 1, "search": method});
    let mut page = discovered(vec![found]);
    page["search"] = method;
    for (command, body) in [("discover", page), ("pick", picked)] {
        let (code, out, err) = search(command, 200, body);
        assert_eq!(code, Some(0), "{err}");
        for part in ["office", "12 (weak)", "pay_bill", "searched by words: the model is slow"] {
            assert!(out.contains(part), "{part} in {out}");
        }
    }
}

#[test]
fn answer_without_scores_gives_no_result() {
    let (code, out, err) = search("discover", 200, discovered(vec![service("web")]));
    assert!(code != Some(0) && out.is_empty() && err.contains("`score`"), "{out}{err}");
}

#[test]
fn pick_sends_exclusions_and_leaves_the_strategy_to_the_node() {
    let stub = Stub::start(|_| (404, problem(404, "nobody_fits")));
    run(&mut rollcall(&["pick", "--task=pay", "--exclude=a", "--exclude=b", "--endpoint", &stub.endpoint]));
    let asked: String = stub.requests.try_iter().collect();
    assert!(asked.contains("exclude=a&exclude=b") && !asked.contains("strategy"), "{asked}");
}
