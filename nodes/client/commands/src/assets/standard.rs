//! The subcommands that a kind has unless it replaces them: `apply`, `list`, `show` and `delete`.

use super::subcommands::{AssetAction, ParsedAction};
use super::{AssetFile, commands_of};
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use serde_json::{Map, Value, json};
use tidegate_api::AssetView;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::file_argument::FileArgument;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_types::asset::{AssetKind, LATEST};

/// An asset's name with an optional version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedVersion {
    pub(super) name: String,
    pub(super) version: Option<String>,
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
#[command(disable_version_flag = true)]
struct AssetApplyArgs {
    #[command(flatten)]
    file: FileArgument,
    #[arg(short, long)]
    name: Option<String>,
    #[arg(long)]
    version: Option<String>,
}

#[derive(Debug, Args)]
struct AssetShowArgs {
    #[arg(value_name = "NAME[:VERSION]")]
    asset: NamedVersion,
}

#[derive(Debug, Args)]
struct AssetDeleteArgs {
    /// Names with their versions
    #[arg(required = true, value_name = "NAME:VERSION")]
    assets: Vec<NamedVersion>,
}

pub(super) fn command(kind: AssetKind) -> Command {
    command_with(kind, subcommands(kind))
}

pub(super) fn command_with(kind: AssetKind, subcommands: impl IntoIterator<Item = Command>) -> Command {
    Command::new(kind.name)
        .about(format!("Manage versioned {} for jobs", kind.plural))
        .subcommands(subcommands)
}

/// Returns the clap definitions of `apply`, `list`, `show` and `delete` for `kind`. A page of the help replaces the
/// example of each.
pub(super) fn subcommands(kind: AssetKind) -> [Command; 4] {
    let one = kind.with_article();
    let all = kind.plural;
    let apply = AssetApplyArgs::augment_args(Command::new("apply"))
        .about(format!("Register {one} from a file"))
        .mut_arg("name", |arg| arg.help(format!("Name of the {kind}; overrides the name in the file")))
        .mut_arg("version", |arg| {
            arg.help(format!("Version of the {kind}; overrides the version in the file"))
        });
    let list = Command::new("list").about(format!("List {all} with their versions"));
    let show = AssetShowArgs::augment_args(Command::new("show"))
        .about(format!("Show the definition of {one}"))
        .mut_arg("asset", |arg| arg.help(format!("Name of the {kind}, and its version if not the latest")));
    let delete = AssetDeleteArgs::augment_args(Command::new("delete"))
        .about(format!("Delete versions of {all}; existing runs are not affected"));
    let example = |args: &str| format!("Examples:\n  tidegate {kind} {args}");
    [
        apply.after_help(example("apply example.yml")),
        list.after_help(example("list")),
        show.after_help(example("show example:1")),
        delete.after_help(example("delete example:1")),
    ]
}

#[derive(Debug)]
enum StandardAction {
    Apply(AssetKind, AssetApplyArgs),
    List { kind: AssetKind, name: Option<String> },
    Show(AssetKind, AssetShowArgs),
    Delete(AssetKind, AssetDeleteArgs),
}

pub(super) fn parse(kind: AssetKind, matches: &ArgMatches) -> ParsedAction {
    let action = match matches.subcommand() {
        Some(("apply", args)) => StandardAction::Apply(kind, AssetApplyArgs::from_arg_matches(args)?),
        // Only some asset kinds define the `name` argument.
        Some(("list", args)) => {
            StandardAction::List { kind, name: args.try_get_one("name").ok().flatten().cloned() }
        }
        Some(("show", args)) => StandardAction::Show(kind, AssetShowArgs::from_arg_matches(args)?),
        Some(("delete", args)) => StandardAction::Delete(kind, AssetDeleteArgs::from_arg_matches(args)?),
        _ => return Err(clap::Error::new(ErrorKind::InvalidSubcommand)),
    };
    Ok(Box::new(action))
}

