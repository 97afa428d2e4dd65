//! Translates jobs and clusters of Azure Batch AI into the keys of Tidegate's own files. A file and a request of its
//! REST API have the same form.

/// Builds the schema of a map with the given keys.
macro_rules! keys {
    ($($key:literal),* $(,)?) => {
        &crate::reader::fields::MapSchema { known: &[$($key),*], read_only: &[] }
    };
}

mod cluster;
mod job;
mod toolkit;
mod volumes;

#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::import::conversion::Converted;
use crate::job::malformed;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use crate::reader::tree::{self, YamlNode, parse_yaml};
use crate::shell::quoted;

pub use volumes::batch_ai_mount;

const RESOURCE: MapSchema =
    MapSchema { known: &["$schema", "name", "properties", "tags"], read_only: &["id", "type", "location"] };
const SECRET_KEYS: [&str; 4] = ["accountKey", "password", "adminUserPassword", "instrumentationKey"];

/// A job or a cluster of Batch AI, translated into Tidegate's keys.
#[derive(Default)]
pub struct BatchAiTranslation {
    pub keys: Value,
    /// Notes on what `keys` leave out or change, as in [`Converted`].
    pub notes: Vec<SpecError>,
    pub needs: BatchAiNeeds,
    /// The given `properties` without their secrets, and with the defaults of Batch AI.
    pub shown: Value,
    /// The text that follows `stdout` in the name of the log file of a job's first process.
    pub first_log: &'static str,
}

/// The secrets and datastores that Batch AI defines inside a job or cluster, and that Tidegate needs in the workspace.
#[derive(Default)]
pub struct BatchAiNeeds {
    /// Names and values of secrets that belong to this job alone.
    pub secrets: Vec<(String, String)>,
    /// The name and value of the secret with the login for a registry. Other jobs use it too, so an existing one is
    /// kept.
    pub login: Option<(String, String)>,
    /// The names and definitions of datastores, with their keys in plain text. An existing datastore is kept.
    pub datastores: Vec<(String, Value)>,
}

impl BatchAiNeeds {
    /// Reads the secrets and datastores that the file at `path` needs. The result is empty unless it is a Batch AI
    /// file.
    pub fn from_file(path: &Path) -> Result<BatchAiNeeds, SpecError> {
        Ok(translate(&read_source(path)?).transpose()?.unwrap_or_default().needs)
    }

    /// Returns an error if the `existing` datastore, which has the `name` of a share, is of another type or in another
    /// storage account than `wanted`.
    pub fn check_existing(name: &str, wanted: &Value, existing: &Value) -> Result<(), SpecError> {
        let differs = ["account_name", "type"].iter().any(|key| wanted[key] != existing[key]);
        if !differs || existing["account_name"].is_null() {
            return Ok(());
        }
        let what = format!(
            "the datastore {name} is {} of the account {}, not {} of {}; delete it, or use another workspace",
            existing["type"], existing["account_name"], wanted["type"], wanted["account_name"]
        );
        Err(SpecError::at_key("mountVolumes", SpecProblem::Contradiction { what }))
    }
}

impl BatchAiTranslation {
    /// Translates the request for a job that becomes the run `name`. Its directories are below `segment` and the run's id.
    pub fn from_job(body: &Value, name: &str, segment: &str) -> Result<BatchAiTranslation, SpecError> {
        Self::read(request(body)?, &SourceText::new("", ""), |translation, root| {
            translation.translate_job(root, name, &quoted(segment))
        })
    }

    /// Translates the request for a cluster.
    pub fn from_cluster(body: &Value, name: &str) -> Result<BatchAiTranslation, SpecError> {
        Self::read(request(body)?, &SourceText::new("", ""), |translation, root| {
            translation.translate_cluster(root, name)
        })
    }

