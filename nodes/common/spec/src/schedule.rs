//! Reads schedule files, which specify a job and the times at which it is submitted.

mod cron;
mod template;
mod times;
mod trigger;
pub(crate) mod zone;

pub use template::ScheduledRun;
pub use times::{ScheduleAction, ScheduleFacts};
pub use trigger::Trigger;

use std::path::{Path, PathBuf};

use serde_json::{Map, json};

use crate::diagnostics::bare_durations::find_bare_durations;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::import::rest::rest_body;
use crate::reader::document::{Document, read_root};
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::load::read_source;
use crate::reader::source_map::SourceMap;
use crate::reader::tree::{TextPosition, Value, YamlNode, parse_yaml};

const SCHEMA: MapSchema = MapSchema {
    known: &[
        "$schema",
        "name",
        "display_name",
        "description",
        "tags",
        "properties",
        "trigger",
        "create_job",
        "tidegate",
    ],
    read_only: &["id", "creation_context", "is_enabled", "provisioning_state"],
};
const SETTINGS: MapSchema = MapSchema { known: &["overlap"], read_only: &[] };

/// A schedule as read from its file.
#[derive(Debug)]
pub struct ScheduleFile {
    pub name: Option<String>,
    /// The schedule's other keys, as the REST API accepts them. `create_job` is among them only if it names a run.
    pub definition: serde_json::Value,
    /// The job with its overrides applied, and the folder to which its paths are relative. `None` if `create_job` names
    /// a run.
    pub job: Option<(Document, PathBuf)>,
    /// Warnings about overrides whose text YAML has changed.
    pub warnings: Vec<SpecError>,
}

impl ScheduleFile {
    /// Reads a schedule, and the job file that it names.
    ///
    /// # Errors
    /// When a file cannot be read or is wrong, and for schedules of anything but jobs.
    pub fn read(path: &Path) -> Result<ScheduleFile, SpecError> {
        let source = read_source(path)?;
        let tree = parse_yaml(&source)?;
        let root = Field::root(&tree, &source);
        for (key, what) in [
            ("create_monitor", "schedules that monitor models"),
            ("import_data", "schedules that import data"),
        ] {
            if let Some(field) = Fields::of(&root)?.get(key) {
                let advice = Some("write that work as a job, and name it under `create_job`");
                return Err(field.error(SpecProblem::Unsupported { what: what.to_owned(), advice }));
            }
        }
        let fields = root.read_map(&SCHEMA)?;
        let trigger = fields.required("trigger")?;
        let create_job = fields.required("create_job")?;
        Trigger::read(&trigger)?;
        let mut definition = json!({"trigger": trigger.node.to_json()});
        for key in ["display_name", "description"] {
            if let Some(text) = fields.text(key)? {
                definition[key] = text.into();
            }
        }
        for (key, map) in ["tags", "properties"].into_iter().filter_map(|key| Some((key, fields.get(key)?))) {
            definition[key] = map.object()?.into();
        }
        if let Some(settings) = fields.read("tidegate", |field| field.read_map(&SETTINGS))? {
            definition["tidegate"] =
                json!({"overlap": settings.read("overlap", Field::boolean)?.unwrap_or(false)});
        }
        let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut warnings = Vec::new();
        let job = read_job(&root, &create_job, folder, &mut warnings)?;
        if job.is_none() {
            definition["create_job"] = create_job.node.to_json();
        }
        Ok(ScheduleFile { name: fields.text("name")?, definition, job, warnings })
    }

    /// Returns the request body that Azure ML's client sends for the schedule.
    pub fn rest_body(&self) -> serde_json::Value {
        let keys = &self.definition;
        let job = match &self.job {
            Some((job, _)) => json!(rest_body(job))["properties"].take(),
            None => json!({"sourceJobId": keys["create_job"].get("job").unwrap_or(&keys["create_job"])}),
        };
        let mut all = json!({
            "description": keys["description"], "displayName": keys["display_name"],
            "tags": keys.get("tags").unwrap_or(&json!({})), "properties": keys.get("properties").unwrap_or(&json!({})),
            "action": {"actionType": "CreateJob", "jobDefinition": job}, "trigger": rest_trigger(&keys["trigger"]),
        });
        if let Some(all) = all.as_object_mut() {
            all.retain(|_, value| !value.is_null());
        }
        json!({"properties": all})
    }
}

