//! The jobs of a scenario: a trace, or the settings for generating them.

use super::amounts::{millis, parse_number, parse_percent};
use crate::diagnostics::error::SpecError;
use crate::job::{parse_memory, parse_vcpu};
use crate::reader::fields::{Field, MapSchema};
use crate::reader::tree::Value;
use crate::values::moment::parse_start;
use crate::values::size::MemorySize;

#[derive(Debug, Clone, PartialEq)]
pub enum PlanWorkload {
    Trace {
        /// The path of the trace, relative to the scenario file.
        path: String,
        format: Option<String>,
        encoding: Option<String>,
        dates: Option<String>,
        node_gpus: Option<u32>,
        /// The columns of the trace. Each is `FIELD=COLUMN`, or the name of the next column of a table without a
        /// header.
        columns: Vec<String>,
        /// The number of jobs to simulate, in percent of those in the trace.
        load: u32,
    },
    Drawn {
        generator: PlanGenerator,
        load: u32,
    },
}

/// The settings for generating random jobs. Times are in seconds.
#[derive(Debug, Clone, PartialEq)]
pub struct PlanGenerator {
    pub length: u64,
    /// The start of the workload, in microseconds since 1970.
    pub begins: Option<u64>,
    pub jobs_per_hour: Vec<f64>,
    pub run_time: PlanRunTimes,
    pub overestimate: u32,
    pub sizes: Vec<PlanJobSize>,
    /// How many jobs each team submits, relative to the others.
    pub teams: Vec<(String, u32)>,
    pub users: Vec<PlanUser>,
}

/// A user who owns a part of the generated jobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanUser {
    pub name: String,
    /// How many jobs the user submits, relative to the others.
    pub share: u32,
    pub team: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlanRunTimes {
    Equal(u64),
    Mean(u64),
    Percentiles { median: u64, p90: u64 },
}

/// The resources that a share of the generated jobs need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanJobSize {
    /// How many jobs have this size, relative to the other sizes.
    pub share: u32,
    pub instances: u32,
    pub cpus: u32,
    pub memory: Option<MemorySize>,
    pub gpus: u32,
}

/// The range of sizes that the jobs with this many `instances` get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanElasticJobs {
    pub instances: u32,
    pub min_instances: u32,
    pub max_instances: u32,
    pub instance_step: Option<u32>,
    /// The cost of a restart that the job states, in milliseconds.
    pub restart_time: Option<u64>,
}

const ELASTIC: MapSchema = MapSchema {
    known: &["instances", "min_instances", "max_instances", "instance_step", "restart_time"],
    read_only: &[],
};
const TRACE: MapSchema = MapSchema {
    known: &["trace", "format", "encoding", "dates", "node_gpus", "columns", "load"],
    read_only: &[],
};
const DRAWN: MapSchema = MapSchema { known: &["generate", "load"], read_only: &[] };
const GENERATE: MapSchema = MapSchema {
    known: &["length", "begins", "jobs_per_hour", "run_time", "overestimate", "sizes", "teams", "users"],
    read_only: &[],
};
const USER: MapSchema = MapSchema { known: &["share", "team"], read_only: &[] };
const RUN_TIME: MapSchema = MapSchema { known: &["mean", "median", "p90"], read_only: &[] };
const JOB_SIZE: MapSchema =
    MapSchema { known: &["share", "instances", "cpus", "memory", "gpus"], read_only: &[] };

impl PlanWorkload {
    pub(super) fn read(field: &Field<'_>) -> Result<PlanWorkload, SpecError> {
        let entries = field.entries()?;
        let has = |key: &str| entries.iter().any(|(name, _)| *name == key);
        if !has("trace") && !has("generate") {
            return Err(
                field.contradiction("say where the jobs come from, with `trace: FILE` or `generate:`")
            );
        }
        let is_trace = has("trace");
        let fields = field.read_map(if is_trace { &TRACE } else { &DRAWN })?;
        let load = fields.read("load", |field| parse_percent(field, 1, 10_000))?.unwrap_or(100);
        if !is_trace {
            return Ok(PlanWorkload::Drawn {
                generator: PlanGenerator::read(&fields.required("generate")?)?,
                load,
            });
        }
        Ok(PlanWorkload::Trace {
            path: fields.required("trace")?.name("the path of a trace")?,
            format: fields.text("format")?,
            encoding: fields.text("encoding")?,
            dates: fields.text("dates")?,
            node_gpus: fields.read("node_gpus", |field| field.count(1))?,
            columns: fields.read("columns", parse_columns)?.unwrap_or_default(),
            load,
        })
    }
}

