//! Batch deployments, which are jobs that are complete except for their data: a parallel job for a model, or a
//! pipeline.

use std::path::Path;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::addresses::data_path::{DataPath, PLACEHOLDER_TREE};
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::malformed;
use crate::pipeline::{MINI_BATCH_SETTINGS, PipelineDocument};
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use crate::reader::source_map::SourceMap;
use crate::reader::tree::{YamlNode, parse_yaml};

/// The name of the input of a model's deployment that each invocation supplies.
const BATCH_INPUT: &str = "data";

const COMMON: &[&str] =
    &["$schema", "type", "name", "endpoint_name", "description", "tags", "properties", "settings"];
const OF_MODEL: &[&str] = &["model", "code_configuration", "environment", "compute", "resources", "tidegate"];
/// The scoring keys, which are under `settings`, or at the top level in older files.
const OF_SCORING: &[&str] = &["environment_variables", "output_action", "output_file_name", "instance_count"];
const CODE: MapSchema = MapSchema { known: &["code", "scoring_script"], read_only: &[] };

/// Azure ML's file of a batch deployment.
#[derive(Debug, Clone)]
pub struct BatchDeploymentFile {
    pub name: Option<String>,
    pub endpoint: Option<String>,
    /// The deployment's `description`, `tags` and `properties`.
    pub labels: Map<String, Value>,
    /// The deployment's job, whose local paths are relative to the file's folder.
    pub job: PipelineDocument,
    /// Pairs of a key in the job and the key in the file that it came from.
    moved: Vec<(String, String)>,
    positions: SourceMap,
}

impl BatchDeploymentFile {
    /// Reads and checks a file. `model` overrides its model.
    ///
    /// # Errors
    /// When it or a file that it names cannot be read or is wrong.
    pub fn read(path: &Path, model: Option<&str>) -> Result<BatchDeploymentFile, SpecError> {
        let source = read_source(path)?;
        let folder = path.parent().unwrap_or(Path::new(""));
        BatchDeploymentFile::read_root(&Field::root(&parse_yaml(&source)?, &source), model, Some(folder))
    }

    /// Reads a batch deployment from the JSON of a request, which has the same keys as a file. No file is opened.
    ///
    /// # Errors
    /// When a key is wrong.
    pub fn from_json(keys: &Value) -> Result<BatchDeploymentFile, SpecError> {
        let node = YamlNode::deserialize(keys).map_err(malformed)?;
        BatchDeploymentFile::read_root(&Field::root(&node, &SourceText::new("", "")), None, None)
    }

    fn read_root(
        root: &Field<'_>,
        model: Option<&str>,
        folder: Option<&Path>,
    ) -> Result<BatchDeploymentFile, SpecError> {
        let fields = Fields::of(root)?;
        let mut labels = root.object()?;
        labels.retain(|key, _| ["description", "tags", "properties"].contains(&key.as_str()));
        let mut file = BatchDeploymentFile {
            name: fields.text("name")?,
            endpoint: fields.text("endpoint_name")?,
            labels,
            job: PipelineDocument::from_json(json!({})),
            moved: Vec::new(),
            positions: SourceMap::of(root),
        };
        if let Some(job) = fields.get("job_definition") {
            let what = "a deployment of an earlier run's job".to_owned();
            let advice = Some("write its pipeline as a component, and name that file under `component`");
            return Err(job.error(SpecProblem::Unsupported { what, advice }));
        }
        let types = [("model", false), ("pipeline", true)];
        let is_pipeline = fields.read("type", |field| field.parse_choice(&types, str::to_lowercase))?;
        if is_pipeline.unwrap_or(fields.get("component").is_some()) {
            check_keys(root, &[COMMON, &["component"]].concat())?;
            file.job.json = json!({"type": "pipeline"});
            file.take("component", Some(fields.required("component")?));
            file.take("settings", fields.get("settings"));
        } else {
            file.read_scoring(&fields)?;
            file.read_model(&fields, model, folder)?;
        }
        if let Some(folder) = folder {
            let node = YamlNode::deserialize(&file.job.json).map_err(malformed)?;
            let nowhere = SourceText::new("", "");
            let loaded = PipelineDocument::load(&Field::root(&node, &nowhere), folder);
            file.job = loaded.map_err(|error| file.locate(error))?;
        }
        file.job.check_deployment().map_err(|error| file.locate(error))?;
        Ok(file)
    }

