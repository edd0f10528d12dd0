//! The table of access tokens. Changes take no revision and cause no event.
//!
//! The state stores a hash of each secret, never the secret itself. Cluster time decides whether a token is valid.
//! Revoked and expired tokens stay until the table is full, so that their clients learn why they are refused.

use std::collections::BTreeMap;

use super::State;
use super::tables::{Row, RowFormat, Table};
use crate::access::{
    ACCESS_TOKEN_OVERLAP_MS_MAX, ACCESS_TOKEN_TTL_MS_MAX, ACCESS_TOKEN_USE_INTERVAL_MS, ACCESS_TOKENS_MAX,
    ACCESS_TOKENS_MAX_OF_TENANT, ACCESS_TOKENS_USED_MAX, AccessDenied, AccessRole, AccessToken, AccessTokenCommand,
    AccessTokenId, AccessTokenRefusal, FormerSecret, Grant, NewAccessToken, Reach, SecretDigest,
};
use crate::command::{Outcome, Refusal};
use crate::digest::DigestFields;
use crate::ids::{ClusterTime, PrincipalId, TenantId};
use crate::scopes::Scopes;

impl Row for AccessToken {
    // At most 48 names in scopes of 128 bytes, a description, and two names.
    const FORMAT: RowFormat = RowFormat { table: "access_tokens", kind: 20, bytes_max: 8 << 10 };

    type Key = AccessTokenId;

    fn key(&self) -> AccessTokenId {
        self.id
    }

    fn key_bytes(id: &AccessTokenId) -> Vec<u8> {
        id.0.to_be_bytes().into()
    }

    fn digest(&self, fields: &mut DigestFields) {
        let Self {
            id,
            secret,
            former,
            reach,
            role,
            scopes: scopes @ Scopes { services, capabilities, verbs },
            expires_at,
            description,
            created_by,
            created_at,
            rotated_at,
            used_at,
            use_noted_at,
            revoked_at,
        } = self;
        fields.text("access_token");
        fields.number(id.0);
        fields.bytes(secret.0);
        fields.number(u64::from(former.is_some()));
        if let Some(former) = former {
            fields.bytes(former.secret.0);
            fields.number(former.until.0);
        }
        match reach {
            Reach::All => fields.number(0),
            Reach::Tenant(tenant) => {
                fields.number(1);
                fields.text(tenant.as_str());
            }
        }
        fields.text(role.as_str());
        fields.number(services.prefixes.len() as u64);
        fields.texts(services.prefixes.iter().map(|prefix| &**prefix));
        fields.number(verbs.len() as u64);
        fields.texts(verbs.iter().map(|verb| verb.as_str()));
        fields.text(description);
        fields.optional_text(created_by.as_ref().map(PrincipalId::as_str));
        fields.number(created_at.0);
        [expires_at, use_noted_at].into_iter().for_each(|at| fields.optional(at.map(|at| at.0)));
        [rotated_at, used_at, revoked_at].into_iter().for_each(|at| fields.optional(at.map(|at| at.0)));
        // Tokens of earlier versions keep their digests.
        if scopes.has_later_names() {
            services.digest(fields);
            capabilities.digest(fields);
        }
    }

    fn fault(&self, state: &State) -> Option<&'static str> {
        let (now, wall) = (state.now, state.wall);
        let within = state.tables.access_tokens.rows.len() < ACCESS_TOKENS_MAX
            && self.expires_at.is_none_or(|at| at <= now.plus_ms(ACCESS_TOKEN_TTL_MS_MAX))
            && self.former.as_ref().is_none_or(|former| former.until <= now.plus_ms(ACCESS_TOKEN_OVERLAP_MS_MAX))
            && self.use_noted_at.is_none_or(|at| at <= now)
            && [Some(self.created_at), self.rotated_at, self.used_at, self.revoked_at]
                .into_iter()
                .flatten()
                .all(|at| at <= wall);
        (!within).then_some("it is out of bounds, or has a time in the future")
    }
}

#[derive(Debug, Default)]
pub struct AccessTokens {
    rows: BTreeMap<AccessTokenId, AccessToken>,
    /// How many tokens each tenant has. Tokens for all tenants are not included.
    by_tenant: BTreeMap<TenantId, usize>,
}

impl AccessTokens {
    fn count_of_tenant(&self, tenant: &TenantId) -> usize {
        self.by_tenant.get(tenant).copied().unwrap_or(0)
    }
}

impl Table for AccessTokens {
    type Row = AccessToken;

    fn row(&self, id: &AccessTokenId) -> Option<AccessToken> {
        self.rows.get(id).cloned()
    }

    fn insert(&mut self, id: AccessTokenId, row: AccessToken) {
        if let Some(tenant) = tenant_of(&row) {
            *self.by_tenant.entry(tenant.clone()).or_default() += 1;
        }
        self.rows.insert(id, row);
    }

