//! Lists of services, checks and nodes. Many clients ask for the same list, and wait until it changes. The node then
//! encodes it once for all of them.

use std::net::IpAddr;
use std::time::Duration;

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use rollcall_node::{Answer, AnswerKey, View};
use rollcall_registry::{Filter, FoldedText, Instance, Lookup, Machine, Status};

use super::blocking::{Reading, Subject};
use super::caller::ConsulCaller;
use super::document::{CheckStatus, EXTERNAL_MACHINE, external_machine};
use super::encoding::{GZIP_BYTES_MAX, ListEncoding, PLAIN_BYTES_MAX};
use super::filter::{self, Expression};
use super::params::{Parameters, without_last_slashes};
use super::view::ServiceView;
use super::{Consul, keys};
use crate::http::{ActiveRequest, Failure};
use crate::registration::naming::Naming;

/// Instances in one list. A fleet of 100,000 has more during a rollout, and keeps the critical ones for days.
const INSTANCES_MAX: usize = 250_000;

/// Writes wait for a lookup, so it has no more of a request's tags.
const LOOKUP_TAGS_MAX: usize = 8;

/// How long clients share a list whose filter compares loads. A new load alone outdates no list.
const LOAD_AGE_MAX: Duration = Duration::from_secs(1);

/// All instances, also those whose leases have expired: to Consul's clients, these are critical.
pub(super) fn everything() -> Filter {
    Filter { statuses: Status::ALL.to_vec(), ..Filter::default() }
}

/// The entries of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Form {
    Health,
    Catalog,
    Checks,
    Nodes,
    /// One node, with its services by their IDs.
    Node,
    /// The same, with an array of services.
    NodeServices,
    /// The names of services, with their tags.
    Names,
    ServicesById,
    ChecksById,
}

/// What a list shows of the instances that the node finds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Selection {
    pub(super) form: Form,
    /// Only services or checks with this status.
    pub(super) status: Option<CheckStatus>,
    /// In lower case. A service must have all of them, in any case.
    pub(super) tags: Vec<Box<str>>,
    pub(super) naming: Naming,
    /// Only services on this node.
    pub(super) node: Option<Box<str>>,
    /// Only the services and checks of this caller's machine.
    pub(super) agent: Option<IpAddr>,
    /// The services of this caller come first, so their IDs are keys although other machines have them too.
    pub(super) first: Option<IpAddr>,
    /// Whether a list of checks has those of machines too.
    pub(super) with_machines: bool,
}

impl Selection {
    pub(super) fn new(form: Form) -> Self {
        Self {
            form,
            status: None,
            tags: Vec::new(),
            naming: Naming::Listed,
            node: None,
            agent: None,
            first: None,
            with_machines: matches!(form, Form::Checks | Form::ChecksById),
        }
    }

    /// Finds at least the instances that the list shows.
    fn lookup(&self, filter: Option<&Expression>) -> Option<Lookup> {
        let tags = self.tags.iter().take(LOOKUP_TAGS_MAX).map(|tag| keys::with_tag_in_any_case(tag));
        let others = [
            self.node.as_deref().map(keys::on_node),
            self.agent.map(keys::of_machine),
            self.status.map(keys::with_status),
            filter.and_then(Expression::lookup),
        ];
        let parts: Vec<_> = tags.chain(others.into_iter().flatten()).collect();
        (!parts.is_empty()).then_some(Lookup::All(parts))
    }

    /// The lists below `agent` have nothing of `catalog/register`.
    fn has_external(&self) -> bool {
        !matches!(self.form, Form::ServicesById | Form::ChecksById)
    }

    fn machines(&self, view: &View<'_>) -> Vec<Machine> {
        match (&self.node, self.agent) {
            _ if !self.with_machines => Vec::new(),
            (_, Some(agent)) => view.machine(&agent.to_string()).into_iter().cloned().collect(),
            (Some(node), None) => {
                [node, &external_machine(node)].into_iter().filter_map(|name| view.machine(name)).cloned().collect()
            }
            (None, None) => view
                .machines()
                .filter(|it| self.has_external() || !it.name.starts_with(EXTERNAL_MACHINE))
                .map(|it| if self.hides_maintenance(view, it) { it.without_maintenance() } else { it.clone() })
                .collect(),
        }
    }

