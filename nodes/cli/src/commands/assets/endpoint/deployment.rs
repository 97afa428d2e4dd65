//! `tidegate deployment`: applies a deployment, and waits until it serves.

use super::view;
use crate::commands::assets::AssetFile;
use crate::commands::submit::{scalar, set_all};
use crate::error::CliError;
use crate::file_argument::FileArgument;
use crate::log::{self, LogTarget};
use crate::output::{OutputFormat, note};
use clap::{Command, Subcommand};
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};
use tidegate_api::{DeploymentState, DeploymentStatus, EndpointStatus, Page, TrafficChange};
use tidegate_client::{Client, LogAttempts};
use tidegate_scheduler::asset::{AssetKind, LATEST};
use tidegate_spec::DeploymentSpec;

#[derive(Debug, Subcommand)]
pub(crate) enum DeploymentSubcommand {
    /// Create or update a deployment from a file, and wait until it serves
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
        /// Wait until it serves; this is the default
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

pub(crate) fn command() -> Command {
    let command = DeploymentSubcommand::augment_subcommands(Command::new(AssetKind::DEPLOYMENT.name));
    command
        .about("Manage the deployments behind online endpoints")
        .subcommand_required(true)
        .arg_required_else_help(true)
}

impl DeploymentSubcommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            DeploymentSubcommand::Apply { file, name, endpoint, set, all_traffic, no_wait, .. } => {
                let file = file.path();
                let (mut spec, folder) =
                    (DeploymentSpec::from_file(&file)?, file.parent().unwrap_or(Path::new("")));
                if !set.is_empty() {
                    set_all(&mut spec.keys, &set, scalar)?;
                    spec = DeploymentSpec::from_json(&spec.keys, Some(folder))
                        .map_err(|error| CliError::Usage(format!("--set: {error}")))?;
                }
                (spec.name, spec.endpoint) = (name.or(spec.name), endpoint.or(spec.endpoint));
                let file = AssetFile::of_deployment(spec, folder)?;
                let whole = file.name.clone().unwrap_or_default();
                file.send(&whole, client)?;
                let (endpoint, name) = split(&whole)?;
                let mut status =
                    if no_wait { client.endpoint(endpoint)? } else { wait(client, endpoint, name)? };
                if all_traffic {
                    status = give_all_traffic(client, endpoint, name)?;
                }
                format.print(&status, |it| view::list(std::slice::from_ref(it)))
            }
            DeploymentSubcommand::List => list(format, client),
            DeploymentSubcommand::Wait { name } => {
                let (endpoint, name) = split(&name)?;
                format.print(&wait(client, endpoint, name)?, |it| view::list(std::slice::from_ref(it)))
            }
            DeploymentSubcommand::Show { name: whole } => {
                let (endpoint, name) = split(&whole)?;
                let found = client.asset(AssetKind::DEPLOYMENT, &whole, LATEST)?;
                match format {
                    OutputFormat::Table => {
                        format.print(&client.endpoint(endpoint)?, |it| view::deployment(it, name))
                    }
                    _ => format.print(&found, |_| String::new()),
                }
            }
            DeploymentSubcommand::Delete { names, .. } => format.delete_each(&names, Some(client), |whole| {
                let (endpoint, name) = split(whole)?;
                client.delete_deployment(whole)?;
                note(format_args!("the instances of {whole} stop after their open requests"));
                while client.endpoint(endpoint)?.deployments.iter().any(|it| it.name == name) {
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
    endpoints.retain(|it| !it.deployments.is_empty());
    let items = endpoints.iter().flat_map(|it| {
        it.deployments.iter().map(move |status| ListedDeployment { endpoint: &it.name, status })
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

/// Tells what the instances do, until the deployment serves or has failed.
pub(super) fn wait(client: &Client, endpoint: &str, name: &str) -> Result<EndpointStatus, CliError> {
    let (began, mut told, mut explained) = (Instant::now(), String::new(), Instant::now());
    loop {
        let status = client.endpoint(endpoint)?;
        let gone = || CliError::Usage(format!("endpoint {endpoint} has no deployment {name}"));
        let it = status.deployments.iter().find(|it| it.name == name).ok_or_else(gone)?;
        let text = match it.state {
            DeploymentState::Ready | DeploymentState::Idle => return Ok(status),
            DeploymentState::Failed => return Err(failed(client, it)),
            DeploymentState::Deleting => return Err(gone()),
            _ => it.instances.iter().find(|it| it.latest && it.state == "Starting").map(|it| {
                format!("instance {0} is starting; `tidegate run logs -f {0}` shows how far it is", it.run)
            }),
        };
        let is_due = explained.elapsed() > Duration::from_secs(2).max(began.elapsed() / 2);
        if is_due {
            explained = Instant::now();
        }
        if let Some(text) =
            text.or_else(|| view::waiting(&status, is_due.then_some(it)?, client)).filter(|it| *it != told)
        {
            note(&text);
            told = text;
        }
        std::thread::sleep((began.elapsed() / 20).clamp(Duration::from_millis(50), Duration::from_secs(1)));
    }
}

/// Prints the end of the instance's errors, which has the traceback.
fn failed(client: &Client, it: &DeploymentStatus) -> CliError {
    if let Some(name) = it.failure.as_ref().and_then(|failure| failure.run.as_deref()) {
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
    let reason = it.failure.as_ref().map_or("", |failure| &failure.reason);
    let earlier =
        if it.instances.iter().any(|it| !it.latest) { "; the earlier version serves on" } else { "" };
    note(format_args!("error: deployment {} does not start: {reason}{earlier}", it.name));
    CliError::RunFailed
}
