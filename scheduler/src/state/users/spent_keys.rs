//! Session keys and links that no longer work although they have not expired.
//!
//! Both are sealed values that controllers check without a table, so only the exceptions are stored.

use super::Users;
use crate::access::principal;
use crate::ids::ContentId;
use crate::limits::agreed;
use crate::refusal::{Refusal, check_limit};
use crate::time::{Millis, WallMicros};
use std::sync::Arc;

impl Users {
    /// Returns `true` if the user behind a [`principal`] has signed out of the session key with the digest `key`, or
    /// has used the link with that digest.
    pub fn is_spent(&self, principal: &str, key: &ContentId) -> bool {
        self.spent_keys.get(principal::user_of(principal)).is_some_and(|keys| keys.contains_key(key))
    }

    /// Remembers `keys` of the user `name` for `lifetime`, and forgets all keys whose time has passed.
    pub(super) fn spend_keys(
        &mut self,
        name: &str,
        keys: &[ContentId],
        lifetime: Millis,
        wall: WallMicros,
    ) -> Result<(), Refusal> {
        self.check_known(name)?;
        let mut own = self.spent_keys.get(name).map(|own| (**own).clone()).unwrap_or_default();
        own.retain(|_, expires| *expires > wall);
        own.extend(keys.iter().map(|key| (*key, wall.after(lifetime))));
        let what = "the number of a user's recent sign-outs and opened links";
        check_limit(what, own.len() as u64, agreed::SPENT_KEYS_OF_USER as u64)?;

        let all = Arc::make_mut(&mut self.spent_keys);
        all.insert(name.to_owned(), Arc::new(own));
        all.retain(|_, keys| keys.values().any(|expires| *expires > wall));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{SERVER_USER, UserChange};

    const MINUTE: Millis = Millis::seconds(60);

    fn use_link(byte: u8) -> UserChange {
        UserChange::UseLink { name: SERVER_USER.to_owned(), link: ContentId([byte; 32]), lifetime: MINUTE }
    }

    #[test]
    fn a_link_is_refused_the_second_time_and_forgotten_after_its_lifetime() {
        let mut users = Users::default();
        let start = WallMicros(1);
        users.change(&use_link(1), start).unwrap();
        assert_eq!(users.change(&use_link(1), start), Err(Refusal::TokenInUse));
        assert!(!users.is_spent("ann", &ContentId([1; 32])));

        users.change(&use_link(2), start.after(MINUTE)).unwrap();
        assert!(!users.is_spent(SERVER_USER, &ContentId([1; 32])));
        assert!(users.is_spent(SERVER_USER, &ContentId([2; 32])));
    }
}
