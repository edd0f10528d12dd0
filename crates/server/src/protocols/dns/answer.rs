//! Answers one query.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use domain::base::iana::{Class, Opcode, OptRcode, Rtype};
use domain::base::{Message, ParsedName, Question};
use rollcall_node::Node;
use rollcall_registry::Protocol;

use super::Zone;
use super::lookup::{Asked, KnownAnswer, Lookup, LookupError, NOT_READY, place_for, reason_of};
use super::message::{Data, Edns, QUESTION, QUESTION_BYTES_MAX, Reason, Response, Section, WireName};
use super::name::{QueriedName, Subject};
use super::records::is_of_type;

/// The largest UDP answer to a client without EDNS. Larger ones are worth the while of attackers who forge addresses.
const UDP_BYTES_MAX_WITHOUT_EDNS: usize = 512;

const NOT_AUTHORITATIVE: Reason = Reason { code: 20, text: "this node answers only for dns_domains" };
const NO_LEADER: Reason = Reason { code: 14, text: "this node has no leader, and may have missed the name" };
const NOT_SUPPORTED: Reason = Reason { code: 21, text: "no zone transfers, and no class but IN" };

/// How a query arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum QueryTransport {
    Udp,
    Tcp,
}

/// An answer without records: the response code and the reason.
#[derive(Debug)]
struct Refusal(OptRcode, Option<Reason>);

/// What an answer has instead of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Negative {
    /// Neither this name nor any name below it has records.
    NoName,
    /// The name may have records of another type, or names below it.
    NoData,
}

/// The records that a response still needs, if any.
type Found = Result<Option<Arc<KnownAnswer>>, Negative>;

/// A response that may still lack the addresses of host names.
pub(super) struct Draft {
    response: Response,
    from: IpAddr,
    transport: QueryTransport,
    /// The records with such names, and the place at which they begin.
    unresolved: Option<(Arc<KnownAnswer>, u64)>,
}

impl Draft {
    /// Whether [`Zone::finish`] may wait for name servers.
    pub(super) fn may_wait(&self) -> bool {
        self.unresolved.is_some()
    }
}

impl Zone {
    /// Returns `None` if the message is not a query. The answer reuses the memory of `octets`.
    pub(super) async fn answer(
        &self,
        node: &Node,
        query: &[u8],
        from: IpAddr,
        transport: QueryTransport,
        octets: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let draft = self.draft(node, query, from, transport, octets)?;
        Some(self.finish(node, draft).await)
    }

    /// The part of [`Self::answer`] that never waits.
    pub(super) fn draft(
        &self,
        node: &Node,
        query: &[u8],
        from: IpAddr,
        transport: QueryTransport,
        octets: Vec<u8>,
    ) -> Option<Draft> {
        let message = Message::from_slice(query).ok().filter(|message| !message.header().qr())?;
        let question = message.sole_question().ok();
        let edns = message.opt().map(|opt| Edns {
            version: opt.version(),
            udp_bytes_max: opt.udp_payload_size(),
            dnssec_ok: opt.dnssec_ok(),
        });
        let bytes_max = match (transport, edns) {
            (QueryTransport::Tcp, _) => usize::from(u16::MAX),
            (QueryTransport::Udp, None) => UDP_BYTES_MAX_WITHOUT_EDNS,
            (QueryTransport::Udp, Some(edns)) => {
                usize::from(edns.udp_bytes_max.min(self.udp_bytes_max)).max(UDP_BYTES_MAX_WITHOUT_EDNS)
            }
        };
        let mut response = Response::new(octets, message.header_section(), question.as_ref(), edns, bytes_max);
        let opcode = message.header().opcode();
        let resolved = self.resolve(node, opcode, question, edns, from, &mut response);
        let unresolved = resolved.unwrap_or_else(|Refusal(code, reason)| {
            response.set_code(code, reason);
            None
        });
        Some(Draft { response, from, transport, unresolved })
    }

    /// Adds the addresses of host names, and encodes the draft.
    pub(super) async fn finish(&self, node: &Node, mut draft: Draft) -> Vec<u8> {
        if let Some((known, place)) = draft.unresolved.take()
            && let Some(hosts) = &known.hosts
        {
            hosts.write(node, &known.records, &mut draft.response, place).await;
            close(&mut draft.response, known.labels);
        }
        self.encode(draft)
    }

    /// Encodes a draft that has all its records.
    pub(super) fn encode(&self, draft: Draft) -> Vec<u8> {
        debug_assert!(!draft.may_wait(), "the draft lacks addresses");
        let Draft { mut response, from, transport, .. } = draft;
        match transport {
            QueryTransport::Udp => {
                let is_large = response.len() > UDP_BYTES_MAX_WITHOUT_EDNS;
                if is_large && !self.large_answers.allow(from, Instant::now()) {
                    response.defer_to_tcp();
                }
            }
            // No larger answer can follow, and some resolvers would discard this one.
            QueryTransport::Tcp => response.set_truncated(false),
        }
        self.metrics.count(transport, &response);
        response.finish()
    }

