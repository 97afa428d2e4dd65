//! The options that name a trace file and control how it is parsed.

use clap::Args;
use std::path::PathBuf;
use tidegate_planner::workload::{ColumnNames, DateOrder, TraceEncoding, TraceFormat, TraceOptions};

#[derive(Debug, Args)]
pub(super) struct TraceArgs {
    /// Job history from Slurm, Azure ML, PBS, LSF, Grid Engine, Kubernetes or Tidegate, an SWF log, or a table of jobs; it
    /// may be gzipped
    #[arg(long, value_name = "FILE")]
    pub(super) trace: Option<PathBuf>,
    /// Format of the trace: azureml, sacct, pbs, lsf, sge, kubernetes, swf, table or json [default: detected]
    #[arg(long, value_name = "FORMAT", requires = "trace")]
    format: Option<TraceFormat>,
    /// Encoding of a trace without a byte order mark, such as windows-1252 [default: utf-8]
    #[arg(long, value_name = "NAME", requires = "trace")]
    encoding: Option<TraceEncoding>,
    /// Column mapping, such as `submit=when,duration=took:min,gpus=cards`; for a trace without a header, list all columns
    /// in order
    #[arg(long, value_name = "LIST", requires = "trace")]
    columns: Option<ColumnNames>,
    /// How to read dates such as 03/04/2017: day-first or month-first
    #[arg(long, value_name = "ORDER")]
    dates: Option<DateOrder>,
    /// GPUs per node, used to split larger jobs if the trace has no node counts
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=64))]
    node_gpus: u32,
}

impl TraceArgs {
    pub(super) fn options(&self) -> TraceOptions {
        TraceOptions {
            format: self.format,
            encoding: self.encoding,
            dates: self.dates,
            node_gpus: self.node_gpus,
            columns: self.columns.clone().unwrap_or_default(),
            ..TraceOptions::default()
        }
    }
}
