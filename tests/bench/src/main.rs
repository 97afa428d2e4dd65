//! `tidegate-bench [NAME...]` runs benchmarks of a real `tidegate up`: all, or only those named.
//!
//! It prints a table and writes each measurement to `target/bench/NAME.json`, a list of `{"name", "value", "unit",
//! "context"}`. Names do not change between releases. Each figure is stored with the rate at which the machine could
//! spawn processes at that time: on a busy machine rates mean little, and CPU time is more reliable.

mod allocator;
mod bare;
mod bills;
mod cluster_simulations;
mod connection;
mod cpu;
mod datastores;
mod durable;
mod embedded;
mod endpoints;
mod environments;
mod failover;
mod growth;
mod job;
mod kueue;
mod large_files;
mod latency;
mod long_queue;
mod lost_machines;
mod machine;
mod many_agents;
mod memory;
mod peers;
mod philly;
mod pipelines;
mod placements;
mod python;
mod python_calls;
mod quorum;
mod reference_policy;
mod report;
mod run_lists;
mod server;
mod singles;
mod small_files;
mod syscalls;
mod throughput;
mod tracking;
mod workdir;

use std::process::ExitCode;

use anyhow::{Result, bail};

use report::BenchReport;

type Measure = fn(&mut BenchReport) -> Result<()>;

/// All measurements, in the order in which they run.
const MEASUREMENTS: &[(&str, Measure)] = &[
    ("bare", bare::measure),
    ("array_10000", throughput::array),
    ("singles_10000", singles::measure),
    ("peers", peers::measure),
    ("submit_to_start", latency::measure),
    ("durable", durable::measure),
    ("embedded", embedded::measure),
    ("placements_uniform", placements::uniform),
    ("placements_mixed", placements::measure_mixed),
    ("placements_people", placements::measure_people),
    ("placements_blocked", placements::measure_blocked),
    ("placements_unlike", placements::unlike),
    ("behind_unlike", long_queue::measure),
    ("kueue", kueue::measure),
    ("policy_easy", reference_policy::measure),
    ("plan", cluster_simulations::measure),
    ("overload", cluster_simulations::overload),
    ("philly_yields", philly::measure),
    ("bills", bills::measure),
    ("quorum", quorum::measure),
    ("failover", failover::measure),
    ("pipeline_chain", pipelines::chain),
    ("pipeline_failover", pipelines::failover),
    ("sweep_10000", pipelines::sweeps::grid),
    ("lost_machines", lost_machines::measure),
    ("agents_5000", many_agents::measure),
    ("memory_queued_single", memory::singles),
    ("memory_queued_array", memory::array),
    ("run_lists", run_lists::measure),
    ("old_history", run_lists::old_history::measure),
    ("portal", run_lists::portal::measure),
    ("portal_experiments", run_lists::portal::experiments),
    ("tracking_api", tracking::api),
    ("tracking_beside_array", tracking::beside_array),
    ("small_files", small_files::measure),
    ("small_download", small_files::download::measure),
    ("workdir", workdir::measure),
    ("large_hops", large_files::hops),
    ("large_scaling", large_files::measure_scaling),
    ("large_checkpoint", large_files::checkpoint::measure),
    ("environments", environments::measure),
    ("datastores", datastores::measure),
    ("python_calls", python_calls::measure),
    ("endpoints", endpoints::measure),
    ("ratios", report::ratios),
    ("growth", growth::measure),
];

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    // A prefix selects all measurements that begin with it.
    let known = |name: &String| MEASUREMENTS.iter().any(|(known, _)| known.starts_with(&**name));
    if let Some(unknown) = wanted.iter().find(|name| !known(name)) {
        let names: Vec<&str> = MEASUREMENTS.iter().map(|(name, _)| *name).collect();
        bail!("unknown measurement {unknown}; choose from {}", names.join(", "));
    }
    let mut report = BenchReport::new()?;
    for (name, measure) in MEASUREMENTS {
        if wanted.is_empty() || wanted.iter().any(|wanted| name.starts_with(&**wanted)) {
            measure(&mut report)?;
        }
    }
    Ok(())
}
