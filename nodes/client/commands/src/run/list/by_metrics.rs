//! `tidegate run list` with the options for metrics and parameters. With these options it lists tracked runs, which
//! include array elements, nested runs and notebook runs.

use super::{RunListArgs, note_shown};
use crate::run::tracked::{LabelledRun, PAGE, disambiguate, is_only_input, seconds, state};
use clap::Args;
use std::collections::{BTreeSet, HashSet};
use tidegate_api::{Page, Timestamp, TrackedRun};
use tidegate_client::{Client, ClientError, RunSelection, TrackedSelection};
use tidegate_console::csv::print_csv;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::printable::one_line;
use tidegate_console::run_names::is_own;
use tidegate_console::table::{MIN_CELL, between, span, wide_table};
use tidegate_store::tracking::{
    ATTEMPT_TAG, FilterError, KeyKind, RUN_SCHEMA, RUN_STATES, SearchFilter, SearchKey, SearchOrder,
};
use tidegate_types::access::principal;
use tidegate_types::sorting::CompactSort;

/// The number of parameters, and of metrics, that a table shows in addition to the requested ones.
const DEFAULT_COLUMNS: usize = 3;

#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Metrics and parameters")]
pub(super) struct MeasuredArgs {
    /// List MLflow runs, including array elements, nested runs and notebook runs; the options below imply this
    #[arg(long)]
    tracked: bool,
    /// Sort by keys such as `metrics.loss`, `min(metrics.loss)` or `params.lr DESC`; can be repeated
    #[arg(long, value_name = "KEY")]
    sort: Vec<String>,
    /// Only list runs that match, such as `params.lr < 0.1 OR max(metrics.accuracy) > 0.9`
    #[arg(long = "where", value_name = "CONDITION")]
    condition: Option<String>,
    /// Only list the elements and nested runs of this job, or the trials of this sweep
    #[arg(long, value_name = "NAME")]
    pub(super) job: Option<String>,
    /// Also show this key; can be repeated
    #[arg(long, value_name = "KEY")]
    column: Vec<String>,
    /// Print CSV, with all parameters and the last values of all metrics
    #[arg(long, conflicts_with = "quiet")]
    csv: bool,
}

impl MeasuredArgs {
    /// Parses and returns the search keys that the options refer to.
    fn parse_keys(&self) -> Result<Vec<SearchKey>, CliError> {
        let wrong = |option| {
            move |error| match error {
                FilterError::Attribute(name, _) if name.eq_ignore_ascii_case("not") => CliError::Usage(
                    format!("{option}: a condition cannot begin with NOT; use !=, NOT IN or IS NOT NULL"),
                ),
                FilterError::NotANumber(ref key, _) if key.ends_with("_time") => CliError::Usage(format!(
                    "{option}: {error}. Times are milliseconds since 1970; --since takes a date"
                )),
                FilterError::Attribute(name, all) => CliError::Usage(format!(
                    "{option}: `{name}` is no key; write metrics.{name}, params.{name} or tags.{name}, or one of {all}"
                )),
                error => CliError::Usage(format!("{option}: {error}")),
            }
        };
        let order = |keys: &[String]| SearchOrder::parse(&[&keys.join(",")], &RUN_SCHEMA);
        let sort = order(&self.sort).map_err(wrong("--sort"))?;
        let column = order(&self.column).map_err(wrong("--column"))?;
        let filter = SearchFilter::parse(self.condition.as_deref().unwrap_or_default(), &RUN_SCHEMA);
        let filter = filter.map_err(wrong("--where"))?;
        let all = sort.keys().into_iter().chain(filter.keys().into_iter().rev()).chain(column.keys());
        // Skip attribute keys, which already have their own columns.
        Ok(all.filter(|key| !matches!(key.kind, KeyKind::Attribute | KeyKind::Dataset)).cloned().collect())
    }
}

