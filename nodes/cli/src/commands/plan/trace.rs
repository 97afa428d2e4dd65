//! The options that say which jobs are simulated, and the file that they name.

use crate::error::CliError;
use anyhow::Context;
use clap::Args;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use tidegate_planner::report::JobsPart;
use tidegate_planner::workload::{ColumnNames, DateOrder, TraceFormat, TraceOptions, Workload, read};
use tidegate_provider::Catalogue;
use tidegate_scheduler::time::WallMicros;

#[derive(Debug, Args)]
pub(super) struct TraceArgs {
    /// Job history from Slurm, Azure ML, PBS, LSF, Grid Engine, Kubernetes or Tidegate, an SWF log, or a table of jobs; it
    /// may be gzipped
    #[arg(long, value_name = "FILE")]
    pub(super) trace: Option<PathBuf>,
    /// Format of the trace: azureml, sacct, pbs, lsf, sge, kubernetes, swf, table or json [default: found from its first lines]
    #[arg(long, value_name = "FORMAT", requires = "trace")]
    pub(super) format: Option<TraceFormat>,
    /// Column mapping, such as `submit=when,duration=took:min,gpus=cards`; for a trace without a header, list all columns
    /// in order
    #[arg(long, value_name = "LIST", requires = "trace")]
    pub(super) columns: Option<ColumnNames>,
    /// How to read dates such as 03/04/2017: day-first or month-first
    #[arg(long, value_name = "ORDER")]
    pub(super) dates: Option<DateOrder>,
    /// GPUs per node, used to split larger jobs if the trace has no node counts
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(super) node_gpus: u32,
}

impl TraceArgs {
    /// The trace's name and its jobs.
    pub(super) fn read(&self) -> Result<(String, Workload), CliError> {
        let Some(path) = &self.trace else {
            return Err(CliError::Usage("give the jobs to simulate with --trace FILE".to_owned()));
        };
        let options = TraceOptions {
            format: self.format,
            dates: self.dates,
            node_gpus: self.node_gpus,
            columns: self.columns.clone().unwrap_or_default(),
            ..TraceOptions::default()
        };
        let workload = read_file(path, &options)?;
        let name =
            path.file_name().map_or_else(|| path.display().to_string(), |name| name.display().to_string());
        Ok((name, workload))
    }
}

pub(super) fn read_file(path: &Path, options: &TraceOptions) -> Result<Workload, CliError> {
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    let saved = file
        .metadata()
        .and_then(|about| about.modified())
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let options = TraceOptions {
        saved: saved.map(|saved| WallMicros(saved.as_secs().saturating_mul(1_000_000))),
        vm_sizes: Catalogue::builtin()
            .sizes()
            .map(|size| (size.name.to_lowercase(), size.capacity))
            .collect(),
        ..options.clone()
    };
    let workload = read(BufReader::new(file), &options)
        .map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))?;
    if workload.jobs.is_empty() {
        Err(CliError::Usage(format!("{}: the trace has no job that can be used", path.display())))
    } else {
        Ok(workload)
    }
}

/// The columns, units and repairs, so that a misreading shows in the terminal.
pub(super) fn what_was_read(jobs: &JobsPart) -> Option<String> {
    let lines = [jobs.what_was_read(), jobs.rules()].concat();
    (!lines.is_empty()).then(|| format!("\nread\n- {}", lines.join("\n- ")))
}
