//! `tidegate datastore`, whose files may have credentials. A datastore has one version, so its commands name none.

use super::file::AssetFile;
use super::kind::KindCommands;
use super::standard::{self, NamedVersion};
use clap::{Arg, Command};
use serde_json::Value;
use tidegate_api::{AssetView, RunState};
use tidegate_client::{Client, RunSelection};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_console::run_names::in_one_workspace;
use tidegate_console::table::table;
use tidegate_spec::{DatastoreSpec, RemotePath};
use tidegate_types::asset::{AssetKind, DatastoreKind, KindType, LATEST};

impl KindCommands for DatastoreKind {
    fn command(&self) -> Command {
        let name = |arg: Arg| arg.value_name("NAME").help("Name of the datastore");
        standard::command(self.kind())
            .about("Connect buckets, file servers and directories")
            .mut_subcommand("apply", |apply| {
                apply.about("Add or change a datastore from a file").mut_arg("version", |arg| arg.hide(true))
            })
            .mut_subcommand("list", |list| list.about("List datastores"))
            .mut_subcommand("show", |show| show.mut_arg("asset", name))
            .mut_subcommand("delete", |delete| {
                delete.about("Delete datastores; their files are kept").mut_arg("assets", name)
            })
    }

    fn shares_secrets(&self) -> bool {
        true
    }

    fn take_secrets(&self, name: &str, definition: &mut Value) -> Vec<(String, String)> {
        DatastoreSpec::move_to_secrets(name, definition)
    }

    fn apply(
        &self,
        name: &str,
        file: &AssetFile,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        let AssetView { name, .. } = standard::send_and_print(name, file, format, client)?;
        note(format_args!(
            "jobs name its files as `azureml://datastores/{name}/paths/PATH`; `tidegate data files {name}` tries it"
        ));
        Ok(())
    }

    fn table(&self, datastores: &[AssetView]) -> String {
        table(["NAME", "TYPE", "PLACE"], datastores.iter().map(row))
    }

    fn delete(&self, assets: &[NamedVersion], format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let names: Vec<String> = assets.iter().map(|named| named.name.clone()).collect();
        format.delete_each(&names, Some(client), |name| delete_datastore(name, client))
    }

    fn is_used_by_pools(&self) -> bool {
        true
    }
}

fn row(datastore: &AssetView) -> [String; 3] {
    let keys = datastore.definition.as_ref().unwrap_or(&Value::Null);
    let place = match DatastoreSpec::from_json(keys) {
        Ok(spec) => {
            RemotePath { address: String::new(), store: spec.store, path: spec.prefix, listing: None }.url()
        }
        Err(_) => "the cluster's store".to_owned(),
    };
    [datastore.name.clone(), one_line(keys["type"].as_str().unwrap_or_default()).into_owned(), place]
}

fn delete_datastore(name: &str, client: &Client) -> Result<(), CliError> {
    let version = client.asset(AssetKind::DATASTORE, name, LATEST)?.version;
    client.delete_asset(AssetKind::DATASTORE, name, &version)?;
    note(format_args!("datastore {name} is deleted; its files and secrets stay"));
    if let Err(error) = warn_of_uses(name, &in_one_workspace(client)) {
        note(format_args!("warning: the uses of datastore {name} could not be listed: {error}"));
    }
    Ok(())
}

/// Warns of the schedules and open runs that name `datastore`. Steps, trials and scheduled runs look a datastore up
/// only when they are submitted.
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
    let open = RunSelection { states, ..RunSelection::default() };
    let mut cursor = None;
    loop {
        let page = client.runs(&open, PAGE, cursor)?;
        // Check only pipelines and sweeps, which are the runs without a pool.
        for run in page.items.iter().filter(|run| run.pool.is_empty()) {
            warn(
                "run",
                &run.name,
                client.run(&run.name, None)?.datastores.iter().any(|used| used == datastore),
            );
        }
        cursor = page.next_cursor;
        if cursor.is_none() {
            return Ok(());
        }
    }
}
