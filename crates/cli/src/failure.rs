//! Why a command failed, with the exit code and the next step for the user.

mod request;

use std::fmt::Write as _;
use std::io;
use std::path::PathBuf;

use rollcall_bench::{Error as BenchError, RequestError};
use rollcall_client::{BuildError, Error as ClientError, KeepAliveError, TlsTrouble, with_sources};
use rollcall_mdns::MdnsError;
use rollcall_server::RunError;
use rollcall_server::config::ConfigError;
use rollcall_server::offline::{BackupError, DataDirError, RecoveryError, RestoreError};
use rollcall_server::tls::init::InitError;
use rollcall_signature::{NotCanonical, SigningKeyError};
use rollcall_sync::Error as SyncError;
use rollcall_template::Error as TemplateError;

use crate::output::printable;
use request::client_next_step;

/// The exit codes of all commands. Scripts depend on the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum ExitCode {
    Error = 1,
    /// An invalid command line or setting.
    Usage = 2,
    NotFound = 3,
    Conflict = 4,
    NotAllowed = 5,
    Unavailable = 6,
    Timeout = 7,
    /// The node was removed from its cluster. A supervisor must not start it again.
    Removed = 8,
    /// `cluster doctor` found something to do, or could not check everything.
    Findings = 9,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{what}")]
    Usage { what: String },
    #[error("use the given endpoints")]
    Endpoints {
        #[source]
        source: BuildError,
    },
    #[error("{action}")]
    Request {
        action: String,
        #[source]
        source: ClientError,
    },
    #[error("{action}")]
    NotRegistered {
        action: String,
        #[source]
        source: Option<Box<ClientError>>,
        /// What became of the instance, a line for each fact.
        notes: Vec<String>,
    },
    #[error(transparent)]
    Template { source: TemplateError },
    #[error(transparent)]
    Sync { source: SyncError },
    #[error("bench")]
    Bench {
        #[source]
        source: BenchError,
    },
    #[error("keep the instance registered")]
    KeepAlive {
        #[source]
        source: KeepAliveError,
    },
    #[error("read the registration {path}")]
    ReadRegistration {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("parse the registration {path}")]
    ParseRegistration {
        path: PathBuf,
        /// The text around the error.
        excerpt: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("the registration {path} is not a JSON object")]
    RegistrationForm { path: PathBuf },
    #[error("start `{program}`")]
    Spawn {
        program: String,
        #[source]
        source: io::Error,
    },
    #[error("wait for `{program}`")]
    WaitForProgram {
        program: String,
        #[source]
        source: io::Error,
    },
    #[error("listen for signals")]
    Signals {
        #[source]
        source: io::Error,
    },
    #[error("configure the node")]
    Settings {
        #[source]
        source: ConfigError,
    },
    #[error("check the configuration")]
    ConfigCheck {
        #[source]
        source: ConfigError,
    },
    #[error("run the node")]
    Serve {
        #[source]
        source: RunError,
    },
    #[error("create {path}")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("listen on {address}")]
    Listen {
        address: String,
        #[source]
        source: io::Error,
    },
    #[error("node {node} ended ({status})")]
    NodeEnded { node: u16, status: std::process::ExitStatus, log: PathBuf },
    #[error("not ready within {timeout_ms} ms: {missing}")]
    NotReady { timeout_ms: u128, missing: String },
    #[error("the startup port {port} is closed: the program does not run, or its instance has not been active yet")]
    NotStarted { port: u16 },
    /// Too few voters answer, so the cluster cannot agree on the change.
    #[error("{action}")]
    NoQuorum {
        action: String,
        #[source]
        source: Box<ClientError>,
        why: String,
    },
    /// Enough voters answer, but it is not known whether the cluster made the change.
    #[error("{action}")]
    OutcomeUnknown {
        action: String,
        #[source]
        source: Box<ClientError>,
    },
    #[error("the change has begun, but was not complete within {timeout_ms} ms: {missing}")]
    ChangeIncomplete { timeout_ms: u128, missing: String },
    #[error("the node was added as a learner, and gets no vote: {why}")]
    NoVote { why: String },
    #[error(transparent)]
    Node { source: rollcall_api::node_name::FindError },
    #[error("nothing was changed, because {why}")]
    KeepRefused { why: String },
    /// No node may be replaced now, or the upgrade cannot be finished.
    #[error("{why}")]
    UpgradeRefused { why: String },
    #[error("the target `{name}` did not accept the test alert: {why}")]
    TestAlertFailed { name: String, why: String },
    #[error("{what}")]
    Conflict { what: String },
    #[error("findings: {count}")]
    Findings { count: usize },
    #[error("write to standard output")]
    Print {
        #[source]
        source: io::Error,
    },
    #[error("{action}")]
    Backup {
        action: String,
        #[source]
        source: BackupError,
    },
    #[error("restore {file}")]
    Restore {
        file: PathBuf,
        #[source]
        source: Box<RestoreError>,
    },
    #[error("recover the directory")]
    Recover {
        #[source]
        source: RecoveryError,
    },
    #[error("reset the administrator's token in the directory {path}")]
    TokenReset {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("no node answered in {path} within {timeout_ms} ms")]
    TokenResetUnanswered { path: PathBuf, timeout_ms: u128 },
    #[error("{action}")]
    Tls {
        action: &'static str,
        #[source]
        source: InitError,
    },
    #[error("not confirmed, so nothing was changed")]
    Unconfirmed,
    #[error("interrupted")]
    Interrupted,
    #[error("ended before a node answered the registration; if it was made, its lease will expire")]
    RegistrationUnanswered,
    #[error("use {path} as signing key")]
    SigningKey {
        path: PathBuf,
        #[source]
        source: SigningKeyError,
    },
    #[error("sign the registration: {}", source.path)]
    Sign {
        #[source]
        source: NotCanonical,
    },
    #[error("{path} is there already")]
    KeyExists { path: PathBuf },
    #[error("{path} is there already")]
    FileExists { path: PathBuf },
    #[error("another backup is being written to {path}")]
    BackupInProgress { path: PathBuf },
    #[error("read {path}")]
    ReadFile {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("write {path}")]
    WriteFile {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("write the result as JSON")]
    Render {
        #[source]
        source: serde_json::Error,
    },
    #[error("`{name}` is not a peer")]
    UnknownPeer { name: String },
    #[error("find devices on the local network")]
    Mdns {
        #[source]
        source: MdnsError,
    },
    #[error("start the runtime")]
    Runtime {
        #[source]
        source: io::Error,
    },
}

