//! Users who sign in at an OpenID Connect issuer.
//!
//! A person has no default token. Each sign-in is a [`NamedToken`] whose expiry the leader extends while
//! the issuer confirms it. [`User::expires`] is [`AFTER_SIGN_IN`] after the latest sign-in, and so ends all tokens.

use super::NamedToken;
use super::{AccessRole, Roles, User};
use crate::ids::ContentId;
use crate::limits::agreed;
use crate::names::check_name;
use crate::refusal::Refusal;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long a person's tokens last after the latest sign-in. Renewals are automatic, so they do not count as sign-ins.
pub const AFTER_SIGN_IN: Millis = Millis::seconds(30 * 24 * 3600);

/// The identity of a person at an OpenID Connect issuer. The user name is only a label and does not identify the
/// person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PersonId {
    pub issuer: String,
    pub subject: String,
}

/// The identity and teams of a user who signs in at an issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    pub id: PersonId,
    /// The person's teams, by workspace. The first team in each list is the default.
    pub teams: BTreeMap<String, Vec<String>>,
}

/// The roles and teams that a person's groups grant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRights {
    pub roles: Roles,
    /// The person's teams, by workspace. The first team in each list is the default.
    pub teams: BTreeMap<String, Vec<String>>,
}

impl GroupRights {
    /// Adds the role and team of one more group. Of two roles in the same scope, the higher one is kept.
    pub fn add(&mut self, role: AccessRole, workspace: Option<&str>, team: Option<&str>) {
        let held = workspace.map_or(self.roles.cluster, |name| self.roles.workspaces.get(name).copied());
        self.roles.set(workspace, held.max(Some(role)));
        if let Some((workspace, team)) = workspace.zip(team) {
            let teams = self.teams.entry(workspace.to_owned()).or_default();
            if !teams.iter().any(|known| known == team) {
                teams.push(team.to_owned());
            }
        }
    }
}

/// The renewal state of a token that a sign-in has created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignIn {
    /// The issuer's refresh token, encrypted. Empty if the issuer provided none.
    #[serde(with = "serde_bytes")]
    pub refresh_token: Vec<u8>,
    /// The time at which the issuer last confirmed the sign-in.
    pub confirmed: WallMicros,
    /// The time beyond which no renewal can extend the token.
    pub ends: WallMicros,
    /// Whether the token has been revoked. Renewals continue, so that the person's named tokens and schedules still
    /// reflect changes to the person's groups.
    #[serde(default)]
    pub signed_out: bool,
}

/// A sign-in that the issuer has just confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSignIn {
    /// The person's user name. The user is created if it does not exist.
    pub name: String,
    pub person: PersonId,
    pub rights: GroupRights,
    pub token_name: String,
    pub token: ContentId,
    /// The issuer's refresh token, encrypted. Empty if the issuer provided none.
    #[serde(with = "serde_bytes")]
    pub refresh_token: Vec<u8>,
    /// How long the token is valid without a renewal.
    pub lifetime: Millis,
    /// The maximum time for which the token is valid, including renewals.
    pub longest: Millis,
}

impl User {
    /// Returns the user's identity and teams at the issuer, or `None` for a local user, who was created by an owner.
    pub fn person(&self) -> Option<&Person> {
        self.person.as_ref()
    }

    /// Returns `true` if the user is a person whose roles and teams are exactly `rights`.
    pub fn has_rights(&self, rights: &GroupRights) -> bool {
        self.roles == rights.roles && self.person().is_some_and(|person| person.teams == rights.teams)
    }
}

impl GroupRights {
    /// Checks that all workspace and team names in the rights are valid.
    ///
    /// # Errors
    /// The first name that no workspace or team can have.
    pub fn check_names(&self) -> Result<(), Refusal> {
        self.roles.workspaces.keys().try_for_each(|workspace| check_name("workspace", workspace))?;
        self.teams.values().flatten().try_for_each(|team| check_name("team", team))
    }
}

impl User {
    /// Keeps the revoked sign-in `revoked` as a signed-out token if it can be renewed and no other signed-out token
    /// lasts longer. Keeping one such sign-in lets the person's groups still be checked at the issuer.
    #[doc(hidden)]
    pub fn keep_for_renewals(&mut self, token_name: &str, mut revoked: NamedToken) {
        let Some(sign_in) = &mut revoked.sign_in else { return };
        let ends = sign_in.ends;
        let has_longer = self
            .tokens
            .values()
            .filter_map(|token| token.sign_in.as_ref())
            .any(|kept| kept.signed_out && kept.ends > ends);
        if sign_in.refresh_token.is_empty() || has_longer {
            return;
        }
        sign_in.signed_out = true;
        self.tokens.retain(|_, token| !token.is_signed_out());
        self.tokens.insert(token_name.to_owned(), revoked);
    }

    /// Removes the least recently used sign-in if the person has reached the limit on sign-ins. Refusing the new
    /// sign-in instead could lock the person out.
    #[doc(hidden)]
    pub fn evict_oldest_sign_in(&mut self) {
        let sign_ins =
            || self.tokens().filter(|(_, token)| token.sign_in.is_some() && !token.is_signed_out());
        debug_assert!(
            sign_ins().count() <= agreed::SIGN_INS_OF_PERSON,
            "dropping one sign-in must make room"
        );
        if sign_ins().count() < agreed::SIGN_INS_OF_PERSON {
            return;
        }
        let idlest = sign_ins().min_by_key(|(_, token)| token.last_used.unwrap_or(token.created));
        if let Some(name) = idlest.map(|(name, _)| name.to_owned()) {
            self.tokens.remove(&name);
        }
    }
}
