//! Converts between the types of the API and those of the registry. `render` writes service objects.

use rollcall_api as api;
use rollcall_api::node_name::name_of;
use rollcall_registry::{
    AlertForm, CheckScope, Protection, ProtectionError, Quota, RankWeights, RankWeightsError, SignatureMode, Status,
    Trust, Usage,
};
use rollcall_replica::{
    AutopilotFinding, AutopilotReport, Cause, ClusterStatus, ContactError, KeptBecause, MemberStatus,
};

pub(crate) fn status_in(status: api::Status) -> Status {
    match status {
        api::Status::Active => Status::Active,
        api::Status::Degraded => Status::Degraded,
        api::Status::Maintenance => Status::Maintenance,
        api::Status::Error => Status::Error,
        api::Status::Offline => Status::Offline,
    }
}

pub(crate) fn signature_mode_in(mode: api::SignatureMode) -> SignatureMode {
    match mode {
        api::SignatureMode::Off => SignatureMode::Off,
        api::SignatureMode::Accepted => SignatureMode::Accepted,
        api::SignatureMode::Required => SignatureMode::Required,
    }
}

pub(crate) fn signature_mode_out(mode: SignatureMode) -> api::SignatureMode {
    match mode {
        SignatureMode::Off => api::SignatureMode::Off,
        SignatureMode::Accepted => api::SignatureMode::Accepted,
        SignatureMode::Required => api::SignatureMode::Required,
    }
}

/// The caller has checked each weight.
pub(crate) fn rank_weights_in(weights: api::RankWeights) -> Result<RankWeights, RankWeightsError> {
    let api::RankWeights { capability, health, proximity, trust } = weights;
    RankWeights::try_from([capability, health, proximity, trust].map(|weight| (weight * 1e3).round() as u16))
}

pub(crate) fn rank_weights_out(weights: RankWeights) -> api::RankWeights {
    let [capability, health, proximity, trust] = <[u16; 4]>::from(weights).map(|weight| f64::from(weight) / 1e3);
    api::RankWeights { capability, health, proximity, trust }
}

pub(crate) fn quota_in(limits: api::QuotaLimits) -> Quota {
    let api::QuotaLimits { registrations, bytes, watchers, requests_per_second } = limits;
    Quota { registrations, bytes, watchers, requests_per_second }
}

pub(crate) fn quota_out(quota: Quota) -> api::QuotaLimits {
    let Quota { registrations, bytes, watchers, requests_per_second } = quota;
    api::QuotaLimits { registrations, bytes, watchers, requests_per_second }
}

/// `watchers` are those of this node.
pub(crate) fn usage_out(usage: Usage, watchers: usize) -> api::QuotaUsage {
    let Usage { registrations, bytes } = usage;
    api::QuotaUsage { registrations, bytes, watchers: watchers as u64 }
}

/// The caller has checked each number.
pub(crate) fn protection_in(request: api::ProtectionRequest) -> Result<Protection, ProtectionError> {
    let api::ProtectionRequest { share, window_ms, release_per_minute, leases_min } = request;
    let share_permille = (share * 1e3).round() as u32;
    let rest = [window_ms.unwrap_or(60_000), release_per_minute.unwrap_or(60), leases_min.unwrap_or(10)];
    let [window_ms, release_per_minute, leases_min] = rest;
    Protection::try_from([share_permille, window_ms, release_per_minute, leases_min])
}

pub(crate) fn protection_out(protection: Protection) -> api::ProtectionRule {
    api::ProtectionRule {
        share: f64::from(protection.share_permille()) / 1e3,
        window_ms: protection.window_ms(),
        release_per_minute: protection.release_per_minute(),
        leases_min: protection.leases_min(),
    }
}

pub(crate) fn alert_form_in(form: api::AlertForm) -> AlertForm {
    match form {
        api::AlertForm::Json => AlertForm::Json,
        api::AlertForm::Alertmanager => AlertForm::Alertmanager,
    }
}

pub(crate) fn alert_form_out(form: AlertForm) -> api::AlertForm {
    match form {
        AlertForm::Json => api::AlertForm::Json,
        AlertForm::Alertmanager => api::AlertForm::Alertmanager,
    }
}