const NO_NODE: &str =
    "is a node running there? name others with --endpoint or ROLLCALL_ENDPOINTS, or use --client-config";

impl Failure {
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage { .. } | Self::Endpoints { .. } | Self::Settings { .. } | Self::Unconfirmed => {
                ExitCode::Usage
            }
            Self::FileExists { .. }
            | Self::BackupInProgress { .. }
            | Self::KeyExists { .. }
            | Self::UpgradeRefused { .. } => ExitCode::Conflict,
            Self::Node { source } if !source.is_ambiguous() => ExitCode::NotFound,
            Self::Node { .. } | Self::KeepRefused { .. } | Self::Conflict { .. } => ExitCode::Conflict,
            Self::UnknownPeer { .. } | Self::NotRegistered { .. } => ExitCode::NotFound,
            Self::Findings { .. } => ExitCode::Findings,
            Self::Serve { source } if source.is_removed() => ExitCode::Removed,
            Self::Template { source } => template_exit_code(source),
            Self::Sync { source } => sync_exit_code(source),
            Self::Tls { source, .. } => match source {
                InitError::Exists { .. } => ExitCode::Conflict,
                InitError::InvalidName { .. } | InitError::Wildcard { .. } | InitError::Duplicate { .. } => {
                    ExitCode::Usage
                }
                _ => ExitCode::Error,
            },
            Self::Request { source, .. } => client_exit_code(source),
            Self::NoQuorum { source, .. } | Self::OutcomeUnknown { source, .. } => client_exit_code(source),
            Self::Bench { source } => bench_exit_code(source),
            Self::KeepAlive { source } => match source {
                KeepAliveError::Superseded { source, .. }
                | KeepAliveError::Register { source, .. }
                | KeepAliveError::Deregister { source, .. } => client_exit_code(source),
                _ => ExitCode::Error,
            },
            Self::NotReady { .. } | Self::ChangeIncomplete { .. } | Self::TokenResetUnanswered { .. } => {
                ExitCode::Timeout
            }
            // Docker's health checks know only this code for a failure.
            Self::NotStarted { .. } => ExitCode::Error,
            Self::ReadRegistration { .. }
            | Self::ParseRegistration { .. }
            | Self::RegistrationForm { .. }
            | Self::Spawn { .. }
            | Self::WaitForProgram { .. }
            | Self::Signals { .. }
            | Self::ConfigCheck { .. }
            | Self::Serve { .. }
            | Self::Create { .. }
            | Self::Listen { .. }
            | Self::NodeEnded { .. }
            | Self::NoVote { .. }
            | Self::TestAlertFailed { .. }
            | Self::Print { .. }
            | Self::Backup { .. }
            | Self::Restore { .. }
            | Self::Recover { .. }
            | Self::TokenReset { .. }
            | Self::Interrupted
            | Self::RegistrationUnanswered
            | Self::ReadFile { .. }
            | Self::SigningKey { .. }
            | Self::Sign { .. }
            | Self::WriteFile { .. }
            | Self::Render { .. }
            | Self::Mdns { .. }
            | Self::Runtime { .. } => ExitCode::Error,
        }
    }

    /// What the user can do next, if there is a hint.
    fn next_step(&self) -> Option<String> {
        match self {
            Self::Endpoints { source: BuildError::TokenWithoutAuthority } => {
                Some("name it with --ca or ROLLCALL_CA, or name a node with --endpoint".to_owned())
            }
            Self::Settings { .. } => Some("`rollcall serve --help` lists every setting".to_owned()),
            // The nodes of an earlier cluster would still look for each other at the old ports.
            Self::Listen { .. } => Some(
                "another program uses the port; choose others with --port, and another --data-dir if a cluster was here \
                 before"
                    .to_owned(),
            ),
            Self::NodeEnded { log, .. } => Some(format!("its log says why: {}", log.display())),
            Self::NotReady { .. } => Some("look at each node's log, or wait longer with --timeout".to_owned()),
            Self::NoVote { .. } => Some(
                "check the firewalls of these nodes' peer ports, and the new node's name servers and peer certificate; \
                 it gets its vote by itself once its calls work"
                    .to_owned(),
            ),
            Self::ChangeIncomplete { .. } => {
                Some("the cluster continues by itself; `rollcall cluster status` shows the progress".to_owned())
            }
            Self::NoQuorum { why, .. } => Some(format!(
                "{why}: start the silent nodes; if they run, `rollcall cluster doctor` finds the link that fails; if \
                 they are gone for good, create a new cluster from the data of a surviving node by `rollcall cluster \
                 recover`"
            )),
            Self::OutcomeUnknown { .. } => {
                Some("`rollcall cluster status` shows the result; if the change was not made, repeat it".to_owned())
            }
            Self::Request { source, .. } => client_next_step(source),
            Self::NotRegistered { notes, .. } => {
                Some(notes.iter().map(|note| printable(note)).collect::<Vec<_>>().join("\n  "))
            }
            Self::Bench { source: BenchError::Request { source: RequestError::Connect { source, .. }, .. } } => {
                Some(TlsTrouble::of(source).map_or_else(|| NO_NODE.to_owned(), |trouble| trouble.to_string()))
            }
            Self::KeyExists { .. } => Some("nothing is overwritten: name another file".to_owned()),
            Self::Template { source } => template_next_step(source),
            Self::Sync { source } => sync_next_step(source),
            Self::ParseRegistration { excerpt, .. } => Some(excerpt.clone()).filter(|excerpt| !excerpt.is_empty()),
            Self::SigningKey { .. } => Some("create one by `rollcall sign keygen FILE`".to_owned()),
            Self::FileExists { .. } => Some("name another file, or replace it with --overwrite".to_owned()),
            Self::BackupInProgress { .. } => Some("wait until it is complete, or name another file".to_owned()),
            Self::Tls { source: InitError::Exists { .. }, .. } => {
                Some("nothing is overwritten: name only new nodes, or renew by `rollcall tls renew`".to_owned())
            }
            Self::Tls { source: InitError::NoAuthority { path } | InitError::Incomplete { path, .. }, .. } => {
                let folder = path.parent()?.canonicalize().ok()?;
                let dir = folder.parent().filter(|dir| dir.join("peer-ca.key").exists())?;
                let (dir, node) = (dir.display(), folder.file_name()?.display());
                Some(format!("this is one node's folder; name the one above: `rollcall tls renew {dir} --node {node}`"))
            }
            Self::Tls { source: InitError::NothingToRenew { dir }, .. } if dir.join("peer.pem").exists() => {
                Some("--replace-peer replaces peer files of another authority".to_owned())
            }
            Self::TokenReset { .. } => {
                Some("name the data directory of a running node, as a user who can write to it".to_owned())
            }
            Self::TokenResetUnanswered { .. } => Some(
                "nothing was changed: does a node with a leader run on this directory? Its log says more"
                    .to_owned(),
            ),
            Self::Unconfirmed => {
                Some("use --yes if there is no terminal, or --dry-run to see what would change".to_owned())
            }
            Self::Backup { source: BackupError::Stream(_), .. } => {
                Some("repeat the command, or name another node with --endpoint".to_owned())
            }
            Self::Restore { source, .. } => match &**source {
                RestoreError::DataDir(source) => data_dir_next_step(source),
                _ => None,
            },
            Self::Recover { source: RecoveryError::DataDir(source) } => data_dir_next_step(source),
            Self::Recover { source: RecoveryError::NoAddress { .. } } => {
                Some("use --advertise and --peer-advertise".to_owned())
            }
            Self::KeepAlive { source: KeepAliveError::Superseded { .. } } => {
                Some("give each running instance an id of its own".to_owned())
            }
            _ => None,
        }
    }

    /// Formats the failure with all its sources, and the next step.
    pub(crate) fn report(&self) -> String {
        let mut text = format!("rollcall: {}\n", with_sources(self));
        if let Some(next) = self.next_step() {
            let _ = writeln!(text, "  {next}");
        }
        text
    }
}

