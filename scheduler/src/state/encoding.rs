//! Encodes the fields of a state, without later ones that are empty.

use super::State;
use serde::ser::{Serialize, SerializeStruct, Serializer};

/// How many fields the first release reads. It refuses a state with more.
const FIRST_FIELDS: usize = 19;

/// Omits the last fields while they are empty, as always in the first machine version. Fields are stored by position,
/// so a field is written if a later one is.
impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let State {
            version,
            now,
            wall,
            applied,
            refused,
            next_workspace,
            next_pool,
            next_node,
            workspaces,
            pools,
            nodes,
            quota,
            runs,
            attempts,
            dependents,
            scarce,
            next_controller,
            controllers,
            keys,
            ..
        } = self;
        let later = self.count_later_fields();
        let mut fields = serializer.serialize_struct("State", FIRST_FIELDS + later)?;
        fields.serialize_field("version", version)?;
        fields.serialize_field("now", now)?;
        fields.serialize_field("wall", wall)?;
        fields.serialize_field("applied", applied)?;
        fields.serialize_field("refused", refused)?;
        fields.serialize_field("next_workspace", next_workspace)?;
        fields.serialize_field("next_pool", next_pool)?;
        fields.serialize_field("next_node", next_node)?;
        fields.serialize_field("workspaces", workspaces)?;
        fields.serialize_field("pools", pools)?;
        fields.serialize_field("nodes", nodes)?;
        fields.serialize_field("quota", quota)?;
        fields.serialize_field("runs", runs)?;
        fields.serialize_field("attempts", attempts)?;
        fields.serialize_field("dependents", dependents)?;
        fields.serialize_field("scarce", scarce)?;
        fields.serialize_field("next_controller", next_controller)?;
        fields.serialize_field("controllers", controllers)?;
        fields.serialize_field("keys", keys)?;
        self.write_later_fields(later, &mut fields)?;
        fields.end()
    }
}

impl State {
    /// How many fields after the first ones are written: up to the last one that is not empty.
    fn count_later_fields(&self) -> usize {
        let filled = [
            !self.settings.is_empty(),
            !self.drained_pools.is_empty(),
            !self.secrets.is_empty(),
            !self.machines.is_empty(),
            !self.users.is_empty(),
            !self.usage.is_empty(),
            !self.authority.is_empty(),
            !self.assets.is_empty(),
        ];
        filled.iter().rposition(|filled| *filled).map_or(0, |last| last + 1)
    }

    fn write_later_fields<S: SerializeStruct>(&self, later: usize, fields: &mut S) -> Result<(), S::Error> {
        if later > 0 {
            fields.serialize_field("settings", &self.settings)?;
        }
        if later > 1 {
            fields.serialize_field("drained_pools", &self.drained_pools)?;
        }
        if later > 2 {
            fields.serialize_field("secrets", &self.secrets)?;
        }
        if later > 3 {
            fields.serialize_field("machines", &self.machines)?;
        }
        if later > 4 {
            fields.serialize_field("users", &self.users)?;
        }
        if later > 5 {
            fields.serialize_field("usage", &self.usage)?;
        }
        if later > 6 {
            fields.serialize_field("authority", &self.authority)?;
        }
        if later > 7 {
            fields.serialize_field("assets", &self.assets)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::NewAuthority;
    use crate::command::AssetCommand;
    use crate::ids::{ContentId, NodeId, PoolId, RunId};
    use crate::job::JobSettings;
    use crate::time::{Millis, WallMicros};

    #[test]
    fn later_fields_are_read_back_whichever_of_them_is_empty() {
        let first = State::new().encode().len();
        for filled in 0..64_u8 {
            let mut state = State::new();
            if filled & 1 != 0 {
                let settings = JobSettings { owner: Some("ann".into()), ..JobSettings::default() };
                state.settings.add(RunId(1), &settings);
            }
            if filled & 2 != 0 {
                state.drained_pools.insert(PoolId(1), "new disks".into());
            }
            if filled & 4 != 0 {
                let stored = state.secrets.set("default", "token", &[1], &[2], WallMicros(3));
                stored.expect("the state has no key yet");
            }
            if filled & 8 != 0 {
                state.machines.add_pool(PoolId(1));
            }
            if filled & 16 != 0 {
                let (id, sealed) = (ContentId([4; 32]), vec![5]);
                let new = NewAuthority { id, sealed, secrets_key: Vec::new(), new_secrets_key: Vec::new() };
                state.authority.begin(&new, Millis(6), [NodeId(7)].into_iter());
            }
            if filled & 32 != 0 {
                let added = state.assets.apply(
                    &AssetCommand::add_environment("default", "torch", None, b"{}"),
                    0,
                    WallMicros(8),
                );
                added.expect("there is no other environment");
            }
            let image = state.encode();
            assert_eq!(image.len() > first, filled != 0, "{filled:b}");
            assert_eq!(State::decode(&image).ok().as_ref(), Some(&state), "{filled:b}");
        }
    }
}
