//! Sends one request to one endpoint after the other, until a node answers it (rules 6 and 8).
//!
//! If all endpoints refuse the connection, the request fails at once: whether to wait for a cluster to start is up to
//! the caller. With the endpoint `mdns:`, the client searches for other nodes first.
//!
//! Reads include what the client wrote before: see `own_writes`. Many requests at once wait: see `turns`. A stale
//! answer is compared with others: see `staleness`.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use reqwest::{Response, Url};
use rollcall_api::QuotaKind;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::attempt::{RESPONSE_TIME, Times};
use crate::client::Client;
use crate::connecting::{ADDRESS_HEAD_START, ENDPOINT_HEAD_START, Pace, Race};
use crate::endpoint::Endpoint;
use crate::error::{Error, WatchFault};
use crate::fallback::{PROBE_TIME, ProbeBody};
use crate::own_writes::REVISION_NOT_REACHED;
use crate::request::{NOT_FROM_NODE, Repeat, Request};
use crate::response::{Failure, Reply, ResponseKind, WholeBody};
use crate::tls::TlsTrouble;
use crate::turns::Lane;

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A watch notices a frozen node after 10 s, may ask it once more, and must have left it after 15 s (P19).
const WATCH_SHARE_MAX: Duration = Duration::from_secs(2);

/// What a request does after all endpoints have failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rounds {
    UntilTimeout,
    /// It fails, because its caller has pauses of its own.
    One,
}

/// The errors of all attempts so far.
#[derive(Default)]
struct FailedAttempts {
    /// The last of those that say the most.
    error: Option<(Weight, Error)>,
    outcome_unknown: bool,
}

/// How much an error tells the user, from the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// The user has not named this address, and it may never have been reachable from here.
    UselessMember,
    Silence,
    /// The node runs, but the client's settings must change before it may get the token.
    UnsafeNode,
    ForeignAnswer,
    /// A node may have got the request, which a proxy's 404 would deny.
    UnknownOutcome,
    OtherCluster,
    Refusal,
}

impl Weight {
    fn of(client: &Client, endpoint: &Endpoint, failure: &Failure) -> Self {
        let is_unsafe =
            matches!(failure.error.tls_trouble(), Some(TlsTrouble::NotTls | TlsTrouble::UnknownAuthority));
        // A client that began with plain http at loopback is cut off from such a member only by its own token.
        let began_plain = || client.endpoints().urls().iter().all(|url| url.scheme() == "http");
        match failure.error.code() {
            _ if is_unsafe && (!endpoint.is_learned() || began_plain()) => Self::UnsafeNode,
            _ if endpoint.is_learned() && (failure.unsent || failure.is_foreign) => Self::UselessMember,
            None | Some(NOT_FROM_NODE) if failure.error.may_have_been_applied() => Self::UnknownOutcome,
            Some(NOT_FROM_NODE) => Self::ForeignAnswer,
            Some(_) if failure.is_foreign => Self::OtherCluster,
            Some(_) => Self::Refusal,
            None => Self::Silence,
        }
    }
}

impl FailedAttempts {
    fn add(&mut self, weight: Weight, error: Error) {
        self.outcome_unknown |= error.may_have_been_applied();
        if self.error.as_ref().is_none_or(|(known, _)| *known <= weight) {
            self.error = Some((weight, error));
        }
    }

    /// A timeout error states the timeout that the caller set, not what was left of it for an endpoint.
    fn into_error(self, client: &Client) -> Error {
        let error = match self.error {
            Some((_, Error::Timeout { endpoint, may_have_been_applied, .. })) => {
                client.timed_out(endpoint, may_have_been_applied)
            }
            Some((_, error)) => error,
            None => client.timed_out(client.first_url(), false),
        };
        error.after_unknown_outcome(self.outcome_unknown)
    }
}

/// One attempt at each endpoint. The endpoints can change meanwhile, as when a name turns out to have more addresses.
struct Round<'a> {
    client: &'a Client,
    request: &'a Request,
    deadline: Instant,
    begun: Vec<Endpoint>,
    /// When the last of these began.
    begun_at: Instant,
}

