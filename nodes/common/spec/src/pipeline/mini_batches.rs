//! Reads the task of a parallel step and its settings, and writes the commands that carry it out.

use std::fmt::Write;

use super::expression::{InputValue, InputValues, expressions};
use super::ports::OutputKinds;
use super::{instead, present};
use crate::diagnostics::error::SpecError;
use crate::job::DataKind;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::shell::quoted;

/// The name of the input that receives the Python programs that Tidegate ships, and the placeholder text that it has
/// until admission.
pub const PROGRAMS_INPUT: (&str, &str) = ("tidegate_programs", "tidegate:programs");
/// The name of the shards' output, which is also the input of the step that merges it.
pub const SHARDS: &str = "tidegate_shards";
/// The placeholder for a shard's output folder. The shard replaces it with a folder of its checkpoint, so that its
/// script's files outlast a lost node.
pub(super) const OUTPUTS: &str = "@tidegate-outputs@";

/// The keys of a parallel step that specify how its input is split and how mini-batches are retried.
pub(crate) const SETTINGS: &[&str] = &[
    "mini_batch_size",
    "partition_keys",
    "max_concurrency_per_instance",
    "retry_settings",
    "error_threshold",
    "mini_batch_error_threshold",
    "logging_level",
];

pub(super) const TASK_TYPES: &[&str] = &["run_function", "function", "model"];
const TASK: MapSchema = MapSchema {
    known: &[
        "type",
        "code",
        "entry_script",
        "environment",
        "program_arguments",
        "append_row_to",
        "model",
        "model_name",
    ],
    read_only: &[],
};
const RETRIES: MapSchema = MapSchema { known: &["max_retries", "timeout"], read_only: &[] };
const MAX_SHARDS: i64 = 10_000;

pub(super) struct MiniBatchTask {
    pub(super) shards: i64,
    /// The name of the input that is split into mini-batches.
    pub(super) input: String,
    pub(super) shard_command: String,
    pub(super) merge_command: String,
}

impl MiniBatchTask {
    pub(super) fn read(
        step: &Field<'_>,
        inputs: &InputValues,
        outputs: &OutputKinds,
    ) -> Result<MiniBatchTask, SpecError> {
        let step = Fields::of(step)?;
        let task = step.required("task")?.read_map(&TASK)?;
        let types: Vec<_> = TASK_TYPES.iter().map(|keyword| (*keyword, ())).collect();
        task.read("type", |field| field.parse_choice(&types, str::to_lowercase))?;
        let input = parse_data_input(&step.required("input_data")?, inputs)?;
        let program = |name| format!("python3 \"${{{{inputs.{}}}}}/tidegate_{name}.py\"", PROGRAMS_INPUT.0);
        let mut options = vec![("input", format!("\"${{{{inputs.{input}}}}}\""))];
        options.push(("results", format!("\"${{{{outputs.{SHARDS}}}}}\"")));
        options.extend(read_script_options(&task, inputs)?);
        options.extend(cut_options(&step, &inputs[&input])?);
        options.extend(read_fault_options(&step)?);
        let folders = outputs.iter().filter(|(_, kind)| **kind != Some(DataKind::UriFile));
        options.extend(folders.map(|(name, _)| ("folder", name.clone())));
        let mut shard_command = program("parallel");
        let mut merge_command = program("merge");
        let _ = write!(merge_command, " \"${{{{inputs.{SHARDS}}}}}\"");
        if let Some(field) = present(&task, "append_row_to") {
            shard_command.push_str(" --keep-rows");
            let _ = write!(merge_command, " --rows {}", parse_rows_file(&field, outputs)?);
        }
        for (name, value) in options {
            let _ = write!(shard_command, " --{name}={value}");
        }
        let arguments = present(&task, "program_arguments");
        let text = arguments.as_ref().map(Field::text).transpose()?.unwrap_or_default();
        for (_, segments) in expressions(&text) {
            if let Some(field) = &arguments
                && let ["outputs", name] = segments[..]
            {
                find_output(field, name, outputs)?;
            }
        }
        let text = redirect_outputs(&text, outputs).replace("\\\n", " ").replace('\n', " ");
        let _ = write!(shard_command, " -- {}", text.trim());
        let resources = present(&step, "resources").map(|field| Fields::of(&field)).transpose()?;
        let find_resource = |key: &str| present(resources.as_ref()?, key);
        if let Some(max) = find_resource("max_instance_count")
            && max.count(1)? > 1
        {
            return Err(max.contradiction(
                "the shards of a parallel step already start as nodes become free; set only `instance_count`",
            ));
        }
        let shards = find_resource("instance_count").map_or(Ok(1), |count| count.integer(1, MAX_SHARDS))?;
        Ok(MiniBatchTask { shards, input, shard_command, merge_command })
    }
}

