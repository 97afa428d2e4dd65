//! The shares of teams and people in a pool, and the order that follows from them.

use super::run_quota::NaiveRunQuota;
use super::runs::{QueuePosition, queue_position};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{QueueOrder, QuotaKey};
use tidegate_scheduler::ids::{PoolId, RunId};
use tidegate_scheduler::run_quota::QuotaHolder;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::DecayingUse;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::Millis;

/// The amount of a pool that a team or a person has, and that holder's weight. A share with weight 0 is served after
/// all shares with a weight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NaiveShare {
    pub(crate) has: u128,
    pub(crate) weight: u128,
}

impl NaiveShare {
    fn new(history: Option<&DecayingUse>, weight: u32, now: Millis) -> NaiveShare {
        let history = history.copied().unwrap_or_default();
        let has = u128::from(history.rate()) * 1000 + u128::from(history.average_milli(now));
        NaiveShare { has, weight: weight.into() }
    }

    pub(crate) fn of_team(
        state: &State,
        quota: &NaiveRunQuota<'_>,
        pool: &Pool,
        team: &str,
        now: Millis,
    ) -> NaiveShare {
        let of = &pool.settings;
        let key = QuotaKey {
            region: of.region.clone(),
            family: Some(of.size.family.clone()),
            tier: of.tier,
            workspace: Some(of.workspace.clone()),
            team: Some(team.to_owned()),
        };
        let of_vms = state.quota().allowance(&key).map(|allowance| allowance.weight);
        let weight = quota.find_weight(pool, &QuotaHolder::Team(team.into())).or(of_vms);
        NaiveShare::new(pool.teams.get(team), weight.unwrap_or(1), now)
    }

    pub(crate) fn of_person(
        quota: &NaiveRunQuota<'_>,
        pool: &Pool,
        team: &str,
        user: &str,
        now: Millis,
    ) -> NaiveShare {
        let weight = quota.find_weight(pool, &QuotaHolder::User(user.into()));
        NaiveShare::new(pool.people.get(team).and_then(|users| users.get(user)), weight.unwrap_or(1), now)
    }

    /// Returns the shares of `people`, the waiting members of `team`, each given with their first run. A person whose
    /// past usage per weight exceeds that of all of them together is charged seven eighths of that run in advance.
    fn of_people(
        quota: &NaiveRunQuota<'_>,
        pool: &Pool,
        team: &str,
        people: &[(&str, &Run)],
        now: Millis,
    ) -> Vec<NaiveShare> {
        let find_history = |user: &str| pool.people.get(team).and_then(|users| users.get(user));
        let find_share = |user: &str| NaiveShare::of_person(quota, pool, team, user, now);
        let find_past = |user: &str| NaiveShare {
            has: find_history(user).map_or(0, |history| history.average_milli(now)).into(),
            ..find_share(user)
        };
        let past: Vec<NaiveShare> = people.iter().map(|(user, _)| find_past(user)).collect();
        let all = NaiveShare {
            has: past.iter().map(|own| own.has).sum(),
            weight: past.iter().map(|own| own.weight).sum(),
        };
        let charge = |((user, run), past): (&(&str, &Run), &NaiveShare)| {
            let part = run.need.on(pool.capacity()).dominant_part(pool.capacity());
            let (share, advance) =
                (find_share(user), if past.compare(all).is_gt() { part * 7 / 8 } else { 0 });
            NaiveShare { has: share.has + u128::from(advance) * 1000, ..share }
        };
        people.iter().zip(&past).map(charge).collect()
    }

    pub(crate) fn compare(self, other: NaiveShare) -> Ordering {
        match (self.weight, other.weight) {
            _ if self.has == 0 || other.has == 0 => self.has.cmp(&other.has),
            (0, 0) => self.has.cmp(&other.has),
            (own, others) => (self.has * others).cmp(&(other.has * own)),
        }
    }
}

/// The properties shared by runs that a pass orders and skips together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NaiveLane<'a> {
    pub(crate) team: &'a str,
    pub(crate) user: &'a str,
    class: Option<&'a String>,
    is_session: bool,
    home: Option<PoolId>,
}

impl<'a> NaiveLane<'a> {
    pub(crate) fn of(state: &'a State, id: RunId, run: &'a Run) -> NaiveLane<'a> {
        let is_split = |pool: &Pool| {
            pool.settings.order == QueueOrder::People
                || state.run_quota().covers(&pool.settings)
                || state.bookings().any(|stored| stored.pool == run.pool)
        };
        if !state.pool(run.pool).is_some_and(is_split) {
            return NaiveLane { team: run.team(), ..NaiveLane::default() };
        }
        NaiveLane {
            team: run.team(),
            user: state.owner(id),
            class: state.settings(id).and_then(|settings| settings.class.as_ref()),
            is_session: state.settings(id).is_some_and(|settings| settings.is_session),
            home: state.home_pool(id),
        }
    }
}

