//! `tidegate apply` brings files of policy, pools, assets and jobs to the server. It checks all before it changes anything.

mod consequences;
mod files;
mod item;
mod missing;
mod order;
mod policy;
mod quota;
mod unapplied;

use clap::Args;
use files::Skipped;
use item::{ApplyItem, ItemReport, ItemResult};
use policy::PolicyFiles;
use serde::Serialize;
use std::path::PathBuf;
use tidegate_api::PolicyApplied;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_types::asset::AssetKind;

const NOTHING_CHANGED: &str = "nothing was changed";
/// The reason why a dry run cannot check a Batch AI file: the server first needs the file's secrets and datastores.
const NEEDS_STORED: &str = "only the secrets and datastores above were stored";

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// Files and directories to apply
    #[arg(value_name = "FILE|DIR", required_unless_present = "file")]
    paths: Vec<PathBuf>,
    /// Same as FILE or DIR, as in `kubectl`; can be repeated
    #[arg(short, long, value_name = "FILE|DIR", hide = true)]
    file: Vec<PathBuf>,
    /// Include subdirectories, except hidden ones
    #[arg(short = 'R', long, short_alias = 'r')]
    recursive: bool,
    /// Show what would change, what cannot be undone, and which runs, machines and quotas are affected
    #[arg(long)]
    dry_run: bool,
    /// Delete the teams, quotas, bookings and other policy that the files do not name
    #[arg(long)]
    prune: bool,
}

/// The machine-readable output of `tidegate apply`.
#[derive(Serialize)]
struct Applied {
    dry_run: bool,
    items: Vec<ItemReport>,
    skipped: Vec<Skipped>,
    /// The differences in the policy, and what follows from them.
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<PolicyApplied>,
}

impl ApplyArgs {
    pub(crate) fn run(&self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let mut items = Vec::new();
        let mut policy = PolicyFiles::new(self.prune);
        let mut skipped = Vec::new();
        let mut errors = Vec::new();
        let paths = Vec::from_iter(self.paths.iter().chain(&self.file));
        let all_found = files::find(paths.iter().copied(), self.recursive)?;
        for found in &all_found {
            match files::read(found, &mut policy) {
                Ok(Ok(item)) => items.extend(item),
                Ok(Err(other)) => skipped.push(other),
                Err(error) => errors.push(item::in_file(error, &found.path)),
            }
        }
        if self.prune {
            unapplied::protect(&paths, &all_found, &mut skipped, &mut policy);
        }
        for Skipped { file, reason } in &skipped {
            note(format_args!("skipped {file}: {reason}"));
        }
        fail_on(errors, NOTHING_CHANGED, global)?;
        if items.is_empty() && !policy.has_files() {
            let text = "no file of a pool, an environment or a job was found; `--recursive` also looks into directories within";
            return Err(CliError::Usage(text.to_owned()));
        }
        let mut items = order::sort_by_dependencies(items)?;
        let client = global.client()?;
        let coming: Vec<(AssetKind, &str)> = items.iter().filter_map(ApplyItem::asset).collect();
        let mut changes = NOTHING_CHANGED;
        for item in &items {
            if tidegate_console::batch_ai::store_needs(&item.path, &coming, &client, self.dry_run)? {
                changes = NEEDS_STORED;
            }
        }
        policy.take_items(&mut items);
        let checked = policy.is_whole().then(|| policy.check(&client)).transpose();
        let checked =
            checked.inspect_err(|_| note(format_args!("{changes}, because not all files can be applied")))?;
        let earlier = checked.iter().flat_map(|checked| policy.list_reports(checked)).collect();
        let previews = check(&items, earlier, self.dry_run, changes, &client, global)?;
        let mut applied = Applied { dry_run: self.dry_run, items: Vec::new(), skipped, policy: checked };
        let done =
            self.apply_all(items.iter().zip(previews).collect(), &policy, &mut applied, format, &client);
        // Print the report even after a failure, so that a calling program learns what was changed.
        format.print(&applied, |_| String::new())?;
        done
    }

    fn apply_all(
        &self,
        mut items: Vec<(&ApplyItem, ItemReport)>,
        policy: &PolicyFiles,
        applied: &mut Applied,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        let checked = applied.policy.take();
        if let Some(checked) = &checked {
            policy::print_lines(&consequences::format_losses(checked), format)?;
        }
        let later = items.split_off(items.partition_point(|(item, _)| order::precedes_pools(item)));
        self.apply_items(items, applied, format, client)?;
        if let Some(checked) = checked {
            let result = if self.dry_run { checked } else { policy.send(client, false)? };
            policy.print(&result, self.dry_run, format, client)?;
            applied.items.extend(policy.list_reports(&result));
            applied.policy = Some(result);
        }
        self.apply_items(later, applied, format, client)?;
        if self.dry_run && !policy.is_whole() {
            applied.policy = policy.print_differences(&applied.items, client)?;
        }
        Ok(())
    }

    fn apply_items(
        &self,
        items: Vec<(&ApplyItem, ItemReport)>,
        applied: &mut Applied,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        for (item, preview) in items {
            let is_needed = !self.dry_run && preview.result != ItemResult::Unchanged;
            let report = if is_needed { item.apply(preview, client)? } else { preview };
            if !is_needed && !self.dry_run {
                item.renew_secrets(client)?;
            }
            if format == OutputFormat::Table {
                format.print(&report, |report| {
                    format!("{report}{}", if self.dry_run { " (dry run)" } else { "" })
                })?;
            }
            applied.items.push(report);
        }
        Ok(())
    }
}

/// Sends a dry run of each item to the server, and returns what each would do. `earlier` is what the policy does.
fn check(
    items: &[ApplyItem],
    earlier: Vec<ItemReport>,
    is_dry_run: bool,
    changes: &str,
    client: &Client,
    global: &GlobalOptions,
) -> Result<Vec<ItemReport>, CliError> {
    let (first, mut previews) = (earlier.len(), earlier);
    let mut errors = Vec::new();
    for item in items {
        match item.dry_run(&previews, is_dry_run, client) {
            Ok(preview) => previews.push(preview),
            Err(error @ (CliError::Refused(_) | CliError::RefusedAt { .. } | CliError::Spec(_))) => {
                errors.push(item::in_file(error, &item.path))
            }
            Err(error) => return Err(error),
        }
    }
    fail_on(errors, changes, global).map(|()| previews.split_off(first))
}

/// Reports all `errors` at once, and returns the last one, which decides the exit code. `changes` describes what was
/// changed so far.
fn fail_on(mut errors: Vec<CliError>, changes: &str, global: &GlobalOptions) -> Result<(), CliError> {
    let Some(last) = errors.pop() else { return Ok(()) };
    note(format_args!("{changes}, because not all files can be applied"));
    errors.iter().for_each(|error| error.print_in(global.workspace.as_deref()));
    Err(last)
}
