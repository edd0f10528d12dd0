//! The two callers of the benchmark. One uses a directory of the Python SDK. The other lets a node pick an
//! instance for each call, and never tries again.

use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rollcall_bench::chain;
use rollcall_comparison::generator::ms;
use rollcall_tests::{Api, Process, clean_command, wait_until, workspace};
use rustix::process::Signal;
use serde::Serialize;
use serde_json::json;

use super::service::Service;
use super::{DEADLINE, paced};

/// With 20 ms for a request, the service has open calls of each caller at all times.
const CALL_INTERVAL: Duration = Duration::from_millis(10);

/// A call fails if it takes longer. That is httpx2's default.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How many different errors a report lists for a caller.
const EXAMPLES_MAX: usize = 5;

/// The calls of one caller.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Calls {
    all: u64,
    failed: u64,
    error_examples: Vec<String>,
}

impl FromIterator<Result<(), String>> for Calls {
    fn from_iter<I: IntoIterator<Item = Result<(), String>>>(results: I) -> Self {
        let mut calls = Self::default();
        for result in results {
            calls.all += 1;
            if let Err(error) = result {
                calls.failed += 1;
                if calls.error_examples.len() < EXAMPLES_MAX && !calls.error_examples.contains(&error) {
                    calls.error_examples.push(error);
                }
            }
        }
        calls
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Traffic {
    directory: Calls,
    picks: Calls,
}

pub(super) struct Callers<'a> {
    service: &'a Service<'a>,
    directory: DirectoryCaller,
    http: reqwest::Client,
}

impl<'a> Callers<'a> {
    pub(super) async fn start(service: &'a Service<'a>) -> Self {
        // Each call has a new connection, as with `curl`.
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).pool_max_idle_per_host(0);
        let http = http.timeout(CALL_TIMEOUT).build().expect("a plain client");
        Self { service, directory: DirectoryCaller::start(service).await, http }
    }

    /// Counts the calls of both callers while `work` runs, and those that are open at its end.
    pub(super) async fn count_during<T>(self, work: impl Future<Output = T>) -> (T, Traffic) {
        let Self { service, directory, http } = self;
        let (http, nodes) = (&http, &service.cluster.nodes);
        let call = |number: usize| async move {
            pick_and_call(&nodes[number % nodes.len()].api, service.name, http).await.map_err(|error| chain(&*error))
        };
        let earlier = results(&directory.output()).count();
        let work = async {
            let result = work.await;
            directory.process.signal(Signal::TERM);
            result
        };
        let (result, picks) = paced::during(work, CALL_INTERVAL, call).await;
        let directory = results(&directory.finish().await).skip(earlier).collect();
        (result, Traffic { directory, picks: picks.into_iter().collect() })
    }
}

async fn pick_and_call(node: &Api, service: &str, http: &reqwest::Client) -> Result<(), Box<dyn Error>> {
    let picked = node.try_get(&format!("/api/services/pick?name={service}&strategy=weighted")).await?;
    let url = picked.body["service"]["url"].as_str();
    let url = url.ok_or_else(|| format!("the pick was refused with {} {}", picked.status, picked.body["code"]))?;
    http.post(url).json(&json!({})).send().await?.error_for_status()?.bytes().await?;
    Ok(())
}

struct DirectoryCaller {
    process: Process,
    log: PathBuf,
}

impl DirectoryCaller {
    /// Waits until a call has succeeded.
    async fn start(service: &Service<'_>) -> Self {
        let mut command = clean_command(&service.python);
        command.env("ROLLCALL_ENDPOINTS", service.cluster.endpoints()).env("NO_PROXY", "*");
        command.env("PYTHONPATH", workspace().join("sdk/python/src"));
        command.arg(workspace().join("tests/comparison/paced_calls.py")).arg(service.name);
        command.args([CALL_INTERVAL, CALL_TIMEOUT].map(|time| ms(time).to_string()));
        let mut caller = Self { process: Process::default(), log: service.log(&format!("{}-caller", service.name)) };
        caller.process.start(command, &caller.log);
        wait_until("a call through the directory succeeds", DEADLINE, || {
            let (status, output) = (caller.process.exit_status(), caller.output());
            assert!(status.is_none(), "the caller with a directory has ended: {output}");
            std::future::ready(results(&output).find_map(Result::ok))
        })
        .await;
        caller
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.log).expect("the output of the caller")
    }

    /// Waits until the caller has finished its open calls after SIGTERM, and returns its whole output.
    async fn finish(mut self) -> String {
        let status = self.process.wait_for_exit(DEADLINE).await;
        let output = self.output();
        assert!(status.success(), "the caller with a directory ended with {status}: {:?}", output.lines().last());
        output
    }
}

/// The calls in the output of `paced_calls.py`. Other lines are the SDK's warnings.
fn results(output: &str) -> impl Iterator<Item = Result<(), String>> {
    output.lines().filter_map(|line| match line {
        "ok" => Some(Ok(())),
        _ => line.strip_prefix("failed: ").map(|error| Err(error.to_owned())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_failed_call_counts_and_warnings_do_not() {
        let calls: Calls = results("ok\nfailed: reset\nthe node is stale\nfailed: reset\nok\n").collect();
        assert_eq!(calls, Calls { all: 4, failed: 2, error_examples: vec!["reset".to_owned()] });
    }
}
