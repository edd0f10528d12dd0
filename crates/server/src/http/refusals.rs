//! Translates the errors of the node and the registry into HTTP status and error code.

use std::time::Duration;

use axum::http::StatusCode;
use rollcall_api::WriteOutcome;
use rollcall_node::{Compacted, Error};
use rollcall_registry::{
    AccessTokenRefusal, DefinitionRefusal, FederationRefusal, JoinTokenRefusal, Refusal, SignatureRefusal,
    TenantRefusal,
};
use rollcall_replica::{BarrierError, DigestError, Objection, OperateError, SubmitError};

use super::reply::{Failure, RETRY_AFTER_MS};

/// A quota becomes free only when an instance goes, so frequent retries do not help.
const QUOTA_RETRY_AFTER: Duration = Duration::from_secs(10);

const SECRET_IN_URL: &str = "must have no password and no key in a URL, because every reader of the registry gets it: \
                             remove the secret, and give it to the callers in another way";

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let detail = error.to_string();
        match error {
            Error::Refused(refusal) => refusal.into(),
            Error::WriteFailed(error) => error.into(),
            Error::Stale(error) => error.into(),
            Error::Digest(error) => error.into(),
            Error::Membership(error) => error.into(),
            Error::Unauthenticated { code, detail } => Self::new(StatusCode::UNAUTHORIZED, code, detail),
            Error::Forbidden(detail) => Self::new(StatusCode::FORBIDDEN, "forbidden", detail),
            Error::UnknownTenant { .. } => Self::new(StatusCode::FORBIDDEN, "unknown_tenant", detail),
            Error::AuthStays(_) => Self::new(StatusCode::CONFLICT, "auth_stays", detail),
            Error::SecretInUrl { field } => Self::fault(&field, SECRET_IN_URL),
            Error::QuotaExceeded { kind, limit, used, wait, detail } => {
                Self::quota_exceeded(kind, limit, used, wait, detail)
            }
            Error::TooManyWatchers(detail) => Self::too_many_watchers(detail),
            Error::TooManyBackups(detail) => Self::too_many_backups(detail),
            Error::SearchTooBroad { .. } => Self::new(StatusCode::BAD_REQUEST, "search_too_broad", detail),
            Error::Overloaded(what) => Self::overloaded(what),
            Error::NotReady(checks) => {
                Self::not_ready(checks.into_iter().map(|(name, detail)| (name.to_owned(), detail)))
            }
            Error::Compacted(Compacted::Forgotten { .. }) => {
                Self::revision_compacted(format!("{detail}; begin again without a resume point"))
            }
            Error::Compacted(Compacted::Restored { .. }) => {
                Self::revision_compacted(format!("{detail}; begin again without a revision of the old one"))
            }
            Error::Store(_) => Self::new(StatusCode::SERVICE_UNAVAILABLE, "store_failed", detail),
            Error::LastInstances { .. } => Self::new(StatusCode::CONFLICT, "last_instances", detail),
            Error::UnknownAlertTarget => Self::new(StatusCode::NOT_FOUND, "not_found", detail),
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let (status, code) = match refusal {
            // The resource in the URL does not exist.
            Refusal::NotRegistered => (StatusCode::NOT_FOUND, "not_found"),
            // The client must register again, so this has a code of its own.
            Refusal::LeaseNotFound => (StatusCode::NOT_FOUND, "lease_not_found"),
            // Two processes use the id, and the client is the older one. It must stop.
            Refusal::Superseded { .. } => (StatusCode::CONFLICT, "lease_superseded"),
            // `If-Match` or `If-None-Match` did not hold.
            Refusal::ConditionFailed { .. } => (StatusCode::PRECONDITION_FAILED, "precondition_failed"),
            // The node repeated the batch too late to learn the result of the first attempt.
            Refusal::BatchOutdated => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            // Heartbeats reported more metadata than a registration may hold.
            Refusal::MetadataTooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "metadata_too_large"),
            // The operator must remove a setting first.
            Refusal::TooManySettings { .. } => (StatusCode::CONFLICT, "too_many_rulings"),
            // The protocol checks bounds first.
            Refusal::SettingOutOfBounds => (StatusCode::BAD_REQUEST, "invalid_request"),
            Refusal::JoinToken(refusal) => match refusal {
                JoinTokenRefusal::Unknown => (StatusCode::NOT_FOUND, "join_token_not_found"),
                // Two tokens got the same 64 random bits. The client can try again.
                JoinTokenRefusal::Exists => (StatusCode::CONFLICT, "join_token_exists"),
                JoinTokenRefusal::TooMany { .. } => (StatusCode::CONFLICT, "too_many_join_tokens"),
                // The protocol checks bounds first, and only nodes use join tokens.
                JoinTokenRefusal::OutOfBounds
                | JoinTokenRefusal::Expired
                | JoinTokenRefusal::UsedUp { .. }
                | JoinTokenRefusal::LearnersOnly => (StatusCode::CONFLICT, "join_token_refused"),
            },
            // Only the leader's own `Expire` commands name a term, so no client can cause this.
            Refusal::StaleTerm { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "internal"),
            // A version of a schema is defined once.
            Refusal::Definition(DefinitionRefusal::Exists { .. }) => (StatusCode::CONFLICT, "already_defined"),
            Refusal::Definition(DefinitionRefusal::NotDefined) => (StatusCode::NOT_FOUND, "not_defined"),
            // Other clients kept defining new versions meanwhile. The same request may succeed later.
            Refusal::Definition(DefinitionRefusal::Outdated) => (StatusCode::CONFLICT, "definition_changed"),
            // The tenant or the cluster is full. The client must remove a definition first.
            Refusal::Definition(
                DefinitionRefusal::TooMany { .. }
                | DefinitionRefusal::TooLarge { .. }
                | DefinitionRefusal::Full { .. },
            ) => (StatusCode::PAYLOAD_TOO_LARGE, "definitions_full"),
            Refusal::AccessToken(refusal) => match refusal {
                AccessTokenRefusal::Unknown => (StatusCode::NOT_FOUND, "token_not_found"),
                // An expired or revoked token stays invalid. The client must make a new one.
                AccessTokenRefusal::Over => (StatusCode::CONFLICT, "token_over"),
                // Two tokens got the same 64 random bits. The client can try again.
                AccessTokenRefusal::Exists => (StatusCode::CONFLICT, "token_exists"),
                AccessTokenRefusal::TooMany { .. } | AccessTokenRefusal::TooManyOfTenant { .. } => {
                    (StatusCode::CONFLICT, "too_many_tokens")
                }
                AccessTokenRefusal::LastAdministrator => (StatusCode::CONFLICT, "last_administrator"),
                AccessTokenRefusal::BeyondGrant => (StatusCode::FORBIDDEN, "forbidden"),
                // The protocol checks bounds first, and only a node asks for the first token.
                AccessTokenRefusal::OutOfBounds | AccessTokenRefusal::NotFirst => {
                    (StatusCode::CONFLICT, "token_refused")
                }
            },
            // The caller is authenticated, but the instance belongs to another one.
            Refusal::RegisteredByOther => (StatusCode::FORBIDDEN, "forbidden"),
            Refusal::Signature(refusal) => signature_status(refusal),
            Refusal::Federation(refusal) => federation_status(refusal),
            Refusal::QuotaExceeded { kind, limit, used } => {
                return Self::quota_exceeded(kind, limit, used, QUOTA_RETRY_AFTER, refusal.to_string());
            }
            // The operator must remove another tenant's quota first.
            Refusal::TooManyQuotas { .. } => (StatusCode::CONFLICT, "too_many_quotas"),
            Refusal::Tenant(TenantRefusal::TooMany { .. }) => (StatusCode::CONFLICT, "too_many_tenants"),
            Refusal::Tenant(
                TenantRefusal::IsDefault
                | TenantRefusal::HasInstances
                | TenantRefusal::HasTokens
                | TenantRefusal::HasPeers,
            ) => (StatusCode::CONFLICT, "tenant_in_use"),
        };
        let detail = match refusal {
            Refusal::RegisteredByOther => format!(
                "{refusal}: the role `agent` may change what its token registered, and what it can see of the \
                 services that its scope names; the role `operator` may change all services of the tenant"
            ),
            _ => refusal.to_string(),
        };
        let mut failure = Self::new(status, code, detail);
        if let Refusal::ConditionFailed { current } = refusal {
            failure.0.current_revision = current.map(|revision| revision.0);
        }
        if refusal == Refusal::BatchOutdated {
            failure.0.outcome = Some(WriteOutcome::Unknown);
        }
        failure
    }
}

