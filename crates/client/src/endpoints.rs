//! The endpoints that a client was given or has learned, and the order in which it tries them (rules 1 to 3).

use std::net::IpAddr;
use std::time::Duration;

use rand::seq::SliceRandom;
use reqwest::Url;
use reqwest::header::HeaderValue;
use rollcall_api::MemberList;
use rollcall_api::member_list::NO_VERSION;
use rollcall_api::scheme::DefaultScheme;
use tokio::time::Instant;

use crate::endpoint::{Endpoint, parse_url};

#[derive(Debug, Default)]
pub(crate) struct Endpoints {
    is_fixed: bool,
    member_scheme: DefaultScheme,
    /// As the program gave them, or as a search found them. Never empty.
    urls: Vec<Url>,
    /// Never empty. In both lists, the one that answered last comes first.
    given: Vec<Endpoint>,
    learned: Vec<Endpoint>,
    /// Whether the one that answered last is learned.
    is_on_fallback: bool,
    /// The fixed endpoint that the client has left only because a lookup was quicker elsewhere.
    overtaken: Option<Endpoint>,
    members: Option<Members>,
    /// Whether the members or the given addresses have changed since the members' names were looked up.
    has_changed: bool,
}

/// Which list the learned endpoints are from.
#[derive(Debug)]
struct Members {
    cluster: HeaderValue,
    epoch: u64,
    index: u64,
    version: HeaderValue,
    /// Since when probes have found none of them current.
    missed_since: Option<Instant>,
}

impl Endpoints {
    pub(crate) fn new(urls: Vec<Url>, member_scheme: DefaultScheme, is_fixed: bool) -> Self {
        let mut endpoints = Self { is_fixed, member_scheme, ..Self::default() };
        endpoints.replace_given(urls);
        endpoints
    }

    pub(crate) fn replace_given(&mut self, urls: Vec<Url>) {
        assert!(!urls.is_empty(), "a client has an endpoint");
        let given = distinct(urls.iter()).into_iter().map(|url| Endpoint::new(url.clone(), None));
        (self.given, self.is_on_fallback) = (self.shuffled(given.collect()), false);
        self.urls = urls;
    }

    fn shuffled<T>(&self, mut items: Vec<T>) -> Vec<T> {
        if !self.is_fixed {
            items.shuffle(&mut rand::rng());
        }
        items
    }

    pub(crate) fn urls(&self) -> &[Url] {
        &self.urls
    }

    pub(crate) fn given(&self) -> Vec<Endpoint> {
        self.given.clone()
    }

    /// All endpoints, beginning with the one that answered last. On the fallback the given ones come last: they have
    /// failed, and probes notice when they are back.
    pub(crate) fn in_order(&self) -> Vec<Endpoint> {
        let is_given = |learned| self.given.iter().any(|given| given.stands_for(learned));
        let learned = self.learned.iter().filter(|learned| !is_given(learned));
        match self.is_on_fallback {
            true => learned.chain(&self.given).cloned().collect(),
            false => self.given.iter().chain(learned).cloned().collect(),
        }
    }

    pub(crate) fn except(&self, endpoint: &Endpoint) -> Vec<Endpoint> {
        self.in_order().into_iter().filter(|other| other != endpoint).collect()
    }

    pub(crate) fn is_on_fallback(&self) -> bool {
        self.is_on_fallback
    }

    /// The given endpoints to which the client goes back as soon as one is ready.
    pub(crate) fn awaited(&self) -> Vec<Endpoint> {
        let is_awaited = |given: &&Endpoint| self.is_on_fallback || self.overtaken.as_ref() == Some(given);
        self.given.iter().filter(is_awaited).cloned().collect()
    }

    /// Another endpoint has answered a lookup that still waited for this one. A moment's delay must not cost a client
    /// with fixed endpoints its node nearby for good.
    pub(crate) fn note_overtaken(&mut self, endpoint: &Endpoint) {
        endpoint.note_overtaken();
        if self.is_fixed && self.awaited().is_empty() {
            self.overtaken = Some(endpoint.clone());
        }
    }

