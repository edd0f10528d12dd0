//! Selects the instances for an answer.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use domain::base::iana::Rtype;
use rollcall_node::{
    Address, Caller, Error, Load, Node, Prepared, RequestContext, RequestTrace, RequiredReach, Search, View,
};
use rollcall_registry::{
    Epoch, Filter, FoldedText, HostKind, InstanceView, LeaseId, Protocol, Revision, Selection, TenantId,
};

use super::hosts::Hosts;
use super::message::Reason;
use super::name::QueriedName;
use super::records::{List, Machines, Records, TtlRule, Window, start_of};
use super::{DomainName, Zone};
use crate::protocols::machine_host;

/// The fewest instances in a window, so that some that share an address leave no gap in the answer.
const WINDOW_MIN: usize = 256;

/// As in Consul, this service has the nodes themselves, unless instances have its name.
const OWN_SERVICE: &str = "consul";

const WITH_HOST: [HostKind; 3] = [HostKind::Ipv4, HostKind::Ipv6, HostKind::Name];

/// The records that an answer has.
#[derive(Debug)]
enum Matches {
    /// No instance matches.
    None,
    /// Instances match, but have no record of the queried type.
    OtherTypes,
    Ipv4(Window),
    Ipv6(Window),
    /// All matching instances have host names.
    Alias(Window),
    Services(Window),
}

/// What an answer depends on: a search, and when it ran.
type Basis = (Search, (Epoch, Revision));

/// The answer to all queries with the same question.
#[derive(Clone, Debug)]
pub(super) struct KnownAnswer {
    /// The number of labels before the domain.
    pub(super) labels: usize,
    pub(super) records: Arc<Records>,
    /// The names whose addresses each answer must look up.
    pub(super) hosts: Option<Arc<Hosts>>,
}

/// A question, parsed.
pub(super) struct Asked<'a> {
    pub(super) name: QueriedName<'a>,
    pub(super) record_type: Rtype,
    /// The same for all queries with this question.
    pub(super) key: &'a [u8],
}

/// A caller of a node, for one query.
pub(super) struct Lookup<'a> {
    zone: &'a Zone,
    node: &'a Node,
    by: Caller,
    /// Where the answer begins: see [`place_for`].
    place: u64,
}

/// Why a lookup fails.
#[derive(Debug)]
pub(super) enum LookupError {
    /// It finds nothing, at any node.
    NoTenant,
    Refused(Reason),
}

impl From<Error> for LookupError {
    fn from(error: Error) -> Self {
        match error {
            Error::UnknownTenant { .. } => Self::NoTenant,
            error => Self::Refused(reason_of(&error)),
        }
    }
}

/// Why the node refuses a client.
pub(super) fn reason_of(error: &Error) -> Reason {
    match error {
        Error::Forbidden(_) => PROHIBITED,
        Error::QuotaExceeded { .. } => Reason { code: 0, text: "the tenant's quota for requests is used up" },
        _ => NOT_READY,
    }
}

pub(super) const NOT_READY: Reason = Reason { code: 14, text: "this node has not caught up with a cluster" };
const PROHIBITED: Reason = Reason { code: 18, text: "the tenant is not in dns_tenants" };

impl<'a> Lookup<'a> {
    /// `tenant` is the label of a tenant, in lower case.
    pub(super) fn new(zone: &'a Zone, node: &'a Node, tenant: Option<&str>, place: u64) -> Result<Self, LookupError> {
        let configured =
            |label: &&str| zone.tenants.iter().find(|tenant| tenant.as_str().eq_ignore_ascii_case(label));
        let tenant = match (tenant, tenant.as_ref().and_then(configured)) {
            (None, _) => None,
            (_, Some(configured)) => Some(configured.clone()),
            // Without authentication, the label must be the tenant's name, because nothing lists its capitals.
            (Some(_), None) if node.requires_auth() => return Err(LookupError::Refused(PROHIBITED)),
            (Some(label), None) => Some(TenantId::parse(label).map_err(|_| LookupError::NoTenant)?),
        };
        let context = RequestContext {
            tenant,
            reach: RequiredReach::Tenant,
            load: Load::Read,
            timeout: Duration::ZERO,
            request: RequestTrace::new(String::new()),
        };
        Ok(Self { zone, node, by: node.accept_anonymous(context, &zone.tenants)?, place })
    }

