//! `tidegate deployment`: applies a deployment, and waits until it serves.

use super::view;
use crate::assets::file::{AssetFile, folder_of, print_warnings, require_readable};
use crate::assets::kind::KindCommands;
use crate::assets::subcommands::{AssetAction, ParsedAction, parse_as};
use clap::{ArgMatches, Command, Subcommand};
use serde::Serialize;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};
use tidegate_api::{DeploymentState, DeploymentStatus, EndpointStatus, Page, TrafficChange};
use tidegate_client::{Client, LogAttempts};
use tidegate_console::error::CliError;
use tidegate_console::file_argument::FileArgument;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::log::{self, LogTarget};
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::upload::gather_files;
use tidegate_spec::{Converted, DeploymentSpec, SpecError};
use tidegate_submit::set_all;
use tidegate_types::asset::{AssetKind, DeploymentKind, KindType, LATEST};

#[derive(Debug, Subcommand)]
enum DeploymentSubcommand {
    /// Create or update a deployment from a file, and wait until it is ready
    Apply {
        #[command(flatten)]
        file: FileArgument,
        /// Name of the deployment; overrides the name in the file
        #[arg(short, long)]
        name: Option<String>,
        /// Name of its endpoint; overrides `endpoint_name` in the file
        #[arg(short, long, alias = "endpoint-name")]
        endpoint: Option<String>,
        /// Set a key of the deployment, such as `instance_count=3`; can be repeated
        #[arg(long, value_name = "KEY=VALUE")]
        set: Vec<String>,
        /// Send all traffic to the deployment once it is ready
        #[arg(long, conflicts_with = "no_wait")]
        all_traffic: bool,
        /// Do not wait for its instances
        #[arg(long, alias = "detach")]
        no_wait: bool,
        /// Wait until it is ready; this is the default
        #[arg(long, conflicts_with = "no_wait")]
        wait: bool,
    },
    /// List deployments with their endpoints
    List,
    /// Wait until the latest rollout of a deployment succeeds or fails
    Wait {
        /// Name of the deployment
        #[arg(value_name = "ENDPOINT.NAME")]
        name: String,
    },
    /// Show the state of a deployment
    Show {
        /// Name of the deployment
        #[arg(value_name = "ENDPOINT.NAME")]
        name: String,
    },
    /// Delete deployments that have no traffic, and wait until their instances have stopped
    Delete {
        /// Names of the deployments
        #[arg(value_name = "ENDPOINT.NAME", required = true)]
        names: Vec<String>,
        /// Wait until their instances have stopped; this is the default
        #[arg(long)]
        wait: bool,
    },
}

impl KindCommands for DeploymentKind {
    fn command(&self) -> Command {
        DeploymentSubcommand::augment_subcommands(Command::new(self.kind().name))
            .about("Manage the deployments behind online endpoints")
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<DeploymentSubcommand>(matches)
    }

    /// Returns `false`, because the server keeps an earlier version of a deployment only to fall back on it.
    fn shows_versions(&self) -> bool {
        false
    }

    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        gather(DeploymentSpec::from_file(path)?, folder_of(path))
    }

    fn next_step(&self, name: &str) -> Option<String> {
        Some(format!("`tidegate deployment wait {name}` waits until it serves"))
    }

    fn collect_findings(
        &self,
        path: &Path,
        converted: Option<&Converted>,
    ) -> Result<Vec<SpecError>, SpecError> {
        let spec = match converted {
            Some(converted) => DeploymentSpec::from_json(&converted.keys, None),
            None => DeploymentSpec::from_file(path),
        };
        Ok(spec.map_or_else(|error| vec![error], |spec| spec.warnings))
    }
}

