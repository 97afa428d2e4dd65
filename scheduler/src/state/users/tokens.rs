//! Finds, adds, replaces and revokes the tokens of users.

use super::{Users, expiry};
use crate::access::{DEFAULT_TOKEN, NamedToken, User};
use crate::ids::ContentId;
use crate::limits::agreed;
use crate::refusal::{Refusal, check_limit};
use crate::time::{Millis, WallMicros};
use tidegate_types::names::check_name;

impl Users {
    /// Returns the name and record of the user who has a token with this digest, or `None` if no user has one. The
    /// token may have expired.
    pub fn with_token(&self, digest: &ContentId) -> Option<(&str, &User)> {
        let is_default = |user: &User| user.token == *digest && user.person().is_none();
        self.iter().find(|(_, user)| is_default(user) || user.named_token(digest).is_some())
    }

    pub(super) fn replace_token(
        &mut self,
        name: &str,
        token: &ContentId,
        lifetime: Option<Millis>,
        wall: WallMicros,
    ) -> Result<(), Refusal> {
        self.check_local(name)?;
        self.check_token(token)?;
        let user = self.user_mut(name)?;
        user.token = *token;
        user.last_used = None;
        if lifetime.is_some() {
            user.expires = expiry(wall, lifetime);
        }
        Ok(())
    }

    /// Adds a named token to the user `name`, and removes the user's expired tokens. Expired tokens are kept until this
    /// point so that a request with one gets an error that explains the problem.
    pub(super) fn add_token(
        &mut self,
        name: &str,
        token_name: &str,
        token: NamedToken,
    ) -> Result<(), Refusal> {
        check_name("name of a token", token_name)?;
        self.check_token(&token.digest)?;
        let user = self.user_mut(name)?;

        let mut changed = user.clone();
        changed.drop_expired_tokens(token.created);
        if token_name == DEFAULT_TOKEN || changed.tokens.insert(token_name.to_owned(), token).is_some() {
            return Err(Refusal::TokenExists { user: name.to_owned(), token: token_name.to_owned() });
        }

        check_limit(
            "the number of tokens of a user",
            changed.tokens.values().filter(|token| token.sign_in.is_none()).count() as u64,
            agreed::TOKENS_OF_USER as u64,
        )?;
        *user = changed;
        Ok(())
    }

    pub(super) fn revoke_token(&mut self, name: &str, token_name: &str) -> Result<(), Refusal> {
        let unknown = || Refusal::UnknownToken { user: name.to_owned(), token: format!("{token_name:.300}") };
        let user = self.user_mut(name)?;
        let revoked = user.tokens.remove(token_name).ok_or_else(unknown)?;
        user.keep_for_renewals(token_name, revoked);
        Ok(())
    }

    /// Records `wall` as the last use of the token with this digest. Does nothing if the token has been revoked since
    /// it was used.
    pub(crate) fn note_use(&mut self, name: &str, digest: &ContentId, wall: WallMicros) {
        let Ok(user) = self.user_mut(name) else { return };
        if user.token == *digest {
            user.last_used = Some(wall);
        } else if let Some(token) = user.tokens.values_mut().find(|token| token.digest == *digest) {
            token.last_used = Some(wall);
        }
    }
}
