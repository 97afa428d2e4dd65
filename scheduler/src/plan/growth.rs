//! Decides whether a running [elastic run](crate::state::elastic) should grow, and when.
//!
//! A restart costs the run's `restart_time` and the work since its last checkpoint. The run grows only if the additional members
//! make up for both, assuming that it scales linearly. Placement then finds out whether there is room for them.

use crate::ids::RunId;
use crate::mutants::{self, Mutant};
use crate::state::State;
use crate::state::elastic::ElasticRun;
use crate::state::pools::Pool;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;

/// A new size is expected to last for this long, or for as long as the present one has if that is longer.
const MIN_HORIZON: Millis = Millis::seconds(3600);
/// Idle nodes are kept for a checkpoint that is due within this time.
const MAX_IDLE_WAIT: Millis = Millis::seconds(3600);

/// The conditions under which a run can grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrowthChance {
    /// The smallest size that is worth a restart.
    pub min_size: u32,
    /// The smallest size that is still worth a restart once new nodes have booted.
    pub(crate) min_rented_size: u32,
    /// Whether the run has just saved a checkpoint or has just started, so that it may be stopped now.
    pub is_fresh: bool,
    /// Whether the run will have another chance so soon that it should wait for nodes that are booting.
    pub(crate) waits_for_boots: bool,
    /// The time from which nodes are requested, so that they are ready at the next checkpoint.
    pub(crate) rent_from: Millis,
    /// The time from which idle nodes are kept for the run.
    pub(crate) keep_from: Millis,
    /// The time at which these conditions end, unless the run saves a checkpoint before.
    pub(crate) expires: Millis,
}

/// The reason for which a run cannot grow, whatever is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GrowthObstacle {
    /// The run is not elastic, or not all of its members are running.
    NotRunning,
    AtMaximum,
    /// The run is held, and so would not start again.
    Held,
    /// The run has children that have not ended, which may be using its places.
    HasChildren,
    /// The run has been resized too often in the last hour.
    TooManyResizes {
        until: Millis,
    },
    /// The run has saved no checkpoint yet, or its next one is long overdue.
    NoCheckpoint,
    /// Even at its maximum, the run would gain less time than a restart costs.
    NotWorthRestart,
}

/// Returns how long it can take until the nodes that a pool requests are ready. After a refusal, the pool probes with a single
/// node first, so this allows for more than one boot.
pub(crate) fn find_rental_lead(pool: &Pool) -> Millis {
    Millis(pool.usual_boot_time().0.saturating_mul(2)).after(Millis::seconds(60))
}

/// Returns for how long after its start a run on rented nodes may grow without a checkpoint. A provider's stock often returns
/// in parts, so this allows for two rounds of requests.
pub fn find_gathering_time(pool: &Pool) -> Millis {
    Millis(find_rental_lead(pool).0.saturating_mul(2))
}

/// Returns the conditions under which a run can grow at `now`.
///
/// # Errors
/// Returns the obstacle if the run would not grow even into an empty pool.
pub fn find_growth_chance(state: &State, id: RunId, now: Millis) -> Result<GrowthChance, GrowthObstacle> {
    let run = state.run(id).ok_or(GrowthObstacle::NotRunning)?;
    let elastic = run.elastic().ok_or(GrowthObstacle::NotRunning)?;
    let pool = state.pool(run.pool).ok_or(GrowthObstacle::NotRunning)?;
    let members = state.list_steady_members(run).ok_or(GrowthObstacle::NotRunning)?;
    let size = run.elements.count();

    if size >= elastic.settings.max {
        return Err(GrowthObstacle::AtMaximum);
    }
    if run.elements.is_held() {
        return Err(GrowthObstacle::Held);
    }
    if state.trees.open_children(id) > 0 {
        return Err(GrowthObstacle::HasChildren);
    }
    if let Some(until) = elastic.find_growth_pause(now) {
        return Err(GrowthObstacle::TooManyResizes { until });
    }

    let placed = members.first().map_or(now, |member| member.placed);
    let last_save = find_last_save(&members, elastic.save_interval.unwrap_or_default());
    let saved = last_save.unwrap_or(placed);
    let horizon = find_horizon(run, elastic, now.since(placed), now.since(saved));

    // Nodes that are rented together become ready one by one, so the start counts as a checkpoint while they arrive.
    if last_save.is_none()
        && !state.machines().has_pool(run.pool)
        && let Some(chance) = find_early_chance(pool, elastic, size, horizon, placed, now)
    {
        return Ok(chance);
    }

    // Otherwise the run grows at a checkpoint, as long as it saves regularly.
    let interval = elastic.save_interval.ok_or(GrowthObstacle::NoCheckpoint)?;
    let lead = find_rental_lead(pool);
    let due = saved.after(interval);
    let expires = due.after(interval).after(lead);
    if now >= expires {
        return Err(GrowthObstacle::NoCheckpoint);
    }

    let mut is_fresh = last_save.is_some() && now.since(saved) <= find_fresh_time(interval);
    let lost = if is_fresh { now.since(saved) } else { Millis(0) };
    if mutants::is(Mutant::GrowAnyTime) {
        is_fresh = true;
    }

    let min_size = find_min_size(elastic, size, horizon, lost).ok_or(GrowthObstacle::NotWorthRestart)?;
    Ok(GrowthChance {
        min_size,
        min_rented_size: min_size,
        is_fresh,
        waits_for_boots: interval <= lead,
        rent_from: due.since(lead),
        keep_from: due.since(lead.max(MAX_IDLE_WAIT)),
        expires,
    })
}

