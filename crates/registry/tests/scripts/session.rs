//! The script language. Each line is one command, `verb [subject] key=value …`. Quote a value that contains spaces.

mod access;
mod arguments;
mod changes;
mod definitions;
mod health;
mod old_entries;
mod refusals;
mod signatures;
mod tenancy;
mod tenant_settings;
mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;

use arguments::Arguments;
use changes::{change_line, shown};
use rollcall_registry::registration::{Capability, Extras, JsonText};
use rollcall_registry::state::{
    ListedRow, MemoryCheckpoint, ROW_FORMATS, Row, TableDelta, TableVisitor, TablesDelta, visit_table,
};
use rollcall_registry::{
    BatchId, ClusterTime, Command, Condition, Definition, Digest, HistoryLimits, Instance, InstanceView, LeaseId,
    LeaseSet, MetadataValue, OnceBatch, Options, Outcome, Page, PickStrategy, Picked, Position, Proposal, Query,
    Ranking, RegisteredStatus, Registration, Revision, Score, ServiceName, Sort, State, Term, WallTime,
};

/// A state machine and its leader.
///
/// Writes. Each is a log entry of its own, except between `begin` and `commit`. `commit node= start= batch=` makes
/// the entry a batch that is applied only once. `start` numbers the process of the node.
///
/// - `register ID [service= type= protocol= visibility= weight= ttl_ms= reap_after_ms= url= version= owner= tags=
///   capabilities= consumes= produces= region= zone= at= meta.KEY= if= renews=] [tenant=]`. With `status=`, the instance now
///   has this status. With `status_if_new=`, only a new one gets it.
/// - `heartbeat lease=1,2 [tenant=]` renews leases. `beat ID [lease= status= meta.KEY=]` renews one and reports
///   changes.
/// - `deregister ID [lease= if=]`
/// - `outage` says that an outage has just ended.
/// - `create-token ID secret= ttl_ms= [uses= role=learner]`, `spend-token ID secret= address= [role=learner]` and
///   `revoke-token ID` are for join tokens.
/// - `define_event NAME [topic= document=]`, `define_schema NAME version= [schema= owner= mode= latest=eN]`,
///   `set_compatibility NAME mode=`, `undefine event|schema|compatibility name=NAME [version=]`. The server compared
///   the schema with `mode` and `latest`. `document=filler:N` is a document of N bytes.
/// - `grant ID secret= [reach= role= services= verbs= ttl_ms= description= by= first=]`, `rotate ID secret=
///   [overlap_ms= within= services= verbs=]`, `withdraw ID [within= | force=]`, `use tokens=1,2` and `reset ID secret=` are
///   for access tokens. `within` is the reach of the administrator.
/// - `by=PRINCIPAL [power=own|tenant|PREFIX,…]` sets the actor of a write to instances. With prefixes, `viewer=NAME`
///   limits the actor to the instances that this name can see.
/// - `order ID kind= [reason=]`, `lift ID kind=`, `dismiss SERVICE`, `trust OWNER [hundredths=]`, `ranking [weights=]`,
///   `quota [registrations= bytes= watchers= requests=]`, `protect [share= window_ms= rate= min=]`, `release`, `target
///   NAME [url= form= secret= interval_ms=]` and `told NAME up_to=rN [begun= in_force=]` are an operator's settings.
/// - [`tenancy`] has the commands for tenants and `auth`.
/// - `observe ID lease= verdict=` is the result of a health check. [`health`] has the commands for named checks.
/// - `signatures MODE|default`, `put-key OWNER key=`, `remove-key OWNER`. `register … [mode= key= document=
///   signature=]` and `deregister … [mode= key=]` are signed with that key.
/// - `expire [term= up_to= limit=]` applies one command. `tick MS` advances the clock and expires leases until none
///   is due.
/// - [`old_entries`] has the commands that only the scripts in the folder of that name may use.
///
/// Time and restarts: `advance MS` advances the clock, and `clock MS` sets it. `term N` elects a new leader. `history
/// changes=` starts again with a short history. `checkpoint` writes a checkpoint and shows its rows, and `restore`
/// restarts from it.
///
/// Questions: `get ID`, `query [filters] [sort= limit= at=]` with the ranking `weights= prefer= near_region=
/// near_zone= near=`, `next` for the next page, `pick [filters] draw=best|turn|weighted [n=]`, `count`, `changes
/// after=`, `tokens`, `keys [after=]`, `grants`, `admit ID secret=`, `definitions`, `latest NAME`, `rulings`,
/// `usage`, `protection`, `down`, `now`, `digest`, and `remember NAME` and `compare NAME` for digests.
pub(crate) struct Session {
    state: State,
    entries: Entries,
    options: Options,
    clock: ClusterTime,
    term: Term,
    entry: Option<Vec<Command>>,
    kept: MemoryCheckpoint,
    digests: BTreeMap<String, Digest>,
    page: Option<(Query, Revision, Option<Position>)>,
}

