//! Join tokens, changes of the members, and the end of an upgrade.

use rollcall_registry::{
    Command, FEATURE_LEVEL_MIN, FeatureLevel, JoinToken, JoinTokenCommand, JoinTokenId, Outcome, State,
    TenancyCommand,
};
use rollcall_replica::{JoinSecret, OperateError, Operation, OperationOptions, OperationReport};

use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::audit::backlog::Admission;
use crate::write::audit::{self, AuditRecord, PendingRecord};
use crate::write::{TokenWithSecret, into_refusal};

impl Node {
    /// Creates a token that lets nodes join the cluster.
    pub async fn create_join_token(
        &self,
        by: &Caller,
        learners_only: bool,
        ttl_ms: u64,
        uses_max: Option<u32>,
    ) -> Result<TokenWithSecret<JoinToken>, Error> {
        let secret = JoinSecret::generate();
        let (id, digest) = (secret.id(), secret.digest());
        let create = JoinTokenCommand::Create { id, secret: digest, learners_only, ttl_ms, uses_max };
        let token = self.join_token(by, create).await?;
        tracing::info!(token = %token.id, uses_max = token.uses_max, expires_at = %token.expires_at, "created a join token");
        Ok(TokenWithSecret { token, secret: secret.text() })
    }

    pub async fn revoke_join_token(&self, by: &Caller, id: JoinTokenId) -> Result<JoinToken, Error> {
        let token = self.join_token(by, JoinTokenCommand::Revoke { id }).await?;
        tracing::info!(token = %token.id, uses = token.uses, "revoked a join token");
        Ok(token)
    }

    async fn join_token(&self, by: &Caller, command: JoinTokenCommand) -> Result<JoinToken, Error> {
        match self.submit(by, Command::JoinToken(command)).await?.outcome {
            Outcome::JoinToken(token) => Ok(*token),
            other => Err(into_refusal("a join token", other)),
        }
    }

    /// Changes the membership or the leader.
    pub async fn operate(
        &self,
        by: &Caller,
        operation: Operation,
        terms: OperationOptions,
    ) -> Result<OperationReport, Error> {
        if let Some(principal) = by.principal() {
            principal.check_tenant()?;
        }
        self.confirm_admitted(by).await?;
        let replica = &self.running(by).replica;
        let is_audited = audit::is_enabled() && !terms.dry_run;
        let pending_record = is_audited.then(|| PendingRecord::new(AuditRecord::for_operation(&operation), by));
        let mut result = replica.operate(operation, terms, by.deadline).await;
        // If the outcome is unknown, dropping the pending record writes it.
        if let Some(pending_record) = pending_record
            && !matches!(result, Err(OperateError::Unknown { .. }))
        {
            pending_record.end(result.is_ok().then(|| replica.registry().read(State::revision)));
        }
        // The operator gets the report in any case, because a change of the members may be what mends this node.
        let _ = Admission::Change.finish(is_audited && result.is_ok(), by.deadline).await;
        match &mut result {
            Ok(report) => report.warnings.iter_mut().for_each(|text| *text = self.with_names(text)),
            Err(OperateError::Refused { reason: text, .. } | OperateError::Unknown { shortage: Some(text) }) => {
                *text = self.with_names(text);
            }
            Err(_) => {}
        }
        Ok(result?)
    }

    /// Finishes an upgrade: raises the cluster's feature level to that of its programs. Returns the level before and
    /// after that, also for a dry run. They are equal if there was nothing to finish.
    pub async fn finish_upgrade(
        &self,
        by: &Caller,
        terms: OperationOptions,
    ) -> Result<(FeatureLevel, FeatureLevel), Error> {
        let replica = &self.running(by).replica;
        let before = replica.feature_level();
        self.operate(by, Operation::FinishUpgrade, terms).await?;
        let adoption = Command::Tenancy(TenancyCommand::AdoptRules);
        if !terms.dry_run && adoption.feature_level() <= replica.feature_level() {
            // So the operator's next request meets the new rules. If this fails, they come with the next log entry.
            let _ = replica.submit(adoption, by.deadline).await;
        }
        let after = match terms.dry_run {
            false => replica.feature_level(),
            true if before < FEATURE_LEVEL_MIN => FEATURE_LEVEL_MIN,
            // The leader refuses unless all programs support the same level.
            true => replica.observe().program_feature_level,
        };
        Ok((before, after))
    }
}