/// Returns the team and the user whose shares decide a run's turn. Each is empty if the pool's order ignores it.
pub(crate) fn find_person<'a>(state: &'a State, pool: &Pool, id: RunId, run: &'a Run) -> (&'a str, &'a str) {
    match pool.settings.order {
        QueueOrder::Strict => ("", ""),
        QueueOrder::Fair => (run.team(), ""),
        QueueOrder::People => (run.team(), state.owner(id)),
    }
}

struct NaiveTeam {
    share: NaiveShare,
    /// For a team of several people, the queue position of its first run when the pass started. This breaks ties
    /// between equal shares.
    first: Option<QueuePosition>,
}

/// The order of the waiting runs of a pool. Runs are identified by their index.
pub(crate) struct NaiveOrder {
    /// The position of each run, and the index of its person.
    runs: Vec<(QueuePosition, usize)>,
    /// The share of each person, and the index of the team.
    people: Vec<(NaiveShare, usize)>,
    teams: Vec<NaiveTeam>,
}

/// A run that competes for the next turn: its position, the share that counts, the position that breaks ties, and its index.
type Contender = (QueuePosition, NaiveShare, QueuePosition, usize);

/// Replaces `known` with `new` if `new` comes first: by higher band, or else by lower share, or else by earlier
/// position.
fn keep_first(known: &mut Option<Contender>, new: Contender) {
    let is_before =
        |old: Contender| new.0.0.cmp(&old.0.0).then(new.1.compare(old.1)).then(new.2.cmp(&old.2)).is_lt();
    if known.is_none_or(is_before) {
        *known = Some(new);
    }
}

impl NaiveOrder {
    pub(crate) fn new(
        state: &State,
        quota: &NaiveRunQuota<'_>,
        pool: &Pool,
        waiting: &[(RunId, &Run)],
        now: Millis,
    ) -> NaiveOrder {
        let mut runs: Vec<_> =
            waiting.iter().map(|(id, run)| (queue_position(&pool.settings, *id, run), 0)).collect();
        let mut by_team: BTreeMap<&str, BTreeMap<&str, Vec<usize>>> = BTreeMap::new();
        for (at, (id, run)) in waiting.iter().enumerate() {
            let (team, user) = find_person(state, pool, *id, run);
            by_team.entry(team).or_default().entry(user).or_default().push(at);
        }
        let (mut people, mut teams) = (Vec::new(), Vec::new());
        for (team, users) in by_team {
            let find_first = |own: &[usize]| Some(waiting[*own.iter().min_by_key(|at| runs[**at].0)?].1);
            let firsts: Vec<_> =
                users.iter().filter_map(|(user, own)| Some((*user, find_first(own)?))).collect();
            for (own, share) in users.values().zip(NaiveShare::of_people(quota, pool, team, &firsts, now)) {
                own.iter().for_each(|at| runs[*at].1 = people.len());
                people.push((share, teams.len()));
            }
            let first = users.values().flatten().map(|at| runs[*at].0).min().filter(|_| users.len() > 1);
            teams.push(NaiveTeam { share: NaiveShare::of_team(state, quota, pool, team, now), first });
        }
        NaiveOrder { runs, people, teams }
    }

    /// Returns the share of the owner of the run with index `at`.
    pub(crate) fn find_personal_share(&self, at: usize) -> NaiveShare {
        self.people[self.runs[at].1].0
    }

    pub(crate) fn has_rival_teams(&self) -> bool {
        self.teams.len() > 1
    }

    pub(crate) fn has_rival_people(&self) -> bool {
        self.people.len() > self.teams.len()
    }

    /// Returns which of `runs` is next. Finds the first run of each person, then of each team, and then of all.
    pub(crate) fn find_next(&self, runs: impl Iterator<Item = usize>) -> Option<usize> {
        let (mut of_people, mut of_teams, mut next) =
            (vec![None; self.people.len()], vec![None; self.teams.len()], None);
        for at in runs {
            let (position, person) = self.runs[at];
            keep_first(&mut of_people[person], (position, self.people[person].0, position, at));
        }
        for (first, (_, team)) in of_people.into_iter().zip(&self.people) {
            first.into_iter().for_each(|first| keep_first(&mut of_teams[*team], first));
        }
        for (first, team) in of_teams.into_iter().zip(&self.teams) {
            if let Some((position, .., at)) = first {
                keep_first(&mut next, (position, team.share, team.first.unwrap_or(position), at));
            }
        }
        next.map(|(.., at)| at)
    }

    /// Returns whether two runs have the same band, and whether they have the same person.
    pub(crate) fn compare_runs(&self, one: usize, other: usize) -> (bool, bool) {
        (self.runs[one].0.0 == self.runs[other].0.0, self.runs[one].1 == self.runs[other].1)
    }

    /// Adds `part` millionths of a node to the shares of the person and the team of the run with index `at`.
    pub(crate) fn charge(&mut self, at: usize, part: u128) {
        let (share, team) = &mut self.people[self.runs[at].1];
        share.has += part * 1000;
        self.teams[*team].share.has += part * 1000;
    }
}
