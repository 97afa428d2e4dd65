//! Assets: everything that a workspace stores by name and version. One table holds the differences between their kinds.

mod kinds;

pub use kinds::*;

use crate::access::AccessRole;
use crate::ids::ContentId;
use crate::version;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::BTreeMap;
use std::fmt;

/// An alias for the most recently added version. No version can have this name.
pub const LATEST: &str = "latest";

/// The label of a schedule that submits no runs.
pub const PAUSED: &str = "paused";

/// The label that names the user who added a version, or who created an asset that has no version yet.
pub const AUTHOR: &str = "user.author";

/// The label that keeps the owner of an asset once a version was deleted. It is empty if the asset has no owner.
pub const OWNER: &str = "user.owner";

/// The datastore that is part of every workspace. All contributors write to it, so it has no owner.
pub const WORKSPACE_DATASTORE: &str = "workspaceblobstore";

/// Who owns an asset, and who may add a version to it. The owner and the workspace's operators may make every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Ownership {
    /// The author of the first version owns it. Every contributor may add a version, and then change or delete that version.
    OpenToVersions,
    /// The author of the first version owns it. A new version replaces the one before, so other contributors may add none.
    FirstAuthor,
    /// As `FirstAuthor`, but it acts with the rights of its author, so an operator who replaces it becomes its owner.
    LatestAuthor,
    /// It is named `WHOLE.NAME`, and belongs to the owner of the asset `WHOLE` of this kind.
    PartOf(&'static AssetKind),
}

/// Labels of an asset or of a version. Unlike a definition, they can change. A key with a dot, such as `tag.team`, only
/// annotates: setting it leaves the time of the last change as it is.
pub type Labels = BTreeMap<String, String>;

/// A kind of asset, with its rules. All replicas must apply the same rules, so changing one needs a new machine version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct AssetKind {
    /// Stored, and shown in commands, messages and the audit log.
    pub name: &'static str,
    pub plural: &'static str,
    /// The first machine version that knows the kind.
    pub since: u32,
    /// The role in the workspace that a change needs.
    pub role: AccessRole,
    pub ownership: Ownership,
    /// The maximum number of versions in a workspace, counted over all assets of the kind.
    pub max_versions: u32,
    pub max_definition_bytes: u32,
    /// The kind follows the rules of MLflow's registry: an asset exists without versions too, its name is nearly any text, and
    /// its labels may be long.
    pub is_registry: bool,
    position: u8,
}

/// What only some kinds have. It is not part of [`AssetKind`] because keys and refusals contain that, and must stay small.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct KindProperties {
    /// What messages call one asset, if the name of the kind is no countable noun.
    pub noun: Option<&'static str>,
    /// The server deletes the earlier version when it adds one.
    pub keeps_one_version: bool,
    /// The name of an asset that is part of every workspace, and has no owner.
    pub built_in: Option<&'static str>,
    /// The leader adds versions for the outputs of runs, shortly after these complete.
    pub is_run_output: bool,
    /// A version cannot refer to files in a remote datastore.
    pub needs_stored_files: bool,
    /// The state queues the events of the workspace for each asset.
    pub has_event_queue: bool,
    pub owner_in_version_3: OwnerRecord,
}

/// Where the server records the owner of an asset in machine version 3, whose core knows no owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnerRecord {
    Absent,
    /// In the labels [`AUTHOR`] and [`OWNER`].
    Labels,
    /// Under the key `owner` of the definition.
    Definition,
}

/// A kind as a type, such as [`ModelKind`]. Drivers implement their own traits for these types, instead of comparing kinds.
pub trait KindType {
    /// The kind's row in the table.
    fn kind(&self) -> AssetKind;
}

impl AssetKind {
    /// Such as `an environment`.
    pub fn with_article(self) -> String {
        let article = if self.name.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
        format!("{article} {}", self.noun())
    }

    /// What messages call one asset, such as `data asset`.
    pub fn noun(self) -> &'static str {
        self.properties().noun.unwrap_or(self.name)
    }

    /// The index of the kind in [`AssetKind::ALL`].
    pub fn position(self) -> usize {
        self.position.into()
    }

    /// The rest of the kind's row.
    pub fn properties(self) -> &'static KindProperties {
        &PROPERTIES[self.position()]
    }

    /// Whether machine version 2 has the kind, with commands and refusals of its own, and without lists of blobs.
    pub fn is_in_version_2(self) -> bool {
        self.since < version::ASSETS
    }
}

impl fmt::Display for AssetKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A kind is stored as its name, so a new kind changes no stored type.
#[derive(Serialize, Deserialize)]
struct AssetKindName(String);

impl Serialize for AssetKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        AssetKindName(self.name.to_owned()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AssetKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<AssetKind, D::Error> {
        let AssetKindName(name) = AssetKindName::deserialize(deserializer)?;
        let known = AssetKind::ALL.iter().find(|kind| kind.name == name);
        known.copied().ok_or_else(|| de::Error::unknown_variant(&name, &[]))
    }
}

/// Names an asset with all its versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AssetKey {
    pub workspace: String,
    pub kind: AssetKind,
    pub name: String,
}

impl AssetKey {
    /// The key of `name` in a workspace.
    pub fn new(workspace: &str, kind: AssetKind, name: &str) -> AssetKey {
        AssetKey { workspace: workspace.to_owned(), kind, name: name.to_owned() }
    }

    /// Whether the asset is part of every workspace.
    pub fn is_built_in(&self) -> bool {
        self.kind.properties().built_in == Some(self.name.as_str())
    }
}

impl crate::page_map::Key for AssetKey {}

/// Content that stays in the store for as long as a version exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptBlob {
    File(ContentId),
    /// A folder tree, with its files.
    Folder(ContentId),
}