/// The kind of log that a script stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entries {
    /// The rules for checks are adopted, and all commands have the form that nodes write today.
    Current,
    /// The rules for checks are not adopted until the script says so, and commands may have earlier forms.
    Old,
}

type Output = Result<Vec<String>, String>;

impl Session {
    pub(crate) fn new(entries: Entries) -> Self {
        Self::with(entries, Options::default())
    }

    fn with(entries: Entries, options: Options) -> Self {
        let state = match entries {
            Entries::Current => State::for_test(options),
            Entries::Old => State::new(options),
        };
        Self {
            state,
            entries,
            options,
            clock: ClusterTime(0),
            term: Term(1),
            entry: None,
            kept: MemoryCheckpoint::default(),
            digests: BTreeMap::new(),
            page: None,
        }
    }

    pub(crate) fn command(&mut self, line: &str) -> Output {
        let mut arguments = Arguments::parse(line)?;
        let verb = arguments.verb.clone();
        let output = match verb.as_str() {
            "begin" => {
                self.entry = Some(Vec::new());
                Vec::new()
            }
            "commit" => {
                let commands = self.entry.take().ok_or("nothing was begun")?;
                match arguments.number("node")? {
                    Some(node) => {
                        let number = |number: Option<u64>, key: &str| number.ok_or(format!("{key}= is missing"));
                        let start = number(arguments.number("start")?, "start")?;
                        let batch = number(arguments.number("batch")?, "batch")?;
                        let once = OnceBatch { origin: BatchId { node, start, batch }, commands };
                        self.apply_entry(Vec::new(), vec![once])
                    }
                    None => self.apply(commands),
                }
            }
            "tick" => {
                self.clock = self.clock.plus_ms(arguments.subject()?);
                self.tick()
            }
            "advance" => {
                self.clock = self.clock.plus_ms(arguments.subject()?);
                Vec::new()
            }
            "clock" => {
                self.clock = ClusterTime(arguments.subject()?);
                self.apply(Vec::new())
            }
            "term" => {
                self.term = Term(arguments.subject()?);
                Vec::new()
            }
            "history" => {
                let history = HistoryLimits {
                    changes_max: arguments.number("changes")?.unwrap_or(usize::MAX),
                    bytes_max: arguments.number("bytes")?.unwrap_or(usize::MAX),
                };
                *self = Self::with(self.entries, Options { history, ..self.options });
                Vec::new()
            }
            "checkpoint" => self.checkpoint(),
            "restore" => self.restore()?,
            "get" => vec![self.get(&mut arguments)?],
            "health" => vec![health::show(&self.state, &mut arguments)?],
            "query" => self.query(&mut arguments)?,
            "next" => self.next()?,
            "pick" => self.pick(&mut arguments)?,
            "protection" => vec![tenant_settings::protecting(&self.state, &arguments.tenant()?)],
            "down" => tenant_settings::down_services(&self.state, &arguments.tenant()?),
            "rulings" => tenant_settings::list(&self.state, &arguments.tenant()?),
            "tenants" => tenancy::list(&self.state),
            "usage" => tenant_settings::usage(&self.state, &arguments.tenant()?),
            "count" => {
                let tenant = arguments.tenant()?;
                vec![format!("{} of {} instances", self.state.tenant_len(&tenant), self.state.len())]
            }
            "changes" => {
                let after = Revision(arguments.number("after")?.unwrap_or(0));
                match self.state.changes_after(after) {
                    Some(changes) => changes.map(change_line).collect(),
                    None => vec![format!("r{after}: forgotten, the oldest known is r{}", self.state.oldest_known())],
                }
            }
            "grants" => self.state.access_tokens().map(access::line).collect(),
            "admit" => vec![access::admit(&self.state, self.clock, &mut arguments)?],
            "tokens" => self.state.join_tokens().map(tokens::line).collect(),
            "keys" => signatures::list(&self.state, &mut arguments)?,
            "definitions" => definitions::list(&self.state, &mut arguments)?,
            "latest" => definitions::latest(&self.state, &mut arguments)?,
            "now" => {
                let due = self
                    .state
                    .next_due_by(ClusterTime(u64::MAX))
                    .map_or("nothing due".to_owned(), |due| format!("next due at {due}"));
                vec![format!("{} ms, r{}, {due}", self.state.now(), self.state.revision())]
            }
            "digest" => vec![self.state.digest().to_string()],
            "remember" => {
                self.digests.insert(arguments.subject()?, self.state.digest());
                Vec::new()
            }
            "compare" => {
                let name: String = arguments.subject()?;
                let digest = self.digests.get(&name).ok_or_else(|| format!("`{name}` was not remembered"))?;
                let word = if *digest == self.state.digest() { "equal" } else { "different" };
                vec![format!("{name}: {word}")]
            }
            _ => {
                let command = self.write(&verb, &mut arguments)?;
                match &mut self.entry {
                    Some(entry) => {
                        entry.push(command);
                        Vec::new()
                    }
                    None => self.apply(vec![command]),
                }
            }
        };
        arguments.finish()?;
        self.state.assert_consistent();
        Ok(output)
    }

