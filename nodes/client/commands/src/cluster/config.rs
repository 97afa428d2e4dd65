//! `tidegate config` shows and changes the configuration that all controllers share.

use clap::Subcommand;
use serde::Deserialize;
use serde_json::Value;
use tidegate_api::{ConfigItem, ConfigPut, ConfigSource, ConfigView};
use tidegate_client::{Client, ClientError};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::prompt::confirm;
use tidegate_console::table::table;

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigSubcommand {
    /// Show each setting, its source, and any configuration files that disagree
    Show {
        /// One key, or a table such as `retention` [default: all]
        key: Option<String>,
    },
    /// Set a key for the whole cluster
    Set {
        /// Key as in the server's file, such as `retention.days`
        key: String,
        /// Value in TOML or JSON syntax
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// Do not ask before a lower retention deletes runs
        #[arg(short, long)]
        yes: bool,
    },
    /// Restore the default of a key, or remove an environment or a VM size
    Unset {
        /// Key as `tidegate config show` lists it
        key: String,
    },
}

impl ConfigSubcommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let change = |key: String, value, confirm| {
            // Strip the quotes that a configuration file puts around a name with dots.
            let key = key.replace('"', "");
            set_after_asking(client, ConfigPut { key: key.clone(), value, confirm })
                .map(|view| (view, Some(key)))
        };
        let is_show = matches!(self, ConfigSubcommand::Show { .. });
        let (mut view, only) = match self {
            ConfigSubcommand::Show { key } => (client.config()?, key),
            ConfigSubcommand::Set { key, value, yes } => change(key, read_value(&value)?, yes)?,
            ConfigSubcommand::Unset { key } => change(key, Value::Null, false)?,
        };
        if let Some(only) = only {
            let is_wanted = |key: &str| {
                key.strip_prefix(&only).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            view.items.retain(|item| is_wanted(&item.key));
            view.differences.retain(|difference| is_wanted(&difference.key));
            if view.items.is_empty() && view.differences.is_empty() && is_show {
                return Err(CliError::Usage(format!(
                    "{only} is not set; `tidegate config show` lists the keys"
                )));
            } else if view.items.is_empty() && !is_show {
                note(format_args!("{only} is removed"));
            }
        }
        format.print(&view, text)
    }
}

/// Makes the `change`. If it would delete runs, says which and asks first.
fn set_after_asking(client: &Client, change: ConfigPut) -> Result<ConfigView, CliError> {
    let deletion = match client.set_config(&change) {
        Err(ClientError::Refused(problem)) if problem.word() == "would-delete" => problem.detail.clone(),
        result => return Ok(result?),
    };
    if confirm(&format!("{deletion}. Go on?"))? != Some(true) {
        return Err(CliError::Usage(format!(
            "{deletion}. Nothing was changed; add --yes to delete them, after `tidegate run keep NAME` for those that you need"
        )));
    }
    Ok(client.set_config(&ConfigPut { confirm: true, ..change })?)
}

/// Parses a setting's value as TOML or JSON, and rejects `null`. Any other text is sent to the server as a string, so
/// that the server can report which values the key accepts.
fn read_value(text: &str) -> Result<Value, CliError> {
    let toml = toml::de::ValueDeserializer::parse(text).and_then(Value::deserialize);
    match toml.or_else(|_| serde_json::from_str(text)).unwrap_or_else(|_| text.into()) {
        Value::Null => Err(CliError::Usage("`tidegate config unset KEY` restores the default".to_owned())),
        value => Ok(value),
    }
}

fn text(view: &ConfigView) -> String {
    let row = |item: &ConfigItem| {
        let source = match (item.source, item.controller) {
            (ConfigSource::Default, _) => "default".to_owned(),
            (ConfigSource::Set, _) => "config set".to_owned(),
            (ConfigSource::File, Some(id)) => format!("file of c{id}"),
            (ConfigSource::File, None) => "own file, until all controllers are upgraded".to_owned(),
        };
        let changed = item.changed_at.as_ref().map(|at| at.0.clone()).unwrap_or_default();
        [item.key.clone(), item.value.to_string(), source, changed]
    };
    let rows = (!view.items.is_empty())
        .then(|| table(["KEY", "VALUE", "FROM", "CHANGED"], view.items.iter().map(row)));
    let lease = view.longer_lease_s.map(|seconds| {
        format!(
            "note: a machine may still have a lease of {seconds} s, so the lower workers.lost_after holds only {seconds} s after \
             the last change"
        )
    });
    let differences = view
        .differences
        .iter()
        .map(|difference| format!("warning: {}\n  {}", difference.text, difference.remedy));
    rows.into_iter().chain(lease).chain(differences).collect::<Vec<_>>().join("\n")
}
