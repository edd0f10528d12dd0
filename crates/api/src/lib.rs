//! Wire types of Rollcall's native HTTP API, shared by the server and its clients.
//!
//! The crate only holds data. It knows no transport and no type of the state machine, and it validates nothing: the
//! server checks limits and allowed characters, so that one response can report every fault of a request. Only four
//! rules are here, because nodes and clients must apply them alike: [`address`], [`node_name`], [`selection`] and
//! [`BindingRule::warning`].
//!
//! - The previous release's clients must read every response, and its nodes send no field that is newer. So a new field
//!   is optional.
//! - A unit is the last part of a name: `ttl_ms` is in milliseconds. Times for people are RFC 3339 text in UTC.
//! - Absent optional fields of a request are not sent, because a server refuses fields that it does not know.
//! - Doc comments of the types are the descriptions in `docs/openapi.json`.
//! - Each object has one type, which gains a field when the object does. So a program ends a pattern with `..`, and
//!   takes the fields that it does not set from `Default`, which every request has: see [`build!`].
//! - A response can carry a new word of an enum only if the previous release's clients read it. So the enum first
//!   becomes `non_exhaustive` and gets a variant for unknown words, as [`Verb`] has.
//! - Generated clients name their types after the schemas, so a schema keeps its name by `#[schema(as = …)]`.
//!
//! Read in this order: [`Registration`], [`Instance`], [`service`], [`lease`], [`discovery`], [`group`], [`ranking`],
//! [`operator`], [`check`], [`protection`], [`alert`], [`quota`], [`watch`], [`change`], [`cluster`], [`signature`],
//! [`federation`], then [`problem`] and [`header`].

pub mod access_token;
pub mod address;
pub mod alert;
pub mod binding;
pub mod change;
pub mod check;
pub mod cluster;
pub mod cluster_report;
pub mod copy_keys;
pub mod discovery;
pub mod down;
pub mod federation;
pub mod group;
pub mod header;
mod instance;
pub mod join_token;
pub mod json;
pub mod lease;
pub mod member_list;
pub mod node_name;
pub mod operator;
pub mod order_filter;
pub mod problem;
pub mod protection;
pub mod quota;
pub mod ranking;
mod refused_registration;
mod registration;
pub mod scheme;
pub mod search;
pub mod segment;
pub mod selection;
pub mod service;
mod shared_list;
pub mod signature;
pub mod stop;
mod tenancy;
mod tenant_trouble;
pub mod watch;