    fn write(&self, verb: &str, arguments: &mut Arguments) -> Result<Command, String> {
        match self.entries {
            Entries::Current => self.current_command(verb, arguments),
            Entries::Old => old_entries::command(verb, arguments, |arguments| self.current_command(verb, arguments)),
        }
    }

    fn current_command(&self, verb: &str, arguments: &mut Arguments) -> Result<Command, String> {
        if let Some(command) = tokens::command(verb, arguments)? {
            return Ok(Command::JoinToken(command));
        }
        if let Some(command) = access::command(verb, arguments)? {
            return Ok(Command::AccessToken(command));
        }
        if let Some(command) = tenancy::command(verb, arguments)? {
            return Ok(command);
        }
        if let Some(command) = tenant_settings::command(verb, arguments)? {
            return Ok(command);
        }
        let actor = access::actor(arguments)?;
        let tenant = arguments.tenant()?;
        if let Some(change) = definitions::change(verb, arguments)? {
            return Ok(Command::Define { tenant, change, within: None });
        }
        if let Some(command) = signatures::command(verb, &tenant, arguments)? {
            return Ok(Command::Signatures(command));
        }
        let command = match verb {
            "register" => {
                let (condition, signing) = (condition(arguments)?, signatures::signing(arguments)?);
                let status = registered_status(arguments)?;
                let registration = registration(arguments)?.pack();
                let checks = health::registered(arguments)?;
                Command::Register { tenant, registration, condition, by: None, signing, status, checks }
            }
            "deregister" => {
                let (id, lease) = (arguments.id()?, arguments.number("lease")?.map(LeaseId));
                let (condition, signing) = (condition(arguments)?, signatures::signing(arguments)?);
                Command::Deregister { tenant, id, lease, condition, by: None, signing }
            }
            "heartbeat" => {
                let leases = arguments.list("lease").iter().map(|n| n.parse().map(LeaseId)).collect::<Result<_, _>>();
                Command::Renew { tenant, leases: LeaseSet::new(leases.map_err(|e| format!("lease: {e}"))?), by: None }
            }
            "beat" => Command::Heartbeat {
                tenant,
                id: arguments.id()?,
                lease: arguments.number("lease")?.map(LeaseId),
                status: arguments.word("status")?,
                metadata: Some(arguments.metadata()).filter(|metadata| !metadata.pairs().is_empty()),
                by: None,
            },
            "outage" => Command::EndOutage,
            "expire" => Command::Expire {
                term: Term(arguments.number("term")?.unwrap_or(self.term.0)),
                up_to: ClusterTime(arguments.number("up_to")?.unwrap_or(self.clock.0)),
                limit: arguments.number("limit")?.unwrap_or(u32::MAX),
            },
            _ => health::command(verb, tenant, arguments)?,
        };
        Ok(match actor {
            Some(actor) => command.by(actor),
            None => command,
        })
    }

    fn apply(&mut self, commands: Vec<Command>) -> Vec<String> {
        self.apply_entry(commands, Vec::new())
    }