    /// Writes the records. Returns them instead if they need the addresses of host names.
    fn resolve(
        &self,
        node: &Node,
        opcode: Opcode,
        question: Option<Question<ParsedName<&[u8]>>>,
        edns: Option<Edns>,
        from: IpAddr,
        response: &mut Response,
    ) -> Result<Option<(Arc<KnownAnswer>, u64)>, Refusal> {
        if edns.is_some_and(|edns| edns.version > 0) {
            return Err(Refusal(OptRcode::BADVERS, None));
        }
        if opcode != Opcode::QUERY {
            return Err(Refusal(OptRcode::NOTIMP, None));
        }
        let question = question.ok_or(Refusal(OptRcode::FORMERR, None))?;
        let refused = |reason| Refusal(OptRcode::REFUSED, Some(reason));
        let record_type = question.qtype();
        if question.qclass() != Class::IN || matches!(record_type, Rtype::AXFR | Rtype::IXFR) {
            return Err(refused(NOT_SUPPORTED));
        }
        let mut buffer = [0; QUESTION_BYTES_MAX];
        let (key, place) = (response.lowercase_question(&mut buffer), place_for(from, record_type));
        let (labels, found) = match node.prepared::<KnownAnswer>(key) {
            Ok(Some(known)) => (known.labels, Ok(Some(known))),
            Ok(None) => {
                let name = QueriedName::parse(question.qname(), &self.domains, &self.datacenter);
                let asked = Asked { name: name.ok_or(refused(NOT_AUTHORITATIVE))?, record_type, key };
                // A name that this node does not know may exist.
                node.check_caught_up().map_err(|_| refused(NOT_READY))?;
                (asked.name.labels, self.write(node, &asked, place, response).map_err(refused)?)
            }
            Err(error) => return Err(refused(reason_of(&error))),
        };
        match found {
            Ok(Some(known)) if known.hosts.is_some() => return Ok(Some((known, place))),
            Ok(Some(known)) => known.records.write(response, place),
            Err(Negative::NoName) => response.set_code(OptRcode::NXDOMAIN, None),
            Ok(None) | Err(Negative::NoData) => {}
        }
        close(response, labels);
        Ok(None)
    }

    /// Answers a question that the node has not answered lately. Fails if it refuses the client.
    fn write(&self, node: &Node, asked: &Asked<'_>, place: u64, response: &mut Response) -> Result<Found, Reason> {
        let name = &asked.name;
        let needs_tenant = !matches!(
            name.subject,
            Subject::Domain
                | Subject::NameServer
                | Subject::Address(_)
                | Subject::EmptyNonTerminal
                | Subject::Unknown
        );
        if !needs_tenant && name.tenant.is_none() {
            return Ok(self.write_fixed(name, asked.record_type, response).map(|()| None));
        }
        match Lookup::new(self, node, name.tenant.as_deref(), place) {
            Ok(lookup) => match self.write_instances(&lookup, asked, response) {
                // After NXDOMAIN, a resolver would ask no other node (P14).
                Err(Negative::NoName) if needs_tenant && node.stale_for().is_some() => Err(NO_LEADER),
                found => Ok(found),
            },
            Err(LookupError::NoTenant) => Ok(Err(Negative::NoName)),
            Err(LookupError::Refused(reason)) => Err(reason),
        }
    }

    /// Answers names that do not depend on instances.
    fn write_fixed(
        &self,
        name: &QueriedName<'_>,
        record_type: Rtype,
        response: &mut Response,
    ) -> Result<(), Negative> {
        let is_wanted = |own: Rtype| record_type == own || record_type == Rtype::ANY;
        let domain = response.name_after(name.labels);
        match name.subject {
            Subject::Domain if is_wanted(Rtype::SOA) => {
                response.push_authority(Section::Answer, domain);
            }
            Subject::Domain if record_type == Rtype::NS => {
                let server = WireName(&["ns"], domain);
                response.push(Section::Answer, QUESTION, self.ttl_s, Data::NameServer(server));
                if let Some(address) = self.address {
                    response.push(Section::Additional, server, self.ttl_s, Data::Address(address));
                }
            }
            Subject::NameServer | Subject::Address(_) => {
                let address = match name.subject {
                    Subject::Address(address) => Some(address),
                    _ => self.address,
                };
                let address = address.filter(|address| is_of_type(*address, record_type)).ok_or(Negative::NoData)?;
                response.push(Section::Answer, QUESTION, self.ttl_s, Data::Address(address));
            }
            Subject::Unknown => return Err(Negative::NoName),
            _ => return Err(Negative::NoData),
        }
        Ok(())
    }