type ShardOptions = Vec<(&'static str, String)>;

/// Parses `${{inputs.NAME}}` and returns the name, which must be that of a file or directory among `inputs`.
fn parse_data_input(field: &Field<'_>, inputs: &InputValues) -> Result<String, SpecError> {
    let text = field.text()?;
    let found = expressions(&text).next().filter(|(place, _)| place.len() == text.trim().len());
    let ["inputs", name] = found.unwrap_or_default().1[..] else {
        return Err(field.invalid("`${{inputs.NAME}}`, which names a file or directory under `inputs`"));
    };
    match inputs.get(name) {
        Some(InputValue::Data(_) | InputValue::Open) => Ok(name.to_owned()),
        Some(_) => {
            Err(field.contradiction(format!("the input `{name}` is no file or directory; give it a `path`")))
        }
        None => {
            let known = instead(name, inputs.keys().map(String::as_str));
            Err(field.contradiction(format!("the step has no input `{name}`; {known}")))
        }
    }
}

fn find_output(field: &Field<'_>, name: &str, outputs: &OutputKinds) -> Result<Option<DataKind>, SpecError> {
    outputs.get(name).copied().ok_or_else(|| {
        let known = instead(name, outputs.keys().map(String::as_str));
        field.contradiction(format!("the step has no output `{name}`; {known}"))
    })
}

/// Replaces each expression for one of the step's `outputs` in `text` with the path at which a shard keeps that output.
pub(super) fn redirect_outputs(text: &str, outputs: &OutputKinds) -> String {
    let mut result = String::new();
    let mut at = 0;
    for (place, segments) in expressions(text) {
        if let ["outputs", name] = segments[..]
            && outputs.contains_key(name)
        {
            let _ = write!(result, "{}{OUTPUTS}/{name}", &text[at..place.start]);
            at = place.end;
        }
    }
    result + &text[at..]
}

/// Returns the path of the file to which the rows are appended, quoted as one shell word.
fn parse_rows_file(field: &Field<'_>, outputs: &OutputKinds) -> Result<String, SpecError> {
    let text = field.text()?;
    let wrong = || field.invalid("`${{outputs.NAME}}`, or for a directory also `${{outputs.NAME}}/FILE`");
    let (place, segments) =
        expressions(&text).next().filter(|(place, _)| place.start == 0).ok_or_else(wrong)?;
    let ["outputs", name] = segments[..] else { return Err(wrong()) };
    let file = match (find_output(field, name, outputs)?, text[place.end..].trim_end()) {
        (Some(DataKind::UriFile), "") => String::new(),
        (Some(DataKind::UriFile), _) => return Err(wrong()),
        (_, "") => "/parallel_run_step.txt".to_owned(),
        (_, file) if file.starts_with('/') && !file.ends_with('/') && !file.contains("/../") => quoted(file),
        _ => return Err(wrong()),
    };
    Ok(format!("\"${{{{outputs.{name}}}}}\"{file}"))
}

fn read_script_options(task: &Fields<'_>, inputs: &InputValues) -> Result<ShardOptions, SpecError> {
    let mut options = Vec::new();
    if let Some(model) = present(task, "model") {
        options.push(("model", format!("\"${{{{inputs.{}}}}}\"", parse_data_input(&model, inputs)?)));
        options.push(("model-name", quoted(&task.text("model_name")?.unwrap_or_else(|| "model".to_owned()))));
    }
    // The entry script is optional for an MLflow model.
    if options.is_empty() || present(task, "entry_script").is_some() {
        options.push(("script", quoted(&task.required("entry_script")?.text()?)));
        task.required("code")?;
    }
    Ok(options)
}

/// Returns the shard options that split `input` into mini-batches. As in Azure ML, a size without a unit counts files,
/// or bytes if the input is a table.
fn cut_options(step: &Fields<'_>, input: &InputValue) -> Result<ShardOptions, SpecError> {
    let is_evaluated = |mode: &String| mode.to_lowercase().starts_with("eval_");
    let is_table = matches!(input, InputValue::Data(data)
        if data.kind == Some(DataKind::Mltable) && !data.mode.as_ref().is_some_and(is_evaluated));
    let keys = present(step, "partition_keys").map_or(Ok(Vec::new()), |keys| keys.list())?;
    let (mut unit, mut size) = if is_table { ("bytes", 1 << 20) } else { ("files", 10) };
    if let Some(field) = present(step, "mini_batch_size") {
        if !keys.is_empty() {
            return Err(
                field.contradiction("each partition is one mini-batch; remove this key, or `partition_keys`")
            );
        }
        let text = field.text()?.to_lowercase();
        let (number, suffix) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let wrong = || {
            field.invalid("a number of files such as 10, or a part of a table such as `500 rows` or `10kb`")
        };
        let factor: u64;
        (unit, factor) = match suffix.trim() {
            "" => (unit, 1),
            "file" | "files" => ("files", 1),
            "row" | "rows" => ("rows", 1),
            "b" => ("bytes", 1),
            "kb" => ("bytes", 1 << 10),
            "mb" => ("bytes", 1 << 20),
            "gb" => ("bytes", 1 << 30),
            _ => return Err(wrong()),
        };
        size = u64::from(number.parse::<u32>().ok().filter(|count| *count > 0).ok_or_else(wrong)?) * factor;
    } else if !keys.is_empty()
        && matches!(input, InputValue::Data(data) if data.kind == Some(DataKind::UriFile))
    {
        unit = "rows";
    }
    let mut options = vec![("unit", unit.to_owned()), ("size", size.to_string())];
    for key in keys {
        options.push(("partition-key", quoted(&key.text()?)));
    }
    Ok(options)
}

fn read_fault_options(step: &Fields<'_>) -> Result<ShardOptions, SpecError> {
    let retries = present(step, "retry_settings").map(|field| field.read_map(&RETRIES)).transpose()?;
    let retry = |key| present(retries.as_ref()?, key);
    let number = |field: Option<Field<'_>>, min, max, default: i64| {
        field.map_or(Ok(default), |field| field.integer(min, max)).map(|number| number.to_string())
    };
    let levels = ["debug", "info", "warning"].map(|level| (level, level));
    let level = present(step, "logging_level")
        .map_or(Ok("info"), |field| field.parse_choice(&levels, str::to_lowercase))?;
    let mut options = vec![
        ("concurrency", number(present(step, "max_concurrency_per_instance"), 1, 1024, 1)?),
        ("retries", number(retry("max_retries"), 0, 1000, 2)?),
        ("timeout", retry("timeout").map_or(Ok(0), |field| field.duration(1))?.to_string()),
        ("logging-level", level.to_uppercase()),
    ];
    // The shards must know whether any threshold is stated, because otherwise no item may fail.
    for (option, key) in
        [("error-threshold", "error_threshold"), ("mini-batch-error-threshold", "mini_batch_error_threshold")]
    {
        if let Some(field) = present(step, key) {
            options.push((option, field.integer(-1, i64::MAX)?.to_string()));
        }
    }
    Ok(options)
}
