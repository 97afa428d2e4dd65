//! The liveness demands, with one file each: what must happen once a quorum is healed and faults have ended. Until it
//! is met, each demand describes what is missing. If that takes too long, the simulation is stuck, unless there is a
//! reason outside the scheduler.

mod a_leader_is_elected;
mod drained_nodes_are_released;
mod gpu_records_match;
mod membership_settles;
mod possible_work_is_done;
mod replicas_catch_up;
mod requests_complete;
mod runs_end;
mod vms_match_nodes;

use crate::world::SimulatedWorld;
use tidegate_sim_base::Micros;

/// A condition that must be met in the second phase of a simulation.
pub(crate) trait LivenessDemand {
    /// Returns the time within which the demand must be met, counted from the healing or from `since`, whichever is
    /// later.
    fn within(&self) -> Micros;

    /// Returns the time since which the demand has been unmet, if that may be later than the healing. Defaults to 0.
    fn since(&self) -> Micros {
        Micros(0)
    }

    /// Describes what is missing, or returns `None` if the demand is met. The text begins with the demand's title.
    fn find_missing(&mut self, world: &SimulatedWorld, healed: Micros) -> Option<String>;

    /// Returns a reason outside the scheduler why the demand may stay unmet, if there is one.
    fn justified(&self, _: &SimulatedWorld) -> Option<String> {
        None
    }
}

/// Creates the demands that a drained cluster must meet.
pub(crate) fn drained_demands() -> Vec<Box<dyn LivenessDemand>> {
    vec![
        Box::new(a_leader_is_elected::ALeaderIsElected::default()),
        Box::new(drained_nodes_are_released::DrainedNodesAreReleased),
    ]
}

pub(crate) fn all() -> Vec<Box<dyn LivenessDemand>> {
    vec![
        Box::new(a_leader_is_elected::ALeaderIsElected::default()),
        Box::new(requests_complete::RequestsComplete),
        Box::new(possible_work_is_done::PossibleWorkIsDone::default()),
        Box::new(gpu_records_match::GpuRecordsMatch),
        Box::new(runs_end::RunsEnd),
        Box::new(vms_match_nodes::VmsMatchNodes::default()),
        Box::new(replicas_catch_up::ReplicasCatchUp),
        Box::new(membership_settles::MembershipSettles::default()),
    ]
}
