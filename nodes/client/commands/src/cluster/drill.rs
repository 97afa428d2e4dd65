//! `tidegate drill` causes faults in a real cluster, to test how runs survive them.

mod node_lifetimes;
mod report;

use self::node_lifetimes::{DrillRate, NodeLifetimes};
use self::report::{DrillReport, EvictedNode};
use clap::{Args, Subcommand};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use tidegate_api::{Eviction, NodeState, NodeView, PoolView};
use tidegate_client::{Client, ClientError, NodeSelection};
use tidegate_console::duration::parse_duration_arg;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::reader_watch::exit_with_either_reader;
use tidegate_console::table::span;
use tidegate_types::sorting::CompactSort;

const POLL_PAUSE: Duration = Duration::from_millis(500);
/// The page size for node lists; no pool has more nodes.
const MAX_NODES: usize = 10_000;

#[derive(Debug, Subcommand)]
pub(crate) enum DrillCommand {
    /// Evict random nodes of a pool, as a cloud provider does with spot VMs
    Evict(DrillEvictArgs),
}

impl DrillCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            DrillCommand::Evict(evict) => evict.run(format, client),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct DrillEvictArgs {
    /// Pool whose nodes are evicted
    #[arg(short, long, value_name = "NAME")]
    pool: String,
    /// Percentage of the nodes to evict per second (s), minute (min), hour (h) or day (d)
    #[arg(long, value_name = "20%/h")]
    rate: DrillRate,
    /// Duration of the drill
    #[arg(long = "max-time", value_name = "TIME", default_value = "1h", value_parser = parse_duration_arg)]
    lasts: Duration,
    /// Time that runs have to save their work before they are killed; 0s kills them at once
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_duration_arg)]
    notice: Duration,
    /// Stop after this number of evictions
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    at_most: Option<u32>,
    /// Seed for the random choice of nodes and times [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Only list the nodes that would be evicted
    #[arg(long)]
    dry_run: bool,
}

impl DrillEvictArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let pool = client.pool(&self.pool)?;
        let seed = self.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
        let mut lifetimes = NodeLifetimes::new(seed, self.rate);
        if self.dry_run {
            return self.preview(format, client, &pool, &lifetimes);
        }
        note(format_args!(
            "evicting {} of the nodes of pool {} for {}, each with {} notice (--seed {seed}). Press Ctrl-C to stop",
            self.rate,
            pool.name,
            span(self.lasts.as_secs_f64()),
            span(self.notice.as_secs_f64()),
        ));
        let stopped = on_interrupt()?;
        exit_with_either_reader();
        let started_at = Instant::now();
        let mut evicted = Vec::new();
        loop {
            let now = started_at.elapsed();
            for node in active_nodes(client, &pool)? {
                if lifetimes.is_due(&node.name, now) && !self.has_reached_limit(&evicted) {
                    evicted.extend(self.evict_node(client, node, now)?);
                }
            }
            let left = self.lasts.saturating_sub(now);
            if left.is_zero() || self.has_reached_limit(&evicted) {
                break;
            }
            match stopped.recv_timeout(left.min(POLL_PAUSE)) {
                Err(RecvTimeoutError::Timeout) => {}
                Ok(()) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        // Drop the receiver so that the next Ctrl-C ends the process.
        drop(stopped);
        let report = DrillReport::of(client, &pool, seed, started_at.elapsed(), evicted)?;
        format.print(&report, DrillReport::page)
    }

    fn has_reached_limit(&self, evicted: &[EvictedNode]) -> bool {
        self.at_most.is_some_and(|limit| evicted.len() >= limit as usize)
    }

    /// Evicts a node. Returns `None` if the node no longer exists.
    fn evict_node(
        &self,
        client: &Client,
        node: NodeView,
        at: Duration,
    ) -> Result<Option<EvictedNode>, CliError> {
        let how = Eviction { notice_s: self.notice.as_secs_f64() };
        let node = match client.evict_node(&node.name, &how) {
            Ok(node) => node,
            Err(ClientError::Refused(problem)) if problem.status == 404 => return Ok(None),
            Err(failure) => return Err(failure.into()),
        };
        let runs = match node.runs.as_slice() {
            [] => "no runs were active".to_owned(),
            runs => format!("stopped runs: {}", runs.join(", ")),
        };
        note(format_args!("{:>7}  {} is evicted; {runs}", span(at.as_secs_f64()), node.name));
        Ok(Some(EvictedNode { node: node.name, after_seconds: at.as_secs_f64(), runs: node.runs }))
    }

    /// Prints which of the pool's current nodes the drill would evict. Nodes that join later get random lifetimes of
    /// their own.
    fn preview(
        &self,
        format: OutputFormat,
        client: &Client,
        pool: &PoolView,
        lifetimes: &NodeLifetimes,
    ) -> Result<(), CliError> {
        let with_lifetimes = active_nodes(client, pool)?
            .into_iter()
            .filter_map(|node| Some((lifetimes.lifetime(&node.name)?, node)));
        let mut due: Vec<(Duration, NodeView)> =
            with_lifetimes.filter(|(lifetime, _)| *lifetime < self.lasts).collect();
        due.compact_sort_by_key(|(lifetime, _)| *lifetime);
        due.truncate(self.at_most.map_or(usize::MAX, |limit| limit as usize));
        let evicted = |(lifetime, node): (Duration, NodeView)| EvictedNode {
            node: node.name,
            after_seconds: lifetime.as_secs_f64(),
            runs: node.runs,
        };
        let evicted: Vec<EvictedNode> = due.into_iter().map(evicted).collect();
        note("no node was evicted; these of the current nodes would be:");
        format.print(&evicted, |evicted| report::nodes(evicted))
    }
}

/// Returns the nodes of `pool` that can have runs, which are those in the state `Idle` or `Running`.
fn active_nodes(client: &Client, pool: &PoolView) -> Result<Vec<NodeView>, CliError> {
    let of_pool =
        NodeSelection { pool: Some(pool.name.clone()), limit: Some(MAX_NODES), ..NodeSelection::default() };
    let page = client.in_workspace(Some(pool.workspace.clone())).nodes(of_pool)?;
    let is_active = |node: &NodeView| matches!(node.state, NodeState::Idle | NodeState::Running);
    Ok(page.items.into_iter().filter(is_active).collect())
}

/// Installs a Ctrl-C handler, and returns a receiver that gets a message for each Ctrl-C. Once the receiver is dropped,
/// Ctrl-C exits the process.
fn on_interrupt() -> Result<Receiver<()>, CliError> {
    let (interrupt, interrupts) = channel();
    let stop = move || {
        if interrupt.send(()).is_err() {
            std::process::exit(i32::from(CliError::Interrupted.code()));
        }
    };
    ctrlc::set_handler(stop)
        .map_err(|error| anyhow::Error::from(error).context("cannot listen for Ctrl-C"))?;
    Ok(interrupts)
}
