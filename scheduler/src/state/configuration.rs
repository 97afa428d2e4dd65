//! The configuration that all controllers share. Values are JSON, and the core interprets only the keys that this
//! module defines.
//!
//! The state records each controller's file, so it can distinguish an edit, which changes the cluster, from an outdated
//! value, which is only reported.

use super::State;
use crate::command::{ConfigCommand, ConfigFile, Outcome};
use crate::consensus::ElectionBounds;
use crate::ids::ControllerId;
use crate::limits::{Limits, agreed};
use crate::refusal::{Refusal, check_limit};
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The key of [`Limits::lost_after`], in seconds.
pub const LOST_AFTER: &str = "workers.lost_after";
/// The key by which an operator declares that users trust each other, so that their runs are not kept apart.
pub const TRUST_USERS: &str = "workers.trust_users";
/// The key of [`Limits::retention`], in days.
pub const RETENTION_DAYS: &str = "retention.days";
/// The key of [`Limits::retained_runs`].
pub const RETENTION_RUNS: &str = "retention.runs";
/// The key of [`ElectionBounds::min`], in milliseconds.
pub const MIN_ELECTION_TIMEOUT: &str = "elections.min_timeout_ms";
/// The key of [`ElectionBounds::max`], in milliseconds.
pub const MAX_ELECTION_TIMEOUT: &str = "elections.max_timeout_ms";
/// The highest value of both bounds of the election timeout. Changing them needs a leader, so a typo must not prevent
/// elections.
pub const LONGEST_ELECTION_TIMEOUT: Millis = Millis::seconds(30);

/// The shared configuration: the values that differ from their defaults, and the files of the controllers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Configuration {
    values: BTreeMap<String, ConfigValue>,
    files: BTreeMap<ControllerId, ConfigFile>,
    /// The highest controller id at the time when the configuration was first shared; 0 before that.
    first_members: u64,
    revision: u64,
    longest_lease: Millis,
}

/// A configuration value with its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigValue {
    pub json: String,
    /// The controller whose file supplied the value, or `None` if a user set it.
    pub file: Option<ControllerId>,
    pub changed: WallMicros,
}

impl Configuration {
    /// Returns `true` once a leader has stored the first values. Until then each controller follows its own file.
    pub fn is_shared(&self) -> bool {
        self.first_members > 0
    }

    /// Returns the values of all keys that are set.
    pub fn values(&self) -> &BTreeMap<String, ConfigValue> {
        &self.values
    }

    /// Returns the configuration file with which the controller `of` last started, if it has reported one.
    pub fn file(&self, of: ControllerId) -> Option<&ConfigFile> {
        self.files.get(&of)
    }

    /// Returns the revision of the configuration, which increases with every change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the longest lease that a machine may still hold. No node counts as lost sooner than that.
    pub fn longest_lease(&self) -> Millis {
        self.longest_lease
    }

    pub(super) fn trusts_users(&self) -> bool {
        self.values.get(TRUST_USERS).is_some_and(|value| value.json == "true")
    }

    /// Returns a copy of `limits` in which the limits that this configuration controls are replaced with its values.
    pub fn limits(&self, limits: &Limits) -> Limits {
        let number = |key| self.values.get(key)?.json.parse::<u64>().ok();
        let lost_after = parse_lost_after(self.values.get(LOST_AFTER).map(|value| &value.json));
        Limits { lost_after, ..limits.clone() }.with_retention(number(RETENTION_DAYS), number(RETENTION_RUNS))
    }

    /// Returns the bounds of the election timeout. A minimum above the maximum raises the maximum.
    pub fn election_bounds(&self) -> ElectionBounds {
        let read = |key| Some(Millis(self.values.get(key)?.json.parse().ok()?).min(LONGEST_ELECTION_TIMEOUT));
        let defaults = ElectionBounds::default();
        let min = read(MIN_ELECTION_TIMEOUT).unwrap_or(defaults.min);
        ElectionBounds { min, max: read(MAX_ELECTION_TIMEOUT).unwrap_or(defaults.max).max(min) }
    }

