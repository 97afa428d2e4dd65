//! `tidegate model`: the model registry, with aliases, stages and downloads.

use super::file::{AssetFile, folder_of};
use super::kind::KindCommands;
use super::standard::{self, NamedVersion};
use super::subcommands::{AssetAction, ParsedAction, parse_as};
use crate::run::download::{list_blob, note_caveats_at, write_folder_marker};
use crate::run::show::find_tracked;
use clap::{Arg, ArgGroup, ArgMatches, Args, Command, Subcommand};
use serde_json::json;
use std::path::{Path, PathBuf};
use tidegate_api::{AssetView, MODEL_PROPERTY, ModelChange, RunDetails};
use tidegate_client::{Client, SharedServerBlobs};
use tidegate_console::error::CliError;
use tidegate_console::follow::trials::is_sweep;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_files::find_checkpoint_dir;
use tidegate_console::run_names::{is_unknown_run, resolve_name_with_save};
use tidegate_console::table::{count, size, table};
use tidegate_console::upload::progress;
use tidegate_spec::read_keys;
use tidegate_store::tracking::job_of_run_id;
use tidegate_store::{ContentAddress, DOWNLOAD_MARKER, FolderTree, MissingEntries};
use tidegate_types::asset::{AssetKind, KindType, LATEST, ModelKind};

#[derive(Debug, Subcommand)]
enum ModelSubcommand {
    /// Add a version from a directory, a file or the outputs of a run
    Register(ModelRegisterArgs),
    /// Change the aliases, stage, tags or description of a version
    #[command(group(ArgGroup::new("change").required(true).multiple(true)
        .args(["alias", "stage", "tag", "description", "remove_alias", "remove_tag"])))]
    #[command(override_usage = "tidegate model set <OPTIONS> <NAME:VERSION>")]
    Set {
        /// Name of the model, and its version or an alias
        #[arg(value_name = "NAME:VERSION")]
        model: NamedVersion,
        #[command(flatten)]
        labels: ModelLabelArgs,
        /// Remove this alias from the version
        #[arg(long, value_name = "ALIAS")]
        remove_alias: Vec<String>,
        /// Remove the tag with this key
        #[arg(long, value_name = "KEY")]
        remove_tag: Vec<String>,
    },
    /// Download the files of a version
    Download {
        /// Name of the model, and its version or an alias if not the latest
        #[arg(value_name = "NAME[:VERSION]")]
        model: NamedVersion,
        /// Directory to write to [default: ./NAME-VERSION]
        #[arg(long = "out", short_alias = 'p', value_name = "DIR")]
        path: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
struct ModelRegisterArgs {
    /// Name of the model
    name: String,
    /// Local directory or file; with `--run`, its path in that run
    #[arg(required_unless_present_any = ["output_name", "run"])]
    path: Option<String>,
    /// Take the files from this run, element of an array or MLflow run, from this sweep's best trial, or with `RUN@N`
    /// from a save
    #[arg(long)]
    run: Option<String>,
    /// Take the files from this named output of the run, or from its `checkpoint` [default: its working directory]
    #[arg(long, value_name = "OUTPUT", requires = "run")]
    output_name: Option<String>,
    #[command(flatten)]
    labels: ModelLabelArgs,
}

#[derive(Debug, Args)]
struct ModelLabelArgs {
    /// Point this alias at the version
    #[arg(long)]
    alias: Vec<String>,
    /// Stage of the version: None, Staging, Production or Archived
    #[arg(long)]
    stage: Option<String>,
    /// Set a tag of the version
    #[arg(long, value_name = "KEY=VALUE")]
    tag: Vec<String>,
    /// Description of the version
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

impl ModelLabelArgs {
    fn change(self) -> ModelChange {
        let tags = self.tag.iter().map(|tag| tag.split_once('=').unwrap_or((tag, "")));
        let tags = tags.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).collect();
        let ModelLabelArgs { alias: aliases, stage, description, .. } = self;
        ModelChange { aliases, stage, tags, description, ..ModelChange::default() }
    }
}

impl KindCommands for ModelKind {
    fn command(&self) -> Command {
        let show = |show: Command| {
            show.mut_arg("asset", |arg| {
                arg.help("Name of the model, and its version or an alias if not the latest")
            })
        };
        ModelSubcommand::augment_subcommands(standard::command(self.kind()))
            .about("Manage the model registry")
            .mut_subcommand("show", show)
            .mut_subcommand("list", |list| {
                list.arg(Arg::new("name").value_name("NAME").help("Only the versions of this model"))
            })
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<ModelSubcommand>(matches)
    }

    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        with_local_files(AssetFile::from_keys(self.kind(), read_keys(path)?), folder_of(path))
    }

    fn table(&self, versions: &[AssetView]) -> String {
        table(
            ["NAME", "VERSION", "LATEST", "ALIASES", "STAGE", "ADDED", "AUTHOR", "NOTE"],
            versions.iter().map(row),
        )
    }

    fn add_details(&self, model: &mut AssetView, client: &Client) -> Result<(), CliError> {
        add_results(client, model)
    }

    fn show(&self, model: AssetView, _client: &Client) -> Result<(), CliError> {
        if let Some(why) = explain_missing_files(&model) {
            note(why);
        }
        standard::print_as_file(self.kind(), &model)
    }

    fn shows_time_added(&self) -> bool {
        true
    }

    fn delete(&self, assets: &[NamedVersion], format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let versions = standard::require_versions(self.kind(), assets)?;
        format.delete_each_resolved(&versions, Some(client), |(name, version)| {
            let number = to_delete(client, name, version)?;
            let deleted = standard::delete_version(self.kind(), name, &number, client)?;
            warn_of_deployments(&deleted, client);
            Ok(deleted)
        })
    }
}

