//! Parses queried names.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use domain::base::Name;
use domain::base::name::ToLabelIter;
use rollcall_registry::{FoldedText, LeaseId, Protocol, fold};

/// One of the node's domains.
#[derive(Clone, Debug)]
pub(super) struct Domain {
    pub(super) name: Name<Vec<u8>>,
    labels: Vec<String>,
}

/// A name in one of the node's domains.
#[derive(Clone, Debug)]
pub(super) struct QueriedName<'d> {
    pub(super) domain: &'d Domain,
    /// The number of labels before the domain.
    pub(super) labels: usize,
    /// How many of them name the datacenter.
    datacenter_labels: usize,
    /// From `TENANT.ns.DOMAIN`. The tenant has the same names below it as the domain.
    pub(super) tenant: Option<String>,
    pub(super) subject: Subject,
}

/// The meaning of a name below a domain or a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// The domain itself.
    Domain,
    /// The domain's name server.
    NameServer,
    /// The address that the name spells, as the target of an SRV record does.
    Address(IpAddr),
    /// A name without records that has other names below it.
    EmptyNonTerminal,
    /// The instances that match all of these.
    Instances(Vec<FoldedText>),
    /// A machine of Consul's catalog.
    Machine(String),
    /// DNS-SD: where to browse.
    BrowsingDomain,
    /// DNS-SD: the protocols that instances speak.
    Protocols,
    /// DNS-SD: the names of the instances that speak a protocol.
    Browse(Protocol, Option<FoldedText>),
    /// DNS-SD: one instance.
    Instance(Protocol, LeaseId),
    Unknown,
}

impl Domain {
    pub(super) fn new(name: Name<Vec<u8>>) -> Self {
        Self { labels: lowercase_labels(&name), name }
    }
}

impl<'d> QueriedName<'d> {
    /// None if the name is in none of the domains.
    pub(super) fn parse(name: &impl ToLabelIter, domains: &'d [Domain], datacenter: &str) -> Option<Self> {
        let labels = lowercase_labels(name);
        // If one domain is inside another, the longer one counts.
        let within = domains.iter().filter_map(|domain| Some((domain, labels.strip_suffix(&domain.labels[..])?)));
        let (domain, labels) = within.min_by_key(|(_, labels)| labels.len())?;
        let texts: Vec<&str> = labels.iter().map(String::as_str).collect();
        let datacenter_labels = match texts[..] {
            [.., name, "dc"] if name == datacenter => 2,
            // A datacenter that is called `service` takes no name away.
            [.., name] if name == datacenter && parse_below_domain(&texts).1 == Subject::Unknown => 1,
            _ => 0,
        };
        let (tenant, subject) = match &texts[..texts.len() - datacenter_labels] {
            [] if datacenter_labels > 0 => (None, Subject::EmptyNonTerminal),
            texts => parse_below_domain(texts),
        };
        Some(Self { domain, labels: labels.len(), datacenter_labels, tenant, subject })
    }

    /// The number of labels before the domain, datacenter or tenant below which the name is.
    pub(super) fn labels_before_base(&self) -> usize {
        self.labels - self.datacenter_labels - if self.tenant.is_some() { 2 } else { 0 }
    }
}

/// Returns the tenant and the subject.
fn parse_below_domain(labels: &[&str]) -> (Option<String>, Subject) {
    match labels {
        [] => (None, Subject::Domain),
        ["ns"] => (None, Subject::NameServer),
        [label, "addr"] => (None, parse_address(label).map_or(Subject::Unknown, Subject::Address)),
        ["addr" | "dc"] => (None, Subject::EmptyNonTerminal),
        [tenant, "ns"] => (Some((*tenant).to_owned()), Subject::EmptyNonTerminal),
        [labels @ .., tenant, "ns"] => (Some((*tenant).to_owned()), parse_labels(labels)),
        labels => (None, parse_labels(labels)),
    }
}

/// DNS ignores case, and resolvers mix it on purpose.
fn lowercase_labels(name: &impl ToLabelIter) -> Vec<String> {
    let labels = name.iter_labels().filter(|label| !label.is_root());
    labels.map(|label| String::from_utf8_lossy(label.as_slice()).to_ascii_lowercase()).collect()
}