impl<'a> Round<'a> {
    fn new(client: &'a Client, request: &'a Request, deadline: Instant) -> Self {
        Self { client, request, deadline, begun: Vec::new(), begun_at: Instant::now() }
    }

    fn rest(&self) -> Vec<Endpoint> {
        let mut rest = self.client.endpoints().in_order();
        rest.retain(|endpoint| self.request.may_go_to(endpoint) && !self.begun.contains(endpoint));
        rest
    }

    fn begin_next(&mut self) -> Option<Endpoint> {
        let next = self.rest().into_iter().next()?;
        self.begun.push(next.clone());
        self.begun_at = Instant::now();
        Some(next)
    }

    /// The last endpoint's share of the time that is left. For a given one, all learned ones count as one.
    fn share(&self) -> Duration {
        let rest = self.rest();
        let learned = rest.iter().filter(|endpoint| endpoint.is_learned()).count();
        let is_given = self.begun.last().is_some_and(|last| !last.is_learned());
        let others = rest.len() - if is_given { learned.saturating_sub(1) } else { 0 };
        self.deadline.saturating_duration_since(self.begun_at) / u32::try_from(others + 1).unwrap_or(u32::MAX)
    }
}

impl Pace for Round<'_> {
    fn head_start(&self) -> Duration {
        let is_alike = |last: &Endpoint| self.rest().first().is_some_and(|next| next.url() == last.url());
        let is_short = self.begun.last().is_some_and(|last| last.is_learned() || is_alike(last));
        self.share().min(if is_short { ADDRESS_HEAD_START } else { ENDPOINT_HEAD_START })
    }

    fn patience(&self) -> Option<Duration> {
        let share_max = if self.request.wants_events() { WATCH_SHARE_MAX } else { Duration::MAX };
        (self.request.repeat == Repeat::Safe).then(|| self.share().min(share_max))
    }

    fn has_next(&self) -> bool {
        !self.rest().is_empty()
    }

    fn is_hedged(&self) -> bool {
        self.request.is_hedged()
    }

    fn take_extra(&self, endpoint: &Endpoint, since: Instant, has_spare: bool) -> bool {
        if !has_spare && !self.has_next() {
            return false;
        }
        // Another lookup may have paid to find out that the node is silent, and that the next one answers.
        endpoint.was_left_behind(since) || self.client.hedging().take_extra(since, Instant::now())
    }
}

impl Client {
    /// Sends a request until a node responds or the timeout has passed, and parses the response as JSON.
    pub(crate) async fn send<T: DeserializeOwned>(&self, request: &Request) -> Result<T, Error> {
        self.fetch(&request.clone().expecting::<T>()).await?.parse()
    }

    /// The part of [`send`](Self::send) that is the same for all types. Boxed, because the compiler would otherwise
    /// generate its code again in each program that uses this crate.
    pub(crate) fn fetch<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Reply<WholeBody>, Error>> {
        Box::pin(self.in_turn::<WholeBody>(request, request.lane))
    }

    /// Opens a stream with the same retries as [`send`](Self::send).
    pub(crate) async fn open(&self, request: &Request) -> Result<(Endpoint, Response), Error> {
        self.in_turn::<Response>(request, Lane::Streams).await?.into_result()
    }

    /// As [`open`](Self::open), but fails as soon as all endpoints have failed.
    pub(crate) async fn open_in_one_round(&self, request: &Request) -> Result<(Endpoint, Response), Error> {
        let deadline = Instant::now() + self.timeout();
        let reply = self.find_endpoint(request, Rounds::One, deadline).await?;
        self.accept(self.improve(request, reply, Lane::Streams, deadline).await).into_result()
    }

