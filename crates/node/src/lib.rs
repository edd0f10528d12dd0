//! The interface that one node of Rollcall offers to every wire protocol.
//!
//! A protocol translates between its wire format and the calls of [`Node`]. This crate knows no route and no JSON
//! body. A protocol has no other way to the replicated state. Each call needs a [`Caller`], and only the node creates
//! one. So the following rules hold whatever a protocol does:
//!
//! - A caller reads and changes only its own tenant, and never sees a hidden instance.
//! - The node checks the caller's rights for each change, and writes the change to the audit log once.
//! - Each request counts to the quota of its tenant.
//! - Long work of readers runs apart from heartbeats, in fair turns (`readers`).
//! - A read is as fresh as the protocol asked for, or it fails.
//! - An answer that several clients share shows only what each of them may see.
//! - Watches and their streams end when the caller's credentials become invalid.
//!
//! The node also works without requests: it checks instances and its own environment, sends alerts, and makes backups.
//!
//! Read in this order: `error`, `access`, `caller` and `node`. Each of the four folders has one job:
//!
//! - `read`: first `view` and `pick`, then `history` with the views that follow it, `answers`, and [`watch`].
//! - `write`: the commands of clients, with `scopes` and [`audit`].
//! - `admin`: what operators manage.
//! - `background`: [`checks`], `alerts` and [`metrics`].

mod access;
mod admin;
mod api_types;
mod background;
mod caller;
mod error;
mod limits;
mod node;
mod read;
mod secret;
mod time;
mod write;

use rollcall_api::address;

pub use access::{
    ADMIN_TOKEN, FirstToken, Identity, JwtConfig, JwtConfigError, Load, Need, RESET_REQUEST, RequiredReach, Rights,
    SetError, ShowToken, TOKEN_PREFIX, TokenTerms, bearer, generate_token, issuer_faults, rule_faults, single_header,
};
pub use address::{Address, Host};
pub use admin::backups::{BackupConfig, cluster_of_backup};
pub use admin::clusters::{Clusters, PeerTermsId, PeerUsage, Refresh, RefreshResult, mark_refreshed};
pub use admin::member_list::short_cluster_id;
pub use admin::members::MemberHealth;
pub use admin::tenants::{TenantOverview, TenantPage, Trouble};
pub use api_types::{to_api_filter, to_api_orders, to_api_phase, to_api_state, to_api_status};
pub use background::alerts::{AlertUrlError, Delivery, Problem, Problems, WebhookError};
pub use background::{checks, metrics};
pub use caller::{Caller, RequestContext, RequestTrace};
pub use error::{Compacted, Error, with_sources};
pub use limits::SILENCE_MAX;
pub use node::{Node, NodeConfig};
pub use read::answers::{
    Answer, AnswerKey, Counted, NO_MEMORY, Prepared, SharedPage, claim_room, end_entry, is_large, make_room,
};
pub use read::catalog::{Catalog, CatalogEntry, CatalogKey, CatalogSource};
pub use read::changes::{ChangeSearch, LatestChanges, ListedChange, RecentChange};
pub use read::down::{Dismissal, describe_failure};
pub use read::embeddings::{EmbeddingsConfig, WordsOnly};
pub use read::groups::{ChangeMinute, Group, GroupKey, GroupPage, GroupSearch, GroupShare, GroupSort, StatusCounts};
pub use read::pick::Choice;
pub use read::readers::{Share, Urgency, WorkKind, pause};
pub use read::relevance::{Relevant, Task, TaskResult};
pub use read::service_names::ServiceNames;
pub use read::view::{Search, View};
pub use read::{BackupStream, ReadPoint};
pub use read::{hosts, relevance, watch};
pub use secret::Secret;
pub use time::{Moment, parse_rfc3339, rfc3339, wall};
pub use write::audit;
pub use write::filter_orders::{Coverage, Neighbour};
pub use write::leases::{HandledLeases, LeaseReport};
pub use write::scopes::AliasReader;
pub use write::{NewRegistration, Renewed, Report, TokenWithSecret};
