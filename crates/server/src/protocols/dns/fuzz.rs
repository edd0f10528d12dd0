//! What holds for the answer to every DNS message. For unit tests and `scripts/long/fuzz`.

use domain::base::iana::Rtype;
use domain::base::{Message, MessageBuilder, Name, ParsedName, Question};
use domain::rdata::AllRecordData;
use rollcall_node::Node;
use rollcall_registry::registration::Capability;
use rollcall_registry::{InstanceId, Registration, ServiceName};

use super::answer::QueryTransport;
use super::zone_for_tests;

/// Instances with each kind of host. There are more than an answer by UDP holds.
pub(crate) fn registrations() -> impl Iterator<Item = Registration> {
    let others = [("web", "https://[::1]".to_owned()), ("Mail Agent", "http://mail.example".to_owned())];
    let all = (1..=20).map(|n| ("web", format!("http://127.0.0.{n}:8080"))).chain(others);
    all.enumerate().map(|(n, (name, url))| {
        let id = InstanceId::parse(&format!("i{n}")).expect("a name");
        Registration {
            tags: Box::new(["blue".into()]),
            capabilities: Box::new([Capability { name: "pay".into(), detail: None }]),
            ..Registration::new(id, ServiceName::parse(name).expect("a name"), &url, 86_400_000)
        }
    })
}

/// Queries that find records: each form of a name, without and with EDNS.
pub fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (name, record_type) in [
        ("", Rtype::SOA),
        ("", Rtype::NS),
        ("wEb.service.", Rtype::A),
        ("blue.web.service.default.ns.", Rtype::AAAA),
        ("_web._tcp.service.", Rtype::SRV),
        ("blue.web.service.dc1.", Rtype::A),
        ("127.0.0.1.node.", Rtype::A),
        ("mail_agent.service.", Rtype::A),
        ("pay.capability.", Rtype::SRV),
        ("7f000001-8080.addr.", Rtype::A),
        ("b._dns-sd._udp.", Rtype::PTR),
        ("_services._dns-sd._udp.", Rtype::PTR),
        ("_web._sub._http._tcp.", Rtype::PTR),
        ("web-1._http._tcp.", Rtype::TXT),
    ] {
        let name = Name::<Vec<u8>>::vec_from_str(&format!("{name}rollcall.internal")).expect("a name");
        let mut query = MessageBuilder::new_vec().question();
        query.push(Question::new_in(name, record_type)).expect("there is room");
        seeds.push(query.as_slice().to_vec());
        let mut query = query.additional();
        let opt = query.opt(|opt| {
            opt.set_udp_payload_size(4_096);
            Ok(())
        });
        opt.expect("there is room");
        seeds.push(query.finish());
    }
    seeds
}

/// Each query gets an answer that parses, belongs to it, and is no larger than the client accepts. Other messages get
/// none. Returns the number of records that answer the question by TCP.
pub async fn check(node: &Node, query: &[u8]) -> u16 {
    let zone = zone_for_tests();
    let ask = |transport| zone.answer(node, query, [127, 0, 0, 1].into(), transport, b"the last answer".to_vec());
    let answers = [ask(QueryTransport::Udp).await, ask(QueryTransport::Tcp).await];
    let Some(query) = Message::from_slice(query).ok().filter(|query| !query.header().qr()) else {
        assert_eq!(answers, [None, None]);
        return 0;
    };
    let answers = answers.map(|answer| answer.expect("a query gets an answer"));
    let [udp, tcp] = answers.each_ref().map(|answer| Message::from_slice(answer).expect("a message"));
    for answer in [udp, tcp] {
        assert!(answer.header().qr());
        assert_eq!(answer.header().id(), query.header().id());
        assert_eq!(answer.sole_question().ok(), query.sole_question().ok());
        assert_eq!(answer.opt().is_some(), query.opt().is_some());
        let mut end = 0;
        for section in [answer.answer(), answer.authority(), answer.additional()] {
            let mut section = section.expect("a section");
            for record in section.by_ref() {
                let record = record.expect("a record");
                record.to_any_record::<AllRecordData<&[u8], ParsedName<&[u8]>>>().expect("data of its type");
            }
            end = section.pos();
        }
        assert_eq!(end, answer.as_slice().len(), "nothing follows the last record");
    }
    let bytes_max = query.opt().map_or(0, |opt| opt.udp_payload_size()).clamp(512, zone.udp_bytes_max);
    assert!(udp.as_slice().len() <= usize::from(bytes_max));
    assert_eq!(udp.opt_rcode(), tcp.opt_rcode());
    assert!(!tcp.header().tc());
    tcp.header_counts().ancount()
}
