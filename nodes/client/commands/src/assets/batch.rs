//! `tidegate batch-endpoint` and `tidegate batch-deployment`. Each has one version, so its commands name none.

use super::file::{AssetFile, folder_of, print_warnings, take_text};
use super::kind::KindCommands;
use super::subcommands::{AssetAction, ParsedAction, parse_as};
use clap::{ArgMatches, Command, Subcommand};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tidegate_api::{AssetPut, AssetView, MODEL_PROPERTY};
use tidegate_client::{Client, ClientError, Upload};
use tidegate_console::error::CliError;
use tidegate_console::file_argument::FileArgument;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table;
use tidegate_console::upload::{gather_pipeline, send_files};
use tidegate_spec::{BatchDeploymentFile, Converted, PipelineDocument, SpecError, SpecProblem, read_keys};
use tidegate_submit::BatchInvokeOptions;
use tidegate_types::asset::{AssetKind, BatchDeploymentKind, BatchEndpointKind, KindType, LATEST};
use tidegate_types::sorting::CompactSort;

#[derive(Debug, Subcommand)]
enum BatchEndpointSubcommand {
    /// Create or update a batch endpoint
    Apply {
        /// YAML file with the endpoint
        #[arg(required_unless_present_any = ["file_option", "name"])]
        file: Option<PathBuf>,
        /// Same as FILE, as in the `az` command line
        #[arg(short = 'f', long = "file", hide = true, value_name = "FILE", conflicts_with = "file")]
        file_option: Option<PathBuf>,
        /// Name of the endpoint; overrides the name in the file
        #[arg(short, long)]
        name: Option<String>,
    },
    /// Submit a run that scores data with a batch endpoint
    Invoke {
        /// Name of the endpoint
        name: String,
        /// Deployment to use [default: the endpoint's default]
        #[arg(short, long, alias = "deployment-name")]
        deployment: Option<String>,
        #[command(flatten)]
        options: Box<BatchInvokeOptions>,
    },
    /// Set the default deployment of a batch endpoint
    Default {
        /// Name of the endpoint
        name: String,
        /// Name of the deployment
        deployment: String,
    },
    /// List batch endpoints with their deployments
    List,
    /// Show the definition of a batch endpoint
    Show {
        /// Name of the endpoint
        name: String,
    },
    /// Delete batch endpoints with their deployments; their runs are kept
    Delete {
        /// Names of the endpoints
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Subcommand)]
enum BatchDeploymentSubcommand {
    /// Create or update a batch deployment from a file
    Apply {
        #[command(flatten)]
        file: FileArgument,
        /// Name of the deployment; overrides the name in the file
        #[arg(short, long)]
        name: Option<String>,
        /// Name of its endpoint; overrides the one in the file
        #[arg(short, long, alias = "endpoint-name")]
        endpoint: Option<String>,
        /// Model such as `azureml:NAME:3`; overrides the one in the file
        #[arg(long)]
        model: Option<String>,
        /// Make it the default of its endpoint
        #[arg(long)]
        set_default: bool,
    },
    /// List batch deployments with their models
    List,
    /// Show the job of a batch deployment
    Show {
        /// Names of the endpoint and the deployment
        #[arg(value_name = "ENDPOINT.NAME")]
        name: String,
    },
    /// Delete batch deployments; their runs are kept
    Delete {
        /// Names of the deployments
        #[arg(value_name = "ENDPOINT.NAME", required = true)]
        names: Vec<String>,
    },
}

impl KindCommands for BatchEndpointKind {
    fn command(&self) -> Command {
        BatchEndpointSubcommand::augment_subcommands(Command::new(self.kind().name))
            .about("Manage batch endpoints, which score files and tables")
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<BatchEndpointSubcommand>(matches)
    }

    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        let (name, definition) = read_endpoint(path)?;
        Ok(AssetFile::new(self.kind(), name, definition))
    }
}

impl KindCommands for BatchDeploymentKind {
    fn command(&self) -> Command {
        BatchDeploymentSubcommand::augment_subcommands(Command::new(self.kind().name))
            .about("Manage the deployments behind batch endpoints")
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<BatchDeploymentSubcommand>(matches)
    }

    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        let (file, definition, upload) = read_deployment(path, None)?;
        let Some(endpoint) = file.endpoint else {
            return Err(CliError::Usage("it has no `endpoint_name`; add one".to_owned()));
        };
        let name = file.name.map(|name| format!("{endpoint}.{name}"));
        Ok(AssetFile::new(self.kind(), name, definition).with_upload(upload))
    }

    fn collect_findings(
        &self,
        path: &Path,
        converted: Option<&Converted>,
    ) -> Result<Vec<SpecError>, SpecError> {
        if converted.is_none()
            && let Err(error) = BatchDeploymentFile::read(path, None)
        {
            return Ok(vec![error]);
        }
        Ok(Vec::new())
    }
}

