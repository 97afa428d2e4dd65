//! Reads the file of an online deployment, and builds the job of its instances.

use std::path::Path;

use serde_json::{Value, json};
use tidegate_types::serving::ScaleRules;

use super::reading::{unsupported, with_file, with_json, without_effect};
use super::settings::{self, CollectorSpec, ProbeSpec, RequestLimits};
use crate::addresses::data_path::DataPath;
use crate::diagnostics::bare_durations::find_bare_durations;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::{CommandJob, EnvironmentRef};
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::source_map::SourceMap;
use crate::reader::tree;

const SCHEMA: MapSchema = MapSchema {
    known: &[
        "$schema",
        "type",
        "name",
        "endpoint_name",
        "description",
        "tags",
        "properties",
        "model",
        "model_mount_path",
        "code_configuration",
        "environment",
        "environment_variables",
        "compute",
        "instance_type",
        "instance_count",
        "resources",
        "queue_settings",
        "scale_settings",
        "request_settings",
        "liveness_probe",
        "readiness_probe",
        "data_collector",
        "app_insights_enabled",
        "egress_public_network_access",
        "tidegate",
    ],
    read_only: &["id", "provisioning_state", "creation_context", "pinned"],
};
const MODEL: MapSchema = MapSchema {
    known: &["path", "name", "version", "type", "description", "tags", "properties", "flavors", "folder"],
    read_only: &[],
};
const CODE: MapSchema = MapSchema { known: &["code", "scoring_script"], read_only: &[] };
const OWN: MapSchema = MapSchema {
    known: &[
        "command",
        "health_path",
        "spread",
        "idle_time",
        "start_timeout",
        "start_wait",
        "max_queue",
        "max_body",
        "max_surge",
        "collect_every",
        "priority",
        "preemptible",
        "team",
        "require",
        "gpu_memory",
        "same_gpu_model",
        "prepare",
        "grace_period",
        "cross_bookings",
    ],
    read_only: &[],
};
/// The keys of `tidegate` that are copied to the job unchanged.
const OF_JOB: [&str; 9] = [
    "priority",
    "preemptible",
    "team",
    "require",
    "gpu_memory",
    "same_gpu_model",
    "prepare",
    "grace_period",
    "cross_bookings",
];

const CATALOGUE: &str =
    "download the model, and name its directory or register it with `tidegate model register`";

/// An online deployment.
#[derive(Debug, Clone)]
pub struct DeploymentSpec {
    pub name: Option<String>,
    pub endpoint: Option<String>,
    /// The job of an instance. Admission gives it the command that starts the server.
    pub job: CommandJob,
    pub script: Option<String>,
    /// The command of a custom server, if the deployment has one. `health_path` is the path at which that server
    /// reports its health.
    pub command: Option<String>,
    pub health_path: String,
    /// Whether instances go to different nodes where the pool allows it.
    pub spreads: bool,
    pub model: ModelPlace,
    pub scale: ScaleRules,
    pub limits: RequestLimits,
    pub readiness: ProbeSpec,
    pub liveness: ProbeSpec,
    pub start_timeout_seconds: u64,
    pub collector: Option<CollectorSpec>,
    /// All keys, as they were written.
    pub keys: Value,
    pub warnings: Vec<SpecError>,
}

/// The names under which a server looks for the model on Azure ML.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ModelPlace {
    pub mount_path: Option<String>,
    pub name: Option<String>,
    pub version: Option<String>,
    /// The name of the folder that was uploaded.
    pub folder: Option<String>,
}

impl DeploymentSpec {
    /// Reads a deployment from the file at `path`. Relative paths start at the file's folder; whether they exist is not
    /// checked.
    ///
    /// # Errors
    /// When the file cannot be read or is wrong, and for what needs Azure's model catalogue or its images.
    pub fn from_file(path: &Path) -> Result<DeploymentSpec, SpecError> {
        with_file(path, |root| DeploymentSpec::read(root, Some(path.parent().unwrap_or(Path::new("")))))
    }

    /// Reads a deployment from JSON with the same keys as a file. Local files are read only if there is a `folder`.
    ///
    /// # Errors
    /// As for a file.
    pub fn from_json(keys: &Value, folder: Option<&Path>) -> Result<DeploymentSpec, SpecError> {
        with_json(keys, |root| DeploymentSpec::read(root, folder))
    }

