//! `tidegate sim fuzz` simulates many seeds.

use super::exit_code::exit_with;
use super::simulation_options::SimulationArgs;
use clap::Args;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::reader_watch::exit_with_either_reader;
use tidegate_console::table::span;
use tidegate_sim::{FULL_SWEEP, Mark, SimulationOptions, SimulationResult, Sweep, SweepTally};

/// The interval between progress reports.
const REPORT_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct SimFuzzArgs {
    /// Number of seeds
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..),
        required_unless_present = "minutes"
    )]
    seeds: Option<u64>,
    /// Minutes after which no new seed is started; without `--seeds`, their number is not limited
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// Seed to start with
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    first: u64,
    /// Number of simulations at the same time [default: one for each CPU core]
    #[arg(long, value_name = "T", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
    /// Start no more seeds after a failure
    #[arg(long)]
    stop_at_failure: bool,
    #[command(flatten)]
    simulation: SimulationArgs,
}

/// The machine-readable result of a sweep over seeds.
#[derive(Serialize)]
struct SweepSummary {
    seeds: u64,
    failed: Vec<FailedSeed>,
    seen: BTreeMap<&'static str, u64>,
    missing: Vec<String>,
    events: u64,
    requests: u64,
    commands: u64,
    simulated_hours: f64,
    seconds: f64,
    simulated_hours_per_second: f64,
}

#[derive(Serialize)]
struct FailedSeed {
    seed: u64,
    exit_code: i32,
    failure: String,
    replay: String,
}

impl SimFuzzArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        let options = self.simulation.build_options()?;
        let is_default = options == SimulationOptions::default();
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        let threads = self.threads.map_or_else(cores, usize::from);
        let sweep = Arc::new(Sweep::new(self.first, self.seeds.unwrap_or(u64::MAX), options));
        let interrupted = stop_on_interrupt(&sweep)?;
        exit_with_either_reader();
        let started_at = Instant::now();
        let (results, simulated) = channel();
        let tally = std::thread::scope(|scope| {
            for _ in 0..threads {
                let sweep = &sweep;
                let results = results.clone();
                scope.spawn(move || {
                    while let Some(simulated) = sweep.simulate_next() {
                        // The send cannot fail, because the receiver outlives all threads.
                        let _ = results.send(simulated);
                    }
                });
            }
            drop(results);
            self.collect(&simulated, &sweep, started_at)
        });
        let summary = SweepSummary::of(&tally, started_at.elapsed());
        format.print(&summary, |summary| summary.page(&tally))?;
        if interrupted.load(Ordering::Relaxed) {
            return Err(CliError::Interrupted);
        }
        match tally.exit_code(is_default && tally.simulations >= FULL_SWEEP) {
            0 => Ok(()),
            code => Err(exit_with(code)),
        }
    }

    fn collect(
        &self,
        simulated: &Receiver<SimulationResult>,
        sweep: &Sweep,
        started_at: Instant,
    ) -> SweepTally {
        let mut tally = SweepTally::default();
        let mut next_report = started_at + REPORT_PERIOD;
        let end = self.minutes.map(|minutes| started_at + Duration::from_secs(60 * minutes));
        loop {
            if end.is_some_and(|end| end <= Instant::now()) {
                sweep.stop();
            }
            match simulated.recv_timeout(next_report.saturating_duration_since(Instant::now())) {
                Ok(simulated) => {
                    if !simulated.verdict.is_kept() {
                        note(format_args!("{simulated}\n"));
                        if self.stop_at_failure {
                            sweep.stop();
                        }
                    }
                    tally.add(simulated);
                }
                Err(RecvTimeoutError::Timeout) => {
                    let of = self.seeds.map(|seeds| format!(" of {seeds}")).unwrap_or_default();
                    note(format_args!(
                        "{}{of}: {tally}, after {}",
                        tally.simulations,
                        elapsed_since(started_at)
                    ));
                    next_report = Instant::now() + REPORT_PERIOD;
                }
                Err(RecvTimeoutError::Disconnected) => return tally,
            }
        }
    }
}

fn elapsed_since(started_at: Instant) -> String {
    span(started_at.elapsed().as_secs_f64())
}

/// Installs a Ctrl-C handler, and returns a flag that the handler sets. The first Ctrl-C stops `sweep` but lets the
/// current simulations finish. The second exits the process.
fn stop_on_interrupt(sweep: &Arc<Sweep>) -> Result<Arc<AtomicBool>, CliError> {
    let interrupted = Arc::new(AtomicBool::new(false));
    let sweep = sweep.clone();
    let seen = interrupted.clone();
    let stop = move || {
        sweep.stop();
        if seen.swap(true, Ordering::Relaxed) {
            std::process::exit(i32::from(CliError::Interrupted.code()));
        }
        note("\nwaiting for the current simulations to end. Press Ctrl-C again to stop now");
    };
    ctrlc::set_handler(stop)
        .map_err(|error| anyhow::Error::from(error).context("cannot listen for Ctrl-C"))?;
    Ok(interrupted)
}

impl SweepSummary {
    fn of(tally: &SweepTally, elapsed: Duration) -> SweepSummary {
        let failed = |simulated: &SimulationResult| FailedSeed {
            seed: simulated.seed,
            exit_code: simulated.verdict.exit_code(),
            failure: simulated.verdict.to_string(),
            replay: simulated.replay_command(),
        };
        let seconds = elapsed.as_secs_f64();
        SweepSummary {
            seeds: tally.simulations,
            failed: tally.failed.iter().map(failed).collect(),
            seen: Mark::ALL.iter().map(|mark| (mark.description(), tally.coverage.count(*mark))).collect(),
            missing: tally.coverage.missing(),
            events: tally.events,
            requests: tally.requests,
            commands: tally.commands,
            simulated_hours: tally.hours(),
            seconds,
            simulated_hours_per_second: tally.hours() / seconds.max(f64::EPSILON),
        }
    }

    fn page(&self, tally: &SweepTally) -> String {
        let mut page = tally.coverage.to_string();
        if !self.missing.is_empty() {
            page.push_str(&format!("never seen: {}\n", self.missing.join(", ")));
        }
        for failed in &self.failed {
            page.push_str(&format!("exit {}: {}\n", failed.exit_code, failed.replay));
        }
        page.push_str(&format!(
            "{tally}; {} of wall time: {:.2} simulated hours per second",
            span(self.seconds),
            self.simulated_hours_per_second
        ));
        page
    }
}
