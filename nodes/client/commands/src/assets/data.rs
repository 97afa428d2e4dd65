//! `tidegate data`: versions of data assets, and the files in datastores.

mod copy;

use super::file::{AssetFile, folder_of};
use super::kind::KindCommands;
use super::standard;
use super::subcommands::{AssetAction, ParsedAction, parse_as};
use crate::run::download::note_caveats_at;
use clap::{Arg, ArgMatches, Command, Subcommand};
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::{AssetView, DataDefinition, DataEntry, RunDetails};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_console::table::{size, table, table_without_empty};
use tidegate_spec::{DataAddress, read_keys};
use tidegate_store::{ContentAddress, DATA_PROPERTY, PUBLISHES_PROPERTY};
use tidegate_types::asset::{AssetKind, DataAssetKind, KindType};

/// The maximum number of runs that `show` lists by name.
const NAMED_RUNS: usize = 10;

#[derive(Debug, Subcommand)]
enum DataSubcommand {
    /// Add a version from a local path, a datastore, a web address or the output of a run
    Register {
        /// Name of the data asset
        name: String,
        /// Local file or directory, or a data URI
        path: String,
        /// Type of the data [default: detected as file or directory]
        #[arg(long = "type", value_name = "TYPE", value_parser = ["uri_file", "uri_folder", "mltable"])]
        kind: Option<String>,
        /// Description of the version
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// List the files in a datastore, a data asset or the output of a run
    #[command(alias = "ls")]
    Files {
        /// Data URI, or DATASTORE[/PATH]
        path: String,
        /// Include the contents of subdirectories
        #[arg(short, long, short_alias = 'R')]
        recursive: bool,
        /// Maximum number of entries to list
        #[arg(long, value_name = "N", default_value_t = 1000)]
        limit: usize,
    },
    /// Copy a file, or the content of a directory, into a datastore or out of one
    Cp {
        /// Local file or directory, or a data URI
        from: String,
        /// Local path, `-` for standard output, or a path in a datastore. A file keeps its name if this ends with `/`
        to: String,
    },
    /// Delete a file or directory in the built-in datastore, `workspaceblobstore`
    Rm {
        /// Data URI, or workspaceblobstore/PATH
        path: String,
    },
}

impl KindCommands for DataAssetKind {
    fn command(&self) -> Command {
        DataSubcommand::augment_subcommands(standard::command(self.kind()))
            .about("Manage versioned data assets, and browse datastores")
            .mut_subcommand("list", |list| {
                list.about("List data assets with their versions")
                    .arg(Arg::new("name").value_name("NAME").help("Only the versions of this data asset"))
            })
            .mut_subcommand("delete", |delete| {
                delete.about("Delete versions of data assets; files in datastores are kept")
            })
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<DataSubcommand>(matches)
    }

    fn read(&self, path: &Path) -> Result<AssetFile, CliError> {
        with_local_files(AssetFile::from_keys(self.kind(), read_keys(path)?), folder_of(path))
    }

    fn apply(
        &self,
        name: &str,
        file: &AssetFile,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        note_use(&standard::send_and_print(name, file, format, client)?);
        Ok(())
    }

    fn table(&self, versions: &[AssetView]) -> String {
        table(
            ["NAME", "VERSION", "LATEST", "TYPE", "FILES", "SIZE", "ADDED", "FROM"],
            versions.iter().map(row),
        )
    }

    fn show(&self, asset: AssetView, client: &Client) -> Result<(), CliError> {
        standard::print_as_file(self.kind(), &asset)?;
        note_runs(&asset.name, &asset.version, client)
    }
}

/// Expands the short form `DATASTORE/PATH` to a full address, for arguments that cannot be a local path. Other
/// addresses are returned unchanged.
fn in_datastore(path: &str) -> String {
    let (name, rest) = path.split_once('/').unwrap_or((path, ""));
    if name.contains([':', '@']) {
        path.to_owned()
    } else {
        format!("azureml://datastores/{name}/paths/{rest}")
    }
}

impl AssetAction for DataSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        match *self {
            DataSubcommand::Register { name, path, kind, description } => {
                note_caveats_at(client, &path)?;
                let definition =
                    json!(DataDefinition { kind, path, description, ..DataDefinition::default() });
                let file = AssetFile::new(AssetKind::DATA, None, definition);
                let view = with_local_files(file, Path::new(""))?.register(&name, client)?;
                note_use(&view);
                format.print(&view, |view| format!("{}:{}", view.name, view.version))
            }
            DataSubcommand::Files { path, recursive, limit } => {
                let listing = client.data_files(&in_datastore(&path), recursive, limit)?;
                let row = |entry: &DataEntry| {
                    let (slash, size) =
                        if entry.is_folder { ("/", String::new()) } else { ("", size(entry.size)) };
                    [
                        format!("{}{slash}", one_line(&entry.path)),
                        size,
                        entry.modified.clone().unwrap_or("-".to_owned()),
                    ]
                };
                format.print(&listing, |listing| {
                    table_without_empty(
                        ["NAME", "SIZE", "CHANGED"],
                        listing.items.iter().map(row).collect(),
                        &["CHANGED"],
                    )
                })?;
                if listing.total > listing.items.len() as u64 {
                    note(format_args!(
                        "{} of {} are shown; `--limit` shows more",
                        listing.items.len(),
                        listing.total
                    ));
                }
                Ok(())
            }
            DataSubcommand::Cp { from, to } => {
                note_caveats_at(client, &from)?;
                copy::run(&from, &to, format, client)
            }
            DataSubcommand::Rm { path } => {
                let address = in_datastore(&path);
                // The server reports success when a missing path is removed, so list the path first to catch a typo.
                if DataAddress::own_path(&address).is_some() {
                    client.data_files(&address, false, 0)?;
                }
                client.remove_data(&address)?;
                note(format_args!("{address} is removed"));
                Ok(())
            }
        }
    }
}