fn signature_status(refusal: SignatureRefusal) -> (StatusCode, &'static str) {
    match refusal {
        // The client must sign the request.
        SignatureRefusal::Required | SignatureRefusal::OwnerSigns => (StatusCode::FORBIDDEN, "signature_required"),
        SignatureRefusal::OtherKey => (StatusCode::FORBIDDEN, "owner_key_mismatch"),
        SignatureRefusal::OtherOwner => (StatusCode::FORBIDDEN, "owner_mismatch"),
        SignatureRefusal::Replayed => (StatusCode::FORBIDDEN, "signature_replayed"),
        // The node checked the signature by an old mode. It will use the new one for the next request.
        SignatureRefusal::Unverified => (StatusCode::CONFLICT, "signatures_changed"),
        // The protocol reports this fault first.
        SignatureRefusal::OwnerMissing => (StatusCode::BAD_REQUEST, "invalid_request"),
        SignatureRefusal::TooManyOwners { .. } => (StatusCode::CONFLICT, "too_many_owner_keys"),
        SignatureRefusal::TooManyModes { .. } => (StatusCode::CONFLICT, "too_many_signature_modes"),
        SignatureRefusal::NoKey => (StatusCode::NOT_FOUND, "owner_key_not_found"),
    }
}

fn federation_status(refusal: FederationRefusal) -> (StatusCode, &'static str) {
    match refusal {
        FederationRefusal::Unknown => (StatusCode::NOT_FOUND, "peer_not_found"),
        FederationRefusal::Exists => (StatusCode::CONFLICT, "peer_exists"),
        // The peer will be gone in a moment.
        FederationRefusal::Leaving => (StatusCode::CONFLICT, "peer_leaving"),
        FederationRefusal::TooMany { .. } => (StatusCode::CONFLICT, "too_many_peers"),
        // The protocol reports this fault first.
        FederationRefusal::OutOfBounds => (StatusCode::BAD_REQUEST, "invalid_request"),
        // The peer is known, but this cluster accepts nothing from it.
        FederationRefusal::Paused => (StatusCode::FORBIDDEN, "peer_paused"),
        FederationRefusal::NotReceived => (StatusCode::FORBIDDEN, "not_received"),
        FederationRefusal::NotTrusted => (StatusCode::FORBIDDEN, "not_trusted"),
        FederationRefusal::Replayed => (StatusCode::CONFLICT, "message_replayed"),
    }
}

