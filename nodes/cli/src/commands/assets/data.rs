//! What the commands `data` and `datastore` have beyond those of other kinds.

mod copy;

use super::AssetFile;
use crate::commands::run::names::in_one_workspace;
use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::printable::one_line;
use crate::table::{size, table, table_without_empty};
use clap::{Arg, Command, Subcommand};
use serde_json::{Value, json};
use std::path::Path;
use tidegate_api::{AssetView, DataDefinition, DataEntry, RunDetails, RunState};
use tidegate_client::{Client, RunSelection};
use tidegate_scheduler::asset::{AssetKind, LATEST};
use tidegate_spec::{DataAddress, DatastoreSpec, RemotePath};
use tidegate_store::{DATA_PROPERTY, PUBLISHES_PROPERTY};

/// `show` names so many runs.
const NAMED_RUNS: usize = 10;

#[derive(Debug, Subcommand)]
pub(crate) enum DataSubcommand {
    /// Add a version from a local path, a datastore, a web address or the output of a run
    Register {
        /// Name of the data asset
        name: String,
        /// Local file or directory, or an address
        path: String,
        /// Type of the data [default: a file or a directory, as found]
        #[arg(long = "type", value_name = "TYPE", value_parser = ["uri_file", "uri_folder", "mltable"])]
        kind: Option<String>,
        /// Description of the version
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// List the files in a datastore, a data asset or the output of a run
    #[command(alias = "ls")]
    Files {
        /// An address, or DATASTORE[/PATH]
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
        /// Local file or directory, or an address
        from: String,
        /// Local path, `-` for standard output, or a path in a datastore. A file keeps its name if this ends with `/`
        to: String,
    },
    /// Delete a file or directory in the built-in datastore, `workspaceblobstore`
    Rm {
        /// An address, or workspaceblobstore/PATH
        path: String,
    },
}

pub(super) fn explain(command: Command) -> Command {
    DataSubcommand::augment_subcommands(command)
        .about("Manage versioned data assets, and browse datastores")
        .mut_subcommand("list", |list| {
            list.about("List data assets with their versions")
                .arg(Arg::new("name").value_name("NAME").help("Only the versions of this data asset"))
        })
        .mut_subcommand("delete", |delete| {
            delete.about("Delete versions of data assets; files in datastores are kept")
        })
}

pub(super) fn explain_datastore(command: Command) -> Command {
    let name = |arg: Arg| arg.value_name("NAME").help("Name of the datastore");
    command
        .about("Connect buckets, file servers and directories")
        .mut_subcommand("apply", |it| {
            it.about("Add or change a datastore from a file").mut_arg("version", |arg| arg.hide(true))
        })
        .mut_subcommand("list", |it| it.about("List datastores"))
        .mut_subcommand("show", |it| it.mut_arg("asset", name))
        .mut_subcommand("delete", |delete| {
            delete.about("Delete datastores; their files are kept").mut_arg("assets", name)
        })
}

/// Where no local path can be meant, `DATASTORE/PATH` is enough.
fn in_datastore(path: &str) -> String {
    let (name, rest) = path.split_once('/').unwrap_or((path, ""));
    if name.contains([':', '@']) {
        path.to_owned()
    } else {
        format!("azureml://datastores/{name}/paths/{rest}")
    }
}

impl DataSubcommand {
    pub(super) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            DataSubcommand::Register { name, path, kind, description } => {
                let definition =
                    json!(DataDefinition { kind, path, description, ..DataDefinition::default() });
                let before = client.asset(AssetKind::DATA, &name, LATEST);
                let view =
                    AssetFile::with_path(AssetKind::DATA, definition, Path::new(""))?.send(&name, client)?;
                if before.is_ok_and(|before| before.version == view.version) {
                    note("the latest version has these files already, so none was added");
                }
                note_use(AssetKind::DATA, &view);
                format.print(&view, |view| format!("{}:{}", view.name, view.version))
            }
            DataSubcommand::Files { path, recursive, limit } => {
                let listing = client.data_files(&in_datastore(&path), recursive, limit)?;
                let row = |it: &DataEntry| {
                    let (slash, size) = if it.is_folder { ("/", String::new()) } else { ("", size(it.size)) };
                    [
                        format!("{}{slash}", one_line(&it.path)),
                        size,
                        it.modified.clone().unwrap_or("-".to_owned()),
                    ]
                };
                format.print(&listing, |it| {
                    table_without_empty(
                        ["NAME", "SIZE", "CHANGED"],
                        it.items.iter().map(row).collect(),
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
            DataSubcommand::Cp { from, to } => copy::run(&from, &to, format, client),
            DataSubcommand::Rm { path } => {
                let address = in_datastore(&path);
                // The server takes a path without files for removed.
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

/// Once a file is uploaded, it looks like a folder with one file.
pub(super) fn set_local_type(definition: &mut Value, path: &Path) -> Result<(), CliError> {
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
    Ok(())
}

/// Says how jobs name what was registered.
pub(super) fn note_use(kind: AssetKind, AssetView { name, version, definition, .. }: &AssetView) {
    if kind == AssetKind::DATASTORE {
        note(format_args!(
            "jobs name its files as `azureml://datastores/{name}/paths/PATH`; `tidegate data files {name}` tries it"
        ));
    } else if kind == AssetKind::DATA {
        if let Some(why) = definition.as_ref().and_then(|it| it["origin"]["not_listed"].as_str()) {
            note(format_args!(
                "warning: the files were not listed, so no run will notice if they change: {why}"
            ));
        }
        note(format_args!("jobs name it as the input `{{path: \"azureml:{name}:{version}\"}}`"));
    }
}

/// Ends the YAML of a version with comments, so that it stays a file for `apply`.
pub(super) fn note_runs(name: &str, version: &str, client: &Client) -> Result<(), CliError> {
    let lineage = client.data_lineage(name, version)?;
    let names: Vec<&str> = lineage.used_by.iter().take(NAMED_RUNS).map(|run| run.name.as_str()).collect();
    let more = (lineage.used_by.len() > NAMED_RUNS)
        .then(|| format!(", and more: tidegate run list --tag {}", lineage.tag));
    let names = if names.is_empty() { "no run".to_owned() } else { names.join(", ") };
    crate::output::line(&format!("# used by {names}{}", more.unwrap_or_default()))
}

pub(super) fn delete_datastore(name: &str, client: &Client) -> Result<(), CliError> {
    let version = client.asset(AssetKind::DATASTORE, name, LATEST)?.version;
    client.delete_asset(AssetKind::DATASTORE, name, &version)?;
    note(format_args!("datastore {name} is deleted; its files and secrets stay"));
    if let Err(error) = warn_of_uses(name, &in_one_workspace(client)) {
        note(format_args!("warning: the uses of datastore {name} could not be listed: {error}"));
    }
    Ok(())
}

/// Steps, trials and scheduled runs look a datastore up only when they are submitted.
fn warn_of_uses(datastore: &str, client: &Client) -> Result<(), CliError> {
    const PAGE: usize = 1000;
    let address = format!("/datastores/{datastore}/");
    let warn = |kind: &str, name: &str, is_named: bool| {
        if is_named {
            note(format_args!(
                "warning: {kind} {name} names datastore {datastore}, and may fail until `tidegate datastore apply FILE` adds it again"
            ));
        }
    };
    for schedule in client.assets(AssetKind::SCHEDULE)?.items {
        let keys = client.asset(AssetKind::SCHEDULE, &schedule.name, LATEST)?.definition;
        warn("schedule", &schedule.name, keys.unwrap_or_default().to_string().contains(&address));
    }
    let states = RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string).collect();
    let (open, mut cursor) = (RunSelection { states, ..RunSelection::default() }, None);
    loop {
        let page = client.runs(&open, PAGE, cursor)?;
        // Pipelines and sweeps have no pool.
        for run in page.items.iter().filter(|run| run.pool.is_empty()) {
            warn("run", &run.name, client.run(&run.name, None)?.datastores.iter().any(|it| it == datastore));
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(());
        }
    }
}

pub(super) fn list(kind: AssetKind, versions: &[AssetView]) -> String {
    let text = |value: &Value| one_line(value.as_str().unwrap_or_default()).into_owned();
    let rows = versions.iter().map(|it| (it, it.definition.clone().unwrap_or_default()));
    if kind == AssetKind::DATASTORE {
        let row = |(view, keys): (&AssetView, Value)| {
            let place = DatastoreSpec::from_json(&keys).map_or("the cluster's store".to_owned(), |spec| {
                RemotePath { address: String::new(), store: spec.store, path: spec.prefix, listing: None }
                    .url()
            });
            [view.name.clone(), text(&keys["type"]), place]
        };
        return table(["NAME", "TYPE", "PLACE"], rows.map(row));
    }
    let row = |(view, keys): (&AssetView, Value)| {
        let (origin, is_stored) = (&keys["origin"], text(&keys["path"]).starts_with("tree:"));
        let from = origin["source"]
            .as_str()
            .map_or_else(|| if is_stored { "upload".to_owned() } else { text(&keys["path"]) }, str::to_owned);
        [
            view.name.clone(),
            view.version.clone(),
            super::latest_cell(view),
            text(&keys["type"]),
            origin["files"].as_u64().map(|files| files.to_string()).unwrap_or_default(),
            origin["bytes"].as_u64().map(size).unwrap_or_default(),
            view.added_at.as_ref().map(|added| added.0.clone()).unwrap_or_default(),
            from,
        ]
    };
    table(["NAME", "VERSION", "LATEST", "TYPE", "FILES", "SIZE", "ADDED", "FROM"], rows.map(row))
}

/// What a run reads from data assets and datastores, and what it writes there.
pub(crate) fn data_of(run: &RunDetails) -> String {
    let pinned = |prefix: &'static str| {
        run.properties
            .iter()
            .filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_deref()?)))
    };
    let remote = |side: &str| {
        let paths = run.job["tidegate"]["data"][side].as_object().into_iter().flatten();
        paths.filter_map(|(name, it)| {
            Some((name.as_str(), it.get("source").unwrap_or(it)["address"].as_str()?))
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