fn rest_trigger(keys: &serde_json::Value) -> serde_json::Value {
    let mut body = Map::new();
    for (key, value) in keys.as_object().into_iter().flatten() {
        let text = value.as_str().unwrap_or_default();
        let list = || if value.is_array() { value.clone() } else { json!([value]) };
        let (key, value) = match key.as_str() {
            "type" => {
                ("triggerType", json!(if text.eq_ignore_ascii_case("cron") { "Cron" } else { "Recurrence" }))
            }
            "start_time" => ("startTime", json!(text.replacen('T', " ", 1))),
            "end_time" => ("endTime", json!(text.replacen('T', " ", 1))),
            "time_zone" => ("timeZone", value.clone()),
            "schedule" => ("schedule", rest_trigger(value)),
            "week_days" => ("weekDays", list()),
            "month_days" => ("monthDays", list()),
            key @ ("hours" | "minutes") => (key, list()),
            key => (key, value.clone()),
        };
        body.insert(key.to_owned(), value);
    }
    if keys.get("type").is_some() {
        body.entry("timeZone").or_insert(json!("UTC"));
    }
    body.into()
}

/// Reads the job under `create_job`, and returns it with the folder to which its paths are relative. Returns `None` for
/// `azureml:RUN`, whose job the server has.
fn read_job(
    root: &Field<'_>,
    field: &Field<'_>,
    folder: &Path,
    warnings: &mut Vec<SpecError>,
) -> Result<Option<(Document, PathBuf)>, SpecError> {
    let is_map = matches!(field.node.value, Value::Map(_));
    let Some(named) = (if is_map { Fields::of(field)?.get("job") } else { Some(field.clone()) }) else {
        return Ok(Some((read_root(&Field::root(field.node, field.source()), folder)?, folder.to_owned())));
    };
    warnings.extend(find_bare_durations(field));
    let written = named.name("the path of a job file, or `azureml:RUN`")?;
    if written.starts_with("azureml:") {
        return Ok(None);
    }
    let path: PathBuf = folder.join(written.strip_prefix("file:").unwrap_or(&written)).components().collect();
    let source = read_source(&path).map_err(|error| {
        let what = format!(
            "the job file `{}` {}; correct the path, or name a run as `azureml:RUN`",
            path.display(),
            error.problem()
        );
        named.error(SpecProblem::LocalPath { what })
    })?;
    let mut tree = parse_yaml(&source)?;
    if let Value::Map(overrides) = &field.node.value {
        let job = tree.to_json();
        let overrides_json = field.node.to_json();
        // Skip the check if the pipeline refers to a component, which declares the inputs itself.
        let inputs = Fields::of(field)?.get("inputs").filter(|_| job["component"].is_null());
        for (name, input) in inputs.and_then(|field| field.entries().ok()).unwrap_or_default() {
            // Strip spaces first, because an expression may have them inside its braces.
            let is_used = |keys: &serde_json::Value| {
                keys.to_string().replace(' ', "").contains(&format!("inputs.{name}}}"))
            };
            if job["inputs"].get(name).is_none() && !is_used(&job) && !is_used(&overrides_json) {
                let known =
                    job["inputs"].as_object().into_iter().flat_map(|all| all.keys().map(String::as_str));
                let near = crate::diagnostics::suggestion::nearest(name, known)
                    .map_or_else(|| "remove it".to_owned(), |near| format!("did you mean `{near}`?"));
                return Err(input.contradiction(format!("the job has no such input; {near}")));
            }
        }
        let overrides = overrides.iter().filter(|entry| entry.key != "job").cloned().collect();
        overlay(&mut tree, without_positions(YamlNode { value: Value::Map(overrides), ..*field.node }));
    }
    let folder = path.parent().unwrap_or(folder);
    let job = read_root(&Field::root(&tree, &source), folder).map_err(|error| {
        match (error.place().line, &error.place().key) {
            (None | Some(0), Some(key)) if is_map => {
                SourceMap::of(root).error(&format!("create_job.{key}"), error.problem().clone())
            }
            _ => error,
        }
    })?;
    Ok(Some((job, folder.to_owned())))
}

/// Merges maps key by key, as Azure ML's client does. Any other value is replaced.
fn overlay(node: &mut YamlNode, over: YamlNode) {
    match (&mut node.value, over.value) {
        (Value::Map(entries), Value::Map(overrides)) => {
            for entry in overrides {
                match entries.iter_mut().find(|known| known.key == entry.key) {
                    Some(known) if matches!(entry.node.value, Value::Map(_)) => {
                        overlay(&mut known.node, entry.node)
                    }
                    Some(known) => *known = entry,
                    None => entries.push(entry),
                }
            }
        }
        (_, value) => *node = YamlNode { value, ..over },
    }
}

/// Clears all positions in `node`. Positions in the schedule's file would be wrong in the job's.
fn without_positions(node: YamlNode) -> YamlNode {
    let position = TextPosition::default();
    let value = match node.value {
        Value::List(items) => Value::List(items.into_iter().map(without_positions).collect()),
        Value::Map(entries) => Value::Map(
            entries
                .into_iter()
                .map(|entry| crate::reader::tree::YamlEntry {
                    position,
                    node: without_positions(entry.node),
                    ..entry
                })
                .collect(),
        ),
        scalar => scalar,
    };
    YamlNode { value, position }
}
