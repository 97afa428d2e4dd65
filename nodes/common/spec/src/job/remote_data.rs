//! Data that a node exchanges with datastores itself: the mounts that a job or pool requests, and the paths that
//! admission resolves.

use std::collections::BTreeSet;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::diagnostics::error::SpecError;
use crate::keys::types::{KeyType, TEXT, text};
use crate::keys::{DeclaredKeys, KeyShape, KeySlot, job_keys};
use crate::reader::fields::Field;

/// The value of `tidegate.data`: the resolved locations of a job's data. Admission sets it, discarding any value from a
/// client, so that nodes never resolve a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RemoteData {
    /// The location of each input, by name. The job's input of the same name has the type and the mode.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub inputs: IndexMap<String, RemotePath>,
    /// The location of each output, by name. The node replaces `${{name}}` in these paths with the run's name.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub outputs: IndexMap<String, RemotePath>,
    /// The mounts of the pool and of the job, by name.
    #[serde(skip_serializing_if = "IndexMap::is_empty")]
    pub mounts: IndexMap<String, RemoteMount>,
    /// Where the files of checkpoints are kept, in a directory for each run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoints: Option<RemotePath>,
    pub allowed: AllowedPlaces,
}

/// The hosts and directories that the controller's configuration allows a workspace to use. Empty lists allow nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AllowedPlaces {
    /// The allowed host names, IP addresses and networks, in the same format as for webhooks.
    pub hosts: Vec<String>,
    /// The allowed directories, as absolute paths on the machines. Each includes its subdirectories.
    pub folders: Vec<String>,
}

/// A file or folder in a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemotePath {
    /// The URI to show in messages, such as `azureml://datastores/lab/paths/images`.
    pub address: String,
    pub store: RemoteStore,
    /// The path relative to the store's root. Empty for the root itself.
    #[serde(default)]
    pub path: String,
    /// The digest of the path's file listing when the data asset version was created. A run reports if the listing has
    /// changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listing: Option<String>,
}

/// A mount with its store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteMount {
    pub source: RemotePath,
    pub is_writable: bool,
}

/// The location of a store. A field that ends in `_secret` holds the name of a workspace secret. If no secret is set,
/// access is anonymous.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum RemoteStore {
    /// A directory on the machines.
    Folder {
        root: String,
    },
    Nfs {
        server: String,
        port: Option<u16>,
        export: String,
    },
    /// An S3 bucket, which is on AWS unless an endpoint is given.
    S3 {
        bucket: String,
        endpoint: Option<String>,
        region: Option<String>,
        access_key_id_secret: Option<String>,
        secret_access_key_secret: Option<String>,
        session_token_secret: Option<String>,
        /// The KMS key to specify for each upload. With `None`, the bucket's default encryption applies.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        kms_key_id: Option<String>,
    },
    AzureBlob(AzureStorage),
    AzureFiles(AzureStorage),
    Gcs {
        bucket: String,
        endpoint: Option<String>,
        service_account_secret: Option<String>,
    },
    Sftp {
        host: String,
        port: u16,
        user: String,
        /// The server's public key as in `known_hosts`, without the host name: `ssh-ed25519 AAAA...`.
        host_key: String,
        /// The root directory, either absolute or relative to the user's home directory.
        root: String,
        password_secret: Option<String>,
        private_key_secret: Option<String>,
    },
    /// One file on a web server.
    Web {
        url: String,
    },
    /// Mount and unmount programs from the controller's configuration, with their arguments. The mount point is
    /// appended to both.
    Command {
        mount: Vec<String>,
        unmount: Option<Vec<String>>,
    },
}

/// A container or a file share of an Azure storage account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AzureStorage {
    pub account: String,
    /// The container or the share.
    pub container: String,
    /// The URL of the service, such as `https://ACCOUNT.blob.core.windows.net`.
    pub endpoint: String,
    /// The name of the secret that holds the account key.
    pub account_key_secret: Option<String>,
    pub sas_token_secret: Option<String>,
    /// The tenant ID of a service principal, which is used together with the next two fields.
    pub tenant_id: Option<String>,
    pub client_id: Option<String>,
    pub client_secret: Option<String>,
}

impl RemoteData {
    /// Describes the versions of data assets whose files `output` can change, if there are any.
    pub fn overwrite_warning(job: &super::CommandJob, output: &str) -> Option<String> {
        let versions = job.pins.overwrites.get(output)?;
        Some(format!(
            "the output `{output}` can change the files of data {versions}, since a version in a datastore has no copy of \
             them; give each run a `path` of its own with `${{{{name}}}}`, outside their directory, or delete these versions"
        ))
    }

    pub(crate) fn read(field: &Field<'_>) -> Result<Box<RemoteData>, SpecError> {
        serde_json::from_value(field.node.to_json()).map_err(|error| field.contradiction(error.to_string()))
    }

    /// Returns the paths of the inputs, the outputs, the mounts and the checkpoints.
    pub fn paths(&self) -> impl Iterator<Item = &RemotePath> {
        let mounts = self.mounts.values().map(|mount| &mount.source);
        self.inputs.values().chain(self.outputs.values()).chain(mounts).chain(&self.checkpoints)
    }

