//! `tidegate pool` creates, changes, lists, drains and deletes pools.

use super::cost::{dollars, format_spending};
use crate::cluster::status::nodes;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tidegate_api::{DrainReason, PoolView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note, try_deleting};
use tidegate_console::table::{mib, pairs, span, table};
use tidegate_console::warnings::ClusterNames;
use tidegate_spec::changes::JobChangeError;
use tidegate_spec::{Converted, Document, PoolSpec, find_unsupported_in_pool, read_file};
use tidegate_types::action::{in_workspace, quoted_path};
use tidegate_types::ids::THIS_MACHINE;

#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// Create or update a pool
    Apply(PoolApplyArgs),
    /// List all pools
    List,
    /// Show the details of a pool
    Show(PoolShowArgs),
    /// Stop starting new runs in a pool, but keep its nodes
    Drain(PoolDrainArgs),
    /// Let runs start in a drained pool again
    Resume(PoolShowArgs),
    /// Delete pools, and release their nodes
    Delete(PoolDeleteArgs),
}

impl PoolCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            PoolCommand::Apply(apply) => apply.run(format, client),
            PoolCommand::List => list(format, client),
            PoolCommand::Show(show) => show.run(format, client),
            PoolCommand::Drain(drain) => drain.run(format, client),
            PoolCommand::Resume(pool) => pool.resume(format, client),
            PoolCommand::Delete(delete) => delete.run(format, client),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct PoolApplyArgs {
    /// Pool file; without a file, `--name` selects an existing pool to change
    #[arg(required_unless_present_any = ["file_option", "name"])]
    file: Option<PathBuf>,
    /// Same as FILE, as in the `az` command line
    #[arg(
        short = 'f',
        long = "file",
        hide = true,
        value_name = "FILE",
        conflicts_with = "file",
        id = "file_option"
    )]
    file_option: Option<PathBuf>,
    /// Name of the pool; overrides the name in the file
    #[arg(short, long)]
    name: Option<String>,
    /// Set a key of the pool, such as `max_instances=8`; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PoolShowArgs {
    /// Name of the pool
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct PoolDrainArgs {
    /// Name of the pool
    name: String,
    /// Reason for the drain; lists and `tidegate run explain` show it
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct PoolDeleteArgs {
    /// Names of the pools
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Cancel the runs of the pools; without this, a pool with runs is not deleted
    #[arg(long)]
    force: bool,
}

impl PoolApplyArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut pool = match (self.file.as_ref().or(self.file_option.as_ref()), &self.name) {
            (Some(file), _) => from_file(file)?,
            (None, Some(name)) => to_pool_spec(&client.pool(name)?)?,
            (None, None) => {
                return Err(CliError::Usage(
                    "give a pool file, or the name of an existing pool with --name".to_owned(),
                ));
            }
        };
        if !self.set.is_empty() {
            pool = with_changes(&pool, &self.set)?;
        }
        check(&mut pool)?;
        if let Some(name) = &self.name {
            pool.name = name.clone();
        }
        let body: Value = serde_json::to_value(&pool).map_err(anyhow::Error::from)?;
        if let Some(file) = self.file.as_ref().or(self.file_option.as_ref()) {
            tidegate_console::batch_ai::store_needs(file, &[], client, false)?;
        }
        let view = client.apply_pool(&pool.name, &body)?;
        format.print(&view, pool_table)?;
        print_warnings(&view);
        ClusterNames::warn(client, |names| names.about_pool(&view));
        Ok(())
    }
}

/// Prints what the server has noticed about a pool that was just applied.
pub(crate) fn print_warnings(pool: &PoolView) {
    for warning in pool.rental.iter().flat_map(|rental| &rental.warnings).chain(&pool.warnings) {
        note(format_args!("warning: pool {}: {warning}", pool.name));
    }
}