    fn read(
        mut node: YamlNode,
        source: &Arc<SourceText>,
        how: impl FnOnce(&mut Self, &Field<'_>) -> Result<(), SpecError>,
    ) -> Result<Self, SpecError> {
        remove_nulls(&mut node);
        let mut translation = Self::default();
        let done = Field::root(&node, source).read_map(&RESOURCE).and_then(|root| {
            let properties = root.required("properties")?;
            translation.shown = properties.object()?.into();
            remove_secrets(&mut translation.shown);
            how(&mut translation, &properties)?;
            for key in ["name", "tags"] {
                if let Some(given) = root.get(key) {
                    translation.keys[key] = given.node.to_json();
                }
            }
            Ok(())
        });
        // Drop the source snippet, because the lines around an error may contain a storage key or a password.
        done.map(|()| translation).map_err(SpecError::without_source)
    }

    fn warn(&mut self, field: Option<Field<'_>>, what: impl Into<String>) {
        let problem = SpecProblem::NoCounterpart { what: what.into() };
        self.notes.extend(field.map(|field| field.error(problem).without_source()));
    }

    fn refuse(&mut self, field: Option<Field<'_>>, what: &str, advice: &'static str) {
        let problem = SpecProblem::Unsupported { what: what.to_owned(), advice: Some(advice) };
        self.notes.extend(field.map(|field| field.error(problem).without_source()));
    }
}

pub(crate) fn convert(source: &Arc<SourceText>) -> Option<Result<Converted, SpecError>> {
    Some(translate(source)?.map(|BatchAiTranslation { keys, notes, .. }| Converted { keys, notes }))
}

fn translate(source: &Arc<SourceText>) -> Option<Result<BatchAiTranslation, SpecError>> {
    let is_json = source.text.trim_start().starts_with('{');
    let node = is_json.then(|| parse_yaml(source))?.ok()?;
    let json = node.to_json();
    let has = |keys: &[&str]| {
        json.get("command").or(json.get("jobs")).is_none()
            && keys.iter().any(|key| json["properties"].get(key).is_some())
    };
    let path = Path::new(&source.name);
    if has(&["nodeCount", "stdOutErrPathPrefix"]) {
        return Some(BatchAiTranslation::read(node, source, |translation, root| {
            // Secret names must differ between files, but must not reveal anything about the secret values.
            let place = std::path::absolute(path).unwrap_or_default();
            // Hash the file's ctime in place of the values. Unlike the mtime, it cannot be set by unpacking an archive.
            #[cfg(windows)]
            let changed = path.metadata().map(|file| (file.created().ok(), file.modified().ok())).ok();
            #[cfg(unix)]
            let changed = path.metadata().map(|file| (file.ctime(), file.ctime_nsec())).ok();
            let digest = Sha256::digest(format!(
                "{} {changed:?} {} {}",
                place.display(),
                json["name"],
                translation.shown
            ));
            let owner: Vec<String> = digest[..6].iter().map(|byte| format!("{byte:02x}")).collect();
            translation.translate_job(
                root,
                &owner.concat(),
                "workspaces/$TIDEGATE_WORKSPACE/jobs/$TIDEGATE_RUN",
            )
        }));
    }
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let scale = &json["properties"]["scaleSettings"];
    (has(&["vmSize", "nodeSetup", "userAccountSettings"])
        || scale.get("manual").or(scale.get("autoScale")).is_some())
    .then(|| {
        BatchAiTranslation::read(node, source, |translation, root| translation.translate_cluster(root, &name))
    })
}

fn request(body: &Value) -> Result<YamlNode, SpecError> {
    YamlNode::deserialize(body).map_err(malformed)
}

/// Removes the keys with null values from `node`, recursively. Azure's tools write null for a key that is not set.
fn remove_nulls(node: &mut YamlNode) {
    match &mut node.value {
        tree::Value::List(items) => items.iter_mut().for_each(remove_nulls),
        tree::Value::Map(entries) => {
            entries.retain(|entry| entry.node.value != tree::Value::Null);
            entries.iter_mut().for_each(|entry| remove_nulls(&mut entry.node));
        }
        _ => {}
    }
}

fn remove_secrets(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_secrets),
        Value::Object(keys) => {
            keys.retain(|key, _| !SECRET_KEYS.contains(&key.as_str()));
            let secrets = keys.get_mut("secrets").and_then(Value::as_array_mut).into_iter().flatten();
            secrets.filter_map(Value::as_object_mut).for_each(|secret| drop(secret.shift_remove("value")));
            keys.values_mut().for_each(remove_secrets);
        }
        _ => {}
    }
}

/// Reads the optional list `key`, whose items are maps with `schema`.
fn each<'a>(of: &Fields<'a>, key: &str, schema: &'static MapSchema) -> Result<Vec<Fields<'a>>, SpecError> {
    of.read(key, Field::list)?.iter().flatten().map(|item| item.read_map(schema)).collect()
}

/// Returns the name at the end of `{"id": "/subscriptions/..."}`.
fn parse_resource_name(field: &Field<'_>) -> Result<String, SpecError> {
    let id = field.read_map(keys!["id"])?.required("id")?.name("the id of a resource")?;
    Ok(id.rsplit('/').next().unwrap_or_default().to_owned())
}

/// Parses a name that is valid as the name of a shell variable, or as the end of one.
fn parse_variable_name(field: &Field<'_>) -> Result<String, SpecError> {
    let name = field.name("a name")?;
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain { Ok(name) } else { Err(field.invalid("a name of letters, digits and `_`")) }
}

/// Quotes `text` as one shell word in which variables are expanded, but commands are not substituted.
fn quote_expanding(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"").replace('`', r"\`").replace("$(", r"\$(");
    format!("\"{escaped}\"")
}
