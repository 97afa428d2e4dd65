//! The options of `tidegate submit` that set keys of a job: resources, limits, and the elements of an array.

pub(crate) mod after;

use anyhow::Context as _;
use clap::Args;
use serde_json::{Value, json};
use std::io::Read;
use std::path::{Path, PathBuf};
use tidegate_console::error::CliError;
use tidegate_console::invalid_argument::InvalidArgument;
use tidegate_console::output::note;
use tidegate_spec::changes::set;
use tidegate_spec::{
    CommandJob, FILE_LIMIT, MemorySize, PipelineDocument, SlurmOption, clock_time, parse_duration,
};

#[derive(Debug, Default, Args)]
pub(crate) struct JobKeyOptions {
    /// Pool or partition to run in
    #[arg(short, long, value_name = "NAME", alias = "partition")]
    pub(crate) pool: Option<String>,
    /// vCPUs per node
    #[arg(long, short_alias = 'c', alias = "cpus-per-task", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    cpus: Option<u32>,
    /// Memory per node, such as `16Gi`
    #[arg(long, value_name = "AMOUNT", alias = "mem")]
    memory: Option<MemorySize>,
    /// GPUs per node, such as `2`, `0.5`, `A100:2`, or `A100,H100:2` for either model
    #[arg(long, value_name = "[MODEL:]N", short_alias = 'G', aliases = ["gres", "gpu", "gpus-per-node"])]
    gpus: Option<String>,
    /// Memory that each GPU must have, such as `40Gi`
    #[arg(long, value_name = "AMOUNT")]
    gpu_memory: Option<MemorySize>,
    /// Require that all GPUs of the run are of one model
    #[arg(long)]
    same_gpu_model: bool,
    /// Number of nodes for a distributed run, or a range for an elastic one, such as `2-8` or `2-8:2`
    #[arg(short = 'N', long, value_name = "N", value_parser = parse_nodes, aliases = ["num-nodes", "instances", "instance-count"])]
    nodes: Option<NodeRange>,
    /// Use only these machines, such as `gpu[01-03],big`
    #[arg(long, value_name = "NAMES")]
    machines: Option<String>,
    /// Do not use these machines
    #[arg(long, value_name = "NAMES")]
    exclude_machines: Option<String>,
    /// Put each node of a distributed run on a machine of its own
    #[arg(long)]
    distinct_machines: bool,
    /// Time limit per attempt, such as `90m` or `01:30:00`
    #[arg(short, long, value_name = "TIME", alias = "time-limit")]
    time: Option<String>,
    /// Number of times to retry a failed command
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Directory of the project in which the program saves, such as `checkpoints`; every attempt finds it as the last
    /// one left it
    #[arg(long, value_name = "DIR")]
    checkpoint_dir: Option<String>,
    /// Arguments that the command gets only if an attempt has a save, such as `'--resume ${{save}}'`
    #[arg(long, value_name = "ARGS", allow_hyphen_values = true)]
    on_resume: Option<String>,
    /// Files or directories that are saves for `--on-resume`, such as `'out/step-*'` [default: inferred from their names]
    #[arg(long, value_name = "PATTERN")]
    save_pattern: Option<String>,
    /// File or directory of the project that is neither stored nor restored; can be repeated
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    scratch: Vec<String>,
    /// With `clean`, each attempt gets a fresh copy of the code, and only the checkpoint directory is restored
    #[arg(long, value_name = "MODE", value_parser = ["restore", "clean"])]
    restart: Option<String>,
    /// Read metrics from printed lines, such as `step {step}: loss {loss}`; can be repeated
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    metric_pattern: Vec<String>,
    /// Read metrics from the CSV or JSON Lines file of this name, such as `summary.csv`
    #[arg(long, value_name = "NAME")]
    metric_file: Option<String>,
    /// Priority from 0 to 100, or `low`, `medium` or `high`
    #[arg(long)]
    priority: Option<String>,
    /// Class of the pool, such as `debug`, with its own limits and quota
    #[arg(long, value_name = "NAME", alias = "qos")]
    class: Option<String>,
    /// Partitions in which the run may start, in order of preference
    #[arg(long, value_name = "A,B,...", value_delimiter = ',')]
    partitions: Vec<String>,
    /// Run on spot VMs instead of in a named pool
    #[arg(long, conflicts_with = "pool", alias = "use-spot")]
    spot: bool,
    /// Rent a VM that costs at most this many US dollars an hour for each node [default: twice the cheapest]
    #[arg(long, value_name = "DOLLARS", conflicts_with = "pool")]
    max_price: Option<String>,
    /// Keep the run in the queue until `tidegate release`
    #[arg(long)]
    hold: bool,
    /// Earliest start, such as `22:00`, `friday 09:00` or `now+2h`
    #[arg(long, value_name = "TIME", value_parser = tidegate_spec::resolve_begin)]
    begin: Option<String>,
    /// Allow starting where a booking may stop the run; `=false` forbids it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    cross_bookings: Option<bool>,
    /// Events to be told about, such as `failed`, `default,saved` or `none`
    #[arg(long, value_name = "EVENTS", value_delimiter = ',')]
    notify: Vec<String>,
    /// Send this run's email to another address; can be repeated
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    notify_email: Vec<String>,
    /// Tag by which `tidegate list --tag` finds the run; can be repeated
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = tag)]
    tag: Vec<(String, Option<String>)>,
    /// Submit an array with these indices, such as `1-100` or `1,5,10-50:10`; `1-100%8` runs 8 at a time
    #[arg(long, value_name = "INDICES", conflicts_with_all = ["count", "each", "each_line"], short_alias = 'a')]
    array: Option<String>,
    /// Submit an array with one element per value, passed in `TIDEGATE_ARRAY_VALUE`
    #[arg(long, value_name = "A,B,...", value_delimiter = ',', conflicts_with_all = ["count", "each_line"])]
    each: Vec<String>,
    /// Submit an array with one element per non-empty line of this file
    #[arg(long, value_name = "FILE", conflicts_with = "count")]
    each_line: Option<PathBuf>,
    /// The changes with those of a project's defaults. They are collected once, since `--each-line` may read a pipe.
    #[arg(skip)]
    collected: Option<Vec<KeyChange>>,
}

