//! Assets: all that a workspace keeps by name and version. What differs between their kinds is in one table here.

use crate::access::AccessRole;
use crate::ids::ContentId;
use crate::version;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::collections::BTreeMap;
use std::fmt;

/// The version that means the one that was added last. No version can have this name.
pub const LATEST: &str = "latest";

/// The label of a schedule that submits no runs.
pub const PAUSED: &str = "paused";

/// The label with the user who added a version, or who created an asset without one.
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

/// A kind of asset, with its rules. All replicas decide by them, so a released rule changes only with the machine version.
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
    /// The most versions in a workspace, of all names together.
    pub max_versions: u32,
    pub max_definition_bytes: u32,
    /// The kind follows the rules of MLflow's registry: an asset exists without versions too, its name is nearly any text, and
    /// its labels may be long.
    pub is_registry: bool,
}

impl AssetKind {
    /// The software that a run executes in.
    pub const ENVIRONMENT: AssetKind = AssetKind {
        name: "environment",
        plural: "environments",
        since: version::ENVIRONMENTS,
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: crate::limits::agreed::ENVIRONMENTS as u32,
        max_definition_bytes: crate::limits::agreed::ENVIRONMENT_BYTES as u32,
        is_registry: false,
    };

    /// An address that is told what happens in a workspace.
    pub const WEBHOOK: AssetKind = AssetKind {
        name: "webhook",
        plural: "webhooks",
        since: version::WEBHOOKS,
        role: AccessRole::Operator,
        ownership: Ownership::FirstAuthor,
        max_versions: 100,
        max_definition_bytes: 4096,
        is_registry: false,
    };

    /// A place where data lies, with the names of the secrets that open it. The server keeps one version of each.
    pub const DATASTORE: AssetKind = AssetKind {
        name: "datastore",
        plural: "datastores",
        since: version::DATA,
        role: AccessRole::Contributor,
        ownership: Ownership::FirstAuthor,
        max_versions: 500,
        max_definition_bytes: 16 << 10,
        is_registry: false,
    };

    /// A file, a folder or a table that jobs read: stored content, or a path in a datastore.
    pub const DATA: AssetKind = AssetKind {
        name: "data",
        plural: "data",
        since: version::DATA,
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: 20_000,
        max_definition_bytes: 8 << 10,
        is_registry: false,
    };

    /// The files of a trained model.
    pub const MODEL: AssetKind = AssetKind {
        name: "model",
        plural: "models",
        since: version::MODELS,
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: 20_000,
        max_definition_bytes: 128 << 10,
        is_registry: true,
    };

    /// A command or a pipeline with typed inputs and outputs, which pipelines use as a step.
    pub const COMPONENT: AssetKind = AssetKind {
        name: "component",
        plural: "components",
        since: version::COMPONENTS,
        role: AccessRole::Contributor,
        ownership: Ownership::OpenToVersions,
        max_versions: 10_000,
        max_definition_bytes: 128 << 10,
        is_registry: false,
    };

    /// A name under which data is scored by one of its deployments. The server keeps one version of each.
    pub const BATCH_ENDPOINT: AssetKind = AssetKind {
        name: "batch-endpoint",
        plural: "batch-endpoints",
        since: version::TREES,
        role: AccessRole::Contributor,
        ownership: Ownership::FirstAuthor,
        max_versions: 500,
        max_definition_bytes: 16 << 10,
        is_registry: false,
    };

    /// A job that lacks only its data, named `ENDPOINT.NAME`. The server keeps one version of each.
    pub const BATCH_DEPLOYMENT: AssetKind = AssetKind {
        name: "batch-deployment",
        plural: "batch-deployments",
        since: version::TREES,
        role: AccessRole::Contributor,
        ownership: Ownership::PartOf(&AssetKind::BATCH_ENDPOINT),
        max_versions: 1000,
        max_definition_bytes: 256 << 10,
        is_registry: false,
    };

    /// A job that the leader submits at given times. The server keeps one version of each.
    pub const SCHEDULE: AssetKind = AssetKind {
        name: "schedule",
        plural: "schedules",
        since: version::SCHEDULES,
        role: AccessRole::Contributor,
        ownership: Ownership::LatestAuthor,
        max_versions: 500,
        max_definition_bytes: 256 << 10,
        is_registry: false,
    };

    /// An address that answers requests by its deployments. The server keeps one version of each.
    pub const ENDPOINT: AssetKind = AssetKind {
        name: "endpoint",
        plural: "endpoints",
        since: version::ENDPOINTS,
        role: AccessRole::Contributor,
        ownership: Ownership::FirstAuthor,
        max_versions: 200,
        max_definition_bytes: 16 << 10,
        is_registry: false,
    };

    /// A model that serves an endpoint, named `ENDPOINT.NAME`. The server keeps the latest version, and the last that worked.
    pub const DEPLOYMENT: AssetKind = AssetKind {
        name: "deployment",
        plural: "deployments",
        since: version::ENDPOINTS,
        role: AccessRole::Contributor,
        ownership: Ownership::PartOf(&AssetKind::ENDPOINT),
        max_versions: 1000,
        max_definition_bytes: 160 << 10,
        is_registry: false,
    };

    /// All kinds. An asset may refer only to kinds before its own.
    pub const ALL: &[AssetKind] = &[
        AssetKind::ENVIRONMENT,
        AssetKind::WEBHOOK,
        AssetKind::DATASTORE,
        AssetKind::DATA,
        AssetKind::MODEL,
        AssetKind::COMPONENT,
        AssetKind::ENDPOINT,
        AssetKind::DEPLOYMENT,
        AssetKind::SCHEDULE,
        AssetKind::BATCH_ENDPOINT,
        AssetKind::BATCH_DEPLOYMENT,
    ];

    /// Such as `an environment`.
    pub fn with_article(self) -> String {
        let article = if self.name.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
        format!("{article} {self}{}", if self == AssetKind::DATA { " asset" } else { "" })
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
}

impl crate::page_map::Key for AssetKey {}

/// Content that stays in the store for as long as a version exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptBlob {
    File(ContentId),
    /// A folder tree, with its files.
    Folder(ContentId),
}
