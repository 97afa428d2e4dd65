//! Collects the policy in the files to apply, and prints what it changes.

use super::item::{ApplyItem, BOOKING, Content, ItemReport, ItemResult, POOL, in_file};
use super::quota::QUOTA;
use crate::error::CliError;
use crate::local_time::DISPLAY_ZONE;
use crate::output::{OutputFormat, note};
use crate::table::count;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tidegate_api::{
    KeyDifference, PolicyApplied, PolicyChange, PolicyItem, PolicyItemEffect, PolicyKind, PolicyPut,
};
use tidegate_client::Client;
use tidegate_spec::{NamedZone, read_policy_file};
use tidegate_types::ids::DEFAULT_WORKSPACE;

/// The maximum number of stopped runs, and of blocked runs, that text output names.
const MAX_RUNS_SHOWN: usize = 20;

pub(super) struct PolicyFiles {
    body: PolicyPut,
    /// The file of each item.
    paths: Vec<PathBuf>,
    has_files: bool,
}

impl PolicyFiles {
    pub(super) fn new(prune: bool) -> PolicyFiles {
        PolicyFiles { body: PolicyPut { items: Vec::new(), prune }, paths: Vec::new(), has_files: false }
    }

    /// Returns whether any file has `type: policy`.
    pub(super) fn has_files(&self) -> bool {
        self.has_files
    }

    /// Returns whether the server applies the policy as a whole. Otherwise pools, bookings and quotas of VMs go to their
    /// own routes, which contributors and servers of earlier releases can use too.
    pub(super) fn is_whole(&self) -> bool {
        self.has_files || self.body.prune
    }

    pub(super) fn read(&mut self, path: &Path) -> Result<(), CliError> {
        let items: Vec<PolicyItem> =
            serde_json::from_value(read_policy_file(path)?).map_err(anyhow::Error::from)?;
        self.body.items.extend(items);
        self.paths.resize(self.body.items.len(), path.to_owned());
        self.has_files = true;
        Ok(())
    }

    /// Adds the pools, bookings and quotas among `items`, and removes them there if the policy is applied as a whole.
    pub(super) fn take_items(&mut self, items: &mut Vec<ApplyItem>) {
        let build =
            |kind, name: &str, keys| PolicyItem { kind, workspace: None, name: name.to_owned(), keys };
        items.retain(|item| {
            self.body.items.push(match &item.content {
                Content::Quota(_, quota) => PolicyItem::from(quota),
                Content::Pool(name, keys) => build(PolicyKind::Pool, name, keys.clone()),
                Content::Booking(name, keys) if !keys.personal => {
                    build(PolicyKind::Booking, name, json!(keys))
                }
                _ => return true,
            });
            self.paths.push(item.path.clone());
            !self.is_whole()
        });
    }

    pub(super) fn send(&self, client: &Client, is_dry_run: bool) -> Result<PolicyApplied, CliError> {
        if self
            .body
            .items
            .iter()
            .any(|item| item.kind == PolicyKind::Booking && item.keys["time_zone"].is_null())
        {
            NamedZone::find_local().map_err(|error| CliError::Usage(error.to_string()))?;
        }
        let call = if is_dry_run { Client::dry_run_policy } else { Client::apply_policy };
        call(client, &self.body, DISPLAY_ZONE.name()).map_err(|error| self.name_file(error.into()))
    }

    /// Replaces the index of the item in a refusal with the item's file.
    fn name_file(&self, error: CliError) -> CliError {
        let CliError::Refused(mut problem) = error else { return error };
        let find =
            |key: &str| self.paths.get(key.strip_prefix("items[")?.strip_suffix(']')?.parse::<usize>().ok()?);
        let Some(path) = problem.key.as_deref().and_then(find) else { return CliError::Refused(problem) };
        problem.key = None;
        in_file(CliError::Refused(problem), path)
    }

    pub(super) fn list_reports(&self, applied: &PolicyApplied) -> Vec<ItemReport> {
        let report = |change: &PolicyChange| {
            let path = change.item.and_then(|at| self.paths.get(at as usize));
            ItemReport {
                file: path.map(|path| path.display().to_string()).unwrap_or_default(),
                kind: name_kind(change),
                name: Some(change.name.clone()),
                version: None,
                result: match change.effect {
                    PolicyItemEffect::Created => ItemResult::Created,
                    PolicyItemEffect::Changed => ItemResult::Changed,
                    PolicyItemEffect::Unchanged => ItemResult::Unchanged,
                    PolicyItemEffect::Deleted => ItemResult::Deleted,
                    PolicyItemEffect::Skipped => ItemResult::Skipped,
                },
            }
        };
        applied.changes.iter().map(report).collect()
    }

