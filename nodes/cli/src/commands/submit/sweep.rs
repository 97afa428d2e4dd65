//! `tidegate sweep` makes a sweep of a typed command.

mod spaces;

use super::SubmitArgs;
use super::command_line::command_line;
use super::options::JobKeyOptions;
use super::source::{KEEP_FILES, implicit_code};
use crate::duration::duration;
use crate::error::CliError;
use crate::follow::{self, trials};
use crate::global_options::GlobalOptions;
use crate::output::{OutputFormat, note};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use spaces::TypedSpace;
use std::path::Path;
use std::time::Duration;
use tidegate_client::Client;
use tidegate_spec::{Document, PipelineDocument, read_str};

const EXAMPLES: &str = "\
Examples:
  tidegate sweep --minimize loss --trials 40 -- python3 train.py --lr '{log:1e-5..1e-1}'
  tidegate sweep --maximize accuracy -- python3 train.py --depth '{2..8}' --norm '{batch,layer}'
  tidegate sweep --minimize loss --trials 100 --stop median --spot -- ./train '{lr=0.01..0.5}'
  tidegate run best last                 print the best values, and fetch that trial's model

Parameters stand in braces, and in quotes so that your shell leaves them alone:
  {adam,sgd}         one of these
  {1..8}             a whole number; both bounds count
  {0.1..0.9}         any number between the bounds
  {0..100..10}       0, 10, ... 100
  {log:1e-5..1e-1}   each power of ten is as likely; the bounds are values, not exponents
  {lr=0.1,0.01}      has this name, not that of the option before it; {lr} repeats its value

The command logs its metric by MLflow, TensorBoard or `tidegate metric`. Ctrl-C does not stop the sweep.";

/// The options of commands that submit trials.
#[derive(Debug, Args)]
pub(super) struct TrialOptions {
    /// Name of the run [default: a random name]
    #[arg(short, long)]
    name: Option<String>,
    /// Most trials in all
    #[arg(long = "trials", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) count: Option<u32>,
    /// Most trials at the same time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_concurrent: Option<u32>,
    /// Stop when the trials have cost this much on rented VMs
    #[arg(long, value_name = "DOLLARS")]
    pub(super) max_cost: Option<f64>,
    /// Run all trials, also those that have completed before with the same code and values
    #[arg(long)]
    rerun: bool,
    /// Print the name of the run, and do not wait for it
    #[arg(long, visible_alias = "no-wait")]
    detach: bool,
    /// Wait until the run ends; this is the default
    #[arg(long, conflicts_with_all = ["detach", "dry_run"])]
    wait: bool,
    /// Submit nothing; show where and when the trials would start
    #[arg(long)]
    dry_run: bool,
    /// Environment of the trials: a registered one, an image, or a file such as `requirements.txt`
    #[arg(long, value_name = "FILE|NAME")]
    environment: Option<String>,
    /// Environment variable of the trials; a NAME alone takes the value of this shell; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Label that a trial's machine must have, such as `gpu=A100`; can be repeated
    #[arg(long, value_name = "LABEL=VALUE")]
    require: Vec<String>,
    /// Name of the experiment [default: that of the current folder]
    #[arg(long, value_name = "NAME")]
    experiment: Option<String>,
    /// Team that the trials count for in fair sharing
    #[arg(long)]
    team: Option<String>,
    /// Set any key that the job's file could have; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    keys: JobKeyOptions,
}

/// Trials are no arrays, and the help should not offer that.
pub(super) fn without_arrays(arg: clap::Arg) -> clap::Arg {
    let is_of_array = ["array", "each", "each_line"].contains(&arg.get_id().as_str());
    if is_of_array { arg.hide(true) } else { arg }
}

impl TrialOptions {
    /// Submits the job as `tidegate submit` would its file. Keys without a value are left out.
    pub(super) fn submit(
        self,
        mut job: Value,
        format: OutputFormat,
        global: &GlobalOptions,
    ) -> Result<(), CliError> {
        job["is_deterministic"] = json!(self.rerun.then_some(false));
        drop_nulls(&mut job);
        let Document::Pipeline(document) = read_str(&job.to_string(), "the options", ".")? else {
            return Err(anyhow::anyhow!("the options make no sweep").into());
        };
        let TrialOptions {
            name,
            max_concurrent,
            dry_run,
            environment,
            env,
            require,
            experiment,
            team,
            set,
            keys,
            ..
        } = self;
        let stream = !self.detach && format == OutputFormat::Table;
        let wait = !self.detach && !stream;
        let rest = SubmitArgs { name, max_concurrent, dry_run, stream, wait, keys, ..SubmitArgs::default() };
        let submit = SubmitArgs { environment, env, require, experiment, team, set, ..rest };
        // Lines of a text that nobody has written would only confuse.
        submit.submit_pipeline(PipelineDocument::from_json(document.json), Path::new("."), format, global)
    }
}

impl SubmitArgs {
    /// Shows the trials while they run, and the best ones at the end. Their logs would be too many to read.
    pub(super) fn follow_sweep(
        &self,
        format: OutputFormat,
        client: &Client,
        name: &str,
    ) -> Result<(), CliError> {
        let status = trials::wait(client, name)?;
        let mut sweep = trials::best(client, name, trials::ROWS)?;
        sweep
            .notes
            .retain(|note| status.result.as_ref().is_none_or(|result| !result.contains(note.as_str())));
        match format {
            OutputFormat::Table if self.stream => format.print(&sweep, trials::table)?,
            OutputFormat::Table => note(trials::table(&sweep)),
            _ => format.print(&client.run(name, None)?, |_| String::new())?,
        }
        if sweep.best.is_some() {
            note(format_args!(
                "`tidegate run best {name}{}` fetches the outputs of the best trial",
                client.workspace_option()
            ));
        }
        follow::conclude(client, &status)
    }
}

