//! The text of a join token, which a new node shows to join the cluster.

use rollcall_registry::{Admission, JoinTokenId, SecretDigest};
use zeroize::Zeroizing;

use crate::token_secret::TokenSecret;

const PREFIX: &str = "rcjoin";

/// `rcjoin-ID-SECRET`.
pub struct JoinSecret(TokenSecret);

impl JoinSecret {
    pub fn generate() -> Self {
        Self(TokenSecret::generate())
    }

    pub fn id(&self) -> JoinTokenId {
        JoinTokenId(self.0.id())
    }

    pub fn digest(&self) -> SecretDigest {
        self.0.digest()
    }

    pub fn text(&self) -> Zeroizing<String> {
        self.0.text(PREFIX)
    }

    /// None if the text is no join token.
    pub fn parse(text: &str) -> Option<Self> {
        TokenSecret::parse(PREFIX, text).map(Self)
    }

    /// The state machine's form of a join request with this token.
    pub(crate) fn admission(&self, address: &str, learner: bool) -> Admission {
        Admission { id: self.id(), secret: self.digest(), address: address.into(), learner }
    }
}