    pub(super) fn print(
        &self,
        applied: &PolicyApplied,
        is_dry_run: bool,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        let (own, mut lines) =
            (client.workspace().unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned()), Vec::new());
        for (change, report) in applied.changes.iter().zip(self.list_reports(applied)) {
            let other = change
                .workspace
                .as_ref()
                .filter(|name| **name != own && change.kind != PolicyKind::Workspace);
            let place = other.map(|name| format!(" in workspace {name}")).unwrap_or_default();
            lines.push(format!("{report}{place}{}", if is_dry_run { " (dry run)" } else { "" }));
            if is_dry_run || change.effect == PolicyItemEffect::Changed {
                lines.extend(change.differences.iter().map(|one| format!("  {}", format_difference(one))));
            }
        }
        if is_dry_run {
            lines.extend(format_runs(applied));
        }
        if format == OutputFormat::Table {
            format.print(&lines, |lines| lines.join("\n"))?;
        }
        for change in &applied.changes {
            for warning in &change.warnings {
                note(format_args!("warning: {} {}: {warning}", name_kind(change), change.name));
            }
        }
        let is_new_user = |change: &&PolicyChange| {
            (change.kind, change.effect) == (PolicyKind::User, PolicyItemEffect::Created)
        };
        if let Some(user) = applied.changes.iter().rfind(is_new_user).filter(|_| !is_dry_run) {
            note(format_args!("each new user needs a token, as from `tidegate user token {}`", user.name));
        }
        Ok(())
    }

    /// Prints the differences of the items that went to their own routes. It uses standard error, because scripts expect
    /// one line of output for each of those.
    pub(super) fn print_differences(
        &self,
        reports: &[ItemReport],
        client: &Client,
    ) -> Result<Option<PolicyApplied>, CliError> {
        let is_change = |report: &ItemReport| {
            [POOL, BOOKING, QUOTA].contains(&report.kind) && report.result != ItemResult::Unchanged
        };
        if self.body.items.is_empty() || !reports.iter().any(is_change) {
            return Ok(None);
        }
        let applied = match self.send(client, true) {
            Err(CliError::Refused(problem)) => {
                note(format_args!("warning: the differences cannot be shown: {}", problem.detail));
                return Ok(None);
            }
            applied => applied?,
        };
        for change in applied.changes.iter().filter(|change| change.effect == PolicyItemEffect::Changed) {
            for one in &change.differences {
                note(format_args!("{} {}: {}", name_kind(change), change.name, format_difference(one)));
            }
        }
        format_runs(&applied).into_iter().for_each(note);
        Ok(Some(applied))
    }
}

fn name_kind(change: &PolicyChange) -> &'static str {
    if change.kind == PolicyKind::VmQuota { QUOTA } else { change.kind.name() }
}

fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(format_value)).join(", ")),
        other => other.to_string(),
    }
}

fn format_difference(KeyDifference { key, before, after }: &KeyDifference) -> String {
    match (before, after) {
        (Value::Null, _) => format!("+ {key}: {}", format_value(after)),
        (_, Value::Null) => format!("- {key}: {}", format_value(before)),
        _ => format!("~ {key}: {} -> {}", format_value(before), format_value(after)),
    }
}

fn format_runs(applied: &PolicyApplied) -> Vec<String> {
    let mut lines = Vec::new();
    for (runs, effect) in
        [(&applied.stopped, "would be stopped and queued again"), (&applied.blocked, "could no longer start")]
    {
        lines.extend((!runs.is_empty()).then(|| format!("{} {effect}:", count(runs.len(), "run"))));
        lines.extend(
            runs.iter()
                .take(MAX_RUNS_SHOWN)
                .map(|run| format!("  {} of {}: {}", run.name, run.owner, run.reason)),
        );
        lines.extend((runs.len() > MAX_RUNS_SHOWN).then(|| "  and more, which `-o json` lists".to_owned()));
    }
    if lines.is_empty() {
        lines.push("no run would be stopped or kept from starting".to_owned());
    }
    lines
}
