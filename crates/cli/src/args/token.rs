//! `rollcall token …`.

use std::time::Duration;

use clap::{Args, Subcommand};
use rollcall_bench::args::parse_positive_duration;

use super::NodeDirectory;

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a token for the tenant that --tenant names, or else for your own or `default`. `--tenant '*'` means all
    /// tenants and the cluster itself
    Create(TokenCreate),
    /// List all tokens, without their secrets
    List,
    /// Revoke a token. Nodes refuse it from then on
    Revoke {
        /// Token, or its id as `list` shows it
        #[arg(value_name = "ID")]
        id: String,
        /// Also revoke the last token that administers the whole cluster
        #[arg(long)]
        force: bool,
    },
    /// Give a token a new secret. It keeps the instances that it registered
    Rotate(TokenRotate),
    /// Revoke the tokens that administer all tenants, and create a new one, through the directory of a running node
    Reset(TokenReset),
}

#[derive(Args, Debug)]
pub(crate) struct TokenCreate {
    /// Role: reader, agent, operator or admin
    #[arg(long)]
    pub(crate) role: String,
    /// Prefix of the service names that the token may register and change. Repeat it for several. With `*`, an
    /// agent registers any service, and changes only its own instances. An agent needs this or --exact-service
    #[arg(long = "service", visible_alias = "services", value_name = "PREFIX", value_delimiter = ',')]
    pub(crate) services: Vec<String>,
    /// Whole name of a service that the token may register and change. Repeat it for several
    #[arg(long = "exact-service", value_name = "NAME", value_delimiter = ',')]
    pub(crate) exact_services: Vec<String>,
    /// Capability that its instances may offer, or a prefix followed by `*`. Repeat it for several. The tools of an MCP
    /// server and the skills of an A2A agent are capabilities [default: those named like its services; in an open tenant,
    /// any]
    #[arg(long = "capability", value_name = "NAME", value_delimiter = ',')]
    pub(crate) capabilities: Vec<String>,
    /// Permission: read, watch, register, heartbeat, deregister, define, operate, administer or backup. Repeat it for
    /// several [default: all permissions of the role; an operator takes backups only with `--verb backup`]
    #[arg(long = "verb", visible_alias = "verbs", value_name = "VERB", value_delimiter = ',')]
    pub(crate) verbs: Vec<String>,
    /// How long the token is valid: `12h`, `90d`, at most `3650d` [default: until it is revoked]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    pub(crate) ttl: Option<Duration>,
    /// Purpose of the token
    #[arg(long, value_name = "TEXT")]
    pub(crate) description: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct TokenRotate {
    /// Token, or its id as `list` shows it
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    /// How long the old secret stays valid: `10m`, at most `7d` [default: not at all]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    pub(crate) overlap: Option<Duration>,
}

#[derive(Args, Debug)]
pub(crate) struct TokenReset {
    #[command(flatten)]
    pub(crate) node: NodeDirectory,
}