pub(crate) fn from_file(file: &Path) -> Result<PoolSpec, CliError> {
    tidegate_console::warnings::report_notes(Converted::from_file(file)?)?;
    let shown = file.display();
    let argument = quoted_path(file);
    Err(CliError::Usage(match read_file(file)? {
        Document::Pool(pool) => return Ok(*pool),
        Document::Component(_) => {
            format!("{shown} is a component; register it with `tidegate component apply {argument}`")
        }
        Document::Command(_) | Document::Pipeline(_) => {
            format!("{shown} is a job, not a pool; submit it with `tidegate submit {argument}`")
        }
    }))
}

/// Refuses what is not supported, and warns of keys without effect.
pub(crate) fn check(pool: &mut PoolSpec) -> Result<(), CliError> {
    let wrong = find_unsupported_in_pool(pool);
    if !wrong.is_empty() {
        return Err(CliError::Spec(wrong));
    }
    tidegate_spec::find_ignored_in_pool(pool).iter().for_each(|key| note(format_args!("warning: {key}")));
    // Drop the SSH settings, so that their password is not sent to the server, which does not need it.
    pool.ssh_settings = None;
    Ok(())
}

/// Returns `true` if the pool's nodes are machines that joined.
fn has_machines(pool: &PoolView) -> bool {
    pool.provider == "static"
}

/// Converts an existing pool back to a pool file.
pub fn to_pool_spec(pool: &PoolView) -> Result<PoolSpec, CliError> {
    PoolSpec::from_json(&pool.file()).map_err(|error| CliError::Spec(vec![error]))
}

/// Returns `pool` with the `--set` `changes` applied.
fn with_changes(pool: &PoolSpec, changes: &[String]) -> Result<PoolSpec, CliError> {
    pool.with_changes(changes).map_err(|error| match error {
        JobChangeError::Job(error) => CliError::Usage(format!("--set {}: {error}", changes.join(" --set "))),
        error => CliError::Usage(format!("--set {error}")),
    })
}

impl PoolShowArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let view = client.pool(&self.name)?;
        format.print(&view, pool_table)
    }

    fn resume(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let pool = client.resume_pool(&self.name)?;
        note(format_args!("runs may start in pool {} again", pool.name));
        format.print(&pool, |_| String::new())
    }
}

impl PoolDrainArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let why = DrainReason { reason: self.reason.clone() };
        let pool = client.drain_pool(&self.name, &why)?;
        let name = &pool.name;
        let workspace = client.workspace_option();
        note(format_args!(
            "no run starts in pool {name} until `tidegate pool resume {name}{workspace}`; its runs end by themselves"
        ));
        format.print(&pool, |_| String::new())
    }
}

impl PoolDeleteArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let (deleted, result) = try_deleting(&self.names, Some(client), |name| {
            let machine = client.pool(name).ok().filter(|pool| pool.size == THIS_MACHINE);
            client.delete_pool(name, self.force)?;
            note(format_args!("pool {name} will be deleted when its nodes are released"));
            if let Some(pool) = machine {
                note(format_args!(
                    "it is the server's own machine; to get it back, save this line as pool.yml and run `tidegate pool apply pool.yml`:\n\
                     {{type: amlcompute, name: {}, size: {THIS_MACHINE}, max_instances: 1}}",
                    pool.name
                ));
            }
            Ok(name)
        });
        format.print(&json!({"deleted": deleted}), |_| String::new())?;
        result
    }
}

/// Prints a note if `pool` does not exist, to explain an empty result of `--pool`. That is no error, since the runs of
/// a deleted pool can still be listed.
pub(crate) fn note_if_unknown(pool: Option<&str>, client: &Client) -> Result<(), CliError> {
    if let Some(pool) = pool
        && client.pools()?.items.iter().all(|known| known.name != pool)
    {
        note(format_args!(
            "there is no pool {pool}; `tidegate pool list{}` shows them",
            client.workspace_option()
        ));
    }
    Ok(())
}

pub(crate) fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let page = client.pools()?;
    format.print(&page, |page| {
        let headings = ["NAME", "SIZE", "TIER", "LOCATION", "NODES", "MIN", "MAX", "OPEN RUNS", "QUEUED"];
        table(headings, page.items.iter().map(row))
    })
}