    /// Whether a stream at this endpoint should move, because the client has gone back to a given one since.
    pub(crate) fn has_left(&self, endpoint: &Endpoint) -> bool {
        endpoint.is_learned() && !(self.is_on_fallback && self.learned.contains(endpoint))
    }

    fn list_of(&mut self, endpoint: &Endpoint) -> &mut Vec<Endpoint> {
        if endpoint.is_learned() { &mut self.learned } else { &mut self.given }
    }

    /// Lets the next requests begin at this endpoint, unless it was forgotten meanwhile.
    pub(crate) fn prefer(&mut self, endpoint: &Endpoint) {
        let list = self.list_of(endpoint);
        if let Some(at) = list.iter().position(|known| known == endpoint) {
            list.rotate_left(at);
            self.is_on_fallback = endpoint.is_learned();
            self.overtaken.take_if(|overtaken| overtaken == endpoint);
        }
    }

    /// Lets the next requests begin at another endpoint of the same kind.
    pub(crate) fn avoid(&mut self, endpoint: &Endpoint) {
        endpoint.note_attempt(false);
        let list = self.list_of(endpoint);
        if list.first() == Some(endpoint) {
            list.rotate_left(1);
        }
    }

    /// Takes the current addresses of a URL's name. Those that stay keep their place and their connections.
    pub(crate) fn resolved(&mut self, url: &Url, addresses: impl Iterator<Item = IpAddr>) {
        let addresses = self.shuffled(distinct(addresses));
        assert!(!addresses.is_empty(), "a lookup without addresses fails");
        for list in [&mut self.given, &mut self.learned] {
            let Some(first) = list.iter().position(|known| known.url() == url) else { continue };
            let is_known = |address| list.iter().any(|it| it.url() == url && it.address() == Some(address));
            let new = addresses.iter().filter(|address| !is_known(**address)).map(|address| list[first].at(*address));
            let new: Vec<_> = new.filter(|new| *new != list[first]).collect();
            self.has_changed |= new.iter().any(|new| !new.is_learned());
            list.splice(first + 1..first + 1, new);
            list.retain(|it| it.url() != url || it.address().is_some_and(|address| addresses.contains(&address)));
        }
        // Not by name: a member's name that leads to another address may have been given to another cluster on purpose.
        self.note_members(|given, member| given.has_address_of(member) && !given.has_host_of(member));
    }

    /// The names to look up after a change. Only their addresses tell which given endpoints are members.
    pub(crate) fn take_names(&mut self) -> Vec<Endpoint> {
        if self.members.is_none() || !std::mem::take(&mut self.has_changed) {
            return Vec::new();
        }
        let is_given = |learned| self.given.iter().any(|given| given.has_host_of(learned));
        let learned = self.learned.iter().filter(|it| it.url().domain().is_some() && !is_given(it));
        self.given.iter().filter(|given| given.address().is_none()).chain(learned).cloned().collect()
    }

    fn note_members(&self, is_same: fn(&Endpoint, &Endpoint) -> bool) {
        let is_member = |given: &&Endpoint| self.learned.iter().any(|member| is_same(given, member));
        self.given.iter().filter(is_member).for_each(Endpoint::note_member);
    }

    /// The cluster whose members the client knows.
    pub(crate) fn cluster(&self) -> Option<HeaderValue> {
        self.members.as_ref().map(|members| members.cluster.clone())
    }

    pub(crate) fn epoch(&self) -> Option<u64> {
        self.members.as_ref().map(|members| members.epoch)
    }

    /// A current node of this cluster has answered.
    pub(crate) fn note_current(&mut self, cluster: &HeaderValue) {
        if let Some(members) = self.members.as_mut().filter(|members| members.cluster == cluster) {
            members.missed_since = None;
        }
    }

    /// Probes have found no current member. Returns for how long that has been so.
    pub(crate) fn note_missed(&mut self) -> Duration {
        let since = self.members.as_mut().map(|members| *members.missed_since.get_or_insert_with(Instant::now));
        since.map_or(Duration::MAX, |since| since.elapsed())
    }

    /// What requests send to get a newer list of members. None if the client wants none.
    pub(crate) fn version(&self) -> Option<HeaderValue> {
        let version = self.members.as_ref().map(|members| members.version.clone());
        (!self.is_fixed).then(|| version.unwrap_or(HeaderValue::from_static(NO_VERSION)))
    }