/// Gathers a local `path`, and records in the definition whether it is a file, because an uploaded file looks like a
/// directory with one file.
fn with_local_files(mut file: AssetFile, folder: &Path) -> Result<AssetFile, CliError> {
    if let Some(path) = file.gather_path(folder)? {
        file.put.definition["is_file"] = path.is_file().into();
    }
    Ok(file)
}

fn warn_of_deployments(deleted: &str, client: &Client) {
    // Ignore errors: the version is already deleted, and the warning is optional.
    let Ok(endpoints) = client.endpoints() else { return };
    for endpoint in endpoints.items {
        if endpoint.deployments.iter().any(|deployment| deployment.model.as_deref() == Some(deleted)) {
            note(format_args!("warning: endpoint {} still has a deployment of it", endpoint.name));
        }
    }
}

/// Returns the number of the model `version` that is to be deleted. Jobs may rely on a version's alias, so a version
/// that has an alias must be named by that alias.
fn to_delete(client: &Client, name: &str, version: &str) -> Result<String, CliError> {
    let AssetView { version: number, aliases, .. } = client.asset(AssetKind::MODEL, name, version)?;
    match aliases.first() {
        _ if version == LATEST => {
            Err(CliError::Usage(format!("name the version by its number: {name}:{number}")))
        }
        Some(alias) if number == version => Err(CliError::Usage(format!(
            "model {name}:{number} has the alias {alias}; give that to another version first, or delete {name}@{alias}"
        ))),
        _ => Ok(number),
    }
}

/// Explains why a version has no files, if MLflow's API has registered it without any. Returns `None` otherwise.
fn explain_missing_files(view: &AssetView) -> Option<String> {
    if view.is_prompt {
        return Some(format!(
            "{}:{} is a prompt, and has no files; `mlflow.genai.load_prompt` reads it",
            view.name, view.version
        ));
    }
    let source = &view.definition.as_ref().filter(|keys| keys["path"].is_null())?["lineage"]["source"];
    Some(format!(
        "model {}:{} has no files here: the server had none at {source} when it was registered",
        view.name, view.version
    ))
}

