//! `tidegate run hold`, `release`, `set`, `move` and `delete` change existing runs.

use super::tracked::{are_trials_of, fetch_runs};
use crate::capacity::cost::describe_spent_budget;
use clap::Args;
use std::collections::BTreeMap;
use tidegate_api::RunChange;
use tidegate_client::Client;
use tidegate_console::duration::parse_limit_arg;
use tidegate_console::error::CliError;
use tidegate_console::follow::steps::kind_and_parts;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_names::is_unknown_run;
use tidegate_console::table::count;
use tidegate_spec::{MemorySize, clock_time};
use tidegate_types::action::quoted;

/// The settings that `tidegate run set` can change.
const SETTINGS: &str = "priority, team, time, expected_time, max_concurrent, keep_files and scratch";

#[derive(Debug, Args)]
pub(crate) struct RunNamesArgs {
    /// Names of the runs
    #[arg(required = true, value_name = "NAME")]
    pub(super) names: Vec<String>,
}

/// Describes the exhausted monthly budget, of a pool or a provider, that keeps `run` from starting. Returns `None` if
/// there is none or the user may not see it.
fn find_spent_limit(client: &Client, run: &str) -> Option<String> {
    let pool = client.pool(&client.run(run, None).ok()?.summary.pool).ok()?;
    if let Some(spent) = describe_spent_budget(&pool.rental.as_ref()?.spending) {
        return Some(format!("pool {} {spent}", pool.name));
    }
    let account = client.providers().ok()?.items.into_iter().find(|account| account.name == pool.provider)?;
    Some(format!("provider {} {}", account.name, describe_spent_budget(&account.spending)?))
}

impl RunNamesArgs {
    pub(crate) fn hold(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        self.change(format, client, |name| {
            client.hold_run(name)?;
            let workspace = client.workspace_option();
            note(format_args!(
                "run {name} is held: running attempts continue, but nothing else starts until `tidegate run release {name}{workspace}`"
            ));
            Ok(())
        })
    }

    pub(crate) fn release(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        self.change(format, client, |name| {
            client.release_run(name)?;
            note(format_args!("run {name} is released"));
            if let Some(limit) = find_spent_limit(client, name) {
                note(format_args!(
                    "warning: {limit}; raise its `max_monthly_cost`, or wait for the next month"
                ));
            }
            Ok(())
        })
    }

    pub(crate) fn delete(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        self.change_and_list("deleted", format, client, |name| {
            let description = kind_and_parts(client, name);
            let run = client.run(name, None).ok();
            let deleted = client.delete_run(name);
            if let Some(store) = run.as_ref().and_then(tidegate_console::checkpoint::store_of).filter(|_| deleted.is_ok()) {
                note(format_args!("any checkpoint of run {name} stays in {store}, in a directory whose name begins with the run's"));
            }
            match deleted {
                Ok(()) if let Some((kind, parts)) = description => {
                    note(format_args!("{kind} {name} is deleted, with its {parts}"));
                }
                Ok(()) => note(format_args!(
                    "run {name} is deleted, with its logs and outputs, and all that it has logged, except for what a \
                     registered model keeps"
                )),
                Err(error)
                    if is_unknown_run(&error)
                        && name.bytes().all(|digit| digit.is_ascii_hexdigit())
                        && name.len() == 32 =>
                {
                    client.delete_tracked_run(name)?;
                    note(format_args!(
                        "the metrics, parameters and artifacts of run {name} are deleted for good"
                    ));
                }
                Err(error) => return Err(error.into()),
            }
            Ok(())
        })
    }

    /// Calls `change` for each run, and prints the names of the changed runs for scripts.
    fn change(
        &self,
        format: OutputFormat,
        client: &Client,
        change: impl FnMut(&str) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.change_and_list("runs", format, client, change)
    }

    fn change_and_list(
        &self,
        key: &str,
        format: OutputFormat,
        client: &Client,
        mut change: impl FnMut(&str) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let mut changed = Vec::new();
        let result = for_each(client, &self.names, |name| {
            change(name)?;
            changed.push(name.to_owned());
            Ok(())
        });
        format.print(&BTreeMap::from([(key, changed)]), |_| String::new())?;
        result
    }
}

