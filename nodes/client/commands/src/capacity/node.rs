//! `tidegate node` lists, shows and drains nodes.

use super::booking::MaintenanceOptions;
use clap::{Args, Subcommand};
use std::collections::BTreeMap;
use std::time::Duration;
use tidegate_api::{GpuState, NodeDrain, NodeState, NodeView, QuarantineView};
use tidegate_client::{Client, NodeSelection};
use tidegate_console::array_index::name_by_indices;
use tidegate_console::duration::parse_limit_arg;
use tidegate_console::error::CliError;
use tidegate_console::local_time::format_window;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{labels, mib, pairs, span, table_without_empty};
use tidegate_console::use_text::{UNKNOWN, node_cells, node_lines};

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes
    List(NodeListArgs),
    /// Show the details of a node
    Show(NodeShowArgs),
    /// Stop starting new runs on a node, but keep the node
    Drain(NodeDrainArgs),
    /// Let runs start on a drained node or GPU again
    Resume(NodeResumeArgs),
    /// Remove a machine and its nodes from the cluster immediately
    Revoke(NodeRevokeArgs),
    /// Stop waiting for a cloud to confirm that a VM is deleted
    Forget(NodeForgetArgs),
}

impl NodeCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            NodeCommand::List(list) => list.run(format, client),
            NodeCommand::Show(show) => show.run(format, client),
            NodeCommand::Drain(drain) => drain.run(format, client),
            NodeCommand::Resume(resume) => resume.run(format, client),
            NodeCommand::Revoke(node) => node.run(format, client),
            NodeCommand::Forget(node) => node.run(format, client),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct NodeListArgs {
    /// Only list nodes of this pool
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Maximum number of nodes to list
    #[arg(long, value_name = "N", default_value_t = 1000)]
    limit: usize,
    /// Continue from the `next_cursor` of the previous page
    #[arg(long)]
    cursor: Option<String>,
}

impl NodeListArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let pool = self.pool.clone();
        let cursor = self.cursor.clone();
        let mut page =
            client.nodes(NodeSelection { pool, machine: None, limit: Some(self.limit), cursor })?;
        if page.items.is_empty() {
            super::pool::note_if_unknown(self.pool.as_deref(), client)?;
        }
        tidegate_console::paging::note_next_page(&page.next_cursor);
        label_elements(format, client, &mut page.items)?;
        format.print(&page, |page| list(&page.items))
    }
}

#[derive(Debug, Args)]
pub(crate) struct NodeShowArgs {
    /// Name of the node, such as n7, or of a machine that joined
    name: String,
}

impl NodeShowArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut node = client.node(&self.name)?;
        if node.name == self.name {
            label_elements(format, client, std::slice::from_mut(&mut node))?;
            return format.print(&node, page);
        }
        let mut all =
            client.nodes(NodeSelection { machine: Some(self.name.clone()), ..NodeSelection::default() })?;
        label_elements(format, client, &mut all.items)?;
        format.print(&all, |all| all.items.iter().map(page).collect::<Vec<_>>().join("\n\n"))
    }
}

#[derive(Debug, Args)]
pub(crate) struct NodeResumeArgs {
    /// Name of the node, such as n7, or of a machine that joined
    name: String,
    /// Resume only this GPU, numbered as in `tidegate gpu list`
    #[arg(long, value_name = "N")]
    gpu: Option<u8>,
}

impl NodeResumeArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if let Some(device) = self.gpu {
            return super::gpu::resume(format, client, &self.name, device);
        }
        let node = client.resume_node(&self.name)?;
        let named = describe_target(&node, &self.name);
        match &node.reason {
            Some(why) if node.state == NodeState::Unusable => {
                note(format_args!("{named} is not drained any more, but no run can start there yet: {why}"));
            }
            _ => note(format_args!("runs may start on {named} again")),
        }
        if let Some(next) = &node.maintenance {
            let cancel = format!("tidegate booking delete {}{}", next.booking, client.workspace_option());
            note(format_args!(
                "maintenance remains scheduled from {}; `{cancel}` cancels it",
                format_window(&next.window)
            ));
        }
        for issue in node.gpu_issues.iter().filter(|issue| issue.state == GpuState::Drained) {
            note(format_args!(
                "GPU {0} stays drained until `tidegate node resume {1} --gpu {0}`",
                issue.device, node.name
            ));
        }
        format.print(&node, |_| String::new())
    }
}

/// Names the array elements on `nodes` by the indices that `--element` takes, if the output is a table. JSON and YAML
/// keep the numbers of the API.
fn label_elements(format: OutputFormat, client: &Client, nodes: &mut [NodeView]) -> Result<(), CliError> {
    if format == OutputFormat::Table {
        name_by_indices(client, nodes)?;
    }
    Ok(())
}

/// Returns how a message refers to the `typed` name: as a node, or as a machine with all its nodes.
fn describe_target(node: &NodeView, typed: &str) -> String {
    let kind = if node.name == typed { "node" } else { "machine" };
    format!("{kind} {typed}")
}

