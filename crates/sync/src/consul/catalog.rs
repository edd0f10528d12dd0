//! Follows the services of Consul by one blocking query for each.
//!
//! Consul limits the connections of a client. So only some queries run at once, and the others wait for their turn.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map};
use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use rollcall_client::with_sources;
use tokio::time::{Instant, sleep};

use super::client::{After, Answer, Consul};
use super::instance::{Entries, Entry, Instance, Listing};
use crate::error::Error;
use crate::marks::short_copy_id;
use crate::plan::Position;
use crate::reconciler::{Host, OUTAGE_MIN, Source};
use crate::state::Gap;

/// An agent accepts 200 connections of one client by default, and some operators allow only 80.
const QUERIES_MAX: usize = 50;

/// How long Consul may hold a query. A connection that broke silently is noticed soon after.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// How long it takes until each service has had its turn, if there are more services than queries.
const ROTATION: Duration = Duration::from_secs(10);

/// Between two queries for the same service, which may change all the time.
const QUERY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Consul registers its own servers as this service.
const CONSUL: &str = "consul";

/// What to ask for: the instances of a service, or the names of all services.
type Question = Option<String>;

type Answered = (Question, Result<Answer<Content>, Error>);

#[derive(Debug)]
enum Content {
    Names(Vec<String>),
    Instances(Entries),
}

/// The state of one question. It always has one query, which runs or waits for its turn.
#[derive(Debug, Default)]
struct Followed {
    index: u64,
    /// Whether an answer or an error has arrived.
    is_loaded: bool,
    /// Failures since the last answer.
    failures: u32,
}

impl Followed {
    fn pause(&self) -> Duration {
        match self.failures {
            0 if !self.is_loaded => Duration::ZERO,
            0 => QUERY_PAUSE,
            failures => (QUERY_PAUSE * 2u32.pow(failures.min(10))).min(RETRY_PAUSE_MAX),
        }
    }
}

pub(crate) struct Catalog<'c> {
    consul: &'c Consul,
    host: &'c dyn Host,
    followed: BTreeMap<Question, Followed>,
    waiting: VecDeque<Question>,
    queries: FuturesUnordered<LocalBoxFuture<'c, Answered>>,
    /// The last list of all services.
    names: BTreeSet<String>,
    listing: Listing,
    position: u64,
    failing_since: Option<Instant>,
}

impl<'c> Catalog<'c> {
    /// Follows these services, or all if there are none.
    pub(crate) fn new(consul: &'c Consul, services: &[String], host: &'c dyn Host) -> Self {
        let mut catalog = Self {
            consul,
            host,
            followed: BTreeMap::new(),
            waiting: VecDeque::new(),
            queries: FuturesUnordered::new(),
            names: BTreeSet::new(),
            // Services that are not selected have no originals.
            listing: Listing { knows_others: !services.is_empty(), copy_id: short_copy_id, ..Listing::default() },
            position: 0,
            failing_since: None,
        };
        match services {
            [] => catalog.follow(None),
            services => services.iter().for_each(|service| catalog.follow(Some(service.clone()))),
        }
        catalog
    }

    fn follow(&mut self, question: Question) {
        if let btree_map::Entry::Vacant(place) = self.followed.entry(question.clone()) {
            place.insert(Followed::default());
            self.waiting.push_back(question);
        }
    }

    fn start_queries(&mut self) {
        let wait = wait(self.followed.len());
        while self.queries.len() < QUERIES_MAX
            && let Some(question) = self.waiting.pop_front()
        {
            let followed = &self.followed[&question];
            // After a failure, the next answer must come at once.
            let after = After { index: if followed.failures == 0 { followed.index } else { 0 }, wait };
            let (consul, pause) = (self.consul, followed.pause());
            self.queries.push(Box::pin(async move {
                sleep(pause).await;
                let answer = ask(consul, question.as_deref(), after).await;
                (question, answer)
            }));
        }
    }

    /// Waits for the next answer. Returns whether it changes the listing.
    async fn next(&mut self) -> Result<bool, Error> {
        self.start_queries();
        match self.queries.next().await {
            Some((question, answer)) => self.accept(question, answer),
            None => pending().await,
        }
    }

