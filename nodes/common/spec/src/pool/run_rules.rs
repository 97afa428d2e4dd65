//! The keys `defaults`, `limits` and `classes` of a pool, which apply to the runs that are submitted to it.

use std::collections::BTreeSet;

use tidegate_types::policy::PoolOptions;
use tidegate_types::run_rules::{PreemptionAction, RunRules, RunValues};
use tidegate_types::time::Millis;

use crate::diagnostics::error::SpecError;
use crate::job::{StallRuleSpec, parse_memory, parse_priority, parse_vcpu};
use crate::keys::DeclaredKeys;
use crate::reader::fields::{Field, MapSchema};
use crate::reader::tree::Value;

const LIMITS: MapSchema = MapSchema {
    known: &[
        "time",
        "priority",
        "preemptible",
        "cpus_per_gpu",
        "memory_per_gpu",
        "on_idle_gpus",
        "memory_per_cpu",
        "gpus",
        "nodes",
        "grace_period",
    ],
    read_only: &[],
};
const DEFAULTS: MapSchema = MapSchema {
    known: &[
        "time",
        "priority",
        "preemptible",
        "cpus_per_gpu",
        "memory_per_gpu",
        "on_idle_gpus",
        "memory_per_cpu",
        "grace_period",
        "on_preemption",
    ],
    read_only: &[],
};
const CLASS: MapSchema = MapSchema { known: &["defaults", "limits", "teams", "users"], read_only: &[] };

pub(super) fn read_defaults(field: &Field<'_>) -> Result<RunValues, SpecError> {
    let (mut defaults, fields) = (read_values(field, &DEFAULTS)?, field.read_map(&DEFAULTS)?);
    let actions = [PreemptionAction::Requeue, PreemptionAction::Fail].map(|action| (action.name(), action));
    defaults.on_preemption =
        fields.read("on_preemption", |field| field.parse_choice(&actions, str::to_lowercase))?;
    Ok(defaults)
}

pub(super) fn read_limits(field: &Field<'_>) -> Result<RunValues, SpecError> {
    let (mut limits, fields) = (read_values(field, &LIMITS)?, field.read_map(&LIMITS)?);
    limits.gpus = fields.read("gpus", |field| field.count(0))?;
    limits.nodes = fields.read("nodes", |field| field.count(1))?;
    Ok(limits)
}

/// Reads the keys that `defaults` and `limits` have in common.
fn read_values(field: &Field<'_>, schema: &'static MapSchema) -> Result<RunValues, SpecError> {
    let fields = field.read_map(schema)?;
    let mut values = RunValues::default();
    values.time = fields.read("time", |field| field.duration(1))?.map(Millis::seconds);
    values.priority = fields.read("priority", parse_priority)?;
    values.preemptible = fields.read("preemptible", Field::boolean)?;
    values.cpus_per_gpu = fields.read("cpus_per_gpu", parse_vcpu)?;
    values.memory_mib_per_gpu = fields.read("memory_per_gpu", parse_memory)?.map(|size| size.mib());
    values.memory_mib_per_cpu = fields.read("memory_per_cpu", parse_memory)?.map(|size| size.mib());
    values.grace = fields.read("grace_period", |field| field.duration(0))?.map(Millis::seconds);
    values.on_idle_gpus =
        fields.read("on_idle_gpus", StallRuleSpec::read_keys)?.map(StallRuleSpec::for_idle_gpus);
    Ok(values)
}

/// Reads the map `classes`. A class may be empty, because a quota can still distinguish its runs from others.
pub(super) fn read_classes(field: &Field<'_>, options: &mut PoolOptions) -> Result<(), SpecError> {
    for (name, field) in field.entries()? {
        let mut rules = RunRules::default();
        if field.node.value != Value::Null {
            let fields = field.read_map(&CLASS)?;
            rules.defaults = fields.read("defaults", read_defaults)?.unwrap_or_default();
            rules.limits = fields.read("limits", read_limits)?.unwrap_or_default();
            let (teams, users) = (fields.read("teams", read_names)?, fields.read("users", read_names)?);
            if teams.is_some() || users.is_some() {
                let access = options.class_access.entry(name.to_owned()).or_default();
                (access.teams, access.users) = (teams.unwrap_or_default(), users.unwrap_or_default());
            }
        }
        options.classes.insert(name.to_owned(), rules);
    }
    Ok(())
}

pub(super) fn read_names(field: &Field<'_>) -> Result<BTreeSet<String>, SpecError> {
    field.list()?.iter().map(Field::text).collect()
}