    /// Takes the first list from a given endpoint, and then each newer one of the same cluster.
    pub(crate) fn learn(&mut self, from: &Endpoint, list: &MemberList) {
        let is_news = match &self.members {
            Some(known) => known.cluster == list.cluster && known.index < list.index,
            None => !self.is_fixed && self.given.contains(from),
        };
        let (cluster, version) = (HeaderValue::try_from(&list.cluster), HeaderValue::try_from(list.version()));
        let (true, Ok(cluster), Ok(version)) = (is_news, cluster, version) else { return };
        // Only a search shows whether the nodes of `mdns:` have TLS.
        let is_secure = self.urls.iter().any(|url| url.scheme() == "https");
        let scheme = if is_secure { DefaultScheme::Https } else { self.member_scheme };
        let urls =
            distinct(list.addresses.iter().filter_map(|address| parse_url(&scheme.url_of(address), scheme).ok()));
        self.learned.retain(|known| urls.contains(known.url()));
        for url in urls {
            if self.learned.iter().all(|known| *known.url() != url) {
                // Anywhere but before the one in use.
                let first = usize::from(self.is_on_fallback).min(self.learned.len());
                let at = rand::random_range(first..=self.learned.len());
                self.learned.insert(at, Endpoint::new(url, Some(cluster.clone())));
            }
        }
        self.has_changed = true;
        self.members = Some(Members { cluster, epoch: list.epoch, index: list.index, version, missed_since: None });
        self.note_members(|given, member| given.has_host_of(member) || given.has_address_of(member));
    }

    /// Forgets the members if a given endpoint has led the client to another cluster.
    pub(crate) fn follow(&mut self, from: &Endpoint, cluster: &HeaderValue) {
        if self.given.contains(from) && self.members.take_if(|known| known.cluster != cluster).is_some() {
            (self.learned, self.is_on_fallback) = (Vec::new(), false);
        }
    }
}

fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut distinct = Vec::new();
    for item in items {
        if !distinct.contains(&item) {
            distinct.push(item);
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use rollcall_api::build;

    use super::*;

    fn endpoints(url: &str, is_fixed: bool) -> (Endpoints, Endpoint) {
        let endpoints =
            Endpoints::new(vec![parse_url(url, DefaultScheme::Http).unwrap()], DefaultScheme::Http, is_fixed);
        let given = endpoints.given[0].clone();
        (endpoints, given)
    }

    fn list(cluster: &str, index: u64, address: &str) -> MemberList {
        build!(MemberList { cluster: cluster.to_owned(), index, addresses: vec![address.to_owned()] })
    }

    #[test]
    fn addresses_of_a_name_keep_their_order_when_others_come_and_go() {
        let (mut endpoints, name) = endpoints("rollcall:7900", true);
        let address = |last: &u8| IpAddr::from([10, 0, 0, *last]);
        for (found, expected) in [(&[1, 2, 2][..], &[1, 2][..]), (&[3, 2, 1], &[1, 3, 2]), (&[4], &[4])] {
            endpoints.resolved(name.url(), found.iter().map(address));
            assert!(endpoints.in_order().iter().filter_map(Endpoint::address).eq(expected.iter().map(address)));
        }
    }

    #[test]
    fn late_answers_bring_back_neither_an_older_list_nor_the_last_cluster() {
        let (mut endpoints, given) = endpoints("https://given", false);
        endpoints.learn(&given, &list("a", 5, "newer:1"));
        endpoints.learn(&given, &list("a", 4, "older:1"));
        endpoints.learn(&given, &list("b", 9, "other:1"));
        let learned = endpoints.in_order()[1].clone();
        assert_eq!(learned.to_string(), "https://newer:1/");

        endpoints.follow(&given, &HeaderValue::from_static("b"));
        endpoints.learn(&learned, &list("a", 6, "newer:1"));
        endpoints.prefer(&learned);
        assert_eq!((endpoints.in_order(), endpoints.is_on_fallback()), (vec![given], false));
    }
}