    /// After an error, the catalog cannot continue.
    fn accept(&mut self, question: Question, answer: Result<Answer<Content>, Error>) -> Result<bool, Error> {
        let followed = self.followed.entry(question.clone()).or_default();
        let is_changed = match answer {
            Ok(Answer { index, is_filtered, content }) => {
                // The index of a query goes back only if Consul has lost or restored its data.
                self.position = if index < followed.index { index } else { self.position.max(index) };
                *followed = Followed { index, is_loaded: true, failures: 0 };
                self.failing_since = None;
                match (&question, content) {
                    (_, Content::Names(names)) => self.update_names(names, is_filtered),
                    (service, Content::Instances(instances)) => {
                        self.update(service.as_deref().unwrap_or_default(), instances)
                    }
                }
            }
            Err(error) => {
                let is_first = followed.failures == 0;
                followed.failures += 1;
                followed.is_loaded |= question.is_some();
                self.note_failure(question.as_deref(), error, is_first)?
            }
        };
        match question {
            // New services must not wait for their turn.
            None => self.waiting.push_front(None),
            Some(service) if self.is_gone(&service) => {
                self.followed.remove(&Some(service));
            }
            question => self.waiting.push_back(question),
        }
        Ok(is_changed)
    }

    /// Returns an error only if it cannot end by itself, or if Consul has answered nothing for a while.
    fn note_failure(&mut self, service: Option<&str>, error: Error, is_first: bool) -> Result<bool, Error> {
        let now = Instant::now();
        if error.is_transient() && now - *self.failing_since.get_or_insert(now) >= OUTAGE_MIN {
            return Err(error);
        }
        match service {
            Some(service) => {
                if is_first && !error.is_transient() {
                    self.host.tell(&format!("{}; their copies stay as they are", with_sources(&error)));
                }
                Ok(self.listing.known.insert(service.to_owned(), false) != Some(false))
            }
            None if error.is_transient() => Ok(false),
            None => Err(error),
        }
    }

    /// Whether Consul no longer lists a service, and has none of its instances.
    fn is_gone(&self, service: &str) -> bool {
        self.followed.contains_key(&None)
            && !self.names.contains(service)
            && self.listing.known.get(service) == Some(&true)
            && !self.listing.entries.values().any(|entry| is_of(entry, service))
    }

    fn update_names(&mut self, names: Vec<String>, is_filtered: bool) -> bool {
        self.names = names.into_iter().filter(|name| name != CONSUL).collect();
        for name in self.names.clone() {
            self.follow(Some(name));
        }
        std::mem::replace(&mut self.listing.knows_others, !is_filtered) == is_filtered
    }

    fn update(&mut self, service: &str, instances: Entries) -> bool {
        let was_known = self.listing.known.insert(service.to_owned(), true) == Some(true);
        let entries = &mut self.listing.entries;
        let is_same = entries.iter().filter(|(_, entry)| is_of(entry, service)).eq(&instances);
        if !is_same {
            entries.retain(|_, entry| !is_of(entry, service));
            entries.extend(instances);
        }
        !(was_known && is_same)
    }
}

fn is_of(entry: &Entry, service: &str) -> bool {
    entry.instance.service == service
}

/// How long Consul may hold each query.
fn wait(questions: usize) -> Duration {
    match questions {
        0..=QUERIES_MAX => WAIT_MAX,
        _ => ROTATION.mul_f64(QUERIES_MAX as f64 / questions as f64),
    }
}

async fn ask(consul: &Consul, service: Option<&str>, after: After) -> Result<Answer<Content>, Error> {
    Ok(match service {
        Some(service) => consul.instances(service, after).await?.map(Content::Instances),
        None => consul.service_names(after).await?.map(Content::Names),
    })
}

