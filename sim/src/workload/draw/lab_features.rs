//! Adds any mix of GPU records, bookings, earliest starts, predictions, yields, moves and elastic runs to a pool of machines.
//!
//! It changes the requests that were drawn for the pool and adds no run, so a simulation gets little dearer. It has generators
//! of its own, so it shifts no other draw.

mod bookings;

use super::Draw;
use super::people::TEAMS;
use crate::clock::read_true_wall;
use crate::vm::GpuLayout;
use crate::workload::{ClientAction, PlannedRequest, WorkloadMix};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::job::Submit;
use tidegate_scheduler::machine::GPU_LABEL;
use tidegate_scheduler::message::Assignment;
use tidegate_scheduler::policy::{Backfill, PoolOptions};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::DEFAULT_WORKSPACE;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};

/// The suffix of the names of runs that save checkpoints regularly.
const SAVING: &str = "-saving";

/// The features that a simulation adds to one pool of machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LabFeatures {
    pub(crate) has_gpu_records: bool,
    /// Whether foreign use takes GPUs out of service: by its size, or before machine version 8 by the pool's option.
    pub(crate) excludes_foreign: bool,
    has_bookings: bool,
    has_earliest_starts: bool,
    predicts: bool,
    yield_after: Option<Millis>,
    defragments: bool,
    has_elastic_runs: bool,
    puts_short_first: bool,
}

impl LabFeatures {
    /// Draws the features of a pool. A third of the pools get none, because some checkers apply only to those.
    pub(crate) fn draw(seed: u64, pool: &str) -> LabFeatures {
        let mut random = Random::stream(seed, &format!("features of {pool}"));
        if random.below(3) == 0 {
            return LabFeatures::default();
        }
        LabFeatures {
            has_gpu_records: random.flip(),
            excludes_foreign: random.below(3) == 0,
            has_bookings: random.flip(),
            has_earliest_starts: random.flip(),
            predicts: random.below(3) == 0,
            yield_after: (random.below(5) < 2).then(|| Millis::seconds(random.scale(4..=30))),
            defragments: random.below(5) < 2,
            has_elastic_runs: random.flip(),
            puts_short_first: random.below(4) == 0,
        }
    }

    fn set_options(&self, options: &mut PoolOptions) {
        options.gpus.excludes_foreign = self.excludes_foreign;
        options.yield_after = self.yield_after;
        options.defragments = self.defragments;
        options.short_first = self.puts_short_first;
    }

    fn change_job(&self, submit: &mut Submit, at: Micros, random: &mut Random) {
        if self.has_gpu_records && !matches!(submit.need, Need::Part(Resources { gpu_milli: 0, .. })) {
            let model = ["A100", "A10", "A10", "A10,V100", "A100-80GB"].get(random.below(24) as usize);
            submit.settings.require.extend(model.map(|model| (GPU_LABEL.into(), (*model).into())));
            submit.settings.gpus.min_memory_mib =
                [24, 32, 40].get(random.below(24) as usize).map_or(0, |gib| gib << 10);
            let has_several =
                submit.scheduling.gang.is_some() || submit.need.on(&Resources::default()).gpu_milli > 1000;
            submit.settings.gpus.is_uniform = has_several && random.flip();
        }
        if self.has_earliest_starts && random.below(6) == 0 {
            let begin = at.after(Micros::seconds(random.below(80))).since(Micros::seconds(10));
            submit.settings.begin = Some(read_true_wall(begin));
        }
        if self.has_bookings {
            submit.settings.crosses_bookings = [true, true, false].get(random.below(6) as usize).copied();
        }
        let has_rivals = self.has_bookings || self.yield_after.is_some();
        if has_rivals && submit.settings.owner.is_none() && random.below(4) > 0 {
            submit.scheduling.team.get_or_insert_with(|| TEAMS[random.below(2) as usize].into());
        }
        let gives_way = self.yield_after.is_some() || self.defragments;
        if random.below(6) < if gives_way { 4 } else { self.has_bookings.into() } {
            submit.name.push_str(SAVING);
            let kind = random.below(12);
            submit.settings.is_service = kind == 0;
            submit.settings.starts_once =
                kind == 1 && submit.scheduling.gang.is_none() && submit.scheduling.deadline.is_none();
        }
        // Only a single-element run is moved, and only if the move saves more waiting time than the restart costs.
        if self.defragments && submit.scheduling.gang.is_none() && submit.scheduling.deadline.is_none() {
            submit.count = 1;
            submit.scheduling.expected_time = Some(Millis::seconds(600));
        }
    }
}

