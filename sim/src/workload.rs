//! The requests of clients, drawn before the simulation begins, so that single requests can be left out.

pub mod draw;

use crate::agent::AttemptScript;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{Fence, RequestKey};
use tidegate_scheduler::message::{Assignment, End};
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// An action of a client.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientAction {
    /// Sends a command.
    Command {
        /// The idempotency key: a repeated request has the same one.
        key: RequestKey,
        command: ClientCommand,
    },
    /// Sends a command after filling in the node of a machine, or the revision of a booking.
    Template { machine: String, command: ClientCommand },
    /// Performs a linearizable read.
    Read,
    /// Removes a controller, which is chosen when the request is made.
    Remove {
        /// The seed for choosing the controller to remove.
        dice: u64,
    },
    Transfer {
        /// The seed for choosing the controller to remove.
        dice: u64,
    },
}

/// A planned request of a client.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedRequest {
    /// Position in the plan, from 0.
    pub number: u32,
    pub at: Micros,
    pub client: u64,
    pub action: ClientAction,
}

/// Settings of the workload. Rates are in millionths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkloadMix {
    pub clients: u64,
    /// Minimum number of commands in the first phase. Reads and repeated requests are not counted.
    pub commands: u64,
    pub pools: u64,
    /// Largest `max_instances` of a pool.
    pub max_instances: u64,
    /// Number of VM families.
    pub families: u64,
    /// Largest number of elements of a run.
    pub elements_max: u64,
    /// Mean running time of an attempt's command.
    pub run_mean: Micros,
    /// Rate of attempts that fail.
    pub fails: u32,
    /// Rate of commands that are sent twice, at once or later.
    pub again: u32,
    /// Rate of actions that submit many similar runs at once.
    pub storms: u32,
    /// Rate of actions that change a quota.
    pub quotas: u32,
    /// Rate of actions that change or delete a pool.
    pub pool_changes: u32,
    /// Rate of actions that cancel or retry a run.
    pub cancels: u32,
    /// Rate of invalid actions: runs that fit nowhere, names that are taken or invalid.
    pub nonsense: u32,
    pub teams: u64,
    /// Rate of runs that belong to a team.
    pub of_teams: u32,
    /// Rate of runs that depend on others.
    pub after: u32,
    /// Rate of runs with `max_concurrent`.
    pub capped: u32,
    /// Rate of runs with any priority; the others have one of three.
    pub priorities: u32,
    /// Rate of pools with `order: strict`.
    pub strict: u32,
    /// Rate of pools that belong to a team.
    pub team_pools: u32,
    /// Rate of allowances that are more than a plain limit of a region or of the workspace.
    pub trees: u32,
    /// Rate of actions that change the run limits of the workspace.
    pub run_limits: u32,
    /// Rate of arrays that are gangs.
    pub gangs: u32,
    /// Rate of runs with an `expected_time`.
    pub timed: u32,
    /// Rate of runs that are protected from preemption.
    pub protected: u32,
    /// Rate of attempts that save checkpoints.
    pub saves: u32,
    /// Rate of pools whose policy is not the default.
    pub policies: u32,
    /// Rate of runs without a pool that bring a catalogue of VM sizes (serverless).
    pub serverless: u32,
    /// Bit mask of the pools with GPUs.
    pub gpu_pools: u64,
    /// Bit mask of the pools with low-priority VMs.
    pub low_priority_pools: u64,
    /// Rate of actions that are reads.
    pub reads: u32,
    /// Interval between the reads of the client that reads continuously, or 0 if there is no such client.
    pub watch_every: Micros,
    /// Rate of actions that change membership or leadership.
    pub membership: u32,
    /// Rate of runs that are accompanied by a hold, a change, a deletion or a drain.
    pub controls: u32,
    /// Whether each run that shares a node needs a different amount of memory, as real runs do.
    pub are_unlike: bool,
}

