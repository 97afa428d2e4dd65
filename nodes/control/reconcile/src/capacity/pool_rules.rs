//! Describes the options and stall rules of a pool, as its file has them.

use serde_json::{Map, Value, json};
use tidegate_api::LimitRaise;
use tidegate_scheduler::partition::{AllowedNames, MemberRules, PoolPartition};
use tidegate_scheduler::policy::PoolOptions;
use tidegate_scheduler::run_rules::{RunRules, RunValues};
use tidegate_scheduler::stall::{StallAction, StallRule, StallRules};
use tidegate_spec::compress_host_list;

/// Adds the options to the `tidegate` map of a pool. Clients send that map back when they change another setting, so even
/// those that do not know the options keep them.
pub(crate) fn add_options(mut settings: Value, options: &PoolOptions) -> Value {
    if options.fallback_after.0 > 0 {
        settings["fallback_after"] = (options.fallback_after.0 / 1000).into();
    }
    if let Some(limits) = options.personal_bookings {
        settings["personal_bookings"] = serde_json::json!({"gpus": limits.gpus, "duration": limits.duration.0 / 1000, "ahead": limits.ahead.0 / 1000});
        if let Some(count) = limits.count {
            settings["personal_bookings"]["count"] = count.into();
        }
    }
    if let Some(name) = &options.slurm.cluster_name {
        settings["slurm"]["cluster_name"] = name.as_str().into();
    }
    let stated = [
        ("yield_after", options.yield_after.map(|time| Value::from(time.0 / 1000))),
        ("default_class", options.default_class.as_deref().map(Value::from)),
        ("default_partition", options.default_partition.as_deref().map(Value::from)),
        ("short_first", options.short_first.then_some(true.into())),
        ("defragment", options.defragments.then_some(true.into())),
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
    for (name, access) in &options.class_access {
        if !access.teams.is_empty() {
            settings["classes"][name]["teams"] = access.teams.iter().map(String::as_str).collect();
        }
        // An empty list reserves the class for operators.
        if !access.users.is_empty() || access.teams.is_empty() {
            settings["classes"][name]["users"] = access.users.iter().map(String::as_str).collect();
        }
    }
    for (name, partition) in &options.partitions {
        settings["partitions"][name] = format_partition(partition);
    }
    for (team, rules) in &options.team_rules {
        settings["team_rules"][team] = format_member_rules(&rules.everyone);
        for (user, rules) in &rules.users {
            settings["team_rules"][team]["users"][user] = format_member_rules(rules);
        }
    }
    settings
}

fn format_partition(partition: &PoolPartition) -> Value {
    let mut keys = Value::Object(format_rules(&partition.rules));
    if !partition.machines.is_empty() {
        keys["machines"] = compress_host_list(&Vec::from_iter(partition.machines.iter().cloned())).into();
    }
    if let Some(priority) = partition.priority {
        keys["priority"] = priority.into();
    }
    for (class, limits) in &partition.class_limits {
        keys["class_limits"][class] = format_values(limits);
    }
    add_names(&mut keys, "allow_teams", &partition.allowed_teams);
    add_names(&mut keys, "allow_users", &partition.allowed_users);
    add_names(&mut keys, "allow_classes", &partition.allowed_classes);
    keys
}

fn format_member_rules(rules: &MemberRules) -> Value {
    let mut keys = Value::Object(Map::new());
    if let Some(class) = &rules.default_class {
        keys["default_class"] = class.as_str().into();
    }
    add_names(&mut keys, "allow_classes", &rules.allowed_classes);
    add_names(&mut keys, "allow_partitions", &rules.allowed_partitions);
    if rules.limits != RunValues::default() {
        keys["limits"] = format_values(&rules.limits);
    }
    keys
}

fn add_names(keys: &mut Value, key: &str, names: &AllowedNames) {
    if let Some(names) = names {
        keys[key] = names.iter().map(String::as_str).collect();
    }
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
        ("memory_per_gpu", values.memory_mib_per_gpu.map(|mib| LimitRaise::format_memory(mib).into())),
        ("on_idle_gpus", values.on_idle_gpus.map(format_stall_rule)),
        ("memory_per_cpu", values.memory_mib_per_cpu.map(|mib| LimitRaise::format_memory(mib).into())),
        ("gpus", values.gpus.map(Value::from)),
        ("nodes", values.nodes.map(Value::from)),
        ("grace_period", values.grace.map(|time| Value::from(time.0 / 1000))),
        ("on_preemption", values.on_preemption.map(|action| action.name().into())),
    ];
    all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Adds the rules to the `tidegate` map of a pool. Clients send that map back when they change another setting, so even
/// those that do not know the rules keep them.
pub(crate) fn add_stall_rules(mut settings: Value, rules: StallRules) -> Value {
    for (key, rule) in [("on_stall", rules.no_progress), ("on_idle_gpus", rules.idle_gpus)] {
        if let Some(rule) = rule {
            settings[key] = format_stall_rule(rule);
        }
    }
    settings
}

/// Formats `rule` as it is written in a pool file.
pub(crate) fn format_stall_rule(rule: StallRule) -> Value {
    let mut keys = json!({"after": rule.after.0 / 1000, "action": rule.action});
    if rule.action == StallAction::Restart {
        keys["max_restarts"] = rule.max_restarts.into();
    }
    keys
}