impl Source<Instance> for Catalog<'_> {
    async fn load(&mut self) -> Result<(), Error> {
        while self.followed.values().any(|followed| !followed.is_loaded) {
            self.next().await?;
        }
        Ok(())
    }

    async fn changed(&mut self) -> Result<(), Error> {
        while !self.next().await? {}
        // Answers that have arrived already belong to the same change.
        while let Some(answer) = self.next().now_or_never() {
            answer?;
        }
        Ok(())
    }

    fn listing(&mut self, _: &Entries) -> &Listing {
        &self.listing
    }

    fn position(&self) -> Option<Position> {
        Some(Position { cluster: None, index: self.position })
    }

    fn gaps(&self) -> Vec<(Gap, String)> {
        let failing = self.followed.iter().filter(|(_, followed)| followed.failures > 0);
        let parts =
            failing.map(|(service, _)| service.as_ref().map_or("its services".to_owned(), |it| format!("`{it}`")));
        parts.map(|part| (Gap::Unread, format!("Consul fails or refuses to list {part}"))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consul::client::Connection;
    use crate::consul::instance::Status;
    use crate::reconciler::Change;

    struct Silent;

    impl Host for Silent {
        fn tell(&self, _: &str) {}

        fn report(&self, _: &Change) {}
    }

    fn answer(index: u64, content: Content) -> Result<Answer<Content>, Error> {
        Ok(Answer { index, is_filtered: false, content })
    }

    fn names(names: &[&str]) -> Content {
        Content::Names(names.iter().map(|&name| name.to_owned()).collect())
    }

    fn instances(service: &str, ids: &[&str]) -> Content {
        let entry = |id: &&str| {
            let instance = Instance {
                service: service.to_owned(),
                host: rollcall_client::api::Host::Name("h".to_owned()),
                port: 80,
                tags: BTreeSet::new(),
                meta: BTreeMap::new(),
                weight: 1,
                status: Status::Passing,
            };
            ((*id).to_owned(), Entry { instance, copied_from: None })
        };
        Content::Instances(ids.iter().map(entry).collect())
    }

    fn consul() -> Consul {
        Consul::new(&Connection { url: "127.0.0.1:9".to_owned(), ..Connection::default() }).expect("a client")
    }

    #[test]
    fn catalog_follows_the_listed_services_until_they_are_gone() {
        let (consul, web) = (consul(), Some("web".to_owned()));
        let mut catalog = Catalog::new(&consul, &[], &Silent);
        let mut accept = |question: &Question, content| {
            let is_changed = catalog.accept(question.clone(), answer(7, content)).expect("no failure");
            (is_changed, catalog.followed.contains_key(&web), catalog.listing.entries.len())
        };
        assert_eq!(accept(&None, names(&["consul", "web"])), (true, true, 0));
        assert_eq!(accept(&web, instances("web", &["a", "b"])), (true, true, 2));
        assert_eq!(accept(&web, instances("web", &["a", "b"])), (false, true, 2));
        assert_eq!(accept(&None, names(&["consul"])), (false, true, 2));
        assert_eq!(accept(&web, instances("web", &[])), (true, false, 0));
        assert!(!catalog.followed.contains_key(&Some(CONSUL.to_owned())));
    }

    #[test]
    fn failed_query_makes_a_service_unknown_and_keeps_its_instances() {
        let (consul, web) = (consul(), Some("web".to_owned()));
        let mut catalog = Catalog::new(&consul, &["web".to_owned()], &Silent);
        assert!(catalog.accept(web.clone(), answer(7, instances("web", &["a"]))).expect("an answer"));
        let refused = || Err(Error::Refused { request: String::new(), status: 500, text: String::new() });
        assert!(catalog.accept(web.clone(), refused()).expect("Consul may answer again"));
        assert_eq!((catalog.listing.known["web"], catalog.listing.entries.len()), (false, 1));
        catalog.failing_since = Instant::now().checked_sub(OUTAGE_MIN);
        assert!(catalog.accept(web, refused()).is_err(), "an outage ends the catalog");
    }

    #[test]
    fn position_goes_back_if_consul_has_lost_its_data() {
        let (consul, web) = (consul(), Some("web".to_owned()));
        let mut catalog = Catalog::new(&consul, &[], &Silent);
        for (question, index, position) in [(&None, 90, 90), (&web, 70, 90), (&web, 80, 90), (&web, 3, 3)] {
            let content = if question.is_none() { names(&["web"]) } else { instances("web", &["a"]) };
            catalog.accept(question.clone(), answer(index, content)).expect("an answer");
            assert_eq!(catalog.position().unwrap().index, position, "{question:?} {index}");
        }
    }

    #[test]
    fn many_services_share_the_queries_within_seconds() {
        assert_eq!(wait(QUERIES_MAX), WAIT_MAX);
        let turns = 300 / QUERIES_MAX as u32;
        assert!(wait(300) * turns <= ROTATION + Duration::from_millis(1));
    }
}
