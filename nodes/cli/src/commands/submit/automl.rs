//! `tidegate automl` makes an AutoML job of a table.

use super::sweep::{TrialOptions, without_arrays};
use crate::duration::duration;
use crate::error::CliError;
use crate::global_options::GlobalOptions;
use crate::output::{OutputFormat, note};
use anyhow::Context as _;
use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tidegate_spec::nearest;

/// So much of a file is read to tell the task.
const HEAD_BYTES: u64 = 4 << 20;
/// Whole numbers with more values than this are amounts.
const MOST_CLASSES: usize = 20;

#[derive(Debug, Args)]
#[command(mut_args = without_arrays)]
pub(crate) struct AutoMlArgs {
    /// Training data: a CSV or Parquet file, a directory of them, an MLTable directory, or `azureml:NAME@latest`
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
    #[arg(long = "max-time", alias = "budget", value_name = "TIME", value_parser = duration, default_value = "10m")]
    budget: Duration,
    /// Only try these learners, such as `light_gbm,random_forest`
    #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
    learners: Vec<String>,
    /// Columns that the model must not use
    #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
    ignore: Vec<String>,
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
    /// Number of steps that forecasts look ahead [default: 1]
    #[arg(long, value_name = "N", requires = "time_column")]
    horizon: Option<u32>,
    #[command(flatten)]
    options: TrialOptions,
}

impl AutoMlArgs {
    pub(crate) fn run(self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        let ignored: Value = self.ignore.iter().map(|column| (column.clone(), json!("ignore"))).collect();
        let forecasting = self.time_column.as_ref().map(|time| {
            json!({"time_column_name": time, "time_series_id_column_names": self.series, "forecast_horizon": self.horizon})
        });
        let job = json!({
            "type": "automl",
            "task": self.task()?,
            "target_column_name": self.target,
            "primary_metric": self.metric,
            "training_data": table(&self.data),
            "validation_data": self.validation.as_deref().map(table),
            "test_data": self.test.as_deref().map(table),
            "forecasting": forecasting,
            "featurization": {"column_name_and_types": ignored},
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

    fn task(&self) -> Result<&str, CliError> {
        let others = [
            ("--ignore", &self.ignore[..]),
            ("--series", &self.series[..]),
            ("--time-column", self.time_column.as_slice()),
        ];
        let values = target_values(&self.data, &self.target, &others)?;
        if let Some(task) = self.task.as_deref().or(self.time_column.as_ref().map(|_| "forecasting")) {
            return Ok(task);
        }
        let values = values.ok_or_else(|| {
            let data = self.data.display();
            CliError::Usage(format!(
                "only the nodes read {data}; add --task classification or --task regression"
            ))
        })?;
        let gaps = ["", "?", "-", "na", "n/a", "#n/a", "nan", "null", "none"];
        let values: Vec<&str> =
            values.iter().map(|it| it.trim()).filter(|it| !gaps.contains(&&*it.to_lowercase())).collect();
        let is_number =
            |text: &&str| text.parse::<f64>().is_ok() || text.replace(['.', ','], "").parse::<f64>().is_ok();
        let is_whole =
            |text: &&str| text.replace(',', ".").parse::<f64>().is_ok_and(|number| number.fract() == 0.0);
        let different = values.iter().collect::<BTreeSet<_>>().len();
        let are_few = different <= MOST_CLASSES.min(values.len() / 4) && values.iter().all(is_whole);
        let (task, why) = match (values.iter().all(is_number), are_few) {
            (false, _) => ("classification", "text".to_owned()),
            (true, true) => ("classification", format!("only {different} whole numbers")),
            (true, false) => ("regression", "amounts".to_owned()),
        };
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

/// The first values of a column, if the data is a delimited file here. Refuses what each trial would refuse: a column
/// that it lacks, also among those that `others` options name, and a file without rows or in another encoding.
fn target_values(
    file: &Path,
    target: &str,
    others: &[(&str, &[String])],
) -> Result<Option<Vec<String>>, CliError> {
    let is_delimited = file
        .extension()
        .is_some_and(|it| ["csv", "tsv", "txt"].iter().any(|end| it.eq_ignore_ascii_case(end)));
    if !is_delimited || file.to_string_lossy().contains(':') {
        return Ok(None);
    }
    let mut head = Vec::new();
    let read = std::fs::File::open(file).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head));
    read.with_context(|| format!("cannot read {}", file.display()))?;
    // UTF-16.
    if head.contains(&0) {
        return Ok(None);
    }
    let refuse = |what: &str| CliError::Usage(format!("{} {what}", file.display()));
    // The head may end within a character.
    if std::str::from_utf8(&head).is_err_and(|error| error.error_len().is_some()) {
        return Err(refuse("is not in UTF-8; save it so, or name its `encoding` in an MLTable file"));
    }
    let text = String::from_utf8_lossy(&head);
    let rows = |delimiter| {
        csv::ReaderBuilder::new()
            .delimiter(delimiter)
            .has_headers(false)
            .flexible(true)
            .from_reader(text.as_bytes())
    };
    let width = |delimiter: &u8| rows(*delimiter).records().flatten().next().map_or(0, |header| header.len());
    let mut rows = rows([b',', b'|', b'\t', b';'].into_iter().max_by_key(width).unwrap_or(b','))
        .into_records()
        .flatten();
    let header = rows.next().unwrap_or_default();
    let position = |option: &str, column: &str| {
        header.iter().position(|name| name == column).ok_or_else(|| {
            let advice = nearest(column, header.iter())
                .map_or("name one of them".to_owned(), |near| format!("did you mean `{near}`?"));
            let known = header.iter().take(30).collect::<Vec<_>>().join(", ");
            refuse(&format!("has no column `{column}` for {option}. Its first line has {known}; {advice}"))
        })
    };
    let at = position("--target", target)?;
    for (option, columns) in others {
        columns.iter().try_for_each(|column| position(option, column).map(drop))?;
    }
    let values: Vec<String> = rows.filter_map(|row| row.get(at).map(str::to_owned)).collect();
    if values.is_empty() {
        return Err(refuse("has no rows below its first line; name a file with rows to learn from"));
    }
    Ok(Some(values))
}
