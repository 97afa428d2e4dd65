//! Reads jobs from JSON: a list, pages of a list, or one record after another. The first record determines which
//! scheduler they come from.

use serde_json::{Map, Value};

use super::super::{Workload, spot};
use super::history::HistoryJobs;
use super::json::read_records;
use super::reader::JobReader;
use super::systems::{JobSystem, SLURM, SYSTEMS, TABLE};
use super::table::plain;
use super::text::TraceText;
use super::{TraceError, TraceFormat, TraceOptions};

/// The maximum length in bytes of a value's path. Values with longer paths are ignored.
const MAX_PATH: usize = 512;
/// The maximum number of pools in a trace. Azure ML's workspaces have far fewer computes.
const MAX_POOLS: usize = 10_000;

enum JsonJobs<'a> {
    History(Box<HistoryJobs>),
    Named(Box<JobReader<'a>>),
}

/// Reads the jobs of a JSON trace. If `system` is `None`, the scheduler is detected from the keys.
pub(crate) fn read(
    text: TraceText<'_>,
    system: Option<&'static JobSystem>,
    options: &TraceOptions,
) -> Result<Workload, TraceError> {
    let mut jobs = None;
    read_records(text.reader(), &mut |line, record| {
        if record.contains_key("gap_seconds")
            || record.get("metadata").is_some_and(|metadata| metadata.get("gap_seconds").is_some())
        {
            return Err(TraceError::at(line, spot::NO_JOBS));
        }
        match jobs.get_or_insert_with(|| (line, JsonJobs::for_first(&record, system, options))) {
            (_, JsonJobs::History(jobs)) => jobs.take(line, record),
            (_, JsonJobs::Named(reader)) => take(reader, line, record),
        }
    })?;
    match jobs {
        Some((_, JsonJobs::History(jobs))) => jobs.finish(),
        Some((line, JsonJobs::Named(reader))) => reader.finish(line),
        None => Err(TraceError::new("the trace has no rows")),
    }
}

impl<'a> JsonJobs<'a> {
    fn for_first(
        record: &Map<String, Value>,
        system: Option<&'static JobSystem>,
        options: &'a TraceOptions,
    ) -> Self {
        let named = |system| JsonJobs::Named(Box::new(JobReader::new(system, options, b',')));
        if let Some(system) = system {
            return named(system);
        }
        let keys: Vec<String> = record.keys().map(|key| plain(key)).collect();
        let has = |markers: &str| {
            markers.split(' ').any(|marker| keys.iter().any(|key| key == marker && !key.is_empty()))
        };
        let mut table = JobReader::new(&TABLE, options, b',');
        for key in record.keys() {
            table.register_column(key);
        }
        let is_nested =
            |key: &&str| record.get(*key).is_some_and(|value| value.is_array() || value.is_object());
        let has_parts = ["attempts", "elements", "need"].iter().any(is_nested);
        if options.columns.is_empty()
            && (has_parts || (has("submittedat submittedtime") && !table.has_sizes()))
        {
            return JsonJobs::History(Box::new(HistoryJobs::new(options)));
        }
        // Slurm's markers are mostly column names that custom records may also use, so detect Slurm JSON by its nested
        // fields.
        let is_marked = |system: &&JobSystem| {
            if system.format == SLURM.format {
                ["tres", "time"].iter().any(is_nested)
            } else {
                has(system.markers)
            }
        };
        named(SYSTEMS.into_iter().find(is_marked).unwrap_or(&TABLE))
    }
}

fn take(reader: &mut JobReader<'_>, line: u64, mut record: Map<String, Value>) -> Result<(), TraceError> {
    match reader.format() {
        // This record comes from `az ml compute list`, and describes the nodes of a compute target's jobs.
        TraceFormat::AzureMl
            if record.contains_key("provisioning_state") && !record.contains_key("status") =>
        {
            let text =
                |key: &str| record.get(key)?.as_str().filter(|text| text.len() < MAX_PATH).map(str::to_owned);
            if reader.pool_sizes.len() < MAX_POOLS {
                reader.pool_sizes.extend(text("name").zip(text("size")));
            }
            return Ok(());
        }
        TraceFormat::Kubernetes => {
            let containers = take_containers(&mut record);
            record.insert("containers".to_owned(), containers);
        }
        _ => {}
    }
    record.iter().try_for_each(|(key, value)| put(reader, line, key, value))?;
    reader.end_row(line)
}

/// Removes the pod template from a Kubernetes Job, and returns the resource requests of each container. A limit is used
/// in place of a missing request.
fn take_containers(job: &mut Map<String, Value>) -> Value {
    let template =
        job.get_mut("spec").and_then(|spec| spec.as_object_mut()?.remove("template")).unwrap_or_default();
    let requests = |container: &Value| {
        let parts =
            ["limits", "requests"].into_iter().filter_map(|part| container["resources"][part].as_object());
        Value::Object(parts.flatten().map(|(name, amount)| (name.clone(), amount.clone())).collect())
    };
    template["spec"]["containers"].as_array().into_iter().flatten().map(requests).collect()
}

/// Passes each value in `value` to `reader` under its path, such as `time.start`. A list item is named by its `type`,
/// and its value is its `count` if it has one.
fn put(reader: &mut JobReader<'_>, line: u64, path: &str, value: &Value) -> Result<(), TraceError> {
    match value {
        _ if path.len() > MAX_PATH => Ok(()),
        Value::Null => reader.put(line, path, ""),
        Value::String(text) => reader.put(line, path, text),
        Value::Bool(_) | Value::Number(_) => reader.put(line, path, &value.to_string()),
        // Slurm wraps optional numbers in an object with `set` and `infinite` flags.
        Value::Object(parts) if parts.contains_key("number") => {
            let is_set = value["set"] != false && value["infinite"] != true;
            put(reader, line, path, if is_set { &value["number"] } else { &Value::Null })
        }
        Value::Object(parts) => {
            parts.iter().try_for_each(|(key, part)| put(reader, line, &format!("{path}.{key}"), part))
        }
        Value::Array(items) => items.iter().try_for_each(|item| {
            let path = match (item["type"].as_str(), item["name"].as_str().filter(|name| !name.is_empty())) {
                (Some(kind), Some(name)) => format!("{path}.{kind}/{name}"),
                (Some(kind), None) => format!("{path}.{kind}"),
                (None, _) => path.to_owned(),
            };
            put(reader, line, &path, item.get("count").unwrap_or(item))
        }),
    }
}
