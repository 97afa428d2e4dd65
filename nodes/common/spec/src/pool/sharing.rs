//! Tidegate's own pool settings: the pool's provider, its team, and how runs share its nodes.

use indexmap::IndexMap;
use tidegate_types::policy::{Backfill, PoolOptions, PoolPolicy, Preemption, SlurmPoolOptions};
use tidegate_types::settings::QueueOrder;
use tidegate_types::stall::StallRules;
use tidegate_types::time::Millis;

use super::partitions::{read_partitions, read_team_rules};
use super::run_rules::{read_classes, read_defaults, read_limits};
use crate::booking::read_personal_limits;
use crate::diagnostics::error::SpecError;
use crate::diagnostics::suggestion::nearest;
use crate::job::{MountRequest, StallRuleSpec, read_mounts};
use crate::keys::DeclaredKeys;
use crate::reader::fields::Field;

/// The keys of a pool's `tidegate` map that are not provider settings.
pub const POOL_SETTINGS: [&str; 28] = [
    "provider",
    "team",
    "order",
    "backfill",
    "preemption",
    "min_run_time",
    "defaults",
    "limits",
    "classes",
    "default_class",
    "partitions",
    "default_partition",
    "team_rules",
    "headroom",
    "fallbacks",
    "fallback_after",
    "checkpoint_store",
    "shared_directories",
    "slurm",
    "mounts",
    "on_stall",
    "on_idle_gpus",
    "yield_after",
    "defragment",
    "personal_bookings",
    "short_first",
    "isolate_gpus",
    "gpu_variable",
];

/// Returns the key of [`POOL_SETTINGS`] that is most similar to `key`, if `key` looks like a typo of it.
pub fn pool_setting_like(key: &str) -> Option<&'static str> {
    nearest(key, POOL_SETTINGS)
}

const ORDERS: [(&str, QueueOrder); 3] =
    [("people", QueueOrder::People), ("fair", QueueOrder::Fair), ("strict", QueueOrder::Strict)];
const BACKFILLS: [(&str, Backfill); 4] = [
    ("easy", Backfill::Easy),
    ("conservative", Backfill::Conservative),
    ("predicted", Backfill::Predicted),
    ("none", Backfill::None),
];
const PREEMPTIONS: [(&str, Preemption); 3] =
    [("none", Preemption::None), ("bands", Preemption::Bands), ("shares", Preemption::Shares)];

/// A pool's provider, its team, and the settings for how runs share its nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PoolSharing {
    pub(super) provider: PoolProvider,
    pub(crate) team: Option<String>,
    pub(crate) order: QueueOrder,
    pub(crate) policy: PoolPolicy,
    pub(crate) options: PoolOptions,
    pub(crate) stall_rules: StallRules,
    pub(crate) mounts: IndexMap<String, MountRequest>,
    pub(crate) checkpoint_store: Option<String>,
    pub(crate) shared_directories: Vec<String>,
}

impl PoolSharing {
    /// Reads [`POOL_SETTINGS`] and skips the provider's settings.
    pub(crate) fn read(field: &Field<'_>) -> Result<PoolSharing, SpecError> {
        let mut sharing = PoolSharing::default();
        let policy = &mut sharing.policy;
        for (key, value) in field.entries()? {
            match key {
                "provider" => {
                    sharing.provider = match value.name("the name of a provider")?.to_lowercase() {
                        name if name == "local" => PoolProvider::Local,
                        name if name == "static" => PoolProvider::Static,
                        name => PoolProvider::Account(name),
                    }
                }
                "team" => sharing.team = Some(value.name("the name of a team")?),
                "order" => sharing.order = value.parse_choice(&ORDERS, str::to_lowercase)?,
                "backfill" => policy.backfill = value.parse_choice(&BACKFILLS, str::to_lowercase)?,
                "preemption" => policy.preemption = value.parse_choice(&PREEMPTIONS, str::to_lowercase)?,
                "min_run_time" => policy.min_run_time = Millis::seconds(value.duration(0)?),
                "defaults" => sharing.options.rules.defaults = read_defaults(&value)?,
                "limits" => sharing.options.rules.limits = read_limits(&value)?,
                "classes" => read_classes(&value, &mut sharing.options)?,
                "default_class" => sharing.options.default_class = Some(value.name("the name of a class")?),
                "partitions" => sharing.options.partitions = read_partitions(&value)?,
                "default_partition" => {
                    sharing.options.default_partition = Some(value.name("the name of a partition")?)
                }
                "team_rules" => sharing.options.team_rules = read_team_rules(&value)?,
                "headroom" => policy.headroom = value.count(0)?,
                "fallbacks" => policy.fallbacks = parse_pools(&value)?,
                "fallback_after" => sharing.options.fallback_after = Millis::seconds(value.duration(0)?),
                "yield_after" => sharing.options.yield_after = Some(Millis::seconds(value.duration(1)?)),
                "short_first" => sharing.options.short_first = value.boolean()?,
                "defragment" => sharing.options.defragments = value.boolean()?,
                "personal_bookings" => {
                    sharing.options.personal_bookings = Some(read_personal_limits(&value)?)
                }
                "isolate_gpus" => sharing.options.gpus.is_isolated = value.boolean()?,
                "gpu_variable" => sharing.options.gpus.variable = Some(parse_gpu_variable(&value)?),
                "checkpoint_store" => sharing.checkpoint_store = Some(value.text()?),
                "shared_directories" => sharing.shared_directories = parse_absolute_paths(&value)?,
                "slurm" => sharing.options.slurm = read_slurm_options(&value)?,
                "mounts" => sharing.mounts = read_mounts(&value)?,
                "on_stall" => {
                    sharing.stall_rules.no_progress = Some(StallRuleSpec::read_keys(&value)?.for_stalls())
                }
                "on_idle_gpus" => {
                    sharing.stall_rules.idle_gpus = Some(StallRuleSpec::read_keys(&value)?.for_idle_gpus())
                }
                _ => {}
            }
        }
        Ok(sharing)
    }
}

