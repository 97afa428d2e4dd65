//! The assets of the kind environment, under the stable names that programs read them by.

use super::assets::Assets;
pub use super::assets::{Asset as Environment, AssetVersion as EnvironmentVersion};
pub use crate::asset::LATEST;
use crate::asset::{AssetKey, AssetKind};

/// The environments of all workspaces.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Environments<'a>(pub(super) &'a Assets);

impl<'a> Environments<'a> {
    /// The environment with this name.
    pub fn get(self, workspace: &str, name: &str) -> Option<&'a Environment> {
        self.0.get(&AssetKey::new(workspace, AssetKind::ENVIRONMENT, name))
    }

    /// The environments of a workspace, ordered by name.
    pub fn of(self, workspace: &str) -> impl Iterator<Item = (&'a str, &'a Environment)> + use<'a> {
        self.0.of(workspace, AssetKind::ENVIRONMENT)
    }

    /// The definitions of all versions in all workspaces.
    pub fn definitions(self) -> impl Iterator<Item = &'a [u8]> {
        let all = self.0.iter().filter(|(key, _)| key.kind == AssetKind::ENVIRONMENT);
        all.flat_map(|(_, environment)| environment.versions()).map(|version| version.definition.as_slice())
    }
}
