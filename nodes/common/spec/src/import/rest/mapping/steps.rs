//! The fields of steps and components. Most are already the keys of files, and the pipeline compiler reports those that
//! it does not support.

use serde_json::{Value, json};

use super::FieldForm::{self, Address, Custom, Each, Id, Map, Or, ReadOnly, Same, Text, Unless, With};
use super::ids::unpack_id;
use super::jobs::{ENTRY, LIMITS, OUTPUT, POLICY, RUN, normalize_sampling};
use super::{FieldReader, FieldTable, FieldWriter, LABELS, RESOURCE, entries, set, take, text_of};
use crate::pipeline::PipelineDocument;
use crate::serving::read_conda_text;

pub(super) const COMPONENT: FieldForm = Map(&[("properties>", Map(VERSION)), RESOURCE]);
const VERSION: FieldTable = &[
    ("componentSpec>", Map(SPECIFICATION)),
    ("description", Same),
    ("tags", LABELS),
    ("properties", Or("{}", &Custom(read_properties, |to, keys| to.write(LABELS, keys)))),
    ("isAnonymous isArchived provisioningState stage", ReadOnly),
];
const SPECIFICATION: FieldTable = &[
    ("_source $schema sourceJobId author", ReadOnly),
    // The Azure ML client has already merged these files into the code.
    ("additional_includes", ReadOnly),
    ("type", Or("command", &Same)),
    ("jobs", Each(&STEP)),
    ("mini_batch_size", Unless("0", &Text)),
    ("", With(PARALLEL)),
    ("", With(PROGRAM)),
];
const PROGRAM: FieldTable = &[
    ("code", Custom(|from, id| from.read(Id("codes"), id), |to, value| reference(to, "codes", value))),
    (
        "environment",
        Custom(
            |from, id| from.read(Id("environments"), id),
            |to, value| reference(to, "environments", value),
        ),
    ),
    ("*", Same),
];
const PARALLEL: FieldTable = &[
    ("task", Map(PROGRAM)),
    ("mini_batch_size", Unless("0", &Same)),
    ("partition_keys", Custom(read_partition_keys, |_, names| text_of(names).into())),
];

pub(super) const STEP: FieldForm = Custom(read_step, write_step);
const ANY_STEP: FieldTable = &[
    ("name _source $schema", ReadOnly),
    ("componentId>component", Id("components")),
    ("outputs", Each(&Or(r#"{"job_output_type":"uri_folder"}"#, &OUTPUT))),
    ("", With(RUN)),
    ("*", Same),
];
const PLAIN: FieldTable = &[LIMITS, ENTRY, ("", With(PARALLEL)), ("", With(ANY_STEP))];
const SWEEP: FieldTable = &[
    ("trial>", Map(&[("componentId>trial", Id("components"))])),
    ("sampling_algorithm", Custom(|_, body| body.clone(), |_, keys| normalize_sampling(keys))),
    ("limits", Map(&[("max_total_trials max_concurrent_trials timeout trial_timeout", Same)])),
    POLICY,
    // This row keeps the `*` row from writing `trial` a second time.
    ("trial", ReadOnly),
    ("", With(ANY_STEP)),
];
const AUTOML: FieldTable = &[
    ("training_data validation_data test_data", Custom(read_table, |_, data| data.clone())),
    ("", With(ANY_STEP)),
];

/// The keys of a step for which a body has no field. They are encoded in the id of the step's component.
const PACKED: [&str; 7] =
    ["component", "command", "code", "environment", "tidegate", "depends_on", "is_deterministic"];

fn table(step: &Value) -> FieldTable {
    match step {
        _ if PipelineDocument::is_automl(step) => AUTOML,
        _ if PipelineDocument::is_sweep(step) => SWEEP,
        _ => PLAIN,
    }
}

fn read_step(from: &mut FieldReader<'_>, body: &Value) -> Value {
    let mut step = from.map(table(body), body);
    if let Some(packed) = body["componentId"].as_str().and_then(unpack_id) {
        take(&mut step, "component");
        entries(&packed).for_each(|(key, value)| set(&mut step, key, value.clone()));
    }
    step
}

fn write_step(to: FieldWriter<'_>, keys: &Value) -> Value {
    let mut step = keys.clone();
    let packed: Value = PACKED.into_iter().filter_map(|key| Some((key, take(&mut step, key)?))).collect();
    if !PipelineDocument::is_sweep(keys) {
        let is_named = keys["component"].is_string() && entries(&packed).count() == 1;
        set(&mut step, "component", if is_named { keys["component"].clone() } else { packed });
    }
    let default = match keys {
        _ if PipelineDocument::is_sweep(keys) => "sweep",
        _ if PipelineDocument::is_parallel(keys) => "parallel",
        _ => keys["component"]["type"].as_str().unwrap_or("command"),
    };
    set(&mut step, "type", keys["type"].as_str().unwrap_or(default).to_lowercase());
    FieldWriter { is_step: true, ..to }.map(table(keys), &step)
}

/// Returns the id of `value` in `collection`, with the prefix `azureml:`. The client reads a component as it reads a
/// file, where an id needs that prefix.
fn reference(to: FieldWriter<'_>, collection: &str, value: &Value) -> Value {
    format!("azureml:{}", to.id(collection, value).trim_start_matches("azureml:")).into()
}

/// Decodes the partition keys, which are a list encoded as a JSON string. For a step that it has fetched, the client
/// encodes that string several more times.
fn read_partition_keys(_: &mut FieldReader<'_>, body: &Value) -> Value {
    let mut keys = body.clone();
    while let Some(Ok(decoded)) = keys.as_str().map(serde_json::from_str::<Value>) {
        keys = decoded;
    }
    keys
}

/// Reads a component's properties, without the client's own hash, which carries no information about the component.
fn read_properties(_: &mut FieldReader<'_>, body: &Value) -> Value {
    let mut all = body.clone();
    take(&mut all, "client_component_hash");
    all
}

/// Reads a data input of an AutoML step. Data that is not bound arrives as Python prints a `dict`, which is valid YAML
/// too.
fn read_table(from: &mut FieldReader<'_>, body: &Value) -> Value {
    let printed =
        body.as_str().filter(|text| text.starts_with('{')).and_then(|text| read_conda_text("", text).ok());
    from.read(Map(&[("path", Address), ("*", Same)]), &printed.unwrap_or_else(|| json!(body)))
}
