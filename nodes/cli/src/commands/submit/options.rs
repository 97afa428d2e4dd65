//! The options of `tidegate submit` that stand for keys of a job: resources, limits, and the elements of an array.

use super::change::set;
use crate::error::CliError;
use crate::invalid_argument::InvalidArgument;
use crate::output::note;
use anyhow::Context as _;
use clap::Args;
use serde_json::{Value, json};
use std::io::Read;
use std::path::{Path, PathBuf};
use tidegate_spec::{CommandJob, FILE_LIMIT, MemorySize, SlurmOption, clock_time, parse_duration};

#[derive(Debug, Default, Args)]
pub(super) struct JobKeyOptions {
    /// Pool that runs it; overrides `compute` in the file
    #[arg(short, long, value_name = "NAME", alias = "partition")]
    pool: Option<String>,
    /// vCPU of each node that the run gets; overrides the number in the file
    #[arg(long, short_alias = 'c', alias = "cpus-per-task", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    cpus: Option<u32>,
    /// Memory on each node, such as `16Gi`; overrides the amount in the file
    #[arg(long, value_name = "AMOUNT", alias = "mem")]
    memory: Option<MemorySize>,
    /// GPUs of each node, or a part of one, such as 0.5; `A100:2` also requires the label `gpu=A100`
    #[arg(long, value_name = "[MODEL:]N", alias = "gres")]
    gpus: Option<String>,
    /// Number of nodes that start the command together
    #[arg(short = 'N', long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    nodes: Option<u32>,
    /// Time limit of an attempt, such as `90m`, `2d`, `01:30:00` or `2-00:00:00`
    #[arg(short, long, value_name = "TIME")]
    time: Option<String>,
    /// How often a command that fails is started again
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Priority from 0 to 100, or `low`, `medium` or `high`
    #[arg(long)]
    priority: Option<String>,
    /// Use low-priority VMs, in place of a pool
    #[arg(long, conflicts_with = "pool", alias = "low-priority")]
    spot: bool,
    /// Do not start the run before `tidegate run release`
    #[arg(long)]
    hold: bool,
    /// Make the run an array with these indices, such as `1-100` or `1,5,10-50:10`; `1-100%8` runs 8 at once
    #[arg(long, value_name = "INDICES", conflicts_with_all = ["count", "each", "each_line"])]
    array: Option<String>,
    /// Make the run an array with an element for each value, which it finds in TIDEGATE_ARRAY_VALUE
    #[arg(long, value_name = "A,B,...", value_delimiter = ',', conflicts_with_all = ["count", "each_line"])]
    each: Vec<String>,
    /// The same for each line of a file that is not empty
    #[arg(long, value_name = "FILE", conflicts_with = "count")]
    each_line: Option<PathBuf>,
}

/// An option, the key that it sets, and the key's new value.
type KeyChange = (&'static str, &'static str, Value);

impl JobKeyOptions {
    /// Removes the options from which the other amounts of a batch script follow, and returns them as those of `sbatch`.
    pub(super) fn take_for_script(&mut self) -> Vec<SlurmOption> {
        let counts = [("nodes", self.nodes.take()), ("cpus-per-task", self.cpus.take())];
        counts
            .into_iter()
            .filter_map(|(name, count)| Some(SlurmOption { name, value: count?.to_string() }))
            .collect()
    }

    pub(super) fn apply(&self, mut job: CommandJob) -> Result<CommandJob, CliError> {
        for (option, key, new) in self.changes()? {
            let mut value = serde_json::to_value(&job).map_err(anyhow::Error::from)?;
            set(&mut value, key, new).map_err(anyhow::Error::from)?;
            job = CommandJob::from_json(&value)
                .map_err(|error| CliError::Usage(format!("{option}: {error}")))?;
        }
        Ok(job)
    }

    pub(super) fn changes(&self) -> Result<Vec<KeyChange>, CliError> {
        let (model, gpus) = self.gpus.as_deref().map(model_and_count).unzip();
        let level = self.priority.as_deref().map(|priority| priority.parse::<i64>().map_err(|_| priority));
        let (indices, at_once) = self.array.as_deref().map(|array| cut_at(array, '%')).unzip();
        let changes = [
            ("--pool", "compute", self.pool.as_deref().map(Value::from)),
            ("--cpus", "resources.cpus", self.cpus.map(Value::from)),
            ("--memory", "resources.memory", self.memory.map(|memory| memory.to_string().into())),
            ("--gpus", "resources.gpus", gpus.map(|gpus| serde_json::from_str(gpus).unwrap_or(gpus.into()))),
            ("--gpus", "tidegate.require.gpu", model.flatten().map(Value::from)),
            ("--nodes", "resources.instance_count", self.nodes.map(Value::from)),
            ("--time", "limits.timeout", self.time.as_deref().map(time_limit).transpose()?.map(Value::from)),
            ("--retries", "tidegate.retries", self.retries.map(Value::from)),
            // A number in the file would override a word.
            ("--priority", "tidegate.priority", level.map(|level| json!(level.ok()))),
            ("--priority", "queue_settings.priority", level.and_then(Result::err).map(Value::from)),
            ("--spot", "compute", self.spot.then_some(Value::Null)),
            ("--spot", "queue_settings.job_tier", self.spot.then(|| "spot".into())),
            ("--hold", "tidegate.hold", self.hold.then_some(true.into())),
            ("--array", "tidegate.array", indices.map(Value::from)),
            ("--array", "tidegate.max_concurrent", at_once.flatten().map(Value::from)),
            ("--each", "tidegate.array", (!self.each.is_empty()).then(|| json!(self.each))),
            ("--each-line", "tidegate.array", self.each_line.as_deref().map(lines_of).transpose()?),
        ];
        Ok(changes.into_iter().filter_map(|(option, key, new)| Some((option, key, new?))).collect())
    }
}

/// The text before a separator, and that after it if there is one.
fn cut_at(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(before, after)| (before, Some(after)))
}

/// Splits `2`, `A100:2` or `A100`. Slurm writes `gpu:` before them.
fn model_and_count(text: &str) -> (Option<&str>, &str) {
    let is_model = |text: &str| text.starts_with(char::is_alphabetic) && text.contains(char::is_numeric);
    match cut_at(text.strip_prefix("gpu:").unwrap_or(text), ':') {
        (model, Some(count)) => (Some(model), count),
        (model, None) if is_model(model) => (Some(model), "1"),
        (count, None) => (None, count),
    }
}

fn time_limit(text: &str) -> Result<u64, CliError> {
    if let Ok(number @ 1..) = text.parse::<u64>() {
        note(format_args!("--time {number} is {number} seconds; for minutes, as in Slurm, write {number}m"));
    }
    parse_duration(text).or_else(|| clock_time(text)).ok_or_else(|| {
        let expected = InvalidArgument::Expected("a time such as 90m, 1h30m, 2d, 01:30:00 or 2-00:00:00");
        CliError::Usage(format!("--time {text}: {expected}"))
    })
}

fn lines_of(file: &Path) -> Result<Value, CliError> {
    let text = std::fs::File::open(file).and_then(|file| std::io::read_to_string(file.take(FILE_LIMIT + 1)));
    let text = text.with_context(|| format!("--each-line: cannot read {}", file.display()))?;
    if text.len() as u64 > FILE_LIMIT {
        let advice = "submit the file with the code, and let each element of `--count N` read its line";
        return Err(CliError::Usage(format!("--each-line: {} is too long; {advice}", file.display())));
    }
    Ok(text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim().is_empty()).collect())
}
