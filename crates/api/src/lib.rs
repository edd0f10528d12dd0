//! Wire types of Rollcall's native HTTP API, shared by the server and its clients.
//!
//! The crate only holds data. It knows no transport and no type of the state machine, and it validates nothing: the
//! server checks limits and allowed characters, so that one response can report every fault of a request. Only four
//! rules are here, because nodes and clients must apply them alike: [`address`], [`node_name`], [`selection`] and
//! [`BindingRule::warning`].
//!
//! - Field names are a contract. New fields may appear, but no field is renamed or changes its meaning.
//! - A unit is the last part of a name: `ttl_ms` is in milliseconds. Times for people are RFC 3339 text in UTC.
//! - Absent optional fields of a request are not sent, because a server refuses fields that it does not know.
//! - Doc comments of the types are the descriptions in `docs/openapi.json`.
//!
//! Read in this order: [`service`], [`lease`], [`discovery`], [`group`], [`ranking`], [`operator`], [`check`],
//! [`protection`], [`alert`], [`quota`], [`watch`], [`change`], [`cluster`], [`signature`], [`federation`], then
//! [`problem`] and [`header`].

pub mod access_token;
pub mod address;
pub mod alert;
pub mod binding;
pub mod change;
pub mod check;
pub mod cluster;
pub mod cluster_report;
pub mod discovery;
pub mod federation;
pub mod group;
pub mod header;
mod identity;
pub mod join_token;
pub mod json;
pub mod lease;
pub mod node_name;
pub mod operator;
pub mod problem;
pub mod protection;
pub mod quota;
pub mod ranking;
mod registration;
pub mod search;
pub mod segment;
pub mod selection;
pub mod service;
pub mod signature;
pub mod watch;

pub use access_token::{
    AccessMode, AccessRole, CreateTokenRequest, CreatedToken, RevokeTokenResponse, RotateTokenRequest, TenantAccess,
    TokenInfo, TokenList, TokenStatus, TokensResponse, Verb, WhoAmIResponse, WithMoreVerbs,
};
pub use address::{Address, Host};
pub use alert::{
    AlertForm, AlertInfo, AlertKind, AlertProblem, AlertTargetInfo, AlertTargetRequest, AlertTargetsResponse,
    AlertsMessage, DeliveryError, RemoveAlertTargetResponse, SetAlertTargetResponse, TestAlertResponse,
};
pub use binding::{BindingChange, BindingRule, BindingRuleList, Issuer, IssuerList};
pub use change::{ChangeMinute, ChangeMinutesResponse, ChangesResponse, InstanceChange};
pub use check::{
    CheckInfo, CheckObstacle, CheckPart, CheckResult, CheckResultsResponse, CheckScope, CheckType, ChecksReport,
    ChecksRequest, ChecksResponse, HealthCheck, NamedCheckRequest,
};
pub use cluster::{
    AddMemberRequest, AutopilotFinding, AutopilotInfo, ClusterChangeResponse, ClusterStatusResponse, DigestResponse,
    FinishUpgradeResponse, KeptBecause, MemberInfo, Newcomer, NodeWarning, RelocateMemberRequest,
    ReplaceMemberRequest, Role, TransferLeaderRequest, UnfinishedUpgrade,
};
pub use cluster_report::{ClusterReport, ConnectionsResponse, MemberDetails, PeerCause, PeerError};
pub use discovery::{DiscoverResponse, FederatedAnswer, FederatedSource};
pub use federation::{
    AddPeerRequest, Direction, FederationKeyResponse, FederationResponse, KlpChanges, KlpMessage, KlpMetadata,
    KlpReceived, KlpRequest, KlpResponse, KlpResult, KlpResync, KlpStream, Offered, PeerInfo, PropagationRecord,
    PropagationResult, ReceivingInfo, RemovePeerResponse, ResyncInfo, SendingInfo, SendingState, TrustRequirements,
};
pub use group::{GroupPart, GroupsResponse, ServiceGroup, StatusCounts};
pub use identity::Identity;
pub use join_token::{
    CreateJoinTokenRequest, CreatedJoinToken, JoinTokenInfo, JoinTokensResponse, RevokeJoinTokenResponse,
};
pub use lease::{
    DeregistrationsRequest, DeregistrationsResponse, HeartbeatRequest, HeartbeatResponse, HeartbeatsRequest,
    HeartbeatsResponse, LeaseGrant, LeaseInfo, LeaseReport, RefusedLease, RenewedLease,
};
pub use operator::{
    HealthInfo, OperatorOrders, OrderInfo, OrderRequest, OrderResponse, OrdersResponse, StandingOrders, Verdict,
};
pub use problem::{Fault, Problem, ReadinessCheck, WriteOutcome};
pub use protection::{ProtectionRequest, ProtectionResponse, ProtectionRule};
pub use quota::{QuotaExceeded, QuotaKind, QuotaLimits, QuotaResponse, QuotaUsage, TenantInfo, TenantsResponse};
pub use ranking::{
    PickResponse, PickStrategy, RankInfo, RankWeights, RankingRequest, RankingResponse, Strategy, TrustInfo,
    TrustRequest, TrustsResponse,
};
pub use registration::Registration;
pub use search::{Match, PickedMatch, Relevance, SearchMethod, SearchResponse};
pub use service::{
    Auth, AuthType, Capability, CapabilityDetail, DeregisterRequest, DeregisterResponse, Endpoint, Kind, Locality,
    Method, Protocol, RegisterRequest, RegisterResponse, ServiceObject, Status, Visibility,
};
pub use signature::{
    OwnerKeyInfo, OwnerKeysResponse, PutOwnerKeyRequest, RemoveOwnerKeyResponse, ServiceSignatureResponse,
    SetSignaturesRequest, SignatureMode, SignaturesResponse,
};
pub use watch::{Reached, ResumePoint, ServiceUpdate, UpdateType, WsRequest, WsResponse};

/// The default port for clients.
pub const CLIENT_PORT: u16 = 7900;

/// The default port for traffic between nodes.
pub const PEER_PORT: u16 = 7901;
