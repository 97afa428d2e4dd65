//! The assets of the kind environment, under the stable names that programs read them by.

pub use super::assets::{Asset as Environment, AssetVersion as EnvironmentVersion, Assets as Environments};
pub use crate::asset::LATEST;
use crate::asset::{AssetKey, AssetKind};

impl Environments {
    /// The environment with this name.
    pub fn get(&self, workspace: &str, name: &str) -> Option<&Environment> {
        self.find(&AssetKey::new(workspace, AssetKind::ENVIRONMENT, name))
    }

    /// The environments of a workspace, ordered by name.
    pub fn of(&self, workspace: &str) -> impl Iterator<Item = (&str, &Environment)> {
        self.of_kind(workspace, AssetKind::ENVIRONMENT)
    }

    /// The definitions of all environments' versions in all workspaces.
    pub fn definitions(&self) -> impl Iterator<Item = &[u8]> {
        let all = self.of_kind_everywhere(AssetKind::ENVIRONMENT);
        all.flat_map(|(_, environment)| environment.versions()).map(|version| version.definition.as_slice())
    }
}