    /// Opens a stream at the first address of a given URL that connects. The timeout ends when the stream begins.
    pub(crate) async fn open_at(&self, url: &Url, request: &Request) -> Result<Response, Error> {
        let times = Times::new(self.timeout(), Instant::now() + self.timeout());
        let request = request.clone().only_at(url);
        let (mut round, mut race) = (Round::new(self, &request, times.deadline), Race::new());
        let mut failures = FailedAttempts::default();
        loop {
            match round.begin_next() {
                Some(next) => race.begin(next.clone(), self.attempt::<Response>(next, &request, None, times)),
                None if race.unfinished() == 0 => return Err(failures.into_error(self)),
                None => race.pause(ADDRESS_HEAD_START),
            }
            match race.next(&round).await.map(|reply| reply.result) {
                Some(Err(failure)) if failure.unsent => failures.add(Weight::Silence, failure.error),
                Some(result) => return result.map_err(|failure| failure.error),
                None => {}
            }
        }
    }

    async fn in_turn<A: ResponseKind>(&self, request: &Request, lane: Lane) -> Result<Reply<A>, Error> {
        let deadline = Instant::now() + self.timeout();
        let Ok(_turn) = tokio::time::timeout_at(deadline, self.turns().take(lane)).await else {
            return Err(FailedAttempts::default().into_error(self));
        };
        if self.take_probe() && request.is_write || request.repeat == Repeat::IfNotApplied {
            Box::pin(self.find_ready_node()).await;
        }
        let reply = self.find_endpoint(request, Rounds::UntilTimeout, deadline).await?;
        Ok(self.accept(self.improve(request, reply, lane, deadline).await))
    }

    /// Leaves a node that is frozen or cut off, because the outcome of a write would be unknown there.
    async fn find_ready_node(&self) {
        let until = Instant::now() + PROBE_TIME.min(self.timeout() / 4);
        let first = self.endpoints().in_order().swap_remove(0);
        // If the name cannot be resolved, or no node is ready, the write itself finds out why.
        if first.url().has_host() {
            let _ = tokio::time::timeout(ADDRESS_HEAD_START, self.find_host(&first)).await;
        }
        if !first.has_just_answered() && self.endpoints().in_order().len() > 1 {
            let probe = Request::probe().expecting::<ProbeBody>();
            let _ = self.find_endpoint::<WholeBody>(&probe, Rounds::One, until).await;
        }
    }

    /// Follows the cluster of the answer that the program gets.
    pub(crate) fn accept<A>(&self, reply: Reply<A>) -> Reply<A> {
        reply.cluster.iter().for_each(|cluster| self.endpoints().follow(&reply.at, cluster));
        reply.members.iter().for_each(|list| self.learn_members(&reply.at, list.as_bytes()));
        self.find_members();
        self.keep_returning();
        reply
    }

    /// Replaces a stale answer if another endpoint has a better one.
    async fn improve<A: ResponseKind>(
        &self,
        request: &Request,
        mut reply: Reply<A>,
        lane: Lane,
        deadline: Instant,
    ) -> Reply<A> {
        let Some(mut shown) = reply.shown().filter(|_| request.is_compared) else { return reply };
        if shown.is_stale() {
            // Streams are few and last long, so each is worth a comparison.
            if !matches!(lane, Lane::Streams) && !self.known_staleness().take_comparison(&reply.at) {
                return reply;
            }
            reply = self.compare(request, reply, &shown, deadline).await;
            shown = reply.shown().unwrap_or(shown);
        }
        self.settle_at(&reply.at, shown.staleness);
        reply
    }