fn row(pool: &PoolView) -> [String; 9] {
    let name = match (pool.deleting, &pool.drained) {
        (true, _) => format!("{} (being deleted)", pool.name),
        (false, Some(_)) => format!("{} (drained)", pool.name),
        (false, None) => pool.name.clone(),
    };
    // A pool of joined machines has no node limits to show.
    let limit = |count: u32| if has_machines(pool) { "-".to_owned() } else { count.to_string() };
    [
        name,
        if pool.machine_sizes.is_some() { "any".to_owned() } else { pool.size.clone() },
        pool.tier.clone(),
        pool.location.clone(),
        nodes(&pool.nodes),
        limit(pool.min_instances),
        limit(pool.max_instances),
        pool.open_runs.to_string(),
        pool.queued_elements.to_string(),
    ]
}

/// Formats the resources that a node offers.
pub(super) fn offer(vcpu: u32, memory_mib: u64, gpus: f64) -> String {
    let gpus = if gpus > 0.0 { format!(", {gpus} GPU") } else { String::new() };
    format!("{vcpu} vCPU, {}{gpus}", mib(memory_mib))
}

/// Formats what the nodes of `pool` offer, with a line for each size if its machines are unequal.
fn sizes(pool: &PoolView) -> String {
    let Some(sizes) = &pool.machine_sizes else {
        return format!("{} ({})", pool.size, offer(pool.vcpu, pool.memory_mib, pool.gpus));
    };
    let lines = sizes
        .iter()
        .map(|size| format!("\n{} with {}", size.count, offer(size.vcpu, size.memory_mib, size.gpus)));
    lines.fold("each machine is one node with what it has".to_owned(), |text, line| text + &line)
}

fn pool_table(pool: &PoolView) -> String {
    let rental = pool.rental.as_ref();
    let of_vms = |text: String| (!has_machines(pool)).then_some(text);
    let image_failure = rental.and_then(|rental| rental.image_failure.as_ref());
    pairs([
        ("name", Some(pool.name.clone())),
        ("workspace", Some(pool.workspace.clone())),
        ("provider", has_machines(pool).then(|| "static: the nodes are machines that joined".to_owned())),
        ("provider", rental.map(|_| pool.provider.clone())),
        ("size", Some(sizes(pool))),
        ("accelerator", pool.tidegate.get("accelerator").map(ToString::to_string)),
        ("family", of_vms(pool.family.clone())),
        ("tier", of_vms(pool.tier.clone())),
        ("image", rental.map(|rental| rental.image.clone())),
        (
            "tags",
            rental.filter(|rental| !rental.tags.is_empty()).map(|rental| json!(rental.tags).to_string()),
        ),
        ("new image", image_failure.map(|why| format!("not used: {why}"))),
        ("price", rental.map(|rental| format_vm_price(rental.hourly_price))),
        (
            "spending",
            rental
                .map(|rental| format_spending(&rental.spending))
                .map(|[hour, month]| format!("{hour} an hour, {month} this month")),
        ),
        ("team", pool.team.clone()),
        ("order", Some(pool.order.clone())),
        ("backfill", Some(pool.backfill.clone())),
        ("preemption", Some(preemption(pool))),
        ("yield after", pool.tidegate["yield_after"].as_f64().map(span)),
        ("short first", pool.tidegate["short_first"].as_bool().map(on_or_off)),
        ("defragment", pool.tidegate["defragment"].as_bool().map(on_or_off)),
        ("isolate GPUs", pool.tidegate["isolate_gpus"].as_bool().map(on_or_off)),
        ("GPU variable", pool.tidegate["gpu_variable"].as_str().map(str::to_owned)),
        ("defaults", format_run_values(&pool.tidegate["defaults"])),
        ("limits", format_run_values(&pool.tidegate["limits"])),
        ("classes", format_classes(&pool.tidegate["classes"])),
        ("default class", pool.tidegate["default_class"].as_str().map(str::to_owned)),
        ("partitions", format_classes(&pool.tidegate["partitions"])),
        ("default partition", pool.tidegate["default_partition"].as_str().map(str::to_owned)),
        ("team rules", format_classes(&pool.tidegate["team_rules"])),
        ("Slurm cluster", pool.tidegate["slurm"]["cluster_name"].as_str().map(str::to_owned)),
        ("headroom", (pool.headroom > 0).then(|| format!("{} more than in use", pool.headroom))),
        ("fallbacks", Some(pool.fallbacks.join(", "))),
        ("fall back after", pool.tidegate["fallback_after"].as_f64().map(span)),
        ("on stall", stall_rule(&pool.tidegate["on_stall"])),
        ("idle GPUs", stall_rule(&pool.tidegate["on_idle_gpus"])),
        ("fast network", pool.tidegate["fast_network"].as_bool().map(on_or_off)),
        ("conda", pool.tidegate["conda"].as_bool().map(on_or_off)),
        ("containers", pool.tidegate["containers"].as_bool().map(on_or_off)),
        ("location", of_vms(pool.location.clone()).filter(|_| rental.is_none())),
        ("instances", of_vms(format!("{} to {}", pool.min_instances, pool.max_instances))),
        ("scale-down", of_vms(format!("after {} idle", span(pool.idle_time_before_scale_down)))),
        ("nodes", Some(nodes(&pool.nodes))),
        ("runs", Some(format!("{} open, {} elements queued", pool.open_runs, pool.queued_elements))),
        ("boot time", pool.boot_seconds.map(span)),
        ("boot failed", format_boot_failure(pool)),
        ("evictions", (pool.evictions > 0).then(|| format!("{} nodes", pool.evictions))),
        ("drained", pool.drained.as_ref().map(|why| describe_drain(pool, why))),
        ("deleting", pool.deleting.then(|| "yes, when its nodes are released".to_owned())),
    ])
}

