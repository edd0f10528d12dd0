//! The refusals of the last day. Plain state: time is an argument.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rollcall_api::{RefusedRegistration, build};
use rollcall_net::log_limit::LogLimiter;
use rollcall_node::rfc3339;
use rollcall_registry::{TenantId, WallTime};

/// Some clients try only once, at their start. After a day, an operator should have missed them.
const KEPT_FOR: Duration = Duration::from_secs(86_400);

/// An operator reads no more. With the limits of their texts, these take less than 1 MB.
const ENTRIES_MAX: usize = 100;

/// Other clients try again every few seconds, for ever. The log has each of them once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Refusals with the same subject count as repetitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subject {
    /// None if the request was refused before its tenant was known.
    pub(super) tenant: Option<TenantId>,
    pub(super) service: Option<String>,
    pub(super) client: Option<IpAddr>,
    pub(super) code: &'static str,
}

#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) subject: Subject,
    pub(super) route: String,
    pub(super) reason: String,
    pub(super) at: WallTime,
}

#[derive(Debug)]
struct Entry {
    last: Refusal,
    count: u64,
    refused_at: Instant,
    logged_at: Option<Instant>,
}

/// The registrations that this node has refused lately, in all tenants.
#[derive(Debug, Default)]
pub(crate) struct RecentRefusals {
    /// The oldest first.
    entries: Mutex<Vec<Entry>>,
    log_limiter: LogLimiter,
}

impl RecentRefusals {
    /// Returns None if the refusal must not be logged. Otherwise returns how many other lines the log has left out.
    pub(super) fn add(&self, refusal: Refusal, now: Instant) -> Option<u64> {
        let mut entries = self.entries.lock();
        entries.retain(|entry| now.saturating_duration_since(entry.refused_at) < KEPT_FOR);
        let known_at = entries.iter().position(|entry| entry.last.subject == refusal.subject);
        let known = known_at.map(|position| entries.remove(position));
        let count = known.as_ref().map_or(0, |known| known.count) + 1;
        let logged_at = known.and_then(|known| known.logged_at);
        let is_due = logged_at.is_none_or(|logged_at| now.saturating_duration_since(logged_at) >= LOG_INTERVAL);
        let untold = is_due.then(|| self.log_limiter.admit(now)).flatten();
        let logged_at = if untold.is_some() { Some(now) } else { logged_at };
        entries.push(Entry { last: refusal, count, refused_at: now, logged_at });
        if entries.len() > ENTRIES_MAX {
            forget_one(&mut entries);
        }
        untold
    }

    /// The latest first.
    pub(crate) fn list(&self, now: Instant) -> Vec<RefusedRegistration> {
        let entries = self.entries.lock();
        let recent = entries.iter().rev().filter(|entry| now.saturating_duration_since(entry.refused_at) < KEPT_FOR);
        recent.map(Entry::to_api).collect()
    }
}

/// Forgets the oldest entry of the client that has most, so that one client cannot displace the others.
fn forget_one(entries: &mut Vec<Entry>) {
    let mut counts = HashMap::<_, usize>::new();
    for entry in entries.iter() {
        *counts.entry(entry.last.subject.client).or_default() += 1;
    }
    let most = counts.values().max();
    let oldest = entries.iter().position(|entry| counts.get(&entry.last.subject.client) == most);
    entries.remove(oldest.expect("some client has most entries"));
}

impl Entry {
    fn to_api(&self) -> RefusedRegistration {
        let Refusal { subject, route, reason, at } = &self.last;
        build!(RefusedRegistration {
            tenant: subject.tenant.as_ref().map(TenantId::to_string),
            service: subject.service.clone(),
            client: subject.client.as_ref().map(IpAddr::to_string),
            route: route.clone(),
            code: subject.code.to_owned(),
            reason: reason.clone(),
            count: self.count,
            last_at: rfc3339(*at),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(service: &str, client: u8) -> Refusal {
        let client = Some(IpAddr::from([10, 0, 0, client]));
        let subject = Subject { tenant: None, service: Some(service.to_owned()), client, code: "forbidden" };
        Refusal { subject, route: "/".to_owned(), reason: "no".to_owned(), at: WallTime(0) }
    }

    #[test]
    fn repeated_refusal_is_counted_logged_rarely_and_forgotten_after_a_day() {
        let (recent, start) = (RecentRefusals::default(), Instant::now());
        let is_logged = |after| recent.add(refusal("web", 1), start + after).is_some();
        assert_eq!([Duration::ZERO, LOG_INTERVAL / 2, LOG_INTERVAL].map(is_logged), [true, false, true]);
        let counts = |after| recent.list(start + after).iter().map(|entry| entry.count).collect::<Vec<_>>();
        assert_eq!(counts(KEPT_FOR), [3]);
        assert!(counts(LOG_INTERVAL + KEPT_FOR).is_empty());
    }

    #[test]
    fn p11_flood_of_one_client_fills_neither_memory_nor_log_and_displaces_no_other() {
        let (recent, now) = (RecentRefusals::default(), Instant::now());
        recent.add(refusal("orders", 1), now);
        let logged = (0..1_000).filter_map(|number| recent.add(refusal(&format!("job-{number}"), 2), now)).count();
        assert!(logged < 20, "{logged} lines");
        let services: Vec<_> = recent.list(now).into_iter().filter_map(|entry| entry.service).collect();
        assert_eq!(services.len(), ENTRIES_MAX);
        assert_eq!([&services[0], &services[ENTRIES_MAX - 1]], ["job-999", "orders"]);
    }
}