    /// The answer with the instances that match all texts. None if there are none. `room` is how many records fit.
    pub(super) fn instances(&self, asked: &Asked<'_>, texts: &[FoldedText], room: usize) -> Option<KnownAnswer> {
        let filter = Filter { folded: texts.to_vec(), ..Filter::default() };
        let (matches, named, read_at) = self.node.read(&self.by, |view| {
            let mut selection = self.select(view, &filter);
            // Only an SRV record can tell a client that an instance has the weight 0.
            if asked.record_type != Rtype::SRV {
                let weighted = selection.with_weight().filter(|left| !left.with_host(&WITH_HOST).is_empty());
                selection = weighted.unwrap_or(selection);
            }
            let window = |found: &Selection<'_>, room| self.window(view, found, room);
            let named = self.resolves(asked).then(|| window(&selection.with_host(&[HostKind::Name]), 1));
            (Matches::new(&selection, asked.record_type, room, window), named, (view.epoch(), view.revision()))
        });
        let records = match matches {
            Matches::None if matches!(texts, [FoldedText::Name(name)] if **name == *OWN_SERVICE) => {
                return self.nodes(asked);
            }
            Matches::None => return None,
            Matches::OtherTypes => Records::None,
            Matches::Ipv4(window) => window.addresses(true, room),
            Matches::Ipv6(window) => window.addresses(false, room),
            Matches::Alias(window) => Records::Aliases(window.names()),
            Matches::Services(window) => window.services(&asked.name.domain.name),
        };
        let answer = self.answer(asked, records, named.map(|window| window.names()));
        self.keep(asked.key, (self.by.search(filter), read_at), answer.clone());
        Some(answer)
    }

    /// The answer for a machine, if it has an instance. As in Consul, the health of that does not count.
    pub(super) fn machine(&self, asked: &Asked<'_>, name: &str) -> Option<KnownAnswer> {
        let host = self.node.read(&self.by, |view| machine_host(view, name))?;
        self.machines(asked, vec![Address { host, port: None, is_secured: false }])
    }

    fn nodes(&self, asked: &Asked<'_>) -> Option<KnownAnswer> {
        let (_, members) = self.node.client_addresses().ok()?;
        self.machines(asked, members.iter().filter_map(|at| Address::parse(&format!("http://{at}"))).collect())
    }

    fn machines(&self, asked: &Asked<'_>, mut addresses: Vec<Address>) -> Option<KnownAnswer> {
        addresses.retain(Address::is_usable);
        let machines = (!addresses.is_empty()).then_some(Machines { addresses, ttl_s: self.zone.ttl_s })?;
        let records = machines.records(asked.record_type, &asked.name.domain.name);
        Some(self.answer(asked, records, Some(machines.names())))
    }

    fn resolves(&self, asked: &Asked<'_>) -> bool {
        self.zone.resolves_hosts && matches!(asked.record_type, Rtype::A | Rtype::AAAA | Rtype::SRV | Rtype::ANY)
    }

    /// `names` are the host names among the matches.
    pub(super) fn answer(&self, asked: &Asked<'_>, records: Records, names: Option<List<DomainName>>) -> KnownAnswer {
        let names = names.filter(|names| self.resolves(asked) && !names.all.is_empty());
        let hosts = names.map(|names| Hosts { by: self.by.clone(), record_type: asked.record_type, names });
        KnownAnswer { labels: asked.name.labels, records: Arc::new(records), hosts: hosts.map(Arc::new) }
    }

    /// Lets the node answer a question again without a search, as long as the answer is right.
    fn keep(&self, question: &[u8], (search, read_at): Basis, answer: KnownAnswer) {
        let (mut until, mut bytes) = (answer.records.right_until(), answer.records.bytes());
        if let Some(hosts) = &answer.hosts {
            until = until.min(hosts.names.right_until());
            bytes += size_of::<Hosts>() + hosts.names.bytes();
        }
        if let Some(until) = until {
            self.node.keep_prepared(&self.by, question, search, Prepared { answer, bytes, read_at, until });
        }
    }

