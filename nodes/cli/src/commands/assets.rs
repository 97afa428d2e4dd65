//! `tidegate KIND apply|list|show|delete`, for every kind of asset.

mod batch;
pub(super) mod data;
pub(crate) mod endpoint;
mod environment;
mod file;
pub(super) mod model;
mod schedule;
mod subcommands;
mod webhook;

pub(super) use file::AssetFile;
pub(crate) use subcommands::AssetSubcommand;

use crate::error::CliError;
use crate::file_argument::FileArgument;
use crate::output::{OutputFormat, note};
use crate::table::table;
use clap::Args;
use serde_json::{Value, json};
use tidegate_api::{AssetView, PutEffect};
use tidegate_client::Client;
use tidegate_scheduler::asset::{AssetKind, LATEST};

#[derive(Debug, Args)]
#[command(disable_version_flag = true)]
pub(crate) struct AssetApplyArgs {
    #[command(flatten)]
    file: FileArgument,
    #[arg(short, long)]
    name: Option<String>,
    #[arg(long)]
    version: Option<String>,
}

impl AssetApplyArgs {
    fn run(self, kind: AssetKind, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let path = self.file.path();
        let mut file = AssetFile::read(kind, &path)?;
        let Some(name) = self.name.or(file.name.take()) else {
            let file = path.display();
            return Err(CliError::Usage(format!("{file} has no `name`; give one with `--name NAME`")));
        };
        file.put.version = self.version.or(file.put.version);
        if kind == AssetKind::DATASTORE {
            file.protect_credentials(&name);
        }
        let is_unchanged = kind == AssetKind::COMPONENT
            && client.dry_run_asset(kind, &name, &file.put)?.effect == PutEffect::Unchanged;
        let applied = file.send(&name, client)?;
        let AssetView { name, version, .. } = &applied;
        format.print(&applied, |_| {
            if kind == AssetKind::DATASTORE { name.clone() } else { format!("{name}:{version}") }
        })?;
        data::note_use(kind, &applied);
        if is_unchanged {
            note(format_args!("{kind} {name}:{version} is unchanged"));
        } else if kind == AssetKind::ENVIRONMENT {
            note(format_args!("jobs name it as `environment: azureml:{name}:{version}`"));
        } else if kind == AssetKind::COMPONENT {
            note(format_args!("steps name it as `component: azureml:{name}:{version}`"));
        } else if kind == AssetKind::WEBHOOK {
            note(format_args!("`tidegate webhook test {name}{}` tries it", client.workspace_option()));
        }
        Ok(())
    }
}

/// An asset and perhaps its version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedVersion {
    name: String,
    version: Option<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("give NAME or NAME:VERSION")]
pub(crate) struct EmptyPart;

impl std::str::FromStr for NamedVersion {
    type Err = EmptyPart;

    fn from_str(text: &str) -> Result<NamedVersion, EmptyPart> {
        let bare = text.strip_prefix("azureml:").unwrap_or(text);
        let (name, version) = bare
            .split_once(':')
            .or(bare.rsplit_once('@'))
            .map_or((bare, None), |(name, version)| (name, Some(version)));
        if name.is_empty() || version == Some("") {
            return Err(EmptyPart);
        }
        Ok(NamedVersion { name: name.to_owned(), version: version.map(str::to_owned) })
    }
}

#[derive(Debug, Args)]
pub(crate) struct AssetShowArgs {
    #[arg(value_name = "NAME[:VERSION]")]
    asset: NamedVersion,
}

impl AssetShowArgs {
    fn run(&self, kind: AssetKind, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut found =
            client.asset(kind, &self.asset.name, self.asset.version.as_deref().unwrap_or(LATEST))?;
        if format != OutputFormat::Table {
            return format.print(&found, |_| String::new());
        }
        if kind == AssetKind::MODEL {
            if let Some(why) = model::lacks_files(&found) {
                note(why);
            }
            model::add_results(client, &mut found)?;
        }
        // As in a file for `apply`.
        let mut file = json!({"name": found.name, "version": found.version});
        if kind == AssetKind::DATASTORE {
            file = json!({"name": found.name});
        }
        if let (Some(file), Some(Value::Object(definition))) = (file.as_object_mut(), found.definition) {
            file.extend(definition);
            let labels = [
                (
                    "added",
                    json!(
                        found.added_at.filter(|_| [AssetKind::MODEL, AssetKind::COMPONENT].contains(&kind))
                    ),
                ),
                ("author", json!(found.author)),
                ("owner", json!(found.owner)),
                ("aliases", json!(found.aliases)),
                ("stage", json!(found.stage)),
                ("tags", json!(found.tags)),
                ("description", json!(found.description)),
            ];
            let is_set = |(_, value): &(_, Value)| ![Value::Null, json!([]), json!({})].contains(value);
            file.extend(labels.into_iter().filter(is_set).map(|(key, value)| (key.to_owned(), value)));
        }
        OutputFormat::Yaml.print(&file, |_| String::new())?;
        if kind == AssetKind::DATA { data::note_runs(&found.name, &found.version, client) } else { Ok(()) }
    }
}