fn format_vm_price(hourly: Option<f64>) -> String {
    hourly.map_or("unknown".into(), |price| dollars(price) + " an hour a VM")
}

fn format_boot_failure(pool: &PoolView) -> Option<String> {
    pool.last_failure.as_ref().map(|error| match pool.boot_failures {
        1 => error.clone(),
        failures => format!("{failures} times in a row: {error}"),
    })
}

fn on_or_off(is_on: bool) -> String {
    if is_on { "on" } else { "off" }.to_owned()
}

/// Formats the reason why `pool` is drained, with the command that ends the drain.
fn describe_drain(pool: &PoolView, why: &str) -> String {
    let why = if why.is_empty() { "yes" } else { why };
    let resume = format!("`tidegate pool resume {}`", pool.name);
    format!("{why}; {} lets runs start there again", in_workspace(&resume, &pool.workspace))
}

/// Formats the defaults or the limits of a pool or a class, if there are any.
fn format_run_values(values: &Value) -> Option<String> {
    let format_value = |(key, value): (&String, &Value)| {
        let text = match key.as_str() {
            "time" | "grace_period" => value.as_f64().map(span),
            "on_idle_gpus" => stall_rule(value),
            _ => value.as_str().map(str::to_owned),
        };
        format!("{key} {}", text.unwrap_or_else(|| value.to_string()))
    };
    Some(values.as_object()?.iter().map(format_value).collect::<Vec<_>>().join(", "))
}