    /// Answers names of instances.
    fn write_instances(&self, lookup: &Lookup<'_>, asked: &Asked<'_>, response: &mut Response) -> Found {
        let (name, record_type) = (&asked.name, asked.record_type);
        let found = |known: Option<KnownAnswer>| known.map(|known| Some(Arc::new(known))).ok_or(Negative::NoName);
        let is_wanted = |own: Rtype| record_type == own || record_type == Rtype::ANY;
        let room = response.room(data_bytes_min(record_type));
        let base = response.name_after(name.labels_before_base());
        match &name.subject {
            Subject::Instances(texts) => return found(lookup.instances(asked, texts, room)),
            Subject::Machine(machine) => return found(lookup.machine(asked, machine)),
            Subject::BrowsingDomain => {
                if is_wanted(Rtype::PTR) {
                    response.push(Section::Answer, QUESTION, self.ttl_s, Data::Pointer(WireName(&[], base)));
                }
            }
            Subject::Protocols => {
                let spoken = Protocol::ALL.iter().filter(|protocol| lookup.speakers(**protocol, None, 0).is_some());
                for protocol in spoken.filter(|_| is_wanted(Rtype::PTR)) {
                    let label = format!("_{protocol}");
                    let labels = [label.as_str(), "_tcp"];
                    response.push(Section::Answer, QUESTION, self.ttl_s, Data::Pointer(WireName(&labels, base)));
                }
            }
            Subject::Browse(protocol, text) => {
                let window = lookup.speakers(*protocol, text.clone(), room).ok_or(Negative::NoName)?;
                if is_wanted(Rtype::PTR) {
                    // The names of the instances are below `_http._tcp`.
                    let protocol = response.name_after(name.labels_before_base() - 2);
                    window.write_names(response, protocol);
                }
            }
            Subject::Instance(protocol, lease) => {
                let window = lookup.instance(*protocol, *lease).ok_or(Negative::NoName)?;
                match record_type {
                    Rtype::SRV | Rtype::ANY => {
                        let records = window.services(&name.domain.name);
                        return found(Some(lookup.answer(asked, records, Some(window.names()))));
                    }
                    Rtype::TXT => window.write_texts(response),
                    _ => {}
                }
            }
            Subject::EmptyNonTerminal => {}
            _ => return Err(Negative::NoName),
        }
        Ok(None)
    }
}

/// Ends an answer. Without records, it names the domain, which follows so many labels of the question.
fn close(response: &mut Response, labels: usize) {
    response.set_authoritative();
    if !response.has_answers() && !response.is_truncated() {
        response.push_authority(Section::Authority, response.name_after(labels));
    }
}

/// The size of the data in short records of a type. It limits how many instances an answer needs.
fn data_bytes_min(record_type: Rtype) -> usize {
    match record_type {
        Rtype::AAAA => 16,
        // Most targets have more than 16 bytes.
        Rtype::SRV => 6 + 16,
        _ => 4,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proptest::prelude::*;

    use super::super::{fuzz, zone_for_tests};
    use super::*;

    const QUERY: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\x01\x03web\x07service\x08rollcall\x08internal\0\0\x21\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\0";

    /// The answer of a node that has not joined a cluster yet.
    fn answer(query: &[u8], transport: QueryTransport) -> Option<Vec<u8>> {
        let answered = async {
            zone_for_tests().answer(&Node::default(), query, [127, 0, 0, 1].into(), transport, Vec::new()).await
        };
        answered.now_or_never().expect("an answer needs no wait")
    }

    #[test]
    fn answer_repeats_the_id_of_its_query() {
        let answer = answer(QUERY, QueryTransport::Udp).expect("an answer");
        let message = Message::from_octets(answer).expect("a message");
        assert_eq!((message.header().id(), message.opt_rcode()), (7, OptRcode::REFUSED));
        let opt = message.opt().expect("the query has EDNS");
        assert_eq!(opt.udp_payload_size(), 1_232);
        let error = opt.opt().extended_error().expect("a reason");
        assert_eq!(error.code().to_int(), 14);
    }

    proptest! {
        #[test]
        fn malformed_queries_get_a_valid_message_or_none(
            noise in prop::collection::vec(any::<u8>(), 0..100),
            (position, byte) in (0..QUERY.len(), any::<u8>()),
        ) {
            let mut changed = QUERY.to_vec();
            changed[position] = byte;
            for query in [&noise, &changed, &[&QUERY[..position], &noise].concat()] {
                let records = fuzz::check(&Node::default(), query).now_or_never();
                prop_assert_eq!(records, Some(0), "the node has not joined a cluster");
            }
        }
    }
}