/// The value of `--nodes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NodeRange {
    min: u32,
    /// The maximum number of nodes, or `None` if the number is fixed.
    max: Option<u32>,
    step: Option<u32>,
}

const MAX_NODES_KEY: &str = "resources.max_instance_count";

/// An option, the key that it sets, and the key's new value.
type KeyChange = (&'static str, &'static str, Value);

impl JobKeyOptions {
    /// Removes `--nodes` and `--cpus`, from which a batch script's other resource amounts are derived, and returns them
    /// as `sbatch` options.
    pub(crate) fn take_for_script(&mut self) -> Vec<SlurmOption> {
        // Leave a node range in place, so that the job is rejected. As an `sbatch` option, it would silently mean its
        // minimum.
        let nodes = self.nodes.take_if(|nodes| nodes.max.is_none()).map(|nodes| nodes.min);
        let counts = [("nodes", nodes), ("cpus-per-task", self.cpus.take())];
        counts
            .into_iter()
            .filter_map(|(name, count)| Some(SlurmOption { name, value: count?.to_string() }))
            .collect()
    }

    pub(crate) fn apply(&self, mut job: CommandJob) -> Result<CommandJob, CliError> {
        for (option, key, new) in self.collect_changes()? {
            // Keep a maximum that has no effect. Removing it would change the job, and a repeated submission under the
            // same name would conflict.
            if key == MAX_NODES_KEY && new.is_null() && job.elasticity().is_none() {
                continue;
            }
            let mut value = serde_json::to_value(&job).map_err(anyhow::Error::from)?;
            set(&mut value, key, new).map_err(anyhow::Error::from)?;
            job = CommandJob::from_json(&value)
                .map_err(|error| CliError::Usage(format!("{option}: {error}")))?;
        }
        job.tags.extend(self.tag.iter().cloned());
        Ok(job)
    }