/// Formats the classes of a pool, one on each line.
fn format_classes(classes: &Value) -> Option<String> {
    let format_class = |(name, rules): (&String, &Value)| {
        let parts = ["defaults", "limits"].into_iter();
        let parts = parts.filter_map(|key| Some(format!("; {key}: {}", format_run_values(&rules[key])?)));
        let plain = ["machines", "priority", "default_class"].into_iter().filter_map(|key| {
            let value = rules.get(key)?;
            Some(format!("; {key}: {}", value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        });
        let exceptions = ["class_limits", "users"].into_iter().filter_map(|key| {
            let names = Vec::from_iter(rules[key].as_object()?.keys().map(String::as_str));
            Some(format!("; exceptions for {}", names.join(", ")))
        });
        let lists = ["teams", "users", "allow_teams", "allow_users", "allow_classes", "allow_partitions"];
        let access = lists.into_iter().filter_map(|key| {
            let names = Vec::from_iter(rules[key].as_array()?.iter().filter_map(Value::as_str));
            Some(format!("; {key}: {}", if names.is_empty() { "none".to_owned() } else { names.join(", ") }))
        });
        format!("{name}{}", plain.chain(parts).chain(access).chain(exceptions).collect::<String>())
    };
    Some(classes.as_object()?.iter().map(format_class).collect::<Vec<_>>().join("\n"))
}

/// Formats a pool's rule for stalls or idle GPUs. Returns `None` if the pool does not have the rule.
fn stall_rule(rule: &Value) -> Option<String> {
    let limit =
        rule["max_restarts"].as_u64().map(|max| format!(" (max_restarts: {max})")).unwrap_or_default();
    Some(format!("{} after {}{limit}", rule["action"].as_str()?, span(rule["after"].as_f64()?)))
}

/// Formats the pool's preemption policy, with the run time after which runs can be preempted.
fn preemption(pool: &PoolView) -> String {
    match pool.min_run_time {
        0.0 => pool.preemption.clone(),
        _ if pool.preemption == "none" => pool.preemption.clone(),
        time => format!("{}, after {} of run time", pool.preemption, span(time)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_details_are_rendered() {
        let pool = json!({
            "name": "small", "workspace": "default", "location": "eastus", "size": "Standard_DS3_v2",
            "family": "standardDSv2Family", "tier": "dedicated", "team": "nlp", "order": "fair", "vcpu": 4, "memory_mib": 14336, "gpus": 0.0,
            "min_instances": 0, "max_instances": 4, "idle_time_before_scale_down": 120.0,
            "nodes": {"coming": 1, "idle": 0, "running": 2, "unusable": 0, "leaving": 0}, "open_runs": 3,
            "backfill": "easy", "preemption": "bands", "min_run_time": 300.0, "headroom": 1, "fallbacks": ["big", "other"],
            "evictions": 12, "boot_seconds": 42.0, "queued_elements": 8, "deleting": false, "boot_failures": 2, "last_failure": "no room",
        });
        let pool: PoolView = serde_json::from_value(pool).unwrap();
        let headings = ["NAME", "SIZE", "TIER", "LOCATION", "NODES", "MIN", "MAX", "OPEN RUNS", "QUEUED"];
        let list = table(headings, [row(&pool)]);
        insta::assert_snapshot!(format!("{list}\n\n{}", pool_table(&pool)));
        let file = to_pool_spec(&pool).expect("a file that says the same");
        assert_eq!((file.size(), file.team(), file.max_instances()), ("Standard_DS3_v2", Some("nlp"), 4));
        assert_eq!((file.policy().min_run_time.0, file.policy().fallbacks.len()), (300_000, 2));
    }

    #[test]
    fn static_pool_stays_static_after_a_change() {
        let pool = json!({
            "name": "lab", "workspace": "default", "provider": "static", "location": "machines", "size": "lab",
            "family": "lab", "tier": "dedicated", "order": "fair", "vcpu": 8, "memory_mib": 32768, "gpus": 1.0,
            "min_instances": 6, "max_instances": 6, "idle_time_before_scale_down": 120.0, "open_runs": 0,
            "nodes": {"coming": 0, "idle": 4, "running": 1, "unusable": 1, "leaving": 0}, "backfill": "easy",
            "preemption": "none", "queued_elements": 0, "deleting": false, "boot_failures": 0,
            "tidegate": {"provider": "static", "setup": "apt-get install -y git"},
        });
        let pool: PoolView = serde_json::from_value(pool).unwrap();
        let file =
            with_changes(&to_pool_spec(&pool).unwrap(), &["tidegate.preemption=bands".to_owned()]).unwrap();
        assert!(find_unsupported_in_pool(&file).is_empty());
        let setup = file.machines().and_then(|machines| machines.setup.as_deref());
        assert_eq!(setup, Some("apt-get install -y git"));
        insta::assert_snapshot!(pool_table(&pool), @r"
        name        lab
        workspace   default
        provider    static: the nodes are machines that joined
        size        lab (8 vCPU, 32 GiB, 1 GPU)
        order       fair
        backfill    easy
        preemption  none
        nodes       1 running, 4 idle, 1 unusable
        runs        0 open, 0 elements queued
        ");
    }
}
