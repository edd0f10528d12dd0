//! Converts instances into DNS records, and writes as many as fit into a response.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use domain::base::Name;
use domain::base::iana::Rtype;
use rollcall_node::{Address, Host};
use rollcall_registry::{ClusterTime, InstanceView};

use super::DomainName;
use super::message::{Data, QUESTION, Response, Section, WireName};
use super::name::{address_label, instance_label};

/// HAProxy computes (w + 255) / 256 from a weight, so smaller steps would all become 1.
const WEIGHT_STEP: u64 = 256;

/// The largest multiple of the step that an SRV record can hold.
const WEIGHT_MAX: u64 = 65_280;

const TEXT_BYTES_MAX: usize = 255;

/// Determines how long caches may keep an answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct TtlRule {
    /// The configured TTL.
    pub(super) ttl_s: u32,
    pub(super) now: ClusterTime,
}

impl TtlRule {
    /// The TTL of an answer with instances whose leases end then. No cache may return one after its lease has expired.
    pub(super) fn before(self, deadlines: impl Iterator<Item = ClusterTime>) -> u32 {
        let first = deadlines.min().unwrap_or(self.now);
        self.ttl_s.min(u32::try_from(self.now.ms_until(first) / 1_000).unwrap_or(u32::MAX))
    }

    /// Until when an answer with any of these instances may keep its present TTL. A renewed lease would allow a longer
    /// one, but the present one stays right. None if a lease has run out.
    fn same_until(self, deadlines: impl Iterator<Item = ClusterTime>) -> Option<ClusterTime> {
        let falls_at = |deadline: ClusterTime| {
            let ttl_s = self.before(std::iter::once(deadline));
            ClusterTime(deadline.0 - u64::from(ttl_s) * 1_000)
        };
        let first = deadlines.map(falls_at).min().unwrap_or(ClusterTime(u64::MAX));
        (self.now <= first).then_some(first)
    }
}

/// Which of `len` elements is at a place. A place is a fraction of 2^64.
pub(super) fn start_of(place: u64, len: usize) -> usize {
    ((u128::from(place) * len as u128) >> 64) as usize
}

/// Whether a query of this type asks for the address.
pub(super) fn is_of_type(address: IpAddr, record_type: Rtype) -> bool {
    [Rtype::ANY, if address.is_ipv4() { Rtype::A } else { Rtype::AAAA }].contains(&record_type)
}

/// The instances that an answer is made from.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) instances: Vec<InstanceView>,
    /// Whether the window has all instances.
    pub(super) is_whole: bool,
    pub(super) rule: TtlRule,
}

impl Window {
    /// The instances with a usable address.
    fn addressed(&self) -> impl Iterator<Item = (Address, &InstanceView)> {
        self.instances.iter().filter_map(|view| Some((Address::usable(view.instance.registration().url)?, view)))
    }

    fn list<R>(&self, all: Vec<(R, ClusterTime)>) -> List<R> {
        List { all, is_whole: self.is_whole, rule: self.rule }
    }

    /// One record for each address. If the window lacks instances, it is enough to read so many that `room` is used.
    pub(super) fn addresses(&self, is_v4: bool, room: usize) -> Records {
        let (mut all, mut places) = (Vec::<(IpAddr, ClusterTime)>::new(), HashMap::new());
        for (address, view) in self.addressed() {
            let Host::Ip(ip) = address.host else { continue };
            if ip.is_ipv4() != is_v4 {
                continue;
            }
            match places.entry(ip) {
                Entry::Occupied(place) => {
                    let (_, deadline) = &mut all[*place.get()];
                    *deadline = view.expires_at.min(*deadline);
                }
                Entry::Vacant(place) if self.is_whole || all.len() < room => {
                    place.insert(all.len());
                    all.push((ip, view.expires_at));
                }
                Entry::Vacant(_) => break,
            }
        }
        Records::Addresses(self.list(all))
    }

    /// The host names of the instances.
    pub(super) fn names(&self) -> List<Name<Vec<u8>>> {
        let names = self.addressed().filter_map(|(address, view)| Some((host_name(&address.host)?, view.expires_at)));
        self.list(names.collect())
    }