/// Parses what a domain and a tenant both have below them.
fn parse_labels(labels: &[&str]) -> Subject {
    let instances = |texts: &[Option<FoldedText>]| {
        texts.iter().cloned().collect::<Option<_>>().map_or(Subject::Unknown, Subject::Instances)
    };
    match labels {
        ["service" | "capability" | "node" | "_tcp" | "_udp"]
        | ["_tcp", "service" | "capability"]
        | ["_dns-sd", "_udp"]
        | ["_sub", _, "_tcp"] => Subject::EmptyNonTerminal,

        [service, "service"] => instances(&[folded(service, FoldedText::Name)]),
        // Folding removes the underscores.
        [service, "_tcp", "service"] if service.starts_with('_') => instances(&[folded(service, FoldedText::Name)]),
        [service, tag, "service"] if service.starts_with('_') && tag.starts_with('_') => {
            instances(&[folded(service, FoldedText::Name), folded(tag, FoldedText::Tag)])
        }
        [tag @ .., service, "service"] => {
            instances(&[folded(service, FoldedText::Name), folded(&tag.join("."), FoldedText::Tag)])
        }
        [machine @ .., "node"] => Subject::Machine(machine.join(".")),
        [capability, "capability"] => instances(&[folded(capability, FoldedText::Capability)]),
        [capability, "_tcp", "capability"] => {
            let capability = capability.strip_prefix('_');
            instances(&[capability.and_then(|capability| folded(capability, FoldedText::Capability))])
        }

        ["b" | "lb", "_dns-sd", "_udp"] => Subject::BrowsingDomain,
        ["_services", "_dns-sd", "_udp"] => Subject::Protocols,
        [protocol, "_tcp"] => protocol_of(protocol).map_or(Subject::Unknown, |it| Subject::Browse(it, None)),
        [name, "_sub", protocol, "_tcp"] => {
            let name = name.strip_prefix('_').and_then(|name| folded(name, FoldedText::NameOrCapability));
            let parsed = protocol_of(protocol).zip(name);
            parsed.map_or(Subject::Unknown, |(protocol, name)| Subject::Browse(protocol, Some(name)))
        }
        [instance, protocol, "_tcp"] => {
            let parsed = protocol_of(protocol).zip(parse_lease(instance));
            parsed.map_or(Subject::Unknown, |(protocol, lease)| Subject::Instance(protocol, lease))
        }
        _ => Subject::Unknown,
    }
}

fn folded(label: &str, field: impl Fn(Box<str>) -> FoldedText) -> Option<FoldedText> {
    fold(label).map(|label| field(label.into()))
}

fn protocol_of(label: &str) -> Option<Protocol> {
    label.strip_prefix('_')?.parse().ok()
}

/// Reads `0a000107-8080` as 10.0.1.7. The port only keeps targets with the same address apart.
fn parse_address(label: &str) -> Option<IpAddr> {
    let (digits, port) = label.split_once('-')?;
    port.parse::<u16>().ok()?;
    let number = u128::from_str_radix(digits, 16).ok()?;
    match digits.len() {
        8 => Some(Ipv4Addr::from(u32::try_from(number).ok()?).into()),
        32 => Some(Ipv6Addr::from(number).into()),
        _ => None,
    }
}

/// The label from which [`parse_address`] reads the address.
pub(super) fn address_label(address: IpAddr, port: u16) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}-{port}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}-{port}", address.to_bits()),
    }
}

/// Only the number at the end of `web-41` identifies the instance.
fn parse_lease(label: &str) -> Option<LeaseId> {
    label.rsplit('-').next()?.parse().ok().map(LeaseId)
}

/// The label from which [`parse_lease`] reads the lease. The service's name is for people who browse.
pub(super) fn instance_label(service: &str, lease: LeaseId) -> String {
    match fold(service) {
        Some(service) => {
            let room = LABEL_BYTES_MAX - lease.to_string().len() - 1;
            let end = (0..=room.min(service.len())).rev().find(|end| service.is_char_boundary(*end));
            format!("{}-{lease}", &service[..end.unwrap_or(0)])
        }
        None => lease.to_string(),
    }
}