fn status_exit_code(status: u16) -> ExitCode {
    match status {
        404 => ExitCode::NotFound,
        409 | 412 => ExitCode::Conflict,
        401 | 403 => ExitCode::NotAllowed,
        408 | 504 => ExitCode::Timeout,
        429 | 502 | 503 => ExitCode::Unavailable,
        _ => ExitCode::Error,
    }
}

fn bench_exit_code(error: &BenchError) -> ExitCode {
    match error {
        BenchError::Usage { .. } => ExitCode::Usage,
        BenchError::Request { source, .. } => match source {
            RequestError::Connect { .. } | RequestError::Http { .. } => ExitCode::Unavailable,
            RequestError::Timeout { .. } => ExitCode::Timeout,
            RequestError::Refused { status, .. } => status_exit_code(*status),
            _ => ExitCode::Error,
        },
        _ => ExitCode::Error,
    }
}

fn client_exit_code(error: &ClientError) -> ExitCode {
    match error {
        ClientError::Refused { status, .. } => status_exit_code(*status),
        ClientError::Unreachable { .. } | ClientError::Search { .. } => ExitCode::Unavailable,
        ClientError::Timeout { .. } => ExitCode::Timeout,
        ClientError::Id { .. } => ExitCode::Usage,
        _ => ExitCode::Error,
    }
}