#[derive(Debug, Args)]
pub(crate) struct NodeDrainArgs {
    /// Name of the node, such as n7, or of a machine that joined
    name: String,
    /// Reason for the drain; lists and `tidegate run explain` show it
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Time for active runs to finish, such as `30m`; after that they are evicted and requeued without using up a retry
    #[arg(long, value_name = "TIME", value_parser = parse_limit_arg)]
    deadline: Option<Duration>,
    #[command(flatten)]
    maintenance: MaintenanceOptions,
    /// Drain only this GPU, numbered as in `tidegate gpu list`; a run using it continues
    #[arg(long, value_name = "N", conflicts_with_all = ["deadline", "scheduled"])]
    gpu: Option<u8>,
}

impl NodeDrainArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if let Some(device) = self.gpu {
            return super::gpu::drain(format, client, &self.name, device, &self.reason);
        }
        if self.maintenance.is_given() {
            return self.maintenance.schedule(format, client, &self.name, &self.reason);
        }
        let deadline_s = self.deadline.map(|time| time.as_secs());
        let why = NodeDrain { reason: self.reason.clone(), deadline_s };
        let node = client.drain_node_within(&self.name, &why)?;
        let name = &self.name;
        let named = describe_target(&node, &self.name);
        let runs = match deadline_s {
            Some(seconds) => {
                format!("; runs that are there in {} are stopped and queued again", span(seconds as f64))
            }
            None if node.runs.is_empty() => String::new(),
            None => "; its runs end by themselves".to_owned(),
        };
        note(format_args!("no run starts on {named} until `tidegate node resume {name}`{runs}"));
        format.print(&node, |_| String::new())
    }
}

#[derive(Debug, Args)]
pub(crate) struct NodeForgetArgs {
    /// Name of a node that is leaving, such as n7
    name: String,
}

impl NodeForgetArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let node = client.forget_node(&self.name)?;
        let vm = node.vm.as_deref().unwrap_or("its VM");
        note(format_args!("node {} is forgotten; check in the cloud's console that {vm} is gone", node.name));
        format.print(&node, |_| String::new())
    }
}

#[derive(Debug, Args)]
pub(crate) struct NodeRevokeArgs {
    /// Name of a node, such as n7, or of the machine that has joined
    name: String,
}

impl NodeRevokeArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let node = client.revoke_node(&self.name)?;
        let runs = if node.runs.is_empty() {
            ""
        } else {
            "; its runs are queued again once they have stopped there, from their last stored checkpoint"
        };
        note(format_args!("the machine of node {} is no member any more{runs}", node.name));
        format.print(&node, |_| String::new())
    }
}

fn page(node: &NodeView) -> String {
    let gpus = if node.free_gpus > 0.0 { format!(", {} GPU", node.free_gpus) } else { String::new() };
    pairs([
        ("name", Some(node.name.clone())),
        ("machine", node.machine.clone()),
        ("vm", node.vm.clone()),
        ("price", node.hourly_price.map(|price| super::cost::dollars(price) + " an hour")),
        ("labels", Some(labels(&node.labels))),
        ("pool", Some(node.pool.clone())),
        ("state", Some(format!("{}, for {}", state(node), span(node.for_seconds)))),
        (
            "maintenance",
            node.maintenance
                .as_ref()
                .map(|next| format!("{} (booking {})", format_window(&next.window), next.booking)),
        ),
        ("evidence", node.quarantine.as_ref().map(incidents)),
        ("requested", Some(format!("{} ago", span(node.age_seconds)))),
        ("domain", node.domain.clone()),
        ("address", node.address.clone()),
        ("offers", (node.vcpu > 0).then(|| super::pool::offer(node.vcpu, node.memory_mib, node.gpus))),
        ("free", Some(format!("{} vCPU, {}{gpus}", node.free_vcpu, mib(node.free_memory_mib)))),
        ("GPUs", Some(node.gpu_issues.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))),
        ("in use", node.usage.as_ref().map(node_lines)),
        ("version", node.version.clone()),
        ("runs", Some(node.runs.join("\n"))),
    ])
}

