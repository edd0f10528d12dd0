//! Replaces every replica of a service by the steps of docs/guides/deploy.md, and counts the calls that fail.

use std::time::Instant;

use rustix::process::Signal;
use serde_json::json;

use super::DEADLINE;
use super::service::Service;
use super::traffic::Callers;
use crate::cluster::BenchCluster;
use crate::measure::{Measured, own_report};
use crate::plan::Scale;

pub(crate) async fn deploy(cluster: &BenchCluster, scale: &Scale) -> Measured {
    let BenchCluster::Rollcall(nodes) = cluster else { unreachable!("the peers have no recipe for a deploy") };
    let service = Service::new("deployed", nodes, scale);
    let mut replicas = service.start().await;
    let replace_all = async {
        let (started, first_number) = (Instant::now(), replicas.len() + 1);
        for (replica, number) in replicas.iter_mut().zip(first_number..) {
            let new = service.start_replica(number);
            service.wait_until_active(&new).await;
            let mut old = std::mem::replace(replica, new);
            old.process.signal(Signal::TERM);
            old.process.wait_for_exit(DEADLINE).await;
        }
        started.elapsed()
    };
    let (took, calls) = Callers::start(&service).await.count_during(replace_all).await;
    Measured {
        command: format!("suite: rolling deploy of `{}`", service.shown_command()),
        report: own_report("deploy", cluster.target(), took, json!({ "calls": calls })),
    }
}