impl RunListArgs {
    pub(super) fn run_measured(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let mut keys = self.measured.parse_keys()?;
        let is_csv = self.measured.csv;
        let which = self.build_selection()?;
        let Page { items, next_cursor } = self.find(client, &which)?;
        let page = Page { items: LabelledRun::all(client, items)?, next_cursor };
        let runs = &page.items;
        for key in keys.iter().filter(|key| runs.iter().all(|run| value(run, key, false).is_none())) {
            let all = default_keys(runs, &[], true);
            let others =
                all.iter().filter(|other| (other.kind == KeyKind::Param) == (key.kind == KeyKind::Param));
            let others: Vec<_> =
                others.map(|other| one_line(&format_heading(other)).into_owned()).take(8).collect();
            let others =
                if others.is_empty() { String::new() } else { format!("; there are {}", others.join(", ")) };
            let none = if runs.is_empty() { "no run matches, or none" } else { "no listed run" };
            note(format_args!("{none} has {}{others}", format_heading(key)));
        }
        keys.extend(default_keys(runs, &keys, is_csv));
        let mut seen = HashSet::new();
        keys.retain(|key| seen.insert(format_heading(key)));
        if is_csv {
            print_csv(format, csv_rows(runs, &keys))?;
        } else if self.quiet {
            format.print(&page, |_| runs.iter().map(|run| format!("{}\n", run.label)).collect())?;
        } else {
            format.print(&page, |_| table(runs, &keys))?;
        }
        if format == OutputFormat::Table && page.next_cursor.is_some() {
            // The server cannot count the matches of filters that are applied on the client.
            let can_count = self.pool.is_none() && self.owner.is_none() && !self.mine;
            let total = if can_count { client.count_tracked_runs(&which, self.name.clone())? } else { None };
            note_shown(runs.len(), total);
        }
        Ok(())
    }

