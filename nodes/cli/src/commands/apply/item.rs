//! One file to apply: what it would do, and what it has done.

use super::quota;
use crate::commands::assets::{AssetFile, commands_of, kind_named};
use crate::commands::submit::JobFile;
use crate::commands::warnings::ClusterNames;
use crate::error::CliError;
use crate::output::note;
use serde::Serialize;
use serde_json::Value;
use std::fmt;
use std::path::{Path, PathBuf};
use tidegate_api::{Problem, PutEffect, PutPreview, QuotaPut};
use tidegate_client::Client;
use tidegate_scheduler::asset::AssetKind;
use tidegate_spec::{EnvironmentRef, PipelineDocument};

const POOL: &str = "pool";
const RUN: &str = "run";

pub(super) struct ApplyItem {
    pub(super) path: PathBuf,
    pub(super) content: Content,
}

/// Quotas, pools and assets come with their names.
pub(super) enum Content {
    Quota(String, QuotaPut),
    Pool(String, Value),
    Asset(String, AssetFile),
    Job(Box<JobFile>),
}

/// What happens to an item.
#[derive(Serialize)]
pub(super) struct ItemReport {
    file: String,
    kind: &'static str,
    /// Absent in a dry run of a job without a name.
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    pub(super) result: ItemResult,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ItemResult {
    Created,
    Changed,
    Unchanged,
    Submitted,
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
        };
        write!(f, "{} {name}{version} {result}", self.kind)
    }
}

impl ApplyItem {
    /// The kind and the name, if the file is that of an asset.
    pub(super) fn asset(&self) -> Option<(AssetKind, &str)> {
        match &self.content {
            Content::Asset(name, asset) => Some((asset.kind, name)),
            _ => None,
        }
    }

    /// The kind, the name and the version that the file gives.
    pub(super) fn identity(&self) -> (&'static str, Option<&str>, Option<&str>) {
        match &self.content {
            Content::Quota(name, _) => (quota::QUOTA, Some(name), None),
            Content::Pool(name, _) => (POOL, Some(name), None),
            Content::Asset(name, asset) => (asset.kind.name, Some(name), asset.put.version.as_deref()),
            Content::Job(file) => (RUN, file.job.name.as_deref(), None),
        }
    }

    /// Asks the server what the item would do. `earlier` are the items that will be applied before it.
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
            Content::Quota(_, wanted) => (quota::effect(wanted, client)?, None),
            Content::Pool(name, body) => of_put(client.dry_run_pool(name, body)?),
            Content::Asset(name, asset) => {
                match (client.dry_run_asset(asset.kind, name, &asset.put).map_err(CliError::from), &asset.job)
                {
                    // The job of a schedule lacks only what an earlier item will bring.
                    (Err(CliError::Refused(problem)), Some(job))
                        if earlier.iter().any(|it| it.provides(problem.word(), job)) =>
                    {
                        (ItemResult::Created, None)
                    }
                    // So does a deployment, such as its endpoint.
                    (Err(CliError::Refused(problem)), None)
                        if asset.kind == AssetKind::DEPLOYMENT
                            && earlier.iter().any(|it| it.is_missed_in(&problem)) =>
                    {
                        (ItemResult::Created, None)
                    }
                    (preview, _) => of_put(preview?),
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
        let provider = |problem: &str| earlier.iter().find(|item| item.provides(problem, file));
        let follows_latest =
            file.job.environment.in_workspace().is_some_and(|(_, at)| at == EnvironmentRef::LATEST);
        match file.dry_run(client) {
            Ok(true) if follows_latest && provider("unknown-environment").is_some() => {
                let detail = conflict("an earlier version of its environment");
                Err(Problem::new(409, "name-conflict", "The name is taken", detail).into())
            }
            Ok(true) => Ok(ItemResult::Unchanged),
            // The server lacks only what an earlier item will bring.
            Err(CliError::Refused(problem)) if let Some(needed) = provider(problem.word()) => {
                if is_dry_run {
                    let (file, name) = (self.path.display(), needed.name.as_deref().unwrap_or_default());
                    note(format_args!(
                        "{file} is checked only in part, until {} {name} is applied",
                        needed.kind
                    ));
                }
                Ok(ItemResult::Submitted)
            }
            Err(CliError::Refused(mut problem)) if problem.word() == "name-conflict" => {
                (problem.hint, problem.action, problem.detail) = (None, None, conflict("another job"));
                Err(CliError::Refused(problem))
            }
            checked => checked.map(|_| ItemResult::Submitted),
        }
    }

    /// The file of an unchanged datastore may have a new key.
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
                ClusterNames::warn(client, |names| names.about_pool(&view));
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
                let answer = file.submit(client)?;
                let result = if answer.known { ItemResult::Unchanged } else { ItemResult::Submitted };
                Ok(ItemReport { name: Some(answer.name), result, ..preview })
            }
        };
        apply().map_err(|error| in_file(error, &self.path))
    }
}