impl AssetAction for BatchEndpointSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        match *self {
            Self::Apply { file, file_option, name } => {
                let (written, definition) =
                    file.or(file_option).as_deref().map_or(Ok((None, json!({}))), read_endpoint)?;
                put(
                    AssetKind::BATCH_ENDPOINT,
                    &name.or(written).ok_or_else(|| nameless("name", "--name"))?,
                    definition,
                    format,
                    client,
                )
            }
            Self::Invoke { name, deployment, options } => options.run(&name, deployment, format, global),
            Self::Default { name, deployment } => set_default(&name, &deployment, client),
            Self::List => list_endpoints(format, client),
            Self::Show { name } => show(AssetKind::BATCH_ENDPOINT, &name, format, client),
            Self::Delete { names } => format.delete_each(&names, Some(client), |name| {
                let default = default_deployment(&client.asset(AssetKind::BATCH_ENDPOINT, name, LATEST)?);
                let mut own = list_deployments(name, &client.assets(AssetKind::BATCH_DEPLOYMENT)?.items);
                own.compact_sort_by_key(|deployment| *deployment == default);
                own.iter().try_for_each(|own| {
                    delete(AssetKind::BATCH_DEPLOYMENT, &format!("{name}.{own}"), client)
                })?;
                delete(AssetKind::BATCH_ENDPOINT, name, client)
            }),
        }
    }
}

impl AssetAction for BatchDeploymentSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        match *self {
            Self::Apply { file, name, endpoint, model, set_default: is_default } => {
                let (file, definition, upload) = read_deployment(&file.path(), model.as_deref())?;
                let name = name.or(file.name.clone()).ok_or_else(|| nameless("name", "--name"))?;
                let endpoint = endpoint
                    .or(file.endpoint.clone())
                    .ok_or_else(|| nameless("endpoint_name", "--endpoint"))?;
                send_files(&upload, client)?;
                put(AssetKind::BATCH_DEPLOYMENT, &format!("{endpoint}.{name}"), definition, format, client)
                    .map_err(|error| locate_error(&file, error))?;
                let default =
                    default_deployment(&client.asset(AssetKind::BATCH_ENDPOINT, &endpoint, LATEST)?);
                if is_default {
                    set_default(&endpoint, &name, client)?;
                }
                let other = if is_default || default == name {
                    String::new()
                } else {
                    format!(" --deployment {name}")
                };
                let workspace = client.workspace_option();
                note(format_args!(
                    "`tidegate batch-endpoint invoke {endpoint}{other}{workspace} --input PATH` scores with it"
                ));
                Ok(())
            }
            Self::List => format.print(&with_definitions(AssetKind::BATCH_DEPLOYMENT, client)?, |page| {
                table(["NAME", "SCORES WITH", "APPLIED"], page.items.iter().map(deployment_row))
            }),
            Self::Show { name } => show(AssetKind::BATCH_DEPLOYMENT, &name, format, client),
            Self::Delete { names } => format
                .delete_each(&names, Some(client), |name| delete(AssetKind::BATCH_DEPLOYMENT, name, client)),
        }
    }
}

fn nameless(key: &str, option: &str) -> CliError {
    CliError::Usage(format!("the file has no `{key}`; give one with `{option} NAME`"))
}

/// Reads the file of a batch endpoint, and returns the name in it and the definition.
fn read_endpoint(file: &Path) -> Result<(Option<String>, Value), CliError> {
    let mut keys = read_keys(file)?;
    if keys.shift_remove("identity").is_some_and(|identity| identity["type"].as_str() != Some("none")) {
        note("warning: `identity` has no effect: data is read with the credentials of its datastore");
    }
    if keys.contains_key("auth_mode") || keys.contains_key("location") {
        note(
            "`auth_mode` and `location` have no effect: contributors of the workspace invoke with their own tokens",
        );
    }
    let name = take_text(&mut keys, "name");
    keys.retain(|key, _| !["$schema", "type", "auth_mode", "location"].contains(&key.as_str()));
    Ok((name, keys.into()))
}

/// Reads the file of a batch deployment. Returns the file, its definition, and the local content that the definition
/// refers to.
fn read_deployment(
    path: &Path,
    model: Option<&str>,
) -> Result<(BatchDeploymentFile, Value, Upload), CliError> {
    let mut file = BatchDeploymentFile::read(path, model)?;
    print_warnings(&file.list_bare_durations());
    let upload = gather_pipeline(&mut file.job, folder_of(path));
    let upload = upload.map_err(|error| locate_error(&file, error))?;
    let mut definition = Value::Object(file.labels.clone());
    definition["job"] = file.job.json.clone();
    Ok((file, definition, upload))
}

