//! `tidegate apply` brings files of quotas, pools, assets and jobs to the server. It checks all before it changes anything.

mod files;
mod item;
mod missing;
mod order;
mod quota;

use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::{OutputFormat, note};
use clap::Args;
use files::Skipped;
use item::{ApplyItem, ItemReport, ItemResult};
use serde::Serialize;
use std::path::PathBuf;
use tidegate_client::Client;
use tidegate_scheduler::asset::AssetKind;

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
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// The machine-readable output of `tidegate apply`.
#[derive(Serialize)]
struct Applied {
    dry_run: bool,
    items: Vec<ItemReport>,
    skipped: Vec<Skipped>,
}

impl ApplyArgs {
    pub(crate) fn run(&self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let mut items = Vec::new();
        let mut skipped = Vec::new();
        let mut errors = Vec::new();
        for found in files::find(self.paths.iter().chain(&self.file), self.recursive)? {
            match files::read(&found) {
                Ok(Ok(item)) => items.push(item),
                Ok(Err(other)) => skipped.push(other),
                Err(error) => errors.push(item::in_file(error, &found.path)),
            }
        }
        for Skipped { file, reason } in &skipped {
            note(format_args!("skipped {file}: {reason}"));
        }
        fail_on(errors, NOTHING_CHANGED, global)?;
        if items.is_empty() {
            let text = "no file of a pool, an environment or a job was found; `--recursive` also looks into directories within";
            return Err(CliError::Usage(text.to_owned()));
        }
        let items = order::sort_by_dependencies(items)?;
        let client = global.client()?;
        let coming: Vec<(AssetKind, &str)> = items.iter().filter_map(ApplyItem::asset).collect();
        let mut changes = NOTHING_CHANGED;
        for item in &items {
            if super::batch_ai::store_needs(&item.path, &coming, &client, self.dry_run)? {
                changes = NEEDS_STORED;
            }
        }
        let previews = check(&items, self.dry_run, changes, &client, global)?;
        let mut applied = Applied { dry_run: self.dry_run, items: Vec::new(), skipped };
        let done = items.iter().zip(previews).try_for_each(|(item, preview)| {
            let is_needed = !self.dry_run && preview.result != ItemResult::Unchanged;
            let report = if is_needed { item.apply(preview, &client)? } else { preview };
            if !is_needed && !self.dry_run {
                item.renew_secrets(&client)?;
            }
            if format == OutputFormat::Table {
                format.print(&report, |report| {
                    format!("{report}{}", if self.dry_run { " (dry run)" } else { "" })
                })?;
            }
            applied.items.push(report);
            Ok(())
        });
        // Print the report even after a failure, so that a calling program learns what was changed.
        format.print(&applied, |_| String::new())?;
        done
    }
}

/// Sends a dry run of each item to the server, and returns what each would do.
fn check(
    items: &[ApplyItem],
    is_dry_run: bool,
    changes: &str,
    client: &Client,
    global: &GlobalOptions,
) -> Result<Vec<ItemReport>, CliError> {
    let mut previews = Vec::new();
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
    fail_on(errors, changes, global).map(|()| previews)
}

/// Reports all `errors` at once, and returns the last one, which decides the exit code. `changes` describes what was
/// changed so far.
fn fail_on(mut errors: Vec<CliError>, changes: &str, global: &GlobalOptions) -> Result<(), CliError> {
    let Some(last) = errors.pop() else { return Ok(()) };
    note(format_args!("{changes}, because not all files can be applied"));
    errors.iter().for_each(|error| error.print_in(global.workspace.as_deref()));
    Err(last)
}