/// Adds the parameters and the last metrics of its run to the lineage of a version.
fn add_results(client: &Client, view: &mut AssetView) -> Result<(), CliError> {
    let Some(lineage) = view.definition.as_mut().and_then(|definition| definition.get_mut("lineage")) else {
        return Ok(());
    };
    let Some(id) = lineage["run_id"].as_str() else { return Ok(()) };
    let Some(run) = find_tracked(client, id)? else { return Ok(()) };
    if !run.metrics.is_empty() {
        lineage["last_metrics"] =
            run.metrics.into_iter().map(|(key, summary)| (key, json!(summary.last))).collect();
    }
    if !run.params.is_empty() {
        lineage["params"] = json!(run.params);
    }
    Ok(())
}

impl AssetAction for ModelSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        let view = match *self {
            ModelSubcommand::Register(register) => register.run(client)?,
            ModelSubcommand::Set {
                model: NamedVersion { name, version },
                labels,
                remove_alias,
                remove_tag,
            } => {
                let version = version.ok_or_else(|| {
                    CliError::Usage(format!("say which version to change, such as {name}:1 or {name}@latest"))
                })?;
                let mut change = ModelChange { remove_aliases: remove_alias, ..labels.change() };
                change.tags.extend(remove_tag.into_iter().map(|key| (key, None)));
                client.set_model(&name, &version, &change)?
            }
            ModelSubcommand::Download { model, path } => return download(&model, path, format, client),
        };
        format.print(&view, |view| format!("{}:{}", view.name, view.version))
    }
}

impl ModelRegisterArgs {
    /// Returns the address of the files in `run`, or in its `save`.
    fn find_address(&self, client: &Client, run: &str, save: Option<u32>) -> Result<String, CliError> {
        if self.path.is_none() && self.output_name.is_none() && save.is_none() {
            return Err(CliError::Usage(format!(
                "give the path of the model in run {run}, or `--output-name` for a named output or `checkpoint`"
            )));
        }
        let path = self.path.as_deref().unwrap_or_default().trim_start_matches("./");
        let job = match client.run(run, None) {
            Err(error) if is_unknown_run(&error) => None,
            job => Some(job?),
        };
        let saved = job.as_ref().and_then(|run| find_checkpoint_dir(&run.job));
        let is_in_project = saved.is_some_and(|saved| Path::new(path).starts_with(saved));
        let output = match (self.output_name.as_deref(), save) {
            (None, Some(save)) if is_in_project => format!("workdir@{save}"),
            (None, Some(save)) => format!("checkpoint@{save}"),
            (Some(output @ ("checkpoint" | "workdir")), Some(save)) => format!("{output}@{save}"),
            (Some(output), Some(save)) => {
                return Err(CliError::Usage(format!(
                    "{run}@{save} names a save, which has no output `{output}`"
                )));
            }
            (Some(output), None) => output.to_owned(),
            (None, None) if job.is_none() && job_of_run_id(run).is_none() => {
                return Ok(format!("runs:/{run}/{path}"));
            }
            (None, None) => "artifacts".to_owned(),
        };
        Ok(format!("azureml://jobs/{run}/outputs/{output}/paths/{path}"))
    }

