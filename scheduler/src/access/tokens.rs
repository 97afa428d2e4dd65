//! The tokens that a user has beside the default one.

use super::{AccessRole, SignIn, User};
use crate::ids::ContentId;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};

/// The name under which lists show [`User::token`]. No named token can have it.
pub const DEFAULT_TOKEN: &str = "default";

/// A token for one purpose, such as a laptop or a CI system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedToken {
    pub digest: ContentId,
    pub created: WallMicros,
    /// The token's own expiry. [`User::expiry_of`] may be earlier.
    pub expires: Option<WallMicros>,
    pub last_used: Option<WallMicros>,
    /// The highest role with which the token acts. [`AccessRole::Owner`] restricts nothing.
    pub ceiling: AccessRole,
    pub sign_in: Option<SignIn>,
}

impl NamedToken {
    pub(crate) fn new(
        digest: ContentId,
        created: WallMicros,
        expires: Option<WallMicros>,
        ceiling: AccessRole,
    ) -> NamedToken {
        NamedToken { digest, created, expires, last_used: None, ceiling, sign_in: None }
    }

    /// Whether this is a revoked sign-in, which is kept only for its renewals.
    pub fn is_signed_out(&self) -> bool {
        self.sign_in.as_ref().is_some_and(|sign_in| sign_in.signed_out)
    }

    /// Whether the token may create or replace tokens of its user. Those would outlive its expiry and its revocation.
    pub fn may_create_tokens(&self) -> bool {
        self.sign_in.is_some()
    }
}

impl User {
    /// The user's named tokens, including those that have expired or are signed out.
    pub fn tokens(&self) -> impl Iterator<Item = (&str, &NamedToken)> {
        self.tokens.iter().map(|(name, token)| (name.as_str(), token))
    }

    /// The named token with this digest, and its name.
    pub fn named_token(&self, digest: &ContentId) -> Option<(&str, &NamedToken)> {
        self.tokens().find(|(_, token)| token.digest == *digest && !token.is_signed_out())
    }

    /// When a named token expires. It never outlasts the default token, by whose expiry an owner limits a user's access.
    pub fn expiry_of(&self, token: &NamedToken) -> Option<WallMicros> {
        [token.expires, self.expires].into_iter().flatten().min()
    }

    /// When the default token was last used.
    pub fn last_used(&self) -> Option<WallMicros> {
        self.last_used
    }
}
