//! One file to apply, with its dry run and the report of what applying it has done.

use super::missing::RefusedRequest;
use super::quota;
use crate::assets::{AssetFile, commands_of, kind_named};
use crate::capacity::booking;
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt;
use std::path::{Path, PathBuf};
use tidegate_api::{BookingPut, Problem, PutEffect, PutPreview, QuotaPut};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_console::warnings::ClusterNames;
use tidegate_spec::EnvironmentRef;
use tidegate_submit::JobFile;
use tidegate_types::asset::AssetKind;

pub(super) const BOOKING: &str = "booking";
pub(super) const POOL: &str = "pool";
pub(super) const RUN: &str = "run";

pub(super) struct ApplyItem {
    pub(super) path: PathBuf,
    pub(super) content: Content,
}

/// The parsed content of a file to apply. Quotas, pools, bookings and assets come with their names.
pub(super) enum Content {
    Quota(String, QuotaPut),
    Pool(String, Value),
    Booking(String, Box<BookingPut>),
    Asset(String, AssetFile),
    Job(Box<JobFile>),
}

/// The report of what applying an item does, or would do.
#[derive(Serialize)]
pub(super) struct ItemReport {
    pub(super) file: String,
    pub(super) kind: &'static str,
    /// The item's name. `None` in a dry run of a job without a name.
    pub(super) name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<String>,
    pub(super) result: ItemResult,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ItemResult {
    Created,
    Changed,
    Unchanged,
    Submitted,
    Deleted,
    Skipped,
}

impl fmt::Display for ItemReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name.clone().unwrap_or_else(|| format!("of {}", self.file));
        let shows_version = kind_named(self.kind).is_none_or(|kind| kind.shows_versions());
        let version = match &self.version {
            Some(version) if shows_version => format!(":{version}"),
            _ => String::new(),
        };
        let result = match self.result {
            ItemResult::Created => "created",
            ItemResult::Changed => "changed",
            ItemResult::Unchanged => "unchanged",
            ItemResult::Submitted => "submitted",
            ItemResult::Deleted => "deleted",
            ItemResult::Skipped => "skipped",
        };
        write!(f, "{} {name}{version} {result}", self.kind)
    }
}

impl ApplyItem {
    /// Returns the kind and the name of the asset that the file defines, or `None` if it defines something else.
    pub(super) fn asset(&self) -> Option<(AssetKind, &str)> {
        match &self.content {
            Content::Asset(name, asset) => Some((asset.kind, name)),
            _ => None,
        }
    }

    /// Returns the kind, the name and the version that the file gives.
    pub(super) fn identity(&self) -> (&'static str, Option<&str>, Option<&str>) {
        match &self.content {
            Content::Quota(name, _) => (quota::QUOTA, Some(name), None),
            Content::Pool(name, _) => (POOL, Some(name), None),
            Content::Booking(name, _) => (BOOKING, Some(name), None),
            Content::Asset(name, asset) => (asset.kind.name, Some(name), asset.put.version.as_deref()),
            Content::Job(file) => (RUN, file.job.name.as_deref(), None),
        }
    }

    /// Sends a dry run of the item to the server, and returns what the item would do. `earlier` are the items that will
    /// be applied before it.
    pub(super) fn dry_run(
        &self,
        earlier: &[ItemReport],
        is_dry_run: bool,
        client: &Client,
    ) -> Result<ItemReport, CliError> {
        let of_put = |PutPreview { effect, version }| match effect {
            PutEffect::Created => (ItemResult::Created, version),
            PutEffect::Changed => (ItemResult::Changed, version),
            PutEffect::Unchanged => (ItemResult::Unchanged, version),
        };
        let (result, version) = match &self.content {
            Content::Quota(_, wanted) => (quota::preview_effect(wanted, client)?, None),
            Content::Pool(name, body) => of_put(client.dry_run_pool(name, body)?),
            Content::Booking(name, keys) => {
                let effect = self.dry_run_booking(name, keys, earlier, is_dry_run, client)?;
                of_put(PutPreview { effect, version: None })
            }
            Content::Asset(name, asset) => {
                let will_be_mended = |problem: &Problem| {
                    let request = RefusedRequest {
                        problem,
                        body: json!(asset.put),
                        job: asset.job.as_ref().map(|file| &file.job),
                        parent: name.split_once('.').map(|(parent, _)| parent),
                    };
                    earlier.iter().any(|item| item.provides(&request))
                };
                match client.dry_run_asset(asset.kind, name, &asset.put) {
                    Err(ClientError::Refused(problem)) if will_be_mended(&problem) => {
                        (ItemResult::Created, None)
                    }
                    preview => of_put(preview?),
                }
            }
            Content::Job(file) => (self.dry_run_job(file, earlier, is_dry_run, client)?, None),
        };
        let (kind, name, _) = self.identity();
        Ok(ItemReport {
            file: self.path.display().to_string(),
            kind,
            name: name.map(str::to_owned),
            version,
            result,
        })
    }