fn drop_nulls(value: &mut Value) {
    if let Value::Object(map) = value {
        map.values_mut().for_each(drop_nulls);
        map.retain(|_, value| !value.is_null());
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SamplingOption {
    /// Each point once
    Grid,
    /// Points at random
    Random,
    /// Points that cover the space evenly
    Sobol,
    /// Points near the best ones so far
    Bayesian,
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_args = without_arrays)]
pub(crate) struct SweepArgs {
    /// Metric that is to be low
    #[arg(long, value_name = "METRIC", conflicts_with = "maximize")]
    minimize: Option<String>,
    /// Metric that is to be high
    #[arg(long, value_name = "METRIC")]
    maximize: Option<String>,
    /// How values are chosen [default: grid if the trials suffice for it, else bayesian]
    #[arg(long, value_name = "HOW")]
    sampling: Option<SamplingOption>,
    /// Seed of the sampling
    #[arg(long, value_name = "N")]
    seed: Option<u32>,
    /// Stop poor trials early: `median`, `bandit:SLACK` such as `bandit:0.2`, or `truncation:PERCENT`
    #[arg(long, value_name = "POLICY", value_parser = policy)]
    stop: Option<Value>,
    /// Stop no trial before it has logged the metric so many times
    #[arg(long, value_name = "N", default_value_t = 5, requires = "stop")]
    stop_after: u32,
    /// End the sweep when a trial has completed with a value that is this good
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    good_enough: Option<f64>,
    /// End the sweep after this time, such as `8h`
    #[arg(long, value_name = "TIME", value_parser = duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    options: TrialOptions,
    /// Command of a trial, with its parameters in braces; it runs in a copy of the current folder
    #[arg(last = true, required = true, value_name = "COMMAND")]
    words: Vec<String>,
}

fn policy(text: &str) -> Result<Value, &'static str> {
    let (kind, amount) = text.split_once(':').unwrap_or((text, ""));
    match (kind, amount.parse::<f64>()) {
        ("median", _) if amount.is_empty() => Ok(json!({"type": "median_stopping"})),
        ("bandit", Ok(slack)) => Ok(json!({"type": "bandit", "slack_factor": slack})),
        ("truncation", Ok(share)) => {
            Ok(json!({"type": "truncation_selection", "truncation_percentage": share}))
        }
        _ => Err(
            "write median, bandit:0.2 (stop what is 20% behind the best) or truncation:25 (stop the worst 25%)",
        ),
    }
}

impl SweepArgs {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let (space, words) = TypedSpace::find(&self.words)?;
        let goal = [("minimize", &self.minimize), ("maximize", &self.maximize)];
        let objective = goal
            .iter()
            .find_map(|(goal, metric)| Some(json!({"goal": goal, "primary_metric": metric.as_ref()?})));
        let sampling = self.sampling(&space, objective.is_some())?;
        space.meanings.iter().for_each(note);
        let mut policy = self.stop;
        if let Some(policy) = &mut policy {
            (policy["evaluation_interval"], policy["delay_evaluation"]) = (json!(1), json!(self.stop_after));
        }
        let job = json!({
            "type": "sweep",
            "trial": {"command": command_line(&words), "code": implicit_code(), "tidegate": {"keep_files": KEEP_FILES}},
            "search_space": space.parameters,
            "sampling_algorithm": {"type": format!("{sampling:?}").to_lowercase(), "seed": self.seed},
            "objective": objective,
            "early_termination": policy,
            "limits": {
                "max_total_trials": self.options.count,
                "timeout": self.timeout.map(|time| time.as_secs()),
                "max_cost": self.options.max_cost,
                "target": self.good_enough,
            },
        });
        self.options.submit(job, format, global)
    }

    /// Refuses a sweep that has nothing to vary, no end, or nothing to judge by.
    fn sampling(&self, space: &TypedSpace, has_metric: bool) -> Result<SamplingOption, CliError> {
        let trials = self.options.count;
        let fits = space.size().is_some_and(|size| trials.is_none_or(|trials| size <= u64::from(trials)));
        let usual = if has_metric { SamplingOption::Bayesian } else { SamplingOption::Sobol };
        let sampling = self.sampling.unwrap_or(if fits { SamplingOption::Grid } else { usual });
        let judges =
            self.stop.is_some() || self.good_enough.is_some() || sampling == SamplingOption::Bayesian;
        let wrong = if space.parameters.is_empty() {
            "the command has no parameter; write one in braces and quotes, such as --lr '{0.1,0.01}' or --lr '{log:1e-5..1e-1}'"
        } else if space.size().is_none() && sampling == SamplingOption::Grid {
            "a grid needs a finite number of values; give each range a step, such as '{0.1..0.9..0.2}', or leave --sampling out"
        } else if space.size().is_none() && trials.is_none() && self.timeout.is_none() {
            "a range has more values than can be tried, so the sweep would not end; add --trials N or --timeout TIME"
        } else if judges && !has_metric {
            "these options judge trials by a metric; add --minimize METRIC or --maximize METRIC"
        } else {
            return Ok(sampling);
        };
        Err(CliError::Usage(wrong.to_owned()))
    }
}
