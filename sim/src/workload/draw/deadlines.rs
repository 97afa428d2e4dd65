//! Draws trainings with a deadline that compete for one low-priority VM, for every fourth simulation. They fall behind, move
//! to dedicated VMs, get ahead there, and return. These requests use their own random number generator, so they shift no
//! other draw.

use super::Draw;
use crate::workload::{PlannedRequest, WorkloadMix};
use tidegate_scheduler::command::{ClientCommand, PoolSettings, Scheduling, Submit};
use tidegate_scheduler::ids::ContentId;
use tidegate_scheduler::message::Assignment;
use tidegate_scheduler::resources::{Need, Tier};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};

const PREFIX: &str = "timed-";
const SPOT_POOL: &str = "spot";
/// The VMs are larger than all others, so that the boot times of other pools do not count for these runs.
const VCPUS: u32 = 96;
/// The expected time of a training, in seconds.
const WORK: u64 = 150;

pub(super) fn draw(seed: u64, mix: &WorkloadMix, span: Micros) -> Vec<PlannedRequest> {
    let mut random = Random::stream(seed, "deadlines");
    if random.below(4) > 0 {
        return Vec::new();
    }
    let sizes = random.clone();
    let mut draw = Draw { random, sizes, mix, span, planned: Vec::new(), runs: Vec::new(), commands: 0 };
    for (name, tier, nodes) in [(SPOT_POOL, Tier::LowPriority, 1), ("dedicated", Tier::Dedicated, 2)] {
        let pool = PoolSettings::new(name, super::size(VCPUS, 0, 0), nodes)
            .with_region("deadlines".into())
            .with_tier(tier);
        draw.push_command(Micros::seconds(3), ClientCommand::ApplyPool(Box::new(pool)));
    }

    // A deadline that equals the expected time leaves no slack for a low-priority VM.
    let first = Micros::seconds(draw.random.between(10..=200));
    for number in 0..4 {
        let scheduling = Scheduling::default()
            .with_expected_time(Some(Millis::seconds(WORK)))
            .with_deadline(Some(Millis::seconds(WORK * draw.random.between(1..=6))));
        let submit = Submit {
            pool: Some(SPOT_POOL.into()),
            scheduling,
            ..Submit::new(format!("{PREFIX}{number}"), Need::WholeNode, ContentId([number; 32]))
        };
        let at = first.after(Micros::seconds(draw.random.below(60)));
        draw.push_command(at, ClientCommand::Submit(Box::new(submit)));
    }
    draw.planned
}

/// Returns how long an attempt of one of these trainings takes at first, and how often it saves.
pub(in crate::workload) fn find_times(assignment: &Assignment) -> Option<(Micros, Micros)> {
    assignment.run.starts_with(PREFIX).then_some((Micros::seconds(WORK), Micros::seconds(10)))
}
