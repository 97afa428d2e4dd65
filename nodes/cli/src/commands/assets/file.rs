//! Reads the file of an asset, and sends it.

use crate::commands::submit::JobFile;
use crate::error::CliError;
use crate::output::note;
use crate::upload::{gather_files, gather_pipeline, send_files};
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::{AssetPut, AssetView, SecretPut};
use tidegate_client::{Client, Upload};
use tidegate_scheduler::asset::AssetKind;
use tidegate_spec::{
    CommandJob, DataPath, DatastoreSpec, DeploymentSpec, EndpointSpec, PipelineDocument, ScheduleFile,
    read_keys,
};

/// A version of an asset, with the local content that its definition names.
pub(crate) struct AssetFile {
    pub(crate) kind: AssetKind,
    pub(crate) name: Option<String>,
    pub(crate) put: AssetPut,
    upload: Upload,
    /// The job of a schedule, with content of its own.
    pub(crate) job: Option<Box<JobFile>>,
    /// The names and values of the credentials that a datastore's file has in plain text.
    secrets: Vec<(String, String)>,
}

impl AssetFile {
    /// Needs no server. A kind has a reader of its own if its files name local files.
    pub(crate) fn read(kind: AssetKind, file: &Path) -> Result<AssetFile, CliError> {
        if kind == AssetKind::ENVIRONMENT {
            return read_environment(file);
        }
        if kind == AssetKind::DEPLOYMENT {
            return AssetFile::of_deployment(
                DeploymentSpec::from_file(file)?,
                file.parent().unwrap_or(Path::new("")),
            );
        }
        if kind == AssetKind::ENDPOINT {
            EndpointSpec::from_file(file)?
                .warnings
                .iter()
                .for_each(|warning| note(format_args!("warning: {warning}")));
        }
        if kind == AssetKind::SCHEDULE {
            let ScheduleFile { name, mut definition, job, warnings } = ScheduleFile::read(file)?;
            warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
            let job = job.map(|(job, folder)| JobFile::of(job, &folder).map(Box::new)).transpose();
            let job = job.map_err(|error| in_override(error, file))?;
            if let Some(job) = &job {
                definition["create_job"] = job.json();
            }
            return Ok(AssetFile {
                kind,
                name,
                put: AssetPut { version: None, definition },
                upload: Upload::default(),
                job,
                secrets: Vec::new(),
            });
        }
        if let Some((name, definition, upload)) = super::batch::read(kind, file)? {
            return Ok(AssetFile {
                kind,
                name,
                put: AssetPut { version: None, definition },
                upload,
                job: None,
                secrets: Vec::new(),
            });
        }
        let (mut keys, upload) = if kind == AssetKind::COMPONENT {
            read_component(file)?
        } else {
            (read_keys(file)?, Upload::default())
        };
        let mut take = |key| {
            keys.shift_remove(key)
                .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        };
        let [_schema, name, version] = ["$schema", "name", "version"].map(&mut take);
        if [AssetKind::MODEL, AssetKind::DATA].contains(&kind) {
            let model =
                AssetFile::with_path(kind, Value::Object(keys), file.parent().unwrap_or(Path::new("")))?;
            return Ok(AssetFile { name, put: AssetPut { version, ..model.put }, ..model });
        }
        Ok(AssetFile {
            kind,
            name,
            put: AssetPut { version, definition: Value::Object(keys) },
            upload,
            job: None,
            secrets: Vec::new(),
        })
    }