pub use access_token::{
    AccessMode, AccessRole, AccessToken, AccessTokens, CallerRights, IssuedToken, RevokeTokenResponse,
    RotateTokenRequest, TenantAccess, TokenRequest, TokenStatus, Verb,
};
pub use address::{Address, Host};
pub use alert::{
    AlertForm, AlertInfo, AlertKind, AlertProblem, AlertTargetInfo, AlertTargetRequest, AlertTargetsResponse,
    AlertsMessage, DeliveryError, RemoveAlertTargetResponse, SetAlertTargetResponse, TestAlertResponse,
};
pub use binding::{BindingChange, BindingRule, BindingRuleList, Issuer, IssuerList};
pub use change::{ChangeMinute, ChangeMinutesResponse, History, HistoryEntry};
pub use check::{
    CheckDetails, CheckHistory, CheckObstacle, CheckPart, CheckResult, CheckScope, CheckType, ChecksRequest,
    ChecksSetting, HealthCheck, NamedCheckRequest,
};
pub use cluster::{
    AddMemberRequest, AutopilotFinding, AutopilotInfo, Cluster, ClusterChangeResponse, DigestResponse,
    FinishUpgradeResponse, KeptBecause, Member, Newcomer, NodeWarning, RelocateMemberRequest, ReplaceMemberRequest,
    Role, TransferLeaderRequest, UnfinishedUpgrade,
};
pub use cluster_report::{ConnectionsResponse, PeerCause, PeerError};
pub use discovery::{FederatedAnswer, FederatedSource, InstancePage};
pub use down::{Dismissed, DownService, DownServices};
pub use federation::{
    AddPeerRequest, Direction, FederationKeyResponse, FederationResponse, KlpChanges, KlpMessage, KlpMetadata,
    KlpReceived, KlpRequest, KlpResponse, KlpResult, KlpResync, KlpStream, Offered, PeerInfo, PropagationRecord,
    PropagationResult, ReceivingInfo, RemovePeerResponse, ResyncInfo, SendingInfo, SendingState, TrustRequirements,
};
pub use group::{GroupPart, GroupsResponse, ServiceGroup, StatusCounts};
pub use instance::{CheckState, Instance, InstanceCheck, Phase};
pub use join_token::{
    CreateJoinTokenRequest, CreatedJoinToken, JoinTokenInfo, JoinTokensResponse, RevokeJoinTokenResponse,
};
pub use lease::{
    DeregistrationsRequest, DeregistrationsResponse, HeartbeatRequest, HeartbeatResponse, HeartbeatsRequest,
    HeartbeatsResponse, LeaseGrant, LeaseInfo, LeaseReport, RefusedLease, RenewedLease,
};
pub use member_list::MemberList;
pub use operator::{
    HealthInfo, InstanceOrder, OrderAuthor, OrderList, OrderOutcome, OrderRequest, Orders, OrdersEntry, Verdict,
};
pub use order_filter::{FilterOrder, FilterOrderOutcome, FilterOrderRequest, OrderFilter, OtherTenant};
pub use problem::{Fault, Problem, ReadinessCheck, WriteOutcome};
pub use protection::{ProtectionRequest, ProtectionResponse, ProtectionRule};
pub use quota::{QuotaExceeded, QuotaKind, QuotaLimits, QuotaResponse, QuotaUsage, TenantInfo, TenantsResponse};
pub use ranking::{
    PickStrategy, PickedInstance, RankInfo, RankWeights, RankingRequest, RankingResponse, TrustInfo, TrustRequest,
    TrustsResponse,
};
pub use refused_registration::{RefusedRegistration, RefusedRegistrations};
pub use registration::{Registered, Registration};
pub use search::{Relevance, SearchMethod};
pub use service::{
    Auth, AuthType, Capability, CapabilityDetail, DeregisterRequest, DeregisterResponse, Endpoint, Kind, Locality,
    Method, Protocol, Status, Visibility,
};
pub use shared_list::SharedList;
pub use signature::{
    OwnerKeyInfo, OwnerKeysResponse, PutOwnerKeyRequest, RemoveOwnerKeyResponse, ServiceSignatureResponse,
    SetSignaturesRequest, SignatureMode, SignaturesResponse,
};
pub use tenancy::{AuthEnded, CreatedTenant, RemovedTenant, TenantRequest};
pub use tenant_trouble::{TenantTrouble, TenantsTrouble};
pub use watch::{InstanceSnapshot, InstanceUpdate, Reached, ResumePoint, SocketMessage, UpdateType, WsRequest};

/// The default port for clients.
pub const CLIENT_PORT: u16 = 7900;

/// The default port for traffic between nodes.
pub const PEER_PORT: u16 = 7901;

/// A token counts as in use for this long after a request with it, so that the token of a weekly job counts too.
pub const TOKEN_IN_USE_MS: u64 = 7 * 86_400_000;

/// Creates a struct from some of its fields: `build!(Registration { name, url, weight: Some(2) })`. All other fields have
/// their defaults. Unlike a literal, this also works for a `non_exhaustive` struct.
#[macro_export]
macro_rules! build {
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?),+ $(,)? }) => {{
        let mut built = <$($type)::+ as ::core::default::Default>::default();
        $(built.$field = $crate::build!(@value $field $(: $value)?);)+
        built
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident: $value:expr) => { $value };
}
