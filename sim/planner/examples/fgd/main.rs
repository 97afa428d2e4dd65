//! Packs the pods of a published trace on a published cluster, and compares the allocated GPUs with
//! the published results.
//!
//! ```text
//! cargo run --release -p tidegate-planner --example fgd -- NODES PODS EXPECTED [--seeds N] [--policies P,...]
//! ```
//!
//! Exit codes: 0 if all results are within the tolerances, 1 if not, 2 on errors.

mod study;

use anyhow::{Result, anyhow, bail};
use std::collections::BTreeSet;
use std::io::{IsTerminal, stderr};
use std::path::PathBuf;
use std::process::ExitCode;
use study::{Fill, JUDGED_AT, PodPolicy, Pods, PolicyResult, PublishedResults, TraceCluster, order_is_kept};

const USAGE: &str = "usage: fgd NODES PODS EXPECTED [--seeds N] [--policies P,...] [--workload NAME]

  NODES     list of nodes: sn, cpu_milli, memory_mib, gpu, model
  PODS      list of pods: cpu_milli, memory_mib, num_gpu, gpu_milli, and gpu_spec where there is one
  EXPECTED  published results: workload, policy, arrived_pct, gpu_alloc_pct_mean
            Each file is a .csv or a .csv.gz; columns are found by name.

  --seeds N        number of random arrival orders to simulate (default: 10)
  --policies P,... of Random, BestFit, FGD and own (the scheduler's rule); default: all
  --workload NAME  the workload in EXPECTED (default: the one in the name of PODS)";

struct StudyOptions {
    nodes: PathBuf,
    pods: PathBuf,
    expected: PathBuf,
    seeds: u64,
    /// `None` for all published policies and the scheduler's own.
    policies: Option<BTreeSet<PodPolicy>>,
    workload: Option<String>,
}

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let simulated =
        options(args).map_err(|what| anyhow!("{what}\n\n{USAGE}")).and_then(|options| simulate(&options));
    match simulated {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(what) => {
            eprintln!("fgd: {what}");
            ExitCode::from(2)
        }
    }
}

fn options(args: Vec<String>) -> Result<StudyOptions> {
    let mut files = Vec::new();
    let mut seeds = 10;
    let mut policies = None;
    let mut workload = None;
    let mut args = args.into_iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| anyhow!("{arg} needs a value"));
        match arg.as_str() {
            "--seeds" => {
                let text = value()?;
                let count = text.parse().ok().filter(|count| (1..=1000).contains(count));
                seeds = count.ok_or_else(|| anyhow!("--seeds {text}: give a number from 1 to 1000"))?;
            }
            "--policies" => policies = Some(value()?.split(',').map(policy).collect::<Result<_, _>>()?),
            "--workload" => workload = Some(value()?),
            _ if arg.starts_with('-') => bail!("unknown option {arg}"),
            _ => files.push(PathBuf::from(arg)),
        }
    }
    let [nodes, pods, expected] = <[PathBuf; 3]>::try_from(files)
        .map_err(|files| anyhow!("3 files are needed, not {}", files.len()))?;
    Ok(StudyOptions { nodes, pods, expected, seeds, policies, workload })
}

fn policy(name: &str) -> Result<PodPolicy> {
    let known =
        PodPolicy::ALL.into_iter().find(|policy| policy.to_string().eq_ignore_ascii_case(name.trim()));
    known.ok_or_else(|| anyhow!("--policies {name}: give some of Random, BestFit, FGD, own"))
}

/// The policies to simulate. Each requested one must have been published, and without a request at least one must be.
fn policies(options: &StudyOptions, expected: &PublishedResults) -> Result<BTreeSet<PodPolicy>> {
    let published = |policy: &PodPolicy| expected.at(*policy, JUDGED_AT).is_some();
    let own = |policy: &PodPolicy| policy.tolerance().is_none();
    let known = || PodPolicy::ALL.into_iter().filter(|policy| own(policy) || published(policy)).collect();
    let policies = options.policies.clone().unwrap_or_else(known);
    let file = options.expected.display();
    let workload = &expected.workload;
    if let Some(policy) = policies.iter().find(|policy| !own(policy) && !published(policy)) {
        bail!("{file}: no row for {workload}, {policy} at arrived_pct {JUDGED_AT}");
    }
    if options.policies.is_none() && policies.iter().all(own) {
        bail!("{file}: no row for {workload} at arrived_pct {JUDGED_AT}: there is nothing to compare with");
    }
    Ok(policies)
}

