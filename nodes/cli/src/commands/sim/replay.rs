//! `tidegate sim replay` repeats a simulation, or replays the record of a controller.

use super::exit_code::{conclude, exit_with};
use super::simulation_options::SimulationArgs;
use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat};
use tidegate_sim::{RecordError, replay, replay_record};

/// The exit code if the replayed core diverges from the recording.
const DIVERGED: i32 = 129;

#[derive(Debug, Args)]
pub(crate) struct SimReplayArgs {
    /// Seed of the simulation
    #[arg(long, value_name = "SEED", required_unless_present = "record")]
    seed: Option<u64>,
    /// Recording written by `tidegate controller run --record`
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "without", "skip_faults", "skip_requests", "mutant"])]
    record: Option<PathBuf>,
    /// Only print the result
    #[arg(long, conflicts_with = "record")]
    quiet: bool,
    #[command(flatten)]
    simulation_options: SimulationArgs,
}

/// The machine-readable result of a simulation.
#[derive(Serialize)]
struct SimulationReport<'a> {
    seed: u64,
    verdict: String,
    exit_code: i32,
    trace_hash: String,
    replay: String,
    drawn: &'a str,
    log: &'a [String],
}

/// The machine-readable result of replaying a recording.
#[derive(Serialize)]
struct RecordComparison {
    steps: u64,
    effects: u64,
    states: u64,
    applied: u64,
    cut_short: bool,
}

impl SimReplayArgs {
    pub(crate) fn run(self, format: OutputFormat) -> Result<(), CliError> {
        match (self.seed, &self.record) {
            (_, Some(record)) => compare(record, format),
            (Some(seed), None) => self.simulate(seed, format),
            (None, None) => Err(CliError::Usage("give --seed or --record".to_owned())),
        }
    }

    fn simulate(&self, seed: u64, format: OutputFormat) -> Result<(), CliError> {
        let mut simulated = replay(seed, &self.simulation_options.build_options()?);
        if self.quiet {
            simulated.log.clear();
        }
        if format == OutputFormat::Table {
            // Print line by line, since the log may be long and its reader may close it early.
            simulated.log.iter().try_for_each(|line| output::print_line(line))?;
            output::print_line(&simulated.to_string())?;
            return conclude(&simulated.verdict);
        }
        let report = SimulationReport {
            seed,
            verdict: simulated.verdict.to_string(),
            exit_code: simulated.verdict.exit_code(),
            trace_hash: format!("{:016x}", simulated.trace_hash),
            replay: simulated.replay_command(),
            drawn: &simulated.drawn,
            log: &simulated.log,
        };
        format.print(&report, |_| String::new())?;
        conclude(&simulated.verdict)
    }
}

fn compare(record: &Path, format: OutputFormat) -> Result<(), CliError> {
    let file = File::open(record).with_context(|| format!("cannot read {}", record.display()))?;
    let parity = match replay_record(BufReader::new(file)) {
        Ok(parity) => parity,
        Err(RecordError::Diverged(diverged)) => {
            output::print_line(&format!("WRONG: the replay differs from the record: {diverged}"))?;
            return Err(exit_with(DIVERGED));
        }
        Err(error) => return Err(anyhow::Error::from(error).context(record.display().to_string()).into()),
    };
    let replayed = parity.replayed;
    let compared = RecordComparison {
        steps: replayed.steps,
        effects: replayed.effects,
        states: replayed.states,
        applied: replayed.applied,
        cut_short: parity.cut_short,
    };
    format.print(&compared, |compared| {
        let cut = if compared.cut_short {
            "; the last line of the record is incomplete, as after a kill"
        } else {
            ""
        };
        format!(
            "no difference: {} inputs, {} effects and {} states compared, up to entry {}{cut}",
            compared.steps, compared.effects, compared.states, compared.applied
        )
    })
}
