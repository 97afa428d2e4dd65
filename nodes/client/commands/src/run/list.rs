//! `tidegate run list` lists runs.

mod by_metrics;

use self::by_metrics::MeasuredArgs;
use clap::Args;
use tidegate_api::RunSummary;
use tidegate_client::{Client, RunSelection};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{between, elements, table_without_empty};
use tidegate_types::duration::format_span;

/// The number of runs to list if `--limit` is not given.
const LIMIT: usize = 50;

#[derive(Debug, Args)]
pub(crate) struct RunListArgs {
    /// Only list runs in this state: Queued, Running, Completed, Failed, Canceled, …; can be repeated
    #[arg(long, aliases = ["status", "states"])]
    state: Vec<String>,
    /// Only list runs submitted within this time, such as `2d`, or since a date, such as `2027-03-31`
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only list runs of this experiment
    #[arg(long, value_name = "NAME")]
    experiment: Option<String>,
    /// Only list runs of this pool
    #[arg(short, long, value_name = "NAME", alias = "partition")]
    pool: Option<String>,
    /// Only list runs whose name or display name contains this text
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Only list runs with this tag, given as KEY or KEY=VALUE
    #[arg(long)]
    tag: Option<String>,
    /// Only list your own runs
    #[arg(long, conflicts_with = "owner", alias = "me")]
    mine: bool,
    /// Only list runs of this user
    #[arg(long = "user", value_name = "USER", short_alias = 'u')]
    owner: Option<String>,
    /// Include pipeline steps and other child runs; `--name`, `--pool`, `--tag` and `--where` always include them
    #[arg(long, alias = "steps")]
    children: bool,
    /// Maximum number of runs to list [default: 50; with `--csv`, all]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Print only the names
    #[arg(short, long)]
    quiet: bool,
    /// Continue from the `next_cursor` of the previous page
    #[arg(long)]
    cursor: Option<String>,
    #[command(flatten)]
    measured: MeasuredArgs,
}

impl RunListArgs {
    /// Returns the name given with `--job`, as a slice that is empty if the option is absent.
    pub(super) fn job(&mut self) -> &mut [String] {
        self.measured.job.as_mut_slice()
    }

    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if self.measured != MeasuredArgs::default() {
            return self.run_measured(format, client);
        }
        let filters = RunSelection {
            states: crate::args::run_states(&self.state),
            since: self.since.as_deref().map(tidegate_console::duration::for_server),
            experiment: self.experiment.clone(),
            pool: self.pool.clone(),
            text: self.name.clone(),
            tag: self.tag.clone(),
            owner: self.owner.clone(),
            mine: self.mine,
            details: !self.quiet,
            reasons: false,
            starts: false,
            children: self.children,
        };
        let page = client.runs(&filters, self.limit.unwrap_or(LIMIT), self.cursor.clone())?;
        format.print(&page, |page| {
            if self.quiet {
                return page.items.iter().map(|run| run.name.as_str()).collect::<Vec<_>>().join("\n");
            }
            let headings = [
                "NAME",
                "STATE",
                "EXPERIMENT",
                "POOL",
                "AGE",
                "DURATION",
                "ELEMENTS",
                "OWNER",
                "GPUS",
                "WAITS FOR",
                "COMMAND",
                "DISPLAY NAME",
            ];
            table_without_empty(headings, page.items.iter().map(row).collect(), &headings[8..])
        })?;
        if format != OutputFormat::Table {
            return Ok(());
        }
        if page.items.is_empty() {
            crate::capacity::pool::note_if_unknown(self.pool.as_deref(), client)?;
            self.note_tracked_runs(client)?;
            // Users often pass their Unix account name, so tell them their Tidegate user name.
            if let Some(user) = &self.owner
                && let Ok(caller) = client.whoami()
                && caller.name != *user
            {
                note(format_args!(
                    "no run of user {user} matches; you are logged in as {}, and `--mine` lists your runs",
                    caller.name
                ));
            }
        }
        note_obstacles(&page.items, client);
        if page.next_cursor.is_some() {
            note_shown(page.items.len(), Some(client.count_runs(&filters)?));
        }
        Ok(())
    }
}

/// Prints a note that the list is truncated to `shown` entries.
fn note_shown(shown: usize, total: Option<u64>) {
    let of_all = total.map(|total| format!(" of {total}")).unwrap_or_default();
    note(format_args!("{shown}{of_all} shown; --limit shows more"));
}

/// Prints a note about the first held, the first stalled and the first blocked run. Many blockages usually have one
/// cause.
fn note_obstacles(runs: &[RunSummary], client: &Client) {
    if let Some(held) = runs.iter().find(|run| run.held) {
        let release = format!("tidegate run release {}{}", held.name, client.workspace_option());
        note(format_args!("held runs do not start; `{release}` lets one start"));
    }
    if let Some(stall) = runs.iter().find_map(super::stacks::stall_sentence) {
        note(stall);
    }
    if let Some(warning) = runs.iter().find_map(|run| run.warnings.first()) {
        note(format_args!("warning: {warning}"));
    }
}

/// Formats the state of `run`, with its progress or a marker such as `(held)`.
fn state(run: &RunSummary) -> String {
    match &run.progress {
        _ if !run.warnings.is_empty() => format!("{} (blocked)", run.state),
        _ if run.stall.is_some() => format!("{} (stalled)", run.state),
        Some(progress) => format!("{} {:.0}%", run.state, progress.done * 100.0),
        None if run.held => format!("{} (held)", run.state),
        None if run.deferred_until.is_some() => format!("{} (deferred)", run.state),
        None => run.state.to_string(),
    }
}

/// Formats the kinds of a run's wait, with its obstacle and its estimate. `run explain` has the details and the advice.
fn summarize_wait(run: &RunSummary) -> Option<String> {
    let is_obvious = matches!(run.waits_for.first()?.as_str(), "held" | "dependency");
    let reason = run.wait_reason.as_deref().filter(|_| !is_obvious);
    let obstacle = reason.and_then(|reason| reason.split("; ").next()?.split(": ").next());
    let estimate = run.starts_in_ms.filter(|millis| *millis >= 1000 && run.deferred_until.is_none());
    let estimate = estimate.map(|millis| format!("starts in about {}", format_span(millis)));
    let details: Vec<&str> = obstacle.into_iter().chain(estimate.as_deref()).collect();
    let kinds = run.waits_for.join(",");
    Some(if details.is_empty() { kinds } else { format!("{kinds} ({})", details.join("; ")) })
}

fn row(run: &RunSummary) -> [String; 12] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let duration = match run.started_at {
        Some(_) => between(run.started_at.as_ref(), run.ended_at.as_ref()),
        None => "-".to_owned(),
    };
    [
        run.name.clone(),
        state(run),
        run.experiment.clone(),
        or_dash(Some(run.pool.clone()).filter(|pool| !pool.is_empty())),
        between(run.submitted_at.as_ref(), None),
        duration,
        super::tree::progress(run)
            .filter(|_| run.count == 1)
            .unwrap_or_else(|| elements(run.count, &run.elements)),
        run.owner.clone(),
        or_dash(run.gpus.map(|gpus| gpus.to_string())),
        or_dash(summarize_wait(run)),
        or_dash(run.command.clone()),
        or_dash(run.display_name.clone()),
    ]
}
