//! The shared and the personal secrets of workspaces. Their values are encrypted before they reach the core, which cannot read them.

use crate::access::principal;
use crate::limits::agreed;
use crate::refusal::{OwnedThing, Refusal, check_limit};
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The secrets of all workspaces, and the key that they are encrypted with.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Secrets {
    /// The key of the secrets, itself encrypted with a key that only controllers have. Empty before the first secret is
    /// stored.
    #[serde(with = "serde_bytes")]
    key: Vec<u8>,
    /// The shared secrets. Forks share the map, because it seldom changes.
    by_workspace: Arc<ByWorkspace>,
    /// The personal secrets of each [`principal`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    personal: Arc<BTreeMap<String, ByWorkspace>>,
}

/// Secrets by workspace, and then by name.
type ByWorkspace = BTreeMap<String, BTreeMap<String, Secret>>;

/// A secret that only controllers can read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// The time at which the value was stored, on the leader's wall clock.
    pub set: WallMicros,
    /// The user who stored the first value. A secret of an earlier release has none, and every contributor may change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl Secrets {
    pub(crate) fn is_empty(&self) -> bool {
        self.key.is_empty()
    }

    /// Returns the encrypted key that protects all secrets, or `None` before the first secret is stored.
    pub fn key(&self) -> Option<&[u8]> {
        Some(self.key.as_slice()).filter(|key| !key.is_empty())
    }

    /// Returns the shared secret called `name` in `workspace`, or `None` if there is none.
    pub fn get(&self, workspace: &str, name: &str) -> Option<&Secret> {
        self.by_workspace.get(workspace)?.get(name)
    }

    /// Returns the shared secrets of `workspace`, each with its name, ordered by name.
    pub fn of(&self, workspace: &str) -> impl Iterator<Item = (&str, &Secret)> {
        let all = self.by_workspace.get(workspace).into_iter().flatten();
        all.map(|(name, secret)| (name.as_str(), secret))
    }

    /// Returns the personal secret called `name` that the principal `user` has in `workspace`.
    pub fn get_personal(&self, user: &str, workspace: &str, name: &str) -> Option<&Secret> {
        self.personal.get(user)?.get(workspace)?.get(name)
    }

    /// Returns the personal secrets of `user` in `workspace`, each with its name, ordered by name.
    pub fn personal_of(&self, user: &str, workspace: &str) -> impl Iterator<Item = (&str, &Secret)> {
        let all = self.personal.get(user).and_then(|own| own.get(workspace)).into_iter().flatten();
        all.map(|(name, secret)| (name.as_str(), secret))
    }

    /// Returns the secret that `name` means in a run of `user`: the personal one, or else the shared one.
    pub fn resolve(&self, user: &str, workspace: &str, name: &str) -> Option<&Secret> {
        self.get_personal(user, workspace, name).or_else(|| self.get(workspace, name))
    }

    /// Stores the key if there is none yet, and refuses a key that differs from the stored one.
    pub(crate) fn set_key(&mut self, key: &[u8]) -> Result<(), Refusal> {
        match self.key() {
            None => self.key = key.to_vec(),
            Some(known) if known == key => {}
            Some(_) => return Err(Refusal::OtherSecretsKey),
        }
        Ok(())
    }

    /// Replaces the key after it was re-encrypted for a new CA.
    pub(crate) fn replace_key(&mut self, key: &[u8]) {
        self.key = key.to_vec();
    }

    pub(crate) fn set(
        &mut self,
        workspace: &str,
        name: &str,
        key: &[u8],
        value: &[u8],
        wall: WallMicros,
    ) -> Result<(), Refusal> {
        check_room(self.by_workspace.get(workspace), name, key, value)?;
        self.set_key(key)?;

        let owner = self.get(workspace, name).and_then(|known| known.owner.clone());
        let secret = Secret { value: value.to_vec(), set: wall, owner };
        Arc::make_mut(&mut self.by_workspace)
            .entry(workspace.into())
            .or_default()
            .insert(name.into(), secret);
        Ok(())
    }

    pub(crate) fn set_personal(
        &mut self,
        user: &str,
        workspace: &str,
        name: &str,
        key: &[u8],
        value: &[u8],
        wall: WallMicros,
    ) -> Result<(), Refusal> {
        check_room(self.personal.get(user).and_then(|own| own.get(workspace)), name, key, value)?;
        self.set_key(key)?;

        let secret = Secret { value: value.to_vec(), set: wall, owner: Some(user.to_owned()) };
        let own = Arc::make_mut(&mut self.personal).entry(user.into()).or_default();
        own.entry(workspace.into()).or_default().insert(name.into(), secret);
        Ok(())
    }

    pub(crate) fn set_owner(&mut self, workspace: &str, name: &str, owner: Option<&str>) {
        let secrets = Arc::make_mut(&mut self.by_workspace).get_mut(workspace);
        if let Some(secret) = secrets.and_then(|secrets| secrets.get_mut(name)) {
            secret.owner = owner.map(str::to_owned);
        }
    }

    /// Refuses a contributor's change to another user's secret.
    pub(crate) fn check_owner(&self, user: &str, workspace: &str, name: &str) -> Result<(), Refusal> {
        match self.get(workspace, name).and_then(|secret| secret.owner.clone()) {
            Some(owner) if !principal::covers(user, &owner) => Err(Refusal::NotTheOwner {
                what: Box::new(OwnedThing::Secret { name: name.to_owned() }),
                owner,
                workspace: workspace.to_owned(),
            }),
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn rename_owner(&mut self, from: &str, to: &str) {
        let all = Arc::make_mut(&mut self.by_workspace).values_mut().flat_map(BTreeMap::values_mut);
        for secret in all.filter(|secret| secret.owner.as_deref() == Some(from)) {
            secret.owner = Some(to.to_owned());
        }
    }

    pub(crate) fn delete(&mut self, workspace: &str, name: &str) -> Result<(), Refusal> {
        remove(Some(Arc::make_mut(&mut self.by_workspace)), workspace, name)
    }

    pub(crate) fn delete_personal(&mut self, user: &str, workspace: &str, name: &str) -> Result<(), Refusal> {
        remove(Arc::make_mut(&mut self.personal).get_mut(user), workspace, name)
    }

    /// Deletes the personal secrets of the user `name`, with those of the user's restricted tokens.
    pub(crate) fn remove_user(&mut self, name: &str) {
        Arc::make_mut(&mut self.personal).retain(|owner, _| principal::user_of(owner) != name);
    }
}

/// Refuses a secret that is too large, or one too many beside those that are `known`.
fn check_room(
    known: Option<&BTreeMap<String, Secret>>,
    name: &str,
    key: &[u8],
    value: &[u8],
) -> Result<(), Refusal> {
    if value.len().max(key.len()) > agreed::SECRET_BYTES {
        return Err(Refusal::TooMuch {
            what: "the size of a secret in bytes".into(),
            is: value.len() as u64,
            limit: agreed::SECRET_BYTES as u64,
        });
    }
    let count = known.filter(|known| !known.contains_key(name)).map_or(0, BTreeMap::len);
    check_limit("the number of secrets in a workspace", count as u64 + 1, agreed::SECRETS as u64)
}

fn remove(secrets: Option<&mut ByWorkspace>, workspace: &str, name: &str) -> Result<(), Refusal> {
    match secrets.and_then(|secrets| secrets.get_mut(workspace)?.remove(name)) {
        Some(_) => Ok(()),
        None => Err(Refusal::UnknownSecret {
            workspace: workspace.chars().take(300).collect(),
            name: name.chars().take(300).collect(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_encrypted_with_another_key_is_refused() {
        let mut secrets = Secrets::default();
        secrets.set("lab", "token", b"key", b"one", WallMicros(1)).unwrap();
        let before = secrets.clone();
        assert_eq!(
            secrets.set("lab", "token", b"other", b"two", WallMicros(2)),
            Err(Refusal::OtherSecretsKey)
        );
        assert_eq!(secrets, before);
        secrets.set("lab", "token", b"key", b"two", WallMicros(2)).unwrap();
        assert_eq!(secrets.get("lab", "token").unwrap().value, b"two");
        assert!(secrets.get("other", "token").is_none(), "each workspace has its own secrets");
    }

    #[test]
    fn a_workspace_has_a_limited_number_of_secrets() {
        let mut secrets = Secrets::default();
        for number in 0..agreed::SECRETS {
            secrets.set("lab", &format!("s{number}"), b"key", b"value", WallMicros(1)).unwrap();
        }
        let refused = secrets.set("lab", "more", b"key", b"value", WallMicros(1)).unwrap_err();
        assert!(matches!(refused, Refusal::TooMuch { .. }), "{refused}");
        secrets.set("lab", "s0", b"key", b"new", WallMicros(2)).unwrap();
        secrets.delete("lab", "s0").unwrap();
        secrets.set("lab", "more", b"key", b"value", WallMicros(3)).unwrap();
        assert!(matches!(secrets.delete("lab", "s0"), Err(Refusal::UnknownSecret { .. })));
    }
}