    /// Returns the names of the secrets that all the stores need.
    pub fn secrets(&self) -> BTreeSet<String> {
        self.paths().flat_map(|path| path.store.secrets()).collect()
    }
}

impl RemoteStore {
    /// Returns the names of the secrets that the store needs.
    pub fn secrets(&self) -> Vec<String> {
        let names = match self {
            Self::S3 { access_key_id_secret, secret_access_key_secret, session_token_secret, .. } => {
                vec![access_key_id_secret, secret_access_key_secret, session_token_secret]
            }
            Self::AzureBlob(azure) | Self::AzureFiles(azure) => {
                vec![&azure.account_key_secret, &azure.sas_token_secret, &azure.client_secret]
            }
            Self::Gcs { service_account_secret, .. } => vec![service_account_secret],
            Self::Sftp { password_secret, private_key_secret, .. } => {
                vec![password_secret, private_key_secret]
            }
            Self::Folder { .. } | Self::Nfs { .. } | Self::Web { .. } | Self::Command { .. } => Vec::new(),
        };
        names.into_iter().flatten().cloned().collect()
    }

    /// Returns `true` if rclone transfers the store's files.
    pub fn needs_rclone(&self) -> bool {
        !matches!(self, Self::Folder { .. } | Self::Nfs { .. } | Self::Web { .. } | Self::Command { .. })
    }
}

impl RemotePath {
    /// Returns the path that is at the relative path `below` in this directory.
    #[must_use]
    pub fn join(&self, below: &str) -> RemotePath {
        let join = |above: &str| format!("{}/{below}", above.trim_end_matches('/'));
        let path = join(&self.path).trim_start_matches('/').to_owned();
        RemotePath { address: join(&self.address), store: self.store.clone(), path, listing: None }
    }

    /// Returns the path as an address that other tools understand, for the mode `direct`.
    pub fn url(&self) -> String {
        let root = match &self.store {
            RemoteStore::Folder { root } => root.clone(),
            RemoteStore::Nfs { server, export, .. } => format!("nfs://{server}{export}"),
            RemoteStore::S3 { bucket, .. } => format!("s3://{bucket}"),
            RemoteStore::Gcs { bucket, .. } => format!("gs://{bucket}"),
            RemoteStore::AzureBlob(azure) | RemoteStore::AzureFiles(azure) => {
                format!("{}/{}", azure.endpoint.trim_end_matches('/'), azure.container)
            }
            RemoteStore::Sftp { host, port, user, root, .. } => {
                let home = if root.starts_with('/') { "" } else { "/~/" };
                format!("sftp://{user}@{host}:{port}{home}{root}")
            }
            RemoteStore::Web { url } => return url.clone(),
            RemoteStore::Command { .. } => return self.address.clone(),
        };
        if self.path.is_empty() { root } else { format!("{}/{}", root.trim_end_matches('/'), self.path) }
    }
}

job_keys! {
    /// An entry of `tidegate.mounts` in a job or a pool. It has one of `path`, `command` and `shell`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[keys(schema = "JobMount")]
    pub struct MountRequest {
        /// A directory in a datastore, written as for an input.
        #[key(TEXT, changes = Result)]
        pub path: Option<String>,

        /// The name of a mount command in the controller's configuration.
        #[key(TEXT, changes = Result)]
        pub command: Option<String>,

        /// A mount command as a shell line. In a job, it must match a command in the controller's configuration.
        #[key(text(|field| field.secret()), changes = Result, unlisted)]
        pub shell: Option<String>,

        /// `ro_mount` or `rw_mount`.
        #[key(text(|field| field.parse_choice(&MODES, str::to_lowercase)), changes = Result, default = "`ro_mount`")]
        pub mode: MountMode,
    }
}

/// Whether a run can write through a mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountMode {
    #[default]
    RoMount,
    RwMount,
}

impl KeySlot for MountMode {
    type Read = Self;
    const DEFAULT: Option<fn() -> Self> = Some(Self::default);
}

pub(super) const MOUNTS: KeyType<IndexMap<String, MountRequest>> =
    KeyType { shape: KeyShape::MapOf(&KeyShape::Keys(MountRequest::KEYS)), read: read_mounts };
const MODES: [(&str, MountMode); 2] = [("ro_mount", MountMode::RoMount), ("rw_mount", MountMode::RwMount)];

pub(crate) fn read_mounts(field: &Field<'_>) -> Result<IndexMap<String, MountRequest>, SpecError> {
    let mount = |(name, value): (&str, Field<'_>)| {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if !is_plain || name.is_empty() || name.starts_with(['-', '.']) {
            return Err(value.contradiction(
                "the name of a mount has letters, digits and `_`, and after the first also `-` and `.`",
            ));
        }
        let mount = MountRequest::read_keys(&value)?;
        if [&mount.path, &mount.command, &mount.shell].into_iter().flatten().count() != 1 {
            return Err(value.contradiction("a mount needs either `path` or `command` or `shell`"));
        }
        if mount.shell.as_ref().is_some_and(|line| line.contains("password=") || line.contains("pass=")) {
            let what = "readers of the workspace would see the password; let the command read it from a file of the node";
            return Err(value.contradiction(what).without_source());
        }
        Ok((name.to_owned(), mount))
    };
    field.entries()?.into_iter().map(mount).collect()
}