/// Adds the line in the deployment's `file` to an error at a key of the job.
fn locate_error(file: &BatchDeploymentFile, error: CliError) -> CliError {
    match error {
        CliError::Spec(errors) => {
            CliError::Spec(errors.into_iter().map(|error| file.locate(error)).collect())
        }
        CliError::Refused(problem) => {
            if let Some(key) =
                problem.key.clone().and_then(|key| Some(key.strip_prefix("definition.job.")?.to_owned()))
            {
                let what = problem.without_key(&key).to_owned();
                let error: SpecError = file.job.error_at(&key, SpecProblem::Contradiction { what });
                return CliError::RefusedAt { problem, located: file.locate(error) };
            }
            CliError::Refused(problem)
        }
        other => other,
    }
}

fn put(
    kind: AssetKind,
    name: &str,
    definition: Value,
    format: OutputFormat,
    client: &Client,
) -> Result<(), CliError> {
    let before = match client.asset(kind, name, LATEST) {
        Err(ClientError::Refused(problem)) if problem.status == 404 => None,
        found => Some(found?.version),
    };
    let applied = client.put_asset(kind, name, &AssetPut { version: None, definition })?;
    let effect =
        before.map_or("created", |before| if before == applied.version { "unchanged" } else { "changed" });
    format.print(&applied, |_| format!("{kind} {name} {effect}"))
}

fn default_deployment(endpoint: &AssetView) -> String {
    let name = endpoint.definition.as_ref().and_then(|keys| keys["defaults"]["deployment_name"].as_str());
    name.unwrap_or_default().to_owned()
}

fn set_default(endpoint: &str, deployment: &str, client: &Client) -> Result<(), CliError> {
    let mut definition =
        client.asset(AssetKind::BATCH_ENDPOINT, endpoint, LATEST)?.definition.unwrap_or_default();
    definition["defaults"] = json!({"deployment_name": deployment});
    client.put_asset(AssetKind::BATCH_ENDPOINT, endpoint, &AssetPut { version: None, definition })?;
    note(format_args!("{deployment} is the default deployment of {endpoint}"));
    Ok(())
}

fn list_deployments(endpoint: &str, all: &[AssetView]) -> Vec<String> {
    all.iter()
        .filter_map(|deployment| Some(deployment.name.strip_prefix(endpoint)?.strip_prefix('.')?.to_owned()))
        .collect()
}

fn with_definitions(kind: AssetKind, client: &Client) -> Result<tidegate_api::Page<AssetView>, CliError> {
    let mut page = client.assets(kind)?;
    for asset in &mut page.items {
        *asset = client.asset(kind, &asset.name, LATEST)?;
    }
    Ok(page)
}

fn list_endpoints(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let deployments = client.assets(AssetKind::BATCH_DEPLOYMENT)?.items;
    let row = |endpoint: &AssetView| {
        [
            endpoint.name.clone(),
            default_deployment(endpoint),
            list_deployments(&endpoint.name, &deployments).join(", "),
        ]
    };
    format.print(&with_definitions(AssetKind::BATCH_ENDPOINT, client)?, |page| {
        table(["NAME", "DEFAULT", "DEPLOYMENTS"], page.items.iter().map(row))
    })
}

fn deployment_row(deployment: &AssetView) -> [String; 3] {
    let job = &deployment.definition.as_ref().unwrap_or(&Value::Null)["job"];
    let what = match job["properties"][format!("{MODEL_PROPERTY}model")].as_str() {
        Some(model) => format!("model {model}"),
        None if PipelineDocument::is_parallel(job) => "an uploaded model".to_owned(),
        None => "a pipeline".to_owned(),
    };
    [
        deployment.name.clone(),
        what,
        deployment.added_at.as_ref().map(|added| added.0.clone()).unwrap_or_default(),
    ]
}

fn show(kind: AssetKind, name: &str, format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let found = client.asset(kind, name, LATEST)?;
    match format {
        OutputFormat::Table => OutputFormat::Yaml.print(&found.definition, |_| String::new()),
        _ => format.print(&found, |_| String::new()),
    }
}

fn delete(kind: AssetKind, name: &str, client: &Client) -> Result<(), CliError> {
    client.delete_asset(kind, name, &client.asset(kind, name, LATEST)?.version)?;
    note(format_args!("{kind} {name} is deleted"));
    Ok(())
}
