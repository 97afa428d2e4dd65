//! Lists how a pool is divided between teams and people, using the same measure that orders the pool's queue.

use super::fork::Fork;
use crate::command::QueueOrder;
use crate::ids::PoolId;
use crate::index::Queue;
use crate::plan::PoolShares;
use crate::state::quota::DecayingUse;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The part of a pool that a team or a person is entitled to and uses. Each fraction is of the whole pool, from 0 to 1,
/// and usage is measured by the dominant resource.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ShareFractions {
    pub weight: u32,
    /// The fraction that `weight` entitles to among those who are running or waiting now. For an idle team or person,
    /// it is the fraction that would apply after submitting a run.
    pub entitled: f64,
    /// The fraction of the resources that all runs hold now.
    pub present: f64,
    /// The fraction of all past usage, where usage from a week ago counts half.
    pub recent: f64,
}

/// The share of one team in a pool.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TeamFractions {
    /// The name of the team. Empty for runs without a team.
    pub team: String,
    pub share: ShareFractions,
    /// The shares of the team's users, by name. Empty unless the pool uses [`QueueOrder::People`].
    pub people: BTreeMap<String, ShareFractions>,
}

/// A team or a person that competes with its siblings.
#[derive(Clone, Copy, Default)]
struct ShareRival {
    history: DecayingUse,
    is_waiting: bool,
}

/// Lists the shares of the teams that have running, waiting or recent runs in the pool `id`, ordered by name. The list
/// is empty for an unknown pool.
pub fn list_shares(fork: &Fork, id: PoolId) -> Vec<TeamFractions> {
    let Some(pool) = fork.state.pool(id) else { return Vec::new() };
    let input = fork.plan_input();
    let shares = PoolShares::new(&input, pool);

    // Collect those who have used the pool, and add those who wait for it.
    let mut teams = list_rivals(&pool.teams);
    let mut people: BTreeMap<&str, _> =
        pool.people.iter().map(|(team, users)| (&**team, list_rivals(users))).collect();
    for lane in fork.queues.queue(id).into_iter().flat_map(Queue::lanes) {
        teams.entry(lane.team()).or_default().is_waiting = true;
        if pool.settings.order == QueueOrder::People {
            people.entry(lane.team()).or_default().entry(lane.user()).or_default().is_waiting = true;
        }
    }

    // Divide the pool between the teams, and each team's part between its people.
    let whole = ShareFractions { weight: 1, entitled: 1.0, present: 1.0, recent: 1.0 };
    let teams = divide(whole, &teams, &|team| shares.find_team_weight(team), fork.now);
    let describe = |(team, share): (String, ShareFractions)| {
        let users = people.remove(team.as_str()).unwrap_or_default();
        let people = divide(share, &users, &|user| shares.find_user_weight(user), fork.now);
        TeamFractions { team, share, people }
    };
    teams.into_iter().map(describe).collect()
}

fn list_rivals(histories: &BTreeMap<Box<str>, DecayingUse>) -> BTreeMap<&str, ShareRival> {
    histories.iter().map(|(name, &history)| (&**name, ShareRival { history, is_waiting: false })).collect()
}

/// Divides the share of a parent between its children, which are the teams of a pool or the people of a team. Each child gets
/// three fractions of the pool: what its weight entitles it to, what it holds at present, and its part of recent usage.
fn divide(
    parent: ShareFractions,
    children: &BTreeMap<&str, ShareRival>,
    find_weight: &dyn Fn(&str) -> u32,
    now: Millis,
) -> BTreeMap<String, ShareFractions> {
    // `rate` is the amount of resources in use now, and `value` the past usage, which fades with time.
    let is_active = |child: &ShareRival| child.is_waiting || child.history.rate() > 0;

    let mut active_weights = 0.0;
    let mut present = 0.0;
    let mut recent = 0.0;
    for (name, child) in children {
        if is_active(child) {
            active_weights += f64::from(find_weight(name));
        }
        present += child.history.rate() as f64;
        recent += child.history.value(now) as f64;
    }

    let fraction = |part: f64, whole: f64| if whole > 0.0 { part / whole } else { 0.0 };
    let describe = |(name, child): (&&str, &ShareRival)| {
        // An idle child is shown what it would be entitled to if it joined the active ones.
        let weight = find_weight(name);
        let weights = if is_active(child) { active_weights } else { active_weights + f64::from(weight) };

        let share = ShareFractions {
            weight,
            entitled: parent.entitled * fraction(weight.into(), weights),
            present: parent.present * fraction(child.history.rate() as f64, present),
            recent: parent.recent * fraction(child.history.value(now) as f64, recent),
        };
        ((*name).to_owned(), share)
    };
    children.iter().map(describe).collect()
}
