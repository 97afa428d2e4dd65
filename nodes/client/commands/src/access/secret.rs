//! `tidegate secret` stores, lists and deletes secrets.

use anyhow::Context;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use tidegate_api::{SecretPut, SecretView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::prompt;
use tidegate_console::table::table;
use tidegate_spec::DatastoreSpec;
use tidegate_types::asset::AssetKind;

/// The length in bytes below which a secret causes a warning: so short a value occurs in most logs by chance, and is
/// masked there.
const SHORT_BYTES: usize = 4;

#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Store a secret, or replace its value
    Set(SecretSetArgs),
    /// List the shared secrets and your personal ones, without their values
    List,
    /// Delete secrets; runs that still need one will fail
    Delete(SecretDeleteArgs),
}

impl SecretCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            SecretCommand::Set(set) => set.run(format, client),
            SecretCommand::List => list(format, client),
            SecretCommand::Delete(delete) => delete.run(format, client),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct SecretSetArgs {
    /// Name of the secret
    name: String,
    /// File that contains the value [default: standard input]
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    #[command(flatten)]
    scope: SecretScopeArgs,
}

#[derive(Debug, Args)]
struct SecretScopeArgs {
    /// The secret that all contributors of the workspace can use, and so read
    #[arg(long, conflicts_with = "personal")]
    shared: bool,
    /// The secret that only your own runs get; this is the default, unless you only have a shared one of this name
    #[arg(long)]
    personal: bool,
}

impl SecretScopeArgs {
    fn is_shared(&self) -> Option<bool> {
        (self.shared || self.personal).then_some(self.shared)
    }
}

impl SecretSetArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let value = self.read_value()?;
        if value.is_empty() {
            return Err(CliError::Usage("the value is empty; nothing was stored".to_owned()));
        }
        if value.trim().len() < SHORT_BYTES {
            note(
                "warning: this value is so short that masking it will also hide ordinary text in the logs of runs that use it",
            );
        }
        client.set_secret(&self.name, &SecretPut { value, shared: self.scope.is_shared() })?;
        self.note_who_gets_it(client)?;
        format.print(&serde_json::json!({"name": self.name}), |_| String::new())
    }

    fn note_who_gets_it(&self, client: &Client) -> Result<(), CliError> {
        let name = &self.name;
        let secrets = client.secrets()?.items;
        let exists =
            |shared: bool| secrets.iter().any(|secret| secret.name == *name && secret.shared == shared);
        let is_shared = self.scope.shared || !exists(false);
        let users = if is_shared { "all runs of the workspace" } else { "only your runs" };
        note(format_args!("secret {name} is stored; {users} get it as ${{{{secrets.{name}}}}}"));

        if exists(false) && exists(true) {
            note(format_args!(
                "your runs use your personal secret {name}, while other users, datastores and webhooks use the shared one; \
                 `--shared` replaces that"
            ));
        }
        Ok(())
    }

    fn read_value(&self) -> Result<String, CliError> {
        let Some(path) = &self.from_file else {
            return prompt::prompt_secret(&format!("Value of {}", self.name));
        };
        let value = std::fs::File::open(path).and_then(prompt::read_secret);
        Ok(value.with_context(|| path.display().to_string())?)
    }
}

#[derive(Debug, Args)]
pub(crate) struct SecretDeleteArgs {
    /// Names of the secrets
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    scope: SecretScopeArgs,
}

impl SecretDeleteArgs {
    fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut deleted: Vec<String> = Vec::new();
        let result = format.delete_each(&self.names, Some(client), |name| {
            client.delete_secret(name, self.scope.is_shared())?;
            note(format_args!("secret {name} is deleted; queued runs that need it will fail"));
            deleted.push(name.to_owned());
            Ok(())
        });
        if deleted.is_empty() {
            return result;
        }
        // The secrets are deleted, so a failure to look for their users must not fail the command.
        for secret in client.secrets().into_iter().flat_map(|page| page.items) {
            if secret.shared && deleted.contains(&secret.name) {
                note(format_args!("your runs now get the shared secret {}", secret.name));
                deleted.retain(|name| *name != secret.name);
            }
        }
        for datastore in client.assets(AssetKind::DATASTORE).into_iter().flat_map(|page| page.items) {
            let spec = datastore.definition.and_then(|keys| DatastoreSpec::from_json(&keys).ok());
            for name in
                spec.iter().flat_map(|spec| spec.store.secrets()).filter(|secret| deleted.contains(secret))
            {
                note(format_args!(
                    "warning: datastore {} cannot be used until `tidegate secret set {name} --shared`",
                    datastore.name
                ));
            }
        }
        result
    }
}

fn list(format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let page = client.secrets()?;
    format.print(&page, |page| {
        let row = |secret: &SecretView| {
            [
                secret.name.clone(),
                secret.set_at.as_ref().map(|set| set.0.clone()).unwrap_or_default(),
                secret.owner.clone().unwrap_or_default(),
                if secret.shared { "shared" } else { "personal" }.to_owned(),
            ]
        };
        table(["NAME", "SET", "OWNER", "SCOPE"], page.items.iter().map(row))
    })
}
