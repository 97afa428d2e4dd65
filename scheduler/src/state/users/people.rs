//! Signs people in, and renews their sign-ins.

use super::{Users, unknown};
use crate::access::{
    AFTER_SIGN_IN, AccessRole, GroupRights, NamedToken, NewSignIn, Person, PersonId, Roles, SERVER_USER,
    SignIn, User, principal,
};
use crate::ids::ContentId;
use crate::refusal::Refusal;
use crate::time::{Millis, WallMicros};
use tidegate_types::names::check_name;

/// The placeholder digest that is stored as a person's default token.
const NO_TOKEN: ContentId = ContentId([0; 32]);

impl Users {
    /// Returns the name and user record of the person `id`, or `None` if that person has not signed in before.
    pub fn of_person(&self, id: &PersonId) -> Option<(&str, &User)> {
        self.iter().find(|(_, user)| user.person().is_some_and(|person| person.id == *id))
    }

    /// Returns an unused user name for a new person, derived from `claimed`, the name or email address that the issuer
    /// provides.
    pub fn free_name(&self, claimed: &str) -> String {
        let local = claimed.split('@').next().unwrap_or_default();
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let plain = format!("{local:.64}").to_ascii_lowercase().replace(|c| !is_plain(c), "-");
        let stem =
            Some(plain.trim_matches(['-', '_', '.'])).filter(|stem| !stem.is_empty()).unwrap_or("user");

        let mut name = stem.to_owned();
        let mut number = 1;
        while !self.is_free(&name) {
            number += 1;
            name = format!("{stem}-{number}");
        }
        name
    }

    /// Returns `true` if `name` can be given to a new person. A name that still has a Unix user is not free: people may
    /// choose their names at the issuer, and must not inherit the Unix user of a deleted user.
    fn is_free(&self, name: &str) -> bool {
        name != SERVER_USER && self.get(name).is_none() && self.unix_user(name).is_none()
    }

    /// Returns the teams in `workspace` that a [`principal`] received at sign-in. The first team is the default.
    pub fn teams(&self, principal: &str, workspace: &str) -> &[String] {
        let person = self.account(principal).and_then(User::person);
        person.and_then(|person| person.teams.get(workspace)).map_or(&[], Vec::as_slice)
    }

    /// Refuses a run submitted by a person who has no Unix user, if other users have one. In a cluster that maps Unix
    /// users, agents run as root, so the run would too. An owner who creates a local user accepts that risk, but people
    /// create their own users by signing in.
    pub(crate) fn check_mapped(&self, principal: &str, run: &str) -> Result<(), Refusal> {
        let is_unmapped =
            self.account(principal).and_then(User::person).is_some() && self.unix_user(principal).is_none();
        if !is_unmapped || self.unix_users.keys().all(|name| self.check_known(name).is_err()) {
            return Ok(());
        }
        let user = principal::user_of(principal);
        let reason = format!(
            "this cluster maps users to Unix users, and {user} has none yet; ask an owner of the cluster to map one"
        );
        Err(Refusal::BadRun { run: run.to_owned(), reason })
    }

    /// Checks that the user `name` is not a person who signs in at the issuer. Guards changes that the issuer's next
    /// response would undo, or that would give a person access without the issuer.
    pub(super) fn check_local(&self, name: &str) -> Result<(), Refusal> {
        match self.get(name).and_then(User::person) {
            Some(_) => Err(Refusal::SignsInAtIssuer(name.to_owned())),
            None => Ok(()),
        }
    }

    /// Records a sign-in that the identity provider has confirmed: creates the person's user if it is new, gives it the rights
    /// of the person's groups, and adds a token for the session.
    pub(super) fn sign_in(&mut self, new: &NewSignIn, wall: WallMicros) -> Result<(), Refusal> {
        check_name("name of a token", &new.token_name)?;
        new.rights.check_names()?;
        self.check_token(&new.token)?;

        // A known person must keep their name, and a new one needs a name that is free. A person has no default token.
        match self.of_person(&new.person) {
            Some((name, _)) if name == new.name => {}
            None if self.is_free(&new.name) => {
                let person = Some(Person { id: new.person.clone(), teams: new.rights.teams.clone() });
                self.add(&new.name, User { person, ..User::new(NO_TOKEN, Roles::default(), wall) })?;
            }
            Some(_) | None => return Err(Refusal::UserExists(new.name.clone())),
        }
        self.set_group_rights(&new.name, &new.person, &new.rights)?;

        let user = self.user_mut(&new.name)?;

        // Drop expired tokens first, so that extending the user's expiry does not revive them.
        user.drop_expired_tokens(wall);
        user.expires = Some(wall.after(AFTER_SIGN_IN));
        // The number of sign-ins is limited, and refusing the new one could lock the person out.
        user.evict_oldest_sign_in();

        // The token `expires` unless it is renewed, and the sign-in `ends` in any case. Without a refresh token there is no
        // renewal.
        let expires = wall.after(new.lifetime.min(new.longest));
        let ends = if new.refresh_token.is_empty() { expires } else { wall.after(new.longest) };
        let sign_in = Some(SignIn {
            refresh_token: new.refresh_token.clone(),
            confirmed: wall,
            ends,
            signed_out: false,
        });
        // `Owner` is the highest role that the token may grant, so it has all of the user's rights.
        let token =
            NamedToken { sign_in, ..NamedToken::new(new.token, wall, Some(expires), AccessRole::Owner) };
        user.tokens.insert(new.token_name.clone(), token);
        Ok(())
    }

    pub(super) fn set_group_rights(
        &mut self,
        name: &str,
        id: &PersonId,
        rights: &GroupRights,
    ) -> Result<(), Refusal> {
        rights.check_names()?;
        let user = self.user_mut(name)?;
        let person = user.person.as_mut().filter(|person| person.id == *id).ok_or_else(|| unknown(name))?;
        person.teams.clone_from(&rights.teams);
        user.roles.clone_from(&rights.roles);
        Ok(())
    }

    pub(super) fn renew_sign_in(
        &mut self,
        name: &str,
        token_name: &str,
        refresh_token: &[u8],
        lifetime: Option<Millis>,
        wall: WallMicros,
    ) -> Result<(), Refusal> {
        let Some(NamedToken { sign_in: Some(sign_in), expires, .. }) =
            self.user_mut(name)?.tokens.get_mut(token_name)
        else {
            return Err(Refusal::UnknownToken { user: name.to_owned(), token: token_name.to_owned() });
        };
        sign_in.refresh_token = refresh_token.to_vec();
        if let Some(lifetime) = lifetime {
            sign_in.confirmed = wall;
            *expires = Some(wall.after(lifetime).min(sign_in.ends));
        }
        Ok(())
    }
}
