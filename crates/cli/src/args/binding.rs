//! `rollcall issuer …` and `rollcall binding-rule …`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum IssuerCommand {
    /// Add or replace an issuer. Nodes find its keys by OpenID Connect discovery, unless a flag names them
    Set(Box<IssuerSet>),
    /// List the issuers
    List,
    /// Remove an issuer and its binding rules
    Remove {
        /// Name of the issuer
        name: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct IssuerSet {
    /// Name by which rules and principals refer to the issuer
    pub(crate) name: String,
    /// Exact claim `iss` of its tokens
    #[arg(long)]
    pub(crate) url: String,
    /// Where nodes reach the issuer [default: --url]
    #[arg(long, value_name = "URL", group = "keys")]
    pub(crate) discovery_url: Option<String>,
    /// URL of its key set
    #[arg(long, value_name = "URL", group = "keys")]
    pub(crate) jwks_url: Option<String>,
    /// File with its key set, which the cluster stores
    #[arg(long, value_name = "FILE", group = "keys")]
    pub(crate) jwks_file: Option<PathBuf>,
    /// Authority (PEM) of the issuer's server [default: the authorities that each node's machine trusts]
    #[arg(long, value_name = "FILE", conflicts_with = "jwks_file")]
    pub(crate) issuer_ca: Option<PathBuf>,
    /// File with the token that nodes send to get the keys, as Kubernetes requires. The cluster stores it
    #[arg(long, value_name = "FILE", conflicts_with = "jwks_file")]
    pub(crate) issuer_token_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RuleCommand {
    /// Add or replace a rule. In tenant, services and capabilities, `${CLAIM}` or `${/JSON/POINTER}` stands for a claim
    Set(Box<RuleSet>),
    /// List the rules in the order in which nodes try them
    List,
    /// Remove a rule, and end the streams that callers opened by it
    Remove {
        /// Name of the rule
        name: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct RuleSet {
    /// Name of the rule. If several rules apply, the first by name decides
    pub(crate) name: String,
    /// Name of the issuer whose tokens the rule is for
    #[arg(long, value_name = "NAME", required_unless_present = "certificate")]
    pub(crate) issuer: Option<String>,
    /// What the claim `aud` must name
    #[arg(long, required_unless_present = "certificate")]
    pub(crate) audience: Option<String>,
    /// Claim that must name the audience, for tokens without `aud`, such as `client_id` at Cognito
    #[arg(long, value_name = "CLAIM")]
    pub(crate) audience_claim: Option<String>,
    /// Make a rule for client certificates, with claims such as `common_name`, `dns_names` and `spiffe_id`
    #[arg(long, conflicts_with_all = ["issuer", "audience", "audience_claim"])]
    pub(crate) certificate: bool,
    /// Condition on a claim. In the pattern, `*` skips a part, and `${NAME}` names one. Repeat it for several claims.
    /// A rule needs one; `sub=*`, or `name=*` for certificates, admits all callers
    #[arg(long = "match", value_name = "CLAIM=PATTERN")]
    pub(crate) matches: Vec<String>,
    /// Tenant that the caller gets, or `*` for all
    #[arg(long, value_name = "TENANT")]
    pub(crate) bind_tenant: String,
    /// Role: reader, agent, operator or admin
    #[arg(long)]
    pub(crate) role: String,
    /// Exact service that the caller may register and change, or a prefix that ends with `*`. Repeat it for several
    #[arg(long = "service", value_name = "NAME", value_delimiter = ',')]
    pub(crate) services: Vec<String>,
    /// Capability that the caller may offer, or a prefix that ends with `*`. Repeat it for several
    #[arg(long = "capability", value_name = "NAME", value_delimiter = ',')]
    pub(crate) capabilities: Vec<String>,
    /// Permission, as for `token create`. Repeat it for several [default: all permissions of the role]
    #[arg(long = "verb", value_name = "VERB", value_delimiter = ',')]
    pub(crate) verbs: Vec<String>,
}
