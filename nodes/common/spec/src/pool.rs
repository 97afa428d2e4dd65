//! Pools of VMs: Azure ML's `amlcompute`.

use std::fmt;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use tidegate_types::policy::{PoolOptions, PoolPolicy};
use tidegate_types::settings::QueueOrder;
use tidegate_types::stall::StallRules;

use crate::diagnostics::error::SpecError;
use crate::job::changes::{JobChangeError, set_all};
use crate::job::{MountRequest, malformed};
use crate::reader::fields::{Field, Fields, MAX_SECONDS, MapSchema};
use crate::reader::source::SourceText;
use crate::reader::source_map::SourceMap;
use crate::reader::tree::YamlNode;

mod accelerator;
mod identity;
mod instance;
pub(crate) mod machines;
mod partitions;
mod rented;
mod run_rules;
pub(crate) mod sharing;

pub use accelerator::Accelerator;
pub use identity::{PoolIdentity, PoolIdentityKind, UserAssignedIdentity};
#[cfg(test)]
pub(crate) use identity::{SCHEMA as IDENTITY, USER_ASSIGNED};
pub use machines::{MachineNodeSize, MachinePool};
pub use rented::RentedPoolSpec;
use sharing::PoolProvider;
use sharing::PoolSharing;
pub use sharing::{POOL_SETTINGS, pool_setting_like};

/// The VM size of a pool without `size`.
pub const DEFAULT_SIZE: &str = "STANDARD_DS3_V2";
/// The maximum number of nodes of a pool without `max_instances`.
pub const DEFAULT_MAX_INSTANCES: u32 = 4;
/// Seconds until an idle node is released, for a pool without `idle_time_before_scale_down`.
pub const DEFAULT_IDLE_TIME: u64 = 120;

/// A pool of Azure ML's `amlcompute` schema. Serialised it has the keys of the YAML file.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct PoolSpec {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The VM size as written; see [`PoolSpec::size`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<String>,
    /// The tier as written; see [`PoolSpec::tier`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<Tier>,
    /// The minimum number of nodes that the pool keeps, as written; see [`PoolSpec::min_instances`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_instances: Option<u32>,
    /// The maximum number of nodes that the pool may have, as written; see [`PoolSpec::max_instances`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_instances: Option<u32>,
    /// Seconds until an idle node is released, as written; see [`PoolSpec::idle_time_before_scale_down`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_time_before_scale_down: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<IndexMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<PoolIdentity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssh_settings: Option<SshSettings>,
    /// Whether the nodes' SSH port is public.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssh_public_access_enabled: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_settings: Option<NetworkSettings>,
    /// Whether the nodes have public IP addresses. Defaults to true.
    pub enable_node_public_ip: bool,
    /// The Azure resource of an attached pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_id: Option<String>,
    /// Settings that Azure ML does not have: [`POOL_SETTINGS`] and the provider's settings, which only the provider checks.
    /// The Azure ML REST body does not include them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tidegate: Option<Map<String, Value>>,
    /// The [`POOL_SETTINGS`] of `tidegate`.
    #[serde(skip)]
    pub(crate) sharing: PoolSharing,
    /// The settings of a pool whose nodes are machines that join, or `None` for other pools.
    #[serde(skip)]
    machines: Option<MachinePool>,
    /// The settings of a pool of rented VMs, or `None` for other pools.
    #[serde(skip)]
    rented: Option<RentedPoolSpec>,
    /// The keys of a compute instance that have no effect in a pool, each with the reason.
    #[serde(skip)]
    pub(crate) unused: Vec<(&'static str, &'static str)>,
    /// The positions of the keys, if the pool was read from YAML.
    #[serde(skip)]
    pub(crate) source_map: SourceMap,
}

/// The tier of a pool's VMs, which determines whether the provider may evict them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tier {
    #[default]
    Dedicated,
    /// The provider may evict the VMs at any time, for a lower price.
    LowPriority,
}

impl From<Tier> for tidegate_types::resources::Tier {
    fn from(tier: Tier) -> Self {
        match tier {
            Tier::Dedicated => Self::Dedicated,
            Tier::LowPriority => Self::LowPriority,
        }
    }
}

/// The user account for logging in to the nodes.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub struct SshSettings {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_username: Option<String>,
    /// The administrator's password, which must not appear in messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_password: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssh_key_value: Option<String>,
}

impl fmt::Debug for SshSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SshSettings").field("admin_username", &self.admin_username).finish_non_exhaustive()
    }
}

/// The virtual network of the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NetworkSettings {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vnet_name: Option<String>,
    /// The subnet's name or resource id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subnet: Option<String>,
}

pub(crate) const SCHEMA: MapSchema = MapSchema {
    known: &[
        "$schema",
        "type",
        "name",
        "description",
        "location",
        "size",
        "tier",
        "min_instances",
        "max_instances",
        "idle_time_before_scale_down",
        "tags",
        "identity",
        "ssh_settings",
        "ssh_public_access_enabled",
        "network_settings",
        "enable_node_public_ip",
        "resource_id",
        "tidegate",
    ],
    read_only: &["id", "provisioning_errors", "created_on", "provisioning_state"],
};
pub(crate) const SSH: MapSchema =
    MapSchema { known: &["admin_username", "admin_password", "ssh_key_value"], read_only: &[] };
