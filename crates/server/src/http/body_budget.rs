//! The memory of request bodies. A request gets its share before it uses it.
//!
//! A body passes three stages, and each has a budget of its own:
//!
//! 1. Its text is counted as it arrives, so a client that announces much and sends nothing takes nothing.
//! 2. If that budget is used up, the request waits for room for its whole text.
//! 3. It waits for room for its tree.
//!
//! A request waits only for a later stage than those that it holds, so no two requests wait for each other. The stages
//! with queues have lanes, so usual heartbeats and small requests never wait behind large ones (P15). Tenants share
//! each budget by the rule of [`rollcall_limiter`].

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use rollcall_api::json::TreeSize;
use rollcall_limiter::Limiter;
use rollcall_node::Load;
use rollcall_registry::TenantId;
use tokio::time::Instant;

use super::json::strip_bom;
use super::reply::Failure;
use crate::limits::{ARRIVING_KIB_MAX, BODY_TEXTS, BODY_TREES, LaneLimits, PARSED_BYTES_MAX, StageLimits};

/// The party that has a share of each budget.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Payer {
    /// Callers without a tenant, such as other clusters, count as one tenant.
    tenant: Option<TenantId>,
    /// Reads have a share of their own, because they keep their trees while they wait, for example for embeddings.
    is_read: bool,
}

pub(crate) type Permit = rollcall_limiter::Permit<Payer>;

/// A handler may copy its tree once, for example to verify a signature.
const COPIES: usize = 2;

/// Each tag of XML can become a member that is an object.
const XML_TAG_BYTES: usize = 3 * TreeSize::CONTAINER_BYTES;

/// Of a request's time, its queues leave a quarter for the work itself, but no more than this.
const WORK_TIME_MAX: Duration = Duration::from_secs(1);

/// The most memory that this text takes while a handler works on it as a tree. It may be JSON or XML.
pub(crate) fn parsed_bytes(text: &[u8]) -> usize {
    let tree_bytes = match strip_bom(text).trim_ascii_start().starts_with(b"<") {
        true => text.iter().filter(|byte| **byte == b'<').count() * XML_TAG_BYTES,
        false => TreeSize::of(text).bytes,
    };
    COPIES * (tree_bytes + text.len())
}

/// When a request with this deadline gives up waiting in queues. A write that began at the deadline could only end
/// with an unknown outcome.
pub(crate) fn queue_deadline(deadline: Instant) -> Instant {
    deadline - (deadline.saturating_duration_since(Instant::now()) / 4).min(WORK_TIME_MAX)
}

struct Lane {
    bytes_max: usize,
    budget: Limiter<Payer>,
}

impl Lane {
    fn new(limits: &LaneLimits) -> Self {
        Self { bytes_max: limits.bytes_max, budget: Limiter::new(limits.kib_max << 10) }
    }

    async fn reserve(&self, payer: &Payer, bytes: usize, deadline: Instant) -> Result<Permit, Failure> {
        // Boxed, because the future of each request would be larger otherwise.
        Box::pin(self.budget.acquire(payer, bytes, deadline)).await.map_err(|_| overloaded())
    }
}

struct Stage {
    free_bytes: usize,
    heartbeats: Lane,
    small: Lane,
    large: Lane,
}

impl Stage {
    fn new(limits: &StageLimits) -> Self {
        let [heartbeats, small, large] = [&limits.heartbeats, &limits.small, &limits.large].map(Lane::new);
        Self { free_bytes: limits.free_bytes, heartbeats, small, large }
    }

    fn lane(&self, load: Load, bytes: usize) -> &Lane {
        let own = if load == Load::Heartbeat { &self.heartbeats } else { &self.small };
        if bytes <= own.bytes_max { own } else { &self.large }
    }
}

/// What the bodies of all protocols share.
pub(super) struct BodyBudget {
    arriving: Limiter<Payer>,
    texts: Stage,
    trees: Stage,
}

impl Default for BodyBudget {
    fn default() -> Self {
        let arriving = Limiter::new(ARRIVING_KIB_MAX << 10);
        Self { arriving, texts: Stage::new(&BODY_TEXTS), trees: Stage::new(&BODY_TREES) }
    }
}

/// The share that the text of one body has.
#[derive(Default)]
pub(super) enum TextShare {
    #[default]
    Free,
    Arriving(Permit),
    Reserved {
        bytes: usize,
        _permit: Permit,
    },
}

/// How long the text of a body may become.
#[derive(Clone, Copy)]
pub(super) enum TextLength {
    Declared(usize),
    AtMost(usize),
}

/// One request's access to the budget.
#[derive(Clone)]
pub(crate) struct BodyAccount {
    pub(super) budget: Arc<BodyBudget>,
    pub(super) tenant: Option<TenantId>,
    pub(super) load: Load,
}

impl BodyAccount {
    fn payer(&self) -> Payer {
        Payer { tenant: self.tenant.clone(), is_read: self.load == Load::Read }
    }

    /// Extends the share to `bytes` if that is possible at once.
    pub(super) fn try_cover(&self, share: &mut TextShare, bytes: usize) -> bool {
        match share {
            TextShare::Free if bytes <= self.budget.texts.free_bytes => true,
            TextShare::Free => {
                let Ok(permit) = self.budget.arriving.try_acquire(&self.payer(), bytes) else { return false };
                *share = TextShare::Arriving(permit);
                true
            }
            TextShare::Arriving(permit) => permit.resize(bytes),
            TextShare::Reserved { bytes: reserved, .. } => bytes <= *reserved,
        }
    }

