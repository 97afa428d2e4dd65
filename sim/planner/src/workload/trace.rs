//! Reads the jobs of a trace, in any of the forms in which clusters and studies publish them.
//!
//! ```text
//! text      bytes -> text: gzip, encodings; refuses what is no text
//! lines     text -> lines of limited length
//! table     lines -> the fields of rows, by column name
//! values    fields -> numbers, durations, amounts
//! dates     fields -> moments
//! units     fields -> durations and sizes, in the unit of the value or of its column
//! jobs_table, logs, json_jobs    text -> rows of named values
//! systems   what each scheduler calls the fields of a job
//! reader    rows of named values -> drafts of jobs
//! swf, history    formats with rules of their own -> drafts of jobs
//! drafts    drafts -> the workload, and the account of its rows
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::io::BufRead;
use std::str::FromStr;

use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::time::WallMicros;

use super::Workload;

mod dates;
mod drafts;
mod error;
mod fields;
mod headerless;
mod history;
mod jobs_table;
pub(crate) mod json;
mod json_jobs;
mod lines;
mod logs;
mod reader;
mod size;
mod swf;
mod systems;
pub(crate) mod table;
pub(crate) mod text;
mod units;
pub(crate) mod values;

pub use dates::{DateOrder, UnknownDateOrder};
pub use error::TraceError;
pub use fields::{ColumnNames, UnknownJobField};
pub use swf::{SwfRules, read_swf_rows};
pub use text::{TraceEncoding, UnknownEncoding};

pub(crate) use error::RowRefusal;
pub(crate) use json::JsonText;
pub(crate) use lines::Lines;

/// Options for reading a trace, which supply what the trace itself does not state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceOptions {
    /// The format of the trace. If `None`, it is detected from the first rows.
    pub format: Option<TraceFormat>,
    /// The encoding of a file without a byte order mark. If `None`, it is UTF-8.
    pub encoding: Option<TraceEncoding>,
    /// The order of day and month in dates such as `03/04/2017`. If `None`, such dates are refused.
    pub dates: Option<DateOrder>,
    pub swf: SwfRules,
    /// The number of GPUs per node. A job with more becomes a distributed job if the trace does not state its number of
    /// nodes.
    pub node_gpus: u32,
    pub columns: ColumnNames,
    /// The resources of each VM size, by the size's name in lower case.
    pub vm_sizes: BTreeMap<String, Resources>,
    /// The GPU model of each VM size that has one.
    pub gpu_models: BTreeMap<String, String>,
    /// The time at which the file was saved, if known. Dates without a year are assumed to be before it.
    pub saved: Option<WallMicros>,
    /// The start and end of the period in which the jobs were observed, if known. Jobs that had not ended are counted
    /// within this period.
    pub watched: Option<(WallMicros, WallMicros)>,
}

impl Default for TraceOptions {
    fn default() -> TraceOptions {
        TraceOptions {
            format: None,
            encoding: None,
            dates: None,
            swf: SwfRules::default(),
            node_gpus: 8,
            columns: ColumnNames::default(),
            vm_sizes: BTreeMap::new(),
            gpu_models: BTreeMap::new(),
            saved: None,
            watched: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceFormat {
    /// The Standard Workload Format of the Parallel Workloads Archive.
    Swf,
    /// The output of Slurm's `sacct`.
    Sacct,
    /// A table with one job per row, such as those of Philly, openb, Batsim and Tiresias, or a custom one.
    Table,
    /// Any jobs in JSON, such as runs as Tidegate prints them, or the `cluster_job_log` of Philly.
    Json,
    /// An accounting log of PBS or Torque, or the output of `qstat -f`.
    Pbs,
    /// LSF's `lsb.acct`, or the output of `bjobs -o`.
    Lsf,
    /// Grid Engine's accounting file, or the output of `qacct -j`.
    Sge,
    /// The output of `az ml job list`.
    AzureMl,
    /// The output of `kubectl get jobs -o json`.
    Kubernetes,
}

impl fmt::Display for TraceFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            TraceFormat::Swf => "swf",
            TraceFormat::Sacct => "sacct",
            TraceFormat::Table => "table",
            TraceFormat::Json => "json",
            TraceFormat::Pbs => "pbs",
            TraceFormat::Lsf => "lsf",
            TraceFormat::Sge => "sge",
            TraceFormat::AzureMl => "azureml",
            TraceFormat::Kubernetes => "kubernetes",
        })
    }
}

/// The error returned when parsing a name that no trace format has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{name}` is no format of traces; the formats are swf, sacct, table, json, pbs, lsf, sge, azureml and kubernetes"
)]
pub struct UnknownTraceFormat {
    name: String,
}

impl FromStr for TraceFormat {
    type Err = UnknownTraceFormat;

    fn from_str(text: &str) -> Result<TraceFormat, UnknownTraceFormat> {
        match text.to_ascii_lowercase().as_str() {
            "swf" => Ok(TraceFormat::Swf),
            "sacct" | "slurm" => Ok(TraceFormat::Sacct),
            "table" | "csv" | "philly" | "openb" | "batsim" | "tiresias" => Ok(TraceFormat::Table),
            "json" | "tidegate" => Ok(TraceFormat::Json),
            "pbs" | "torque" => Ok(TraceFormat::Pbs),
            "lsf" => Ok(TraceFormat::Lsf),
            "sge" | "gridengine" => Ok(TraceFormat::Sge),
            "azureml" | "azure" => Ok(TraceFormat::AzureMl),
            "kubernetes" | "k8s" => Ok(TraceFormat::Kubernetes),
            _ => Err(UnknownTraceFormat { name: error::excerpt(text) }),
        }
    }
}

/// Reads a trace, which may be gzipped. The jobs are returned in the order of their submission.
pub fn read(reader: impl BufRead, options: &TraceOptions) -> Result<Workload, TraceError> {
    let text = text::decode(reader, options.encoding)?;
    let format = options.format;
    let system = systems::SYSTEMS.into_iter().find(|system| Some(system.format) == format);
    let is_json = match format {
        Some(TraceFormat::Json | TraceFormat::AzureMl | TraceFormat::Kubernetes) => true,
        Some(TraceFormat::Swf | TraceFormat::Table) => false,
        _ => text.begins_as_json(),
    };
    let has_names = !options.columns.header.is_empty();
    if is_json && has_names {
        return Err(TraceError::new("JSON names its values itself; write `--columns FIELD=KEY,...`"));
    }
    if is_json {
        return json_jobs::read(text, system, options);
    }
    let mut lines = Lines::new(text.reader());
    let first = lines.look()?;
    if format == Some(TraceFormat::Swf) || (format.is_none() && !has_names && swf::begins(first)) {
        if !options.columns.is_empty() {
            return Err(TraceError::new(
                "the columns of the Standard Workload Format are fixed; leave out `--columns`",
            ));
        }
        return swf::read(lines, options);
    }
    match logs::form(first).filter(|form| !has_names && format.is_none_or(|format| format == form.0.format)) {
        Some(form) => logs::read(lines, form, options),
        None => jobs_table::read(lines, system, options),
    }
}

#[cfg(test)]
mod tests;