/// Formats one line for each run that counts against a quarantined node.
fn incidents(quarantine: &QuarantineView) -> String {
    let lines = quarantine.incidents.iter().map(|incident| {
        let ended = incident.ended.as_ref().map_or(UNKNOWN, |ended| ended.0.as_str());
        format!("{ended}  {} {}", incident.run, if incident.stalled { "stalled" } else { "failed" })
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the state of `node` to show to people: a drained node that still has runs is shown as draining, because
/// people may switch off a machine that is called drained. JSON has `drained` from the start of a drain.
pub(crate) fn shown_state(node: &NodeView) -> NodeState {
    if node.state == NodeState::Drained && !node.runs.is_empty() { NodeState::Draining } else { node.state }
}

/// Formats the state of `node`, with the reason if there is one.
fn state(node: &NodeView) -> String {
    match &node.reason {
        Some(reason) => format!("{}: {reason}", shown_state(node)),
        None => shown_state(node).to_string(),
    }
}

/// Formats `nodes` as a table. The columns about machines and GPUs are included only if any node has values for them.
fn list(nodes: &[NodeView]) -> String {
    let headings = [
        "NAME",
        "MACHINE",
        "POOL",
        "STATE",
        "FOR",
        "FREE VCPU",
        "FREE MEMORY",
        "FREE GPUS",
        "CPU",
        "MEMORY",
        "GPU LOAD",
        "GPU MEMORY",
        "VERSION",
        "RUNS",
        "LABELS",
        "MAINTENANCE",
    ];
    let optional = ["MACHINE", "FREE GPUS", "GPU LOAD", "GPU MEMORY", "LABELS", "MAINTENANCE"];
    let mut text = table_without_empty(headings, nodes.iter().map(row).collect(), &optional);
    let reasons = list_reasons(nodes);
    if !reasons.is_empty() {
        text += &format!("\n\n{}", reasons.join("\n"));
    }
    text
}

/// Returns a line for each reason of a state, with the nodes that have it. In the table, one would widen all rows.
fn list_reasons(nodes: &[NodeView]) -> Vec<String> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.reason.is_some()) {
        groups.entry(state(node)).or_default().push(&node.name);
    }
    let format = |(state, names): (String, Vec<&str>)| {
        let verb = if names.len() == 1 { "is" } else { "are" };
        format!("{} {verb} {}", names.join(", "), tidegate_console::printable::one_line(&state))
    };
    groups.into_iter().map(format).collect()
}

/// Formats the free GPUs with what keeps others from being free, such as `6/8 (1 unhealthy, 1 drained)`.
fn format_free_gpus(node: &NodeView) -> String {
    let format_count = |state: GpuState| {
        let count = node.gpu_issues.iter().filter(|issue| issue.state == state).count();
        (count > 0).then(|| format!("{count} {state}"))
    };
    let states = [GpuState::Unhealthy, GpuState::Drained, GpuState::Foreign];
    let issues: Vec<String> = states.into_iter().filter_map(format_count).collect();
    let issues = if issues.is_empty() { String::new() } else { format!(" ({})", issues.join(", ")) };
    format!("{}/{}{issues}", node.free_gpus, node.gpus)
}

fn row(node: &NodeView) -> [String; 16] {
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.to_owned());
    let [cpu, memory, gpu_load, gpu_memory] = node_cells(node.usage.as_ref());
    let runs = match node.runs.as_slice() {
        [] => "-".to_owned(),
        few if few.len() <= 3 => few.join(", "),
        many => format!("{}, {} and {} more", many[0], many[1], many.len() - 2),
    };
    [
        node.name.clone(),
        or_unknown(node.machine.clone()),
        node.pool.clone(),
        shown_state(node).to_string(),
        span(node.for_seconds),
        node.free_vcpu.to_string(),
        mib(node.free_memory_mib),
        or_unknown((node.gpus > 0.0).then(|| format_free_gpus(node))),
        cpu,
        memory,
        gpu_load,
        gpu_memory,
        or_unknown(node.version.clone()),
        runs,
        or_unknown(Some(labels(&node.labels)).filter(|labels| !labels.is_empty())),
        or_unknown(node.maintenance.as_ref().map(|next| format_window(&next.window))),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn node_details_are_rendered() {
        let node = json!({
            "name": "n7", "pool": "cheap", "workspace": "default", "state": "draining",
            "reason": "evicted by its provider", "for_seconds": 4.0, "age_seconds": 3700.0, "runs": ["train", "many[3]"],
            "domain": "rack-2", "address": "10.0.0.7", "free_vcpu": 2, "free_memory_mib": 4096, "free_gpus": 0.5,
        });
        let node: NodeView = serde_json::from_value(node).unwrap();
        insta::assert_snapshot!(page(&node));
        assert!(list(&[node]).starts_with("NAME  POOL"));
    }

    #[test]
    fn machines_are_listed_with_their_names_and_labels() {
        let node = json!({
            "name": "n7", "pool": "lab", "workspace": "default", "state": "unusable", "reason": "silent for too long",
            "for_seconds": 7200.0, "age_seconds": 90000.0, "runs": [], "free_vcpu": 8, "free_memory_mib": 32768,
            "free_gpus": 1.0, "gpus": 2.0, "machine": "gpu1", "labels": {"gpu": "NVIDIA A100", "rack": "7"},
        });
        let node: NodeView = serde_json::from_value(node).unwrap();
        assert_eq!(
            (describe_target(&node, "n7"), describe_target(&node, "gpu1")),
            ("node n7".to_owned(), "machine gpu1".to_owned())
        );
        insta::assert_snapshot!(list(&[node]), @r"
        NAME  MACHINE  POOL  STATE     FOR    FREE VCPU  FREE MEMORY  FREE GPUS  CPU  MEMORY  VERSION  RUNS  LABELS
        n7    gpu1     lab   unusable  2h00m  8          32 GiB       1/2        -    -       -        -     gpu=NVIDIA A100, rack=7

        n7 is unusable: silent for too long
        ");
    }
}