    fn remove(&mut self, id: &AccessTokenId) -> Option<AccessToken> {
        let row = self.rows.remove(id)?;
        if let Some(tenant) = tenant_of(&row)
            && let Some(count) = self.by_tenant.get_mut(tenant)
        {
            *count -= 1;
            if *count == 0 {
                self.by_tenant.remove(tenant);
            }
        }
        Some(row)
    }

    fn rows(&self) -> impl Iterator<Item = AccessToken> {
        self.rows.values().cloned()
    }

    fn assert_consistent(&self, _: &State) {
        let mut by_tenant = BTreeMap::<_, usize>::new();
        for tenant in self.rows.values().filter_map(tenant_of) {
            *by_tenant.entry(tenant.clone()).or_default() += 1;
        }
        assert_eq!(self.by_tenant, by_tenant, "the counts of tenants' access tokens are wrong");
    }
}

fn tenant_of(row: &AccessToken) -> Option<&TenantId> {
    match &row.reach {
        Reach::Tenant(tenant) => Some(tenant),
        Reach::All => None,
    }
}

impl State {
    /// All access tokens by id, including revoked and expired ones.
    pub fn access_tokens(&self) -> impl Iterator<Item = &AccessToken> {
        self.tables.access_tokens.rows.values()
    }

    pub fn access_token(&self, id: AccessTokenId) -> Option<&AccessToken> {
        self.tables.access_tokens.rows.get(&id)
    }

    /// Whether a token was neither revoked nor expired at the time of the last entry.
    pub fn is_token_valid(&self, id: AccessTokenId) -> bool {
        self.tables.access_tokens.rows.get(&id).is_some_and(|it| it.revoked_at.is_none() && !it.is_over(self.now))
    }

    /// Changes whenever an access token changes.
    pub fn access_tokens_fingerprint(&self) -> u128 {
        self.tables.access_tokens.fingerprint()
    }

    /// The token that belongs to a secret, if it is valid at `now`. That may be later than the time of the last
    /// entry.
    pub fn check_access(
        &self,
        id: AccessTokenId,
        secret: &SecretDigest,
        now: ClusterTime,
    ) -> Result<&AccessToken, AccessDenied> {
        let token = self.tables.access_tokens.rows.get(&id).ok_or(AccessDenied::Unknown)?;
        if token.secret != *secret {
            let former = token.former.as_ref().filter(|former| former.secret == *secret);
            let former = former.ok_or(AccessDenied::Unknown)?;
            if former.until <= now {
                return Err(AccessDenied::Rotated);
            }
        }
        if token.revoked_at.is_some() {
            return Err(AccessDenied::Revoked);
        }
        if token.is_over(now) {
            return Err(AccessDenied::Expired);
        }
        Ok(token)
    }

    pub(super) fn apply_access_token(&mut self, command: &AccessTokenCommand) -> Result<Outcome, Refusal> {
        let row = match command {
            AccessTokenCommand::Create { token, first } => {
                if *first && !self.tables.access_tokens.rows.is_empty() {
                    return Err(AccessTokenRefusal::NotFirst.into());
                }
                self.new_access_token(token)?
            }
            AccessTokenCommand::Rotate { id, secret, overlap_ms, within } => {
                self.rotate_access_token(*id, *secret, *overlap_ms, within)?
            }
            AccessTokenCommand::Revoke { id, within } => {
                let revoked = self.revoked_access_token(*id, within)?;
                if self.requires_auth() && self.is_last_administrator(*id) {
                    return Err(AccessTokenRefusal::LastAdministrator.into());
                }
                revoked
            }
            AccessTokenCommand::RevokeByForce { id } => self.revoked_access_token(*id, &Reach::All)?,
            AccessTokenCommand::Used { ids } => {
                ids.iter().take(ACCESS_TOKENS_USED_MAX).for_each(|id| self.record_use(*id));
                return Ok(Outcome::TokenUseRecorded);
            }
            AccessTokenCommand::Reset { token } => {
                // This comes first: if it fails, the existing administrators must stay.
                let made = self.new_access_token(token)?;
                self.revoke_administrators();
                made
            }
        };
        self.tables.access_tokens.put(row.clone());
        Ok(Outcome::AccessToken(Box::new(row)))
    }

