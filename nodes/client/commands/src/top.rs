//! `tidegate top` shows the resource usage of runs and nodes, and refreshes it periodically.

use clap::Args;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::time::Duration;
use tidegate_api::{GaugeView, NodeView, TopItem};
use tidegate_client::{Client, ClientError, NodeSelection};
use tidegate_console::array_index::fetch_indices;
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat};
use tidegate_console::paging::all_pages;
use tidegate_console::printable;
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_console::table::{between, table};
use tidegate_console::use_text::{UNKNOWN, format_memory, gpu_cells, node_cells};
use tidegate_spec::ArrayIndices;

/// The maximum page size that the server allows.
const PAGE: usize = 10_000;
/// Moves the cursor to the top left corner and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Only show this run, and its nodes
    name: Option<String>,
    /// Only show runs and nodes of this pool
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Print once and exit, as when the output is not a terminal
    #[arg(long)]
    once: bool,
    /// Time between two updates, at least a second
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = interval, conflicts_with = "once")]
    interval: Duration,
}

#[derive(Serialize)]
struct TopScreen {
    nodes: Vec<NodeView>,
    runs: Vec<TopItem>,
    /// The indices of each array run, keyed by workspace and run name.
    #[serde(skip)]
    indices: BTreeMap<(String, String), ArrayIndices>,
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    parse_duration_arg(text).and_then(|span| if span.is_zero() { Err("give at least 1s") } else { Ok(span) })
}

impl TopArgs {
    pub(crate) fn run(mut self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if let Some(name) = &mut self.name {
            resolve_name(client, name, NameUse::Read)?;
            // Look the run up, so that an unknown name gives an error instead of an empty table.
            client.run_status(name)?;
        }
        let first = self.fetch(client)?;
        if self.once || format != OutputFormat::Table || !io::stdout().is_terminal() {
            return format.print(&first, |screen| screen.text(usize::MAX));
        }
        let client = client.clone().without_retries();
        let mut fetched = Ok(first);
        loop {
            let rows =
                terminal_size::terminal_size_of(io::stdout()).map_or(24, |(_, rows)| usize::from(rows.0));
            let text = match fetched {
                Ok(screen) => screen.text(rows),
                Err(error) if ClientError::is_transient(&error) => {
                    format!("{error}\ntrying again; Ctrl-C ends")
                }
                Err(error) => return Err(error.into()),
            };
            output::print_line(&format!("{CLEAR}{}", printable::lines(&text)))?;
            std::thread::sleep(self.interval);
            fetched = self.fetch(&client);
        }
    }

    fn fetch(&self, client: &Client) -> Result<TopScreen, ClientError> {
        let pool = || self.pool.clone();
        let runs = all_pages(&|cursor| client.top(self.name.clone(), pool(), PAGE, cursor))?;
        let mut nodes = all_pages(&|cursor| {
            client.nodes(NodeSelection { pool: pool(), machine: None, limit: Some(PAGE), cursor })
        })?;
        if self.name.is_some() {
            let used: BTreeSet<&String> = runs.iter().map(|item| &item.node).collect();
            nodes.retain(|node| used.contains(&node.name));
        }
        let arrays = runs.iter().filter(|item| item.element.is_some());
        let mut indices = BTreeMap::new();
        for (workspace, run) in arrays.map(|item| (&item.workspace, &item.run)).collect::<BTreeSet<_>>() {
            let found = fetch_indices(&client.in_workspace(Some(workspace.clone())), run)?;
            indices.insert((workspace.clone(), run.clone()), found);
        }
        Ok(TopScreen { nodes, runs, indices })
    }
}

impl TopScreen {
    /// Formats the tables of nodes and runs to fit in `rows` terminal rows. If not everything fits, runs get two thirds
    /// of the rows.
    fn text(&self, rows: usize) -> String {
        // Reserve six lines: two headings, two lines about omitted rows, an empty line, and the cursor's line.
        let rows = rows.saturating_sub(6).max(2);
        let node_rows = self.nodes.len().min((rows / 3).max(rows.saturating_sub(self.runs.len())));
        let nodes = table(
            ["NODE", "POOL", "STATE", "RUNS", "CPU", "MEMORY", "GPU LOAD", "GPU MEMORY"],
            self.nodes.iter().take(node_rows).map(node_row),
        );
        let runs = table(
            ["RUN", "OWNER", "NODE", "TIME", "CPU", "MEMORY", "GPU LOAD", "GPU MEMORY"],
            self.runs
                .iter()
                .take(rows - node_rows)
                .map(|item| run_row(item, self.indices.get(&(item.workspace.clone(), item.run.clone())))),
        );
        let rest = |all: usize, shown: usize| match all.saturating_sub(shown) {
            0 => String::new(),
            more => format!("\nand {more} more; --once shows all"),
        };
        format!(
            "{nodes}{}\n\n{runs}{}",
            rest(self.nodes.len(), node_rows),
            rest(self.runs.len(), rows - node_rows)
        )
    }
}

fn node_row(node: &NodeView) -> [String; 8] {
    let name = node
        .machine
        .as_ref()
        .map_or_else(|| node.name.clone(), |machine| format!("{} ({machine})", node.name));
    let [cpu, memory, load, gpu_memory] = node_cells(node.usage.as_ref());
    [
        name,
        node.pool.clone(),
        super::capacity::node::shown_state(node).to_string(),
        node.runs.len().to_string(),
        cpu,
        memory,
        load,
        gpu_memory,
    ]
}

fn run_row(item: &TopItem, indices: Option<&ArrayIndices>) -> [String; 8] {
    let index = item.element.zip(indices).map(|(element, indices)| indices.index(element));
    let name = index.map_or_else(|| item.run.clone(), |index| format!("{}[{index}]", item.run));
    let usage = item.usage.as_ref();
    let reserved = &item.reserved;
    let of_vcpu = if reserved.vcpu > 0 { format!("/{}", reserved.vcpu) } else { String::new() };
    let cpu = usage
        .and_then(|usage| usage.vcpu.now)
        .map_or_else(|| UNKNOWN.to_owned(), |now| format!("{now:.1}{of_vcpu}"));
    let memory = format_memory(usage.and_then(|usage| usage.memory_mib.now), Some(reserved.memory_mib));
    let now = |gauge: Option<GaugeView>| gauge?.now;
    let gpus = usage.iter().flat_map(|usage| &usage.gpus);
    let [load, gpu_memory] =
        gpu_cells(gpus.map(|gpu| (now(gpu.load_percent), now(gpu.memory_mib), gpu.total_memory_mib)));
    let stalled =
        item.stalled_since.as_ref().map(|since| format!(" (stalled {})", between(Some(since), None)));
    let time = between(item.started_at.as_ref(), None) + &stalled.unwrap_or_default();
    [name, item.owner.clone(), item.node.clone(), time, cpu, memory, load, gpu_memory]
}
