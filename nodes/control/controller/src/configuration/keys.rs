//! The keys of the shared configuration, with their defaults and the validation of their values.

use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use thiserror::Error;
use tidegate_provider::Catalogue;
use tidegate_scheduler::Limits;
use tidegate_scheduler::consensus::{ElectionBounds, SHORTEST_TIMEOUT};
use tidegate_scheduler::resources::{Resources, VmSize};
use tidegate_scheduler::state::configuration::{
    LONGEST_ELECTION_TIMEOUT, LOST_AFTER, MAX_ELECTION_TIMEOUT, MIN_ELECTION_TIMEOUT, RETENTION_DAYS,
    RETENTION_RUNS, TRUST_USERS,
};
use tidegate_scheduler::state::pools::THIS_MACHINE;

pub(super) const OUTPUTS_DAYS: &str = "retention.outputs_days";
pub(super) const AUDIT_DAYS: &str = "retention.audit_days";
/// The key that names the blob of acknowledged losses. Only the server sets it, and it is hidden from users.
pub(crate) const ACKNOWLEDGED_LOSSES: &str = "losses.acknowledged";
/// The keys with the schedule of backups, and with the result of the last one. They have routes of their own.
pub(crate) const BACKUP_SCHEDULE: &str = "backups.schedule";
pub(crate) const BACKUP_STATUS: &str = "backups.status";
pub(super) const USAGE_NOTES: &str = "workers.usage_notes_after";
pub(super) const STALL_AFTER: &str = "workers.stall_after";
pub(super) const LOCAL_NODES: &str = "workers.local";
pub(super) const LOG_LIMIT: &str = "logs.limit_mib";
pub(super) const HOME_LIMIT: &str = "homes.limit_mib";
pub(super) const UNIX_HOMES: &str = "homes.unix";
pub(super) const CONDA: &str = "preparation.conda";
pub(super) const CONTAINERS: &str = "preparation.containers";
pub(super) const ENVIRONMENTS: &str = "environments.";
pub(super) const SIZES: &str = "sizes.";

/// All keys except those under the prefixes `environments.` and `sizes.`.
pub(super) const SINGLE: [&str; 16] = [
    MAX_ELECTION_TIMEOUT,
    MIN_ELECTION_TIMEOUT,
    HOME_LIMIT,
    UNIX_HOMES,
    LOG_LIMIT,
    CONDA,
    CONTAINERS,
    AUDIT_DAYS,
    RETENTION_DAYS,
    OUTPUTS_DAYS,
    RETENTION_RUNS,
    LOCAL_NODES,
    LOST_AFTER,
    STALL_AFTER,
    TRUST_USERS,
    USAGE_NOTES,
];

/// The maximum of the `LOST_AFTER` key, in seconds. Lowering the value takes effect only after the old leases expire,
/// so without a maximum a huge typo could not be undone for years.
const LOST_AFTER_MAX: u64 = 86_400;
const NUMBER_MAX: u64 = 1 << 40;

/// The reason why a change to a configuration key is rejected.
#[derive(Debug, Error)]
pub enum InvalidConfig {
    #[error(
        "the cluster's configuration has no key `{0:.100}`; it has {keys}, {ENVIRONMENTS}NAME and {SIZES}NAME. Addresses, \
         programs, credentials and lists of what is allowed stand in each controller's file",
        keys = SINGLE.join(", ")
    )]
    UnknownKey(String),
    #[error("{0} is not set; `tidegate config show` lists the keys")]
    NotSet(String),
    #[error("{key}: {why}")]
    Value { key: String, why: String },
    #[error(
        "{OUTPUTS_DAYS} would be {outputs}, but ended runs are removed with their outputs after {run} days; change the other \
         key first"
    )]
    OutputsOutliveRun { outputs: u64, run: u64 },
}

fn invalid(key: &str, why: impl ToString) -> InvalidConfig {
    InvalidConfig::Value { key: key.to_owned(), why: why.to_string() }
}

/// Returns the default value of `key`, or `null` if the key has no default of its own.
pub(super) fn default(key: &str) -> Value {
    let limits = Limits::default();
    match key {
        LOST_AFTER => json!(limits.lost_after.0 / 1000),
        MIN_ELECTION_TIMEOUT => json!(ElectionBounds::default().min.0),
        MAX_ELECTION_TIMEOUT => json!(ElectionBounds::default().max.0),
        STALL_AFTER => json!(1800),
        USAGE_NOTES => json!(60),
        LOG_LIMIT => json!(256),
        AUDIT_DAYS => json!(0),
        HOME_LIMIT => json!(10_240),
        CONDA | CONTAINERS => json!(true),
        LOCAL_NODES | TRUST_USERS | UNIX_HOMES => json!(false),
        _ => Value::Null,
    }
}

/// Parses a value that [`write`] has serialised for the state.
pub(super) fn read(json: &str) -> Value {
    serde_json::from_str(json).unwrap_or_else(|_| json.into())
}

/// Serialises `value` as JSON with sorted object keys, so that equal values have the same text.
pub(super) fn write(value: &Value) -> String {
    let mut value = value.clone();
    value.sort_all_objects();
    value.to_string()
}