    fn dry_run_booking(
        &self,
        name: &str,
        keys: &BookingPut,
        earlier: &[ItemReport],
        is_dry_run: bool,
        client: &Client,
    ) -> Result<PutEffect, CliError> {
        let is_changed_pool = |item: &ItemReport| {
            let is_booked_pool =
                |pool: &String| item.name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(pool));
            item.kind == POOL
                && item.result != ItemResult::Unchanged
                && keys.pool.as_ref().is_none_or(is_booked_pool)
        };
        match booking::send(client, name, keys, true) {
            Ok(applied) => {
                if is_dry_run && applied.effect != PutEffect::Unchanged {
                    booking::print_consequences(&applied.booking);
                }
                Ok(applied.effect)
            }
            // The refusal may go away once a pool from an earlier file is applied.
            Err(CliError::Refused(problem))
                if ["unknown-pool", "no-pool", "booking-conflict"].contains(&problem.word())
                    && earlier.iter().any(is_changed_pool) =>
            {
                if is_dry_run {
                    note(format_args!(
                        "{} is checked only in part, until its pool is applied",
                        self.path.display()
                    ));
                }
                let exists = client.list_bookings()?.items.iter().any(|booking| booking.name == name);
                Ok(if exists { PutEffect::Changed } else { PutEffect::Created })
            }
            Err(error) => Err(error),
        }
    }

    fn dry_run_job(
        &self,
        file: &JobFile,
        earlier: &[ItemReport],
        is_dry_run: bool,
        client: &Client,
    ) -> Result<ItemResult, CliError> {
        if file.job.name.is_none() {
            note(format_args!("{} has no `name`, so each `apply` submits a new run", self.path.display()));
        }
        let conflict = |why: &str| {
            let name = file.job.name.as_deref().unwrap_or_default();
            format!(
                "run {name} exists with {why}, and a run never changes; give the job another `name`, or delete the run"
            )
        };
        let provider = |problem: &Problem| {
            let body = json!({"job": file.json()});
            let request = RefusedRequest { problem, body, job: Some(&file.job), parent: None };
            earlier.iter().find(|item| item.provides(&request))
        };
        let gets_new_environment = file.job.environment.in_workspace().is_some_and(|(name, version)| {
            version == EnvironmentRef::LATEST
                && earlier.iter().any(|item| item.changes(AssetKind::ENVIRONMENT, name))
        });
        match file.dry_run(client) {
            Ok(true) if gets_new_environment => {
                let detail = conflict("an earlier version of its environment");
                Err(Problem::new(409, "name-conflict", "The name is taken", detail).into())
            }
            Ok(true) => Ok(ItemResult::Unchanged),
            // The job was refused only for a missing dependency that an earlier item will create.
            Err(error) if let Some(needed) = error.refusal().and_then(provider) => {
                if is_dry_run {
                    let file = self.path.display();
                    let name = needed.name.as_deref().unwrap_or_default();
                    note(format_args!(
                        "{file} is checked only in part, until {} {name} is applied",
                        needed.kind
                    ));
                }
                Ok(ItemResult::Submitted)
            }
            Err(CliError::Refused(mut problem)) if problem.word() == "name-conflict" => {
                problem.hint = None;
                problem.action = None;
                problem.detail = conflict("another job");
                Err(CliError::Refused(problem))
            }
            checked => checked.map(|_| ItemResult::Submitted),
        }
    }

    /// Sends the secrets in an asset's file to the server. This is needed even if the asset is unchanged, because the
    /// file of an unchanged datastore may have a new key.
    pub(super) fn renew_secrets(&self, client: &Client) -> Result<(), CliError> {
        match &self.content {
            Content::Asset(name, asset) => asset.send_secrets(name, client),
            _ => Ok(()),
        }
    }

    pub(super) fn apply(&self, preview: ItemReport, client: &Client) -> Result<ItemReport, CliError> {
        let apply = || match &self.content {
            Content::Quota(_, wanted) => {
                client.set_quota(wanted)?;
                Ok(preview)
            }
            Content::Pool(name, body) => {
                let view = client.apply_pool(name, body)?;
                crate::capacity::pool::print_warnings(&view);
                ClusterNames::warn(client, |names| names.about_pool(&view));
                Ok(preview)
            }
            Content::Booking(name, keys) => {
                booking::print_consequences(&booking::send(client, name, keys, false)?.booking);
                Ok(preview)
            }
            Content::Asset(name, asset) => {
                let version = Some(asset.send(name, client)?.version);
                if let Some(next_step) = commands_of(asset.kind).next_step(name) {
                    note(next_step);
                }
                Ok(ItemReport { version, ..preview })
            }
            Content::Job(file) => {
                let response = file.submit(client)?;
                let result = if response.known { ItemResult::Unchanged } else { ItemResult::Submitted };
                Ok(ItemReport { name: Some(response.name), result, ..preview })
            }
        };
        apply().map_err(|error| in_file(error, &self.path))
    }
}

impl ItemReport {
    fn changes(&self, kind: AssetKind, name: &str) -> bool {
        self.result != ItemResult::Unchanged && self.kind == kind.name && self.name.as_deref() == Some(name)
    }

    /// Returns `true` if applying this item will remove the reason for which the server refuses `request` now.
    fn provides(&self, request: &RefusedRequest<'_>) -> bool {
        self.result != ItemResult::Unchanged
            && self.name.as_ref().is_some_and(|name| request.waits_for(self.kind, name))
    }
}

/// Adds the file's `path` to an `error` that does not name it yet.
pub(super) fn in_file(error: CliError, path: &Path) -> CliError {
    let file = path.display();
    match error {
        CliError::Refused(mut problem) => {
            problem.detail = format!("{file}: {}", problem.with_key());
            problem.key = None;
            CliError::Refused(problem)
        }
        CliError::RefusedAt { mut problem, located } if located.place().file != Some(file.to_string()) => {
            problem.detail = format!("{file}: {located}");
            problem.key = None;
            CliError::Refused(problem)
        }
        CliError::Spec(errors) if errors.iter().all(|error| error.place().file.is_none()) => CliError::Usage(
            errors.iter().map(|error| format!("{file}: {error}")).collect::<Vec<_>>().join("\n"),
        ),
        CliError::Local(error) => CliError::Local(error.context(file.to_string())),
        other => other,
    }
}