/// Simulates and prints the results; returns whether all of them are as published.
fn simulate(options: &StudyOptions) -> Result<bool> {
    let cluster = TraceCluster::open(&options.nodes)?;
    let pods = Pods::open(&options.pods, &cluster)?;
    let expected = PublishedResults::open(&options.expected, &options.pods, options.workload.as_deref())?;
    let policies = policies(options, &expected)?;
    let looks = expected.arrived().into_iter().chain([JUDGED_AT]).collect();
    let mut outcomes = Vec::new();
    for policy in policies {
        let mut outcome = PolicyResult { policy, fills: Vec::new() };
        for seed in 1..=options.seeds {
            show_progress(&format!("{}: {policy}: seed {seed} of {}", expected.workload, options.seeds));
            outcome.fills.push(Fill::simulate(&cluster, &pods, policy, seed, &looks));
        }
        outcomes.push(outcome);
    }
    clear_progress();
    let gpus = cluster.gpu_milli / 1000;
    println!(
        "{}: {} pods on {} nodes with {gpus} GPUs",
        expected.workload,
        pods.shapes.len(),
        cluster.nodes.len()
    );
    println!("allocated GPUs in % of the cluster's GPUs, mean of {} arrival orders\n", options.seeds);
    print_verdicts(&outcomes, &expected);
    print_curve(&outcomes, &expected);
    let kept = order_is_kept(&outcomes);
    if !kept {
        println!("\nThe ranking differs from the published one: FGD before BestFit before Random.");
    }
    let within = outcomes.iter().all(|outcome| outcome.is_as_published(&expected) != Some(false));
    Ok(kept && within)
}

/// Shows progress; on a terminal each line replaces the one before.
fn show_progress(what: &str) {
    if stderr().is_terminal() { eprint!("\r\x1b[K{what}") } else { eprintln!("{what}") }
}

fn clear_progress() {
    if stderr().is_terminal() {
        eprint!("\r\x1b[K");
    }
}

fn print_verdicts(outcomes: &[PolicyResult], expected: &PublishedResults) {
    println!("when the pods that arrived ask for 100 % of the cluster's GPUs:");
    println!(
        "{:8} {:>8} {:>10} {:>11}  {:22} {:>12}",
        "policy", "ours", "published", "difference", "verdict", "placements/s"
    );
    for outcome in outcomes {
        let policy = outcome.policy;
        let ours = outcome.mean(JUDGED_AT);
        let (published, difference) = match expected.at(policy, JUDGED_AT) {
            Some(published) => (format!("{published:.2}"), format!("{:+.2}", ours - published)),
            None => ("-".to_owned(), "-".to_owned()),
        };
        let verdict = match (outcome.is_as_published(expected), policy.tolerance()) {
            (Some(true), Some(points)) => format!("within {points:.1} points"),
            (Some(false), Some(points)) => format!("BEYOND {points:.1} points"),
            _ => "the scheduler's own".to_owned(),
        };
        println!(
            "{policy:8} {ours:>8.2} {published:>10} {difference:>11}  {verdict:22} {:>12.0}",
            outcome.rate()
        );
    }
}

fn print_curve(outcomes: &[PolicyResult], expected: &PublishedResults) {
    println!(
        "\nby arrived load, in % of the cluster's GPUs (below each policy, the difference to the published value):"
    );
    let arrived = expected.arrived();
    let row = |name: String, cells: Vec<String>| {
        let cells: String = cells.iter().map(|cell| format!(" {cell:>7}")).collect();
        println!("{name:8}{cells}");
    };
    row("policy".to_owned(), arrived.iter().map(u32::to_string).collect());
    for outcome in outcomes {
        let policy = outcome.policy;
        row(policy.to_string(), arrived.iter().map(|at| format!("{:.2}", outcome.mean(*at))).collect());
        let difference = |at: &u32| {
            let published = expected.at(policy, *at);
            published.map_or(String::new(), |published| format!("{:+.2}", outcome.mean(*at) - published))
        };
        let differences: Vec<String> = arrived.iter().map(difference).collect();
        if differences.iter().any(|difference| !difference.is_empty()) {
            row(String::new(), differences);
        }
    }
}
