//! The fields of jobs and schedules.

use serde_json::{Value, json};

use super::FieldForm::{
    self, Address, Custom, Each, Id, Idle, Keywords, List, Map, Or, ReadOnly, Refused, Same, Text, Time,
    Unless, With,
};
use super::{
    FieldReader, FieldRow, FieldTable, FieldWriter, KEYWORD, LABELS, RESOURCE, SECONDS, entries,
    is_same_keyword, set, steps, take, text_of,
};
use crate::pipeline::{PipelineDocument, is_expression};

pub(super) const JOB: FieldForm = Custom(read_job, write_job);
const TYPES: &[(&str, FieldTable)] =
    &[("command", COMMAND), ("pipeline", PIPELINE), ("sweep", SWEEP), ("automl", AUTOML), ("spark", SPARK)];

/// The fields that jobs and steps have in common.
pub(super) const RUN: FieldTable = &[
    ("displayName description", Same),
    ("tags properties", LABELS),
    ("computeId>compute", Id("computes")),
    ("inputs", Each(&INPUT)),
    ("outputs", Each(&Or(r#"{"jobOutputType":"uri_folder"}"#, &OUTPUT))),
    ("identity", Map(IDENTITY)),
    ("services", Each(&Map(SERVICE))),
    ("queueSettings", Map(&[("jobTier", Unless("null", &KEYWORD)), ("priority", PRIORITY)])),
    ("", With(PROGRAM)),
];
const PRIORITY: FieldForm = Keywords(&[("1", "low"), ("2", "medium"), ("3", "high")]);
const PROGRAM: FieldTable = &[
    ("command", Same),
    ("codeId>code", Id("codes")),
    ("environmentId>environment", Id("environments")),
    ("environmentVariables", Each(&Text)),
    ("distribution", Custom(|from, body| from.read(Map(DISTRIBUTION), body), write_distribution)),
    RESOURCES,
];
const ANY_JOB: FieldTable = &[
    ("jobType>type", Keywords(&[("AutoML", "automl")])),
    ("experimentName parentJobName", Same),
    ("isArchived status parameters", ReadOnly),
    ("notificationSetting", Idle("a webhook tells of the end of runs")),
    ("secretsConfiguration", Refused("write `${{secrets.NAME}}` in an environment variable")),
    ("", With(RUN)),
];
const IDENTITY: FieldTable = &[
    (
        "identityType>type",
        Keywords(&[("AMLToken", "aml_token"), ("Managed", "managed"), ("Managed", "managed_identity")]),
    ),
    ("clientId objectId resourceId>msi_resource_id", Same),
];
const SERVICE: FieldTable = &[
    ("jobServiceType>type", Keywords(&[("SSH", "ssh"), ("VSCode", "vs_code")])),
    ("port", Same),
    ("nodes>", Map(&[("nodesValueType>nodes", KEYWORD)])),
    ("properties>", Map(&[("logDir sshPublicKeys", Same)])),
    ("endpoint status errorMessage", ReadOnly),
];
const DISTRIBUTION: FieldTable = &[
    ("distributionType>type", Keywords(&[("PyTorch", "pytorch"), ("TensorFlow", "tensorflow")])),
    ("parameterServerCount", Unless("0", &Same)),
    ("processCountPerInstance workerCount port address includeDashboard dashboardPort", Same),
    ("headNodeAdditionalArgs workerNodeAdditionalArgs", Same),
];
pub(super) const RESOURCES: FieldRow = (
    "resources",
    Map(&[
        ("instanceCount instanceType maxInstanceCount locations shmSize properties runtimeVersion", Same),
        ("dockerArgs", Custom(|_, line| line.clone(), |_, line| line.as_str().into())),
        (
            "dockerArgsList>docker_args",
            Custom(|_, list| list.clone(), |_, list| list.as_array().cloned().into()),
        ),
    ]),
);

const MODE: FieldRow = (
    "mode",
    Keywords(&[("ReadOnlyMount", "ro_mount"), ("ReadWriteMount", "rw_mount"), ("ReadWriteMount", "mount")]),
);
const PORT: FieldTable = &[
    MODE,
    ("pathOnCompute", Same),
    ("description", Idle("only a component describes its inputs and outputs")),
];
const INPUT: FieldForm = Custom(read_input, write_input);
const DATA_INPUT: FieldTable =
    &[("jobInputType>type", Or("uri_folder", &Same)), ("uri>path", Address), ("", With(PORT))];
const BOUND_INPUT: FieldTable =
    &[("jobInputType", Or("literal", &ReadOnly)), ("value>path", Text), ("", With(PORT))];
pub(super) const OUTPUT: FieldForm = Custom(read_output, write_output);
const DATA_OUTPUT: FieldTable = &[
    ("jobOutputType>type", Or("uri_folder", &Same)),
    // A job uses `assetName` and `assetVersion`, while a step uses `name` and `version`.
    ("uri>path assetName>name assetVersion>version name version", Text),
    ("autoDeleteSetting", Refused("outputs are kept as long as their run")),
    ("", With(PORT)),
];
const BOUND_OUTPUT: FieldTable =
    &[("type", Or("literal", &ReadOnly)), ("value>path name version", Text), ("", With(PORT))];

pub(super) const LIMITS: FieldRow =
    ("limits", Map(&[("timeout", SECONDS), ("jobLimitsType", Or("Command", &ReadOnly))]));
const COMMAND: FieldTable = &[("", With(ANY_JOB)), LIMITS];

pub(super) const SETTINGS: FieldForm = Map(&[
    ("default_compute", Id("computes")),
    ("default_datastore", Id("datastores")),
    ("_source", ReadOnly),
    ("*", Same),
]);
const PIPELINE: FieldTable = &[
    ("", With(ANY_JOB)),
    ("jobs", Each(&steps::STEP)),
    ("componentId>component", Id("components")),
    ("sourceJobId>job", Id("jobs")),
    ("settings", SETTINGS),
];

pub(super) const ENTRY: FieldRow = (
    "entry",
    Map(&[("file className", Same), ("sparkJobEntryType>", Custom(|_, _| Value::Null, entry_type))]),
);
const SPARK: FieldTable =
    &[("", With(ANY_JOB)), ENTRY, ("args pyFiles jars files archives", Same), ("conf", LABELS)];

pub(super) const POLICY: FieldRow = (
    "earlyTermination",
    Map(&[
        ("policyType>type", KEYWORD),
        ("evaluationInterval delayEvaluation slackFactor slackAmount truncationPercentage", Same),
    ]),
);
const SWEEP: FieldTable = &[
    ("", With(ANY_JOB)),
    ("trial", Or(r#"{"command":""}"#, &Map(PROGRAM))),
    (
        "searchSpace",
        Or("{}", &Each(&Custom(|_, body| read_parameter(body), |_, keys| write_parameter(keys)))),
    ),
    ("samplingAlgorithm", Map(&[("samplingAlgorithmType>type", KEYWORD), ("seed rule logbase", Same)])),
    ("objective", Map(&[("goal primaryMetric", Same)])),
    ("limits", Map(SWEEP_LIMITS)),
    POLICY,
];
const SWEEP_LIMITS: FieldTable = &[
    ("maxTotalTrials maxConcurrentTrials", Same),
    ("timeout trialTimeout", SECONDS),
    ("jobLimitsType", Or("Sweep", &ReadOnly)),
];

const AUTOML: FieldTable =
    &[("", With(ANY_JOB)), ("taskDetails>", Custom(read_task, |to, keys| to.map(TASK, keys)))];
const AUTO: FieldForm = Custom(read_auto, |_, written| write_auto("value", written.clone(), written));
const MINUTES: FieldForm = Time(60_000);
const TASK: FieldTable = &[
    ("taskType>task primaryMetric logVerbosity", KEYWORD),
    ("trainingData validationData testData", INPUT),
    ("targetColumnName weightColumnName positiveLabel validationDataSize testDataSize", Same),
    ("cvSplitColumnNames", List),
    ("nCrossValidations", AUTO),
    ("limitSettings>limits", Map(TASK_LIMITS)),
    ("featurizationSettings>featurization", Map(FEATURIZATION)),
    ("trainingSettings>training", Map(TRAINING)),
    ("forecastingSettings>forecasting", Map(FORECASTING)),
];
const TASK_LIMITS: FieldTable = &[
    ("maxTrials maxConcurrentTrials maxCoresPerTrial maxNodes enableEarlyTermination exitScore", Same),
    ("timeout>timeout_minutes trialTimeout>trial_timeout_minutes", MINUTES),
    ("sweepConcurrentTrials sweepTrials", Unless("0", &Idle("each trial tunes its own learner"))),
];
const FEATURIZATION: FieldTable = &[
    ("mode", Keywords(&[("Off", "off"), ("Off", "false")])),
    ("blockedTransformers", KEYWORD),
    ("columnNameAndTypes transformerParams datasetLanguage enableDnnFeaturization", Same),
];
const TRAINING: FieldTable = &[
    ("allowedTrainingAlgorithms blockedTrainingAlgorithms trainingMode", KEYWORD),
    ("enableModelExplainability enableDnnTraining enableOnnxCompatibleModels", Same),
    ("enableStackEnsemble enableVoteEnsemble stackEnsembleSettings", Same),
    ("ensembleModelDownloadTimeout>ensemble_model_download_timeout_minutes", MINUTES),
];
const FORECASTING: FieldTable = &[
    ("timeColumnName frequency countryOrRegionForHolidays cvStepSize", Same),
    ("timeSeriesIdColumnNames featuresUnknownAtForecastTime", List),
    ("forecastHorizon seasonality targetRollingWindowSize", AUTO),
    ("targetLags", Custom(read_auto, |to, written| write_auto("values", to.write(List, written), written))),
    ("targetAggregateFunction featureLags useStl shortSeriesHandlingConfig", KEYWORD),
];

pub(super) const SCHEDULE: FieldForm = Map(&[("properties>", Map(OF_SCHEDULE)), RESOURCE]);
const OF_SCHEDULE: FieldTable = &[
    ("displayName description isEnabled", Same),
    ("tags properties", LABELS),
    ("trigger", Map(TRIGGER)),
    ("action>", Custom(read_action, |to, keys| to.map(ACTION, keys))),
    ("provisioningState", ReadOnly),
];
const ACTION: FieldTable = &[("actionType", Or("CreateJob", &ReadOnly)), ("jobDefinition>create_job", JOB)];
const TRIGGER: FieldTable = &[
    ("triggerType>type frequency", KEYWORD),
    ("expression interval startTime endTime", Same),
    ("timeZone", Or("UTC", &Same)),
    ("schedule", Map(&[("hours minutes", Or("[]", &List)), ("weekDays monthDays", List)])),
];

fn read_job(from: &mut FieldReader<'_>, body: &Value) -> Value {
    let mut job = from.read_typed("jobType", TYPES, body, "write it as a command job");
    // Drop the `default` output, which Azure adds to every job for the run's own folders.
    if text_of(&job["outputs"]["default"]["path"]).contains("/workspaceartifactstore/") {
        take(&mut job["outputs"], "default");
    }
    // The Azure ML client labels every earlier run that a schedule refers to as a pipeline, so drop the type.
    if job["job"].is_string() {
        take(&mut job, "type");
        return if entries(&job).count() == 1 { job["job"].take() } else { job };
    }
    // The Azure ML client omits a pipeline argument that is `None`, but still binds step inputs to it.
    for (_, input) in entries(&body["jobs"]).flat_map(|(_, step)| entries(&step["inputs"])) {
        let binding = input["value"].as_str().filter(|text| is_expression(text));
        if let Some(name) =
            binding.and_then(|text| text.strip_prefix("${{parent.inputs.")?.strip_suffix("}}"))
            && job["inputs"][name].is_null()
        {
            set(&mut job["inputs"], name, Value::Null);
        }
    }
    job
}

fn write_job(to: FieldWriter<'_>, keys: &Value) -> Value {
    let mut keys = if keys.is_object() { keys.clone() } else { json!({"type": "pipeline", "job": keys}) };
    // Azure ML supports parallel jobs only as pipeline steps.
    let kind = match keys["type"].as_str().filter(|_| !PipelineDocument::is_parallel(&keys)) {
        Some(kind) => kind,
        None if PipelineDocument::is_sweep(&keys) => "sweep",
        None if PipelineDocument::is_pipeline(&keys) => "pipeline",
        None => "command",
    };
    let (kind, table) = *TYPES.iter().find(|(name, _)| is_same_keyword(name, kind)).unwrap_or(&TYPES[0]);
    keys["type"] = kind.into();
    keys["sampling_algorithm"] = normalize_sampling(&keys["sampling_algorithm"]);
    if keys["trial"].is_string() {
        take(&mut keys, "trial");
    }
    to.map(table, &keys)
}

/// Returns a sweep's sampling algorithm as a map, with a type that Azure ML has.
pub(super) fn normalize_sampling(keys: &Value) -> Value {
    let mut map =
        if keys.is_object() { keys.clone() } else { json!({"type": keys.as_str().unwrap_or("random")}) };
    if map["type"] == "sobol" {
        map["type"] = json!("random");
        map["rule"] = json!("sobol");
    }
    map
}

/// Returns the body of a distribution, or null if Azure ML does not have its type, on which the client would fail.
fn write_distribution(to: FieldWriter<'_>, keys: &Value) -> Value {
    let is_known = ["mpi", "pytorch", "tensorflow", "ray"]
        .iter()
        .any(|kind| is_same_keyword(kind, &text_of(&keys["type"])));
    if is_known { to.map(DISTRIBUTION, keys) } else { Value::Null }
}

fn read_input(from: &mut FieldReader<'_>, body: &Value) -> Value {
    read_port(from, body, [DATA_INPUT, BOUND_INPUT])
}

fn read_output(from: &mut FieldReader<'_>, body: &Value) -> Value {
    read_port(from, body, [DATA_OUTPUT, BOUND_OUTPUT])
}

fn read_port(from: &mut FieldReader<'_>, body: &Value, [data, bound]: [FieldTable; 2]) -> Value {
    let Some(value) = body.get("value") else { return from.map(data, body) };
    let keys = from.map(bound, body);
    if entries(&keys).count() > 1 && value.as_str().is_some_and(is_expression) { keys } else { value.clone() }
}

fn write_input(to: FieldWriter<'_>, keys: &Value) -> Value {
    write_port(to, keys.get("value").unwrap_or(keys), [DATA_INPUT, BOUND_INPUT])
}

fn write_output(to: FieldWriter<'_>, keys: &Value) -> Value {
    let mut body = write_port(to, keys, [DATA_OUTPUT, BOUND_OUTPUT]);
    for other in if to.is_step { ["asset_name", "asset_version"] } else { ["name", "version"] } {
        take(&mut body, other);
    }
    body
}

fn write_port(to: FieldWriter<'_>, keys: &Value, [data, bound]: [FieldTable; 2]) -> Value {
    match keys["path"].as_str() {
        _ if !keys.is_object() => to.map(bound, &json!({"path": keys})),
        Some(path) if is_expression(path) => to.map(bound, keys),
        _ => to.map(data, keys),
    }
}

fn entry_type(_: FieldWriter<'_>, entry: &Value) -> Value {
    json!(if entry["class_name"].is_null() { "SparkJobPythonEntry" } else { "SparkJobScalaEntry" })
}

/// Returns the keys of the arguments of the distribution `kind`, in the order in which a body lists them. Returns
/// `None` for an unknown kind.
fn arguments(kind: &str) -> Option<&'static [&'static str]> {
    Some(match kind {
        "choice" => &["values"],
        "randint" => &["upper"],
        "uniform" | "loguniform" => &["min_value", "max_value"],
        "quniform" | "qloguniform" => &["min_value", "max_value", "q"],
        "normal" | "lognormal" => &["mu", "sigma"],
        "qnormal" | "qlognormal" => &["mu", "sigma", "q"],
        _ => return None,
    })
}

/// Applies `each` to the items of a list or the values of a map, since the values of a choice may contain distributions
/// again.
fn inside(value: &Value, each: fn(&Value) -> Value) -> Value {
    match value {
        Value::Array(all) => all.iter().map(each).collect(),
        Value::Object(map) => map.iter().map(|(name, value)| (name, each(value))).collect(),
        scalar => scalar.clone(),
    }
}

fn read_parameter(body: &Value) -> Value {
    match body[0].as_str().and_then(arguments).zip(body[1].as_array()) {
        Some((keys, values)) if keys.len() == values.len() => {
            let values = keys.iter().copied().zip(values.iter().map(|value| inside(value, read_parameter)));
            [("type", body[0].clone())].into_iter().chain(values).collect()
        }
        _ => inside(body, read_parameter),
    }
}

fn write_parameter(keys: &Value) -> Value {
    let kind = keys["type"].as_str().unwrap_or("choice").to_lowercase().replace('_', "");
    let values = arguments(&kind).and_then(|all| {
        all.iter().map(|key| Some(inside(keys.get(key)?, write_parameter))).collect::<Option<Value>>()
    });
    values.map_or_else(|| inside(keys, write_parameter), |values| json!([kind, values]))
}

fn read_task(from: &mut FieldReader<'_>, body: &Value) -> Value {
    let types = ["classification", "regression", "forecasting"].map(|name| (name, TASK));
    from.read_typed(
        "taskType",
        &types,
        body,
        "AutoML learns from tables; sweep over a training program of your own",
    )
}

fn read_auto(_: &mut FieldReader<'_>, body: &Value) -> Value {
    if is_same_keyword(&text_of(&body["mode"]), "auto") {
        return json!("auto");
    }
    body.get("value").or(body.get("values")).unwrap_or(body).clone()
}

fn write_auto(field: &str, value: Value, written: &Value) -> Value {
    if is_same_keyword(&text_of(written), "auto") {
        json!({"mode": "Auto"})
    } else {
        json!({"mode": "Custom", field: value})
    }
}

fn read_action(from: &mut FieldReader<'_>, body: &Value) -> Value {
    from.read_typed(
        "actionType",
        &[("CreateJob", ACTION)],
        body,
        "write that work as a job, and schedule that",
    )
}