    /// The instances that `pick` chooses from.
    fn select<'v>(&self, view: &'v View<'_>, filter: &Filter) -> Selection<'v> {
        view.selectable(&self.by.search(filter.clone()))
    }

    /// The instances that speak a protocol. None if there are none.
    pub(super) fn speakers(&self, protocol: Protocol, name: Option<FoldedText>, room: usize) -> Option<Window> {
        let folded = name.into_iter().collect();
        let filter = Filter { protocols: vec![protocol], folded, ..Filter::default() };
        self.node.read(&self.by, |view| {
            let found = self.select(view, &filter).with_host(&WITH_HOST);
            (!found.is_empty()).then(|| {
                let mut window = self.window(view, &found, room);
                window.instances.retain(is_usable);
                if window.is_whole {
                    let start = start_of(self.place, window.instances.len());
                    window.instances.rotate_left(start);
                }
                window
            })
        })
    }

    /// The instance with this lease, if it speaks the protocol.
    pub(super) fn instance(&self, protocol: Protocol, lease: LeaseId) -> Option<Window> {
        self.node.read(&self.by, |view| {
            let fits = |found: &InstanceView| found.instance.registration().protocol == protocol && is_usable(found);
            let found = view.selectable_holder(lease).filter(fits);
            Some(Window { instances: vec![found?], is_whole: true, rule: self.ttl_rule(view) })
        })
    }

    fn window(&self, view: &View<'_>, found: &Selection<'_>, room: usize) -> Window {
        let limit = (room + 1).max(WINDOW_MIN);
        let is_whole = found.len() <= limit as u64;
        // A window with all instances has the same order for all clients, because the node keeps its records for them.
        let start = if is_whole { 0 } else { start_of(self.place, found.len() as usize) as u64 };
        let instances = found.window(start, limit);
        Window { instances, is_whole, rule: self.ttl_rule(view) }
    }

    fn ttl_rule(&self, view: &View<'_>) -> TtlRule {
        TtlRule { ttl_s: self.zone.ttl_s, now: view.now() }
    }
}

fn is_usable(view: &InstanceView) -> bool {
    Address::usable(view.instance.registration().url).is_some()
}

impl Matches {
    /// `window` takes so many instances from a selection that the room is used.
    fn new(
        selection: &Selection<'_>,
        record_type: Rtype,
        room: usize,
        window: impl Fn(&Selection<'_>, usize) -> Window,
    ) -> Self {
        // `pick` chooses from the whole selection. So the kinds of hosts must not influence it.
        let with = |kind| Some(selection.with_host(&[kind])).filter(|it| !it.is_empty()).map(|it| (kind, it));
        let [ipv4, ipv6, name] = WITH_HOST;
        let first = match record_type {
            Rtype::SRV => {
                let found = selection.with_host(&WITH_HOST);
                return if found.is_empty() { Self::None } else { Self::Services(window(&found, room)) };
            }
            Rtype::AAAA => with(ipv6).or_else(|| with(ipv4)),
            _ => with(ipv4).or_else(|| with(ipv6)),
        };
        let Some((kind, found)) = first.or_else(|| with(name)) else { return Self::None };
        let is_any = record_type == Rtype::ANY;
        match (kind, record_type) {
            (HostKind::Ipv4, _) if is_any || record_type == Rtype::A => Self::Ipv4(window(&found, room)),
            (HostKind::Ipv6, _) if is_any || record_type == Rtype::AAAA => Self::Ipv6(window(&found, room)),
            (HostKind::Name, Rtype::A | Rtype::AAAA | Rtype::CNAME | Rtype::ANY) => Self::Alias(window(&found, 1)),
            _ => Self::OtherTypes,
        }
    }
}

/// The place at which an answer to this client begins: see [`start_of`].
pub(super) fn place_for(client: IpAddr, record_type: Rtype) -> u64 {
    // Spreads the load of clients that use only the first address.
    if !matches!(record_type, Rtype::SRV | Rtype::PTR) {
        return rand::random();
    }
    // Gives a client the same instances each time, so that a proxy keeps its pool. An instance that comes or goes moves
    // the window by one at most.
    let address = match client.to_canonical() {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    xxhash_rust::xxh3::xxh3_64(&address.to_be_bytes())
}