/// Reads the name of the environment variable that lists a run's GPUs.
pub(crate) fn parse_gpu_variable(field: &Field<'_>) -> Result<String, SpecError> {
    // GPU drivers read only these variables. With any other name, the run would see all GPUs of its machine.
    let names = ["CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"];
    Some(field.text()?)
        .filter(|name| names.contains(&name.as_str()))
        .ok_or_else(|| field.invalid("CUDA_VISIBLE_DEVICES, HIP_VISIBLE_DEVICES or ROCR_VISIBLE_DEVICES"))
}

fn read_slurm_options(field: &Field<'_>) -> Result<SlurmPoolOptions, SpecError> {
    let mut options = SlurmPoolOptions::default();
    for (key, value) in field.entries()? {
        match key {
            "cluster_name" => {
                let name = value.text()?;
                tidegate_types::names::check_name("cluster", &name)
                    .map_err(|error| value.contradiction(error.to_string()))?;
                options.cluster_name = Some(name);
            }
            _ => return Err(value.unknown_key(key, &["cluster_name"])),
        }
    }
    Ok(options)
}

fn parse_absolute_paths(field: &Field<'_>) -> Result<Vec<String>, SpecError> {
    let path = |item: &Field<'_>| {
        Some(item.text()?)
            .filter(|path| path.starts_with('/'))
            .ok_or_else(|| item.invalid("an absolute path"))
    };
    field.list()?.iter().map(path).collect()
}

/// Checks the types of the local provider's settings here, where their lines are known. The provider checks their values.
pub(super) fn check_local_types(field: &Field<'_>) -> Result<(), SpecError> {
    for (key, value) in field.entries()? {
        let written = value.node.to_json();
        let (fits, expected) = match key {
            "boot_delay_s" | "boot_failure_rate" | "eviction_notice_s" | "pool_eviction_share" => {
                (written.is_number(), "a number without quotes or unit")
            }
            "boot_failures" | "stock" | "domains" | "seed" => {
                (written.is_u64(), "a whole number from 0, without quotes")
            }
            "conda" | "containers" => (written.is_boolean(), "`true` or `false`, without quotes"),
            "accelerator" => {
                let what = "local nodes cannot name one; write `provider: static`, and let this machine join";
                return Err(value.contradiction(what));
            }
            _ => continue,
        };
        if !fits && !written.is_null() {
            return Err(value.invalid(expected));
        }
    }
    Ok(())
}

/// Reads pool names, with or without an `azureml:` prefix.
fn parse_pools(field: &Field<'_>) -> Result<Vec<String>, SpecError> {
    let name = |field: &Field<'_>| {
        let written = field.name("the name of a pool")?;
        Ok(written.strip_prefix("azureml:").unwrap_or(&written).to_owned())
    };
    field.list()?.iter().map(name).collect()
}

/// The provider that creates the nodes of a pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum PoolProvider {
    #[default]
    Local,
    Static,
    /// A cloud account of the controller's file, by name.
    Account(String),
}
