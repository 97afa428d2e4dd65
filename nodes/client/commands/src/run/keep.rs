//! `tidegate run keep` changes how long an ended run is kept.

use clap::Args;
use tidegate_api::{KeepAnswer, KeepRequest};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};

#[derive(Debug, Args)]
pub(crate) struct RunKeepArgs {
    /// Name of the run
    pub(super) name: String,
    /// Date such as 2027-03-31, or time such as 2027-03-31T18:00:00Z [default: forever]
    #[arg(long, value_name = "DATE")]
    until: Option<String>,
    /// Return the run to the normal retention period
    #[arg(long, conflicts_with = "until")]
    no_longer: bool,
}

impl RunKeepArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let wanted = KeepRequest { until: self.until.clone(), no_longer: self.no_longer };
        let response = client.keep_run(&self.name, &wanted)?;
        note(confirmation(&self.name, &response));
        format.print(&response, |_| String::new())
    }
}

fn confirmation(name: &str, response: &KeepAnswer) -> String {
    match &response.keep_until {
        None => format!("run {name} is kept as long as other runs"),
        Some(until) if until.is_for_ever() => {
            format!("run {name} is kept forever, with its logs and outputs")
        }
        Some(until) => format!("run {name} is kept at least until {}, with its logs and outputs", until.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::Timestamp;

    #[test]
    fn keep_confirmation_shows_the_retention_date() {
        let confirmation = |until: Option<&str>| {
            confirmation("a", &KeepAnswer { keep_until: until.map(|until| Timestamp(until.to_owned())) })
        };
        assert_eq!(confirmation(None), "run a is kept as long as other runs");
        assert!(confirmation(Some("9999-12-31T23:59:59.999Z")).contains("forever"));
        assert!(confirmation(Some("2030-01-01T00:00:00.000Z")).contains("until 2030-01-01T00:00:00.000Z"));
    }
}
