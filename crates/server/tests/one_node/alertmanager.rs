//! A model of Alertmanager. It starts and ends alerts by the rules of its API v2 and of `types.Alert.Merge`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio_util::task::AbortOnDropHandle;

/// Alertmanager's setting `resolve_timeout`.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Posted {
    labels: BTreeMap<String, String>,
    starts_at: String,
    ends_at: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct Alert {
    starts: Timestamp,
    ends: Timestamp,
    /// Whether the sender named no end, so that `RESOLVE_TIMEOUT` set it.
    is_timeout: bool,
}

impl Alert {
    /// Merges this alert into the known one.
    fn merged(self, known: Self, now: Timestamp) -> Self {
        let overlap = (self.ends > known.starts && self.ends < known.ends)
            || (self.starts > known.starts && self.starts < known.ends);
        if !overlap {
            return self;
        }
        let is_resolved = |alert: Self| alert.ends <= now;
        let keeps_end =
            if is_resolved(self) { is_resolved(known) } else { !known.is_timeout } && known.ends > self.ends;
        let ends = if keeps_end { known.ends } else { self.ends };
        Self { starts: self.starts.min(known.starts), ends, ..self }
    }
}

#[derive(Debug, Default)]
struct Known {
    /// How far the clock is behind.
    behind: Duration,
    alerts: BTreeMap<BTreeMap<String, String>, Alert>,
}

pub(crate) struct Alertmanager {
    address: SocketAddr,
    known: Arc<Mutex<Known>>,
    _serving: AbortOnDropHandle<()>,
}

impl Alertmanager {
    pub(crate) async fn start(behind: Duration) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let known = Arc::new(Mutex::new(Known { behind, ..Known::default() }));
        let routes = Router::new().route("/api/v2/alerts", post(take)).with_state(known.clone());
        let serving = tokio::spawn(async move { axum::serve(listener, routes).await.expect("the server runs") });
        Self { address, known, _serving: AbortOnDropHandle::new(serving) }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/api/v2/alerts", self.address)
    }

    /// Drops all alerts, like a restarted Alertmanager.
    pub(crate) fn forget(&self) {
        self.known.lock().alerts.clear();
    }

    /// The active alerts about instances, as `ALERT INSTANCE SERVICE`.
    pub(crate) fn active(&self) -> Vec<String> {
        let known = self.known.lock();
        let now = Timestamp::now() - known.behind;
        let active =
            known.alerts.iter().filter(|(labels, alert)| alert.ends > now && labels.contains_key("instance"));
        active
            .map(|(labels, _)| ["alertname", "instance", "service"].map(|label| &*labels[label]).join(" "))
            .collect()
    }
}

async fn take(State(known): State<Arc<Mutex<Known>>>, Json(posted): Json<Vec<Posted>>) {
    let mut known = known.lock();
    let now = Timestamp::now() - known.behind;
    let time = |text: String| text.parse::<Timestamp>().expect("RFC 3339");
    for Posted { labels, starts_at, ends_at } in posted {
        let is_timeout = ends_at.is_none();
        let (starts, ends) = (time(starts_at), ends_at.map_or(now + RESOLVE_TIMEOUT, time));
        let alert = Alert { starts, ends, is_timeout };
        let alert = known.alerts.get(&labels).map_or(alert, |before| alert.merged(*before, now));
        known.alerts.insert(labels, alert);
    }
}