    /// Returns warnings about short durations without a unit, in the file and in the files of its components.
    pub fn list_bare_durations(&self) -> Vec<SpecError> {
        [self.positions.bare_durations.clone(), self.job.list_bare_durations()].concat()
    }

    /// Moves `error`, which is at a key of the job, to the corresponding key and line of the file.
    pub fn locate(&self, error: SpecError) -> SpecError {
        let is_placed = error.place().file.as_ref().is_some_and(|file| !file.is_empty());
        let Some(key) = error.place().key.as_ref().filter(|_| !is_placed) else { return error };
        let in_file = self.moved.iter().rev().find_map(|(of_job, in_file)| {
            let rest = key.strip_prefix(of_job).filter(|rest| rest.is_empty() || rest.starts_with('.'))?;
            Some(format!("{in_file}{rest}"))
        });
        self.positions.error(in_file.as_ref().unwrap_or(key), error.problem().clone())
    }

    fn take(&mut self, key: &str, field: Option<Field<'_>>) {
        if let Some(field) = field {
            *key.split('.').fold(&mut self.job.json, |map, key| &mut map[key]) = field.node.to_json();
            self.moved.push((key.to_owned(), field.key));
        }
    }

    fn read_scoring(&mut self, fields: &Fields<'_>) -> Result<(), SpecError> {
        check_keys(&fields.map, &[COMMON, OF_MODEL, OF_SCORING, MINI_BATCH_SETTINGS].concat())?;
        let settings = fields
            .read("settings", |field| check_keys(field, &[OF_SCORING, MINI_BATCH_SETTINGS].concat()))?;
        let setting =
            |key: &str| settings.as_ref().and_then(|nested| nested.get(key)).or_else(|| fields.get(key));
        self.job.json = json!({
            "type": "parallel",
            "inputs": {},
            "input_data": format!("${{{{inputs.{BATCH_INPUT}}}}}"),
            "outputs": {"score": {"type": "uri_folder"}},
            "task": {"model": "${{inputs.model}}"},
        });
        for key in
            ["compute", "resources", "tidegate", "environment_variables"].iter().chain(MINI_BATCH_SETTINGS)
        {
            self.take(key, setting(key));
        }
        for key in ["resources", "environment_variables"] {
            setting(key).as_ref().map(Fields::of).transpose()?;
        }
        self.take("resources.instance_count", setting("instance_count"));
        self.job.json["environment_variables"]["AZUREML_BI_OUTPUT_PATH"] = "${{outputs.score}}".into();
        self.take("task.environment", fields.get("environment"));
        if let Some(code) = fields.read("code_configuration", |field| field.read_map(&CODE))? {
            self.take("task.code", Some(code.required("code")?));
            self.take("task.entry_script", Some(code.required("scoring_script")?));
        }
        let actions = [("append_row", true), ("summary_only", false)];
        if setting("output_action")
            .map_or(Ok(true), |field| field.parse_choice(&actions, str::to_lowercase))?
        {
            let name = setting("output_file_name");
            let file = name.as_ref().map_or(Ok("predictions.csv".to_owned()), Field::text)?;
            self.take("task.append_row_to", name);
            self.job.json["task"]["append_row_to"] = format!("${{{{outputs.score}}}}/{file}").into();
        }
        Ok(())
    }

    fn read_model(
        &mut self,
        fields: &Fields<'_>,
        given: Option<&str>,
        folder: Option<&Path>,
    ) -> Result<(), SpecError> {
        let written = fields.get("model").map(|field| {
            if field.entries().is_ok() { Fields::of(&field)?.required("path") } else { Ok(field) }
        });
        let written = written.transpose()?;
        self.moved.extend(written.iter().map(|field| ("inputs.model.path".to_owned(), field.key.clone())));
        let path =
            given.map(str::to_owned).or(written.as_ref().map(Field::text).transpose()?).ok_or_else(|| {
                fields.map.contradiction(
                    "the deployment has no `model`; add one, or give it as `--model azureml:NAME:VERSION`",
                )
            })?;
        if path.starts_with("azureml://registries/") {
            let what = format!("the model `{path}` of Azure's catalogue");
            let advice = Some("get its files, and register them with `tidegate model register`");
            return Err(written
                .unwrap_or(fields.map.clone())
                .error(SpecProblem::Unsupported { what, advice }));
        }
        let local = folder.and_then(|folder| DataPath::parse(&path).resolve(folder));
        let kind =
            if local.as_ref().is_some_and(|path| path.is_file()) { "uri_file" } else { "custom_model" };
        self.job.json["inputs"]["model"] = json!({"type": kind, "path": path});
        if let Some(name) = local.as_ref().and_then(|path| path.file_name()?.to_str()) {
            self.job.json["task"]["model_name"] = name.into();
        }
        Ok(())
    }
}