impl From<SubmitError> for Failure {
    fn from(error: SubmitError) -> Self {
        let (status, code, retry_after_ms) = match &error {
            SubmitError::NoLeader => (StatusCode::SERVICE_UNAVAILABLE, "no_leader", Some(RETRY_AFTER_MS)),
            SubmitError::Overloaded { retry_after_ms } => {
                (StatusCode::SERVICE_UNAVAILABLE, "overloaded", Some(*retry_after_ms))
            }
            SubmitError::Stopping => (StatusCode::SERVICE_UNAVAILABLE, "shutting_down", Some(RETRY_AFTER_MS)),
            SubmitError::Migrating => (StatusCode::SERVICE_UNAVAILABLE, "not_ready", Some(RETRY_AFTER_MS)),
            // Other nodes refuse it too, until an operator finishes the upgrade.
            SubmitError::FeatureLevel { .. } => (StatusCode::CONFLICT, "feature_level_too_low", None),
            // A blind retry could apply the write twice, so the response suggests no delay.
            SubmitError::Unknown => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", None),
        };
        let outcome = if error.may_have_been_applied() { WriteOutcome::Unknown } else { WriteOutcome::NotApplied };
        let mut failure = Self::new(status, code, error.to_string());
        (failure.0.retry_after_ms, failure.0.outcome) = (retry_after_ms, Some(outcome));
        failure
    }
}

impl From<BarrierError> for Failure {
    fn from(error: BarrierError) -> Self {
        let (status, code) = match error {
            // The node has not caught up since its start. Another node may answer.
            BarrierError::NotReady => (StatusCode::SERVICE_UNAVAILABLE, "not_ready"),
            BarrierError::NoLeader => (StatusCode::SERVICE_UNAVAILABLE, "no_leader"),
            BarrierError::TooStale { .. } => (StatusCode::SERVICE_UNAVAILABLE, "too_stale"),
            // The node works, but did not reach the revision in time.
            BarrierError::RevisionNotReached { .. } => (StatusCode::GATEWAY_TIMEOUT, "revision_not_reached"),
            // The node reports it as `Error::Compacted`, which has the same answer.
            BarrierError::EpochEnded { .. } => (StatusCode::GONE, "revision_compacted"),
        };
        let mut failure = Self::new(status, code, error.to_string());
        if let BarrierError::RevisionNotReached { at } = error {
            failure.0.current_revision = Some(at.0);
        }
        failure
    }
}

impl From<DigestError> for Failure {
    fn from(error: DigestError) -> Self {
        let (status, code) = match error {
            DigestError::Gone { .. } => (StatusCode::GONE, "digest_gone"),
            DigestError::NotReached { .. } => (StatusCode::GATEWAY_TIMEOUT, "index_not_reached"),
        };
        Self::new(status, code, error.to_string())
    }
}