/// Converts `spec` into an `AssetFile`, and gathers its model, code and environment for upload like those of a job.
/// Their paths are relative to `folder`.
pub(super) fn gather(spec: DeploymentSpec, folder: &Path) -> Result<AssetFile, CliError> {
    let DeploymentSpec { name, endpoint, mut job, mut keys, model, warnings, .. } = spec;
    SpecError::refuse_unhonoured(&warnings)?;
    print_warnings(&warnings);
    let Some((endpoint, name)) = endpoint.zip(name) else {
        let why = "a deployment needs `name` and `endpoint_name`; `tidegate deployment apply` also takes `--name` and `--endpoint`";
        return Err(CliError::Usage(why.to_owned()));
    };
    // A missing conda file is tolerated for a job, but is an error here because the model would not load.
    if let Some(missing) = job.include_conda_file(folder)? {
        return Err(missing.into());
    }
    let local_model = job.inputs.get("model").and_then(|input| input.data()?.path.resolve(folder));
    if let Some(path) = &local_model {
        require_readable("model", path)?;
    }
    if let Some(path) = job.code.as_ref().and_then(|code| code.resolve(folder)) {
        require_readable("code", &path)?;
    }
    let upload = gather_files(&mut job, folder)?;
    let mut job = json!(job);
    if keys.get("environment").is_some() {
        keys["environment"] = job["environment"].take();
    }
    if keys.get("code_configuration").is_some() {
        keys["code_configuration"]["code"] = job["code"].take();
    }
    if local_model.is_some() {
        if !keys["model"].is_object() {
            keys["model"] = json!({});
        }
        keys["model"]["path"] = job["inputs"]["model"]["path"].take();
        keys["model"]["folder"] = model.folder.unwrap_or_else(|| "model".to_owned()).into();
    }
    Ok(AssetFile::new(AssetKind::DEPLOYMENT, Some(format!("{endpoint}.{name}")), keys).with_upload(upload))
}

impl AssetAction for DeploymentSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        match *self {
            DeploymentSubcommand::Apply { file, name, endpoint, set, all_traffic, no_wait, .. } => {
                let file = file.path();
                let folder = folder_of(&file);
                let mut spec = DeploymentSpec::from_file(&file)?;
                if !set.is_empty() {
                    set_all(&mut spec.keys, &set)?;
                    spec = DeploymentSpec::from_json(&spec.keys, Some(folder))
                        .map_err(|error| CliError::Usage(format!("--set: {error}")))?;
                }
                spec.name = name.or(spec.name);
                spec.endpoint = endpoint.or(spec.endpoint);
                let file = gather(spec, folder)?;
                let whole = file.name.clone().unwrap_or_default();
                file.send(&whole, client)?;
                let (endpoint, name) = split(&whole)?;
                let mut status =
                    if no_wait { client.endpoint(endpoint)? } else { wait(client, endpoint, name)? };
                if all_traffic {
                    status = give_all_traffic(client, endpoint, name)?;
                }
                format.print(&status, |status| view::list(std::slice::from_ref(status)))
            }
            DeploymentSubcommand::List => list(format, client),
            DeploymentSubcommand::Wait { name } => {
                let (endpoint, name) = split(&name)?;
                format
                    .print(&wait(client, endpoint, name)?, |status| view::list(std::slice::from_ref(status)))
            }
            DeploymentSubcommand::Show { name: whole } => {
                let (endpoint, name) = split(&whole)?;
                let found = client.asset(AssetKind::DEPLOYMENT, &whole, LATEST)?;
                match format {
                    OutputFormat::Table => {
                        format.print(&client.endpoint(endpoint)?, |status| view::deployment(status, name))
                    }
                    _ => format.print(&found, |_| String::new()),
                }
            }
            DeploymentSubcommand::Delete { names, .. } => format.delete_each(&names, Some(client), |whole| {
                let (endpoint, name) = split(whole)?;
                client.delete_deployment(whole)?;
                note(format_args!("the instances of {whole} stop after their open requests"));
                while client.endpoint(endpoint)?.deployments.iter().any(|status| status.name == name) {
                    std::thread::sleep(Duration::from_millis(100));
                }
                note(format_args!("deployment {whole} is deleted"));
                Ok(())
            }),
        }
    }
}