    /// Builds a token, if the table has room for it.
    fn new_access_token(&mut self, token: &NewAccessToken) -> Result<AccessToken, AccessTokenRefusal> {
        if !token.is_within_bounds() {
            return Err(AccessTokenRefusal::OutOfBounds);
        }
        if self.tables.access_tokens.rows.contains_key(&token.id) {
            return Err(AccessTokenRefusal::Exists);
        }
        let tenant = match &token.reach {
            Reach::Tenant(tenant) => Some(tenant),
            Reach::All => None,
        };
        let full = |tokens: &AccessTokens| {
            let max = |max| u32::try_from(max).unwrap_or(u32::MAX);
            if tenant.is_some_and(|tenant| tokens.count_of_tenant(tenant) >= ACCESS_TOKENS_MAX_OF_TENANT) {
                Some(AccessTokenRefusal::TooManyOfTenant { max: max(ACCESS_TOKENS_MAX_OF_TENANT) })
            } else if tokens.rows.len() >= ACCESS_TOKENS_MAX {
                Some(AccessTokenRefusal::TooMany { max: max(ACCESS_TOKENS_MAX) })
            } else {
                None
            }
        };
        if full(&self.tables.access_tokens).is_some() {
            self.remove_ended_access_tokens();
        }
        if let Some(refusal) = full(&self.tables.access_tokens) {
            return Err(refusal);
        }
        let NewAccessToken { id, secret, reach, role, scopes, ttl_ms, description, created_by } = token.clone();
        Ok(AccessToken {
            id,
            secret,
            former: None,
            reach,
            role,
            scopes,
            expires_at: ttl_ms.map(|ttl_ms| self.now.plus_ms(ttl_ms)),
            description,
            created_by,
            created_at: self.wall,
            rotated_at: None,
            used_at: None,
            use_noted_at: None,
            revoked_at: None,
        })
    }

    fn rotate_access_token(
        &self,
        id: AccessTokenId,
        secret: SecretDigest,
        overlap_ms: u64,
        within: &Grant,
    ) -> Result<AccessToken, AccessTokenRefusal> {
        if overlap_ms > ACCESS_TOKEN_OVERLAP_MS_MAX {
            return Err(AccessTokenRefusal::OutOfBounds);
        }
        let row = self.tables.access_tokens.rows.get(&id).filter(|row| within.reach.covers(&row.reach));
        let row = row.ok_or(AccessTokenRefusal::Unknown)?;
        if row.is_over(self.now) {
            return Err(AccessTokenRefusal::Over);
        }
        // The client receives the new secret, so its own rights must cover those of the token.
        if !within.covers(&row.reach, &row.scopes) {
            return Err(AccessTokenRefusal::BeyondGrant);
        }
        let until = self.now.plus_ms(overlap_ms);
        let former = Some(FormerSecret { secret: row.secret, until });
        Ok(AccessToken { secret, former, rotated_at: Some(self.wall), ..row.clone() })
    }

    fn revoked_access_token(&self, id: AccessTokenId, within: &Reach) -> Result<AccessToken, AccessTokenRefusal> {
        let row = self.access_token(id).filter(|row| within.covers(&row.reach)).ok_or(AccessTokenRefusal::Unknown)?;
        // A repeated request returns the time of the first revocation.
        Ok(AccessToken { revoked_at: row.revoked_at.or(Some(self.wall)), former: None, ..row.clone() })
    }

    /// A token that expires earlier does not replace this one: the cluster would have no administrator after that.
    fn is_last_administrator(&self, id: AccessTokenId) -> bool {
        let administers = |token: &&AccessToken| token.is_full_administrator() && !token.is_over(self.now);
        let end_of = |token: &AccessToken| token.expires_at.unwrap_or(ClusterTime(u64::MAX));
        let Some(token) = self.access_token(id).filter(administers) else { return false };
        !self.access_tokens().filter(administers).any(|other| other.id != id && end_of(other) >= end_of(token))
    }

    /// Several nodes can report the same use, so uses within a short time count as one.
    fn record_use(&mut self, id: AccessTokenId) {
        let Some(row) = self.tables.access_tokens.rows.get(&id) else { return };
        let is_due = row.use_noted_at.is_none_or(|at| at.ms_until(self.now) >= ACCESS_TOKEN_USE_INTERVAL_MS / 2);
        if is_due {
            let row = AccessToken { used_at: Some(self.wall), use_noted_at: Some(self.now), ..row.clone() };
            self.tables.access_tokens.put(row);
        }
    }

    fn revoke_administrators(&mut self) {
        let rows = self.tables.access_tokens.rows.values();
        let administers_all =
            |row: &&AccessToken| row.role == AccessRole::Admin && row.reach == Reach::All && row.revoked_at.is_none();
        let revoked: Vec<_> = rows
            .filter(administers_all)
            .map(|row| AccessToken { revoked_at: Some(self.wall), former: None, ..row.clone() })
            .collect();
        revoked.into_iter().for_each(|row| drop(self.tables.access_tokens.put(row)));
    }

    fn remove_ended_access_tokens(&mut self) {
        let rows = self.tables.access_tokens.rows.values();
        let over: Vec<_> = rows.filter(|row| row.is_over(self.now)).map(|row| row.id).collect();
        over.iter().for_each(|id| drop(self.tables.access_tokens.take(id)));
    }
}