    /// One SRV record for each pair of address and port. It has the weight of the first instance in the order of ids.
    pub(super) fn services(&self, domain: &Name<Vec<u8>>) -> Records {
        let mut all = Vec::<(Service, ClusterTime)>::new();
        let mut places: HashMap<(Host, u16), (usize, &str)> = HashMap::new();
        for (address, view) in self.addressed() {
            let Some(port) = address.port else { continue };
            let (id, weight) = (view.instance.id(), view.instance.registration().weight);
            match places.entry((address.host, port)) {
                Entry::Occupied(mut place) => {
                    let (at, first_id) = place.get_mut();
                    let (service, deadline) = &mut all[*at];
                    *deadline = view.expires_at.min(*deadline);
                    if id < *first_id {
                        (*first_id, service.weight) = (id, weight);
                    }
                }
                Entry::Vacant(place) => {
                    let Some(target) = Target::new(&place.key().0, port, domain) else { continue };
                    place.insert((all.len(), id));
                    all.push((Service { weight, port, target }, view.expires_at));
                }
            }
        }
        Records::Services(self.list(all))
    }

    /// Adds the DNS-SD names of the instances. The part that all names share begins at `protocol`.
    pub(super) fn write_names(&self, response: &mut Response, protocol: usize) {
        let label = |view: &InstanceView| instance_label(view.instance.registration().name, view.instance.lease);
        let labels: Vec<_> = self.instances.iter().map(label).collect();
        const POINTER_BYTES: usize = 2;
        let fitting = response.room_for(labels.iter().map(|label| 1 + label.len() + POINTER_BYTES));
        if fitting < labels.len() || !self.is_whole {
            response.set_truncated(true);
        }
        let ttl_s = self.rule.before(self.instances[..fitting].iter().map(|view| view.expires_at));
        for label in &labels[..fitting] {
            response.push(Section::Answer, QUESTION, ttl_s, Data::Pointer(WireName(&[label.as_str()], protocol)));
        }
    }

    /// Adds what DNS-SD tells about the first instance.
    pub(super) fn write_texts(&self, response: &mut Response) {
        let Some(view) = self.instances.first() else { return };
        let version = view.instance.registration().version.map(|version| format!("version={version}"));
        let texts = ["txtvers=1".to_owned(), format!("id={}", view.instance.id())].into_iter().chain(version);
        // A part of an id would be another id.
        let texts: Vec<_> = texts.filter(|text| text.len() <= TEXT_BYTES_MAX).collect();
        let ttl_s = self.rule.before(std::iter::once(view.expires_at));
        response.push(Section::Answer, QUESTION, ttl_s, Data::Texts(&texts));
    }
}

/// The records for one question. Answers differ only in the first record, and in how many fit.
#[derive(Debug)]
pub(super) enum Records {
    /// The instances have no records of the queried type.
    None,
    Addresses(List<IpAddr>),
    /// All instances have host names.
    Aliases(List<Name<Vec<u8>>>),
    Services(List<Service>),
}

/// Records of one type, in the order of the instances.
#[derive(Debug)]
pub(super) struct List<R> {
    /// Each with the end of the first lease of its instances.
    pub(super) all: Vec<(R, ClusterTime)>,
    /// Whether all instances are in it.
    pub(super) is_whole: bool,
    pub(super) rule: TtlRule,
}

/// Addresses that belong to no instance: those of machines and nodes.
pub(super) struct Machines {
    pub(super) addresses: Vec<Address>,
    pub(super) ttl_s: u32,
}

impl Machines {
    fn list<R>(&self, records: impl Iterator<Item = R>) -> List<R> {
        let all = records.map(|record| (record, ClusterTime(u64::MAX))).collect();
        List { all, is_whole: true, rule: TtlRule { ttl_s: self.ttl_s, now: ClusterTime(0) } }
    }

    pub(super) fn names(&self) -> List<Name<Vec<u8>>> {
        self.list(self.addresses.iter().filter_map(|address| host_name(&address.host)))
    }

