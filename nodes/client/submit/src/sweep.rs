//! `tidegate sweep` creates and submits a sweep of a typed command.

mod spaces;

use super::SubmitArgs;
use super::command_line::command_line_with;
use super::options::JobKeyOptions;
use super::source::{JobSource, SourceJob, build_typed_job};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use spaces::TypedSpace;
use std::time::Duration;
use tidegate_client::Client;
use tidegate_console::duration::parse_limit_arg;
use tidegate_console::error::CliError;
use tidegate_console::follow::{self, trials};
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};
use tidegate_spec::{Document, PipelineDocument, read_str};

/// The options of commands that submit trials.
#[derive(Debug, Args)]
pub(crate) struct TrialOptions {
    /// Name of the run [default: a random name]
    #[arg(short, long)]
    name: Option<String>,
    /// Maximum number of trials
    #[arg(long = "trials", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) count: Option<u32>,
    /// Maximum number of trials that run at once
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_concurrent: Option<u32>,
    /// Stop when the trials have cost this much on rented VMs
    #[arg(long, value_name = "DOLLARS")]
    pub(crate) max_cost: Option<f64>,
    /// Skip the trials that have run before with the same code, environment, declared inputs and values
    #[arg(long)]
    reuse: bool,
    /// Print the name of the run, and do not wait for it
    #[arg(long = "no-wait", alias = "detach")]
    detach: bool,
    /// Wait until the run ends; this is the default
    #[arg(long, conflicts_with_all = ["detach", "dry_run"])]
    wait: bool,
    /// Show where and when the trials would start, without submitting them
    #[arg(long)]
    dry_run: bool,
    /// Requirements file, image, registered environment, virtual environment, or `active`
    #[arg(long, value_name = "ENV")]
    environment: Option<String>,
    /// Also give the run an ignored path of any size, `.git` for the current commit, `PATH=SOURCE` for other data, or
    /// `run:NAME` or `checkpoint:NAME` for the files of a run; can be repeated
    #[arg(long, value_name = "PATH")]
    include: Vec<String>,
    /// Set an environment variable; without a value, it is copied from your shell; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Label that a trial's machine must have, such as `gpu=A100`; can be repeated
    #[arg(long, value_name = "LABEL=VALUE")]
    require: Vec<String>,
    /// Experiment that the run belongs to [default: the name of the current directory]
    #[arg(long, value_name = "NAME")]
    experiment: Option<String>,
    /// Team to charge for fair share
    #[arg(long)]
    team: Option<String>,
    /// Set any key of the job file; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    keys: JobKeyOptions,
    /// The checkpoint from which each trial starts. Only `tidegate sweep` has an option for it.
    #[arg(skip)]
    from_checkpoint: Option<String>,
    /// Whether the project's defaults are ignored. Only `tidegate sweep` has an option for it.
    #[arg(skip)]
    no_defaults: bool,
}

/// Hides `arg` from the help if it is an array option, because trials cannot be arrays.
pub(crate) fn without_arrays(arg: clap::Arg) -> clap::Arg {
    let is_of_array = ["array", "each", "each_line"].contains(&arg.get_id().as_str());
    if is_of_array { arg.hide(true) } else { arg }
}

impl TrialOptions {
    /// Submits `job` as `tidegate submit` would submit a file with the same content. Keys whose value is null are left
    /// out.
    pub(crate) fn submit(
        self,
        mut job: Value,
        format: OutputFormat,
        global: &GlobalOptions,
    ) -> Result<(), CliError> {
        job["is_deterministic"] = json!(self.reuse.then_some(true));
        drop_nulls(&mut job);
        let Document::Pipeline(mut document) = read_str(&job.to_string(), "the options", ".")? else {
            return Err(anyhow::anyhow!("the options make no sweep").into());
        };
        // The reader keeps the text of each choice, which here is how JSON prints it and not how it was typed.
        if let Some(space) = job.get_mut("search_space") {
            document.json["search_space"] = space.take();
        }
        let TrialOptions {
            name,
            max_concurrent,
            dry_run,
            environment,
            include,
            env,
            require,
            experiment,
            team,
            set,
            keys,
            from_checkpoint,
            ..
        } = self;
        let stream = !self.detach && format == OutputFormat::Table;
        let wait = !self.detach && !stream;
        let rest = SubmitArgs { name, max_concurrent, dry_run, stream, wait, keys, ..SubmitArgs::default() };
        let mut submit = SubmitArgs {
            no_defaults: self.no_defaults,
            environment,
            include,
            env,
            require,
            experiment,
            team,
            set,
            from_checkpoint,
            has_printed_ranges: true,
            ..rest
        };
        // The source text is dropped, so that errors name no lines of a file that the user never wrote.
        let sweep = SourceJob::Pipeline(Box::new(PipelineDocument::from_json(document.json)));
        let source = JobSource::Args(&[]);
        let defaults = submit.add_project_defaults(&sweep, source)?;
        submit
            .submit_read((sweep, None), Some(source), format, global, None)
            .inspect_err(|error| defaults.note_blame(error))
    }
}

