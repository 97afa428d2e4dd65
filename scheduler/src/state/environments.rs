//! Access to the assets that are environments, under the stable type and method names that programs use.

pub use super::assets::{Asset as Environment, AssetVersion as EnvironmentVersion, Assets as Environments};
pub use crate::asset::LATEST;
use crate::asset::{AssetKey, AssetKind};

impl Environments {
    /// Returns the environment called `name` in `workspace`, or `None` if it does not exist.
    pub fn get(&self, workspace: &str, name: &str) -> Option<&Environment> {
        self.find(&AssetKey::new(workspace, AssetKind::ENVIRONMENT, name))
    }

    /// Returns the environments of `workspace`, each with its name, ordered by name.
    pub fn of(&self, workspace: &str) -> impl Iterator<Item = (&str, &Environment)> {
        self.of_kind(workspace, AssetKind::ENVIRONMENT)
    }

    /// Returns the definitions of all versions of all environments, in all workspaces.
    pub fn definitions(&self) -> impl Iterator<Item = &[u8]> {
        let all = self.of_kind_everywhere(AssetKind::ENVIRONMENT);
        all.flat_map(|(_, environment)| environment.versions()).map(|version| version.definition.as_slice())
    }
}
