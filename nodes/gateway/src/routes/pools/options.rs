//! A pool's options. The core sets them with a separate command from the pool's other settings.

use super::stall_rules::format_rule;
use crate::app::App;
use crate::problem::ApiResult;
use crate::routes::runs::defaults::format_memory;
use serde_json::{Map, Value};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::policy::PoolOptions;
use tidegate_scheduler::run_rules::{RunRules, RunValues};
use tidegate_scheduler::{Refusal, version};
use tidegate_spec::PoolSpec;

/// Returns the command that sets the options in `spec` on the pool, or `None` if the pool already has them.
pub(super) async fn change(
    app: &App,
    workspace: String,
    spec: &PoolSpec,
) -> ApiResult<Option<ClientCommand>> {
    spec.options().check(&spec.name)?;
    let state = app.read(|core| core.state().fork()).await?;
    let known = state.workspace(&workspace).and_then(|workspace| state.find_pool(workspace, &spec.name));
    if *spec.options() == known.map(|(id, _)| state.pool_options(id)).unwrap_or_default() {
        return Ok(None);
    }
    // Check the version up front, because the core would refuse this command only after the other settings had been
    // applied.
    if state.version() < version::POOL_OPTIONS {
        return Err(Refusal::NotUpgraded.into());
    }
    let options = Box::new(spec.options().clone());
    Ok(Some(ClientCommand::SetPoolOptions { workspace, pool: spec.name.clone(), options }))
}

/// Adds the options to the `tidegate` map of a pool. Clients send that map back when they change another setting, so even
/// those that do not know the options keep them.
pub(super) fn add_to_settings(mut settings: Value, options: &PoolOptions) -> Value {
    if options.fallback_after.0 > 0 {
        settings["fallback_after"] = (options.fallback_after.0 / 1000).into();
    }
    let stated = [
        ("yield_after", options.yield_after.map(|time| Value::from(time.0 / 1000))),
        ("defragment", options.defragments.then_some(true.into())),
        ("foreign_gpus", options.gpus.excludes_foreign.then(|| "exclude".into())),
        ("isolate_gpus", options.gpus.is_isolated.then_some(true.into())),
        ("gpu_variable", options.gpus.variable.as_deref().map(Value::from)),
    ];
    for (key, value) in stated.into_iter().filter_map(|(key, value)| Some((key, value?))) {
        settings[key] = value;
    }
    for (key, values) in format_rules(&options.rules) {
        settings[key] = values;
    }
    for (name, rules) in &options.classes {
        settings["classes"][name] = format_rules(rules).into();
    }
    settings
}

/// Returns the keys `defaults` and `limits` as a pool file has them, without empty ones.
fn format_rules(rules: &RunRules) -> Map<String, Value> {
    let all = [("defaults", rules.defaults), ("limits", rules.limits)].into_iter();
    let given = all.filter(|(_, values)| *values != RunValues::default());
    given.map(|(key, values)| (key.to_owned(), format_values(&values))).collect()
}

fn format_values(values: &RunValues) -> Value {
    let all = [
        ("time", values.time.map(|time| Value::from(time.0 / 1000))),
        ("priority", values.priority.map(Value::from)),
        ("preemptible", values.preemptible.map(Value::from)),
        ("cpus_per_gpu", values.cpus_per_gpu.map(Value::from)),
        ("memory_per_gpu", values.memory_mib_per_gpu.map(|mib| format_memory(mib).into())),
        ("on_idle_gpus", values.on_idle_gpus.map(format_rule)),
    ];
    all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}
