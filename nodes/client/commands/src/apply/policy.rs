//! Collects the policy in the files to apply, and prints what it changes.

use super::consequences;
use super::files::Skipped;
use super::item::{ApplyItem, BOOKING, Content, ItemReport, ItemResult, POOL, in_file};
use super::quota::QUOTA;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tidegate_api::{
    KeyDifference, PolicyApplied, PolicyChange, PolicyItem, PolicyItemEffect, PolicyKind, PolicyPut,
};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::local_time::DISPLAY_ZONE;
use tidegate_console::output::{OutputFormat, note};
use tidegate_spec::{NamedZone, read_policy_file};
use tidegate_types::ids::DEFAULT_WORKSPACE;

pub(super) struct PolicyFiles {
    body: PolicyPut,
    /// The file of each item.
    paths: Vec<PathBuf>,
    /// The file of each skipped item, and the reason why that file is not applied.
    skipped_files: Vec<Skipped>,
    /// A skipped file that cannot be parsed, and so may define anything.
    broken_file: Option<Skipped>,
    has_files: bool,
}

impl PolicyFiles {
    pub(super) fn new(prune: bool) -> PolicyFiles {
        let body = PolicyPut { prune, ..PolicyPut::default() };
        PolicyFiles {
            body,
            paths: Vec::new(),
            skipped_files: Vec::new(),
            broken_file: None,
            has_files: false,
        }
    }

    /// Keeps `items`, which the skipped `file` defines, from being pruned.
    pub(super) fn protect(&mut self, file: &Skipped, items: Vec<PolicyItem>) {
        self.body.skipped.extend(items);
        self.skipped_files.resize(self.body.skipped.len(), file.clone());
    }

    /// Keeps everything from being pruned, because the items of the skipped `file` are unknown.
    pub(super) fn protect_all(&mut self, file: &Skipped) {
        self.broken_file = Some(file.clone());
    }

    /// Sends a dry run, and fails if it deletes something that a broken file may define.
    pub(super) fn check(&self, client: &Client) -> Result<PolicyApplied, CliError> {
        let checked = self.send(client, true)?;
        if let Some(Skipped { file, reason }) = &self.broken_file
            && let Some(change) =
                checked.changes.iter().find(|change| change.effect == PolicyItemEffect::Deleted)
        {
            return Err(CliError::Usage(format!(
                "{} {} would be pruned, although a skipped file may define it: {file} ({reason}); correct that, or move \
                 the file out of the directory",
                name_kind(change.kind),
                change.name
            )));
        }
        Ok(checked)
    }

    /// Returns whether any file has `type: policy`.
    pub(super) fn has_files(&self) -> bool {
        self.has_files
    }

    /// Returns whether the server applies the policy as a whole. Otherwise pools, bookings and quotas of VMs go to their
    /// own routes, which contributors can use too.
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
        let key = problem.key.clone().unwrap_or_default();
        let find_index = |list: &str| key.strip_prefix(list)?.strip_suffix(']')?.parse::<usize>().ok();
        if let Some(Skipped { file, reason }) =
            find_index("skipped[").and_then(|at| self.skipped_files.get(at))
        {
            problem.key = None;
            problem.detail +=
                &format!(": {file} ({reason}); correct that, or move the file out of the directory");
            return CliError::Refused(problem);
        }
        let Some(path) = find_index("items[").and_then(|at| self.paths.get(at)) else {
            return CliError::Refused(problem);
        };
        problem.key = None;
        in_file(CliError::Refused(problem), path)
    }

    pub(super) fn list_reports(&self, applied: &PolicyApplied) -> Vec<ItemReport> {
        let report = |change: &PolicyChange| {
            let path = change.item.and_then(|at| self.paths.get(at as usize));
            ItemReport {
                file: path.map(|path| path.display().to_string()).unwrap_or_default(),
                kind: name_kind(change.kind),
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
        lines.extend(consequences::format_outcomes(applied, is_dry_run));
        print_lines(&lines, format)?;
        print_warnings(applied);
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
                note(format_args!("{} {}: {}", name_kind(change.kind), change.name, format_difference(one)));
            }
        }
        for line in
            [consequences::format_losses(&applied), consequences::format_outcomes(&applied, true)].concat()
        {
            note(line);
        }
        print_warnings(&applied);
        Ok(Some(applied))
    }
}

/// Prints `lines` if the output is for people.
pub(super) fn print_lines(lines: &[String], format: OutputFormat) -> Result<(), CliError> {
    if format == OutputFormat::Table {
        format.print(&lines, |lines| lines.join("\n"))?;
    }
    Ok(())
}

fn print_warnings(applied: &PolicyApplied) {
    for change in &applied.changes {
        for warning in &change.warnings {
            note(format_args!("warning: {} {}: {warning}", name_kind(change.kind), change.name));
        }
    }
}

pub(super) fn name_kind(kind: PolicyKind) -> &'static str {
    if kind == PolicyKind::VmQuota { QUOTA } else { kind.name() }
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
