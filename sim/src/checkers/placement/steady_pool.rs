//! Determines when the waiting runs of a pool depend only on the expected ends of its attempts, and which of those runs
//! is first.

use crate::checkers::AppliedEntry;
use crate::naive::bookings::list_upcoming;
use crate::naive::capacity::NaivePoolCapacity;
use crate::naive::constraints::is_constrained;
use crate::naive::demand::NaiveDemand;
use crate::naive::quota::over_quota;
use crate::naive::restrictions::{has_unconfined_machine, is_restricted};
use crate::naive::running::is_losing_nodes;
use crate::naive::runs;
use crate::naive::shares::find_person;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, Place, PlanCommand};
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::policy::Backfill;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Now;
use tidegate_scheduler::state::runs::Run;

/// A run that may start, and how many of its elements may.
#[derive(Clone, Copy)]
pub(crate) struct WaitingRun<'a> {
    pub(crate) id: RunId,
    pub(crate) run: &'a Run,
    pub(crate) elements: u32,
    /// The team and the user whose shares decide the run's turn.
    person: (&'a str, &'a str),
    pub(crate) position: runs::QueuePosition,
}

impl WaitingRun<'_> {
    /// Returns whether this run has its turn before `other`, whatever the shares are.
    pub(crate) fn is_ahead_of(&self, other: &WaitingRun<'_>) -> bool {
        self.position.0 < other.position.0 || (self.person == other.person && self.position < other.position)
    }
}

/// Lists the runs of a pool that may start, in the order of the queue if shares are ignored.
pub(crate) fn list_waiting<'a>(state: &'a State, id: PoolId, pool: &Pool) -> Vec<WaitingRun<'a>> {
    let of_pool = state.runs().iter().filter(|(_, run)| run.pool == id && run.ended.is_none());
    let all = of_pool.map(|(id, run)| WaitingRun {
        id,
        run,
        elements: runs::startable(run),
        person: find_person(state, pool, id, run),
        position: runs::queue_position(&pool.settings, id, run),
    });
    let mut waiting: Vec<WaitingRun<'_>> = all.filter(|waiting| waiting.elements > 0).collect();
    waiting.sort_by_key(|waiting| waiting.position);
    waiting
}

/// Returns the first run in `waiting` that has elements left. Returns `None` if there is none, or if shares decide
/// which run is first.
pub(super) fn find_first<'a>(waiting: &[WaitingRun<'a>]) -> Option<WaitingRun<'a>> {
    let mut left = waiting.iter().filter(|waiting| waiting.elements > 0);
    let first = *left.next()?;
    let competes =
        |other: &WaitingRun<'_>| other.position.0 == first.position.0 && other.person != first.person;
    (!left.any(competes)).then_some(first)
}

/// One element, the members of a gang up to its minimum, or the members that an elastic gang borrows.
pub(crate) struct StartStep {
    pub(crate) run: RunId,
    pub(crate) places: Vec<Place>,
    pub(crate) is_borrowed: bool,
}

/// Lists what the plan of an entry starts, in the order of the decisions. Borrowed members come after all other starts in their pool.
pub(crate) fn list_start_steps(at: &AppliedEntry<'_>) -> Vec<StartStep> {
    let (mut steps, mut borrowed, mut pool) = (Vec::new(), Vec::new(), None);
    for command in at.commands {
        let (run, mut places) = match command {
            Command::Plan(PlanCommand::Start { slot, node, devices }) => {
                (slot.run, vec![Place { node: *node, devices: *devices }])
            }
            Command::Plan(PlanCommand::StartGang { run, places }) => (*run, places.clone()),
            _ => continue,
        };
        let found = at.before.run(run);
        if pool != found.map(|run| run.pool) {
            pool = found.map(|run| run.pool);
            steps.append(&mut borrowed);
        }
        if let Some(elastic) =
            found.and_then(Run::elastic).filter(|elastic| places.len() > elastic.min as usize)
        {
            borrowed.push(StartStep {
                run,
                places: places.split_off(elastic.min as usize),
                is_borrowed: true,
            });
        }
        steps.push(StartStep { run, places, is_borrowed: false });
    }
    steps.append(&mut borrowed);
    steps
}

/// Lists the elements that the plan of an entry starts, in the order of the decisions.
pub(crate) fn list_starts(at: &AppliedEntry<'_>) -> Vec<(RunId, Place)> {
    let steps = list_start_steps(at).into_iter();
    steps
        .flat_map(|StartStep { run, places, .. }| places.into_iter().map(move |place| (run, place)))
        .collect()
}