    /// A client takes the maintenance in `agent/checks` for that of its own machine. Orders of earlier releases show
    /// as they did there.
    fn hides_maintenance(&self, view: &View<'_>, machine: &Machine) -> bool {
        self.form == Form::ChecksById
            && self.first.is_none_or(|own| own.to_string() != *machine.name)
            && view.covers_address(machine)
    }

    /// Whether the list has a service, if its status fits.
    pub(super) fn has(&self, service: &ServiceView<'_>) -> bool {
        service.is_usable
            && (self.has_external() || service.external().is_none())
            && self.node.as_ref().is_none_or(|node| service.is_on(node))
            && self.agent.is_none_or(|agent| service.is_of_agent(agent))
            && self.tags.iter().all(|tag| { service.registration.tags }.any(|own| own.eq_ignore_ascii_case(tag)))
    }
}

pub(super) fn too_large() -> Failure {
    let detail = format!(
        "the list has more than {INSTANCES_MAX} instances or {PLAIN_BYTES_MAX} bytes, or with gzip {GZIP_BYTES_MAX} \
         compressed bytes: accept gzip, ask for one service, or use `filter`"
    );
    Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "answer_too_large", detail)
}

impl Consul {
    /// All instances of a service. The case of its name does not matter, as in Consul. Slashes at its end count only if
    /// a service has them, because some clients end each path with one.
    pub(super) async fn service_named(&self, by: &ConsulCaller, mut name: &str) -> Result<(Filter, Naming), Failure> {
        let named = |name: &str| Filter { folded: vec![FoldedText::name_in_any_case(name)], ..everything() };
        if let Some(shorter) = without_last_slashes(name) {
            self.node.wait_for_latest_or_local(by).await?;
            let is_unknown = self.node.find_all(by, by.search(named(name)), 0, |_| true).await.is_some();
            if is_unknown {
                name = shorter;
            }
        }
        let (naming, service) = Naming::of_lookup(name);
        Ok((named(&service), naming))
    }

    /// Answers a request for a list, after a change if the client waits for one.
    pub(super) async fn list(
        &self,
        work: &ActiveRequest,
        by: ConsulCaller,
        uri: &Uri,
        instances: Filter,
        select: impl FnOnce(&mut Parameters) -> Selection,
    ) -> Result<Response, Failure> {
        let mut params = Parameters::parse(uri);
        let reading = Reading::take(&mut params, &self.datacenter);
        let selection = select(&mut params);
        self.list_selected(work, by, instances, (params, reading, selection)).await
    }

    async fn list_selected(
        &self,
        work: &ActiveRequest,
        mut by: ConsulCaller,
        instances: Filter,
        (mut params, reading, selection): (Parameters<'_>, Reading, Selection),
    ) -> Result<Response, Failure> {
        let filter = params.filter(filter::fields_of(selection.form));
        params.check()?;

        let shown = reading.wait(&self.node, work, &mut by, Subject::Instances(&instances)).await?;
        let answer = self.answer(&by, instances, &selection, filter.as_ref()).await?;
        Ok(shown.response(answer.body, answer.revision))
    }

    /// The present list, which all clients with the same question share.
    pub(super) async fn answer(
        &self,
        by: &ConsulCaller,
        instances: Filter,
        selection: &Selection,
        filter: Option<&Expression>,
    ) -> Result<Answer, Failure> {
        let encoding =
            &ListEncoding { selection, filter, datacenter: &self.datacenter, accepts_gzip: by.accepts_gzip };
        // The change of a machine without services takes no revision.
        let machines = selection.with_machines.then(|| self.node.read(by, |view| view.machines_fingerprint()));
        let mut key = AnswerKey::new(&("consul/list", encoding, machines));
        if filter.is_some_and(Expression::reads_load) {
            key = key.with_age_max(LOAD_AGE_MAX);
        }
        // A node is known although none of its services passes the filter.
        let filter = filter.filter(|_| !matches!(selection.form, Form::Node | Form::NodeServices));
        let search = by.search(Filter { lookup: selection.lookup(filter), ..instances });
        // The limit counts only what passes the filter.
        let fits = |instance: &Instance| filter.is_none() || encoding.shown(instance).is_some();
        let answer = self.node.answer(by, search, key, INSTANCES_MAX, fits, |found, _| {
            encoding.write(found, self.node.read(by, |view| selection.machines(view)))
        });
        answer.await?.ok_or_else(too_large)
    }
}
