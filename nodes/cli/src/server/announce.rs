//! Reports that a server has started.

use serde::Serialize;
use std::path::Path;
use tidegate_console::error::CliError;
use tidegate_console::output::{self, OutputFormat, note};
use tidegate_console::table::count;
use tidegate_scheduler::forecast::Blocker;
use tidegate_scheduler::time::Millis;
use tidegate_transport::tls::Fingerprint;

/// The machine-readable output that is printed when a server has started.
#[derive(Serialize)]
struct ServerAnnouncement<'a> {
    /// The first URL in `servers`.
    server: &'a str,
    servers: &'a [String],
    data: &'a Path,
    pid: u32,
}

/// Reports the URLs of a server or cluster, its data folder, its pool and how long ended runs are kept.
pub(crate) fn announce_up(
    format: OutputFormat,
    servers: &[String],
    data: &Path,
    pool: &str,
    retention: RetentionPeriods,
    is_standby: bool,
) -> Result<(), CliError> {
    let next = if is_standby {
        format!("no run starts in standby: {}", Blocker::Standby)
    } else {
        "in the directory of your program: tidegate submit --stream -- COMMAND".to_owned()
    };
    let pool = pool.replace('\n', "\n        ");
    note(format_args!(
        "tidegate {} is up at {}\n  data  {}\n  pool  {pool}\n  kept  {}\n  web   the portal is at {}/; `tidegate ui` opens it signed in\n  next  {next}\n\
         Press Ctrl-C to stop: no more runs start, and the server waits for active ones.",
        tidegate_front::VERSION,
        servers.join(", "),
        data.display(),
        describe_retention(retention),
        servers.first().map_or("", String::as_str)
    ));
    match format {
        OutputFormat::Table => Ok(()),
        OutputFormat::Json | OutputFormat::Yaml => {
            let server = servers.first().map_or("", String::as_str);
            let up = ServerAnnouncement { server, servers, data, pid: std::process::id() };
            // Print the JSON on one line, so that a program can wait for that line.
            match format {
                OutputFormat::Json => output::print_line(&serde_json::json!(up).to_string()),
                OutputFormat::Table | OutputFormat::Yaml => format.print(&up, |_| String::new()),
            }
        }
    }
}

/// Prints the login command for other machines that can reach the server.
pub(crate) fn login(url: &str, fingerprint: Fingerprint, token: &Path) {
    note(format_args!(
        "on other machines: tidegate login {url} --fingerprint {fingerprint}\nThe token for it is in {}",
        token.display()
    ));
}

/// The retention period of ended runs, and that of their outputs if it is shorter.
#[derive(Clone, Copy)]
pub(crate) struct RetentionPeriods {
    pub(crate) runs: Millis,
    pub(crate) outputs: Option<Millis>,
}

fn describe_retention(RetentionPeriods { runs, outputs }: RetentionPeriods) -> String {
    let days = |span: Millis| count(usize::try_from(span.0 / 86_400_000).unwrap_or(usize::MAX), "day");
    let kept = match (runs, outputs) {
        (Millis::NEVER, None) => {
            return "runs that left a file or a metric, until you delete them".to_owned();
        }
        (Millis::NEVER, Some(outputs)) => format!("the outputs of ended runs for {}", days(outputs)),
        (_, None) => format!("ended runs with their logs and outputs for {}", days(runs)),
        (_, Some(outputs)) => {
            format!("ended runs with their logs for {}, and their outputs for {}", days(runs), days(outputs))
        }
    };
    format!("{kept}; use `tidegate run keep NAME` to keep one longer")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_period_is_printed_in_days() {
        let days = |days: u64| Millis::seconds(days * 86_400);
        let same = describe_retention(RetentionPeriods { runs: days(30), outputs: None });
        assert!(same.contains("logs and outputs for 30 days;"), "{same}");
        let shorter = describe_retention(RetentionPeriods { runs: days(30), outputs: Some(days(1)) });
        assert!(shorter.contains("logs for 30 days, and their outputs for 1 day;"), "{shorter}");
    }
}