    fn run(self, client: &Client) -> Result<AssetView, CliError> {
        let path = self.path.clone().unwrap_or_default();
        let mut definition = json!({"path": path});
        let mut sweep = None;
        if let Some(mut run) = self.run.clone() {
            let save = resolve_name_with_save(client, &mut run)?;
            sweep = is_sweep(client, &run).then(|| run.clone());
            definition["path"] = json!(self.find_address(client, &run, save)?);
        } else if Path::new(&path).join("MLmodel").is_file() {
            definition["type"] = "mlflow_model".into();
        }
        note_caveats_at(client, definition["path"].as_str().unwrap_or_default())?;
        let file = AssetFile::new(AssetKind::MODEL, None, definition);
        let view = with_local_files(file, Path::new(""))?.register(&self.name, client)?;
        if let Some((sweep, trial)) = sweep.zip(view.run.as_ref()).filter(|(sweep, trial)| sweep != *trial) {
            note(format_args!("it comes from {trial}, the best trial of {sweep}"));
        }
        note(format_args!(
            "jobs name it as the input `{{path: \"azureml:{}:{}\"}}`",
            view.name, view.version
        ));
        let change = self.labels.change();
        if change == ModelChange::default() {
            return Ok(view);
        }
        let AssetView { name, version, .. } = &view;
        Ok(client.set_model(name, version, &change).inspect_err(|_| {
            note(format_args!(
                "warning: {name}:{version} is registered and is the latest version, but its alias, stage, tags and \
                 description are not set; `tidegate model set` sets them, and `tidegate model delete` removes it"
            ));
        })?)
    }
}

fn download(
    model: &NamedVersion,
    path: Option<PathBuf>,
    format: OutputFormat,
    client: &Client,
) -> Result<(), CliError> {
    let view = client.asset(AssetKind::MODEL, &model.name, model.version.as_deref().unwrap_or(LATEST))?;
    let missing = explain_missing_files(&view);
    let what = format!("model {}:{}", view.name, view.version);
    let definition = view.definition.unwrap_or_default();
    let Some(digest) = definition["path"].as_str().and_then(ContentAddress::parse_tree) else {
        return Err(CliError::Usage(missing.unwrap_or_else(|| format!("{what} has no files"))));
    };
    let tree = FolderTree::decode(&list_blob(client, &what, digest)?).map_err(anyhow::Error::from)?;
    // Skip the download marker, which a version contains if it was registered from a downloaded folder.
    let entries = tree.entries().iter().filter(|entry| !Path::new(&entry.path).starts_with(DOWNLOAD_MARKER));
    let tree = FolderTree::new(entries.cloned().collect()).map_err(anyhow::Error::from)?;
    let folder = path.unwrap_or_else(|| format!("{}-{}", model.name, view.version).into());
    let missing = MissingEntries::of(&tree, &folder).map_err(anyhow::Error::from)?;
    write_folder_marker(&folder)?;
    tidegate_console::upload::warn_about_changes(&missing);
    let bar = progress("downloading", missing.bytes());
    missing
        .write(&SharedServerBlobs { client, received: &|bytes| bar.inc(bytes) })
        .map_err(anyhow::Error::from)?;
    bar.finish_and_clear();
    note(format_args!("{what}: {}, {}", count(tree.files().count(), "file"), size(tree.total_bytes())));
    let done = json!({"name": view.name, "version": view.version, "folder": folder});
    format.print(&done, |_| folder.display().to_string())
}

fn row(model: &AssetView) -> [String; 8] {
    let [name, version, latest, added] = standard::row(model);
    let stage = model.stage.clone().unwrap_or_default();
    let author = model.author.clone().unwrap_or_default();
    let remark = if model.is_prompt {
        "prompt"
    } else if model.lacks_files {
        "no files"
    } else {
        ""
    };
    [name, version, latest, model.aliases.join(", "), stage, added, author, remark.to_owned()]
}

/// Formats the registered models among the inputs of `run` for people.
pub(crate) fn describe_models(run: &RunDetails) -> String {
    let model = |(key, value): (&String, &Option<String>)| {
        let value = value.as_ref().filter(|value| !value.starts_with("azureml://jobs/"))?;
        Some(format!("{} = {value}", key.strip_prefix(MODEL_PROPERTY)?))
    };
    tidegate_console::printable::one_line(
        &run.properties.iter().filter_map(model).collect::<Vec<_>>().join(", "),
    )
    .into_owned()
}
