//! A scenario file as what is simulated: sizes come from the catalogue, and traces from their files.

use super::sizes::Sizes;
use super::trace::read_file;
use crate::error::CliError;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_planner::Micros;
use tidegate_planner::policies::Policy;
use tidegate_planner::scenario::{
    Checkpoints, PlannedPool, PlannedQuota, Scenario, Seeds, Spread, StockOuts, TeamWeight,
};
use tidegate_planner::study::{Case, Jobs, SimulatedBy, StudyWorkload};
use tidegate_planner::workload::generate::{JobSize, RunTimes};
use tidegate_planner::workload::{ColumnNames, DateOrder, Generator, TraceFormat, TraceOptions, Workload};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_spec::{
    PlanEvictions, PlanFile, PlanGenerator, PlanJobSize, PlanPool, PlanQuota, PlanRunTimes, PlanSpec,
    PlanWorkload, read_plan,
};

/// The cases of a scenario file, with what a reader must know.
pub(super) struct ReadFile {
    pub(super) title: Option<String>,
    pub(super) cases: Vec<Case>,
    pub(super) seeds: Option<Seeds>,
}

/// Reads a scenario file, and the traces that it names.
pub(super) fn read_scenario(path: &Path, sizes: &Sizes) -> Result<ReadFile, CliError> {
    let PlanFile { title, name, scenario, variations, compare_with, seeds } = read_plan(path)?;
    let folder = path.parent().map(Path::to_path_buf).unwrap_or_default();
    let mut reader = TraceCache { folder, sizes, traces: BTreeMap::new() };
    let base = reader.case(name.unwrap_or_else(|| "as described".to_owned()), &scenario)?;
    let policy = |name: &String| {
        name.parse::<Policy>()
            .map_err(|error| CliError::from(scenario.error("compare_with", error.to_string())))
    };
    let policies: Vec<Policy> = compare_with.iter().map(policy).collect::<Result<_, _>>()?;
    let mut cases = vec![base.clone()];
    for (name, variation) in &variations {
        cases.push(reader.case(name.clone(), variation)?);
    }
    cases.extend(
        policies.into_iter().map(|policy| Case { by: SimulatedBy::Reference(policy), ..base.clone() }),
    );
    Ok(ReadFile { title, cases, seeds: seeds.map(|(count, first)| Seeds { first, count }) })
}

/// The traces of jobs and of evictions that a scenario file or one of its variations names.
pub(super) fn named_files(path: &Path) -> Result<Vec<PathBuf>, CliError> {
    let PlanFile { scenario, variations, .. } = read_plan(path)?;
    let folder = path.parent().unwrap_or(path);
    let mut files = Vec::new();
    for spec in variations.iter().map(|(_, variation)| variation).chain([&scenario]) {
        if let PlanWorkload::Trace { path, .. } = &spec.workload {
            files.push(folder.join(path));
        }
        for reason in spec.pools.iter().flat_map(|pool| &pool.evictions) {
            if let PlanEvictions::Trace { path, .. } = reason {
                files.push(folder.join(path));
            }
        }
    }
    Ok(files)
}

/// Reads each trace once, though several variations use it.
struct TraceCache<'a> {
    folder: PathBuf,
    sizes: &'a Sizes,
    traces: BTreeMap<String, Arc<Workload>>,
}