    /// Adds the tags of `--tag` to a pipeline or a sweep. Unlike with `--set`, their keys may contain dots.
    pub(crate) fn add_tags(&self, document: &mut PipelineDocument) -> Result<(), CliError> {
        if !self.tag.is_empty() {
            let mut tags = document.read_head()?.tags;
            tags.extend(self.tag.iter().cloned());
            document.json["tags"] = json!(tags);
        }
        Ok(())
    }

    /// Returns the GPU model that `--gpus` names.
    pub(crate) fn find_gpu_model(&self) -> Option<&str> {
        model_and_count(self.gpus.as_deref()?).0
    }

    /// Returns the keys that the options set, with their values as text.
    pub(crate) fn list_keys(&mut self) -> Result<Vec<(String, String)>, CliError> {
        let changes = self.collect_changes()?;
        let mut keys = Vec::new();
        for (option, key, value) in self.collected.insert(changes).iter() {
            // `--spot` and `--priority` only clear a rival key, which the caller knows.
            if value.is_null() && *key != MAX_NODES_KEY {
                continue;
            }
            let text = match (*option, &self.time, value) {
                ("--time", Some(text), _) | (_, _, Value::String(text)) => text.clone(),
                _ => value.to_string(),
            };
            keys.push(((*key).to_owned(), text));
        }
        keys.extend(
            self.tag.iter().map(|(key, value)| (format!("tags.{key}"), value.clone().unwrap_or_default())),
        );
        Ok(keys)
    }

    /// Adds `defaults`, which must set none of the keys of these options.
    pub(crate) fn add_defaults(&mut self, defaults: JobKeyOptions) -> Result<(), CliError> {
        self.collected = Some([defaults.collect_changes()?, self.collect_changes()?].concat());
        self.tag.extend(defaults.tag);
        Ok(())
    }

