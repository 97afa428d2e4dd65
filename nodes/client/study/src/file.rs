//! Converts a scenario file into the cases to simulate. Sizes come from the catalogue, and traces from their files.

mod elastic;
mod machines;
mod market;
mod run_quotas;
mod serverless;
#[cfg(test)]
mod tests;

use crate::error::PlanError;
use crate::sizes::Sizes;
use crate::trace::read_file;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidegate_planner::Micros;
use tidegate_planner::policies::Policy;
use tidegate_planner::scenario::{Checkpoints, PlannedPool, PlannedQuota, Scenario, Seeds, TeamWeight};
use tidegate_planner::study::{Case, Jobs, SimulatedBy, StudyWorkload};
use tidegate_planner::workload::cutting::CutTo;
use tidegate_planner::workload::generate::{DrawnUser, JobSize, RunTimes};
use tidegate_planner::workload::{
    ColumnNames, DateOrder, Generator, TraceEncoding, TraceFormat, TraceOptions, Workload, WorkloadJob,
};
use tidegate_scheduler::resources::{Resources, Tier};
use tidegate_scheduler::time::{Millis, WallMicros};
use tidegate_spec::{
    PlanEvictions, PlanFile, PlanGenerator, PlanJobSize, PlanMarket, PlanPool, PlanQuota, PlanRunTimes,
    PlanSpec, PlanUser, PlanWorkload, read_plan,
};

/// The content of a scenario file, converted into the cases to simulate.
pub(crate) struct ReadFile {
    pub(crate) title: Option<String>,
    /// The scenario as written, without its variations.
    pub(crate) spec: PlanSpec,
    pub(crate) cases: Vec<Case>,
    pub(crate) seeds: Seeds,
}

/// Reads a scenario file, and the traces that it names.
pub(crate) fn read_scenario(path: &Path, sizes: &Sizes) -> Result<ReadFile, PlanError> {
    let PlanFile { title, name, scenario, variations, compare_with, seeds } = read_plan(path)?;
    let folder = path.parent().map(Path::to_path_buf).unwrap_or_default();
    let mut reader = TraceCache { folder, sizes, traces: BTreeMap::new() };
    let base = reader.build_case(name.unwrap_or_else(|| "as described".to_owned()), &scenario)?;
    let policy = |name: &String| {
        name.parse::<Policy>()
            .map_err(|error| PlanError::from(scenario.error("compare_with", error.to_string())))
    };
    let policies: Vec<Policy> = compare_with.iter().map(policy).collect::<Result<_, _>>()?;
    let mut cases = vec![base.clone()];
    for (name, variation) in &variations {
        cases.push(reader.build_case(name.clone(), variation)?);
    }
    cases.extend(
        policies.into_iter().map(|policy| Case { by: SimulatedBy::Reference(policy), ..base.clone() }),
    );
    let seeds = seeds.map(|(count, first)| Seeds { first, count }).unwrap_or_default();
    Ok(ReadFile { title, spec: scenario, cases, seeds })
}

/// Returns the paths of the job traces and eviction traces that the scenario file at `path` or one of its variations
/// names.
pub fn list_named_files(path: &Path) -> Result<Vec<PathBuf>, PlanError> {
    let PlanFile { scenario, variations, .. } = read_plan(path)?;
    let folder = path.parent().unwrap_or(path);
    let mut files = Vec::new();
    for spec in variations.iter().map(|(_, variation)| variation).chain([&scenario]) {
        if let PlanWorkload::Trace { path, .. } = &spec.workload {
            files.push(folder.join(path));
        }
        let markets = spec
            .pools
            .iter()
            .map(|pool| &pool.market)
            .chain(spec.serverless.iter().map(|serverless| &serverless.market));
        for reason in markets.flat_map(PlanMarket::list_evictions) {
            if let PlanEvictions::Trace { path, .. } = reason {
                files.push(folder.join(path));
            }
        }
    }
    Ok(files)
}

/// A builder of cases that caches traces, so that each is read once even if several variations use it.
struct TraceCache<'a> {
    folder: PathBuf,
    sizes: &'a Sizes,
    traces: BTreeMap<String, Arc<Workload>>,
}