/// Returns the entries of `values` whose keys begin with `prefix`, with the prefix stripped.
pub(super) fn table(values: &BTreeMap<String, Value>, prefix: &str) -> Map<String, Value> {
    values
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone())))
        .collect()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SizeEntry {
    family: String,
    vcpu: u32,
    memory_mib: u64,
    #[serde(default)]
    gpus: u16,
    #[serde(default)]
    hourly_price: f64,
}

pub(super) fn with_size(catalogue: Catalogue, name: &str, value: &Value) -> Result<Catalogue, InvalidConfig> {
    let key = format!("{SIZES}{name}");
    let SizeEntry { family, vcpu, memory_mib, gpus, hourly_price } =
        SizeEntry::deserialize(value).map_err(|error| invalid(&key, error))?;
    if !(0.0..1e9).contains(&hourly_price) {
        return Err(invalid(&key, "`hourly_price` must be 0 or more"));
    }
    let capacity = Resources { vcpu, memory_mib, gpu_milli: u32::from(gpus) * 1000 };
    let hourly_price_micros = (hourly_price * 1e6).round() as u64;
    let size = VmSize { name: name.to_owned(), family, capacity, hourly_price_micros };
    catalogue.with(vec![size]).map_err(|error| invalid(&key, error))
}

/// Validates the definition of a VM size, and returns it with the optional fields filled in, as it is when read from a
/// file.
fn validate_size(key: &str, name: &str, value: &Value) -> Result<Value, InvalidConfig> {
    if name.eq_ignore_ascii_case(THIS_MACHINE) || !value.is_object() {
        let why = "write { family = \"own\", vcpu = 8, memory_mib = 32768 }; `this-machine` stays in the server's file";
        return Err(invalid(key, why));
    }
    with_size(Catalogue::builtin(), name, value)?;
    let mut whole = value.clone();
    whole["gpus"] = value["gpus"].as_u64().unwrap_or_default().into();
    whole["hourly_price"] = value["hourly_price"].as_f64().unwrap_or_default().into();
    Ok(whole)
}

fn is_environment(value: &Value) -> bool {
    let has_only =
        |known: &[&str]| value.as_object().is_some_and(|all| all.keys().all(|key| known.contains(&&**key)));
    let exists = has_only(&["venv"]) && value["venv"].as_str().is_some_and(|path| path.starts_with('/'));
    let packages = value["packages"].as_array().is_some_and(|all| all.iter().all(Value::is_string));
    exists
        || has_only(&["packages", "python"]) && packages && value.get("python").is_none_or(Value::is_string)
}

fn validate_value(key: &str, value: &Value) -> Result<Value, InvalidConfig> {
    let (min, max) = match key {
        LOST_AFTER => (Limits::default().lease.0 / 1000, LOST_AFTER_MAX),
        MIN_ELECTION_TIMEOUT | MAX_ELECTION_TIMEOUT => (SHORTEST_TIMEOUT.0, LONGEST_ELECTION_TIMEOUT.0),
        // For other keys 0 means no limit, but for these keys 0 would delete all ended runs immediately.
        RETENTION_DAYS | RETENTION_RUNS => (1, NUMBER_MAX),
        _ => (0, NUMBER_MAX),
    };
    let (is_right, wanted) = if let Some(name) = key.strip_prefix(SIZES) {
        return validate_size(key, name, value);
    } else if key.starts_with(ENVIRONMENTS) {
        let wanted = "{ venv = \"/absolute/path\" } or { packages = [\"numpy\"], python = \"3.11\" }, with all passwords";
        (is_environment(value) && !tidegate_spec::has_hidden_password(value), wanted.to_owned())
    } else if default(key).is_boolean() {
        (value.is_boolean(), "true or false".to_owned())
    } else {
        let is_right = value.as_u64().is_some_and(|number| (min..=max).contains(&number));
        (is_right, format!("a whole number from {min} to {max}"))
    };
    if is_right { Ok(value.clone()) } else { Err(invalid(key, format!("write {wanted}"))) }
}

pub(super) fn check_change(
    values: &BTreeMap<String, Value>,
    key: &str,
    value: &Value,
) -> Result<Option<String>, InvalidConfig> {
    let name = [ENVIRONMENTS, SIZES].iter().find_map(|prefix| key.strip_prefix(prefix));
    let is_name = |name: &str| (1..=1000).contains(&name.len()) && !name.contains(char::is_control);
    if !SINGLE.contains(&key) && !name.is_some_and(is_name) {
        return Err(InvalidConfig::UnknownKey(key.to_owned()));
    }
    if value.is_null() && name.is_some() && !values.contains_key(key) {
        return Err(InvalidConfig::NotSet(key.to_owned()));
    }
    let new = (!value.is_null()).then(|| validate_value(key, value)).transpose()?;
    let after =
        |of: &str| if of == key { new.as_ref() } else { values.get(of) }.cloned().unwrap_or(default(of));
    match after(OUTPUTS_DAYS).as_u64().zip(after(RETENTION_DAYS).as_u64()) {
        Some((outputs, run)) if outputs > run && [OUTPUTS_DAYS, RETENTION_DAYS].contains(&key) => {
            Err(InvalidConfig::OutputsOutliveRun { outputs, run })
        }
        _ => Ok(new.as_ref().map(write)),
    }
}