    pub(crate) fn collect_changes(&self) -> Result<Vec<KeyChange>, CliError> {
        if let Some(changes) = &self.collected {
            return Ok(changes.clone());
        }
        let (model, gpus) = self.gpus.as_deref().map(model_and_count).unzip();
        let level = self.priority.as_deref().map(|priority| priority.parse::<i64>().map_err(|_| priority));
        let (indices, at_once) = self.array.as_deref().map(|array| cut_at(array, '%')).unzip();
        let changes = [
            ("--pool", "compute", self.pool.as_deref().map(Value::from)),
            ("--cpus", "resources.cpus", self.cpus.map(Value::from)),
            ("--memory", "resources.memory", self.memory.map(|memory| memory.to_string().into())),
            ("--gpus", "resources.gpus", gpus.map(|gpus| serde_json::from_str(gpus).unwrap_or(gpus.into()))),
            ("--gpus", "tidegate.require.gpu", model.flatten().map(Value::from)),
            ("--gpu-memory", "tidegate.gpu_memory", self.gpu_memory.map(|memory| memory.to_string().into())),
            ("--same-gpu-model", "tidegate.same_gpu_model", self.same_gpu_model.then_some(true.into())),
            ("--nodes", "resources.instance_count", self.nodes.map(|nodes| nodes.min.into())),
            ("--nodes", MAX_NODES_KEY, self.nodes.map(|nodes| json!(nodes.max))),
            ("--nodes", "tidegate.instance_step", self.nodes.and_then(|nodes| nodes.step).map(Value::from)),
            (
                "--time",
                "limits.timeout",
                self.time.as_deref().map(parse_time_limit).transpose()?.map(Value::from),
            ),
            ("--machines", "tidegate.machines", parse_machines(self.machines.as_deref())?),
            (
                "--exclude-machines",
                "tidegate.exclude_machines",
                parse_machines(self.exclude_machines.as_deref())?,
            ),
            (
                "--distinct-machines",
                "tidegate.distinct_machines",
                self.distinct_machines.then_some(true.into()),
            ),
            ("--retries", "tidegate.retries", self.retries.map(Value::from)),
            // For a named level, also clear the file's numeric priority, which would override it.
            ("--priority", "tidegate.priority", level.map(|level| json!(level.ok()))),
            ("--priority", "queue_settings.priority", level.and_then(Result::err).map(Value::from)),
            ("--class", "tidegate.class", self.class.as_deref().map(Value::from)),
            (
                "--partitions",
                "tidegate.partitions",
                (!self.partitions.is_empty()).then(|| json!(self.partitions)),
            ),
            ("--spot", "compute", self.spot.then_some(Value::Null)),
            ("--spot", "queue_settings.job_tier", self.spot.then(|| "spot".into())),
            ("--max-price", "tidegate.max_price", self.max_price.as_deref().map(Value::from)),
            ("--hold", "tidegate.hold", self.hold.then_some(true.into())),
            ("--begin", "tidegate.begin", self.begin.as_deref().map(Value::from)),
            ("--cross-bookings", "tidegate.cross_bookings", self.cross_bookings.map(Value::from)),
            ("--notify", "tidegate.notify", (!self.notify.is_empty()).then(|| json!(self.notify))),
            (
                "--notify-email",
                "tidegate.notify_email",
                (!self.notify_email.is_empty()).then(|| json!(self.notify_email)),
            ),
            ("--array", "tidegate.array", indices.map(Value::from)),
            ("--array", "tidegate.max_concurrent", at_once.flatten().map(Value::from)),
            ("--each", "tidegate.array", (!self.each.is_empty()).then(|| json!(self.each))),
            ("--each-line", "tidegate.array", self.each_line.as_deref().map(read_lines).transpose()?),
        ];
        let changes =
            changes.into_iter().chain(self.collect_workdir_changes()).chain(self.collect_metric_changes());
        Ok(changes.filter_map(|(option, key, new)| Some((option, key, new?))).collect())
    }

    fn collect_metric_changes(&self) -> [(&'static str, &'static str, Option<Value>); 2] {
        let patterns = (!self.metric_pattern.is_empty()).then(|| json!(self.metric_pattern));
        let file = self.metric_file.as_ref().map(|name| name.replace(std::path::MAIN_SEPARATOR, "/").into());
        [
            ("--metric-pattern", "tidegate.metric_patterns", patterns),
            ("--metric-file", "tidegate.metric_file", file),
        ]
    }

    fn collect_workdir_changes(&self) -> [(&'static str, &'static str, Option<Value>); 5] {
        let convert = |path: &String| Value::from(path.replace(std::path::MAIN_SEPARATOR, "/"));
        let scratch = (!self.scratch.is_empty()).then(|| self.scratch.iter().map(convert).collect());
        [
            ("--checkpoint-dir", "tidegate.checkpoint_dir", self.checkpoint_dir.as_ref().map(convert)),
            ("--on-resume", "tidegate.on_resume", self.on_resume.as_deref().map(Value::from)),
            ("--save-pattern", "tidegate.save_pattern", self.save_pattern.as_ref().map(convert)),
            ("--scratch", "tidegate.scratch", scratch),
            ("--restart", "tidegate.restart", self.restart.as_deref().map(Value::from)),
        ]
    }
}

/// Splits `text` at the first `separator`. The second part is `None` if there is no separator.
fn cut_at(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(before, after)| (before, Some(after)))
}

