//! Assets: everything that a workspace stores by name and version. One table holds the differences between their kinds.

mod kinds;

pub use kinds::*;

use crate::access::AccessRole;
use crate::ids::ContentId;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::BTreeMap;
use std::fmt;

/// An alias for the most recently added version. No version can have this name.
pub const LATEST: &str = "latest";

/// The label that marks a schedule as paused, so that it submits no runs.
pub const PAUSED: &str = "paused";

/// The prefix of the labels of an endpoint's keys. A key's id follows it, and the label holds the key's digest.
pub const ENDPOINT_KEY: &str = "key.";

/// The prefix of the labels that list, with spaces between them, the users who have received a key of an endpoint. The
/// key's id follows it. A key without this label counts as that of the endpoint's owner.
pub const KEY_HOLDERS: &str = "holders.";

/// The label that names the user who added a version, or who created an asset that has no version yet.
pub const AUTHOR: &str = "user.author";

/// The label that records the owner of an asset once one of its versions has been deleted. Its value is empty if the
/// asset has no owner.
pub const OWNER: &str = "user.owner";

/// The label of a schedule or deployment that was last applied before the upgrade to machine version 8, and so was written
/// for other defaults. It is empty until the leader has migrated the asset, and then holds the leader's record of that.
pub const UPGRADED: &str = "upgrade.record";

/// The name of the datastore that is part of every workspace. All contributors write to this datastore, so it has no
/// owner.
pub const WORKSPACE_DATASTORE: &str = "workspaceblobstore";

/// The rule for who owns an asset and who may add a version to it. The owner and the workspace's operators may make
/// every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Ownership {
    /// The author of the first version owns the asset. Every contributor may add a version, and then change or delete
    /// that version.
    OpenToVersions,
    /// The author of the first version owns the asset. A new version replaces the previous one, so other contributors
    /// may not add versions.
    FirstAuthor,
    /// Like `FirstAuthor`, but the asset acts with the rights of its author, so an operator who replaces the asset
    /// becomes its owner.
    LatestAuthor,
    /// The asset is named `WHOLE.NAME`, and belongs to the owner of the asset `WHOLE` of the given kind.
    PartOf(&'static AssetKind),
}

/// The labels of an asset or of a version. Unlike a definition, labels can change. A key with a dot, such as
/// `tag.team`, is only an annotation: setting it does not update the time of the last change.
pub type Labels = BTreeMap<String, String>;

/// A kind of asset, with its rules. All replicas must apply the same rules, so changing one needs a new machine version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct AssetKind {
    /// The name of the kind, which is stored, and shown in commands, messages and the audit log.
    pub name: &'static str,
    pub plural: &'static str,
    /// The workspace role that is required to change an asset of this kind.
    pub role: AccessRole,
    pub ownership: Ownership,
    /// The maximum number of versions in a workspace, counted over all assets of the kind.
    pub max_versions: u32,
    pub max_definition_bytes: u32,
    /// Whether the kind follows the rules of MLflow's registry: an asset can exist without versions, its name can be
    /// nearly any text, and its labels may be long.
    pub is_registry: bool,
    position: u8,
}

/// Properties that only some asset kinds have. They are separate from [`AssetKind`] because keys and refusals contain
/// an `AssetKind`, and must stay small.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct KindProperties {
    /// The noun that messages use for one asset, if the name of the kind is not a countable noun.
    pub noun: Option<&'static str>,
    /// Whether the server deletes the previous version when it adds a new one.
    pub keeps_one_version: bool,
    /// The name of an asset that is part of every workspace, and has no owner.
    pub built_in: Option<&'static str>,
    /// Whether the leader adds versions for the outputs of runs, shortly after the runs complete.
    pub is_run_output: bool,
    /// Whether a version's files must be in the store. If so, a version cannot refer to files in a remote datastore.
    pub needs_stored_files: bool,
    /// Whether the state keeps a queue of the workspace's events for each asset of this kind.
    pub has_event_queue: bool,
    /// Whether the files of an asset are withheld from the readers of its workspace.
    pub is_private: bool,
    /// The JSON pointer to the job in a definition, if assets of this kind submit a stored job again and again.
    pub job_pointer: Option<&'static str>,
    /// Whether the runs of that job are instances that the leader keeps running.
    pub has_instances: bool,
    pub owner_in_version_3: OwnerRecord,
    is_in_version_2: bool,
}

/// The place where the server records the owner of an asset in machine version 3, in which the core does not track
/// owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnerRecord {
    Absent,
    /// The owner is recorded in the labels [`AUTHOR`] and [`OWNER`].
    Labels,
    /// The owner is recorded under the key `owner` of the definition.
    Definition,
}

/// A marker type for one kind of asset, such as [`ModelKind`]. Drivers implement their own traits for these types,
/// instead of comparing kinds.
pub trait KindType {
    /// Returns the `AssetKind` that this type represents.
    fn kind(&self) -> AssetKind;
}

impl AssetKind {
    /// Returns the kind's noun with its indefinite article, such as `an environment`.
    pub fn with_article(self) -> String {
        let article = if self.name.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
        format!("{article} {}", self.noun())
    }

    /// Returns the noun that messages use for one asset of this kind, such as `data asset`.
    pub fn noun(self) -> &'static str {
        self.properties().noun.unwrap_or(self.name)
    }

    /// Returns the index of the kind in [`AssetKind::ALL`].
    pub fn position(self) -> usize {
        self.position.into()
    }

    /// Returns the additional properties of the kind, which are not stored in `AssetKind` itself.
    pub fn properties(self) -> &'static KindProperties {
        PROPERTIES.get(self.position()).unwrap_or(&HOME_PROPERTIES)
    }

    /// Returns `true` if the kind exists in machine version 2, where it has its own commands and refusals and no lists
    /// of blobs.
    pub fn is_in_version_2(self) -> bool {
        self.properties().is_in_version_2
    }
}

impl fmt::Display for AssetKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The serialized form of an `AssetKind`. A kind is stored as its name, so adding a kind changes no stored type.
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
        let known = AssetKind::ALL.iter().chain([&HOME_KIND]).find(|kind| kind.name == name);
        known.copied().ok_or_else(|| de::Error::unknown_variant(&name, &[]))
    }
}

/// Identifies an asset, including all its versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AssetKey {
    pub workspace: String,
    pub kind: AssetKind,
    pub name: String,
}

impl AssetKey {
    /// Creates the key of the asset `name` of the given `kind` in `workspace`.
    pub fn new(workspace: &str, kind: AssetKind, name: &str) -> AssetKey {
        AssetKey { workspace: workspace.to_owned(), kind, name: name.to_owned() }
    }

    /// Returns `true` if the asset is part of every workspace.
    pub fn is_built_in(&self) -> bool {
        self.kind.properties().built_in == Some(self.name.as_str())
    }
}

/// Content that stays in the store for as long as the asset version that refers to it exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptBlob {
    File(ContentId),
    /// A folder tree, with its files.
    Folder(ContentId),
}