impl ItemReport {
    fn is_missed_in(&self, problem: &Problem) -> bool {
        let is_named = self.name.as_ref().is_some_and(|name| problem.detail.contains(name.as_str()));
        self.result != ItemResult::Unchanged && problem.word().starts_with("unknown-") && is_named
    }

    /// Whether this item will remove the reason for which the server refuses a job now.
    fn provides(&self, problem: &str, file: &JobFile) -> bool {
        let (name, job) = (self.name.as_deref().unwrap_or_default(), &file.job);
        let is_in_pipeline = |it: &PipelineDocument| it.json.to_string().contains(&format!("azureml:{name}"));
        self.result != ItemResult::Unchanged
            && match problem {
                "no-data" | "place-not-allowed" => self.kind == AssetKind::DATASTORE.name,
                "unknown-asset" if self.kind == AssetKind::DATA.name => {
                    file.json().to_string().contains(name)
                }
                "unknown-environment" | "unknown-asset" | "bad-specification" if file.pipeline.is_some() => {
                    ![POOL, RUN].contains(&self.kind) && file.pipeline.as_ref().is_some_and(is_in_pipeline)
                }
                // A new pool may become the default, and a changed one may have more nodes.
                "unknown-pool" | "no-pool" | "never-fits" => {
                    self.kind == POOL && job.pool().is_none_or(|pool| pool.eq_ignore_ascii_case(name))
                }
                "unknown-environment" => {
                    self.kind == AssetKind::ENVIRONMENT.name
                        && job.environment.in_workspace().is_some_and(|(wanted, _)| wanted == name)
                }
                "unknown-asset" => {
                    let mut models = job.inputs.values().filter_map(|input| input.data()?.model());
                    self.kind == AssetKind::MODEL.name && models.any(|model| model.name == name)
                }
                "unknown-run" => self.kind == RUN && job.tidegate.after.iter().any(|after| after.run == name),
                _ => false,
            }
    }
}

/// Names the file in an error that does not name it.
pub(super) fn in_file(error: CliError, path: &Path) -> CliError {
    let file = path.display();
    match error {
        CliError::Refused(mut problem) if !problem.detail.starts_with(&format!("{file}:")) => {
            let key = problem.key.take().filter(|key| !problem.detail.starts_with(key.as_str()));
            problem.detail =
                format!("{file}: {}{}", key.map(|key| key + ": ").unwrap_or_default(), problem.detail);
            CliError::Refused(problem)
        }
        CliError::Spec(errors) if errors.iter().all(|error| error.place().file.is_none()) => CliError::Usage(
            errors.iter().map(|error| format!("{file}: {error}")).collect::<Vec<_>>().join("\n"),
        ),
        CliError::Local(error) => CliError::Local(error.context(file.to_string())),
        other => other,
    }
}
