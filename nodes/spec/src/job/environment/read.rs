//! Reads the environment of a job, and definitions of environments.

use std::collections::BTreeMap;
use std::path::Path;

use super::{
    BUILD, Build, CondaFile, EnvironmentRef, InlineEnvironment, PROJECT, PythonProject, ROUTE, ROUTES,
    SCHEMA, file,
};
use crate::data_path::DataPath;
use crate::error::{SpecError, SpecProblem};
use crate::fields::Field;
use crate::job::labels::labels;
use crate::job::output::read_version;
use crate::tree::Value;

const FORMS: &str = "a map, or a reference such as `azureml:name:version`, `azureml:name@label`, \
                     `azureml://registries/...`, `file:./environment.yml` or `file:./requirements.txt`";

impl EnvironmentRef {
    pub(crate) fn read(field: &Field<'_>, folder: Option<&Path>) -> Result<EnvironmentRef, SpecError> {
        let written = match &field.node.value {
            Value::Map(_) => {
                return InlineEnvironment::read(field, Path::new("")).map(EnvironmentRef::inline);
            }
            Value::Text(written) => written,
            _ => return Err(field.wrong_type(FORMS)),
        };
        if let Some(path) = written.strip_prefix("file:") {
            return file::read_for_job(field, Path::new(path), folder).map(EnvironmentRef::inline);
        }
        if written.strip_prefix("azureml:").is_some_and(|rest| !rest.is_empty()) {
            return Ok(EnvironmentRef::Reference(written.clone()));
        }
        let word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '@');
        let nearest = if folder.is_some_and(|folder| folder.join(written).is_file()) {
            Some(format!("file:{written}"))
        } else {
            (!written.is_empty() && written.chars().all(word)).then(|| format!("azureml:{written}"))
        };
        let found = field.node.value.describe();
        Err(field.error(SpecProblem::Invalid { expected: FORMS.to_owned(), found, nearest }))
    }
}

impl InlineEnvironment {
    /// Reads a definition whose relative paths start at `folder`.
    pub(super) fn read(field: &Field<'_>, folder: &Path) -> Result<InlineEnvironment, SpecError> {
        let fields = field.read_map(&SCHEMA)?;
        let local = |written: &str| DataPath::parse(written).rebased(folder);
        let build = |field: &Field<'_>| {
            let fields = field.read_map(&BUILD)?;
            let path = fields.text("path")?.map(|written| local(&written));
            Ok(Build { path, dockerfile_path: fields.text("dockerfile_path")? })
        };
        let conda_file = |field: &Field<'_>| match (&field.node.value, field.node.to_json()) {
            (Value::Text(written), _) => Ok(CondaFile::Path(local(written))),
            (_, serde_json::Value::Object(content)) => Ok(CondaFile::Inline(content)),
            _ => Err(field.wrong_type("the path of a conda file, or its content")),
        };
        let project = |field: &Field<'_>| {
            let fields = field.read_map(&PROJECT)?;
            let lock = fields.text("lock")?.unwrap_or_default();
            Ok(PythonProject { pyproject: fields.required("pyproject")?.text()?, lock })
        };
        let system = |field: &Field<'_>| {
            field.choice(&[("linux", "linux"), ("windows", "windows")], str::to_lowercase).map(str::to_owned)
        };
        let environment = InlineEnvironment {
            name: fields.text("name")?,
            version: fields.read("version", version_as_written)?,
            description: fields.text("description")?,
            tags: fields.read("tags", labels)?.unwrap_or_default(),
            image: fields.text("image")?,
            build: fields.read("build", build)?,
            conda_file: fields.read("conda_file", conda_file)?,
            project: fields.read("project", project)?,
            files: fields.read("files", files)?.unwrap_or_default(),
            os_type: fields.read("os_type", system)?,
            datastore: fields.text("datastore")?,
            inference_config: fields.read("inference_config", routes)?,
            auto_delete_setting: fields.read("auto_delete_setting", |field| Ok(field.node.to_json()))?,
        };
        environment.check(field).map(|()| environment)
    }

    fn check(&self, field: &Field<'_>) -> Result<(), SpecError> {
        let InlineEnvironment { image, build, conda_file, project, .. } = self;
        let refuse = |what: &str| Err(field.contradiction(what));
        match (image, build) {
            (Some(_), Some(_)) => refuse("an environment has an `image` or a `build`, not both"),
            (None, None) if conda_file.is_none() && project.is_none() => {
                refuse("an environment needs an `image`, a `build` or a `conda_file`")
            }
            _ if conda_file.is_some() && project.is_some() => {
                refuse("an environment has a `conda_file` or a `project`, not both")
            }
            _ => Ok(()),
        }
    }
}

/// YAML reads `1.10` as the number 1.1, which is another version.
fn version_as_written(field: &Field<'_>) -> Result<String, SpecError> {
    if matches!(field.node.value, Value::Float(_)) { field.text() } else { read_version(field) }
}

/// Nodes write these files into one folder, so their names are plain.
fn files(field: &Field<'_>) -> Result<BTreeMap<String, String>, SpecError> {
    let file = |(name, text): (&str, Field<'_>)| {
        let is_plain = name.chars().all(|one| one.is_ascii_alphanumeric() || "-_.".contains(one));
        if !is_plain || name.trim_matches('.').is_empty() || name.len() > 100 {
            return Err(
                text.contradiction("the name of a file has up to 100 letters, digits, `-`, `_` and `.`")
            );
        }
        Ok((name.to_owned(), text.text()?))
    };
    field.entries()?.into_iter().map(file).collect()
}

fn routes(field: &Field<'_>) -> Result<serde_json::Value, SpecError> {
    let fields = field.read_map(&ROUTES)?;
    for key in ROUTES.known {
        let route = fields.required(key)?.read_map(&ROUTE)?;
        route.required("port")?.integer(0, 65_535)?;
        route.required("path")?.text()?;
    }
    Ok(field.node.to_json())
}
