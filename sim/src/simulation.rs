//! Simulates one seed: faults and safety first, then healing and liveness.

use crate::coverage::{Coverage, Mark};
use crate::faults::FaultKind;
use crate::liveness;
use crate::options::SimulationOptions;
use crate::verdict::SimulationVerdict;
use crate::world::SimulatedWorld;
use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use tidegate_sim_base::Micros;

/// Limit on the length of the second phase.
const REST: Micros = Micros::seconds(1900);
/// The first phase lasts at least this long.
const SHORTEST: Micros = Micros::seconds(600);
/// The minimum number of commands that clients must send, unless requests are left out.
const FEWEST_COMMANDS: usize = 200;

/// The result of a simulation.
#[derive(Clone, Debug)]
pub struct SimulationResult {
    pub seed: u64,
    pub options: SimulationOptions,
    pub verdict: SimulationVerdict,
    /// The drawn settings, as text.
    pub drawn: String,
    /// The hash of all events in order. It is the same for a seed, whenever and wherever the seed is simulated.
    pub trace_hash: u64,
    pub virtual_time: Micros,
    pub events: u64,
    /// Number of client requests, including reads and repeated ones.
    pub requests: u64,
    /// Number of different commands that clients sent in the first phase.
    pub commands: u64,
    pub entries: u64,
    pub coverage: Coverage,
    /// The scheduled faults, by number.
    pub faults: Vec<(u32, FaultKind)>,
    /// The numbers of the planned requests.
    pub planned: Vec<u32>,
    /// The log of events. Empty unless `options.log` is set.
    pub log: Vec<String>,
}

/// Simulates a seed. The same seed and options always give the same result.
pub fn simulate(seed: u64, options: &SimulationOptions) -> SimulationResult {
    with_mutant(options, || simulate_plainly(seed, options))
}

#[cfg(feature = "mutants")]
pub(crate) fn with_mutant<T>(options: &SimulationOptions, simulate: impl FnOnce() -> T) -> T {
    tidegate_scheduler::mutants::with(options.mutant, simulate)
}

#[cfg(not(feature = "mutants"))]
pub(crate) fn with_mutant<T>(_: &SimulationOptions, simulate: impl FnOnce() -> T) -> T {
    simulate()
}

fn simulate_plainly(seed: u64, options: &SimulationOptions) -> SimulationResult {
    let mut world = SimulatedWorld::new(seed, options);
    let all = || {
        let others = [
            crate::simulate_trees,
            crate::simulate_ledger,
            crate::simulate_slow_disks,
            crate::simulate_slow_network,
        ]
        .into_iter()
        .map(|simulate| simulate(seed));
        let mut verdicts = std::iter::once(judge(&mut world, options)).chain(others);
        let failure = verdicts.find(|verdict| !verdict.is_kept());
        failure.unwrap_or_else(|| crate::starvation::judge_starvation(seed, &mut world.coverage))
    };
    let verdict = match catch_unwind(AssertUnwindSafe(all)) {
        Ok(verdict) => verdict,
        Err(payload) => SimulationVerdict::Crashed { message: message(&*payload) },
    };
    world.log.mix(&[world.reference.state().hash()]);
    SimulationResult {
        seed,
        options: options.clone(),
        verdict,
        drawn: world.swarm.to_string(),
        trace_hash: world.log.hash(),
        virtual_time: world.now(),
        events: world.engine.events_handled(),
        requests: world.requests.len() as u64,
        commands: world.commands.len() as u64,
        entries: world.reference.index(),
        coverage: world.coverage,
        faults: world.faults.iter().map(|fault| (fault.number, fault.kind)).collect(),
        planned: world.planned.iter().map(|planned| planned.number).collect(),
        log: world.log.into_lines(),
    }
}

fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

fn judge(world: &mut SimulatedWorld, options: &SimulationOptions) -> SimulationVerdict {
    world.begin();
    world.run_until(world.swarm.safety);
    if world.problems.is_empty() {
        world.heal();
    }
    let mut stuck =
        if world.problems.is_empty() { run_to_rest(world, liveness::all(), None) } else { Vec::new() };
    if world.problems.is_empty()
        && stuck.is_empty()
        && let Some(force) = world.swarm.drains
    {
        stuck = run_to_rest(world, liveness::drained_demands(), Some(force));
    }
    if world.problems.is_empty() && stuck.is_empty() {
        world.compare_all();
        world.problems.extend(too_short(world, options));
    }
    match (world.problems.is_empty(), stuck.is_empty()) {
        (false, _) => SimulationVerdict::Wrong { broken: std::mem::take(&mut world.problems) },
        (true, false) => SimulationVerdict::Stuck { what: stuck },
        (true, true) => SimulationVerdict::Kept,
    }
}

/// Returns a failure message if the simulation had too few commands or too little time to be a useful test.
fn too_short(world: &SimulatedWorld, options: &SimulationOptions) -> Option<String> {
    let commands = world.commands.len();
    let safety = world.swarm.safety;
    let short = commands < FEWEST_COMMANDS || safety < SHORTEST;
    (short && options.skip_requests.is_empty()).then(|| {
        format!(
            "simulation is long enough: clients sent {commands} commands in {safety:?}, and at least {FEWEST_COMMANDS} \
             in {SHORTEST:?} are needed"
        )
    })
}

/// Runs the simulation until all `demands` are met. Returns descriptions of the demands that are overdue without a
/// reason. `drain` says whether the cluster is being stopped, and if so whether by force.
fn run_to_rest(
    world: &mut SimulatedWorld,
    mut demands: Vec<Box<dyn liveness::LivenessDemand>>,
    drain: Option<bool>,
) -> Vec<String> {
    let healed = world.now();
    while world.now().since(healed) < REST {
        // A replacement that is under way may start another controller.
        if let Some(force) = drain {
            world.drain(force);
        }

        world.run_until(world.now().after(Micros::seconds(1)));
        if !world.problems.is_empty() {
            return Vec::new();
        }
        let mut all = true;
        for demand in &mut demands {
            let Some(missing) = demand.find_missing(world, healed) else { continue };
            all = false;
            if world.now().since(healed.max(demand.since())) <= demand.within() {
                continue;
            }
            return match demand.justified(world) {
                None => vec![missing],
                Some(_) => {
                    world.coverage.mark(Mark::StallJustified);
                    Vec::new()
                }
            };
        }
        if all {
            return Vec::new();
        }
    }
    vec!["rest: some demands are still not met at the end of the simulation".into()]
}

impl SimulationResult {
    /// Returns the command line that replays this simulation.
    pub fn replay_command(&self) -> String {
        format!("tidegate sim replay --seed {}{}", self.seed, self.options.arguments())
    }
}

impl fmt::Display for SimulationResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.verdict.is_kept() {
            return write!(f, "seed {}: {}, trace {:016x}", self.seed, self.verdict, self.trace_hash);
        }
        writeln!(f, "{}", self.verdict)?;
        writeln!(f, "  at {:?} of virtual time, entry {}", self.virtual_time, self.entries)?;
        writeln!(f, "{}", self.drawn)?;
        write!(
            f,
            "TIDEGATE_SEED={} exit {}, replay with: {}",
            self.seed,
            self.verdict.exit_code(),
            self.replay_command()
        )
    }
}