fn check_keys<'a>(map: &Field<'a>, known: &[&'static str]) -> Result<Fields<'a>, SpecError> {
    let Some((key, field)) = map.entries()?.into_iter().find(|(key, _)| !known.contains(key)) else {
        return Fields::of(map);
    };
    Err(field.unknown_key(key, known))
}

impl PipelineDocument {
    /// Checks the job of a batch deployment, as far as that needs no cluster and no data.
    ///
    /// # Errors
    /// As [`PipelineDocument::compile`].
    pub fn check_deployment(&self) -> Result<(), SpecError> {
        let is_no_map = |key: &&str| !self.json[key].is_null() && !self.json[key].is_object();
        if let Some(key) = ["inputs", "outputs"].into_iter().find(is_no_map) {
            return Err(self.error_at(key, SpecProblem::Contradiction { what: "must be a map".to_owned() }));
        }
        if PipelineDocument::is_parallel(&self.json) {
            return self.with_any_data().check_alone().map(drop);
        }
        match &self.json["component"] {
            Value::String(_) => Ok(()),
            component if component["jobs"].is_object() => {
                let checked = PipelineDocument::from_json(component.clone()).check_component();
                checked.map(drop).map_err(|error| self.locate("component", error))
            }
            _ => {
                let what = "a batch deployment runs a parallel job, or a pipeline component".to_owned();
                Err(self.error_at("component", SpecProblem::Contradiction { what }))
            }
        }
    }

    /// Returns the job of a model's deployment with a placeholder address for its data, so that it can be checked.
    pub fn with_any_data(&self) -> PipelineDocument {
        let mut job = self.clone();
        if let Some(Value::Object(inputs)) = job.json.get_mut("inputs") {
            inputs.insert(BATCH_INPUT.to_owned(), json!({"path": PLACEHOLDER_TREE}));
        }
        job
    }

    /// Returns the names and types of the inputs that an invocation of this deployment can supply.
    pub fn open_inputs(&self) -> Vec<(&str, &str)> {
        if PipelineDocument::is_parallel(&self.json) {
            return vec![(BATCH_INPUT, "path")];
        }
        let declared = self.json["component"]["inputs"].as_object().into_iter().flatten();
        declared.map(|(name, port)| (name.as_str(), port["type"].as_str().unwrap_or_default())).collect()
    }

    /// Returns whether this job comes from [`PipelineDocument::invoke`].
    pub(crate) fn is_invocation(&self) -> bool {
        ["endpoint", "deployment"].iter().all(|tag| self.json["tags"][tag].is_string())
    }

    /// Turns the job of a deployment into that of an invocation with `inputs`.
    ///
    /// # Errors
    /// When the deployment has no such input, or lacks its data.
    pub fn invoke(
        &mut self,
        endpoint: &str,
        deployment: &str,
        inputs: Map<String, Value>,
    ) -> Result<(), SpecError> {
        let refuse = |what| Err(SpecError::at_key("inputs", SpecProblem::Contradiction { what }));
        let known: Vec<&str> = self.open_inputs().into_iter().map(|(name, _)| name).collect();
        if let Some(name) = inputs.keys().find(|name| !known.contains(&name.as_str())) {
            return refuse(format!(
                "deployment {deployment} has no input `{name:.80}`; it has: {}",
                known.join(", ")
            ));
        }
        if inputs.is_empty() && PipelineDocument::is_parallel(&self.json) {
            return refuse(format!("give the files to score as the input `{BATCH_INPUT}`"));
        }
        // Indexing cannot panic, because `check_deployment` has verified that these values are maps.
        for (name, input) in inputs {
            self.json["inputs"][name] = input;
        }
        for name in self.json["component"]["outputs"].clone().as_object().into_iter().flat_map(Map::keys) {
            self.json["outputs"][name] = json!({});
        }
        self.json["experiment_name"] = endpoint.into();
        self.json["tags"] = json!({"endpoint": endpoint, "deployment": deployment});
        Ok(())
    }
}