fn parse_nodes(text: &str) -> Result<NodeRange, InvalidArgument> {
    let parse = |text: &str| {
        let expected = InvalidArgument::Expected(
            "a number from 1, a range such as 2-8, or one with a step such as 2-8:2",
        );
        text.parse::<u32>().ok().filter(|number| *number > 0).ok_or(expected)
    };
    let (min, rest) = cut_at(text, '-');
    let (max, step) = rest.map(|rest| cut_at(rest, ':')).unzip();
    let (min, max, step) = (parse(min)?, max.map(parse).transpose()?, step.flatten().map(parse).transpose()?);
    if max.is_some_and(|max| max < min) {
        return Err(InvalidArgument::Expected("the smaller number first, as in 2-8"));
    }
    let max = max.filter(|max| *max > min);
    Ok(NodeRange { min, max, step: max.and(step) })
}

fn tag(text: &str) -> Result<(String, Option<String>), InvalidArgument> {
    match cut_at(text, '=') {
        ("", _) => Err(InvalidArgument::Expected("KEY or KEY=VALUE")),
        (key, value) => Ok((key.to_owned(), value.map(str::to_owned))),
    }
}

/// Splits a `--gpus` value such as `2`, `A100:2` or `A100` into a model and a count. Slurm's prefix `gpu:` is ignored.
fn model_and_count(text: &str) -> (Option<&str>, &str) {
    let is_model = |text: &str| text.starts_with(char::is_alphabetic) && text.contains(char::is_numeric);
    match cut_at(text.strip_prefix("gpu:").unwrap_or(text), ':') {
        (model, Some(count)) => (Some(model), count),
        (model, None) if is_model(model) => (Some(model), "1"),
        (count, None) => (None, count),
    }
}

fn parse_machines(list: Option<&str>) -> Result<Option<Value>, CliError> {
    let names = list.map(tidegate_spec::expand_host_list).transpose();
    Ok(names.map_err(|error| CliError::Usage(error.to_string()))?.map(Value::from))
}

fn parse_time_limit(text: &str) -> Result<u64, CliError> {
    if let Ok(number @ 1..) = text.parse::<u64>() {
        note(format_args!("--time {number} is {number} seconds; for minutes, as in Slurm, write {number}m"));
    }
    parse_duration(text).or_else(|| clock_time(text)).ok_or_else(|| {
        let expected = InvalidArgument::Expected("a time such as 90m, 1h30m, 2d, 01:30:00 or 2-00:00:00");
        CliError::Usage(format!("--time {text}: {expected}"))
    })
}

fn read_lines(file: &Path) -> Result<Value, CliError> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(file).and_then(|file| file.take(FILE_LIMIT + 1).read_to_end(&mut bytes));
    let unreadable = || format!("--each-line: cannot read {}", file.display());
    if read.with_context(unreadable)? as u64 > FILE_LIMIT {
        let advice = "submit the file with the code, and let each element of `--count N` read its line";
        return Err(CliError::Usage(format!("--each-line: {} is too long; {advice}", file.display())));
    }
    let text = tidegate_os::text::decode(&bytes).with_context(unreadable)?;
    Ok(text.lines().filter(|line| !line.trim().is_empty()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_flag_replaces_the_jobs_instance_range() {
        let apply = |nodes: &str| {
            let job = json!({"command": "x", "resources": {"instance_count": 2, "max_instance_count": 6}});
            let options =
                JobKeyOptions { nodes: Some(parse_nodes(nodes).unwrap()), ..JobKeyOptions::default() };
            let job = options.apply(CommandJob::from_json(&job).unwrap()).unwrap();
            (job.instance_count(), job.elasticity().map(|range| (range.max, range.step)))
        };
        assert_eq!([apply("4"), apply("3-3")], [(4, None), (3, None)]);
        assert_eq!([apply("1-8"), apply("4-8:2")], [(1, Some((8, 1))), (4, Some((8, 2)))]);
        for wrong in ["0", "0-4", "8-2", "2-", "-4", "2-8:0", "2:2", "2-4-8"] {
            assert!(parse_nodes(wrong).is_err(), "{wrong}");
        }
    }
}