pub(crate) const NETWORK: MapSchema = MapSchema {
    known: &["vnet_name", "subnet"],
    read_only: &["$schema", "public_ip_address", "private_ip_address"],
};

const TIERS: [(&str, Tier); 2] = [("low_priority", Tier::LowPriority), ("dedicated", Tier::Dedicated)];

impl PoolSpec {
    pub(crate) fn read(root: &Field<'_>) -> Result<PoolSpec, SpecError> {
        if Fields::of(root)?.text("type")?.is_some_and(|kind| kind.eq_ignore_ascii_case("computeinstance")) {
            return PoolSpec::read_instance(root);
        }
        let fields = root.read_map(&SCHEMA)?;
        fields.read("type", |field| field.parse_choice(&[("amlcompute", ())], str::to_lowercase))?;
        let name = fields.required("name")?;
        let tags = |field: &Field<'_>| {
            let tag = |(name, value): (&str, Field<'_>)| Ok((name.to_owned(), value.text()?));
            field.entries()?.into_iter().map(tag).collect()
        };
        let sharing = fields.read("tidegate", PoolSharing::read)?.unwrap_or_default();
        let (machines, rented) = match &sharing.provider {
            PoolProvider::Local => {
                fields.read("tidegate", sharing::check_local_types).map(|_| (None, None))?
            }
            PoolProvider::Static => (fields.read("tidegate", MachinePool::read)?, None),
            PoolProvider::Account(name) => {
                (None, fields.read("tidegate", |field| RentedPoolSpec::read(field, name))?)
            }
        };
        let pool = PoolSpec {
            name: name.name("a name")?,
            description: fields.text("description")?,
            location: fields.text("location")?,
            size: fields.text("size")?.filter(|size| !size.is_empty()),
            tier: fields.read("tier", |field| field.parse_choice(&TIERS, str::to_lowercase))?,
            min_instances: fields.read("min_instances", |field| field.count(0))?,
            max_instances: fields.read("max_instances", |field| field.count(0))?,
            idle_time_before_scale_down: fields
                .read("idle_time_before_scale_down", |field| field.seconds(MAX_SECONDS as i64))?
                .map(i64::unsigned_abs),
            tags: fields.read("tags", tags)?,
            identity: fields.read("identity", PoolIdentity::read)?,
            ssh_settings: fields.read("ssh_settings", SshSettings::read)?,
            ssh_public_access_enabled: fields.read("ssh_public_access_enabled", Field::boolean)?,
            network_settings: fields.read("network_settings", NetworkSettings::read)?,
            enable_node_public_ip: fields.read("enable_node_public_ip", Field::boolean)?.unwrap_or(true),
            resource_id: fields.text("resource_id")?,
            tidegate: fields.read("tidegate", Field::object)?,
            sharing,
            machines,
            rented,
            unused: Vec::new(),
            source_map: SourceMap::of(root),
        };
        let min = pool.min_instances();
        let max = pool.max_instances();
        if min > max {
            let what = format!(
                "min_instances ({min}) is more than max_instances ({max}); lower it or raise max_instances"
            );
            return Err(fields.get("min_instances").unwrap_or(name).contradiction(what));
        }
        Ok(pool)
    }

    /// Reads a pool from a JSON value by the same rules as a file.
    ///
    /// # Errors
    /// As for a file, with keys but without line numbers.
    pub fn from_json(value: &Value) -> Result<PoolSpec, SpecError> {
        YamlNode::deserialize(value).map_err(malformed).and_then(|node| PoolSpec::from_node(&node))
    }

    /// Returns a copy of the pool with `changes` applied, each of the form `KEY=VALUE`. The pool is checked only after
    /// the last change, since some keys belong together.
    ///
    /// # Errors
    /// When a key cannot be set, or the changed pool is not valid.
    pub fn with_changes(&self, changes: &[String]) -> Result<PoolSpec, JobChangeError> {
        let mut keys = serde_json::json!(self);
        set_all(&mut keys, changes)?;
        PoolSpec::from_json(&keys).map_err(JobChangeError::Job)
    }

    fn from_node(node: &YamlNode) -> Result<PoolSpec, SpecError> {
        let source: Arc<SourceText> = SourceText::new("", "");
        PoolSpec::read(&Field::root(node, &source))
    }

    /// Returns the mounts that each run of the pool gets, by name.
    pub fn mounts(&self) -> &IndexMap<String, MountRequest> {
        &self.sharing.mounts
    }

    /// Returns the directory in a datastore for the checkpoints of runs that name none.
    pub fn checkpoint_store(&self) -> Option<&str> {
        self.sharing.checkpoint_store.as_deref()
    }

    /// Returns the directories that the nodes share with the machines from which users call `tidegate sbatch`.
    pub fn shared_directories(&self) -> &[String] {
        &self.sharing.shared_directories
    }