    /// Prints a hint if the experiment given with `--experiment` has tracked runs. A script may log to a different
    /// experiment from its job's, which the list of jobs does not reflect.
    pub(super) fn note_tracked_runs(&self, client: &Client) -> Result<(), CliError> {
        let Some(name) = &self.experiment else { return Ok(()) };
        let which = TrackedSelection { experiment: Some(name.clone()), ..TrackedSelection::default() };
        let which = TrackedSelection { filter: Some("tags.mlflow.runName IS NOT NULL".to_owned()), ..which };
        match client.tracked_runs(&which, 1, None) {
            Ok(page) if !page.items.is_empty() => {
                note("the experiment has tracked runs, which --tracked lists")
            }
            // The server refuses an experiment that only jobs name.
            Ok(_) | Err(ClientError::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Builds the selection of tracked runs that the server applies.
    fn build_selection(&self) -> Result<TrackedSelection, CliError> {
        let MeasuredArgs { sort, condition, job, .. } = &self.measured;
        let condition =
            condition.as_ref().filter(|text| !text.trim().is_empty()).map(|text| format!("({text})"));
        let tag = self.tag.as_ref().map(|tag| match tag.replace('\'', "''").split_once('=') {
            Some((key, value)) => format!("tags.'{key}' = '{value}'"),
            None => format!("tags.'{}' IS NOT NULL", tag.replace('\'', "''")),
        });
        let status = |given: &str| {
            let found = RUN_STATES.iter().find(|(_, label)| label.eq_ignore_ascii_case(given.trim()));
            let all = RUN_STATES.map(|(_, label)| label).join(", ");
            found
                .map(|(status, _)| *status)
                .ok_or(CliError::Usage(format!("--state {given}: tracked runs are {all}")))
        };
        let states = crate::args::run_states(&self.state);
        let statuses = states.iter().map(String::as_str).map(status).collect::<Result<Vec<_>, _>>()?;
        let since = self.since.as_deref().map(|text| {
            let ago =
                |seconds: u64| Timestamp::ago(seconds.saturating_mul(1000)).and_then(|then| then.micros());
            let found = tidegate_console::duration::parse_duration_arg(text)
                .ok()
                .map(|span| ago(span.as_secs()).unwrap_or(0));
            found.or_else(|| tidegate_spec::parse_start(text)).ok_or_else(|| {
                CliError::Usage(format!(
                    "--since {text}: give a span such as 2d, or a date such as 2027-03-31"
                ))
            })
        });
        let since = since.transpose()?.map(|micros| format!("start_time >= {}", micros / 1000));
        let statuses: Vec<String> = statuses.iter().map(|status| format!("status = '{status}'")).collect();
        let any_status = (!statuses.is_empty()).then(|| format!("({})", statuses.join(" OR ")));
        let conditions: Vec<String> = [condition, tag, any_status, since].into_iter().flatten().collect();
        Ok(TrackedSelection {
            experiment: self.experiment.clone(),
            job: job.clone(),
            filter: Some(conditions.join(" AND ")),
            order_by: Some(sort.join(",")),
        })
    }

    fn find(&self, client: &Client, which: &TrackedSelection) -> Result<Page<TrackedRun>, CliError> {
        let limit = self.limit.unwrap_or(if self.measured.csv { usize::MAX } else { super::LIMIT }).max(1);
        let is_wanted = self.build_local_filter(client)?;
        let mut size = limit.min(PAGE);
        let mut items = Vec::new();
        let mut cursor = self.cursor.clone();
        loop {
            let page = client.search_tracked_runs(which, self.name.clone(), size, cursor.clone())?;
            let sent = page.items.len();
            let wanted = page.items.into_iter().zip(1..).filter(|(run, _)| is_wanted(run));
            let (wanted, places): (Vec<_>, Vec<usize>) = wanted.take(limit - items.len()).unzip();
            items.extend(wanted);
            cursor = match places.last().filter(|used| items.len() == limit && **used < sent) {
                Some(used) => {
                    client.search_tracked_runs(which, self.name.clone(), *used, cursor)?.next_cursor
                }
                None => page.next_cursor,
            };
            if cursor.is_none() || items.len() == limit {
                return Ok(Page { items, next_cursor: cursor });
            }
            size = PAGE;
        }
    }

    /// Builds a client-side filter for the options that the server supports only for jobs.
    fn build_local_filter(&self, client: &Client) -> Result<impl Fn(&TrackedRun) -> bool, CliError> {
        let owner = if self.mine { Some(client.whoami()?.name) } else { self.owner.clone() };
        let in_pool = self.pool.as_ref().map(|pool| list_pool_jobs(client, pool)).transpose()?;
        Ok(move |run: &TrackedRun| {
            owner.as_ref().is_none_or(|owner| principal::covers(owner, &run.user))
                && in_pool.as_ref().is_none_or(|jobs| run.job.as_ref().is_some_and(|job| jobs.contains(job)))
        })
    }
}

fn list_pool_jobs(client: &Client, pool: &str) -> Result<HashSet<String>, CliError> {
    let client = tidegate_console::run_names::in_one_workspace(client);
    let which = RunSelection { pool: Some(pool.to_owned()), ..RunSelection::default() };
    let runs = tidegate_console::paging::all_pages(&|cursor| client.runs(&which, PAGE, cursor))?;
    Ok(runs.into_iter().map(|run| run.name).collect())
}

/// Returns the columns that are shown by default. For CSV these are all parameters and metrics. For a table they are a
/// few short parameters that differ between the runs, and the most common metrics unless `requested` already contains a
/// metric.
fn default_keys(runs: &[LabelledRun], requested: &[SearchKey], is_csv: bool) -> Vec<SearchKey> {
    let mut params = BTreeSet::new();
    let mut metrics = BTreeSet::new();
    for listed in runs {
        params.extend(listed.run.params.keys());
        metrics.extend(listed.run.metrics.keys());
    }
    let mut params = Vec::from_iter(params);
    let mut metrics = Vec::from_iter(metrics);
    if !is_csv {
        params.retain(|key| {
            let values: HashSet<_> = runs.iter().filter_map(|listed| listed.run.params.get(*key)).collect();
            values.len() > 1 && values.iter().all(|value| value.len() <= MIN_CELL)
        });
        metrics.retain(|_| requested.iter().all(|key| matches!(key.kind, KeyKind::Param | KeyKind::Tag)));
        metrics.compact_sort_by_key(|key| {
            runs.iter().filter(|listed| !listed.run.metrics.contains_key(*key)).count()
        });
    }
    // In CSV, put inputs last, so that the logged values stay in the same columns whether or not there are inputs.
    let (inputs, params): (Vec<_>, Vec<_>) = params
        .into_iter()
        .partition(|name| is_csv && is_only_input(runs.iter().map(|listed| &listed.run), name));
    let max = if is_csv { usize::MAX } else { DEFAULT_COLUMNS };
    let kinds = [(KeyKind::Param, params), (KeyKind::Metric, metrics), (KeyKind::Param, inputs)].into_iter();
    kinds
        .flat_map(|(kind, names)| {
            names.into_iter().take(max).map(move |name| SearchKey { kind, name: name.clone() })
        })
        .collect()
}

fn format_heading(SearchKey { kind, name }: &SearchKey) -> String {
    match kind {
        KeyKind::Metric => format!("metrics.{name}"),
        KeyKind::MetricMin => format!("min(metrics.{name})"),
        KeyKind::MetricMax => format!("max(metrics.{name})"),
        KeyKind::Param => format!("params.{name}"),
        KeyKind::Tag | KeyKind::Attribute | KeyKind::Dataset => format!("tags.{name}"),
    }
}

fn value(listed: &LabelledRun, SearchKey { kind, name }: &SearchKey, is_exact: bool) -> Option<String> {
    match kind {
        KeyKind::Metric => listed.metric(name, |all| all.last, is_exact),
        KeyKind::MetricMin => listed.metric(name, |all| all.min, is_exact),
        KeyKind::MetricMax => listed.metric(name, |all| all.max, is_exact),
        KeyKind::Param => listed.run.params.get(name).cloned(),
        KeyKind::Tag | KeyKind::Attribute | KeyKind::Dataset => {
            listed.run.tags.get(name).or_else(|| listed.run.job_tags.get(name)).cloned()
        }
    }
}

fn table(runs: &[LabelledRun], keys: &[SearchKey]) -> String {
    let each = |cell: &dyn Fn(&LabelledRun) -> Option<String>| runs.iter().map(cell).collect::<Vec<_>>();
    let mut columns: Vec<(String, Vec<Option<String>>)> = Vec::new();
    let mut add = |heading: &str, is_optional: bool, cells: Vec<Option<String>>| {
        if !is_optional || cells.iter().any(Option::is_some) {
            columns.push((heading.to_owned(), cells));
        }
    };
    add("NAME", false, each(&|listed| Some(listed.title())));
    add("VALUE", true, each(&|listed| listed.array_value.clone()));
    keys.iter().for_each(|key| {
        add(
            &format_heading(key),
            false,
            disambiguate(|is_exact| each(&|listed| value(listed, key, is_exact))),
        )
    });
    add("STATE", false, each(&|listed| Some(state(&listed.run))));
    add("EXPERIMENT", false, each(&|listed| Some(listed.run.experiment.clone())));
    add("AGE", false, each(&|listed| Some(between(listed.run.started.as_ref(), None))));
    add("DURATION", false, each(&|listed| seconds(&listed.run).map(span)));
    let job = |listed: &LabelledRun| listed.run.job.clone().filter(|_| !is_own(&listed.run));
    add("JOB", true, each(&job));
    if runs.iter().any(|listed| listed.run.tags.contains_key(ATTEMPT_TAG)) {
        add(
            "ATTEMPT",
            true,
            each(&|listed| {
                job(listed).map(|_| listed.run.tags.get(ATTEMPT_TAG).map_or("1", String::as_str).to_owned())
            }),
        );
    }
    let row =
        |at: usize| columns.iter().map(|(_, cells)| cells[at].clone().unwrap_or("-".to_owned())).collect();
    wide_table(columns.iter().map(|(heading, _)| heading.clone()).collect(), (0..runs.len()).map(row))
}

fn csv_rows(runs: &[LabelledRun], keys: &[SearchKey]) -> Vec<Vec<String>> {
    let first = "run id name job array_value parent experiment user state started seconds".split(' ');
    let row = |listed: &LabelledRun| {
        let TrackedRun { id, name, job, parent, experiment, user, started, .. } = &listed.run;
        let started = started.as_ref().filter(|_| !listed.run.never_started);
        let state = state(&listed.run);
        let seconds = seconds(&listed.run).map(|seconds| seconds.to_string());
        let names = [&listed.label, id, name]
            .map(Some)
            .into_iter()
            .chain([job, &listed.array_value, parent].map(Option::as_ref));
        let rest = [experiment, user, &state]
            .map(Some)
            .into_iter()
            .chain([started.map(|at| &at.0), seconds.as_ref()]);
        let values = keys.iter().map(|key| value(listed, key, true));
        names.chain(rest).map(|cell| cell.cloned()).chain(values).map(Option::unwrap_or_default).collect()
    };
    [first.map(str::to_owned).chain(keys.iter().map(format_heading)).collect()]
        .into_iter()
        .chain(runs.iter().map(row))
        .collect()
}