fn is_in_pool(state: &State, place: &Place, pool: PoolId) -> bool {
    state.node(place.node).is_some_and(|node| node.pool == pool)
}

/// Returns the capacity that was certainly open to the last of `steps`, or `None` if some of it may have been reserved
/// for another run.
pub(crate) fn find_uncontested_capacity<'a>(
    at: &AppliedEntry<'a>,
    steps: &[StartStep],
) -> Option<NaivePoolCapacity<'a>> {
    let (state, (step, earlier)) = (at.before, steps.split_last()?);
    let id = state.run(step.run).filter(|_| !step.is_borrowed)?.pool;

    // A start on a VM of another offer comes after the run's own pool has found no place.
    let pool = state.pool(id).filter(|_| step.places.iter().all(|place| is_in_pool(state, place, id)))?;
    let waiting = list_waiting(state, id, pool);
    let own = waiting.iter().find(|own| own.id == step.run)?;
    let has_owners = state.run_quota().has_owners(&pool.settings);
    let may_be_ahead = |other: &WaitingRun<'_>| {
        let started = earlier.iter().filter(|step| step.run == other.id).flat_map(|step| &step.places);
        other.id != own.id
            && (has_owners || !own.is_ahead_of(other))
            && started.count() < other.elements as usize
    };
    if waiting.iter().any(may_be_ahead)
        || state.claims().any(|(_, claim)| claim.pool == id)
        || list_upcoming(state, at.after.wall(), at.commands).iter().any(|booking| booking.pool == id)
        || has_surplus(state, id, pool, at.after.moment())
        || has_unconfined_machine(state, id)
    {
        return None;
    }
    let mut capacity = NaivePoolCapacity::of(state, id, at.silent?);
    for StartStep { run, places, .. } in earlier {
        let need = state.run(*run)?.need;
        places
            .iter()
            .filter(|place| is_in_pool(state, place, id))
            .for_each(|place| capacity.take(place, &need));
    }
    Some(capacity)
}

/// Returns whether the pass of entry `at` may have stopped before it had examined every run.
pub(crate) fn is_budget_spent(at: &AppliedEntry<'_>) -> bool {
    let planned = at.commands.iter().filter(|command| matches!(command, Command::Plan(_)));
    planned.count() >= at.limits.placements_per_pass
}

/// Returns whether the `max_running` limit of `pool`'s workspace may keep a run of that pool waiting.
pub(crate) fn is_near_running_limit(at: &AppliedEntry<'_>, pool: &Pool) -> bool {
    [at.before, at.after].into_iter().any(|state| {
        let allowance = runs::running_allowance(state, pool.workspace);
        if allowance == u32::MAX {
            return false;
        }
        let open = state.runs().iter().filter(|(_, run)| run.ended.is_none());
        let largest = open.map(|(_, run)| NaiveDemand::of(run).members).max().unwrap_or(1);
        // Allow for two gangs: part of the allowance may be reserved for one gang while another gang requests it.
        allowance < list_starts(at).len() as u32 + 2 * largest
    })
}

/// Returns whether some nodes of the pool take no runs because of its maximum size, a quota or a budget.
pub(crate) fn has_surplus(state: &State, id: PoolId, pool: &Pool, now: Now) -> bool {
    let serving = state.nodes().filter(|(_, node)| node.pool == id && node.serves()).count();
    let is_of_pool = |node| state.node(node).is_some_and(|node| node.pool == id);
    serving > pool.settings.max_instances as usize || over_quota(state, now).into_iter().any(is_of_pool)
}

/// Returns whether, before this entry, a pool could get no further node, had no claim, constraint or restriction, made no
/// predictions, was below all limits, and had no attempt that was late or stopping.
pub(super) fn is_steady(at: &AppliedEntry<'_>, id: PoolId, pool: &Pool) -> bool {
    let state = at.before;
    let nodes = || state.nodes().map(|(_, node)| node).filter(|node| node.pool == id);
    let mut attempts = nodes().flat_map(|node| &node.attempts).filter_map(|fence| state.attempt(*fence));
    !pool.deleting
        && pool.nodes >= pool.settings.max_instances
        && state.pool_drain(id).is_none()
        && !nodes().any(|node| node.is_coming())
        && !is_losing_nodes(state, id)
        && attempts.all(|attempt| attempt.stopping.is_none() && attempt.until > at.after.now())
        && !state.claims().any(|(_, claim)| claim.pool == id)
        && !has_surplus(state, id, pool, at.after.moment())
        && !is_constrained(state, id)
        && pool.settings.policy.backfill != Backfill::Predicted
        && !is_restricted(state, id, at.after.wall())
        && !is_near_running_limit(at, pool)
}