fn data_dir_next_step(error: &DataDirError) -> Option<String> {
    let step = match error {
        DataDirError::InUse { .. } => "stop the node that runs on it",
        DataDirError::Taken { .. } | DataDirError::Foreign { .. } => "name a directory that is new or empty",
        DataDirError::NoIdentity { .. } => "name the data directory of a node",
        _ => return None,
    };
    Some(step.to_owned())
}

fn template_exit_code(error: &TemplateError) -> ExitCode {
    match error {
        TemplateError::ReadTemplate { .. }
        | TemplateError::SameDestination { .. }
        | TemplateError::OwnSource { .. } => ExitCode::Usage,
        TemplateError::Refused { source } if matches!(source.status(), Some(401 | 403)) => ExitCode::NotAllowed,
        TemplateError::Unanswered { .. } => ExitCode::Unavailable,
        TemplateError::Timeout { .. } | TemplateError::TooFewInstances { .. } => ExitCode::Timeout,
        _ => ExitCode::Error,
    }
}

fn template_next_step(error: &TemplateError) -> Option<String> {
    let step = match error {
        TemplateError::Refused { source } if source.status() == Some(401) => {
            "use a valid token, with --token-file, --token or ROLLCALL_TOKEN"
        }
        TemplateError::Unanswered { .. } => "name other nodes with --endpoint, or wait longer with --timeout",
        _ => return None,
    };
    Some(step.to_owned())
}

