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
//! Read in this order: `error`, `access`, `caller`, `node`, `view` and `pick`, `read`, [`relevance`], `changes`,
//! `history` and `cache`, `groups` and `service_names`, `write` and `leases`, `audit`, `quotas`, `tenancy` and `tenants`,
//! `watch`, `answers`, `scopes`. Then `checks`, `alerts`, `members`, `clusters` (for the protocol between clusters), `backups`,
//! `down`, `hosts` and `filter_orders`, `embeddings`, `environment`, `hangs` and `metrics`.

mod access;
mod alerts;
mod answers;
mod api_types;
pub mod audit;
mod backups;
mod cache;
mod caller;
mod catalog;
mod changes;
pub mod checks;
mod clusters;
mod down;
mod embeddings;
mod environment;
mod error;
mod filter_orders;
mod groups;
mod hangs;
mod health;
mod history;
pub mod hosts;
mod leases;
mod limits;
mod member_list;
mod members;
pub mod metrics;
mod name_parts;
mod node;
mod pick;
mod quotas;
mod read;
mod readers;
pub mod relevance;
mod scopes;
mod secret;
mod service_names;
mod tenancy;
mod tenants;
mod time;
mod view;
pub mod watch;
mod write;

use rollcall_api::address;

pub use access::{
    ADMIN_TOKEN, FirstToken, Identity, JwtConfig, JwtConfigError, Load, Need, RESET_REQUEST, RequiredReach, Rights,
    SetError, ShowToken, TOKEN_PREFIX, TokenTerms, bearer, generate_token, issuer_faults, rule_faults, single_header,
};
pub use address::{Address, Host};
pub use alerts::{AlertUrlError, Delivery, Problem, Problems, WebhookError};
pub use answers::{
    Answer, AnswerKey, Counted, NO_MEMORY, Prepared, SharedPage, claim_room, end_entry, is_large, make_room,
};
pub use api_types::{to_api_filter, to_api_orders, to_api_phase, to_api_state, to_api_status};
pub use backups::{BackupConfig, cluster_of_backup};
pub use caller::{Caller, RequestContext, RequestTrace};
pub use catalog::{Catalog, CatalogEntry, CatalogKey, CatalogSource};
pub use changes::{ChangeSearch, LatestChanges, ListedChange, RecentChange};
pub use clusters::{Clusters, PeerTermsId, PeerUsage, Refresh, RefreshResult, mark_refreshed};
pub use down::{Dismissal, describe_failure};
pub use embeddings::{EmbeddingsConfig, WordsOnly};
pub use error::{Compacted, Error, with_sources};
pub use filter_orders::{Coverage, Neighbour};
pub use groups::{ChangeMinute, Group, GroupKey, GroupPage, GroupSearch, GroupShare, GroupSort, StatusCounts};
pub use leases::{HandledLeases, LeaseReport};
pub use limits::SILENCE_MAX;
pub use member_list::short_cluster_id;
pub use members::MemberHealth;
pub use node::{Node, NodeConfig};
pub use pick::Choice;
pub use read::{BackupStream, ReadPoint};
pub use readers::{Share, Urgency, WorkKind, pause};
pub use relevance::{Relevant, Task, TaskResult};
pub use scopes::AliasReader;
pub use secret::Secret;
pub use service_names::ServiceNames;
pub use tenants::{TenantOverview, TenantPage, Trouble};
pub use time::{Moment, parse_rfc3339, rfc3339, wall};
pub use view::{Search, View};
pub use write::{NewRegistration, Renewed, Report, TokenWithSecret};