#[derive(Serialize)]
struct ListedDeployment<'a> {
    endpoint: &'a str,
    #[serde(flatten)]
    status: &'a DeploymentStatus,
}

fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let mut endpoints = client.endpoints()?.items;
    endpoints.retain(|endpoint| !endpoint.deployments.is_empty());
    let items = endpoints.iter().flat_map(|endpoint| {
        endpoint.deployments.iter().map(move |status| ListedDeployment { endpoint: &endpoint.name, status })
    });
    format.print(&Page::whole(items.collect()), |_| view::list(&endpoints))
}

fn split(name: &str) -> Result<(&str, &str), CliError> {
    name.split_once('.').ok_or_else(|| {
        CliError::Usage(format!("`{name}` is not ENDPOINT.NAME; `tidegate deployment list` shows both"))
    })
}

pub(super) fn give_all_traffic(
    client: &Client,
    endpoint: &str,
    name: &str,
) -> Result<EndpointStatus, CliError> {
    let traffic = Some([(name.to_owned(), 100)].into());
    Ok(client.set_traffic(endpoint, &TrafficChange { traffic, mirror_traffic: None })?)
}

/// Waits until the deployment serves or has failed, and meanwhile prints what its instances do.
pub(super) fn wait(client: &Client, endpoint: &str, name: &str) -> Result<EndpointStatus, CliError> {
    let started_at = Instant::now();
    let mut last_reported = String::new();
    let mut explained = Instant::now();
    loop {
        let status = client.endpoint(endpoint)?;
        let gone = || CliError::Usage(format!("endpoint {endpoint} has no deployment {name}"));
        let deployment =
            status.deployments.iter().find(|deployment| deployment.name == name).ok_or_else(gone)?;
        let text = match deployment.state {
            DeploymentState::Ready | DeploymentState::Idle => return Ok(status),
            DeploymentState::Failed => return Err(report_failure(client, deployment)),
            DeploymentState::Deleting => return Err(gone()),
            _ => deployment
                .instances
                .iter()
                .find(|instance| instance.latest && instance.state == "Starting")
                .map(|instance| {
                    format!(
                        "instance {0} is starting; `tidegate run logs -f {0}` shows how far it is",
                        instance.run
                    )
                }),
        };
        let is_due = explained.elapsed() > Duration::from_secs(2).max(started_at.elapsed() / 2);
        if is_due {
            explained = Instant::now();
            for warning in &deployment.warnings {
                note(format_args!("warning: {warning}"));
            }
        }
        if let Some(text) = text
            .or_else(|| view::explain_wait(&status, is_due.then_some(deployment)?, client))
            .filter(|text| *text != last_reported)
        {
            note(&text);
            last_reported = text;
        }
        std::thread::sleep(
            (started_at.elapsed() / 20).clamp(Duration::from_millis(50), Duration::from_secs(1)),
        );
    }
}

/// Prints the end of the failed instance's standard error, which has the traceback, and returns the error for the
/// failed deployment.
fn report_failure(client: &Client, deployment: &DeploymentStatus) -> CliError {
    if let Some(name) = deployment.failure.as_ref().and_then(|failure| failure.run.as_deref()) {
        let target = LogTarget {
            name,
            element: None,
            rank: None,
            attempts: LogAttempts::Latest,
            tail: Some(40),
            label: None,
        };
        if log::print_log(client, target, tidegate_client::RunOutputStream::Stderr, false).is_err() {
            note(format_args!("`tidegate run logs {name}` has its log"));
        }
    }
    let reason = deployment.failure.as_ref().map_or("", |failure| &failure.reason);
    let earlier = if deployment.instances.iter().any(|instance| !instance.latest) {
        "; the earlier version serves on, and `tidegate endpoint rollback` restores its settings"
    } else {
        ""
    };
    note(format_args!("error: deployment {} does not start: {reason}{earlier}", deployment.name));
    CliError::RunFailed
}