    /// Waits for room for the whole text, of which `bytes` are needed now.
    pub(super) async fn reserve_text(
        &self,
        bytes: usize,
        length: TextLength,
        deadline: Instant,
    ) -> Result<TextShare, Failure> {
        let lane = |bytes| self.budget.texts.lane(self.load, bytes);
        let whole_bytes = match length {
            TextLength::Declared(declared) => declared,
            // A body without a length counts as small until it has outgrown its lane.
            TextLength::AtMost(bytes_max) => bytes_max.min(lane(bytes).bytes_max),
        };
        let bytes = whole_bytes.max(bytes);
        Ok(TextShare::Reserved { bytes, _permit: lane(bytes).reserve(&self.payer(), bytes, deadline).await? })
    }

    /// Waits for room for a parsed body. Refuses one that could never fit at once. A tiny one needs no permit.
    pub(crate) async fn reserve_tree(&self, bytes: usize, deadline: Instant) -> Result<Option<Permit>, Failure> {
        self.reserve_tree_up_to(bytes, PARSED_BYTES_MAX, deadline).await
    }

    /// As [`Self::reserve_tree`], with another limit.
    pub(super) async fn reserve_tree_up_to(
        &self,
        bytes: usize,
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<Option<Permit>, Failure> {
        if bytes <= self.budget.trees.free_bytes {
            return Ok(None);
        }
        if bytes > bytes_max {
            let (mib, mib_max) = (bytes.div_ceil(1 << 20), bytes_max >> 20);
            let detail = format!(
                "the body has too many values: parsed, it could take {mib} MiB of memory, and at most {mib_max} MiB \
                 are allowed"
            );
            return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", detail));
        }
        self.budget.trees.lane(self.load, bytes).reserve(&self.payer(), bytes, deadline).await.map(Some)
    }

    /// An account with room for only so much text.
    #[cfg(any(test, fuzzing))]
    pub(super) fn with_text_kib(kib_max: usize) -> Self {
        let none = || LaneLimits { bytes_max: 0, kib_max: 0 };
        let texts = Stage::new(&StageLimits { free_bytes: 0, heartbeats: none(), small: none(), large: none() });
        let budget = BodyBudget { arriving: Limiter::new(kib_max << 10), texts, ..BodyBudget::default() };
        Self { budget: Arc::new(budget), tenant: None, load: Load::Write }
    }
}

pub(super) fn overloaded() -> Failure {
    Failure::overloaded("request bodies in memory")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{BODY_BYTES_MAX, REQUEST_TIMEOUT};
    use futures_util::FutureExt;
    use std::pin::pin;

    #[tokio::test(start_paused = true)]
    async fn p15_full_lane_delays_only_its_own_requests() {
        let writer = BodyAccount { budget: Arc::default(), tenant: None, load: Load::Write };
        let renewer = BodyAccount { load: Load::Heartbeat, ..writer.clone() };
        let other = BodyAccount { tenant: Some(TenantId::parse("other").unwrap()), ..writer.clone() };
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let at_once = |account: &BodyAccount, bytes| {
            account.reserve_tree(bytes, deadline).now_or_never().expect("it does not wait").unwrap()
        };
        let first = at_once(&writer, PARSED_BYTES_MAX);
        let mut second = pin!(writer.reserve_tree(PARSED_BYTES_MAX, deadline));
        assert!(second.as_mut().now_or_never().is_none(), "the tenant's part is used up");
        at_once(&other, PARSED_BYTES_MAX);
        let _small = [1 << 20; 8].map(|bytes| at_once(&writer, bytes));
        let reports = vec![r#"{"lease_id":123456789,"status":"active","metadata":{"load":0.5,"queue":3}}"#; 1_000];
        let batch =
            format!(r#"{{"leases":[{}],"reports":[{}]}}"#, ["123456789"; 10_000].join(","), reports.join(","));
        at_once(&renewer, parsed_bytes(batch.as_bytes()));
        drop(first);
        let _second = second.await.unwrap();
        let late = writer.reserve_tree(PARSED_BYTES_MAX, deadline).await;
        assert_eq!(late.expect_err("the deadline has passed").code(), "overloaded");
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_reads_delay_no_write_of_their_tenant() {
        let writer = BodyAccount { budget: Arc::default(), tenant: None, load: Load::Write };
        let reader = BodyAccount { load: Load::Read, ..writer.clone() };
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let reads = [(); 16].map(|()| reader.reserve_tree(1 << 20, deadline).now_or_never());
        assert!(reads[15].is_none(), "the reads have used up their part");
        assert!(writer.reserve_tree(1 << 20, deadline).now_or_never().is_some_and(|permit| permit.is_ok()));
    }

    #[test]
    fn every_body_of_the_usual_size_fits() {
        for sign in *b"[{," {
            assert!(parsed_bytes(&vec![sign; BODY_BYTES_MAX]) <= PARSED_BYTES_MAX);
        }
        assert!(parsed_bytes("<a>".repeat(BODY_BYTES_MAX / 3).as_bytes()) <= PARSED_BYTES_MAX);
    }
}