    pub(super) fn records(&self, record_type: Rtype, domain: &Name<Vec<u8>>) -> Records {
        let ip = |address: &Address| if let Host::Ip(ip) = address.host { Some(ip) } else { None };
        let ips: BTreeSet<_> = self.addresses.iter().filter_map(ip).collect();
        let service = |address: &Address| {
            let port = address.port?;
            Some(Service { weight: 1, port, target: Target::new(&address.host, port, domain)? })
        };
        match record_type {
            Rtype::SRV => Records::Services(self.list(self.addresses.iter().filter_map(service))),
            Rtype::A | Rtype::AAAA | Rtype::CNAME | Rtype::ANY if ips.is_empty() => Records::Aliases(self.names()),
            _ => Records::Addresses(self.list(ips.into_iter().filter(|ip| is_of_type(*ip, record_type)))),
        }
    }
}

impl Records {
    /// Adds the records to a response. They begin at a place: see [`start_of`].
    pub(super) fn write(&self, response: &mut Response, place: u64) {
        match self {
            Self::None => {}
            Self::Addresses(list) => list.write(response, place),
            Self::Aliases(list) => list.write(response, place),
            Self::Services(list) => list.write(response, place, Vec::new()),
        }
    }

    /// Until when all answers can have these records, if no instance changes. None if the next answer needs others.
    pub(super) fn right_until(&self) -> Option<ClusterTime> {
        match self {
            Self::None => Some(ClusterTime(u64::MAX)),
            Self::Addresses(list) => list.right_until(),
            Self::Aliases(list) => list.right_until(),
            Self::Services(list) => list.right_until(),
        }
    }

    /// The memory that they take.
    pub(super) fn bytes(&self) -> usize {
        let own = match self {
            Self::None => 0,
            Self::Addresses(list) => size_of_val(&*list.all),
            Self::Aliases(list) => list.bytes(),
            Self::Services(list) => {
                size_of_val(&*list.all) + list.all.iter().map(|(service, _)| service.target.bytes()).sum::<usize>()
            }
        };
        size_of::<Self>() + own
    }
}

impl<R> List<R> {
    pub(super) fn beginning_at(&self, place: u64) -> impl Iterator<Item = &(R, ClusterTime)> + Clone {
        // A window that lacks instances begins at the place already.
        let start = if self.is_whole { start_of(place, self.all.len()) } else { 0 };
        let (before, after) = self.all.split_at(start);
        after.iter().chain(before)
    }

    pub(super) fn right_until(&self) -> Option<ClusterTime> {
        self.rule.same_until(self.all.iter().map(|(_, deadline)| *deadline)).filter(|_| self.is_whole)
    }
}

impl List<IpAddr> {
    fn write(&self, response: &mut Response, place: u64) {
        let is_v4 = self.all.first().is_some_and(|(ip, _)| ip.is_ipv4());
        let room = response.room(if is_v4 { 4 } else { 16 });
        let fitting = self.beginning_at(place).take(room);
        let ttl_s = self.rule.before(fitting.clone().map(|(_, deadline)| *deadline));
        for (ip, _) in fitting {
            response.push(Section::Answer, QUESTION, ttl_s, Data::Address(*ip));
        }
        if room < self.all.len() || !self.is_whole {
            response.set_truncated(true);
        }
    }
}

impl List<Name<Vec<u8>>> {
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.all) + self.all.iter().map(|(name, _)| name.as_slice().len()).sum::<usize>()
    }

    /// Adds one alias. More than one would be wrong.
    fn write(&self, response: &mut Response, place: u64) {
        if let Some((name, deadline)) = self.beginning_at(place).next() {
            let ttl_s = self.rule.before(std::iter::once(*deadline));
            response.push(Section::Answer, QUESTION, ttl_s, Data::Alias(name));
        }
    }
}