    /// Stores the file of the controller `of`, and applies what has been edited in it since its last report.
    /// `changed` is the time that is recorded for the values that change.
    fn take_file(&mut self, of: ControllerId, file: &ConfigFile, changed: WallMicros) {
        let value = |json: &String| ConfigValue { json: json.clone(), file: Some(of), changed };
        let Some(before) = self.files.insert(of, file.clone()) else {
            // This is the controller's first report, so nothing in it is an edit. But the first leader's file may be empty
            // because that controller joined later, so the files of the other initial members fill in the missing keys.
            if of.0 <= self.first_members {
                for (key, json) in &file.shared {
                    self.values.entry(key.clone()).or_insert_with(|| value(json));
                }
                // Until now this controller followed its own file, and may have granted leases of that length.
                self.longest_lease = self.longest_lease.max(parse_lost_after(file.shared.get(LOST_AFTER)));
            }
            return;
        };

        // Only values that differ from the previous file are edits.
        for (key, json) in file.shared.iter().filter(|(key, json)| before.shared.get(*key) != Some(json)) {
            if self.values.get(key).is_none_or(|known| known.json != *json) {
                self.values.insert(key.clone(), value(json));
            }
        }

        // A removed key matters only if this file supplied the value in force.
        for key in before.shared.keys().filter(|key| !file.shared.contains_key(*key)) {
            let Some(known) = self.values.get_mut(key).filter(|known| known.file == Some(of)) else {
                continue;
            };

            // The key was removed from this file. Fall back to another file, preferably one with the same value.
            let others = self.files.iter().filter_map(|(other, file)| Some((*other, file.shared.get(key)?)));
            match others.min_by_key(|(_, json)| **json != known.json) {
                Some((other, json)) if *json == known.json => known.file = Some(other),
                Some((other, json)) => {
                    *known = ConfigValue { json: json.clone(), file: Some(other), changed }
                }
                None => {
                    self.values.remove(key);
                }
            }
        }
    }
}

/// Parses the value of `lost_after`, or returns the default. The result is at least one lease, since a node must count
/// as silent before it counts as lost.
fn parse_lost_after(json: Option<&String>) -> Millis {
    let defaults = Limits::default();
    json.and_then(|json| json.parse().ok()).map_or(defaults.lost_after, Millis::seconds).max(defaults.lease)
}

impl State {
    /// Returns the configuration that all controllers share.
    pub fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    /// Applies a change to the shared configuration. It works on a copy, so that a refusal changes nothing.
    pub(super) fn configure(&mut self, command: &ConfigCommand) -> Result<Outcome, Refusal> {
        let mut new = Configuration::clone(&self.configuration);
        // Forget the files of controllers that have left.
        new.files.retain(|id, _| self.controllers.contains(id));

        match command {
            // Until a leader has stored the first values, each controller follows its own file.
            ConfigCommand::Set { .. } if !new.is_shared() => return Err(Refusal::NotUpgraded),
            ConfigCommand::Set { key, value: None } => {
                new.values.remove(key);
            }
            ConfigCommand::Set { key, value: Some(json) } => {
                new.values
                    .insert(key.clone(), ConfigValue { json: json.clone(), file: None, changed: self.wall });
            }
            ConfigCommand::File { controller, file } => {
                // The files of the controllers that exist at the first report supply the initial values.
                if !new.is_shared() {
                    new.first_members = self.next_controller;
                }
                new.take_file(*controller, file, self.wall);
            }
            // All leases from before this revision have expired. If the configuration has changed again, the report is
            // outdated.
            ConfigCommand::EndLongLeases { revision } if *revision == new.revision => {
                new.longest_lease = Millis(0);
            }
            ConfigCommand::EndLongLeases { .. } => return Ok(Outcome::Done),
        }

        let bytes: usize = new.values.iter().map(|(key, value)| key.len() + value.json.len()).sum();
        check_limit("the size of the configuration in bytes", bytes as u64, agreed::CONFIG_BYTES as u64)?;

        // A shorter lease does not shorten those already granted, so remember the longest that may still run. Only joined
        // machines have leases, so earlier ones matter only if there are any such machines.
        let earlier = if self.machines.nodes().next().is_some() { new.longest_lease } else { Millis(0) };
        new.longest_lease = earlier.max(new.limits(&Limits::default()).lost_after);

        new.revision += 1;
        self.configuration = Arc::new(new);
        Ok(Outcome::Done)
    }
}