impl From<OperateError> for Failure {
    fn from(error: OperateError) -> Self {
        let (status, code) = match &error {
            OperateError::NoLeader => (StatusCode::SERVICE_UNAVAILABLE, "no_leader"),
            OperateError::Unknown { .. } => (StatusCode::GATEWAY_TIMEOUT, "outcome_unknown"),
            OperateError::NoSuchNode { .. } => (StatusCode::NOT_FOUND, "node_not_found"),
            OperateError::Refused { objection, .. } => (
                StatusCode::CONFLICT,
                match objection {
                    Objection::MembershipChanged => "membership_changed",
                    Objection::ChangeInProgress => "change_in_progress",
                    Objection::AlreadyMember => "already_member",
                    Objection::ForeignNode => "foreign_node",
                    Objection::NodeUnreachable => "node_unreachable",
                    Objection::NotCaughtUp => "not_caught_up",
                    Objection::NotAVoter => "not_a_voter",
                    Objection::QuorumAtRisk => "quorum_at_risk",
                    Objection::LastVoter => "last_voter",
                    Objection::FeatureLevel => "feature_level_too_low",
                },
            ),
        };
        let is_unknown = matches!(error, OperateError::Unknown { .. });
        let outcome = if is_unknown { WriteOutcome::Unknown } else { WriteOutcome::NotApplied };
        Self::new(status, code, error.to_string()).with_outcome(outcome)
    }
}

#[cfg(test)]
mod tests {
    use axum::http::header;
    use rollcall_registry::{LeaseId, QuotaKind, Revision, Term};

    use super::*;

    #[test]
    fn refusal_determines_status_and_code() {
        let refusals = [
            (Refusal::NotRegistered, 404, "not_found"),
            (Refusal::LeaseNotFound, 404, "lease_not_found"),
            (Refusal::Superseded { by: LeaseId(2) }, 409, "lease_superseded"),
            (Refusal::ConditionFailed { current: Some(Revision(5)) }, 412, "precondition_failed"),
            (Refusal::BatchOutdated, 504, "outcome_unknown"),
            (Refusal::MetadataTooLarge { bytes: 2, bytes_max: 1 }, 413, "metadata_too_large"),
            (JoinTokenRefusal::Unknown.into(), 404, "join_token_not_found"),
            (JoinTokenRefusal::TooMany { max: 256 }.into(), 409, "too_many_join_tokens"),
            (AccessTokenRefusal::Unknown.into(), 404, "token_not_found"),
            (AccessTokenRefusal::BeyondGrant.into(), 403, "forbidden"),
            (Refusal::RegisteredByOther, 403, "forbidden"),
            (Refusal::TooManySettings { max: 10_000 }, 409, "too_many_rulings"),
            (SignatureRefusal::OwnerSigns.into(), 403, "signature_required"),
            (SignatureRefusal::Replayed.into(), 403, "signature_replayed"),
            (Refusal::QuotaExceeded { kind: QuotaKind::Bytes, limit: 1, used: 1 }, 429, "quota_exceeded"),
            (Refusal::TooManyQuotas { max: 1 }, 409, "too_many_quotas"),
            (Refusal::StaleTerm { proposed: Term(1), entry: Term(2) }, 500, "internal"),
        ];
        for (refusal, status, code) in refusals {
            let failure = Failure::from(refusal);
            assert_eq!((failure.status().as_u16(), failure.code()), (status, code));
        }
        assert_eq!(
            Failure::from(Refusal::ConditionFailed { current: Some(Revision(5)) }).0.current_revision,
            Some(5)
        );
    }

    #[test]
    fn failed_write_has_an_outcome() {
        let outcome = |failure: Failure| failure.0.outcome;
        assert_eq!(outcome(SubmitError::NoLeader.into()), Some(WriteOutcome::NotApplied));
        assert_eq!(outcome(SubmitError::Stopping.into()), Some(WriteOutcome::NotApplied));
        assert_eq!(outcome(SubmitError::Unknown.into()), Some(WriteOutcome::Unknown));
        assert_eq!(outcome(Refusal::BatchOutdated.into()), Some(WriteOutcome::Unknown));
        assert_eq!(outcome(Failure::panicked()), Some(WriteOutcome::Unknown));
    }

    #[test]
    fn every_503_has_a_retry_after() {
        for failure in
            [Failure::from(BarrierError::NotReady), Failure::from(SubmitError::NoLeader), Failure::not_ready([])]
        {
            let response = failure.render("r", false);
            assert_eq!(response.headers()[header::RETRY_AFTER], "1");
        }
    }
}
