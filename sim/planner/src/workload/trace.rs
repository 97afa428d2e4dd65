//! Reads the jobs of a trace, in any of the forms in which clusters and studies publish them.
//!
//! ```text
//! text      bytes -> text: gzip, UTF-8, UTF-16; refuses what is no text
//! lines     text -> lines of limited length
//! table     lines -> the fields of rows, by column name
//! values    fields -> numbers, durations, amounts
//! dates     fields -> moments
//! swf, sacct, jobs_table, history    rows -> drafts of jobs, one module for each format
//! drafts    drafts -> the workload, and the account of its rows
//! ```

use std::fmt;
use std::io::BufRead;
use std::str::FromStr;

use super::{Workload, spot};

mod dates;
mod drafts;
mod error;
mod history;
mod jobs_table;
pub(crate) mod json;
mod lines;
mod sacct;
mod size;
mod swf;
pub(crate) mod table;
pub(crate) mod text;
pub(crate) mod values;

pub use dates::{DateOrder, UnknownDateOrder};
pub use error::TraceError;
pub use swf::{SwfRules, read_swf_rows};

pub(crate) use error::RowRefusal;
pub(crate) use json::JsonText;
pub(crate) use lines::Lines;

/// What a trace does not say about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceOptions {
    /// `None` finds the format from the first rows.
    pub format: Option<TraceFormat>,
    /// How to read dates such as `03/04/2017`. `None` refuses them.
    pub dates: Option<DateOrder>,
    pub swf: SwfRules,
    /// GPUs of a node. A job with more becomes a distributed job, if the trace does not say its number of nodes.
    pub node_gpus: u32,
}

impl Default for TraceOptions {
    fn default() -> TraceOptions {
        TraceOptions { format: None, dates: None, swf: SwfRules::default(), node_gpus: 8 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceFormat {
    /// The Standard Workload Format of the Parallel Workloads Archive.
    Swf,
    /// What Slurm's `sacct` prints.
    Sacct,
    /// A table with a job in each row, such as those of Philly, openb, Batsim and Tiresias, or one's own.
    Table,
    /// Runs as Tidegate prints them, or the `cluster_job_log` of Philly.
    Json,
}

impl fmt::Display for TraceFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            TraceFormat::Swf => "swf",
            TraceFormat::Sacct => "sacct",
            TraceFormat::Table => "table",
            TraceFormat::Json => "json",
        })
    }
}

/// No format of traces has this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is no format of traces; the formats are swf, sacct, table and json")]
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
            _ => Err(UnknownTraceFormat { name: error::excerpt(text) }),
        }
    }
}

/// Reads a trace, also a gzipped one. The jobs are in the order of their submission.
pub fn read(reader: impl BufRead, options: &TraceOptions) -> Result<Workload, TraceError> {
    let text = text::decode(reader)?;
    let format = options.format.or_else(|| text.begins_as_json().then_some(TraceFormat::Json));
    if format == Some(TraceFormat::Json) {
        return history::read(text, options);
    }
    let mut lines = Lines::new(text.reader());
    match format {
        Some(TraceFormat::Swf) => swf::read(lines, options),
        None if swf::begins(lines.look()?) => swf::read(lines, options),
        Some(TraceFormat::Sacct) => sacct::read(table::Table::open(lines, &sacct::is_header)?, options),
        Some(_) => jobs_table::read(table::Table::open(lines, &jobs_table::is_header)?, options),
        None => {
            let known = |header: &table::Header| {
                spot::is_header(header) || sacct::is_header(header) || jobs_table::is_header(header)
            };
            let table = table::Table::open(lines, &known)?;
            if spot::is_header(table.header()) {
                let problem = "this is a spot trace: when VMs were available, not which jobs ran";
                return Err(TraceError::at(table.header().line, problem));
            }
            if sacct::is_header(table.header()) {
                sacct::read(table, options)
            } else {
                jobs_table::read(table, options)
            }
        }
    }
}

#[cfg(test)]
mod tests;
