//! Finds the user of a bearer token.

use crate::problem::{ApiError, unauthorized};
use subtle::ConstantTimeEq;
use tidegate_api::Timestamp;
use tidegate_controller::wall;
use tidegate_scheduler::access::SERVER_USER;
use tidegate_scheduler::action::{Hint, UserAction};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::state::users::Users;
use tidegate_store::Digest;

/// Digest of the token in the server's data folder, whose user owns the cluster until the token is revoked.
pub(crate) struct ServerToken(Digest);

impl ServerToken {
    pub(crate) fn new(secret: &str) -> ServerToken {
        ServerToken(Digest::of(secret.as_bytes()))
    }

    pub(crate) fn id(&self) -> ContentId {
        self.0.into()
    }

    /// Returns the name of the user whose token the header `Authorization` has. Only digests are compared, so the response
    /// time reveals nothing about a token.
    pub(crate) fn user(&self, authorization: Option<&str>, users: &Users) -> Result<String, ApiError> {
        let Some(header) = authorization else {
            return Err(unauthorized(
                "the request has no header `Authorization: Bearer TOKEN`; an owner of the cluster makes a token with `tidegate user \
                 create`, and the file `token` in the server's data directory has the first one",
            ));
        };
        let given = header
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map(|(_, token)| Digest::of(token.trim().as_bytes()));
        let Some(given) = given else {
            return Err(unauthorized("the header `Authorization` must have the form `Bearer TOKEN`"));
        };
        self.owner(given, users)
    }

    /// The user who has the token with this digest, if that is valid.
    pub(super) fn owner(&self, given: Digest, users: &Users) -> Result<String, ApiError> {
        if bool::from(given.as_bytes().ct_eq(self.0.as_bytes())) {
            return if users.is_revoked(&self.id()) {
                Err(unauthorized(
                    "the server's first token was revoked; use your own, or remove the file `token` in the data directory of a \
                     controller and restart it, which makes another one",
                ))
            } else {
                Ok(SERVER_USER.to_owned())
            };
        }
        let given = ContentId::from(given);
        let found = users.iter().find(|(_, user)| user.token == given);
        let (name, user) = found.ok_or_else(|| {
            unauthorized(
                "the token is wrong or was replaced, or its user was deleted; give the new one to `tidegate login`, or ask an \
                 owner for one",
            )
        })?;
        match user.expires.filter(|expires| *expires <= wall()).and_then(Timestamp::of) {
            None => Ok(name.to_owned()),
            Some(Timestamp(expired)) => {
                let hint = Hint::around(
                    "an owner makes a new one with ",
                    UserAction::RenewToken { user: name.to_owned(), has_expired: true },
                    "",
                );
                Err(unauthorized(&format!("the token of user {name} expired at {expired}")).hinted(hint))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_right_token_is_accepted() {
        let token = ServerToken::new("s3cret");
        let users = Users::default();
        for right in ["Bearer s3cret", "bearer s3cret"] {
            assert_eq!(token.user(Some(right), &users).as_deref(), Ok(SERVER_USER));
        }
        for wrong in [
            None,
            Some(""),
            Some("Bearer"),
            Some("Bearer "),
            Some("Bearer s3cre"),
            Some("Basic s3cret"),
            Some("s3cret"),
        ] {
            let problem = token.user(wrong, &users).unwrap_err();
            assert_eq!(problem.status, 401, "{wrong:?}");
            assert!(!problem.detail.contains("s3cret"));
        }
    }
}
