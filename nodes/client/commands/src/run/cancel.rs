//! `tidegate run cancel` cancels runs by name or by filter.

use super::control::for_each;
use clap::Args;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{RunState, RunSummary, Touched};
use tidegate_client::{Client, ClientError, RunSelection};
use tidegate_console::array_index::resolve_element;
use tidegate_console::error::CliError;
use tidegate_console::follow::steps::kind_and_parts;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::paging::all_pages;
use tidegate_console::prompt;
use tidegate_console::run_names::in_one_workspace;
use tidegate_console::table::count;

/// The filter options, which select runs when no names are given.
const FILTERS: [&str; 7] = ["state", "pool", "experiment", "tag", "mine", "user", "all"];
/// The maximum number of runs listed by name in a prompt or in the output. The rest are only counted.
const NAMED: usize = 10;
/// The number of runs per request.
const PAGE: usize = 1000;

#[derive(Debug, Args)]
pub(crate) struct RunCancelArgs {
    /// Names of the runs; without names, a filter selects them
    #[arg(
        value_name = "NAME",
        required_unless_present_any = FILTERS,
        conflicts_with_all = FILTERS
    )]
    pub(super) names: Vec<String>,
    /// Index of one element of an array [default: all elements]
    #[arg(long, value_name = "N", conflicts_with_all = FILTERS)]
    element: Option<u32>,
    /// Cancel runs in this state, such as Queued or Running; can be repeated
    #[arg(long)]
    state: Vec<String>,
    /// Cancel runs of this pool
    #[arg(short, long, value_name = "NAME")]
    pool: Option<String>,
    /// Cancel runs of this experiment
    #[arg(long, value_name = "NAME")]
    experiment: Option<String>,
    /// Cancel runs with this tag, given as KEY or KEY=VALUE
    #[arg(long)]
    tag: Option<String>,
    /// Cancel your own runs
    #[arg(long, alias = "me", conflicts_with = "user")]
    mine: bool,
    /// Cancel the runs of this user
    #[arg(long, short_alias = 'u')]
    user: Option<String>,
    /// Cancel all runs of the workspace that have not ended
    #[arg(long, short_alias = 'a')]
    all: bool,
    /// Kill the runs without a grace period; only for operators
    #[arg(long)]
    now: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// The machine-readable result of cancelling runs.
#[derive(Debug, Default, Serialize)]
struct Canceled {
    /// Number of elements that were cancelled.
    elements: u64,
    runs: Vec<String>,
}

/// The outcome of cancelling many runs, as counts for the text output.
#[derive(Debug, Default)]
struct CancelCounts {
    accepted: usize,
    repeated: usize,
    ended: usize,
    refused: usize,
}

impl CancelCounts {
    fn summarize(&self, element: Option<u32>) -> String {
        let runs = count(self.accepted, "run");
        let mut line = match element {
            Some(element) => format!("element {element} of {runs} is being cancelled"),
            None if self.accepted == 1 => format!("{runs} is being cancelled"),
            None => format!("{runs} are being cancelled"),
        };
        let others = [
            (self.repeated, "had been cancelled before"),
            (self.ended, "had ended meanwhile"),
            (self.refused, "could not be cancelled"),
        ];
        for (number, outcome) in others.into_iter().filter(|(number, _)| *number > 0) {
            line.push_str(&format!("; {number} {outcome}"));
        }
        line
    }
}