#[derive(Debug, Args)]
pub(crate) struct RunMoveArgs {
    #[command(flatten)]
    pub(super) runs: RunNamesArgs,
    /// Name of the experiment, which is created if needed
    #[arg(long, value_name = "NAME")]
    experiment: String,
}

impl RunMoveArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        self.runs.change(format, client, |name| {
            let mut runs = fetch_runs(client, name)?;
            if are_trials_of(&runs, name) {
                runs.extend(client.tracked_runs_named(&[name])?);
            }
            runs.iter().try_for_each(|run| client.move_tracked_run(&run.id, &self.experiment))?;
            note(format_args!(
                "{name}: {} moved to experiment {}",
                count(runs.len(), "tracked run"),
                self.experiment
            ));
            Ok(())
        })
    }
}

/// Calls `change` for each run in `names`. If the server rejects the change of one run, the others are still changed;
/// any other error ends the loop. Returns the last error, after printing the earlier ones.
pub(crate) fn for_each(
    client: &Client,
    names: &[String],
    change: impl FnMut(&str) -> Result<(), CliError>,
) -> Result<(), CliError> {
    for_each_with(names, change, |error| error.print_in(client.workspace().as_deref()))
}

fn for_each_with(
    names: &[String],
    mut change: impl FnMut(&str) -> Result<(), CliError>,
    mut print: impl FnMut(&CliError),
) -> Result<(), CliError> {
    let mut last: Option<CliError> = None;
    for name in names {
        let Err(error) = change(name) else { continue };
        let is_refusal = matches!(error, CliError::Refused(_));
        if let Some(earlier) = last.replace(error) {
            print(&earlier);
        }
        if !is_refusal {
            break;
        }
    }
    last.map_or(Ok(()), Err)
}

#[derive(Debug, Args)]
pub(crate) struct RunSetArgs {
    /// Name of the run
    pub(super) name: String,
    /// New values of `priority`, `team`, `time`, `expected_time`, `max_concurrent`, `keep_files` or `scratch`
    #[arg(required = true, value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl RunSetArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let change = change(&self.settings).map_err(|error| self.suggest_continuing(client, error))?;
        client.change_run(&self.name, &change)?;
        note(format_args!("run {}: {}", self.name, self.settings.join(", ")));
        format.print(&change, |_| String::new())
    }

    /// Adds to `error` the command that makes those of the changes which need a new run.
    fn suggest_continuing(&self, client: &Client, error: CliError) -> CliError {
        let fixed = self.settings.iter().filter(|setting| !setting.starts_with("limits.timeout="));
        let options: Vec<String> = fixed
            .filter_map(|setting| setting.split_once('='))
            .filter_map(|(key, value)| find_continue_option(key, value))
            .collect();
        if options.is_empty() {
            return error;
        }
        let command =
            format!("tidegate run continue {} {}{}", self.name, options.join(" "), client.workspace_option());
        CliError::Explained(
            Box::new(error),
            format!("`{command}` does both, and resumes from the run's checkpoint"),
        )
    }
}

/// Parses a time limit into seconds, with 0 for `none`.
pub(super) fn parse_time_limit(text: &str) -> Result<u64, &'static str> {
    if text == "none" {
        return Ok(0);
    }
    parse_limit_arg(text).map(|time| time.as_secs()).or_else(|what| clock_time(text).ok_or(what))
}

/// Returns the option of `tidegate run continue` that makes the change `key=value`, if `key` is one of a job.
fn find_continue_option(key: &str, value: &str) -> Option<String> {
    let option = match key.trim_start_matches("resources.") {
        "memory" | "mem" => "memory",
        "compute" | "pool" => "pool",
        known @ ("cpus" | "gpus" | "nodes" | "retries") => known,
        "keep_saves" => return Some(format!("--set {}", quoted(&format!("tidegate.{key}={value}")))),
        _ if key.contains('.') => return Some(format!("--set {}", quoted(&format!("{key}={value}")))),
        _ => return None,
    };
    Some(format!("--{option} {}", quoted(value)))
}

