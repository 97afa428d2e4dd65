//! `scontrol update` changes a job.

use super::machines::SlurmCluster;
use super::policy::{apply_nice, find_class};
use super::record::SlurmJob;
use super::saved_login::call_as_owner;
use super::scontrol::{find_jobs, find_whole_run};
use std::rc::Rc;
use tidegate_api::{DependsOnName, RunChange, RunDependency, Timestamp};
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_spec::{SlurmDependency, SlurmOption, resolve_slurm_begin};
use tidegate_types::sorting::CompactSort;

const KNOWN: &str = "`JobId` with `TimeLimit`, `StartTime`, `Dependency`, `Partition`, `QOS`, `Account`, `Nice`, `NumNodes` and \
    `ArrayTaskThrottle`";

fn refuse(what: impl std::fmt::Display) -> CliError {
    CliError::Usage(format!("scontrol: {what}"))
}

fn refuse_unknown(word: &str) -> CliError {
    refuse(format_args!("`update {word}` has no counterpart in Tidegate, which has {KNOWN}"))
}

pub(crate) fn run(cluster: &Rc<SlurmCluster>, words: &[String]) -> Result<(), CliError> {
    // Slurm also accepts `job 7` for `JobId=7`.
    let line = words.join(" ").replacen("job ", "job=", 1);
    let mut pairs = Vec::new();
    for word in line.split_whitespace() {
        let (key, value) = word.split_once('=').ok_or_else(|| refuse_unknown(word))?;
        pairs.push((key.to_lowercase(), value));
    }
    let id = pairs
        .extract_if(.., |(key, _)| *key == "jobid" || *key == "job")
        .last()
        .ok_or_else(|| refuse_unknown(&line))?
        .1;
    // The class depends on the partition, and the priority on both.
    pairs.compact_sort_by_key(|(key, _)| (key != "partition", key != "qos"));
    for job in find_whole_runs(cluster, id)? {
        let mut change = RunChange::default();
        pairs.iter().try_for_each(|(key, value)| add_change(&job, &mut change, key, value))?;
        let revives = change.after.is_some() && job.is_over();
        if revives && !job.has_missed_dependency()? {
            return Err(refuse(format_args!("job {} has ended, so it waits for nothing", job.id())));
        }
        let releases = revives && job.find_missed_mark()? == Some("queued");
        let name = &job.summary().name;
        call_as_owner(job.client(), &|client| client.change_run(name, &change))?;
        if revives {
            call_as_owner(job.client(), &|client| client.retry_run(name, None))?;
        }
        if releases {
            call_as_owner(job.client(), &|client| client.release_run(name))?;
        }
        if change.pool.is_some() && change.partitions.is_none() && pairs.iter().all(|(key, _)| key != "qos") {
            let class = change.class.as_ref().or(job.details()?.settings.class.as_ref());
            // A job has one class for both its partition and its QOS, so the result can be a surprise.
            if let Some(class) = class.filter(|class| !class.is_empty()) {
                note(format_args!(
                    "scontrol: job {} has the class {class}, which is listed as its QOS; `QOS=` removes it",
                    job.array_id()
                ));
            }
        }
    }
    Ok(())
}

/// Returns one job for each run that an ID names. The tasks of some arrays are separate runs.
fn find_whole_runs(cluster: &Rc<SlurmCluster>, id: &str) -> Result<Vec<SlurmJob>, CliError> {
    let first = find_whole_run(cluster, id)?;
    if first.task.is_some() && first.element().is_none() { find_jobs(cluster, id) } else { Ok(vec![first]) }
}

