//! `tidegate metric` logs metrics, parameters and tags of a run, from within its command.

use clap::Args;
use serde_json::{Value, json};
use tidegate_api::MetricValue;
use tidegate_client::{RunPortError, log_from_run};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_os::env_vars::{TIDEGATE_RUN_API, TIDEGATE_RUN_TOKEN};

#[derive(Debug, Args)]
pub(crate) struct MetricArgs {
    /// Metrics, each as NAME=NUMBER or NAME NUMBER
    #[arg(value_name = "METRIC", allow_negative_numbers = true, required_unless_present_any = ["param", "tag"])]
    metrics: Vec<String>,
    /// Step or epoch of the metrics
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    step: i64,
    /// Parameters of the run
    #[arg(long, value_name = "NAME=VALUE", num_args = 1..)]
    param: Vec<String>,
    /// Tags of the run
    #[arg(long, value_name = "KEY=VALUE", num_args = 1..)]
    tag: Vec<String>,
}

impl MetricArgs {
    pub(crate) fn run(&self, format: OutputFormat) -> Result<(), CliError> {
        let batch = json!({"metrics": self.parse_points()?, "params": parse_pairs(&self.param)?, "tags": parse_pairs(&self.tag)?});
        let (Ok(url), Ok(token)) = (std::env::var(TIDEGATE_RUN_API), std::env::var(TIDEGATE_RUN_TOKEN))
        else {
            return Err(CliError::Usage(format!(
                "`tidegate metric` only works inside a run: {TIDEGATE_RUN_API} is not set"
            )));
        };
        match log_from_run(&url, &token, &batch, || note("waiting for the agent of this node")) {
            Ok(()) => format.print(&batch, |_| String::new()),
            Err(RunPortError::Refused(problem)) => Err(CliError::Refused(problem)),
            Err(error) => Err(CliError::Unreachable(error.to_string())),
        }
    }

    fn parse_points(&self) -> Result<Vec<Value>, CliError> {
        let now = tidegate_os::clock::read_wall().as_millis() as u64;
        let mut args = self.metrics.iter();
        let mut points = Vec::new();
        while let Some(arg) = args.next() {
            let (key, text) =
                arg.split_once('=').unwrap_or_else(|| (arg, args.next().map_or("", String::as_str)));
            let number: f64 = text.trim().parse().map_err(|_| {
                CliError::Usage(format!(
                    "the metric `{key}` needs a number, not `{text}`; for a text use --param or --tag"
                ))
            })?;
            points
                .push(json!({"key": key, "value": MetricValue(number), "timestamp": now, "step": self.step}));
        }
        Ok(points)
    }
}

fn parse_pairs(given: &[String]) -> Result<Vec<Value>, CliError> {
    let pair = |text: &String| match text.split_once('=') {
        Some((key, value)) => Ok(json!({"key": key, "value": value})),
        None => Err(CliError::Usage(format!(
            "`{text}` has no value; write NAME=VALUE, and metrics before --param and --tag"
        ))),
    };
    given.iter().map(pair).collect()
}