    /// Applies one entry. Returns its changes, and then the outcomes that are not changes.
    fn apply_entry(&mut self, commands: Vec<Command>, once: Vec<OnceBatch>) -> Vec<String> {
        let before = self.state.revision();
        let proposal = Proposal { stamp: self.clock, wall: WallTime(1_000_000 + self.clock.0), commands, once };
        let outcomes = self.state.apply(self.term, &proposal);
        let mut output: Vec<String> =
            self.state.changes_after(before).into_iter().flatten().map(change_line).collect();
        let commands = proposal.commands.iter().chain(proposal.once.iter().flat_map(|once| &once.commands));
        for (command, outcome) in commands.zip(outcomes) {
            output.extend(answer_lines(command, &outcome, before));
        }
        output
    }

    fn tick(&mut self) -> Vec<String> {
        let mut output = self.apply(Vec::new());
        while self.state.next_due_by(self.state.now()).is_some() {
            let before = self.state.digest();
            let expire = Command::Expire { term: self.term, up_to: self.clock, limit: 100 };
            output.extend(self.apply(vec![expire]).into_iter().filter(|line| line.starts_with('r')));
            assert_ne!(before, self.state.digest(), "expiry changed nothing although a lease was due");
        }
        output
    }

    fn checkpoint(&mut self) -> Vec<String> {
        let delta = self.state.take_delta();
        let mut output = Vec::new();
        output.extend(delta.removed.iter().map(|(tenant, id)| format!("- instance {tenant} {id}")));
        output.extend(delta.removed_leases.iter().map(|lease| format!("- deadline {lease}")));
        let put = |instance: &Arc<Instance>| {
            format!("+ instance {} {} r{}", instance.tenant, instance.id(), instance.revision)
        };
        output.extend(delta.instances.iter().map(put));
        output.extend(delta.deadlines.iter().map(|(lease, deadline)| format!("+ deadline {lease} = {deadline}")));
        if !delta.history.changes.is_empty() {
            output.push(format!("+ history from r{}, {} changes", delta.history.first, delta.history.changes.len()));
        }
        for (tenant, own) in delta.past.iter().flat_map(|past| &past.tenants) {
            if let Some((first, _)) = own.changes.first() {
                output.push(format!("+ history of {tenant} from r{first}, {} changes", own.changes.len()));
            }
        }
        let tables = &delta.tables;
        output.extend(written(&tables.join_tokens, |id| format!("token {}", id.0), tokens::line));
        output.extend(written(&tables.access_tokens, |id| format!("access {}", id.0), access::line));
        output.extend(written(&tables.signatures, |key| format!("{key:?}"), signatures::line));
        let defined = |definition: &Arc<Definition>| {
            format!("definition {} {:?} e{}", definition.tenant, definition.content.key(), definition.edition)
        };
        output.extend(written(&tables.definitions, |(tenant, key)| format!("definition {tenant} {key:?}"), defined));
        let rulings = &self.kept.tables.settings;
        output.extend(written(
            &tables.settings,
            |key| tenant_settings::row_line(&rulings[key]),
            tenant_settings::row_line,
        ));
        let others = WORDED_TABLES..ROW_FORMATS.len();
        output.extend(others.flat_map(|position| visit_table(position, WrittenRows(tables))));
        self.kept.write(delta);
        output
    }

    fn restore(&mut self) -> Output {
        if self.kept.header.is_none() {
            return Err("nothing was checkpointed".to_owned());
        }
        self.state = self.kept.restore(self.options).map_err(|e| e.to_string())?;
        Ok(vec![format!("{} instances at r{}", self.state.len(), self.state.revision())])
    }

    fn get(&self, arguments: &mut Arguments) -> Result<String, String> {
        let (tenant, id) = (arguments.tenant()?, arguments.id()?);
        let Some(InstanceView { instance, deadline, .. }) = self.state.get(&tenant, &id) else {
            return Ok(format!("{id}: not registered"));
        };
        let metadata: Vec<String> = instance
            .metadata()
            .map(|(key, value)| match value {
                MetadataValue::Text(text) => format!(" {key}={text}"),
                MetadataValue::Json(json) => format!(" {key}={json}"),
            })
            .collect();
        Ok(format!(
            "{id}: {} {} {} lease={} r{} created=r{} registered_at={} until {deadline}{}",
            instance.registration().name,
            instance.registration().url,
            instance.status(),
            instance.lease,
            instance.revision,
            instance.created_revision,
            instance.registered_at,
            metadata.concat(),
        ))
    }

