//! `tidegate webhook`, which also sends test messages and shows how deliveries go.

use super::file::AssetFile;
use super::kind::KindCommands;
use super::standard::{self, NamedVersion};
use super::subcommands::{AssetAction, ParsedAction, parse_as};
use clap::{Arg, ArgMatches, Command, Subcommand};
use tidegate_api::{Page, WebhookStatus};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::table;
use tidegate_types::asset::{AssetKind, KindType, WebhookKind};

#[derive(Debug, Subcommand)]
enum WebhookSubcommand {
    /// Send a test message now
    Test {
        /// Name of the webhook
        name: String,
    },
    /// Show pending messages and the last failure
    Status {
        /// Name of the webhook
        name: Option<String>,
    },
}

impl KindCommands for WebhookKind {
    fn command(&self) -> Command {
        let names =
            |arg: Arg| arg.value_name("NAME[:VERSION]").help("Names; without a version, all versions");
        let command = standard::command(self.kind()).mut_subcommand("delete", |delete| {
            delete.about("Delete webhooks and their pending messages").mut_arg("assets", names)
        });
        WebhookSubcommand::augment_subcommands(command)
            .about("Send notifications to Slack, Teams or another service")
    }

    fn shares_secrets(&self) -> bool {
        true
    }

    fn parse_own(&self, matches: &ArgMatches) -> Option<ParsedAction> {
        parse_as::<WebhookSubcommand>(matches)
    }

    fn apply(
        &self,
        name: &str,
        file: &AssetFile,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        let applied = standard::send_and_print(name, file, format, client)?;
        note(format_args!("`tidegate webhook test {}{}` tries it", applied.name, client.workspace_option()));
        // Fetch the statuses only for the warnings that this prints.
        fetch_statuses(None, client)?;
        Ok(())
    }

    fn delete(&self, assets: &[NamedVersion], format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.delete_each_resolved(assets, Some(client), |NamedVersion { name, version }| match version {
            Some(version) => standard::delete_version(self.kind(), name, version, client),
            None => {
                delete_all_versions(name, client)?;
                Ok(name.clone())
            }
        })
    }
}

impl AssetAction for WebhookSubcommand {
    fn run(self: Box<Self>, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let client = &global.client()?;
        match *self {
            WebhookSubcommand::Test { name } => send_test(&name, format, client),
            WebhookSubcommand::Status { name } => {
                format.print(&Page::whole(fetch_statuses(name, client)?), |page| text(&page.items))
            }
        }
    }
}

fn send_test(name: &str, format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let result = client.test_webhook(name)?;
    format.print(&result, |result| match &result.failure {
        Some(failure) => format!("not delivered: {failure}"),
        None => "delivered".to_owned(),
    })?;
    if result.delivered { Ok(()) } else { Err(CliError::Command(1)) }
}

/// Fetches the status of the webhook `name`, or of all webhooks. Warns of those that cannot work.
fn fetch_statuses(name: Option<String>, client: &Client) -> Result<Vec<WebhookStatus>, CliError> {
    let names = match name {
        Some(name) => vec![name],
        None => client
            .assets(AssetKind::WEBHOOK)?
            .items
            .into_iter()
            .filter(|webhook| webhook.latest)
            .map(|webhook| webhook.name)
            .collect(),
    };
    let all: Vec<_> = names.iter().map(|name| client.webhook_status(name)).collect::<Result<_, _>>()?;
    for (name, why) in all.iter().filter_map(|webhook| Some((&webhook.name, webhook.unusable.as_ref()?))) {
        note(format_args!("warning: webhook {name} cannot work yet: {why}"));
    }
    Ok(all)
}

fn text(all: &[WebhookStatus]) -> String {
    let row = |webhook: &WebhookStatus| {
        let state = if webhook.failures > 0 { "failing" } else { "ok" };
        let success = webhook.last_success_at.as_ref().map(|at| at.0.clone()).unwrap_or_default();
        let [waiting, delivered, dropped] =
            [webhook.waiting, webhook.delivered, webhook.dropped].map(|count| count.to_string());
        [webhook.name.clone(), state.to_owned(), waiting, delivered, dropped, success]
    };
    let failure = |webhook: &WebhookStatus| {
        Some(format!(
            "\n{} failed last at {}: {}",
            webhook.name,
            webhook.last_failure_at.as_ref()?.0,
            webhook.last_failure.as_ref()?
        ))
    };
    let head = ["NAME", "STATE", "WAITING", "DELIVERED", "DROPPED", "LAST SUCCESS"];
    table(head, all.iter().map(row)) + &all.iter().filter_map(failure).collect::<String>()
}

/// Deletes all versions of the webhook `name`. The latest version goes last, so that no earlier one is used meanwhile.
fn delete_all_versions(name: &str, client: &Client) -> Result<(), CliError> {
    // Fail early if the webhook does not exist.
    client.webhook_status(name)?;
    for webhook in client.assets(AssetKind::WEBHOOK)?.items.iter().filter(|webhook| webhook.name == name) {
        client.delete_asset(AssetKind::WEBHOOK, name, &webhook.version)?;
    }
    note(format_args!("webhook {name} is deleted"));
    Ok(())
}