    /// Returns the first answer, and prefers its endpoint from now on.
    async fn find_endpoint<A: ResponseKind>(
        &self,
        request: &Request,
        rounds: Rounds,
        deadline: Instant,
    ) -> Result<Reply<A>, Error> {
        let left = move || deadline.saturating_duration_since(Instant::now());
        let (mut pause, mut race, mut first) = (PAUSE_MIN, Race::<Reply<A>>::new(), None);
        let (mut failures, mut own_write) = (FailedAttempts::default(), self.own_write_for(request));
        loop {
            let can_find_others = match self.find_nodes(left()).await {
                Ok(can_find_others) => can_find_others,
                Err(error) => {
                    failures.outcome_unknown |= race.has_sent();
                    failures.add(Weight::Silence, error);
                    return Err(failures.into_error(self));
                }
            };
            let (mut round, is_first_round) = (Round::new(self, request, deadline), failures.error.is_none());
            let (mut reached_any, mut is_behind) = (false, false);
            loop {
                let Some(reply) = race.next(&round).await else {
                    let Some(next) = round.begin_next() else { break };
                    // A node could not answer a later attempt in time. So a known outcome would become unknown.
                    if left() > if first.is_some() { RESPONSE_TIME.min(self.timeout() / 10) } else { Duration::ZERO }
                    {
                        let has_others = self.endpoints().urls().len() > 1;
                        let node = if is_first_round { request.first_wait(left(), has_others) } else { left() };
                        let times = Times { response: left(), node, deadline };
                        first.get_or_insert_with(|| next.clone());
                        race.begin(next.clone(), self.attempt::<A>(next, request, own_write, times));
                    }
                    continue;
                };
                let failure = match reply.result {
                    Err(failure) if may_succeed_elsewhere(&failure) => failure,
                    _ => {
                        let times = Times { response: left(), node: left(), deadline };
                        let attempt = |next| self.attempt::<A>(next, request, own_write, times);
                        let reply = outwait_stale(reply, &mut race, &mut round, attempt).await;
                        if request.is_hedged() {
                            self.hedging().note_answer(reply.took, Instant::now());
                        }
                        if let Some(slow) = first.as_ref().filter(|first| race.is_early() && race.waits_for(first)) {
                            self.endpoints().note_overtaken(slow);
                        }
                        // A late answer of the first endpoint must not undo a move that another request has made.
                        if first.as_ref() != Some(&reply.at) {
                            self.prefer(&reply.at);
                        }
                        return Ok(reply.after_unknown_outcome(failures.outcome_unknown || race.has_sent()));
                    }
                };
                reached_any |= !failure.unsent && !failure.is_foreign;
                // The next attempt follows at once, and is an extra request too.
                if race.is_early() && !failure.unsent {
                    self.hedging().count_extra(Instant::now());
                }
                let (weight, error) = (Weight::of(self, &reply.at, &failure), failure.error);
                is_behind |= error.code() == Some(REVISION_NOT_REACHED);
                if request.repeat == Repeat::IfNotApplied && error.may_have_been_applied() {
                    // This write cannot leave a node that is frozen or cut off, but the next one can.
                    self.endpoints().avoid(&reply.at);
                    return Err(FailedAttempts { error: Some((weight, error)), ..failures }.into_error(self));
                }
                tracing::debug!(%error, "trying the next endpoint");
                failures.add(weight, error);
            }
            // The slow node may be the only one that has the write.
            if is_behind
                && !race.is_early()
                && let Some(write) = own_write.take()
            {
                self.own_writes().forget(write);
                continue;
            }
            let unfinished = race.unfinished();
            if !race.has_sent() {
                (0..unfinished).for_each(|_| self.count_connection(false));
            }
            let may_retry = rounds == Rounds::UntilTimeout && (reached_any || can_find_others);
            // Unfinished attempts end by themselves at the deadline. Behind a tunnel that is down, each lookup would wait
            // that long for members that it can never reach.
            let is_lookup = matches!(request.lane, Lane::Reads) && !request.wants_events();
            if (unfinished == 0 || is_lookup && race.is_hopeless()) && (left() < PAUSE_MIN || !may_retry) {
                return Err(failures.into_error(self));
            }
            race.pause(pause.mul_f64(rand::random_range(0.5..=1.0)).min(left().max(PAUSE_MIN) / 2));
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Whether every endpoint rejects this client until its settings change, if `error` suggests that.
    pub(crate) async fn is_rejected_everywhere(&self, error: &Error) -> bool {
        let needs_new_settings = |error: &Error| error.tls_trouble().is_some_and(TlsTrouble::is_permanent);
        // Any host on the local network can claim to be a node, and must not end a client by a wrong certificate.
        if !needs_new_settings(error) || self.node_search().is_some() {
            return false;
        }
        // The error is from one endpoint. Another may be down now, and accept this client later.
        let (request, endpoints) = (Request::probe(), self.endpoints().in_order());
        let times = Times::new(self.timeout(), Instant::now() + self.timeout());
        let asked = endpoints.into_iter().map(|endpoint| self.attempt::<Response>(endpoint, &request, None, times));
        let replies = join_all(asked).await;
        replies.iter().all(|reply| reply.result.as_ref().is_err_and(|failure| needs_new_settings(&failure.error)))
    }
}

/// A stale node must not win a lookup by being quicker than a slow one, which still gets its share.
async fn outwait_stale<'a, A: ResponseKind, F: Future<Output = Reply<A>> + Send + 'a>(
    reply: Reply<A>,
    race: &mut Race<'a, Reply<A>>,
    round: &mut Round<'_>,
    attempt: impl Fn(Endpoint) -> F,
) -> Reply<A> {
    let stale = reply.shown().filter(|shown| shown.is_stale());
    let Some((stale, until)) = stale.zip(race.share_ends_at()) else { return reply };
    let current = async {
        while race.unfinished() > 0 {
            match race.next(&*round).await {
                Some(other) if other.shown().is_some_and(|shown| shown.is_current_for(&stale)) => return Some(other),
                Some(_) => {}
                None => match round.begin_next() {
                    Some(next) => race.begin(next.clone(), attempt(next)),
                    None => race.pause(PAUSE_MAX),
                },
            }
        }
        None
    };
    tokio::time::timeout_at(until, current).await.ok().flatten().unwrap_or(reply)
}

/// Whether another endpoint may answer a request that failed like this.
fn may_succeed_elsewhere(failure: &Failure) -> bool {
    match &failure.error {
        _ if failure.is_foreign => true,
        Error::Unreachable { .. } | Error::Timeout { .. } => true,
        // Each node has its own limits on watchers and backups.
        Error::Refused { status: 429, problem } => {
            matches!(problem.code.as_str(), "too_many_watchers" | "too_many_backups")
                || problem.quota.is_some_and(|exceeded| exceeded.quota == QuotaKind::Watchers)
        }
        Error::Refused { status, .. } => matches!(status, 502..=504),
        Error::Watch { source: WatchFault::NoStream | WatchFault::Behind, .. } => true,
        Error::Answer { .. } | Error::Request { .. } | Error::Sign { .. } | Error::Id { .. } => false,
        Error::Search { .. } | Error::Watch { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use rollcall_names::Resolver;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn request_waits_for_slow_lookups_of_host_names() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let answer = "HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
                drop(stream.read(&mut [0; 1024]).await);
                drop(stream.write_all(answer.as_bytes()).await);
            }
        });
        let answers = Arc::new(Semaphore::new(0));
        let held = answers.clone();
        let resolver = Resolver::with_lookup(move |_| {
            let held = held.clone();
            async move {
                let _answered = held.acquire().await;
                Ok(vec![([127, 0, 0, 1], 0).into()])
            }
        });
        let endpoints = ["a", "b"].map(|host| format!("http://{host}.example:{port}"));
        let mut builder = Client::builder().endpoints(endpoints).timeout(Duration::from_secs(10));
        builder.resolver = resolver;
        let client = builder.build().expect("a client");
        let hasty = client.with_timeout(Duration::from_millis(100)).digest(None).await.expect_err("there is no time");
        assert!(matches!(hasty, Error::Timeout { may_have_been_applied: false, .. }), "{hasty:?}");
        let mut asked = pin!(client.digest(None));
        assert!(tokio::time::timeout(ENDPOINT_HEAD_START * 11 / 10, &mut asked).await.is_err(), "it still waits");
        answers.add_permits(1);
        let answered = asked.await.expect_err("there is none");
        assert_eq!(answered.status(), Some(404), "{answered:?}");
    }
}
