//! The keys `defaults`, `limits` and `classes` of a pool, which apply to the runs that are submitted to it.

use std::collections::BTreeMap;

use tidegate_types::run_rules::{RunRules, RunValues};
use tidegate_types::time::Millis;

use crate::diagnostics::error::SpecError;
use crate::job::{StallRuleSpec, parse_memory, parse_priority, parse_vcpu};
use crate::keys::DeclaredKeys;
use crate::reader::fields::{Field, MapSchema};
use crate::reader::tree::Value;

const VALUES: MapSchema = MapSchema {
    known: &["time", "priority", "preemptible", "cpus_per_gpu", "memory_per_gpu", "on_idle_gpus"],
    read_only: &[],
};
const CLASS: MapSchema = MapSchema { known: &["defaults", "limits"], read_only: &[] };

/// Reads a map `defaults` or `limits`.
pub(super) fn read_values(field: &Field<'_>) -> Result<RunValues, SpecError> {
    let fields = field.read_map(&VALUES)?;
    let mut values = RunValues::default();
    values.time = fields.read("time", |field| field.duration(1))?.map(Millis::seconds);
    values.priority = fields.read("priority", parse_priority)?;
    values.preemptible = fields.read("preemptible", Field::boolean)?;
    values.cpus_per_gpu = fields.read("cpus_per_gpu", parse_vcpu)?;
    values.memory_mib_per_gpu = fields.read("memory_per_gpu", parse_memory)?.map(|size| size.mib());
    values.on_idle_gpus =
        fields.read("on_idle_gpus", StallRuleSpec::read_keys)?.map(StallRuleSpec::for_idle_gpus);
    Ok(values)
}

/// Reads the map `classes`. A class may be empty, because a quota can still distinguish its runs from others.
pub(super) fn read_classes(field: &Field<'_>) -> Result<BTreeMap<String, RunRules>, SpecError> {
    let read_class = |(name, field): (&str, Field<'_>)| {
        let mut rules = RunRules::default();
        if field.node.value != Value::Null {
            let fields = field.read_map(&CLASS)?;
            rules.defaults = fields.read("defaults", read_values)?.unwrap_or_default();
            rules.limits = fields.read("limits", read_values)?.unwrap_or_default();
        }
        Ok((name.to_owned(), rules))
    };
    field.entries()?.into_iter().map(read_class).collect()
}
