//! Decides which tokens lapse when they are not used.

use super::Users;
use crate::access::{AccessRole, NamedToken, User, UserChange};
use crate::time::{Millis, WallMicros};
use std::sync::Arc;

impl Users {
    /// Returns the time at which the default token of the user `name` lapses unless it is used, or `None` if it is
    /// spared at `wall`.
    pub fn find_lapse(&self, name: &str, wall: WallMicros) -> Option<WallMicros> {
        let user = self.get(name)?;

        // Until it is revoked, the server's token is the last owner's, and it never lapses.
        if self.revoked.is_empty() || user.roles.cluster != Some(AccessRole::Owner) {
            return user.lapse();
        }

        let is_owner = |user: &User| {
            let has_expired = user.expires.is_some_and(|expires| expires <= wall);
            user.person().is_none() && user.roles.cluster == Some(AccessRole::Owner) && !has_expired
        };
        let owners = self.iter().filter(|(_, user)| is_owner(user));
        let last = owners.max_by_key(|(_, user)| user.lapse().unwrap_or(WallMicros(u64::MAX)));
        if last.is_some_and(|(last, _)| last == name) { None } else { user.lapse() }
    }

    /// Starts to count the unused days of the tokens that earlier releases have made.
    pub(crate) fn count_all_from(&mut self, wall: WallMicros) {
        for user in Arc::make_mut(&mut self.by_name).values_mut() {
            if user.person().is_none() {
                user.counted_from = Some(wall);
            }
            for token in user.tokens.values_mut() {
                count_from(token, wall);
            }
        }
    }

    /// Starts to count the unused days of the token that `change` has made, if any.
    pub(crate) fn count_new_from(&mut self, change: &UserChange, wall: WallMicros) {
        match change {
            UserChange::Add { name, lifetime, .. } | UserChange::SetToken { name, lifetime, .. } => {
                let Ok(user) = self.user_mut(name) else { return };
                let is_spared = match lifetime {
                    Some(lifetime) => *lifetime == Millis::NEVER,
                    None => matches!(change, UserChange::SetToken { .. }) && user.counted_from.is_none(),
                };
                user.counted_from = if is_spared { None } else { Some(wall) };
            }
            UserChange::AddToken { name, token_name, .. } => {
                if let Some(token) = self.user_mut(name).ok().and_then(|user| user.tokens.get_mut(token_name))
                {
                    count_from(token, wall);
                }
            }
            _ => {}
        }
    }
}

/// A named token has no expiry only if its user has asked for that, and a sign-in ends by the rules of its issuer.
fn count_from(token: &mut NamedToken, wall: WallMicros) {
    if token.expires.is_some() && token.sign_in.is_none() {
        token.counted_from = Some(wall);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Roles;
    use crate::ids::ContentId;

    fn day(number: u64) -> WallMicros {
        WallMicros(number * 24 * 3600 * 1_000_000)
    }

    fn add(name: &str, cluster: AccessRole, lifetime: Option<Millis>) -> UserChange {
        UserChange::Add {
            name: name.into(),
            token: ContentId([name.as_bytes()[0]; 32]),
            roles: Roles { cluster: Some(cluster), ..Roles::default() },
            requests_per_second: None,
            unix_user: None,
            lifetime,
        }
    }

    fn apply(users: &mut Users, change: &UserChange, wall: WallMicros) {
        users.change(change, wall).unwrap();
        users.count_new_from(change, wall);
    }

    #[test]
    fn unused_days_count_from_the_upgrade_the_last_use_or_the_replacement() {
        let mut users = Users::default();
        users.change(&add("ann", AccessRole::Reader, None), day(1)).unwrap();
        assert_eq!(users.find_lapse("ann", day(500)), None);

        users.count_all_from(day(500));
        assert_eq!(users.find_lapse("ann", day(500)), Some(day(590)));
        users.note_use("ann", &ContentId([b'a'; 32]), day(520));
        assert_eq!(users.find_lapse("ann", day(520)), Some(day(610)));

        for (token, lifetime, lapse) in
            [(1, None, Some(day(790))), (2, Some(Millis::NEVER), None), (3, None, None)]
        {
            let token = ContentId([token; 32]);
            apply(&mut users, &UserChange::SetToken { name: "ann".into(), token, lifetime }, day(700));
            assert_eq!(users.find_lapse("ann", day(700)), lapse);
        }
    }

    #[test]
    fn one_owner_is_spared_once_the_servers_token_is_revoked() {
        let mut users = Users::default();
        apply(&mut users, &add("ann", AccessRole::Owner, None), day(1));
        apply(&mut users, &add("ben", AccessRole::Owner, None), day(2));
        apply(&mut users, &add("cat", AccessRole::Owner, Some(Millis::seconds(1))), day(3));
        let lapses = |users: &Users| ["ann", "ben"].map(|name| users.find_lapse(name, day(200)));
        assert_eq!(lapses(&users), [Some(day(91)), Some(day(92))]);

        apply(&mut users, &UserChange::RevokeServerToken { token: ContentId([9; 32]) }, day(4));
        assert_eq!(lapses(&users), [Some(day(91)), None]);
    }
}
