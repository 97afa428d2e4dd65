//! Principals: the names under which requests act and own resources.
//!
//! A principal is a user, such as `ann`, or a user who is restricted to a role, such as `ann:contributor`. A token with
//! a lower role than its user acts as the latter. The runs, schedules and deployments created with that token store the
//! restricted name as their owner, so they never act with more than the token's role. No user can have a restricted
//! name, so code that mistakes a principal for a user finds no rights at all.

use super::AccessRole;

const SEPARATOR: char = ':';

/// Returns the principal for `user` restricted to at most the role `ceiling`.
pub fn restricted(user: &str, ceiling: AccessRole) -> String {
    if ceiling == AccessRole::Owner { user.to_owned() } else { format!("{user}{SEPARATOR}{ceiling}") }
}

/// Splits a principal into its user name and the highest role with which the principal acts.
pub fn split(principal: &str) -> (&str, AccessRole) {
    let parts = principal.split_once(SEPARATOR).and_then(|(user, role)| Some((user, role.parse().ok()?)));
    parts.unwrap_or((principal, AccessRole::Owner))
}

/// Returns the user name in `principal`, without any role restriction.
pub fn user_of(principal: &str) -> &str {
    split(principal).0
}

/// Returns `true` if `principal` counts as the owner of resources created by the principal `owner`.
///
/// Users own what their restricted tokens have created, but not the other way round, because a shell in a run has the
/// rights of the run's owner.
pub fn covers(principal: &str, owner: &str) -> bool {
    let (user, ceiling) = split(principal);
    let (owning_user, owning_ceiling) = split(owner);
    user == owning_user && ceiling >= owning_ceiling
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_covers_only_equal_or_lower_roles_of_the_same_user() {
        for own in AccessRole::ALL {
            assert_eq!(split(&restricted("ann", own)), ("ann", own));
            for other in AccessRole::ALL {
                assert_eq!(covers(&restricted("ann", own), &restricted("ann", other)), own >= other);
                assert!(!covers(&restricted("ben", own), &restricted("ann", other)));
            }
        }
        assert_eq!(user_of("ann:root"), "ann:root");
    }
}