/// Returns the chance of a run on rented nodes that started at `placed` and has not saved since.
///
/// Growing loses all work since the start. It must pay off within `horizon`, and before the next checkpoint, when the
/// run could grow anyway.
fn find_early_chance(
    pool: &Pool,
    elastic: &ElasticRun,
    size: u32,
    horizon: Millis,
    placed: Millis,
    now: Millis,
) -> Option<GrowthChance> {
    let gathered = placed.after(find_gathering_time(pool));
    let due = elastic.save_interval.map(|interval| placed.after(interval));
    let find_size_at = |at: Millis| {
        if at >= gathered {
            return None;
        }
        // A horizon below the minimum is the run's expected end, which comes nearer.
        let horizon = if horizon < MIN_HORIZON { horizon.since(at.since(now)) } else { horizon };
        let horizon = due.map_or(horizon, |due| horizon.min(due.since(at)));
        find_min_size(elastic, size, horizon, at.since(placed))
    };
    let min_size = find_size_at(now)?;

    // Rent nodes now only if they boot in time for this chance to grow. Otherwise they would be idle until the next
    // chance.
    let boot = pool.usual_boot_time();
    let size_after_boot = find_size_at(now.after(boot));
    let waits_for_boots = size_after_boot.is_some();
    let next_rental = due.map_or(gathered, |due| due.since(find_rental_lead(pool)));
    Some(GrowthChance {
        min_size,
        min_rented_size: size_after_boot.unwrap_or(min_size),
        is_fresh: true,
        waits_for_boots,
        rent_from: if waits_for_boots { placed } else { next_rental },
        keep_from: placed,
        expires: if waits_for_boots { gathered.since(boot) } else { gathered },
    })
}

/// Returns whether an elastic run loses little if it stops now, because its `members` have just saved or just started.
pub(super) fn has_just_saved(run: &Run, members: &[&Attempt], now: Millis) -> bool {
    let interval = run.elastic().and_then(|elastic| elastic.save_interval).unwrap_or_default();
    now.since(find_last_save(members, interval).unwrap_or(members[0].placed)) <= find_fresh_time(interval)
}

/// Returns the time of the oldest among the latest checkpoints of the members that save regularly in this attempt.
///
/// A member that has missed two of the others' saves does not count. It may only have written a file when it started.
fn find_last_save(members: &[&Attempt], save_interval: Millis) -> Option<Millis> {
    let saves = || members.iter().filter_map(|member| member.find_last_save());
    let oldest_regular = saves().max()?.since(save_interval).since(save_interval);
    saves().filter(|saved| *saved >= oldest_regular).min()
}

/// Returns for how long after a checkpoint a run may grow. The members need different times to store their shards.
fn find_fresh_time(save_interval: Millis) -> Millis {
    Millis(save_interval.0 / 10).clamp(Millis::seconds(5), Millis::seconds(120))
}

/// Returns how long the run would go on at its present size. `age` is the running time of its attempt.
///
/// The expected time of an elastic run is its time at the minimum size. Once the run has exceeded that, it says nothing.
fn find_horizon(run: &Run, elastic: &ElasticRun, age: Millis, unsaved: Millis) -> Millis {
    let all_work = Millis(run.expected_time().0.saturating_mul(elastic.min.into()));
    let remaining =
        Millis(all_work.since(elastic.saved_work).0 / u64::from(run.elements.count())).since(unsaved);
    if remaining.0 == 0 { age.max(MIN_HORIZON) } else { remaining.min(age.max(MIN_HORIZON)) }
}

/// Returns the smallest allowed size that does more work within `horizon` than the present `size`, despite the restart and the
/// `lost` running time. Returns `None` if there is none.
fn find_min_size(elastic: &ElasticRun, size: u32, horizon: Millis, lost: Millis) -> Option<u32> {
    let work_to_beat = u128::from(size) * u128::from(horizon.after(lost).0);
    let break_even = work_to_beat.checked_div(horizon.since(elastic.settings.restart_time).0.into())?;
    let larger = elastic.round_down(u32::try_from(break_even).ok()?.max(size))? + elastic.settings.step;
    (larger <= elastic.settings.max).then_some(larger)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::Elasticity;

    #[test]
    fn the_minimum_growth_size_matches_a_brute_force_search() {
        for (min, max, step) in [(1, 8, 1), (2, 16, 2), (4, 64, 12), (2, 200, 1)] {
            let mut range = Elasticity::new(max);
            range.step = step;
            let elastic = ElasticRun::new(min, range);
            let sizes = || (min..=max).step_by(step as usize);
            for (horizon, lost) in
                [(60, 0), (120, 0), (240, 0), (600, 30), (3600, 0), (3600, 120), (86_400, 5)]
            {
                for size in sizes() {
                    let work = |size: u32, seconds: i64| i64::from(size) * seconds;
                    let gains =
                        |new: &u32| work(*new, horizon - 120) - work(size, lost) > work(size, horizon);
                    let [horizon, lost] = [horizon, lost].map(|seconds| Millis::seconds(seconds as u64));
                    assert_eq!(
                        find_min_size(&elastic, size, horizon, lost),
                        sizes().find(gains),
                        "{size} {horizon:?}"
                    );
                }
            }
        }
    }
}
