//! The file of an asset, from reading it to sending it.

use super::commands_of;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use tidegate_api::{AssetPut, AssetView, SecretPut};
use tidegate_client::{Client, Upload};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::table::size;
use tidegate_console::upload::{gather_files, send_and_count, send_files};
use tidegate_spec::{CommandJob, DataPath, SpecError};
use tidegate_submit::JobFile;
use tidegate_types::asset::{AssetKind, LATEST};

/// A version of an asset, with the local content that its definition names.
pub(crate) struct AssetFile {
    pub(crate) kind: AssetKind,
    pub(crate) name: Option<String>,
    pub(crate) put: AssetPut,
    upload: Upload,
    /// The job that the asset submits, with content of its own.
    pub(crate) job: Option<Box<JobFile>>,
    /// The names and values of the credentials that the file has in plain text, which are sent as secrets.
    secrets: Vec<(String, String)>,
}

impl AssetFile {
    pub(super) fn new(kind: AssetKind, name: Option<String>, definition: Value) -> AssetFile {
        let put = AssetPut { version: None, definition };
        AssetFile { kind, name, put, upload: Upload::default(), job: None, secrets: Vec::new() }
    }

    /// Creates an `AssetFile` from the `keys` of a file. All keys but `$schema`, `name` and `version` form the
    /// definition.
    pub(super) fn from_keys(kind: AssetKind, mut keys: Map<String, Value>) -> AssetFile {
        keys.shift_remove("$schema");
        let name = take_text(&mut keys, "name");
        let version = take_text(&mut keys, "version");
        let mut file = AssetFile::new(kind, name, Value::Object(keys));
        file.put.version = version;
        file
    }

    /// Reads a file that is ready to be sent, and returns its name too. A `given` name overrides the one in the file.
    pub(super) fn read_named(
        kind: AssetKind,
        path: &Path,
        given: Option<String>,
    ) -> Result<(String, AssetFile), CliError> {
        let mut file = commands_of(kind).read(path)?;
        let Some(name) = given.or(file.name.clone()) else {
            let path = path.display();
            return Err(CliError::Usage(format!("{path} has no `name`; give one with `--name NAME`")));
        };
        file.protect_credentials(&name);
        Ok((name, file))
    }

    pub(super) fn with_upload(self, upload: Upload) -> AssetFile {
        AssetFile { upload, ..self }
    }

    /// Gathers the definition's `path` for upload like an input of a job, and returns it. A relative path starts at
    /// `folder`. Returns `None` if the path is not local.
    pub(super) fn gather_path(&mut self, folder: &Path) -> Result<Option<PathBuf>, CliError> {
        let written = self.put.definition["path"].as_str();
        let Some(path) = written.and_then(|path| DataPath::parse(path).resolve(folder)) else {
            return Ok(None);
        };
        require_readable(self.kind.name, &path)?;
        if path.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
            return Err(CliError::Usage(format!(
                "the {} `{}` is an empty directory",
                self.kind,
                path.display()
            )));
        }
        let input = json!({"path": format!("file:{}", path.display())});
        let mut job = CommandJob::from_json(&json!({"command": "true", "inputs": {"model": input}}))?;
        let upload = gather_files(&mut job, Path::new(""))?;
        self.upload = upload;
        self.put.definition["path"] = json!(job)["inputs"]["model"]["path"].take();
        Ok(Some(path))
    }

    /// Takes the credentials out of the definition, so that they are sent as secrets alone.
    pub(crate) fn protect_credentials(&mut self, name: &str) {
        self.secrets = commands_of(self.kind).take_secrets(name, &mut self.put.definition);
    }

    pub(crate) fn send_secrets(&self, name: &str, client: &Client) -> Result<(), CliError> {
        for (secret, value) in &self.secrets {
            // Validate the file with a dry run first, so that a rejected file does not overwrite a working secret.
            client.dry_run_asset(self.kind, name, &self.put)?;
            client.set_secret(secret, &SecretPut { value: value.clone(), shared: Some(true) })?;
            note(format_args!("a credential of the file is stored as the secret {secret}"));
        }
        Ok(())
    }

    /// Uploads the files of a data asset or a model and registers them. Prints a note if that adds no version.
    pub(super) fn register(&self, name: &str, client: &Client) -> Result<AssetView, CliError> {
        let before = client.asset(self.kind, name, LATEST);
        let uploaded = send_and_count(&self.upload, client)?;
        let view = commands_of(self.kind).put(name, &self.put, client)?;
        if before.is_ok_and(|before| before.version == view.version) {
            if uploaded == 0 {
                note("the latest version has these files already, so none was added");
            } else {
                note(format_args!(
                    "repaired the latest version by uploading {} of damaged or missing files; no version was added",
                    size(uploaded)
                ));
            }
        }
        Ok(view)
    }

    pub(crate) fn send(&self, name: &str, client: &Client) -> Result<AssetView, CliError> {
        if let Some(job) = &self.job {
            job.send_for_schedule(client)?;
        }
        send_files(&self.upload, client)?;
        self.send_secrets(name, client)?;
        let is_sharing = commands_of(self.kind).shares_secrets();
        let before = if is_sharing { list_personal_secrets(client)? } else { BTreeSet::new() };
        let view = commands_of(self.kind).put(name, &self.put, client)?;
        if !before.is_empty() {
            for secret in before.difference(&list_personal_secrets(client)?) {
                note(format_args!(
                    "your secret {secret} is now shared, because a {} serves the whole workspace",
                    self.kind
                ));
            }
        }
        Ok(view)
    }
}

fn list_personal_secrets(client: &Client) -> Result<BTreeSet<String>, CliError> {
    let secrets = client.secrets()?.items.into_iter();
    Ok(secrets.filter(|secret| !secret.shared).map(|secret| secret.name).collect())
}

/// Returns the directory against which the relative paths in `file` are resolved.
pub(super) fn folder_of(file: &Path) -> &Path {
    file.parent().unwrap_or(Path::new(""))
}

/// Removes `key` from `keys`, and returns its value as text, even if YAML has read it as a number.
pub(super) fn take_text(keys: &mut Map<String, Value>, key: &str) -> Option<String> {
    match keys.shift_remove(key)? {
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

pub(super) fn require_readable(what: &str, path: &Path) -> Result<(), CliError> {
    match path.metadata() {
        Ok(_) => Ok(()),
        Err(error) => {
            Err(CliError::Usage(format!("the {what} `{}` cannot be read: {error}", path.display())))
        }
    }
}

pub(super) fn print_warnings(warnings: &[SpecError]) {
    for warning in warnings {
        note(format_args!("warning: {warning}"));
    }
}