impl TraceCache<'_> {
    fn build_case(&mut self, name: String, spec: &PlanSpec) -> Result<Case, PlanError> {
        let mut scenario = self.build_scenario(spec)?;
        scenario.check().map_err(|error| {
            let (key, reason) = translate_key_names(&find_file_key(&error.field, spec), &error.reason);
            spec.error(&key, reason)
        })?;
        let mut jobs = self.load_jobs(spec)?;
        elastic::check_matches(spec, &jobs.source)?;
        if let StudyWorkload::Trace(trace) = &mut jobs.source
            && let Some(cut) = trace.cut_for(&Vec::from_iter(&scenario.sizes), CutTo::WholeNode)
        {
            *trace = Arc::new(cut);
        }
        if let StudyWorkload::Drawn(generator) = &jobs.source {
            let short = Generator { length: Micros::seconds(1), ..(**generator).clone() };
            short.draw(1).map_err(|error| spec.error("workload.generate", error.to_string()))?;
        }
        serverless::drop_unusable_offers(&mut scenario, &list_job_shapes(&jobs.source));
        Ok(Case { name, by: SimulatedBy::Tidegate, scenario, jobs })
    }

    fn build_scenario(&self, spec: &PlanSpec) -> Result<Scenario, PlanError> {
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
            resumes: spec.checkpoints.is_some_and(|checkpoints| checkpoints.resumes),
            elastic: elastic::read(spec),
            operators: spec.operators.clone(),
            bookings: spec.bookings.iter().map(|booking| machines::convert_booking(booking, spec)).collect(),
            crosses_bookings: spec.cross_bookings,
            stops_at_requested: spec.stops_at_requested,
            length: spec.length.map(Millis),
            warm_up: Millis(spec.warm_up),
            shake: Millis(spec.shake),
            ..Scenario::default()
        };
        for (at, pool) in spec.pools.iter().enumerate() {
            let key = |name: &str| format!("pools[{at}].{name}");
            let mut planned = build_planned_pool(pool);
            market::apply(&mut planned, (&format!("pools[{at}]"), &pool.market), spec, &self.folder)?;
            scenario.pools.push(planned);
            if pool.machines.is_empty() {
                let size = self.sizes.find(&pool.size, spec);
                let size = size.map_err(|error| spec.error(&key("size"), error.to_string()))?;
                scenario.pools[at].size = scenario.add_size(size);
            } else {
                machines::add_machines(&mut scenario, at, spec, self.sizes)?;
            }
        }
        serverless::add_offers(&mut scenario, spec, self.sizes, &self.folder)?;
        scenario.run_quotas = run_quotas::read(spec, &scenario)?;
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

    fn load_jobs(&mut self, spec: &PlanSpec) -> Result<Jobs, PlanError> {
        match &spec.workload {
            PlanWorkload::Drawn { generator: drawn, load } => {
                Ok(Jobs { source: StudyWorkload::Drawn(Arc::new(generator(drawn))), load: *load })
            }
            PlanWorkload::Trace { path, format, encoding, dates, node_gpus, columns, load } => {
                let format = format.as_deref().map(str::parse::<TraceFormat>).transpose();
                let encoding = encoding.as_deref().map(str::parse::<TraceEncoding>).transpose();
                let dates = dates.as_deref().map(str::parse::<DateOrder>).transpose();
                let columns = ColumnNames::of(columns.iter().map(String::as_str));
                let defaults = TraceOptions::default();
                let options = TraceOptions {
                    format: format.map_err(|error| spec.error("workload.format", error.to_string()))?,
                    encoding: encoding.map_err(|error| spec.error("workload.encoding", error.to_string()))?,
                    dates: dates.map_err(|error| spec.error("workload.dates", error.to_string()))?,
                    columns: columns.map_err(|error| spec.error("workload.columns", error.to_string()))?,
                    node_gpus: node_gpus.unwrap_or(defaults.node_gpus),
                    ..defaults
                };
                Ok(Jobs { source: StudyWorkload::Trace(self.trace(path, &options, spec)?), load: *load })
            }
        }
    }

    fn trace(
        &mut self,
        path: &str,
        options: &TraceOptions,
        spec: &PlanSpec,
    ) -> Result<Arc<Workload>, PlanError> {
        let key = format!("{path} {options:?}");
        if let Some(known) = self.traces.get(&key) {
            return Ok(Arc::clone(known));
        }
        let file = self.folder.join(path);
        if !file.is_file() {
            let what = format!("there is no file {}; the path begins at the scenario file", file.display());
            return Err(spec.error("workload.trace", what).into());
        }
        let workload = Arc::new(read_file(&file, options)?);
        self.traces.insert(key, Arc::clone(&workload));
        Ok(workload)
    }
}

fn build_planned_pool(pool: &PlanPool) -> PlannedPool {
    PlannedPool {
        tier: tier(pool.tier),
        region: pool.location.clone(),
        team: pool.team.clone(),
        min_nodes: pool.min_instances,
        idle: Millis(pool.idle),
        is_paid: pool.paid,
        order: pool.order,
        policy: pool.policy.clone(),
        options: pool.options.clone(),
        ..PlannedPool::new(pool.name.clone(), pool.size.clone(), pool.max_instances)
    }
}

pub(crate) fn tier(tier: tidegate_spec::Tier) -> Tier {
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
    let user = |user: &PlanUser| {
        (
            user.share,
            DrawnUser { name: user.name.as_str().into(), team: user.team.as_deref().map(Into::into) },
        )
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
        users: drawn.users.iter().map(user).collect(),
    }
}

/// Returns a job of each kind that any seed may draw from `source`.
pub(crate) fn list_job_shapes(source: &StudyWorkload) -> Cow<'_, [WorkloadJob]> {
    let generator = match source {
        StudyWorkload::Trace(trace) => return Cow::Borrowed(&trace.jobs),
        StudyWorkload::Drawn(generator) => generator,
    };
    let shape = |(_, size): &(_, JobSize)| WorkloadJob {
        instances: size.instances,
        needs: size.needs,
        ..WorkloadJob::default()
    };
    generator.sizes.iter().map(shape).collect()
}

/// Returns the key of the file that a `field` of the scenario comes from. The offers follow the file's own pools.
fn find_file_key(field: &str, spec: &PlanSpec) -> String {
    let of_pool = field.strip_prefix("pools[").and_then(|rest| rest.split_once(']'));
    match of_pool {
        Some((at, rest)) if at.parse().is_ok_and(|at: usize| at >= spec.pools.len()) => {
            format!("serverless{rest}")
        }
        _ => field.to_owned(),
    }
}

/// Replaces the simulator's key names in the `field` and `reason` of an error with those of the scenario file.
fn translate_key_names(field: &str, reason: &str) -> (String, String) {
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
