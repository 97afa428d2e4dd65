//! `tidegate notify` shows and changes how a person is told about their runs.

use anyhow::Context;
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use tidegate_api::{NotificationsPut, NotificationsView, PersonalWebhook, WebhookFormat, WeeklyReportScope};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::prompt;
use tidegate_console::table::{pairs, table};

#[derive(Debug, Subcommand)]
pub(crate) enum NotifyCommand {
    /// Set your addresses, and choose what is sent to them
    #[command(override_usage = "tidegate notify set <OPTIONS>")]
    Set(NotifySetArgs),
    /// Show your settings, and whether messages are delivered
    Show,
    /// List the events that you can choose
    Events,
    /// Send a test message to your addresses
    Test,
    /// Remove your settings, and the messages that wait
    Clear,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum PersonalWebhookChoice {
    Slack,
    Teams,
    Json,
    None,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum WeeklyReportChoice {
    Off,
    Own,
    All,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct NotifySetArgs {
    /// Your email address, or `none`
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Post to a URL that is read from standard input
    #[arg(long, value_name = "FORMAT")]
    webhook: Option<PersonalWebhookChoice>,
    /// File with the key that signs the webhook's messages
    #[arg(long, value_name = "FILE", requires = "webhook")]
    signing_key: Option<PathBuf>,
    /// Events to send, such as `failed`, `default,saved` or `none`
    #[arg(long, value_name = "EVENTS", value_delimiter = ',')]
    events: Option<Vec<String>>,
    /// Whose waste to report each week
    #[arg(long, value_name = "RUNS")]
    weekly_report: Option<WeeklyReportChoice>,
}

impl NotifyCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            NotifyCommand::Set(set) => show(format, &client.set_notifications(&set.build_change()?)?),
            NotifyCommand::Show => show(format, &client.get_notifications()?),
            NotifyCommand::Events => {
                let view = client.get_notifications()?;
                format.print(&view.known_events, |events| {
                    let mark =
                        |name: &String| if view.events.contains(name) { "yes" } else { "-" }.to_owned();
                    table(
                        ["EVENT", "CHOSEN", "SENT WHEN"],
                        events
                            .iter()
                            .map(|event| [event.name.clone(), mark(&event.name), event.description.clone()]),
                    )
                })
            }
            NotifyCommand::Test => {
                let view = client.test_notifications()?;
                format.print(&view, format_channels)?;
                if view.channels.iter().any(|channel| channel.waiting > 0) {
                    note("not all messages are delivered yet; those that wait will be retried");
                    return Err(CliError::Reported(1));
                }
                Ok(())
            }
            NotifyCommand::Clear => {
                client.clear_notifications()?;
                note("your notification settings are removed");
                format.print(&client.get_notifications()?, |_| String::new())
            }
        }
    }
}

impl NotifySetArgs {
    fn build_change(self) -> Result<NotificationsPut, CliError> {
        Ok(NotificationsPut {
            webhook: self.webhook.map(|choice| self.read_webhook(choice)).transpose()?,
            email: self.email.map(|email| if email == "none" { String::new() } else { email }),
            events: self.events,
            weekly_report: self.weekly_report.map(|choice| match choice {
                WeeklyReportChoice::Off => WeeklyReportScope::Off,
                WeeklyReportChoice::Own => WeeklyReportScope::Own,
                WeeklyReportChoice::All => WeeklyReportScope::All,
            }),
        })
    }

    fn read_webhook(&self, choice: PersonalWebhookChoice) -> Result<PersonalWebhook, CliError> {
        let format = match choice {
            PersonalWebhookChoice::Slack => WebhookFormat::Slack,
            PersonalWebhookChoice::Teams => WebhookFormat::Teams,
            PersonalWebhookChoice::Json => WebhookFormat::Json,
            PersonalWebhookChoice::None => return Ok(PersonalWebhook::default()),
        };
        let key = self.signing_key.as_ref().map(|path| {
            std::fs::File::open(path)
                .and_then(prompt::read_secret)
                .with_context(|| path.display().to_string())
        });
        let signing_key = key.transpose()?;
        let url = prompt::prompt_secret("URL of the webhook")?.trim().to_owned();
        if url.is_empty() {
            return Err(CliError::Usage("give the webhook's URL on standard input".to_owned()));
        }
        Ok(PersonalWebhook { url, format, signing_key })
    }
}

fn show(format: OutputFormat, view: &NotificationsView) -> Result<(), CliError> {
    let or_none = |text: Option<String>| {
        Some(text.filter(|text| !text.is_empty()).unwrap_or_else(|| "none".to_owned()))
    };
    let settings = pairs([
        ("email", or_none(view.email.clone())),
        ("webhook", or_none(view.webhook_format.map(|format| format!("{format:?}").to_lowercase()))),
        ("events", or_none(Some(view.events.join(", ").replace("run.", "")))),
        ("weekly report", Some(format!("{:?}", view.weekly_report).to_lowercase())),
        ("rate limit", (view.suppressed > 0).then(|| format!("{} discarded", view.suppressed))),
    ]);
    format.print(view, |view| format!("{}\n\n{}", settings.trim_end(), format_channels(view)))?;
    if view.allowed_domains.is_empty() && !view.allows_webhooks {
        note("nothing is sent until an operator sets up `notifications` in the server's configuration file");
    } else if view.email.is_none() && view.webhook_format.is_none() {
        note("you have no address yet; give one with `tidegate notify set`");
    }
    Ok(())
}

fn format_channels(view: &NotificationsView) -> String {
    let mut lines = Vec::new();
    for status in &view.channels {
        lines.push(format!(
            "{}: {} delivered, {} waiting, {} dropped",
            status.channel, status.delivered, status.waiting, status.dropped
        ));
        let failure = status.last_failure.iter().filter(|_| status.failures > 0 || status.dropped > 0);
        lines.extend(failure.map(|failure| format!("  last failure: {failure}")));
    }
    lines.join("\n")
}