impl SubmitArgs {
    /// Shows the trials of a sweep while they run, and the best ones at the end. Logs are not printed, because there
    /// would be too many to read.
    pub(crate) fn follow_sweep(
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
        follow::conclude(client, &status, false)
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
    /// Every combination once
    Grid,
    /// Randomly chosen points
    Random,
    /// Points that cover the space evenly
    Sobol,
    /// Points near the best ones so far
    Bayesian,
}

#[derive(Debug, Args)]
#[command(mut_args = without_arrays)]
pub struct SweepArgs {
    /// Metric to minimize
    #[arg(long, value_name = "METRIC", conflicts_with = "maximize")]
    minimize: Option<String>,
    /// Metric to maximize
    #[arg(long, value_name = "METRIC")]
    maximize: Option<String>,
    /// Which of a trial's metric values to rank by [default: best]
    #[arg(long, value_name = "WHICH", value_parser = ["best", "last"])]
    score: Option<String>,
    /// Sampling method [default: grid if there are enough trials for it, otherwise bayesian]
    #[arg(long, value_name = "HOW")]
    sampling: Option<SamplingOption>,
    /// Random seed for sampling
    #[arg(long, value_name = "N")]
    seed: Option<u32>,
    /// Stop poor trials early: `median`, `bandit:SLACK` such as `bandit:0.2`, or `truncation:PERCENT`
    #[arg(long, value_name = "POLICY", value_parser = parse_policy)]
    stop: Option<Value>,
    /// Number of values that a trial must log before it can be stopped early
    #[arg(long, value_name = "N", default_value_t = 5, requires = "stop")]
    stop_after: u32,
    /// End the sweep as soon as a completed trial reaches this value
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    good_enough: Option<f64>,
    /// End the sweep after this time, such as `8h`
    #[arg(long = "max-time", value_name = "TIME", value_parser = parse_limit_arg)]
    timeout: Option<Duration>,
    /// Start each trial from the last checkpoint of this run, or with `RUN@N` from its save N
    #[arg(long, value_name = "RUN")]
    from_checkpoint: Option<String>,
    /// Ignore the project's `tidegate.toml` or `[tool.tidegate]`
    #[arg(long)]
    no_defaults: bool,
    #[command(flatten)]
    options: TrialOptions,
    /// Command to run for each trial, with its parameters in braces
    #[arg(last = true, required = true, value_name = "COMMAND")]
    words: Vec<String>,
}

fn parse_policy(text: &str) -> Result<Value, &'static str> {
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
    pub fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let (space, args) = TypedSpace::find(&self.words)?;
        let goal = [("minimize", &self.minimize), ("maximize", &self.maximize)];
        let objective = goal.iter().find_map(|(goal, metric)| {
            Some(json!({"goal": goal, "primary_metric": metric.as_ref()?, "score": self.score}))
        });
        let sampling = self.choose_sampling(&space, objective.is_some())?;
        space.meanings.iter().for_each(note);
        let mut policy = self.stop;
        if let Some(policy) = &mut policy {
            policy["evaluation_interval"] = json!(1);
            policy["delay_evaluation"] = json!(self.stop_after);
        }
        let mut trial = build_typed_job(&args);
        trial["command"] = json!(command_line_with(&args, |arg| space.expand_switch(arg)));
        let mut job = json!({
            "type": "sweep",
            "trial": trial,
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
        // Without a stated base, positive exponents can be refused as values that were written by mistake.
        let has_positive_exponents = |parameter: &Value| {
            parameter["type"].as_str().is_some_and(|kind| kind.ends_with("loguniform"))
                && parameter["min_value"].as_f64() > Some(0.0)
        };
        if job["search_space"].as_object().is_some_and(|all| all.values().any(has_positive_exponents)) {
            job["sampling_algorithm"]["logbase"] = json!("e");
        }
        TrialOptions { from_checkpoint: self.from_checkpoint, no_defaults: self.no_defaults, ..self.options }
            .submit(job, format, global)
    }

    /// Returns the sampling method of `--sampling`, or else the default for `space`. Fails if the sweep has no
    /// parameter, would never end, or needs a metric and has none.
    fn choose_sampling(&self, space: &TypedSpace, has_metric: bool) -> Result<SamplingOption, CliError> {
        let trials = self.options.count;
        let fits = space.size().is_some_and(|size| trials.is_none_or(|trials| size <= u64::from(trials)));
        let default = if has_metric { SamplingOption::Bayesian } else { SamplingOption::Sobol };
        let sampling = self.sampling.unwrap_or(if fits { SamplingOption::Grid } else { default });
        let judges = self.stop.is_some()
            || self.score.is_some()
            || self.good_enough.is_some()
            || sampling == SamplingOption::Bayesian;
        let wrong = if space.parameters.is_empty() {
            "the command has no parameter; write one in braces and quotes, such as --lr '{0.1,0.01}' or --lr '{log:1e-5..1e-1}'"
        } else if space.size().is_none() && sampling == SamplingOption::Grid {
            "a grid needs a finite number of values; give each range a step, such as '{0.1..0.9..0.2}', or leave --sampling out"
        } else if space.size().is_none() && trials.is_none() && self.timeout.is_none() {
            "a range has more values than can be tried, so the sweep would not end; add --trials N or --max-time TIME"
        } else if judges && !has_metric {
            "these options judge trials by a metric; add --minimize METRIC or --maximize METRIC"
        } else {
            return Ok(sampling);
        };
        Err(CliError::Usage(wrong.to_owned()))
    }
}