fn add_change(job: &SlurmJob, change: &mut RunChange, key: &str, value: &str) -> Result<(), CliError> {
    let cluster = &job.run.cluster;
    let invalid = |advice: &str| refuse(format_args!("Invalid {key} `{value}`; {advice}"));
    let pool = cluster.find_pool(change.pool.as_ref().unwrap_or(&job.summary().pool));
    match key {
        "timelimit" | "timelimit+" | "timelimit-" => {
            change.timeout = Some(parse_time_limit(job, &format!("{}{value}", &key[9..]))?)
        }
        "arraytaskthrottle" => {
            change.max_concurrent = Some(value.parse().map_err(|_| invalid("give a number"))?)
        }
        "numnodes" => {
            let option = SlurmOption { name: "nodes", value: value.to_owned() };
            change.instance_count = Some(option.count().map_err(|_| invalid("give a number from 2"))?)
        }
        "starttime" | "eligibletime" => {
            change.begin = Some(Timestamp(resolve_slurm_begin(value).map_err(refuse)?))
        }
        "dependency" => change.after = Some(parse_dependencies(cluster, value)?),
        "account" => {
            change.team = Some(cluster.find_team(value)?.ok_or_else(|| invalid("`sshare -U` lists yours"))?)
        }
        "qos" => {
            let class = pool.and_then(|pool| find_class(pool, value)).or(value.is_empty().then_some(""));
            change.class = Some(class.ok_or_else(|| invalid("see `sacctmgr show qos`"))?.to_owned());
        }
        "partition" if let Some(pool) = value.split(',').find_map(|name| cluster.find_owning_pool(name)) => {
            change.pool = Some(pool.name.clone());
            change.partitions = Some(value.split(',').map(str::to_owned).collect());
        }
        "partition" => {
            let (pool, class) = cluster
                .find_partition(value, Some(&job.summary().pool))?
                .ok_or_else(|| invalid("see `sinfo`"))?;
            // A class that the job has from its partition, or by default, does not follow it.
            let default = job.find_pool().and_then(|own| own.tidegate["default_class"].as_str());
            let is_in_class =
                job.details()?.settings.partition.is_none() && job.find_partition()? != job.summary().pool;
            let drops_class = is_in_class || job.details()?.settings.class.as_deref() == default;
            change.class = class.or(drops_class.then(String::new));
            change.pool = Some(pool.name);
        }
        "nice" => {
            let (nice, pool) = value.parse().ok().zip(pool).ok_or_else(|| invalid("give a number from 0"))?;
            let class = change
                .class
                .as_deref()
                .or(job.details()?.settings.class.as_deref())
                .filter(|class| !class.is_empty());
            let partition =
                change.partitions.iter().flatten().next().or(job.details()?.settings.partition.as_ref());
            let class = class.or(pool.tidegate["default_class"].as_str());
            change.priority = Some(apply_nice(pool, partition.map(String::as_str), class, nice));
        }
        _ => return Err(refuse_unknown(key)),
    }
    Ok(())
}

fn parse_dependencies(cluster: &Rc<SlurmCluster>, text: &str) -> Result<Vec<RunDependency>, CliError> {
    let option = SlurmOption { name: "dependency", value: if text == "0" { "" } else { text }.to_owned() };
    let mut after = Vec::new();
    for condition in option.parse_dependencies().map_err(refuse)? {
        let (id, on) = match condition {
            SlurmDependency::Job { id, on: "completed" } => (id, DependsOnName::Completed),
            SlurmDependency::Job { id, on: "failed" } => (id, DependsOnName::Failed),
            SlurmDependency::Job { id, on: "ended" } => (id, DependsOnName::Ended),
            _ => {
                return Err(refuse(
                    "`update` takes only `afterok`, `afternotok` and `afterany`; submit the job again",
                ));
            }
        };
        after.extend(
            find_whole_runs(cluster, &id)?
                .iter()
                .map(|job| RunDependency { run: job.summary().name.clone(), on }),
        );
    }
    Ok(after)
}

/// Returns the new limit in seconds, or 0 for none. A sign changes the present limit.
fn parse_time_limit(job: &SlurmJob, text: &str) -> Result<u64, CliError> {
    let option = SlurmOption { name: "time", value: text.trim_start_matches(['+', '-']).to_owned() };
    let seconds = option.parse_seconds().map_err(|error| CliError::Usage(format!("scontrol: {error}")))?;
    let changed = match text.as_bytes().first() {
        Some(b'+') => job.find_time_limit()?.map(|limit| limit + seconds),
        Some(b'-') => {
            job.find_time_limit()?.and_then(|limit| limit.checked_sub(seconds)).filter(|limit| *limit > 0)
        }
        _ => Some(seconds),
    };
    changed.ok_or_else(|| {
        CliError::Usage(format!("scontrol: job {} has no time limit that can change by {text}", job.id()))
    })
}