/// Draws the interval between the checkpoints of an attempt, or returns `None` if its run does not save regularly.
pub(in crate::workload) fn draw_save_interval(
    assignment: &Assignment,
    random: &mut Random,
) -> Option<Micros> {
    assignment.run.ends_with(SAVING).then(|| Micros::seconds(random.between(4..=20)))
}

/// Adds the features that a seed draws to the requests for one pool of machines.
pub(super) fn add(
    seed: u64,
    mix: &WorkloadMix,
    span: Micros,
    mut planned: Vec<PlannedRequest>,
) -> Vec<PlannedRequest> {
    let find_pool = |request: &PlannedRequest| match &request.action {
        ClientAction::Command { command: ClientCommand::ApplyMachinePool(pool), .. } => {
            Some(pool.name.clone())
        }
        _ => None,
    };
    let Some(pool) = planned.iter().find_map(find_pool) else { return planned };
    let features = LabFeatures::draw(seed, &pool);
    if features == LabFeatures::default() {
        return planned;
    }
    let (mut machines, mut has_options) = (BTreeSet::new(), false);
    // A retried request must get the same earliest start.
    let mut submitted = BTreeMap::new();
    for PlannedRequest { at, action, .. } in &mut planned {
        let ClientAction::Command { command, .. } = action else { continue };
        if let ClientCommand::ApplyMachinePool(settings) = command
            && features.predicts
        {
            settings.policy.backfill = Backfill::Predicted;
        } else if let ClientCommand::SetPoolOptions { pool: name, options, .. } = command
            && *name == pool
        {
            features.set_options(options);
            has_options = true;
        } else if let ClientCommand::JoinMachine(machine) = command {
            machines.insert(machine.name.clone());
            if features.has_gpu_records && machine.capacity.gpu_milli > 0 {
                let label = GpuLayout::draw(seed, &machine.name).find_label();
                machine.labels = label.map(|model| (GPU_LABEL.into(), model.into())).into_iter().collect();
            }
        } else if let ClientCommand::Submit(job) = command
            && job.pool.as_ref() == Some(&pool)
        {
            let at = *submitted.entry(job.name.clone()).or_insert(*at);
            let mut random = Random::stream(seed, &job.name);
            if features.has_elastic_runs {
                super::elastic::change_lab_job(seed, job);
            }
            features.change_job(job, at, &mut random);
        }
    }
    let random = Random::stream(seed, &format!("requests for {pool}"));
    let mut draw = Draw { sizes: random.clone(), random, mix, span, planned, runs: Vec::new(), commands: 0 };
    let machines: Vec<&str> = machines.iter().map(String::as_str).collect();
    if !has_options {
        let mut options = Box::<PoolOptions>::default();
        features.set_options(&mut options);
        let workspace = DEFAULT_WORKSPACE.into();
        draw.push_setup(3, &ClientCommand::SetPoolOptions { workspace, pool: pool.clone(), options });
    }
    if features.has_gpu_records {
        (0..draw.random.below(3)).for_each(|_| draw.add_gpu_drain(&machines));
    }
    if features.has_bookings {
        draw.add_bookings(&pool, &machines, features.has_gpu_records);
    }
    draw.planned
}

impl Draw<'_> {
    /// Adds a request that drains a GPU, which the machine may not have, and usually one that resumes it later.
    fn add_gpu_drain(&mut self, machines: &[&str]) {
        let (at, machine, device) = (self.draw_moment(), self.choose(machines), self.random.below(4) as u8);
        let resumed =
            (self.random.below(6) > 0).then(|| (at.after(Micros::seconds(self.random.scale(1..=120))), None));
        for (at, reason) in [(at, Some("its fan is loud".to_owned()))].into_iter().chain(resumed) {
            let command = ClientCommand::SetGpuDrain { node: NodeId(0), device, reason };
            self.push(at, ClientAction::Template { machine: machine.into(), command });
        }
    }
}