impl TraceCache<'_> {
    fn case(&mut self, name: String, spec: &PlanSpec) -> Result<Case, CliError> {
        let scenario = self.scenario(spec)?;
        scenario.check().map_err(|error| {
            let (key, reason) = in_words_of_file(&error.field, &error.reason);
            spec.error(&key, reason)
        })?;
        let jobs = self.jobs(spec)?;
        if let StudyWorkload::Drawn(generator) = &jobs.source {
            let short = Generator { length: Micros::seconds(1), ..(**generator).clone() };
            short.draw(1).map_err(|error| spec.error("workload.generate", error.to_string()))?;
        }
        Ok(Case { name, by: SimulatedBy::Tidegate, scenario, jobs })
    }

    fn scenario(&self, spec: &PlanSpec) -> Result<Scenario, CliError> {
        self.sizes.check_names(spec)?;
        let mut scenario = Scenario {
            quotas: spec.quotas.iter().map(|quota| self.quota(quota)).collect(),
            teams: spec
                .teams
                .iter()
                .map(|(team, weight)| TeamWeight { team: team.clone(), weight: *weight })
                .collect(),
            checkpoints: spec.checkpoints.map(|checkpoints| Checkpoints {
                interval: checkpoints.interval.map(Millis),
                cost: Millis(checkpoints.cost),
                on_notice: checkpoints.on_notice,
                restore: Millis(checkpoints.restore),
            }),
            stops_at_requested: spec.stops_at_requested,
            length: spec.length.map(Millis),
            warm_up: Millis(spec.warm_up),
            shake: Millis(spec.shake),
            ..Scenario::default()
        };
        for (at, pool) in spec.pools.iter().enumerate() {
            let key = |name: &str| format!("pools[{at}].{name}");
            let size = self
                .sizes
                .find(&pool.size, spec)
                .map_err(|error| spec.error(&key("size"), error.to_string()))?;
            let name = size.name.clone();
            if scenario.size(&name).is_none() {
                scenario.sizes.push(size);
            }
            scenario.pools.push(self.pool(pool, name).map_err(|error| match error {
                CliError::Usage(what) => spec.error(&key("evictions"), what).into(),
                other => other,
            })?);
        }
        Ok(scenario)
    }

    fn quota(&self, quota: &PlanQuota) -> PlannedQuota {
        PlannedQuota {
            region: quota.location.clone(),
            family: quota.family.as_ref().map(|family| self.sizes.family(family)),
            tier: tier(quota.tier),
            team: quota.team.clone(),
            vcpu: quota.vcpu,
            borrow: quota.borrow,
            lend: quota.lend,
        }
    }

    fn pool(&self, pool: &PlanPool, size: String) -> Result<PlannedPool, CliError> {
        let evictions = pool.evictions.iter().map(|reason| super::evictions::read(reason, &self.folder));
        let plain = PlannedPool::new(pool.name.clone(), size, pool.max_instances);
        Ok(PlannedPool {
            tier: tier(pool.tier),
            region: pool.location.clone(),
            team: pool.team.clone(),
            min_nodes: pool.min_instances,
            idle: Millis(pool.idle),
            is_paid: pool.paid,
            order: pool.order,
            policy: pool.policy.clone(),
            boot: Spread(pool.boot.iter().copied().map(Millis).collect()),
            release: pool.release.map_or(plain.release, Millis),
            stock_outs: pool
                .stock_outs
                .map(|outs| StockOuts { every: Millis(outs.every), lasts: Millis(outs.lasts) }),
            evictions: evictions.collect::<Result<_, _>>()?,
            notice: Millis(pool.notice),
            breaks_after: pool.breaks_after.map(Millis),
            ..plain
        })
    }

    fn jobs(&mut self, spec: &PlanSpec) -> Result<Jobs, CliError> {
        let (path, format, dates, node_gpus, columns, load) = match &spec.workload {
            PlanWorkload::Drawn { generator: drawn, load } => {
                return Ok(Jobs { source: StudyWorkload::Drawn(Arc::new(generator(drawn))), load: *load });
            }
            PlanWorkload::Trace { path, format, dates, node_gpus, columns, load } => {
                (path, format, dates, node_gpus, columns, *load)
            }
        };
        let wrong = |key: &str, what: String| spec.error(&format!("workload.{key}"), what);
        let options = TraceOptions {
            format: format
                .as_ref()
                .map(|format| format.parse::<TraceFormat>())
                .transpose()
                .map_err(|what| wrong("format", what.to_string()))?,
            dates: dates
                .as_ref()
                .map(|dates| dates.parse::<DateOrder>())
                .transpose()
                .map_err(|what| wrong("dates", what.to_string()))?,
            node_gpus: node_gpus.unwrap_or(TraceOptions::default().node_gpus),
            columns: ColumnNames::of(columns.iter().map(String::as_str))
                .map_err(|what| wrong("columns", what.to_string()))?,
            ..TraceOptions::default()
        };
        let known = format!("{path} {options:?}");
        if !self.traces.contains_key(&known) {
            let file = self.folder.join(path);
            if !file.is_file() {
                return Err(wrong(
                    "trace",
                    format!("there is no file {}; the path begins at the scenario file", file.display()),
                )
                .into());
            }
            self.traces.insert(known.clone(), Arc::new(read_file(&file, &options)?));
        }
        Ok(Jobs { source: StudyWorkload::Trace(Arc::clone(&self.traces[&known])), load })
    }
}

pub(super) fn tier(tier: tidegate_spec::Tier) -> Tier {
    match tier {
        tidegate_spec::Tier::Dedicated => Tier::Dedicated,
        tidegate_spec::Tier::LowPriority => Tier::LowPriority,
    }
}

fn generator(drawn: &PlanGenerator) -> Generator {
    let size = |size: &PlanJobSize| {
        let memory_mib = size.memory.map_or(0, |memory| memory.mib());
        let needs = Resources { vcpu: size.cpus, memory_mib, gpu_milli: size.gpus.saturating_mul(1000) };
        (size.share, JobSize { instances: size.instances, needs })
    };
    Generator {
        length: Micros::seconds(drawn.length),
        begins: drawn.begins.map(WallMicros),
        hourly: drawn.jobs_per_hour.clone(),
        runs: match drawn.run_time {
            PlanRunTimes::Equal(time) => RunTimes::Equal(Micros::seconds(time)),
            PlanRunTimes::Mean(time) => RunTimes::Exponential(Micros::seconds(time)),
            PlanRunTimes::Percentiles { median, p90 } => {
                RunTimes::LogNormal { median: Micros::seconds(median), p90: Micros::seconds(p90) }
            }
        },
        overestimate: drawn.overestimate,
        sizes: drawn.sizes.iter().map(size).collect(),
        teams: drawn.teams.iter().map(|(team, jobs)| (*jobs, Arc::from(&**team))).collect(),
    }
}

/// The simulator has other names for some keys.
fn in_words_of_file(field: &str, reason: &str) -> (String, String) {
    let names = [
        ("max_nodes", "max_instances"),
        ("min_nodes", "min_instances"),
        ("policy.fallbacks", "fallbacks"),
        (".idle", ".idle_time_before_scale_down"),
    ];
    let replace =
        |text: &str| names.iter().fold(text.to_owned(), |text, (ours, file)| text.replace(ours, file));
    (replace(field), replace(reason))
}

#[cfg(test)]
#[path = "file_tests.rs"]
mod tests;