    /// Returns the mounts in the form in which a pool stores them among the settings of its provider.
    pub fn stored_mounts(&self) -> Map<String, Value> {
        self.mounts().iter().map(|(name, mount)| (name.clone(), serde_json::json!(mount))).collect()
    }

    /// Returns the VM size, which is [`DEFAULT_SIZE`] by default.
    pub fn size(&self) -> &str {
        self.size.as_deref().unwrap_or(DEFAULT_SIZE)
    }

    /// Returns the minimum number of nodes that the pool keeps, which is 0 by default.
    pub fn min_instances(&self) -> u32 {
        self.min_instances.unwrap_or_default()
    }

    /// Returns the maximum number of nodes that the pool may have, which is [`DEFAULT_MAX_INSTANCES`] by default.
    pub fn max_instances(&self) -> u32 {
        self.max_instances.unwrap_or(DEFAULT_MAX_INSTANCES)
    }

    /// Returns the number of seconds until an idle node is released, which is [`DEFAULT_IDLE_TIME`] by default.
    pub fn idle_time_before_scale_down(&self) -> u64 {
        self.idle_time_before_scale_down.unwrap_or(DEFAULT_IDLE_TIME)
    }

    /// Returns the settings of a pool whose nodes are machines that join, or `None` for a pool whose provider creates
    /// its nodes.
    pub fn machines(&self) -> Option<&MachinePool> {
        self.machines.as_ref()
    }

    /// Returns the settings of a pool of rented VMs, or `None` for any other pool.
    pub fn rented(&self) -> Option<&RentedPoolSpec> {
        self.rented.as_ref()
    }

    /// Returns the tier, which is dedicated by default.
    pub fn tier(&self) -> Tier {
        self.tier.unwrap_or_default()
    }

    /// Returns the team whose quota the pool's VMs use. `None` means that they use the workspace's quota.
    pub fn team(&self) -> Option<&str> {
        self.sharing.team.as_deref()
    }

    /// Returns the order in which queued runs start.
    pub fn order(&self) -> QueueOrder {
        self.sharing.order
    }

    /// Sets the queue order if the file states none. `existing` is the order of the pool that the file changes, if
    /// there is one; a new pool gets `default`.
    pub fn fill_order(&mut self, existing: Option<QueueOrder>, default: QueueOrder) {
        if !self.tidegate.as_ref().is_some_and(|keys| keys.contains_key("order")) {
            self.sharing.order = match existing {
                None => default,
                // For backward compatibility, removing `order: strict` from a file restores fair share between teams.
                Some(QueueOrder::Strict) => QueueOrder::Fair,
                Some(order) => order,
            };
        }
    }

    /// Returns the settings that the core keeps in addition to the pool's policy.
    pub fn options(&self) -> &PoolOptions {
        &self.sharing.options
    }

    /// Returns the stall rules for runs that have none of their own.
    pub fn stall_rules(&self) -> StallRules {
        self.sharing.stall_rules
    }

    pub fn policy(&self) -> &PoolPolicy {
        &self.sharing.policy
    }

    /// Returns the provider's settings: the keys of `tidegate` that are not [`POOL_SETTINGS`], plus `mounts`,
    /// `checkpoint_store` and `shared_directories`. Returns `None` if there are none.
    pub fn provider(&self) -> Option<Map<String, Value>> {
        let own = self.tidegate.as_ref()?.iter().filter(|(key, _)| !POOL_SETTINGS.contains(&key.as_str()));
        let mut own: Map<String, Value> = own.map(|(key, value)| (key.clone(), value.clone())).collect();
        if !self.mounts().is_empty() {
            own.insert("mounts".to_owned(), self.stored_mounts().into());
        }
        own.extend(self.checkpoint_store().map(|address| ("checkpoint_store".to_owned(), address.into())));
        if !self.shared_directories().is_empty() {
            own.insert("shared_directories".to_owned(), self.shared_directories().into());
        }
        (!own.is_empty()).then_some(own)
    }
}

impl<'de> Deserialize<'de> for PoolSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PoolSpec, D::Error> {
        let node = YamlNode::deserialize(deserializer)?;
        PoolSpec::from_node(&node).map_err(serde::de::Error::custom)
    }
}

impl SshSettings {
    fn read(field: &Field<'_>) -> Result<SshSettings, SpecError> {
        let fields = field.read_map(&SSH)?;
        Ok(SshSettings {
            admin_username: fields.text("admin_username")?,
            admin_password: fields.read("admin_password", Field::secret)?,
            ssh_key_value: fields.text("ssh_key_value")?,
        })
    }
}

impl NetworkSettings {
    fn read(field: &Field<'_>) -> Result<NetworkSettings, SpecError> {
        let fields = field.read_map(&NETWORK)?;
        let settings =
            NetworkSettings { vnet_name: fields.text("vnet_name")?, subnet: fields.text("subnet")? };
        if settings.vnet_name.is_some() && settings.subnet.is_none() {
            return Err(field.contradiction("`vnet_name` needs a `subnet`"));
        }
        Ok(settings)
    }
}