fn sync_exit_code(error: &SyncError) -> ExitCode {
    match error {
        SyncError::Url { .. } | SyncError::Certificates { .. } | SyncError::NoAuthority | SyncError::Text { .. } => {
            ExitCode::Usage
        }
        SyncError::Setup { .. } | SyncError::Broken { .. } => ExitCode::Usage,
        SyncError::Unreachable { .. } | SyncError::Platform { .. } => ExitCode::Unavailable,
        SyncError::Refused { status, .. } => status_exit_code(*status),
        SyncError::Rollcall { source, .. } => client_exit_code(source),
        SyncError::TokenEnded { .. } => ExitCode::NotAllowed,
        SyncError::Locked { .. } | SyncError::OtherPlatform { .. } | SyncError::OtherDirectory { .. } => {
            ExitCode::Conflict
        }
        _ => ExitCode::Error,
    }
}

fn sync_next_step(error: &SyncError) -> Option<String> {
    let step = match error {
        SyncError::Rollcall { source, .. } => return client_next_step(source),
        SyncError::Refused { status: 401 | 403, .. } => {
            "give Consul a valid token, with --consul-token-file or CONSUL_HTTP_TOKEN"
        }
        SyncError::Unreachable { .. } => "is a Consul agent running there?",
        SyncError::OtherDirectory { .. } => "name another --source to keep them, or that one to replace them",
        SyncError::Locked { .. } => "stop the other process first",
        SyncError::OtherPlatform { .. } => {
            "choose another --source; if the other one is gone, run this command once with --remove"
        }
        _ => return None,
    };
    Some(step.to_owned())
}

#[cfg(test)]
mod tests {
    use rollcall_client::Problem;

    use super::*;

    fn refused(status: u16, code: &str) -> Failure {
        let problem = Problem { status, code: code.to_owned(), detail: "no".to_owned(), ..Problem::default() };
        let source = ClientError::Refused { status, problem: Box::new(problem) };
        Failure::Request { action: "get `a`".to_owned(), source }
    }

    #[test]
    fn each_http_status_has_its_exit_code() {
        let codes = [
            (400, ExitCode::Error),
            (401, ExitCode::NotAllowed),
            (403, ExitCode::NotAllowed),
            (404, ExitCode::NotFound),
            (409, ExitCode::Conflict),
            (410, ExitCode::Error),
            (412, ExitCode::Conflict),
            (413, ExitCode::Error),
            (500, ExitCode::Error),
            (503, ExitCode::Unavailable),
            (504, ExitCode::Timeout),
        ];
        for (status, code) in codes {
            assert_eq!(refused(status, "x").exit_code(), code, "{status}");
        }
    }

    #[test]
    fn next_step_for_a_new_node_is_the_doctor() {
        let check = rollcall_api::Fault { field: "member".to_owned(), message: "starts".to_owned() };
        let problem = Problem { code: "not_ready".to_owned(), errors: vec![check], ..Problem::default() };
        let source = ClientError::Refused { status: 503, problem: Box::new(problem) };
        let report = Failure::Request { action: "ask for the cluster status".to_owned(), source }.report();
        assert!(report.contains("rollcall cluster doctor") && !report.contains("cluster status`"), "{report}");
    }

    #[test]
    fn report_has_all_sources_and_the_next_step() {
        let report = refused(503, "no_leader").report();
        assert_eq!(
            report,
            "rollcall: get `a`: no (503 no_leader)\n  see `rollcall cluster status` for the members that are missing\n"
        );
    }
}