impl WorkloadMix {
    pub fn draw(random: &mut Random) -> WorkloadMix {
        let mut sometimes = |max: u64| if random.flip() { random.between(0..=max) as u32 } else { 0 };
        let [again, storms, quotas] = [200_000, 20_000, 80_000].map(&mut sometimes);
        let [pool_changes, cancels, nonsense] = [80_000, 200_000, 80_000].map(&mut sometimes);
        let membership = sometimes(30_000);
        let fails = sometimes(400_000);
        let [of_teams, after, capped] = [1_000_000, 400_000, 500_000].map(&mut sometimes);
        let [priorities, strict, team_pools] = [1_000_000, 1_000_000, 1_000_000].map(&mut sometimes);
        let [trees, run_limits] = [1_000_000, 40_000].map(&mut sometimes);
        let [gangs, timed, protected] = [600_000, 1_000_000, 200_000].map(&mut sometimes);
        let [saves, policies] = [1_000_000, 1_000_000].map(&mut sometimes);
        let [gpu_pools, low_priority_pools] = [8, 8].map(&mut sometimes).map(u64::from);
        // Draw these values from a copy of the generator, so that the draws below do not shift.
        let mut apart = Random::new(random.clone().next_u64());
        let serverless = if apart.flip() { apart.between(0..=1_000_000) as u32 } else { 0 };
        let controls = if apart.flip() { apart.between(20_000..=300_000) as u32 } else { 0 };
        let are_unlike = apart.below(3) == 0;
        WorkloadMix {
            clients: random.between(1..=6),
            commands: random.between(200..=300),
            pools: random.between(1..=3),
            max_instances: random.between(1..=6),
            families: random.between(1..=2),
            elements_max: random.scale(1..=40),
            run_mean: Micros::millis(random.scale(200..=60_000)),
            fails,
            again,
            storms,
            quotas,
            pool_changes,
            cancels,
            nonsense,
            teams: random.between(1..=3),
            of_teams,
            after,
            capped,
            priorities,
            strict,
            team_pools,
            trees,
            run_limits,
            gangs,
            timed,
            protected,
            saves,
            policies,
            serverless,
            gpu_pools,
            low_priority_pools,
            reads: random.between(20_000..=250_000) as u32,
            watch_every: Micros::millis([0, 0, 200, 1000][random.below(4) as usize]),
            membership,
            controls,
            are_unlike,
        }
    }

    /// Draws the course of an attempt from its fencing number, so that the course does not depend on when or where the
    /// attempt runs.
    pub fn script(&self, seed: u64, assignment: &Assignment) -> AttemptScript {
        let Fence(number) = assignment.fence;
        let mut random = Random::stream(seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15), "fate");
        let prepare = Micros::millis(random.between(1..=400));
        let finalize = Micros::millis(random.between(1..=200));
        let run = match random.below(20) {
            0..=2 => Micros(0),
            3 => Micros(random.exponential(self.run_mean.0.saturating_mul(8))),
            _ => Micros(random.exponential(self.run_mean.0)),
        };
        let run = draw::shared_nodes::parse_duration(assignment).unwrap_or(run);
        let end = if random.chance(self.fails) {
            match random.below(10) {
                0..=4 => End::Exited { code: 1 + random.below(100) as i32 },
                5 => End::Signaled { signal: 9, out_of_memory: random.flip() },
                6 => End::TimedOut,
                7 => End::CannotStart { reason: "no such program".into() },
                8 if number.is_multiple_of(2) => End::GivenBack { reason: "its worker shuts down".into() },
                8 => End::Stopped,
                _ => End::System { reason: "the preparation of ours broke".into() },
            }
        } else {
            End::Succeeded
        };
        let saves = random.chance(self.saves).then(|| Micros::millis(random.scale(500..=20_000)));
        let interval = draw::lab_features::draw_save_interval(assignment, &mut random);
        let interval = draw::elastic::find_save_interval(assignment).or(interval);
        let (run, interval) = draw::deadlines::find_times(assignment)
            .map_or((run, interval), |(run, saves)| (run, Some(saves)));
        // A run that checkpoints regularly has less work left each time that it resumes.
        let run = if interval.is_some() && assignment.checkpoint.is_some() {
            Micros(run.0 / u64::from(assignment.attempt.max(1)))
        } else {
            run
        };
        let saves = interval.or(saves);
        let stall = draw::stalls::draw_script(assignment, &mut random);
        let run = stall.map_or(run, |stall| run.after(stall.until));
        AttemptScript { prepare, run, finalize, end, saves, stall }
    }
}
