//! The replicated state machine of Rollcall.
//!
//! [`State::apply`] takes commands and a time, and returns outcomes. Nodes that apply the same commands in the same
//! order have the same state, byte for byte.
//!
//! The crate does no I/O, and has no clock, randomness or tasks. It knows no wire format except packed registrations.
//! The server checks a registration and packs it into one text, which nodes send, store and digest as it is.
//!
//! - The revision rises by one with each visible change of an instance, and with nothing else. A renewal only moves a
//!   deadline.
//! - Expiry is a command. Applying it checks each lease again, so an instance that was renewed or registered again
//!   stays.
//! - No data crosses tenants: each has its own ids, names, leases, indexes and counts.
//! - A [`Refusal`] is a deterministic answer, the same on all nodes. A broken invariant panics, and the node stops.
//!
//! Read in this order:
//!
//! 1. [`registration`], `packed`, `packed_registration` and `instance`: what a client registers, and what the state
//!    stores of it.
//! 2. [`command`] and `stored`: commands, outcomes, and their form in the log. Then [`state`], which applies them.
//! 3. `index`: the instances that have a `property`. In its folder, `slots` and `lists` have the sets.
//!    `folding` finds other spellings of a name, `keys` indexes what only a protocol can read, and `numbers` has what
//!    picks and sorts compare. Then [`query`]: how a `filter` finds its `matches`. In its folder, `mark` skips most
//!    earlier versions, `filter_index` finds the watchers of a change, `beginning` finds names that begin with a text,
//!    and [`escaping`] has the syntax of filter values. [`rank`] sorts the result.
//! 4. [`health`]: checks, orders and lifetimes, and the status that clients see.
//! 5. [`access`], [`quota`], [`tenant_setting`], `alerting` and [`definition`]: tokens, tenant settings, and schemas of
//!    agents. [`binding`] has the rules for identities from outside the cluster.
//! 6. [`federation`]: other clusters, and the copies of their instances.
//!
//! `tally` counts changes for metrics, and `wall_clock` converts cluster time to wall time.

pub mod access;
mod alerting;
pub mod binding;
pub mod command;
mod coordinates;
pub mod definition;
pub mod digest;
pub mod federation;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod health;
mod history;
pub mod ids;
mod index;
mod instance;
mod instance_reader;
mod instance_state;
mod largest_first;
mod metadata;
mod packed;
mod packed_registration;
pub mod query;
pub mod quota;
pub mod rank;
mod redaction;
pub mod registration;
mod scopes;
pub mod state;
mod stored;
mod tally;
pub mod tenant_setting;
mod url_secrets;
pub mod visibility;
mod wall_clock;

pub use access::{
    AccessDenied, AccessRole, AccessToken, AccessTokenCommand, AccessTokenId, AccessTokenRefusal, Actor,
    FormerSecret, Grant, NewAccessToken, Reach, SecretDigest, TokenIdError, Verb, WriteScope,
};
pub use alerting::{
    AlertForm, AlertProgress, AlertSecret, AlertTarget, TARGET_INTERVAL_MS_MAX, TARGET_SECRET_BYTES,
    TARGET_URL_BYTES_MAX, TARGETS_MAX,
};
pub use command::{
    BatchId, Command, Condition, HeartbeatOutcome, LeaseSet, OnceBatch, Outcome, Proposal, Refusal, Registered,
    RegisteredStatus,
};
pub use coordinates::{Coordinates, CoordinatesError};
pub use definition::{
    Compared, Compatibility, Defined, Definition, DefinitionChange, DefinitionContent, DefinitionKey,
    DefinitionRefusal, EventDefinition, SchemaDefinition,
};
pub use digest::Digest;
pub use federation::{
    ClusterKey, ClusterSeed, Direction, FederationCommand, FederationKey, FederationOutcome, FederationRefusal,
    FederationRow, ForeignBatch, ForeignChange, ForeignInstance, ForeignKey, ForeignMessage, MessageResult, Offered,
    Peer, PeerTerms, Received, ReceivedInstance, Resync, StreamId, Sweep, TenantPair, Unreadable,
};
pub use health::Health;
pub use health::apply::machines::Machine;
pub use health::changes::{Basis, ClientOrder, HealthChange, NewCheck, RegisteredChecks, Subject, Unanswered};
pub use health::checks::{
    Check, CheckDefinition, CheckScope, CheckSecret, CheckSource, CheckState, Checks, TenantChecks, Verdict,
};
pub use health::lifetime::{LONG_TTL_MS, Lifetime, LifetimeChoice, Presence, REAP_AFTER_MS};
pub use health::order_filter::{FilterOrder, GuardedOrder, OrderFilter, plain_host};
pub use health::orders::{GivenOrder, Order, OrderAuthor, OrderEnd, OrderKind, OrderScope, OrderTerms, Orders};
pub use health::phase::Phase;
pub use health::protection::{Protection, ProtectionError, ProtectionState, ProtectionStatus};
pub use health::spec::CheckSpec;
pub use health::trouble::{Cause, marks};
pub use history::{Change, ChangeKind, Floor, HistoryLimits, TenantHistory};
pub use ids::{
    BindingName, ClusterTime, DefinitionName, Edition, Epoch, FEATURE_LEVEL, FEATURE_LEVEL_MIN, FeatureLevel,
    InstanceId, LeaseId, NameError, OwnerName, PREVIOUS_RELEASE, PeerName, PrincipalId, Revision, ServiceName,
    TargetName, TenantId, Term, WallTime,
};
pub use index::folding::{FoldedText, fold};
pub use index::host::HostKind;
pub use index::keys::{Key, KeySource};
pub use index::texts::TextField;
pub use instance::{Instance, RareFields};
pub use instance_reader::InstanceReader;
pub use instance_state::InstanceState;
pub use metadata::{Metadata, MetadataValue, Pair, Pairs};
pub use packed::{PackedList, Texts};
pub use packed_registration::LARGE_TEXT_BYTES_MIN;
pub use query::beginning::{Beginning, begins_in_any_case};
pub use query::filter::{Filter, VersionRange};
pub use query::filter_index::FilterIndex;
pub use query::{
    FederatedPage, ForeignOrigin, ForeignPage, InstanceView, Page, PickStrategy, Picked, Position, Query, Selection,
    Sort, escaping, selector,
};
pub use quota::{Quota, QuotaKind, Usage};
pub use rank::{Location, RankWeights, RankWeightsError, Ranking, Score, Trust, TrustError};
pub use registration::{Kind, PackedRegistration, Protocol, Registration, RegistrationView, Status, Visibility};
pub use scopes::{AccessMode, Names, Scopes};
pub use state::{
    Admission, DOWN_MS_MAX, Down, DownEnd, DownsVersion, EndedBy, JoinToken, JoinTokenCommand, JoinTokenId,
    JoinTokenRefusal, Lookup, NODE_ADDRESS_BYTES_MAX, Options, OwnerKey, PeerChange, PinnedKey, ServiceDismissal,
    SignatureCommand, SignatureKey, SignatureMode, SignatureRefusal, SignatureRow, Signing, State, StatusStart,
    TENANT_DEFAULT, TenancyCommand, TenantRefusal, check_reported_size,
};
pub use tally::{MARGIN_PARTS, Tally};
pub use tenant_setting::{SettingChange, SettingContent, SettingKey, SettingOutcome, TenantSetting};
pub use url_secrets::url_without_secrets;
pub use visibility::Viewer;
pub use wall_clock::WallClock;