    fn query(&mut self, arguments: &mut Arguments) -> Output {
        let sort = match arguments.take("sort").as_deref() {
            None | Some("id") => Sort::Id,
            Some("rank") => Sort::Rank,
            Some("lease") => Sort::Lease,
            Some(other) => return Err(format!("sort: `{other}`")),
        };
        let limit = arguments.number("limit")?.unwrap_or(100);
        let at = arguments.revision("at")?;
        let (tenant, ranking) = (arguments.tenant()?, tenant_settings::ranking(arguments)?);
        let query = Query { tenant, filter: arguments.filter()?, sort, ranking, after: None, limit };
        let page = match at {
            None => self.state.query(&query),
            Some(revision) => match self.state.query_at(&query, revision) {
                Ok(page) => page,
                Err(forgotten) => return Ok(vec![forgotten.to_string()]),
            },
        };
        Ok(self.page(query, page))
    }

    fn next(&mut self) -> Output {
        let (query, revision, next) = self.page.take().ok_or("there was no page before")?;
        let Some(next) = next else { return Ok(vec!["no page follows".to_owned()]) };
        let query = Query { after: Some(next), ..query };
        match self.state.query_at(&query, revision) {
            Ok(page) => Ok(self.page(query, page)),
            Err(forgotten) => Ok(vec![forgotten.to_string()]),
        }
    }

    fn pick(&self, arguments: &mut Arguments) -> Output {
        let n = arguments.number("n")?.unwrap_or(0);
        let draw = match arguments.take("draw").as_deref() {
            Some("best") => PickStrategy::Best,
            Some("turn") => PickStrategy::RoundRobin(n),
            Some("weighted") => PickStrategy::Weighted(n),
            other => return Err(format!("draw: {other:?}")),
        };
        let (tenant, ranking) = (arguments.tenant()?, tenant_settings::ranking(arguments)?);
        let filter = arguments.filter()?;
        let query = Query { tenant, filter, sort: Sort::Id, ranking, after: None, limit: 1 };
        let picked = self.state.pick(&query, draw);
        if self.state.suspects() == 0 {
            assert_eq!(picked.as_ref().map_or(0, |picked| picked.candidates), self.state.count(&query));
        }
        Ok(vec![match picked {
            Some(Picked { view, candidates, .. }) => format!("{} of {candidates}", view.instance.id()),
            None => "nobody".to_owned(),
        }])
    }

    fn page(&mut self, query: Query, page: Page) -> Vec<String> {
        // Scores are shown only if the query has ranking parameters.
        let told = |score: &Score| match query.ranking == Ranking::default() {
            true => String::new(),
            false => tenant_settings::score(score),
        };
        let scores = page.scores.iter().map(told).chain(std::iter::repeat(String::new()));
        let line = |(view, score): (&InstanceView, String)| {
            format!("{} {}{score}", view.instance.id(), shown(&view.instance))
        };
        let mut output: Vec<String> = page.found.iter().zip(scores).map(line).collect();
        let more = if page.next.is_some() { ", more follow" } else { "" };
        output.push(format!("{} of {} at r{}{more}", page.found.len(), page.total, page.revision));
        self.page = Some((query, page.revision, page.next));
        output
    }
}

/// [`Session::checkpoint`] describes the rows of the first tables in words of their own.
const WORDED_TABLES: usize = 5;

/// The rows of any other table that a checkpoint writes.
struct WrittenRows<'a>(&'a TablesDelta);

impl TableVisitor for WrittenRows<'_> {
    type Output = Vec<String>;

    fn visit<R: ListedRow>(self) -> Vec<String> {
        let table = R::FORMAT.table;
        written(R::delta(self.0), |key| format!("{table} {key:?}"), |row| format!("{table} {row:?}"))
    }
}

/// The rows of a table that a checkpoint writes.
fn written<R: Row>(
    delta: &TableDelta<R>,
    removed: impl Fn(&R::Key) -> String,
    put: impl Fn(&R) -> String,
) -> Vec<String> {
    let removed = delta.removed.iter().map(|key| format!("- {}", removed(key)));
    removed.chain(delta.put.iter().map(|row| format!("+ {}", put(row)))).collect()
}