/// Gathers a local `path`, and sets its type: once a file is uploaded, it looks like a directory with one file.
fn with_local_files(mut file: AssetFile, folder: &Path) -> Result<AssetFile, CliError> {
    let Some(path) = file.gather_path(folder)? else { return Ok(file) };
    let definition = &mut file.put.definition;
    let found = if path.is_file() { "uri_file" } else { "uri_folder" };
    match definition["type"].as_str() {
        None => definition["type"] = found.into(),
        Some(kind) if kind.eq_ignore_ascii_case("uri_file") != path.is_file() => {
            return Err(CliError::Usage(format!(
                "`{}` needs the type `{found}`, not `{kind}`",
                path.display()
            )));
        }
        Some(_) => {}
    }
    Ok(file)
}

/// Prints a note on how jobs refer to the version that was registered.
fn note_use(AssetView { name, version, definition, .. }: &AssetView) {
    if let Some(why) = definition.as_ref().and_then(|keys| keys["origin"]["not_listed"].as_str()) {
        note(format_args!("warning: the files were not listed, so no run will notice if they change: {why}"));
    }
    note(format_args!("jobs name it as the input `{{path: \"azureml:{name}:{version}\"}}`"));
}

/// Prints the runs that use a version, as a YAML comment, so that the output stays a valid file for `apply`.
fn note_runs(name: &str, version: &str, client: &Client) -> Result<(), CliError> {
    let lineage = client.data_lineage(name, version)?;
    let names: Vec<&str> = lineage.used_by.iter().take(NAMED_RUNS).map(|run| run.name.as_str()).collect();
    let more = (lineage.used_by.len() > NAMED_RUNS)
        .then(|| format!(", and more: tidegate run list --tag {}", lineage.tag));
    let names = if names.is_empty() { "no run".to_owned() } else { names.join(", ") };
    tidegate_console::output::print_line(&format!("# used by {names}{}", more.unwrap_or_default()))
}

fn row(asset: &AssetView) -> [String; 8] {
    let text = |value: &Value| one_line(value.as_str().unwrap_or_default()).into_owned();
    let keys = asset.definition.as_ref().unwrap_or(&Value::Null);
    let origin = &keys["origin"];
    let path = text(&keys["path"]);
    let from = match origin["source"].as_str() {
        Some(source) => source.to_owned(),
        None if ContentAddress::parse_tree(&path).is_some() => "upload".to_owned(),
        None => path,
    };
    let files = origin["files"].as_u64().map(|files| files.to_string()).unwrap_or_default();
    let bytes = origin["bytes"].as_u64().map(size).unwrap_or_default();
    let [name, version, latest, added] = standard::row(asset);
    [name, version, latest, text(&keys["type"]), files, bytes, added, from]
}

/// Describes what `run` reads from data assets and datastores, and what it writes there.
pub(crate) fn describe_data(run: &RunDetails) -> String {
    let pinned = |prefix: &'static str| {
        run.properties
            .iter()
            .filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_deref()?)))
    };
    let remote = |side: &str| {
        let paths = run.job["tidegate"]["data"][side].as_object().into_iter().flatten();
        paths.filter_map(|(name, path)| {
            Some((name.as_str(), path.get("source").unwrap_or(path)["address"].as_str()?))
        })
    };
    let is_unnamed = |(name, _): &(&str, &str)| pinned(DATA_PROPERTY).all(|(other, _)| other != *name);
    let reads = pinned(DATA_PROPERTY).chain(remote("inputs").filter(is_unnamed)).chain(remote("mounts"));
    let reads = reads.map(|(name, from)| format!("{name} = {from}"));
    let writes = remote("outputs")
        .chain(pinned(PUBLISHES_PROPERTY))
        .map(|(name, to)| format!("{name} -> {}", to.replace("${{name}}", &run.summary.name)));
    one_line(&reads.chain(writes).collect::<Vec<_>>().join("; ")).into_owned()
}