fn change(settings: &[String]) -> Result<RunChange, CliError> {
    let mut change = RunChange::default();
    for setting in settings {
        let Some((key, value)) = setting.split_once('=') else {
            return Err(CliError::Usage(format!(
                "`{setting}` has no value; give KEY=VALUE, such as priority=80"
            )));
        };
        let value = if value == "none" { "" } else { value };
        let wrong = |what: &str| CliError::Usage(format!("{setting}: {what}"));
        let number = |max: u32| match value {
            "" => Ok(0),
            _ => value
                .parse()
                .ok()
                .filter(|number| *number <= max)
                .ok_or_else(|| wrong(&format!("give a whole number up to {max}"))),
        };
        match key {
            "priority" if value.is_empty() => {
                return Err(CliError::Usage("priority: give a number from 0 to 100".to_owned()));
            }
            "priority" => change.priority = Some(number(100)? as u8),
            "max_concurrent" if value == "0" => {
                let what =
                    "max_concurrent: give 1 or more, or `none`; to start nothing, use `tidegate run hold`";
                return Err(CliError::Usage(what.to_owned()));
            }
            "max_concurrent" => change.max_concurrent = Some(number(u32::MAX)?),
            "timeout" | "limits.timeout" | "time" if value.is_empty() => change.timeout = Some(0),
            "timeout" | "limits.timeout" | "time" => {
                change.timeout = Some(parse_time_limit(value).map_err(wrong)?)
            }
            "team" => change.team = Some(value.to_owned()),
            "expected_time" if value.is_empty() => change.expected_time = Some(0),
            "expected_time" => {
                let time = parse_limit_arg(value).map_err(wrong)?;
                change.expected_time = Some(time.as_secs());
            }
            "keep_files" | "tidegate.keep_files" => {
                let size: MemorySize = value.parse().map_err(|_| wrong("give a size such as 50Gi"))?;
                change.keep_files = Some(size.bytes());
            }
            "scratch" | "tidegate.scratch" => {
                change.scratch = Some(value.split_terminator(',').map(str::to_owned).collect());
            }
            other => {
                return Err(CliError::Usage(format!(
                    "`{other}` cannot change after the submission; {SETTINGS} can. Cancel the run and submit it again"
                )));
            }
        }
    }
    Ok(change)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_settings(settings: &[&str]) -> Result<RunChange, CliError> {
        change(&settings.iter().map(|setting| (*setting).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_refusal_is_printed_even_if_another_error_follows() {
        let names = ["ended", "unreachable", "never-asked"].map(str::to_owned);
        let mut requests = Vec::new();
        let mut printed = Vec::new();
        let change = |name: &str| {
            requests.push(name.to_owned());
            match name {
                "ended" => Err(tidegate_api::Problem::new(409, "already-ended", "Ended", name).into()),
                _ => Err(CliError::Unreachable("no server answers".to_owned())),
            }
        };
        let last = for_each_with(&names, change, |error| printed.push(error.code()));
        assert_eq!((printed, last.unwrap_err().code()), (vec![3], 4));
        assert_eq!(requests, names[..2]);
    }

    #[test]
    fn run_set_parses_valid_settings_and_names_invalid_ones() {
        let change =
            parse_settings(&["priority=80", "team=nlp", "expected_time=1h30m", "max_concurrent=none"]);
        let expected = RunChange {
            priority: Some(80),
            team: Some("nlp".into()),
            expected_time: Some(5400),
            max_concurrent: Some(0),
            ..RunChange::default()
        };
        assert_eq!(change.unwrap(), expected);
        for wrong in ["priority", "priority=101", "priority=none", "expected_time=soon", "max_concurrent=-1"]
        {
            assert!(parse_settings(&[wrong]).is_err(), "{wrong}");
        }
        let no_time = parse_settings(&["expected_time=soon"]).unwrap_err().to_string();
        assert_eq!(no_time, "error: expected_time=soon: give a duration such as 90s, 45m, 1h30m or 2d");
        let refused = parse_settings(&["compute=big"]).unwrap_err().to_string();
        assert!(
            refused.contains("`compute` cannot change") && refused.contains("submit it again"),
            "{refused}"
        );
    }
}