fn answer_lines(command: &Command, outcome: &Outcome, before: Revision) -> Vec<String> {
    match (command, outcome) {
        (Command::Register { registration, .. }, Outcome::Registered(registered))
            if registered.revision <= before =>
        {
            if registered.created {
                return vec![format!("{}: answered again, as r{}", registration.id(), registered.revision)];
            }
            let id = registration.id();
            vec![format!("{id}: renewed lease {} until {}", registered.lease, registered.deadline)]
        }
        (Command::Renew { leases, .. }, Outcome::Renewed { not_found, superseded }) => leases
            .as_slice()
            .iter()
            .map(|lease| {
                let word = match (not_found.contains(*lease), superseded.contains(*lease)) {
                    (false, false) => "renewed",
                    (true, _) => "not found",
                    (_, true) => "superseded",
                };
                format!("lease {lease}: {word}")
            })
            .collect(),
        (Command::Heartbeat { id, .. }, Outcome::Heartbeat(beaten)) if beaten.revision <= before => {
            vec![format!("{id}: renewed lease {} for {} ms", beaten.lease, beaten.ttl_ms)]
        }
        (Command::Expire { .. }, Outcome::Expired { count, more }) => {
            vec![format!("expired {count}{}", if *more { ", more are due" } else { "" })]
        }
        (Command::EndOutage, _) => Vec::new(),
        (_, Outcome::JoinToken(token)) => vec![tokens::line(token)],
        (_, Outcome::AccessToken(token)) => vec![access::line(token)],
        (_, Outcome::OwnerKey { key, .. }) => vec![signatures::answer(*key)],
        (Command::Define { change, .. }, Outcome::Defined(defined)) => vec![definitions::answer(change, defined)],
        (_, Outcome::TenantSetting(ruled)) => tenant_settings::answer(*ruled),
        (_, Outcome::Observed { revision }) if *revision <= before => vec![format!("no change at r{revision}")],
        (_, Outcome::Refused(refusal)) => {
            let name = refusals::name(refusal);
            vec![format!("refused, {name}: {refusal}")]
        }
        _ => Vec::new(),
    }
}

fn condition(arguments: &mut Arguments) -> Result<Condition, String> {
    match arguments.take("if").as_deref() {
        None => Ok(Condition::None),
        Some("absent") => Ok(Condition::Absent),
        Some("present") => Ok(Condition::Present),
        Some("anew") => Ok(Condition::NewIncarnation),
        Some(text) => match text.strip_prefix('r').and_then(|n| n.parse().ok()) {
            Some(revision) => Ok(Condition::Unchanged(Revision(revision))),
            None => Err(format!("if: `{text}`")),
        },
    }
}

fn registered_status(arguments: &mut Arguments) -> Result<Option<RegisteredStatus>, String> {
    Ok(match arguments.word("status")? {
        Some(status) => Some(RegisteredStatus::Now(status)),
        None => arguments.word("status_if_new")?.map(RegisteredStatus::IfNew),
    })
}

fn registration(arguments: &mut Arguments) -> Result<Registration, String> {
    let id = arguments.id()?;
    let mut text = |key: &str| arguments.take(key).map(String::into_boxed_str);
    let (version, owner, url) = (text("version"), text("owner"), text("url"));
    let (region, zone, name) = (text("region"), text("zone"), text("service"));
    let coordinates = tenant_settings::coordinates(arguments, "at")?;
    let health_check = arguments.flag("renews").then(|| JsonText(r#"{"renews":true}"#.into()));
    let extras = Extras { region, zone, coordinates, health_check, ..Extras::default() };
    let name = name.unwrap_or_else(|| "web".into());
    let capability = |name: String| Capability { name: name.into(), detail: None };
    Ok(Registration {
        id,
        name: ServiceName::parse(&name).map_err(|e| e.to_string())?,
        kind: arguments.word("type")?.unwrap_or(rollcall_registry::Kind::Service),
        protocol: arguments.word("protocol")?.unwrap_or(rollcall_registry::Protocol::Http),
        visibility: arguments.word("visibility")?.unwrap_or(rollcall_registry::Visibility::Private),
        weight: arguments.number("weight")?.unwrap_or(1),
        ttl_ms: arguments.number("ttl_ms")?.unwrap_or(10_000),
        reap_after_ms: arguments.number("reap_after_ms")?.unwrap_or(0),
        url: url.unwrap_or_else(|| "http://a".into()),
        version,
        owner,
        tags: arguments.texts("tags").into(),
        capabilities: arguments.list("capabilities").into_iter().map(capability).collect(),
        consumed_events: arguments.texts("consumes").into(),
        produced_events: arguments.texts("produces").into(),
        metadata: arguments.metadata(),
        extras: signatures::extras(arguments, extras),
    })
}
