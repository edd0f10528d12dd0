//! Checks that a program runs on its own machine, without a node.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use rollcall_registry::{TenantId, Verdict};

use crate::attempt;
use crate::connector::{Connector, FetchError, RequestError};
use crate::dial::{DialLimits, Dialer};
use crate::headers::ProbeHeaders;
use crate::plan::{Plan, TargetError, plain_target};
use crate::probe::Probe;
use crate::verdict::{Streak, Thresholds};

/// One check, ready to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalProbe(Box<Plan>);

impl LocalProbe {
    /// The owner of a machine may send any method and body, which a node's clients may not.
    pub fn new(probe: &Probe, headers: ProbeHeaders, method: Method, body: Bytes) -> Result<Self, TargetError> {
        let mut plan = probe.plan(headers)?;
        plan.options.own_request = Some(Box::new((method, body)));
        Ok(Self(Box::new(plan)))
    }
}

/// Connects to any address, except those of clouds' metadata services.
pub struct LocalProber(Dialer);

impl Default for LocalProber {
    fn default() -> Self {
        Self(Dialer::new(
            &["0.0.0.0/0", "::/0"].map(|all| all.parse().expect("a network")),
            None,
            DialLimits::default(),
        ))
    }
}

fn tenant() -> TenantId {
    TenantId::parse("local").expect("a valid name")
}

impl LocalProber {
    /// For requests to the server of an `http` or `https` URL.
    pub async fn connector(&self, url: &str, timeout: Duration) -> Result<Connector, FetchError> {
        Ok(self.0.connector(&tenant(), &plain_target(url)?, attempt::ms(timeout)).await.map_err(RequestError)?)
    }

    /// Returns the result, and its cause unless it is healthy. A check that cannot run has failed.
    pub async fn run(&self, LocalProbe(plan): &LocalProbe, timeout: Duration) -> (Verdict, String) {
        let plan = Plan { timeout_ms: attempt::ms(timeout), ..Plan::clone(plan) };
        match attempt::run(&self.0, &tenant(), &plan).await {
            Ok(finding) => {
                (finding.result, finding.faults().next().map(|(_, fault)| fault.to_string()).unwrap_or_default())
            }
            Err(obstacle) => (Verdict::Error, format!("cannot connect: {}", obstacle.reason())),
        }
    }
}

/// The verdict of one check, which changes only after enough results in a row.
#[derive(Clone, Copy, Debug)]
pub struct LocalVerdict {
    streak: Streak,
    needed: Thresholds,
    current: Option<Verdict>,
}

impl LocalVerdict {
    pub fn new(passes: u32, failures: u32) -> Self {
        let needed = Thresholds { passes, failures, obstacles: u32::MAX, finds_errors: true };
        Self { streak: Streak::default(), needed, current: None }
    }

    /// Returns the new verdict, if this result changes it.
    pub fn add(&mut self, result: Verdict) -> Option<Verdict> {
        self.streak.add(result);
        self.streak.verdict(self.current, self.needed).inspect(|verdict| self.current = Some(*verdict))
    }
}