impl List<Service> {
    /// Also adds the addresses of the targets. `hosts` has those of host names.
    pub(super) fn write(&self, response: &mut Response, place: u64, mut hosts: Vec<(&DomainName, &[IpAddr])>) {
        const FIXED_BYTES: usize = 6;
        let all = self.beginning_at(place);
        let fitting = response.room_for(all.clone().map(|(service, _)| FIXED_BYTES + service.target.octets.len()));
        if fitting < self.all.len() || !self.is_whole {
            response.set_truncated(true);
        }
        let services = all.take(fitting);
        let ttl_s = self.rule.before(services.clone().map(|(_, deadline)| *deadline));
        let weight_max = services.clone().map(|(service, _)| service.weight).max().unwrap_or(0);
        let (mut addresses, mut of_hosts) = (Vec::with_capacity(fitting), Vec::new());
        for (Service { weight, port, target }, _) in services {
            let data =
                Data::Service { weight: scale_weight(*weight, weight_max), port: *port, target: &target.octets };
            let at = response.push(Section::Answer, QUESTION, ttl_s, data);
            addresses.extend(at.zip(target.address.as_ref()).map(|(at, address)| (at + FIXED_BYTES, address)));
            if let Some(host) = hosts.iter().position(|(name, _)| name.as_slice() == target.octets)
                && let Some(at) = at.map(|at| at + FIXED_BYTES).filter(|at| WireName::can_point_to(*at))
            {
                of_hosts.extend(hosts.swap_remove(host).1.iter().map(|address| (at, *address)));
            }
        }
        // The first target ends with a name that all others end with.
        let suffix = addresses.first().map_or(0, |(at, (label, _))| at + 1 + label.len());
        for (at, (label, address)) in addresses {
            let labels = [label.as_str()];
            let name = match (WireName::can_point_to(at), WireName::can_point_to(suffix)) {
                (true, _) => WireName(&[], at),
                (false, true) => WireName(&labels, suffix),
                // Many long host names come before the first address. Clients look up the rest.
                (false, false) => break,
            };
            if response.push(Section::Additional, name, ttl_s, Data::Address(*address)).is_none() {
                break;
            }
        }
        for (at, address) in of_hosts {
            response.push(Section::Additional, WireName(&[], at), ttl_s, Data::Address(address));
        }
    }
}

/// An SRV record before its weight is scaled.
#[derive(Debug)]
pub(super) struct Service {
    weight: u32,
    port: u16,
    target: Target,
}

/// The target of an SRV record.
#[derive(Debug)]
struct Target {
    octets: Vec<u8>,
    /// The first label of the target, and the address that it spells. None for a host name.
    address: Option<(String, IpAddr)>,
}

impl Target {
    fn new(host: &Host, port: u16, domain: &Name<Vec<u8>>) -> Option<Self> {
        let Host::Ip(ip) = host else {
            return Some(Self { octets: host_name(host)?.into_octets(), address: None });
        };
        let label = address_label(*ip, port);
        let octets = [&[label.len() as u8][..], label.as_bytes(), b"\x04addr", domain.as_slice()].concat();
        Some(Self { octets, address: Some((label, *ip)) })
    }

    fn bytes(&self) -> usize {
        self.octets.len() + self.address.as_ref().map_or(0, |(label, _)| label.len())
    }
}

fn host_name(host: &Host) -> Option<Name<Vec<u8>>> {
    match host {
        Host::Name(name) => Name::vec_from_str(name).ok(),
        Host::Ip(_) => None,
    }
}