const LABEL_BYTES_MAX: usize = 63;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DOMAINS: [&str; 2] = ["rollcall.internal", "dc1.Rollcall.internal"];

    /// The tenant and the subject.
    fn parse(name: &str) -> Option<(Option<String>, Subject)> {
        let domains = DOMAINS.map(|name| Domain::new(Name::vec_from_str(name).unwrap()));
        let parsed = QueriedName::parse(&Name::<Vec<u8>>::vec_from_str(name).unwrap(), &domains, "lab");
        parsed.map(|parsed| (parsed.tenant, parsed.subject))
    }

    fn instances(texts: &[FoldedText]) -> Subject {
        Subject::Instances(texts.to_vec())
    }

    #[test]
    fn name_forms_find_services_tags_and_capabilities() {
        let name = |text: &str| FoldedText::Name(text.into());
        let tag = |text: &str| FoldedText::Tag(text.into());
        let capability = |text: &str| FoldedText::Capability(text.into());
        for (form, texts) in [
            ("wEb.SErviCe", vec![name("web")]),
            ("_web._tcp.service", vec![name("web")]),
            ("blue.web.service", vec![name("web"), tag("blue")]),
            ("_web._blue.service", vec![name("web"), tag("blue")]),
            ("Weather_Agent.service", vec![name("weather-agent")]),
            (r"Weather\032Agent.service", vec![name("weather-agent")]),
            ("Get_Weather.capability", vec![capability("get-weather")]),
            ("_get_weather._tcp.capability", vec![capability("get-weather")]),
        ] {
            for domain in DOMAINS {
                assert_eq!(parse(&format!("{form}.{domain}")), Some((None, instances(&texts))), "{form}");
                let of_tenant = parse(&format!("{form}.Red.ns.{domain}"));
                assert_eq!(of_tenant, Some((Some("red".to_owned()), instances(&texts))), "{form}");
            }
        }
    }

    #[test]
    fn name_forms_of_dns_sd_are_parsed() {
        let web = || Some(FoldedText::NameOrCapability("web".into()));
        for (form, subject) in [
            ("b._dns-sd._udp", Subject::BrowsingDomain),
            ("lb._dns-sd._udp", Subject::BrowsingDomain),
            ("_services._dns-sd._udp", Subject::Protocols),
            ("_http._tcp", Subject::Browse(Protocol::Http, None)),
            ("_web._sub._http._tcp", Subject::Browse(Protocol::Http, web())),
            ("web-41._http._tcp", Subject::Instance(Protocol::Http, LeaseId(41))),
            ("anything-else-41._grpc._tcp", Subject::Instance(Protocol::Grpc, LeaseId(41))),
            ("_ftp._tcp", Subject::Unknown),
            ("web._http._tcp", Subject::Unknown),
        ] {
            assert_eq!(parse(&format!("{form}.rollcall.internal")), Some((None, subject.clone())), "{form}");
            let of_tenant = parse(&format!("{form}.red.ns.rollcall.internal"));
            assert_eq!(of_tenant, Some((Some("red".to_owned()), subject)), "{form}");
        }
    }

    #[test]
    fn names_between_domain_and_instances_are_empty() {
        for name in
            ["service", "_tcp.service", "capability", "_tcp", "_dns-sd._udp", "addr", "red.ns", "service.red.ns"]
        {
            let parsed = parse(&format!("{name}.rollcall.internal")).map(|(_, subject)| subject);
            assert_eq!(parsed, Some(Subject::EmptyNonTerminal), "{name}");
        }
        assert_eq!(parse("rollcall.internal"), Some((None, Subject::Domain)));
        assert_eq!(parse("ns.rollcall.internal"), Some((None, Subject::NameServer)));
        for name in ["nowhere", "-.service", "web.service.dc2", "_a.b._tcp.capability", "x.addr"] {
            assert_eq!(parse(&format!("{name}.rollcall.internal")), Some((None, Subject::Unknown)), "{name}");
        }
        assert_eq!(parse("example.org"), None);
        assert_eq!(parse("internal"), None);
    }

    #[test]
    fn address_labels_round_trip() {
        for (address, label) in [("10.0.1.7", "0a000107-8080"), ("::1", "00000000000000000000000000000001-8080")] {
            let address: IpAddr = address.parse().unwrap();
            assert_eq!(address_label(address, 8080), label);
            let parsed = parse(&format!("{label}.addr.rollcall.internal"));
            assert_eq!(parsed, Some((None, Subject::Address(address))));
        }
        for bad in ["0a0001-80", "0a000107", "0a000107-x", "zz000107-80", "0a000107-70000"] {
            assert_eq!(parse(&format!("{bad}.addr.rollcall.internal")), Some((None, Subject::Unknown)), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn instance_labels_round_trip(service in "\\PC{0,80}", lease in any::<u64>()) {
            let label = instance_label(&service, LeaseId(lease));
            prop_assert!(label.len() <= LABEL_BYTES_MAX, "{label}");
            prop_assert_eq!(parse_lease(&label.to_ascii_lowercase()), Some(LeaseId(lease)));
        }

        #[test]
        fn parsing_never_panics(labels in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..20), 0..6)) {
            let mut octets: Vec<u8> =
                labels.iter().flat_map(|label| [&[label.len() as u8][..], label].concat()).collect();
            octets.extend(b"\x08rollcall\x08internal\0");
            let name = Name::from_octets(octets).unwrap();
            let domains = [Domain::new(Name::vec_from_str("rollcall.internal").unwrap())];
            prop_assert!(QueriedName::parse(&name, &domains, "lab").is_some());
        }
    }
}
