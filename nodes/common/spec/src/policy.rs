//! Reads policy files, which define users, roles, teams, quotas, pools and bookings.

use std::path::Path;
use std::sync::Arc;

use serde_json::{Map, Value, json};

use crate::booking::read_booking_keys;
use crate::diagnostics::error::SpecError;
use crate::job::parse_memory;
use crate::reader::fields::{Field, Fields, MapSchema};
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use crate::reader::tree::parse_yaml;

/// The `type` of a policy file.
pub const POLICY_TYPE: &str = "policy";

const fn declare(known: &'static [&'static str]) -> MapSchema {
    MapSchema { known, read_only: &[] }
}

const ROOT: MapSchema = declare(&[
    "type",
    "users",
    "vm_quotas",
    "workspaces",
    "limits",
    "roles",
    "pools",
    "teams",
    "quotas",
    "bookings",
]);
const WORKSPACE: MapSchema = declare(&["limits", "roles", "pools", "teams", "quotas", "bookings"]);
const LIMITS: MapSchema = declare(&["max_running", "max_open", "max_storage"]);
const USER: MapSchema = declare(&["role", "unix_user", "requests_per_second", "sign_in"]);
const TEAM: MapSchema = declare(&["members", "closed", "default_for", "max_price", "vm_sizes"]);
const QUOTA: MapSchema = declare(&[
    "unit",
    "team",
    "user",
    "each_user",
    "pool",
    "class",
    "partition",
    "except_classes",
    "except_partitions",
    "limit",
    "nominal",
    "borrowing_limit",
    "lending_limit",
    "weight",
    "budget",
]);
const VM_QUOTA: MapSchema = declare(&[
    "family",
    "tier",
    "region",
    "workspace",
    "team",
    "limit",
    "nominal",
    "borrowing_limit",
    "lending_limit",
    "weight",
    "budget",
]);

/// Reads a policy file, and returns its items as the REST API takes them.
///
/// # Errors
/// The file cannot be read, or a key is unknown or of the wrong type.
pub fn read_policy_file(path: &Path) -> Result<Value, SpecError> {
    read_policy(&read_source(path)?)
}

pub(crate) fn read_policy(source: &Arc<SourceText>) -> Result<Value, SpecError> {
    let tree = parse_yaml(source)?;
    let root = Field::root(&tree, source);
    let kind = Fields::of(&root)?.required("type")?;
    if !kind.text()?.eq_ignore_ascii_case(POLICY_TYPE) {
        return Err(kind.contradiction(
            "teams, roles and users are keys of a file with `type: policy`, as in `teams: {nlp: {members: [ann]}}`",
        ));
    }
    let mut items = Vec::new();
    read_sections(&root, &ROOT, None, &mut items)?;
    Ok(items.into())
}

fn read_sections(
    map: &Field<'_>,
    schema: &'static MapSchema,
    workspace: Option<&str>,
    items: &mut Vec<Value>,
) -> Result<(), SpecError> {
    map.read_map(schema)?;
    let build = |kind: &str, name: &str, keys: Value| json!({"kind": kind, "workspace": workspace, "name": name, "keys": keys});
    for (key, section) in map.entries()?.into_iter().filter(|(_, section)| !is_null(section)) {
        let kind = key.trim_end_matches('s');
        match key {
            "type" => {}
            "limits" => items.push(build("workspace", "", read_plain_keys(&section, &LIMITS)?)),
            "workspaces" => {
                for (name, field) in section.entries()? {
                    read_sections(&field, &WORKSPACE, Some(name), items)?;
                }
            }
            "quotas" => {
                for field in section.list()? {
                    field.read_map(&QUOTA)?.required("unit")?;
                    items.push(build(kind, "", read_plain_keys(&field, &QUOTA)?));
                }
            }
            "vm_quotas" => {
                for field in section.list()? {
                    items.push(build(kind, "", read_plain_keys(&field, &VM_QUOTA)?));
                }
            }
            _ => {
                for (name, field) in section.entries()? {
                    items.push(build(kind, name, read_named(kind, &field)?));
                }
            }
        }
    }
    Ok(())
}

fn is_null(field: &Field<'_>) -> bool {
    matches!(field.node.value, crate::reader::tree::Value::Null)
}

fn read_named(kind: &str, field: &Field<'_>) -> Result<Value, SpecError> {
    match kind {
        "user" => read_plain_keys(field, &USER),
        "team" => read_plain_keys(field, &TEAM),
        "role" => Ok(json!({"role": read_role(field)?})),
        "booking" => read_booking_keys(field),
        _ => {
            field.read_map(&crate::pool::SCHEMA)?;
            Ok(field.object()?.into())
        }
    }
}

fn read_role(field: &Field<'_>) -> Result<&'static str, SpecError> {
    field.parse_choice(
        &["reader", "contributor", "operator", "owner"].map(|role| (role, role)),
        str::to_lowercase,
    )
}

/// Reads a map whose values are numbers, booleans, text or lists of names.
fn read_plain_keys(map: &Field<'_>, schema: &'static MapSchema) -> Result<Value, SpecError> {
    let mut keys = Map::new();
    if is_null(map) {
        return Ok(keys.into());
    }
    map.read_map(schema)?;
    for (key, field) in map.entries()? {
        let value = match key {
            "limit" | "nominal" | "borrowing_limit" | "lending_limit" => json!(field.integer(0, i64::MAX)?),
            "weight" | "max_running" | "max_open" => json!(field.count(0)?),
            "requests_per_second" => json!(field.count(1)?),
            "closed" | "each_user" | "sign_in" => json!(field.boolean()?),
            "max_price" => json!(crate::job::HourlyPrice::read(&field)?),
            "members" | "default_for" | "vm_sizes" | "except_classes" | "except_partitions" => {
                json!(field.list()?.iter().map(Field::text).collect::<Result<Vec<_>, _>>()?)
            }
            "role" => json!(read_role(&field)?),
            "max_storage" => json!(format!("{}B", parse_memory(&field)?.bytes())),
            _ => json!(field.text()?),
        };
        keys.insert(key.to_owned(), value);
    }
    Ok(keys.into())
}
