//! The services that are down, as a caller may see them, and the words for a failure.

use std::cmp::Reverse;

use rollcall_api::copy_keys::REASON;
use rollcall_registry::health::checks::UNNAMED_CHECK;
use rollcall_registry::{
    Cause, CheckState, Down, Filter, Instance, ServiceName, SettingChange, Status, Viewer, WallTime,
};

use crate::Address;
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::read::view::View;

/// How much of a client's text or of a check's output an alert quotes.
const QUOTE_BYTES_MAX: usize = 300;

/// What a dismissal has ended.
#[derive(Clone, Copy, Debug)]
pub struct Dismissal {
    pub was_down: bool,
    /// How many instances had a problem.
    pub instances: u64,
}

/// The host and port of an instance. The rest of its URL is long, and may have a password.
pub(crate) fn shown_address(instance: &Instance) -> String {
    match Address::parse(instance.registration().url) {
        Some(Address { host, port: Some(port), .. }) => format!("{host}:{port}"),
        Some(Address { host, .. }) => host.to_string(),
        None => quote(instance.registration().url),
    }
}

/// One short line, whatever a client has sent.
fn quote(text: &str) -> String {
    let words =
        text[..text.floor_char_boundary(QUOTE_BYTES_MAX)].split(|c: char| c.is_whitespace() || c.is_control());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Why an instance is degraded or in error. None if it only reports so.
pub(crate) fn reason(instance: &Instance) -> Option<String> {
    if instance.reported_status == instance.known_status() {
        return instance.crash().or_else(|| instance.metadata_text(REASON)).map(quote);
    }
    // A named check says more than the unnamed one.
    let with = |state| instance.rare.checks().iter().filter(|it| it.state == state).min_by_key(|it| it.is_unnamed());
    let check = [CheckState::Critical, CheckState::Expired, CheckState::Warning].into_iter().find_map(with)?;
    Some(match (check.id(), check.state, quote(&check.output)) {
        (UNNAMED_CHECK, ..) => "its health check fails".to_owned(),
        (id, CheckState::Expired, _) => format!("the check {id} got no report within its TTL"),
        (id, state, output) if output.is_empty() => format!("the check {id} is {state}"),
        (id, state, output) => format!("the check {id} is {state}: {output}"),
    })
}

pub(crate) fn with_reason(what: &str, instance: &Instance) -> String {
    reason(instance).map_or_else(|| what.to_owned(), |reason| format!("{what}: {reason}"))
}

/// How the last instance of a service failed. It continues a sentence about that instance.
pub fn describe_failure(down: &Down) -> String {
    match down.cause {
        Cause::Expiry if down.has_lost_token => "expired: its token has ended, or was revoked".to_owned(),
        Cause::Expiry => "expired: nothing renewed its lease".to_owned(),
        Cause::Crash => with_reason("crashed", &down.instance),
        Cause::Check => with_reason("failed", &down.instance),
        Cause::Start => with_reason("did not begin to work within a minute", &down.instance),
        Cause::Report => with_reason("reported an error", &down.instance),
    }
}

impl View<'_> {
    /// The leader's clock. It also advances between log entries.
    pub(crate) fn wall_now(&self) -> WallTime {
        self.state.wall_clock().at(self.now())
    }

    /// The services that are down, if the caller may see their last instance, and it matches. The latest comes first.
    pub fn down_services(&self, filter: Filter) -> Vec<Down> {
        // What went down has failed, whichever status it had last.
        let statuses = &filter.statuses;
        if !(statuses.is_empty() || statuses.contains(&Status::Error) || statuses.contains(&Status::Offline)) {
            return Vec::new();
        }
        let (search, now) = (self.by.search(Filter { statuses: Status::ALL.to_vec(), ..filter }), self.wall_now());
        let all = self.state.downs_of(&self.by.tenant, now).into_iter();
        let mut found: Vec<_> =
            all.filter(|down| down.lasts(now) && search.filter().matches(&down.instance)).collect();
        found.sort_unstable_by_key(|down| Reverse(down.revision));
        found
    }
}

impl Node {
    /// Ends the alerts of a service and of its instances, and lets it no longer count as down until it fails again.
    pub async fn dismiss(&self, by: &Caller, service: ServiceName) -> Result<Dismissal, Error> {
        by.check_service(Some(&service))?;
        self.wait_for_latest(by).await?;
        let named = Filter { names: vec![service.as_str().into()], ..Filter::default() };
        let down = self.read(by, |view| view.down_services(named)).pop();
        let dismissal =
            Dismissal { was_down: down.is_some(), instances: self.count_alerts(by, service.as_str()).await };
        // The leader may know alerts that this node's history no longer shows. But a caller must not end what it cannot
        // see.
        if dismissal.was_down || dismissal.instances > 0 || by.viewer == Viewer::All {
            self.submit_setting(by, SettingChange::DismissService(service)).await?;
        }
        Ok(dismissal)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_api::{copy_keys, stop};
    use rollcall_registry::marks;

    #[test]
    fn registry_reads_the_marks_that_clients_write() {
        assert_eq!(
            [marks::STARTING, marks::STOPPING, marks::CRASHED, marks::MACHINE, marks::REASON, marks::COPIED_FROM],
            [
                copy_keys::STARTING,
                stop::STOPPING,
                stop::CRASHED,
                copy_keys::MACHINE,
                copy_keys::REASON,
                copy_keys::COPIED_FROM
            ]
        );
    }
}