impl RunCancelArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let is_filtered = self.names.is_empty();
        let open = if is_filtered || self.names.len() > NAMED {
            self.list_selected(client)?
        } else {
            self.fetch_named(client)?
        };
        let names =
            if is_filtered { open.iter().map(|run| run.name.clone()).collect() } else { self.names.clone() };
        if names.is_empty() {
            crate::capacity::pool::note_if_unknown(self.pool.as_deref(), client)?;
            note("no run that has not ended matches");
        } else if is_filtered && !self.yes && !confirm(&names)? {
            note("nothing was cancelled");
            return Ok(());
        }
        let mut canceled = Canceled::default();
        let mut counts = CancelCounts::default();
        let is_summarized = names.len() > NAMED;
        let result = for_each(client, &order_waiting_first(&names, &open), |name| {
            match self.cancel(client, name) {
                // The run ended after it was selected.
                Err(CliError::Refused(problem)) if is_filtered && problem.word() == "already-ended" => {
                    counts.ended += 1;
                }
                Err(error @ CliError::Refused(_)) => {
                    counts.refused += 1;
                    // Report only the first few refusals, because a filter can match thousands of other users' runs
                    // that all fail the same way.
                    if !is_filtered || counts.refused <= NAMED {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
                Ok(touched) => {
                    if !is_summarized {
                        self.report(client, name, &touched);
                    }
                    match touched.elements {
                        0 => counts.repeated += 1,
                        _ => counts.accepted += 1,
                    }
                    canceled.elements += touched.elements;
                    canceled.runs.push(name.to_owned());
                }
            }
            Ok(())
        });
        if is_summarized {
            note(counts.summarize(self.element));
        }
        let accepted: BTreeSet<String> = canceled.runs.into_iter().collect();
        canceled.runs = names.into_iter().filter(|name| accepted.contains(name)).collect();
        format.print(&canceled, |_| String::new())?;
        result
    }

    fn cancel(&self, client: &Client, name: &str) -> Result<Touched, CliError> {
        let element = resolve_element(client, name, self.element)?;
        Ok(if self.now { client.kill_run(name, element)? } else { client.cancel_run(name, element)? })
    }

    fn report(&self, client: &Client, name: &str, touched: &Touched) {
        match touched.elements {
            0 => note(format_args!("run {name} is already being cancelled")),
            1 if let Some(element) = self.element => {
                note(format_args!("element {element} of run {name} is being cancelled"))
            }
            1 => note(format_args!("run {name} is being cancelled")),
            _ if let Some((kind, parts)) = kind_and_parts(client, name) => {
                note(format_args!("{kind} {name} is being cancelled, with its {parts}"))
            }
            many => note(format_args!("{many} elements of run {name} are being cancelled")),
        }
    }

    /// Fetches the summaries of the named runs, in order to choose the order of cancellation. Fetches nothing if only
    /// one run is named.
    fn fetch_named(&self, client: &Client) -> Result<Vec<RunSummary>, CliError> {
        let mut runs = Vec::new();
        for name in self.names.iter().filter(|_| self.names.len() > 1) {
            match client.run(name, None) {
                // Ignore the refusal here. It is reported when the run is cancelled.
                Err(ClientError::Refused(_)) => {}
                run => runs.push(run?.summary),
            }
        }
        Ok(runs)
    }

    /// Lists all runs that match the filter and have not ended.
    fn list_selected(&self, client: &Client) -> Result<Vec<RunSummary>, CliError> {
        // Default to the unfinished states, or the server would list the entire history.
        let states: Vec<String> = match self.state.as_slice() {
            [] => RunState::ALL.iter().filter(|state| !state.is_over()).map(RunState::to_string).collect(),
            states => crate::args::run_states(states),
        };
        let pool = self.pool.clone();
        let experiment = self.experiment.clone();
        let tag = self.tag.clone();
        let open = RunSelection {
            states,
            pool,
            experiment,
            tag,
            owner: self.user.clone(),
            mine: self.mine,
            ..RunSelection::default()
        };
        let client = in_one_workspace(client);
        let runs = all_pages(&|cursor| client.runs(&open, PAGE, cursor))?;
        Ok(runs.into_iter().filter(|run| !run.state.is_over()).collect())
    }
}

/// Orders runs so that cancelling one lets none of the others start.
///
/// Runs that are only waiting come first, and runs without waiting elements come last. Among equals the newest run
/// comes first, because it may depend on an older one. Names that are not in `open` come at the end.
fn order_waiting_first(names: &[String], open: &[RunSummary]) -> Vec<String> {
    let open: BTreeMap<&str, &RunSummary> = open.iter().map(|run| (run.name.as_str(), run)).collect();
    let mut names = names.to_vec();
    names.sort_by_cached_key(|name| {
        let rank = open.get(name.as_str()).map(|run| {
            let submitted = run.submitted_at.as_ref().map(|at| at.0.clone());
            (run.elements.queued == 0, run.elements.running > 0, Reverse(submitted))
        });
        (rank.is_none(), rank)
    });
    names
}

/// Prompts on the terminal for confirmation to cancel the runs in `names`. Fails without a terminal, so scripts must
/// pass `--yes`.
fn confirm(names: &[String]) -> Result<bool, CliError> {
    let question = question(names);
    prompt::confirm(&format!("Cancel {question}?"))?
        .ok_or_else(|| CliError::Usage(format!("this would cancel {question}; add --yes to do so")))
}

fn question(names: &[String]) -> String {
    let more = names.len().saturating_sub(NAMED);
    let shown = names[..names.len().min(NAMED)].join(", ");
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{} ({shown}{more})", count(names.len(), "run"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancel_summary_counts_every_outcome() {
        let counts = CancelCounts { accepted: 4800, repeated: 3, ended: 190, refused: 7 };
        assert_eq!(
            counts.summarize(None),
            "4800 runs are being cancelled; 3 had been cancelled before; 190 had ended meanwhile; 7 could not be cancelled"
        );
        let counts = CancelCounts { accepted: 12, ..CancelCounts::default() };
        assert_eq!(counts.summarize(Some(2)), "element 2 of 12 runs is being cancelled");
    }

    #[test]
    fn queued_runs_are_cancelled_before_runs_that_hold_nodes() {
        let runs = [("running", 0, 1), ("array", 5, 2), ("older", 1, 0), ("newer", 1, 0)];
        let open = runs.iter().zip(1..).map(|((name, queued, running), day)| {
            let run = serde_json::json!({
                "name": name, "workspace": "w", "experiment": "e", "pool": "p", "state": "Queued", "count": 1,
                "elements": {"queued": queued, "running": running, "completed": 0, "failed": 0, "canceled": 0},
                "submitted_at": format!("2030-01-0{day}T00:00:00.000Z"),
            });
            serde_json::from_value(run).unwrap()
        });
        let names = ["unknown", "running", "array", "older", "newer"].map(str::to_owned);
        let ordered = order_waiting_first(&names, &open.collect::<Vec<_>>());
        assert_eq!(ordered, ["newer", "older", "array", "running", "unknown"]);
    }

    #[test]
    fn cancel_prompt_lists_ten_runs_and_counts_the_rest() {
        let names: Vec<String> = (0..12).map(|number| format!("r{number}")).collect();
        assert_eq!(question(&names[..1]), "1 run (r0)");
        assert_eq!(question(&names), "12 runs (r0, r1, r2, r3, r4, r5, r6, r7, r8, r9 and 2 more)");
    }
}
