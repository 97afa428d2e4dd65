//! Azure ML's resources as the keys of our files, and back.
//!
//! One table for each resource pairs its fields with our keys. `reader` follows it in one direction, and `writer` in the other. Neither
//! checks a value: the keys then take the same way as those of any file.

mod assets;
mod ids;
mod jobs;
mod reader;
mod serving;
mod steps;
mod writer;

use serde_json::Value;

use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::values::snake_case::snake_case;
use reader::FieldReader;
use writer::FieldWriter;

/// A resource of Azure ML's REST API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestKind {
    Job,
    Compute,
    Component,
    Schedule,
    Environment,
    Data,
    Model,
    Datastore,
    OnlineEndpoint,
    OnlineDeployment,
    BatchEndpoint,
    BatchDeployment,
}

/// What a body names, and an earlier request may have made.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestReference {
    Code {
        name: String,
        version: String,
    },
    Environment {
        name: String,
        version: String,
    },
    Component {
        name: String,
        version: String,
    },
    /// Data or a model, in the short form of files.
    Address(String),
}

/// Gives what stands in place of a reference. With `None`, that is its short form, such as `azureml:NAME:VERSION`.
pub type ResolveRest<'a> = &'a mut dyn FnMut(&RestReference) -> Option<Value>;

/// A body as the keys of a file.
#[derive(Debug, Clone)]
pub struct RestReading {
    /// They lack the name and the version, which stand in the URL.
    pub keys: Value,
    /// The fields that have no effect.
    pub warnings: Vec<SpecError>,
}

/// Reads the body of a `PUT`.
///
/// # Errors
/// The first field without a counterpart, unless it is known that no result depends on it.
pub fn read_rest(kind: RestKind, body: &Value, resolve: ResolveRest<'_>) -> Result<RestReading, SpecError> {
    let (keys, warnings) = translate(kind, body, resolve);
    match warnings.iter().find(|note| !matches!(note.problem(), SpecProblem::NoEffect { .. })) {
        Some(error) => Err(error.clone()),
        None => Ok(RestReading { keys, warnings }),
    }
}

/// The keys, and a note for each field that they leave out.
pub(super) fn translate(kind: RestKind, body: &Value, resolve: ResolveRest<'_>) -> (Value, Vec<SpecError>) {
    let mut reader = FieldReader { resolve, notes: Vec::new(), path: Vec::new() };
    if entries(&body["properties"]).next().is_none() {
        return (Value::Null, vec![SpecError::at_key("properties", SpecProblem::MissingKey)]);
    }
    (reader.read(kind.form(), body), reader.notes)
}

/// The body that answers a `GET`, without what only the server knows. It has no credentials, and none of Tidegate's own keys.
pub fn write_rest(kind: RestKind, keys: &Value, workspace_id: &str) -> Value {
    FieldWriter { workspace_id, is_step: false }.write(kind.form(), keys)
}

impl RestKind {
    fn form(self) -> FieldForm {
        match self {
            RestKind::Job => FieldForm::Map(&[("properties>", jobs::JOB), RESOURCE]),
            RestKind::Compute => assets::COMPUTE,
            RestKind::Component => steps::COMPONENT,
            RestKind::Schedule => jobs::SCHEDULE,
            RestKind::Environment => assets::ENVIRONMENT,
            RestKind::Data => assets::DATA,
            RestKind::Model => assets::MODEL,
            RestKind::Datastore => assets::DATASTORE,
            RestKind::OnlineEndpoint => serving::ENDPOINT,
            RestKind::OnlineDeployment => serving::DEPLOYMENT,
            RestKind::BatchEndpoint => serving::BATCH_ENDPOINT,
            RestKind::BatchDeployment => serving::BATCH_DEPLOYMENT,
        }
    }
}

/// Fields of one form, separated by spaces. Our key is the field's name in snake case, or follows after `>`. With nothing after it, the
/// keys of the field's map stand beside the others. `*` is every other field, under its own name.
type FieldRow = (&'static str, FieldForm);
type FieldTable = &'static [FieldRow];

/// How the value of a field relates to that of our key. A text in a form is JSON, or else a word.
#[derive(Clone, Copy)]
enum FieldForm {
    Same,
    /// The same, and an empty map is not left out.
    Exact,
    /// Text in the body, and any scalar in a file.
    Text,
    /// A list in the body, and one value or a list in a file.
    List,
    /// Azure's words with ours. Others change between camel and snake case.
    Keywords(&'static [(&'static str, &'static str)]),
    /// An ISO 8601 duration, which a file counts in units of so many milliseconds.
    Time(u64),
    /// The id of a resource in this collection of the workspace.
    Id(&'static str),
    Address,
    Map(FieldTable),
    /// A map whose names the user chooses.
    Each(&'static FieldForm),
    /// More rows of the same map.
    With(FieldTable),
    /// The client needs the field, so an answer has this value for an absent key.
    Or(&'static str, &'static FieldForm),
    /// The client sends this value unasked, so it says nothing.
    Unless(&'static str, &'static FieldForm),
    /// The service fills it in, or it only says how the body was made.
    ReadOnly,
    /// It has no effect, for this reason.
    Idle(&'static str),
    /// It is refused, with this advice.
    Refused(&'static str),
    Custom(fn(&mut FieldReader<'_>, &Value) -> Value, fn(FieldWriter<'_>, &Value) -> Value),
}

const KEYWORD: FieldForm = FieldForm::Keywords(&[]);
const SECONDS: FieldForm = FieldForm::Time(1000);
const LABELS: FieldForm = FieldForm::Or("{}", &FieldForm::Each(&FieldForm::Text));
const RESOURCE: FieldRow = ("id name type systemData apiVersion", FieldForm::ReadOnly);
const LOCATION: FieldRow =
    ("location", FieldForm::Or("local", &FieldForm::Unless("local", &FieldForm::Same)));

/// Each field of a table with our key and its form. The first row of a field counts.
fn rows(table: FieldTable) -> Vec<(&'static str, String, FieldForm)> {
    let mut all = Vec::new();
    for &(fields, form) in table {
        if let FieldForm::With(more) = form {
            all.extend(rows(more));
        }
        all.extend(fields.split_whitespace().map(|field| match field.split_once('>') {
            Some((field, key)) => (field, key.to_owned(), form),
            None => (field, snake_case(field), form),
        }));
    }
    all
}

/// Steps have in snake case what jobs have in camel case, and the client writes words in either.
fn is_same_keyword(one: &str, other: &str) -> bool {
    let [one, other] = [one, other]
        .map(|keyword| keyword.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase()));
    one.eq(other)
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn value_of(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|_| text.into())
}

fn entries(map: &Value) -> impl Iterator<Item = (&String, &Value)> {
    map.as_object().into_iter().flatten()
}

fn is_empty(value: &Value) -> bool {
    value.is_null()
        || value == ""
        || value.as_object().is_some_and(serde_json::Map::is_empty)
        || value.as_array().is_some_and(Vec::is_empty)
}

/// Sets a key. Unlike an index, it cannot panic on a value that is no map.
fn set(map: &mut Value, key: &str, value: impl Into<Value>) {
    if map.is_object() || map.is_null() {
        map[key] = value.into();
    }
}

fn take(map: &mut Value, key: &str) -> Option<Value> {
    map.as_object_mut()?.shift_remove(key)
}
