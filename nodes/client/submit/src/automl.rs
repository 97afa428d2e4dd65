//! `tidegate automl` creates and submits an AutoML job for a table of data.

mod target;

use super::sweep::{TrialOptions, without_arrays};
use clap::Args;
use encoding_rs::{Encoding, UTF_8};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_console::duration::parse_limit_arg;
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note};

#[derive(Debug, Args)]
#[command(mut_args = without_arrays)]
pub struct AutoMlArgs {
    /// Training data: a CSV, Excel or Parquet file, a directory of them, an MLTable directory, or `azureml:NAME@latest`
    data: PathBuf,
    /// Column to predict
    #[arg(long, value_name = "COLUMN")]
    target: String,
    /// Type of task [default: inferred from a CSV file]
    #[arg(long, value_parser = ["classification", "regression", "forecasting"])]
    task: Option<String>,
    /// Metric to rank models by [default: accuracy, or normalized_root_mean_squared_error]
    #[arg(long)]
    metric: Option<String>,
    /// Total search time of all trials
    #[arg(long = "max-time", value_name = "TIME", value_parser = parse_limit_arg, default_value = "10m")]
    budget: Duration,
    /// Only try these learners, such as `light_gbm,random_forest`
    #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
    learners: Vec<String>,
    /// Columns that the model must not use
    #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Order of day, month and year in ambiguous dates, such as 01/02/2024
    #[arg(long, value_name = "ORDER", value_parser = ["dmy", "mdy", "ymd"])]
    date_order: Option<String>,
    /// Encoding of tables without a byte order mark, such as windows-1252 [default: utf-8]
    #[arg(long, value_name = "NAME", value_parser = target::parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// Validation data to rank models on [default: cross-validation]
    #[arg(long, value_name = "DATA")]
    validation: Option<PathBuf>,
    /// Test data to score the final models on; it does not affect their ranking
    #[arg(long, value_name = "DATA")]
    test: Option<PathBuf>,
    /// Forecast the target over the times in this column
    #[arg(long, value_name = "COLUMN", required_if_eq("task", "forecasting"))]
    time_column: Option<String>,
    /// Columns that identify each time series
    #[arg(long, value_name = "A,B,...", value_delimiter = ',', requires = "time_column")]
    series: Vec<String>,
    /// Number of time steps to forecast [default: 1]
    #[arg(long, value_name = "N", requires = "time_column")]
    horizon: Option<u32>,
    #[command(flatten)]
    options: TrialOptions,
}

impl AutoMlArgs {
    pub fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let ignored: Value = self.ignore.iter().map(|column| (column.clone(), json!("ignore"))).collect();
        let forecasting = self.time_column.as_ref().map(|time| {
            json!({"time_column_name": time, "time_series_id_column_names": self.series, "forecast_horizon": self.horizon})
        });
        let job = json!({
            "type": "automl",
            "task": self.infer_task()?,
            "target_column_name": self.target,
            "primary_metric": self.metric,
            "training_data": table(&self.data),
            "validation_data": self.validation.as_deref().map(table),
            "test_data": self.test.as_deref().map(table),
            "forecasting": forecasting,
            "featurization": {"column_name_and_types": ignored, "date_order": self.date_order, "encoding": self.encoding.map(Encoding::name)},
            "training": {"allowed_training_algorithms": self.learners, "enable_model_explainability": true},
            "limits": {
                "budget": self.budget.as_secs(),
                "max_trials": self.options.count,
                "max_concurrent_trials": 1000,
                "max_cost": self.options.max_cost,
            },
        });
        self.options.submit(job, format, global)
    }

    fn infer_task(&self) -> Result<&str, CliError> {
        let others = [
            ("--ignore", &self.ignore[..]),
            ("--series", &self.series[..]),
            ("--time-column", self.time_column.as_slice()),
        ];
        let values = target::read_values(&self.data, self.encoding.unwrap_or(UTF_8), &self.target, &others)?;
        if let Some(task) = self.task.as_deref().or(self.time_column.as_ref().map(|_| "forecasting")) {
            return Ok(task);
        }
        let values = values.ok_or_else(|| {
            let data = self.data.display();
            CliError::Usage(format!(
                "the task is inferred only from a local CSV file, which {data} is not; add --task classification or --task regression"
            ))
        })?;
        let (task, why) = target::task(&values);
        note(format_args!("`{}` has {why}, so the task is {task}; --task changes that", self.target));
        Ok(task)
    }
}

fn table(path: &Path) -> Value {
    let path = if path.ends_with("MLTable") { path.with_file_name(".") } else { path.to_owned() };
    let kind = match path.metadata() {
        Ok(found) => Some(if found.is_dir() { "uri_folder" } else { "uri_file" }),
        Err(_) => None,
    };
    json!({"type": kind, "path": path.to_string_lossy()})
}