    /// A local `path`, which starts at `folder`, is uploaded as an input of a job is.
    pub(super) fn with_path(
        kind: AssetKind,
        mut definition: Value,
        folder: &Path,
    ) -> Result<AssetFile, CliError> {
        let mut upload = Upload::default();
        if let Some(path) = definition["path"].as_str().and_then(|path| DataPath::parse(path).resolve(folder))
        {
            if let Err(error) = path.metadata() {
                return Err(CliError::Usage(format!(
                    "the {kind} `{}` cannot be read: {error}",
                    path.display()
                )));
            }
            if path.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
                return Err(CliError::Usage(format!(
                    "the {kind} `{}` is an empty directory",
                    path.display()
                )));
            }
            let input = json!({"path": format!("file:{}", path.display())});
            let mut job = CommandJob::from_json(&json!({"command": "true", "inputs": {"model": input}}))?;
            (upload, _) = gather_files(&mut job, Path::new(""))?;
            definition["path"] = json!(job)["inputs"]["model"]["path"].take();
            if kind == AssetKind::MODEL {
                definition["is_file"] = path.is_file().into();
            } else {
                super::data::set_local_type(&mut definition, &path)?;
            }
        }
        Ok(AssetFile {
            kind,
            name: None,
            put: AssetPut { version: None, definition },
            upload,
            job: None,
            secrets: Vec::new(),
        })
    }

    /// Takes the credentials out of a datastore's definition, so that they are sent as secrets alone.
    pub(crate) fn protect_credentials(&mut self, name: &str) {
        self.secrets = DatastoreSpec::move_to_secrets(name, &mut self.put.definition);
    }

    pub(crate) fn send_secrets(&self, name: &str, client: &Client) -> Result<(), CliError> {
        for (secret, value) in &self.secrets {
            // A file that is refused must not replace a key that works.
            client.dry_run_asset(self.kind, name, &self.put)?;
            client.set_secret(secret, &SecretPut { value: value.clone() })?;
            note(format_args!("a credential of the file is stored as the secret {secret}"));
        }
        Ok(())
    }

    /// Model, code and environment are uploaded as those of a job are. Their paths start at `folder`.
    pub(super) fn of_deployment(spec: DeploymentSpec, folder: &Path) -> Result<AssetFile, CliError> {
        let DeploymentSpec { name, endpoint, mut job, mut keys, model, warnings, .. } = spec;
        warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
        let Some((endpoint, name)) = endpoint.zip(name) else {
            let why = "a deployment needs `name` and `endpoint_name`; `tidegate deployment apply` also takes `--name` and `--endpoint`";
            return Err(CliError::Usage(why.to_owned()));
        };
        // A job goes on without this file, but a model would not load.
        if let Some(missing) = job.include_conda_file(folder)? {
            return Err(missing.into());
        }
        let local = job.inputs.get("model").and_then(|it| it.data()?.path.resolve(folder));
        let is_local = local.is_some();
        for (what, path) in [("model", local), ("code", job.code.as_ref().and_then(|it| it.resolve(folder)))]
        {
            if let Some((Err(error), path)) = path.map(|path| (path.metadata(), path)) {
                return Err(CliError::Usage(format!(
                    "the {what} `{}` cannot be read: {error}",
                    path.display()
                )));
            }
        }
        let (upload, _) = gather_files(&mut job, folder)?;
        let mut job = json!(job);
        if keys.get("environment").is_some() {
            keys["environment"] = job["environment"].take();
        }
        if keys.get("code_configuration").is_some() {
            keys["code_configuration"]["code"] = job["code"].take();
        }
        if is_local {
            if !keys["model"].is_object() {
                keys["model"] = json!({});
            }
            (keys["model"]["path"], keys["model"]["folder"]) = (
                job["inputs"]["model"]["path"].take(),
                model.folder.unwrap_or_else(|| "model".to_owned()).into(),
            );
        }
        let put = AssetPut { version: None, definition: keys };
        Ok(AssetFile {
            kind: AssetKind::DEPLOYMENT,
            name: Some(format!("{endpoint}.{name}")),
            put,
            upload,
            job: None,
            secrets: Vec::new(),
        })
    }

    pub(crate) fn send(&self, name: &str, client: &Client) -> Result<AssetView, CliError> {
        if let Some(job) = &self.job {
            job.send_for_schedule(client)?;
        }
        send_files(&self.upload, client)?;
        self.send_secrets(name, client)?;
        if self.kind == AssetKind::SCHEDULE {
            return super::schedule::put(name, &self.put, client);
        }
        Ok(client.put_asset(self.kind, name, &self.put)?)
    }
}

/// The keys of a component, with the components that it names by file, and with addresses for its code.
fn read_component(file: &Path) -> Result<(serde_json::Map<String, Value>, Upload), CliError> {
    let mut document = PipelineDocument::read_component(file)?;
    document.check_component()?.iter().for_each(|warning| note(format_args!("warning: {warning}")));
    let upload = gather_pipeline(&mut document, file.parent().unwrap_or(Path::new("")))?;
    Ok((document.json.as_object().cloned().unwrap_or_default(), upload))
}

/// The definition has the content of all files that it names, or their addresses, as in a job.
fn read_environment(file: &Path) -> Result<AssetFile, CliError> {
    let mut environment = tidegate_spec::read_environment(file)?;
    let (name, version) = (environment.name.take(), environment.version.take());
    let name = name.or_else(|| json!(environment.conda_file)["name"].as_str().map(str::to_owned));
    let folder = file.parent().unwrap_or(Path::new(""));
    let mut job = CommandJob::from_json(&json!({"command": "true", "environment": environment}))?;
    // A job goes on without these files, but an environment would be useless.
    if let Some(missing) = job.include_conda_file(folder)? {
        return Err(missing.into());
    }
    for local in job.local_paths(folder) {
        job.check_local_path(&local)?;
    }
    let (upload, _) = gather_files(&mut job, folder)?;
    let put = AssetPut { version, definition: json!(job)["environment"].take() };
    Ok(AssetFile { kind: AssetKind::ENVIRONMENT, name, put, upload, job: None, secrets: Vec::new() })
}

/// The keys with which a schedule overrides its job have line 0, since they are not in the job's file.
fn in_override(error: CliError, schedule: &Path) -> CliError {
    let CliError::Spec(errors) = &error else { return error };
    let Some(wrong) = errors.iter().find(|it| it.place().line == Some(0)) else { return error };
    let key = wrong.place().key.as_deref().unwrap_or_default();
    CliError::Usage(format!("{}: create_job.{key}: {}", schedule.display(), wrong.problem()))
}
