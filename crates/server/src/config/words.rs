//! Settings whose values are words. They accept the synonyms that other programs use.

use std::borrow::Cow;

use clap::ValueEnum;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::settings::{KnownWords, Value, word_values};

word_values! { NodeRole, LogFormat, Signatures, Checks, WhenRemoved }

/// A node's role in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NodeRole {
    /// The node votes once it has caught up.
    Voter,
    /// The node has all data and answers requests, but never votes.
    #[value(aliases = ["non-voter", "observer"])]
    Learner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    #[value(alias = "plain")]
    Text,
    Json,
}

/// How the node treats signatures, for tenants without a mode of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Signatures {
    /// The node stores signatures without checking them.
    #[value(aliases = ["false", "no", "none", "disabled"])]
    Off,
    /// A signature must be valid, and an owner with a key must sign.
    #[value(alias = "optional")]
    Accepted,
    /// Every registration must be signed.
    Required,
}

/// Whether a node checks instances. `true` is a synonym, because YAML turns `on` into it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Checks {
    #[value(aliases = ["false", "no", "0", "disabled"])]
    Off,
    /// If their registration or tenant asks for it.
    #[value(aliases = ["true", "yes", "1", "enabled"])]
    On,
}

/// What a node does after its cluster has removed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WhenRemoved {
    /// The process exits with a code of its own.
    Exit,
    /// The process waits until it is stopped. This is for supervisors that restart every process that exits.
    Wait,
    /// As `wait`, and `/livez` still succeeds. The next start joins as a new node.
    Rejoin,
}

/// Valid directives for `EnvFilter`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevel(Cow<'static, str>);

impl LogLevel {
    pub const ERROR: Self = Self(Cow::Borrowed("error"));
    pub const WARN: Self = Self(Cow::Borrowed("warn"));

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Value for LogLevel {
    fn parse(text: &str) -> Result<Self, String> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let directives = parts.map(directive).collect::<Result<Vec<_>, _>>()?.join(",");
        EnvFilter::try_new(&directives).map_err(|error| format!("`{}`: {error}", text.escape_debug()))?;
        Ok(Self(directives.into()))
    }
}

/// Checks one directive. `EnvFilter` would take an unknown word for a target, and then log nothing else.
fn directive(text: &str) -> Result<String, String> {
    if let Some(level) = level(text) {
        return Ok(level.to_string());
    }
    let is_target = ["rollcall", "openraft", "audit"].iter().any(|target| text.starts_with(target));
    match text.rsplit_once('=') {
        Some((target, word)) => Ok(level(word).map_or_else(|| text.to_owned(), |level| format!("{target}={level}"))),
        None if is_target || text.contains("::") || text.contains('[') => Ok(text.to_owned()),
        None => Err(KnownWords::new(&["off", "error", "warn", "info", "debug", "trace", "TARGET=LEVEL"]).fault(text)),
    }
}

/// Also accepts the levels of syslog (RFC 5424, 6.2.1) and of other libraries.
fn level(word: &str) -> Option<LevelFilter> {
    match &*word.trim().to_lowercase() {
        "" => None,
        "emergency" | "emerg" | "alert" | "critical" | "crit" | "fatal" | "err" => Some(LevelFilter::ERROR),
        "warning" => Some(LevelFilter::WARN),
        "notice" | "informational" | "information" => Some(LevelFilter::INFO),
        "verbose" => Some(LevelFilter::DEBUG),
        word => word.parse().ok(),
    }
}