impl AssetAction for StandardAction {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        match *self {
            StandardAction::Apply(kind, args) => {
                let (name, mut file) = AssetFile::read_named(kind, &args.file.path(), args.name)?;
                file.put.version = args.version.or(file.put.version);
                commands_of(kind).apply(&name, &file, format, client)
            }
            StandardAction::List { kind, name } => {
                let mut page = client.assets(kind)?;
                if let Some(name) = name {
                    // Fetch the asset only to get the server's error for an unknown name.
                    client.asset(kind, &name, LATEST)?;
                    page.items.retain(|asset| asset.name == name);
                }
                format.print(&page, |page| commands_of(kind).table(&page.items))
            }
            StandardAction::Show(kind, AssetShowArgs { asset }) => {
                let mut found =
                    client.asset(kind, &asset.name, asset.version.as_deref().unwrap_or(LATEST))?;
                commands_of(kind).add_details(&mut found, client)?;
                match format {
                    OutputFormat::Table => commands_of(kind).show(found, client),
                    _ => format.print(&found, |_| String::new()),
                }
            }
            StandardAction::Delete(kind, args) => commands_of(kind).delete(&args.assets, format, client),
        }
    }
}

pub(super) fn send_and_print(
    name: &str,
    file: &AssetFile,
    format: OutputFormat,
    client: &Client,
) -> Result<AssetView, CliError> {
    let applied = file.send(name, client)?;
    format.print(&applied, |AssetView { name, version, .. }| {
        if commands_of(file.kind).shows_versions() { format!("{name}:{version}") } else { name.clone() }
    })?;
    Ok(applied)
}

/// Returns the columns that every list of versions has: `NAME`, `VERSION`, `LATEST` and `ADDED`.
pub(super) fn row(asset: &AssetView) -> [String; 4] {
    let latest = if asset.latest { "yes" } else { "" };
    let added = asset.added_at.as_ref().map(|added| added.0.clone()).unwrap_or_default();
    [asset.name.clone(), asset.version.clone(), latest.to_owned(), added]
}

/// Prints a version in the form of a file for `apply`.
pub(super) fn print_as_file(kind: AssetKind, asset: &AssetView) -> Result<(), CliError> {
    let commands = commands_of(kind);
    let mut file = Map::new();
    file.insert("name".to_owned(), json!(asset.name));
    if commands.shows_versions() {
        file.insert("version".to_owned(), json!(asset.version));
    }
    if let Some(Value::Object(definition)) = &asset.definition {
        file.extend(definition.clone());
        let added = if commands.shows_time_added() { json!(asset.added_at) } else { Value::Null };
        let labels = [
            ("added", added),
            ("author", json!(asset.author)),
            ("owner", json!(asset.owner)),
            ("aliases", json!(asset.aliases)),
            ("stage", json!(asset.stage)),
            ("tags", json!(asset.tags)),
            ("description", json!(asset.description)),
        ];
        let unset = [Value::Null, json!([]), json!({})];
        for (key, value) in labels {
            if !unset.contains(&value) {
                file.insert(key.to_owned(), value);
            }
        }
    }
    OutputFormat::Yaml.print(&Value::Object(file), |_| String::new())
}

/// Returns the name and the version of each of `assets`. Fails if one of them has no version, so that nothing is
/// deleted.
pub(super) fn require_versions(
    kind: AssetKind,
    assets: &[NamedVersion],
) -> Result<Vec<(&str, &str)>, CliError> {
    let mut versions = Vec::new();
    for NamedVersion { name, version } in assets {
        let Some(version) = version else {
            return Err(CliError::Usage(format!(
                "say which version of {name} to delete, such as {name}:1; `tidegate {kind} list` shows them"
            )));
        };
        versions.push((name.as_str(), version.as_str()));
    }
    Ok(versions)
}

/// Deletes one version of an asset, and returns it as `NAME:VERSION`.
pub(super) fn delete_version(
    kind: AssetKind,
    name: &str,
    version: &str,
    client: &Client,
) -> Result<String, CliError> {
    client.delete_asset(kind, name, version)?;
    note(format_args!("{kind} {name}:{version} is deleted"));
    Ok(format!("{name}:{version}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asset_reference_parses_with_or_without_a_version() {
        let named = |text: &str| text.parse::<NamedVersion>().map(|named| (named.name, named.version));
        assert_eq!(named("torch"), Ok(("torch".to_owned(), None)));
        for text in ["torch:2", "azureml:torch:2", "torch@2"] {
            assert_eq!(named(text), Ok(("torch".to_owned(), Some("2".to_owned()))));
        }
        assert!(named(":2").is_err() && named("torch:").is_err());
    }
}