/// Scales a weight to the range of SRV records. `max` is the largest weight in the answer.
fn scale_weight(weight: u32, max: u32) -> u16 {
    let scaled = match (u64::from(weight), u64::from(max)) {
        (_, 0) => WEIGHT_STEP,
        (0, _) => 0,
        (weight, max) if max * WEIGHT_STEP <= WEIGHT_MAX => weight * WEIGHT_STEP,
        (weight, max) => (weight * WEIGHT_MAX / max).max(1),
    };
    u16::try_from(scaled).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use domain::base::{Message, MessageBuilder, ParsedName};
    use domain::rdata::{A, Srv};
    use rollcall_registry::query::Query;
    use rollcall_registry::{
        Command, Condition, Filter, InstanceId, Options, Proposal, Ranking, Registration, ServiceName, Sort, State,
        TenantId, Term, WallTime,
    };

    use super::super::message::Edns;
    use super::*;

    const DOMAIN: &str = "rollcall.internal";

    /// A window over so many instances of one service, each with its own address.
    fn window(count: u32, is_whole: bool) -> Window {
        let url = |n: u32| format!("http://{}:8080", std::net::Ipv4Addr::from(10 << 24 | n));
        let window = window_of((1..=count).map(url), is_whole);
        assert_eq!(window.instances.len() as u32, count);
        window
    }

    /// A window over instances with these URLs, in this order.
    fn window_of(urls: impl Iterator<Item = String>, is_whole: bool) -> Window {
        let tenant = TenantId::parse("default").unwrap();
        let command = |(n, url): (usize, String)| {
            let (id, name) = (InstanceId::parse(&n.to_string()).unwrap(), ServiceName::parse("web").unwrap());
            Command::register(tenant.clone(), Registration::new(id, name, &url, 60_000).pack(), Condition::None)
        };
        let commands = urls.enumerate().map(command).collect();
        let mut state = State::for_test(Options::default());
        let (stamp, wall) = (ClusterTime(0), WallTime(0));
        state.apply(Term(1), &Proposal { stamp, wall, commands, once: Vec::new() });
        let query = Query {
            tenant,
            filter: Filter::default(),
            sort: Sort::Id,
            ranking: Ranking::default(),
            after: None,
            limit: 1,
        };
        let instances = state.select(&query, None).window(0, usize::MAX);
        Window { instances, is_whole, rule: TtlRule { ttl_s: 5, now: ClusterTime(0) } }
    }

    /// The answer to a query by EDNS, which may have so many bytes.
    fn answer(name: &str, record_type: Rtype, bytes_max: usize, write: impl Fn(&mut Response)) -> Message<Vec<u8>> {
        let mut query = MessageBuilder::new_vec().question();
        query.push((Name::<Vec<u8>>::vec_from_str(&format!("{name}.{DOMAIN}")).unwrap(), record_type)).unwrap();
        let query = query.into_message();
        let edns = Some(Edns { version: 0, udp_bytes_max: 0, dnssec_ok: false });
        let question = query.for_slice().sole_question().unwrap();
        let mut response = Response::new(Vec::new(), query.header_section(), Some(&question), edns, bytes_max);
        write(&mut response);
        let len = response.len();
        let octets = response.finish();
        assert!(octets.len() == len && len <= bytes_max, "{} of {bytes_max} bytes", octets.len());
        Message::from_octets(octets).unwrap()
    }

    #[test]
    fn answers_are_as_full_as_their_size_allows() {
        let (window, domain) = (window(5_000, true), Name::vec_from_str(DOMAIN).unwrap());
        let (addresses, services) = (window.addresses(true, 0), window.services(&domain));
        for (bytes_max, address_count, service_count) in [(1_232, 73, 20), (8_192, 508, 145), (65_535, 4_092, 1_169)]
        {
            for place in [0, u64::MAX] {
                let found = answer("web.service", Rtype::A, bytes_max, |response| addresses.write(response, place));
                assert_eq!((found.header_counts().ancount(), found.header().tc()), (address_count, true));
                let write = |response: &mut Response| services.write(response, place);
                let found = answer("_web._tcp.service", Rtype::SRV, bytes_max, write);
                assert_eq!((found.header_counts().ancount(), found.header().tc()), (service_count, true));
            }
        }
    }

    /// Beyond the first 16 KiB, names cannot point to the targets before them.
    #[test]
    fn every_target_of_a_large_answer_has_its_address() {
        let services = window(800, true).services(&Name::vec_from_str(DOMAIN).unwrap());
        let found = answer("web.service", Rtype::SRV, 65_535, |response| services.write(response, 0));
        let name = |name: &ParsedName<&[u8]>| name.to_string();
        let targets = found.answer().unwrap().limit_to::<Srv<ParsedName<&[u8]>>>();
        let targets: Vec<_> = targets.map(|record| name(record.unwrap().data().target())).collect();
        let addresses = found.additional().unwrap().limit_to::<A>();
        let addresses: BTreeMap<_, _> = addresses
            .map(|record| record.unwrap())
            .map(|record| (name(record.owner()), record.data().addr()))
            .collect();
        assert_eq!((targets.len(), addresses.len(), found.header().tc()), (800, 800, false));
        for target in targets {
            let spelled = u32::from_str_radix(&target[..8], 16).unwrap();
            assert_eq!(addresses[&target].to_bits(), spelled, "{target}");
        }
    }

    /// A pointer to any of these targets would lead elsewhere.
    #[test]
    fn targets_behind_16_kib_of_host_names_have_no_addresses() {
        let host = |n| format!("{n}.{}", ["x"; 3].map(|letter| letter.repeat(60)).join("."));
        let hosts = (0..100).map(host).chain((1..=3).map(|n| format!("10.0.0.{n}")));
        let window = window_of(hosts.map(|host| format!("http://{host}:8080")), true);
        let services = window.services(&Name::vec_from_str(DOMAIN).unwrap());
        let found = answer("web.service", Rtype::SRV, 65_535, |response| services.write(response, 0));
        let addresses = found.additional().unwrap().limit_to::<A>().count();
        assert_eq!((found.header_counts().ancount(), addresses, found.header().tc()), (103, 0, false));
    }

    #[test]
    fn window_without_all_instances_is_truncated() {
        let window = window(3, false);
        for (room, count) in [(2, 2), (9, 3)] {
            let addresses = window.addresses(true, room);
            let found = answer("web.service", Rtype::A, 512, |response| addresses.write(response, u64::MAX));
            assert_eq!((found.header_counts().ancount(), found.header().tc()), (count, true));
            assert_eq!(addresses.right_until(), None, "the next answer must have others");
        }
    }

    /// The client then asks again by TCP.
    #[test]
    fn deferred_answer_has_no_records() {
        let addresses = window(73, true).addresses(true, 0);
        let found = answer("web.service", Rtype::A, 1_232, |response| {
            addresses.write(response, 0);
            response.defer_to_tcp();
        });
        let counts = found.header_counts();
        // The additional record is the OPT record.
        assert_eq!((counts.qdcount(), counts.ancount(), counts.arcount(), found.header().tc()), (1, 0, 1, true));
    }

    #[test]
    fn each_record_is_the_first_one_equally_often() {
        let addresses = window(4, true).addresses(true, 0);
        let mut firsts = BTreeMap::new();
        for place in (0..8_u64).map(|n| n << 61) {
            let found = answer("web.service", Rtype::A, 512, |response| addresses.write(response, place));
            let found =
                found.answer().unwrap().limit_to::<A>().map(|record| record.unwrap().data().addr().octets()[3]);
            let found: Vec<_> = found.collect();
            let all: u32 = found.iter().map(|n| 1_u32 << n).sum();
            assert_eq!((found.len(), all), (4, 0b11110), "{found:?}");
            *firsts.entry(found[0]).or_insert(0) += 1;
        }
        assert_eq!(firsts.into_values().collect::<Vec<_>>(), [2; 4]);
    }

    /// The leases last 60 s.
    #[test]
    fn records_are_right_until_their_ttl_must_fall() {
        let mut window = window(2, true);
        let domain = Name::vec_from_str(DOMAIN).unwrap();
        let right_until = |window: &Window| {
            let all = [window.addresses(true, 0), window.services(&domain)];
            all.map(|records| records.right_until().map(|until| until.0))
        };
        assert_eq!(right_until(&window), [Some(55_000); 2]);
        window.instances[1].expires_at = ClusterTime(30_000);
        assert_eq!(right_until(&window), [Some(25_000); 2], "the first lease decides");
        window.rule.now = ClusterTime(25_001);
        assert_eq!(right_until(&window), [Some(26_000); 2], "the TTL is 4 s");
        let addresses = window.addresses(true, 0);
        let found = answer("web.service", Rtype::A, 512, |response| addresses.write(response, 0));
        assert!(found.answer().unwrap().all(|record| record.unwrap().ttl().as_secs() == 4));
        window.instances[0].expires_at = ClusterTime(30_400);
        assert_eq!(right_until(&window), [Some(25_400); 2], "a small answer may have only this instance, with 5 s");
        window.rule.now = ClusterTime(30_001);
        assert_eq!(right_until(&window), [None; 2], "a lease has run out");
    }

    #[test]
    fn weights_keep_their_proportion() {
        assert_eq!([10, 30].map(|weight| scale_weight(weight, 30)), [2_560, 7_680]);
        assert_eq!([1, 500, 1_000].map(|weight| scale_weight(weight, 1_000)), [65, 32_640, 65_280]);
        assert_eq!(scale_weight(1, 1_000_000), 1, "a positive weight stays positive");
        assert_eq!((scale_weight(0, 5), scale_weight(0, 0)), (0, 256), "0 stays 0, unless all weights are 0");
    }
}