    fn read(root: &Field<'_>, folder: Option<&Path>) -> Result<DeploymentSpec, SpecError> {
        let fields = root.read_map(&SCHEMA)?;
        fields.read("type", |field| {
            field.parse_choice(&[("managed", ()), ("kubernetes", ())], str::to_lowercase)
        })?;
        let own = fields.read("tidegate", |field| field.read_map(&OWN))?;
        let own = own.as_ref();
        let code = fields.read("code_configuration", |field| field.read_map(&CODE))?;
        let text =
            |map: Option<&Fields<'_>>, key| map.map(|map| map.text(key)).transpose().map(Option::flatten);
        let script = text(code.as_ref(), "scoring_script")?;
        let command = text(own, "command")?;
        if script.is_none()
            && command.is_none()
            && fields.get("model").or(fields.get("environment")).is_none()
        {
            let what = "a deployment without `model`, which takes one from Azure's model catalogue";
            return Err(unsupported(root, what, CATALOGUE));
        }
        let mut job = json!({"command": command.as_deref().unwrap_or("true"), "resources": settings::read_resources(&fields)?});
        let mut model = ModelPlace { mount_path: fields.text("model_mount_path")?, ..ModelPlace::default() };
        if let Some(field) = fields.get("model") {
            let is_served = command.is_some() || fields.get("environment").is_some();
            job["inputs"]["model"] = read_model(&field, is_served, &mut model)?;
        }
        if let Some(code) = &code {
            job["code"] = code.required("code")?.text()?.into();
        }
        if let Some(field) = fields.get("environment") {
            job["environment"] = json!(EnvironmentRef::read(&field, folder)?);
        }
        copy_job_keys(&fields, own, &mut job);
        let unused = [("app_insights_enabled", "`/metrics` has requests, errors and latency")];
        let mut warnings = without_effect(&fields, &unused);
        warnings.extend(find_bare_durations(root));
        warnings.extend(super::reading::find_closed_network(
            &fields,
            "egress_public_network_access",
            "instances have the network of their nodes; use a pool that has no way out, and remove this key",
        ));
        let limits = settings::read_limits(&fields, own)?;
        let readiness = settings::probe(&fields, "readiness_probe")?;
        let liveness = settings::probe(&fields, "liveness_probe")?;
        let timeout =
            |probe: ProbeSpec| probe.initial_delay + probe.period * u64::from(probe.failure_threshold);
        let default_start = if command.is_some() { 1800 } else { 600 };
        Ok(DeploymentSpec {
            name: fields.text("name")?,
            endpoint: fields.text("endpoint_name")?,
            job: CommandJob::from_json(&job).map_err(|error| in_deployment(&error, root))?,
            health_path: text(own, "health_path")?.unwrap_or_else(|| "/".to_owned()),
            spreads: own.and_then(|own| own.get("spread")).map_or(Ok(true), |field| field.boolean())?,
            scale: settings::scale(&fields, own, limits.concurrency, &mut warnings)?,
            start_timeout_seconds: settings::seconds(own, "start_timeout")?
                .unwrap_or(timeout(readiness).max(timeout(liveness)).max(default_start)),
            collector: fields
                .read("data_collector", |field| settings::read_collector(field, own, &mut warnings))?
                .flatten(),
            keys: root.node.to_json(),
            script,
            command,
            model,
            limits,
            readiness,
            liveness,
            warnings,
        })
    }

    /// Returns the key of a deployment from which `job_key`, a key of its job, comes.
    pub fn map_job_key(job_key: &str) -> &str {
        match job_key {
            "code" => "code_configuration.code",
            "command" => "tidegate.command",
            "resources.instance_type" => "instance_type",
            key if key.starts_with("inputs.model") => "model",
            key => key,
        }
    }
}

fn copy_job_keys(fields: &Fields<'_>, own: Option<&Fields<'_>>, job: &mut Value) {
    for key in ["environment_variables", "compute", "queue_settings"] {
        if let Some(field) = fields.get(key) {
            job[key] = field.node.to_json();
        }
    }
    for key in OF_JOB {
        if let Some(field) = own.and_then(|own| own.get(key)) {
            job["tidegate"][key] = field.node.to_json();
        }
    }
}

fn in_deployment(error: &SpecError, root: &Field<'_>) -> SpecError {
    let key = DeploymentSpec::map_job_key(error.place().key.as_deref().unwrap_or_default());
    SourceMap::of(root).error(key, error.problem().clone())
}

/// Reads a deployment's `model`, returns it as the input of a job, and records its names in `place`.
fn read_model(field: &Field<'_>, is_served: bool, place: &mut ModelPlace) -> Result<Value, SpecError> {
    let mut path = field.clone();
    if matches!(field.node.value, tree::Value::Map(_)) {
        let fields = field.read_map(&MODEL)?;
        let kinds = [("custom_model", false), ("mlflow_model", false), ("triton_model", true)];
        if fields.read("type", |field| field.parse_choice(&kinds, str::to_lowercase))? == Some(true)
            && !is_served
        {
            let advice = "name an image of Triton under `environment`, with its `inference_config`";
            return Err(unsupported(&fields.required("type")?, "Azure's image for Triton models", advice));
        }
        place.name = fields.text("name")?;
        place.version = fields.text("version")?;
        place.folder = fields.text("folder")?;
        path = fields.required("path")?;
    }
    let written = path.name("the path of a model, or a registered one as `azureml:NAME:VERSION`")?;
    if written.starts_with("azureml://registries/") {
        return Err(unsupported(&path, "Azure's model catalogue and its registries", CATALOGUE));
    }
    if let DataPath::Local(local) = DataPath::parse(&written) {
        place.folder = Path::new(&local).file_name().map(|name| name.to_string_lossy().into_owned());
    }
    if place.folder.as_ref().is_some_and(|name| name.contains('/')) {
        return Err(field.error(SpecProblem::LocalPath { what: "`folder` is a name without `/`".to_owned() }));
    }
    Ok(json!({"type": "custom_model", "path": written}))
}
