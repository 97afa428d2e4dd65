//! What the command `webhook` has beyond those of other kinds.

use crate::error::CliError;
use crate::output::{OutputFormat, note};
use crate::table::table;
use clap::{Arg, Command};
use tidegate_api::{Page, WebhookStatus};
use tidegate_client::Client;
use tidegate_scheduler::asset::AssetKind;

pub(super) fn explain(command: Command) -> Command {
    let name = || Arg::new("name").value_name("NAME").help("Name of the webhook");
    command
        .about("Send notifications to Slack, Teams or another service")
        .mut_subcommand("delete", |delete| {
            let names =
                |arg: Arg| arg.value_name("NAME[:VERSION]").help("Names; without a version, all versions");
            delete.about("Delete webhooks and their pending messages").mut_arg("assets", names)
        })
        .subcommand(Command::new("test").about("Send a test message now").arg(name().required(true)))
        .subcommand(Command::new("status").about("Show waiting messages and the last failure").arg(name()))
}

pub(super) fn send_test(name: &str, format: OutputFormat, client: &Client) -> Result<(), CliError> {
    let result = client.test_webhook(name)?;
    format.print(&result, |result| match &result.failure {
        Some(failure) => format!("not delivered: {failure}"),
        None => "delivered".to_owned(),
    })?;
    if result.delivered { Ok(()) } else { Err(CliError::Command(1)) }
}

pub(super) fn status(name: Option<String>, format: OutputFormat, client: &Client) -> Result<(), CliError> {
    format.print(&Page::whole(statuses(name, client)?), |page| text(&page.items))
}

/// The status of one webhook or of all. Warns of those that cannot work.
pub(super) fn statuses(name: Option<String>, client: &Client) -> Result<Vec<WebhookStatus>, CliError> {
    let names = match name {
        Some(name) => vec![name],
        None => client
            .assets(AssetKind::WEBHOOK)?
            .items
            .into_iter()
            .filter(|it| it.latest)
            .map(|it| it.name)
            .collect(),
    };
    let all: Vec<_> = names.iter().map(|name| client.webhook_status(name)).collect::<Result<_, _>>()?;
    for (name, why) in all.iter().filter_map(|it| Some((&it.name, it.unusable.as_ref()?))) {
        note(format_args!("warning: webhook {name} cannot work yet: {why}"));
    }
    Ok(all)
}

fn text(all: &[WebhookStatus]) -> String {
    let row = |it: &WebhookStatus| {
        let state = if it.failures > 0 { "failing" } else { "ok" };
        let success = it.last_success_at.as_ref().map(|at| at.0.clone()).unwrap_or_default();
        let [waiting, delivered, dropped] =
            [it.waiting, it.delivered, it.dropped].map(|count| count.to_string());
        [it.name.clone(), state.to_owned(), waiting, delivered, dropped, success]
    };
    let failure = |it: &WebhookStatus| {
        Some(format!(
            "\n{} failed last at {}: {}",
            it.name,
            it.last_failure_at.as_ref()?.0,
            it.last_failure.as_ref()?
        ))
    };
    let head = ["NAME", "STATE", "WAITING", "DELIVERED", "DROPPED", "LAST SUCCESS"];
    table(head, all.iter().map(row)) + &all.iter().filter_map(failure).collect::<String>()
}

/// The latest version goes last, so that no earlier one is used meanwhile.
pub(super) fn delete(name: &str, client: &Client) -> Result<(), CliError> {
    // It says so if there is no such webhook.
    client.webhook_status(name)?;
    for it in client.assets(AssetKind::WEBHOOK)?.items.iter().filter(|it| it.name == name) {
        client.delete_asset(AssetKind::WEBHOOK, name, &it.version)?;
    }
    note(format_args!("webhook {name} is deleted"));
    Ok(())
}