#[derive(Debug, Args)]
pub(crate) struct AssetDeleteArgs {
    /// Names with their versions
    #[arg(required = true, value_name = "NAME:VERSION")]
    assets: Vec<NamedVersion>,
}

impl AssetDeleteArgs {
    fn run(&self, kind: AssetKind, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if kind == AssetKind::DATASTORE {
            let names: Vec<String> = self.assets.iter().map(|named| named.name.clone()).collect();
            return format.delete_each(&names, Some(client), |name| data::delete_datastore(name, client));
        }
        let lacks_version = |named: &&NamedVersion| named.version.is_none() && kind != AssetKind::WEBHOOK;
        if let Some(NamedVersion { name, .. }) = self.assets.iter().find(lacks_version) {
            return Err(CliError::Usage(format!(
                "say which version of {name} to delete, such as {name}:1; `tidegate {kind} list` shows them"
            )));
        }
        format.delete_each_resolved(&self.assets, Some(client), |NamedVersion { name, version }| {
            let Some(version) = version else {
                webhook::delete(name, client)?;
                return Ok(name.clone());
            };
            let version =
                if kind == AssetKind::MODEL { &model::to_delete(client, name, version)? } else { version };
            client.delete_asset(kind, name, version)?;
            note(format_args!("{kind} {name}:{version} is deleted"));
            if kind == AssetKind::MODEL {
                let model = Some(format!("{name}:{version}"));
                // The version is gone, even if no warning can be given.
                let endpoints = client.endpoints().map(|page| page.items).unwrap_or_default();
                for endpoint in
                    endpoints.iter().filter(|it| it.deployments.iter().any(|it| it.model == model))
                {
                    note(format_args!("warning: endpoint {} still has a deployment of it", endpoint.name));
                }
            }
            Ok(format!("{name}:{version}"))
        })
    }
}

/// The column `LATEST`, which each list of versions has.
fn latest_cell(asset: &AssetView) -> String {
    if asset.latest { "yes".to_owned() } else { String::new() }
}

fn list(
    kind: AssetKind,
    name: Option<String>,
    format: OutputFormat,
    client: &Client,
) -> Result<(), CliError> {
    let mut page = client.assets(kind)?;
    if let Some(name) = name {
        // Its error says that there is no such name.
        client.asset(kind, &name, LATEST)?;
        page.items.retain(|asset| asset.name == name);
    }
    format.print(&page, |page| {
        if kind == AssetKind::MODEL {
            return model::list(&page.items);
        }
        if [AssetKind::DATA, AssetKind::DATASTORE].contains(&kind) {
            return data::list(kind, &page.items);
        }
        let row = |asset: &AssetView| {
            [
                asset.name.clone(),
                asset.version.clone(),
                latest_cell(asset),
                asset.added_at.as_ref().map(|added| added.0.clone()).unwrap_or_default(),
            ]
        };
        if kind == AssetKind::COMPONENT {
            let signed = page.items.iter().map(|asset| {
                let [name, version, latest, added] = row(asset);
                [name, version, latest, added, asset.author.clone().unwrap_or_default()]
            });
            return table(["NAME", "VERSION", "LATEST", "ADDED", "AUTHOR"], signed);
        }
        table(["NAME", "VERSION", "LATEST", "ADDED"], page.items.iter().map(row))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_asset_is_named_with_or_without_its_version() {
        let named = |text: &str| text.parse::<NamedVersion>().map(|named| (named.name, named.version));
        assert_eq!(named("torch"), Ok(("torch".to_owned(), None)));
        for text in ["torch:2", "azureml:torch:2", "torch@2"] {
            assert_eq!(named(text), Ok(("torch".to_owned(), Some("2".to_owned()))));
        }
        assert!(named(":2").is_err() && named("torch:").is_err());
    }
}