pub(crate) fn trust_out(trust: Trust) -> f64 {
    f64::from(trust.hundredths()) / 1e2
}

pub(crate) fn check_scope_in(scope: api::CheckScope) -> CheckScope {
    match scope {
        api::CheckScope::Nobody => CheckScope::Nobody,
        api::CheckScope::Asked => CheckScope::Asked,
        api::CheckScope::All => CheckScope::All,
    }
}

pub(crate) fn check_scope_out(scope: CheckScope) -> api::CheckScope {
    match scope {
        CheckScope::Nobody => api::CheckScope::Nobody,
        CheckScope::Asked => api::CheckScope::Asked,
        CheckScope::All => api::CheckScope::All,
    }
}

/// Without the name of the cluster, and without what the members say of themselves.
pub(crate) fn cluster_status(status: ClusterStatus) -> api::Cluster {
    let unfinished_upgrade = status.unfinished_upgrade().map(|upgrade| api::UnfinishedUpgrade {
        feature_level: upgrade.feature_level.0,
        waits_for: upgrade.waits_for,
    });
    api::build!(api::Cluster {
        cluster_id: status.cluster_id,
        epoch: status.epoch.0,
        node_id: status.node_id,
        leader_id: status.leader_id,
        term: status.term,
        revision: status.revision.0,
        applied_index: status.applied_index,
        committed_index: status.committed_index,
        membership_index: status.membership_index,
        members_changing: status.members_changing,
        feature_level: status.feature_level.0,
        unfinished_upgrade,
        cluster_time_ms: status.cluster_time.0,
        autopilot: status.autopilot.map(autopilot),
        members: status.members.into_iter().map(member).collect(),
    })
}

pub(crate) fn peer_error(error: ContactError) -> api::PeerError {
    let cause = match error.cause {
        Cause::Down => api::PeerCause::Down,
        Cause::Network => api::PeerCause::Network,
        Cause::Starting => api::PeerCause::Starting,
        Cause::Empty => api::PeerCause::Empty,
        Cause::OtherCluster => api::PeerCause::OtherCluster,
        Cause::OtherNode => api::PeerCause::OtherNode,
        Cause::TlsAuthority => api::PeerCause::TlsAuthority,
        Cause::TlsValidity => api::PeerCause::TlsValidity,
        Cause::TlsCertificate => api::PeerCause::TlsCertificate,
        Cause::TlsMissing => api::PeerCause::TlsMissing,
        Cause::Refused => api::PeerCause::Other,
    };
    api::PeerError::new(error.from, error.to, cause, error.detail)
}

fn autopilot(report: AutopilotReport) -> api::AutopilotInfo {
    let finding = |finding: AutopilotFinding| api::AutopilotFinding {
        node_id: finding.node_id,
        silent_ms: finding.silent_ms,
        removal_in_ms: finding.removal_in_ms,
        kept_because: finding.kept_because.map(|kept| match kept {
            KeptBecause::VotersMin => api::KeptBecause::VotersMin,
            KeptBecause::QuorumAtRisk => api::KeptBecause::QuorumAtRisk,
            KeptBecause::BeingReplaced => api::KeptBecause::BeingReplaced,
        }),
    };
    api::AutopilotInfo {
        dead_node_removal_ms: report.removal_ms.unwrap_or(0),
        voters_min: report.voters_min,
        learner_stable_ms: report.learner_stable_ms,
        last_removed: report.last_removed,
        findings: report.findings.into_iter().map(finding).collect(),
    }
}

fn member(member: MemberStatus) -> api::Member {
    api::build!(api::Member {
        node_id: member.node_id,
        name: Some(name_of(member.name.as_deref(), &member.peer_address)),
        role: if member.voter { api::Role::Voter } else { api::Role::Learner },
        replaces: member.replaces,
        api_address: member.api_address,
        peer_address: member.peer_address,
        reachable: member.reachable,
        applied_index: member.applied_index,
        lag_entries: member.lag_entries,
        version: member.version,
        feature_level: member.feature_level.0,
    })
}