/// Parses `columns`, which is a map from fields to columns, a list of all columns, or a text as for `--columns`.
fn parse_columns(field: &Field<'_>) -> Result<Vec<String>, SpecError> {
    let choice = |(name, column): (&str, Field<'_>)| Ok(format!("{name}={}", column.text()?));
    match &field.node.value {
        Value::Map(_) => field.entries()?.into_iter().map(choice).collect(),
        Value::List(_) => field.list()?.iter().map(Field::text).collect(),
        _ => Ok(field.text()?.split(',').map(str::to_owned).collect()),
    }
}

impl PlanGenerator {
    fn read(field: &Field<'_>) -> Result<PlanGenerator, SpecError> {
        let fields = field.read_map(&GENERATE)?;
        let rates = |field: &Field<'_>| super::amounts::read_one_or_more(field, parse_number);
        let moment = |field: &Field<'_>| {
            parse_start(&field.text()?).ok_or_else(|| field.invalid("a date such as 2027-03-29"))
        };
        let team = |(name, field): (&str, Field<'_>)| Ok((name.to_owned(), field.count(0)?));
        let sizes = fields.required("sizes")?.list()?;
        Ok(PlanGenerator {
            length: fields.required("length")?.duration(1)?,
            begins: fields.read("begins", moment)?,
            jobs_per_hour: rates(&fields.required("jobs_per_hour")?)?,
            run_time: PlanRunTimes::read(&fields.required("run_time")?)?,
            overestimate: fields.read("overestimate", |field| field.count(0))?.unwrap_or_default(),
            sizes: sizes.iter().map(PlanJobSize::read).collect::<Result<_, _>>()?,
            teams: fields
                .read("teams", |field| field.entries()?.into_iter().map(team).collect())?
                .unwrap_or_default(),
            users: fields
                .read("users", |field| field.entries()?.into_iter().map(PlanUser::read).collect())?
                .unwrap_or_default(),
        })
    }
}

impl PlanUser {
    /// Reads a share alone, or a map that also has the user's team.
    fn read((name, field): (&str, Field<'_>)) -> Result<PlanUser, SpecError> {
        let name = name.to_owned();
        let Value::Map(_) = &field.node.value else {
            return Ok(PlanUser { name, share: field.count(0)?, team: None });
        };
        let fields = field.read_map(&USER)?;
        let share = fields.read("share", |field| field.count(0))?.unwrap_or(1);
        Ok(PlanUser { name, share, team: fields.text("team")? })
    }
}

impl PlanRunTimes {
    fn read(field: &Field<'_>) -> Result<PlanRunTimes, SpecError> {
        let Value::Map(_) = &field.node.value else { return field.duration(1).map(PlanRunTimes::Equal) };
        let fields = field.read_map(&RUN_TIME)?;
        let time = |key: &str| fields.read(key, |field| field.duration(1));
        match (time("mean")?, time("median")?, time("p90")?) {
            (Some(mean), None, None) => Ok(PlanRunTimes::Mean(mean)),
            (None, Some(median), Some(p90)) if p90 > median => Ok(PlanRunTimes::Percentiles { median, p90 }),
            (None, Some(_), Some(_)) => Err(field.contradiction("`p90` must be longer than `median`")),
            _ => Err(field.contradiction("give either `mean`, or `median` and `p90`")),
        }
    }
}

impl PlanElasticJobs {
    pub(super) fn read(field: &Field<'_>) -> Result<PlanElasticJobs, SpecError> {
        let fields = field.read_map(&ELASTIC)?;
        let count = |key: &str| fields.read(key, |field| field.count(1));
        let instances = fields.required("instances")?.count(1)?;
        Ok(PlanElasticJobs {
            instances,
            min_instances: count("min_instances")?.unwrap_or(instances),
            max_instances: count("max_instances")?.unwrap_or(instances),
            instance_step: count("instance_step")?,
            restart_time: fields.read("restart_time", millis)?,
        })
    }
}

impl PlanJobSize {
    fn read(field: &Field<'_>) -> Result<PlanJobSize, SpecError> {
        let fields = field.read_map(&JOB_SIZE)?;
        Ok(PlanJobSize {
            share: fields.read("share", |field| field.count(0))?.unwrap_or(1),
            instances: fields.read("instances", |field| field.count(1))?.unwrap_or(1),
            cpus: parse_vcpu(&fields.required("cpus")?)?,
            memory: fields.read("memory", parse_memory)?,
            gpus: fields.read("gpus", |field| field.count(0))?.unwrap_or_default(),
        })
    }
}
