//! Reads the file of a pipeline or component, and inlines the files that it names.

use std::path::Path;

use serde_json::{Value, json};

use super::mini_batches::TASK_TYPES;
use super::{NESTING_LIMIT, PipelineDocument, STEP_LIMIT, present, read_entries, too_deep, too_many_steps};
use crate::addresses::data_path::DataPath;
use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::{CommandJob, EnvironmentRef, default_experiment};
use crate::reader::fields::{Field, Fields, join_key_path};
use crate::reader::kind;
use crate::reader::load::read_source;
use crate::reader::source_map::SourceMap;
use crate::reader::tree::{self, parse_yaml};

struct FileLoader<'a> {
    /// The folder of the first file.
    top: &'a Path,
    files: Vec<(String, SourceMap)>,
}

/// The location of a map among the files of a document.
#[derive(Clone, Copy)]
struct PlaceInFiles<'a> {
    /// The key in the whole document at which the content of the map's file is inlined.
    file_key: &'a str,
    /// The folder of the map's file, relative to that of the first file.
    folder: &'a Path,
    /// The number of files through which the map's file is included.
    depth: usize,
}

impl PipelineDocument {
    /// Reads the file at `path` as a component, even if nothing in it declares that it is one.
    ///
    /// # Errors
    /// When it or a file that it names cannot be read, or it is of another kind.
    pub fn read_component(path: &Path) -> Result<PipelineDocument, SpecError> {
        let source = read_source(path)?;
        let tree = parse_yaml(&source)?;
        let root = Field::root(&tree, &source);
        match kind::detect(&root)? {
            (found, by) if !kind::can_be_component(&found) => {
                Err(by.error(SpecProblem::UnsupportedKind { kind: found }))
            }
            (found, by) if found.starts_with("job.") && gives_values(&root.node.to_json()) => Err(by.contradiction(
                "this is a job, since its inputs have values; run it with `tidegate submit`, or give each input a `type` and a `default`",
            )),
            _ => PipelineDocument::load(&root, path.parent().unwrap_or(Path::new(""))),
        }
    }

    pub(crate) fn load_job(
        root: &Field<'_>,
        folder: &Path,
        kind: &str,
    ) -> Result<PipelineDocument, SpecError> {
        let mut document = PipelineDocument::load(root, folder)?;
        // Set `type` explicitly, so that the server never has to infer the kind from `$schema` alone.
        document.json["type"] = kind.into();
        if let Some(experiment) =
            default_experiment(folder).filter(|_| document.json["experiment_name"].is_null())
        {
            document.json["experiment_name"] = experiment.into();
        }
        Ok(document)
    }

    pub(crate) fn load(root: &Field<'_>, folder: &Path) -> Result<PipelineDocument, SpecError> {
        let mut loader = FileLoader { top: folder, files: vec![(String::new(), SourceMap::of(root))] };
        let json = loader.map(root, PlaceInFiles { file_key: "", folder: Path::new(""), depth: 0 })?;
        Ok(PipelineDocument { json, files: loader.files })
    }
}

fn gives_values(file: &Value) -> bool {
    let mut inputs = file["inputs"].as_object().into_iter().flat_map(|all| all.values());
    inputs.any(|input| !input.is_object() || input.get("path").is_some())
}

