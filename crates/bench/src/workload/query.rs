//! Queries by capability, tag and label: each matches many instances, but only a few have all three.

use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::{Value, json};

use super::lookup::{Consistency, CountedQuery, tail_number};
use super::{ClosedLoop, Finished, Operation, Run, Work, with_operation};
use crate::args::Sessions;
use crate::documents::{Documents, Shape};
use crate::error::{Error, RequestError};
use crate::http::Connection;
use crate::record::{histogram, note};
use crate::report::percentiles;
use crate::setup::register_all;

#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    #[command(flatten)]
    closed_loop: ClosedLoop,
    /// Number of instances, which are registered first
    #[arg(long, value_name = "N", default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1..))]
    instances: u32,
    /// Number of results of each query
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    hits: u32,
    /// Return the node's current state, or every write that was acknowledged before
    #[arg(long, value_enum, default_value_t)]
    consistency: Consistency,
}

/// Connections for the registrations. They are many more than those for the queries.
const ENROLLING_SESSIONS: u16 = 256;

impl Work for Args {
    fn check(&self) -> Result<(), Error> {
        Population::new(self.instances, self.hits).map(drop)
    }

    async fn run(&self, run: &Run) -> Result<Finished, Error> {
        let ttl_ms = self.closed_loop.lasting_ttl_ms();
        let population = Population::new(self.instances, self.hits)?;
        let Sessions { sessions, node } = self.closed_loop.sessions;
        let connections = run.target.connect(node, sessions.max(ENROLLING_SESSIONS)).await?;
        let (_, mut connections) =
            register_all(connections, &population.documents(ttl_ms), self.instances.into()).await?;
        connections.truncate(sessions.into());
        let queries = population.queries(self.consistency);
        population.wait_until_visible(&mut connections).await?;

        let ask = |place| RandomQuery::new(queries.clone(), run.random(place));
        let own = json!({
            "instances": self.instances, "hits": self.hits, "consistency": self.consistency.word(), "ttl_ms": ttl_ms,
        });
        let sessions = with_operation(connections, ask);
        let (report, sessions) = self.closed_loop.run(run, "query", &["query"], sessions, own).await;
        let searched = sessions.iter().map(|session| &session.operation);
        Ok(run.finish(report.with_extra(search_times(searched))))
    }
}

/// Instances in groups of `hits`. Each group has a unique combination of capability, tag and label, while many groups
/// share each of the three.
#[derive(Clone, Copy, Debug)]
pub(super) struct Population {
    instances: u32,
    hits: u32,
    groups: u32,
    /// Number of different capabilities, and also of tags.
    words: u32,
}

impl Population {
    pub(super) fn new(instances: u32, hits: u32) -> Result<Self, Error> {
        if hits > instances {
            return Err(Error::Usage { what: "--hits must not exceed --instances".to_owned() });
        }
        let groups = instances / hits;
        let words = f64::from(groups).cbrt().ceil() as u32;
        Ok(Self { instances, hits, groups, words })
    }

    /// The words contain the size of the population, so that several populations can be registered at once.
    fn words_of(&self, group: u32) -> [String; 3] {
        let [capability, tag, label] =
            [group % self.words, group / self.words % self.words, group / (self.words * self.words)];
        let of = format!("{}x{}", self.instances, self.hits);
        [format!("find-{of}-{capability}"), format!("find-{of}-{tag}"), format!("{of}-{label}")]
    }

    pub(super) fn documents(&self, ttl_ms: u64) -> Arc<Documents> {
        let prefix = format!("bench-query-{}x{}-", self.instances, self.hits);
        let usual = |group| Shape::usual(format!("bench-query-{}", group % 1_000), u64::from(group), 300, ttl_ms);
        let shape = |group| {
            let mut shape = usual(group);
            let [capability, tag, label] = self.words_of(group);
            shape.capabilities[0] = capability;
            shape.tags[0] = tag;
            shape.labels.push(("find", label));
            shape
        };
        let documents = Documents::new(prefix, (0..self.groups).map(shape));
        Arc::new(documents.with_spare((self.groups * self.hits).into(), &usual(0)))
    }

    fn query(&self, group: u32, consistency: Consistency) -> CountedQuery {
        let [capability, tag, label] = self.words_of(group);
        let filter = format!("capabilities={capability}&tags={tag}&selector=find%3D{label}");
        CountedQuery::new(&filter, self.hits, consistency)
    }

    pub(super) fn queries(&self, consistency: Consistency) -> Arc<Vec<CountedQuery>> {
        Arc::new((0..self.groups).map(|group| self.query(group, consistency)).collect())
    }

    /// Waits until each node has all instances. They were registered concurrently, so a local read of one group would
    /// say nothing about the others.
    pub(super) async fn wait_until_visible(&self, connections: &mut [Connection]) -> Result<(), Error> {
        self.query(0, Consistency::Linearizable).wait_until_visible(connections, "query the registry").await
    }
}

/// Queries a random group.
pub(super) struct RandomQuery {
    queries: Arc<Vec<CountedQuery>>,
    random: SmallRng,
    /// Search times that the node reported.
    search_us: Histogram<u64>,
}

impl RandomQuery {
    pub(super) fn new(queries: Arc<Vec<CountedQuery>>, random: SmallRng) -> Self {
        Self { queries, random, search_us: histogram() }
    }
}

impl Operation for RandomQuery {
    async fn operate(&mut self, connection: &mut Connection, _number: u64) -> Result<u64, RequestError> {
        let chosen = self.random.random_range(0..self.queries.len());
        self.queries[chosen].ask(connection).await?;
        let search_ms: f64 = tail_number(connection.body(), "search_time_ms")?;
        note(&mut self.search_us, Duration::try_from_secs_f64(search_ms / 1_000.0).unwrap_or_default());
        Ok(1)
    }

    fn warmed_up(&mut self) {
        self.search_us.reset();
    }
}

/// Combines the search times that nodes reported.
pub(super) fn search_times<'a>(asked: impl IntoIterator<Item = &'a RandomQuery>) -> Value {
    let mut all = histogram();
    for ask in asked {
        all += &ask.search_us;
    }
    json!({ "search_time_us": percentiles(&all) })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rollcall_api::Registration;

    use super::*;

    #[test]
    fn each_query_matches_the_requested_number_of_instances() {
        for (instances, hits) in [(1, 1), (7, 3), (200, 20), (1_000, 3)] {
            let population = Population::new(instances, hits).expect("fewer hits than instances");
            let documents = population.documents(30_000);
            let all: Vec<Registration> = (0..instances)
                .map(|number| serde_json::from_slice(&documents.render(number.into())).expect("JSON"))
                .collect();
            let mut words = BTreeSet::new();
            for group in 0..population.groups {
                let [capability, tag, label] = population.words_of(group);
                let fits = |instance: &&Registration| {
                    let has =
                        |words: &Option<Vec<String>>, word| words.as_ref().is_some_and(|all| all.contains(word));
                    let capable = instance
                        .capabilities
                        .as_ref()
                        .is_some_and(|all| all.contains(&rollcall_api::Capability::Name(capability.clone())));
                    let labelled =
                        instance.metadata.as_ref().is_some_and(|all| all.get("find") == Some(&json!(label)));
                    capable && has(&instance.tags, &tag) && labelled
                };
                assert_eq!(all.iter().filter(fits).count(), hits as usize, "{instances}/{hits} group {group}");
                words.insert([capability, tag, label]);
            }
            assert_eq!(words.len(), population.groups as usize);
        }
        assert!(Population::new(2, 3).is_err());
    }
}
