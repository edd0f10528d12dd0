//! What administrators do with access tokens.

use rollcall_registry::{
    AccessRole, AccessToken, AccessTokenCommand, AccessTokenId, Command, NewAccessToken, Outcome, Reach, Scopes,
    State,
};
use rollcall_replica::TokenSecret;

use super::{TOKEN_PREFIX, forbidden};
use crate::caller::Caller;
use crate::error::Error;
use crate::node::Node;
use crate::write::scopes::check_covers;
use crate::write::{TokenWithSecret, into_refusal};

#[derive(Clone, Debug)]
pub struct TokenTerms {
    /// The tenant of the request if absent.
    pub reach: Option<Reach>,
    pub role: AccessRole,
    pub scopes: Scopes,
    pub ttl_ms: Option<u64>,
    pub description: Box<str>,
}

impl Node {
    /// Creates an access token. It has at most the rights of the caller.
    pub async fn create_token(&self, by: &Caller, terms: TokenTerms) -> Result<TokenWithSecret<AccessToken>, Error> {
        let TokenTerms { reach, role, scopes, ttl_ms, description } = terms;
        let principal = by.principal();
        let reach = reach.unwrap_or_else(|| Reach::Tenant(by.tenant.clone()));
        if !by.grant().reach.covers(&reach) || principal.is_some_and(|creator| role > creator.role) {
            return Err(forbidden("a token cannot have more rights than its creator"));
        }
        check_covers(&by.grant().scopes, &scopes)?;
        if let Reach::Tenant(tenant) = &reach {
            self.check_named_tenant(by, tenant).await?;
        }
        let secret = TokenSecret::generate();
        let token = NewAccessToken {
            id: AccessTokenId(secret.id()),
            secret: secret.digest(),
            reach,
            role,
            scopes,
            ttl_ms,
            description,
            created_by: principal.map(|creator| creator.id.clone()),
        };
        let token = self.access_token(by, AccessTokenCommand::Create { token, first: false }).await?;
        tracing::info!(token = %token.id, tenant = %token.reach, role = %token.role, "created an access token");
        Ok(TokenWithSecret { token, secret: secret.text(TOKEN_PREFIX) })
    }

    /// Replaces the secret of an access token. The old secret stays valid for `overlap_ms`.
    pub async fn rotate_token(
        &self,
        by: &Caller,
        id: AccessTokenId,
        overlap_ms: u64,
    ) -> Result<TokenWithSecret<AccessToken>, Error> {
        let secret = TokenSecret::generate_for(id.0);
        let rotate = AccessTokenCommand::Rotate { id, secret: secret.digest(), overlap_ms, within: by.grant() };
        let token = self.access_token(by, rotate).await?;
        tracing::info!(token = %token.id, tenant = %token.reach, "rotated an access token");
        Ok(TokenWithSecret { token, secret: secret.text(TOKEN_PREFIX) })
    }

    /// Revokes the last administrator's token only with `force`.
    pub async fn revoke_token(&self, by: &Caller, id: AccessTokenId, force: bool) -> Result<AccessToken, Error> {
        if by.grant().scopes != Scopes::default() {
            // This node compares the scopes, so it must know the token.
            self.wait_for_latest(by).await?;
        }
        let within = by.grant().reach;
        // Without this state nothing needs force, and the cluster may not know that command yet.
        let is_guarded = self.running(by).replica.registry().read(State::requires_auth);
        let revoke = match force && is_guarded && within == Reach::All {
            true => AccessTokenCommand::RevokeByForce { id },
            false => AccessTokenCommand::Revoke { id, within },
        };
        let token = self.access_token(by, revoke).await?;
        tracing::info!(token = %token.id, tenant = %token.reach, "revoked an access token");
        Ok(token)
    }

    async fn access_token(&self, by: &Caller, command: AccessTokenCommand) -> Result<AccessToken, Error> {
        match self.submit(by, Command::AccessToken(command)).await?.outcome {
            Outcome::AccessToken(token) => Ok(*token),
            other => Err(into_refusal("a token", other)),
        }
    }
}