impl FileLoader<'_> {
    /// Converts a pipeline, a step or a component to JSON, with the files that it names inlined.
    fn map(&mut self, field: &Field<'_>, place: PlaceInFiles<'_>) -> Result<Value, SpecError> {
        let fields = Fields::of(field)?;
        let mut json = field.node.to_json();
        // Do not load the files of unsupported types. The compiler rejects the type by name, which is a clearer error.
        if json["type"].as_str().is_some_and(|kind| {
            ![TASK_TYPES, &["command", "pipeline", "sweep", "automl", "parallel", "spark"]]
                .concat()
                .contains(&&*kind.to_lowercase())
        }) {
            return Ok(json);
        }
        // Read these keys as text, or version 1.10 would become 1.1.
        for key in ["name", "version"] {
            if let Some(text) = present(&fields, key) {
                json[key] = text.text()?.into();
            }
        }
        if let Some(environment) = present(&fields, "environment") {
            json["environment"] = self.load_environment(&environment, place.folder)?;
        }
        rebase_paths(&mut json, place.folder);
        for (name, step) in read_entries(&fields, "jobs")? {
            json["jobs"][name] = self.map(&step, place)?;
        }
        if let Some(task) = present(&fields, "task").filter(|_| json["task"].is_object()) {
            json["task"] = self.map(&task, place)?;
        }
        for key in ["component", "trial"] {
            if let Some(component) = present(&fields, key) {
                json[key] = self.load_component(&component, place)?;
            }
        }
        Ok(json)
    }

    fn load_component(&mut self, field: &Field<'_>, place: PlaceInFiles<'_>) -> Result<Value, SpecError> {
        let written = match &field.node.value {
            tree::Value::Text(written) if written.starts_with("azureml:") => return Ok(json!(written)),
            tree::Value::Text(written) => written,
            _ => return self.map(field, place),
        };
        if place.depth > NESTING_LIMIT {
            return Err(too_deep(field));
        }
        if self.files.len() > 2 * STEP_LIMIT {
            return Err(too_many_steps(field));
        }
        let path = place.folder.join(written.strip_prefix("file:").unwrap_or(written));
        let whole: std::path::PathBuf = self.top.join(&path).components().collect();
        let source = read_source(&whole).map_err(|error| {
            let what = format!(
                "the component `{}` {}; correct the path, or name a registered component as `azureml:NAME:VERSION`",
                whole.display(),
                error.problem()
            );
            field.error(SpecProblem::LocalPath { what })
        })?;
        let tree = parse_yaml(&source)?;
        let root = Field::root(&tree, &source);
        let key = join_key_path(place.file_key, &field.key);
        self.files.push((key.clone(), SourceMap::of(&root)));
        let folder = path.parent().unwrap_or(Path::new(""));
        self.map(&root, PlaceInFiles { file_key: &key, folder, depth: place.depth + 1 })
    }

    fn load_environment(&self, field: &Field<'_>, folder: &Path) -> Result<Value, SpecError> {
        let written = field.node.to_json();
        if written.to_string().contains("${{parent.") {
            return Ok(written);
        }
        let folder = self.top.join(folder);
        let mut job = CommandJob::from_json(&json!({"command": "true"}))?;
        job.environment = EnvironmentRef::read(field, Some(&folder))?;
        // Requirements files named in an inline conda file are relative to the folder of this file.
        if written["conda_file"].is_object() {
            job.include_conda_file(&folder)?;
        }
        Ok(json!(job.environment))
    }
}

/// Rebases the local paths in `json`, a map from a file in `folder`, so that they are relative to the first file.
fn rebase_paths(json: &mut Value, folder: &Path) {
    let rebase = |path: Option<&mut Value>| {
        if let Some(Value::String(text)) = path
            && !text.contains("${{")
            // Leave `name@label` unchanged, which refers to an asset even without a scheme.
            && (text.contains('/') || !text.contains('@'))
            && folder.components().any(|part| part != std::path::Component::CurDir)
        {
            *text = DataPath::parse(text).rebase(folder).as_str().to_owned();
        }
    };
    for pointer in ["/code", "/environment/conda_file", "/environment/build/path"] {
        rebase(json.pointer_mut(pointer));
    }
    for table in super::automl::TABLES {
        rebase(json.pointer_mut(&format!("/{table}/path")));
    }
    let inputs = json.get_mut("inputs").and_then(Value::as_object_mut);
    inputs.into_iter().flat_map(|all| all.values_mut()).for_each(|input| rebase(input.get_mut("path")));
    let includes = json.get_mut("additional_includes").and_then(Value::as_array_mut);
    includes.into_iter().flatten().for_each(|path| rebase(Some(path)));
}
