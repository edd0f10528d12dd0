//! The metrics of the previous release, which dashboards and alerts may use.

use std::collections::BTreeSet;

use reqwest::Method;
use rollcall_tests::{Api, Cluster};

use crate::releases::LAST_RELEASE;

/// The test of the upgrade checks all other metrics.
#[tokio::test]
async fn node_with_tls_has_the_metrics_of_the_previous_release() {
    let cluster = Cluster::start_with_tls(1).await;
    assert_all_present(&cluster.nodes[0].api, "said/metrics-tls.txt").await;
}

/// Whether the value of a label may differ: the id of a node, the version of the program, or the boot of the machine.
fn is_free(key: &str, value: &str) -> bool {
    matches!(key, "version" | "boot") || (key == "peer" && value.trim_matches('"').parse::<u64>().is_ok())
}

/// Checks that a node has every series in a file of the release, with the same name, type and labels.
pub(crate) async fn assert_all_present(api: &Api, file: &str) {
    let answer = api.request(Method::GET, "/metrics").send().await.expect("metrics");
    let now = series(&answer.text().await.expect("metrics are text"));
    let before = series(&LAST_RELEASE.text(file));
    let missing: Vec<&String> = before.difference(&now).collect();
    assert!(missing.is_empty(), "{} series are missing:\n{missing:#?}", missing.len());
}

/// The types of metrics, such as `TYPE name gauge`, and the series without their values.
fn series(text: &str) -> BTreeSet<String> {
    let lines = text.lines().filter_map(|line| match line.strip_prefix("# ") {
        Some(comment) => comment.starts_with("TYPE ").then(|| comment.to_owned()),
        None => line.rsplit_once(' ').map(|(series, _)| without_free_labels(series)),
    });
    lines.collect()
}

/// A series with sorted labels.
fn without_free_labels(series: &str) -> String {
    let Some((name, labels)) = series.split_once('{') else { return series.to_owned() };
    // In the files of the release, no label value contains a comma or a brace.
    let mut labels: Vec<&str> = labels.trim_end_matches('}').split(',').collect();
    for label in &mut labels {
        if let Some((key, _)) = label.split_once('=').filter(|(key, value)| is_free(key, value)) {
            *label = key;
        }
    }
    labels.sort_unstable();
    format!("{name}{{{}}}", labels.join(","))
}
