//! Guests: runs that have moved away from their home, the pool that they were submitted to.

use super::State;
use crate::ids::{PoolId, RunId};
use crate::resources::Need;
use crate::stall::StallRules;
use crate::state::migration;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// The record that the state keeps for a run while it is away from its home pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Guest {
    pub(crate) home: PoolId,
    /// The time at which the run last moved.
    pub(crate) moved: Millis,
    /// The team of the home pool, if the run has inherited it because the run names no team. Without it, the run would
    /// share one fair share with the runs of its current pool that name no team.
    inherited_team: Option<Box<str>>,
    /// The run's settings at home, if the rules of its current pool have changed any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) home_terms: Option<Box<RuledTerms>>,
}

/// The settings of a run that the defaults and bounds of a pool can change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RuledTerms {
    pub need: Need,
    pub priority: u8,
    pub is_protected: bool,
    pub grace: Millis,
    pub expected_time: Option<Millis>,
    pub time_limit: Option<Millis>,
    pub class: Option<String>,
    pub stall_rules: Option<Box<StallRules>>,
}

impl State {
    /// Returns the settings that a guest gets back at home, or `None` if its current pool has changed none.
    pub fn find_home_terms(&self, run: RunId) -> Option<&RuledTerms> {
        self.guests.get(&run)?.home_terms.as_deref()
    }

    /// Returns the pool that `run` was submitted to, or `None` if the run is still in that pool. The returned pool may
    /// have been deleted.
    pub fn home_pool(&self, run: RunId) -> Option<PoolId> {
        self.guests.get(&run).map(|guest| guest.home)
    }

    /// Returns the team that the run `id` is charged to: its own team, or else that of the pool that it was submitted
    /// to. Returns an empty string if neither has a team.
    pub fn charged_team(&self, id: RunId) -> &str {
        let Some(run) = self.run(id) else { return "" };
        if !run.team().is_empty() {
            return run.team();
        }
        let home = self.pool(self.home_pool(id).unwrap_or(run.pool));
        home.and_then(|pool| pool.settings.team.as_deref()).unwrap_or_default()
    }

    /// Returns `true` if the run `id` has its team only for as long as it is away from its home pool.
    pub fn has_inherited_team(&self, id: RunId) -> bool {
        let inherited = self.guests.get(&id).and_then(|guest| guest.inherited_team.as_deref());
        inherited.is_some() && inherited == self.run(id).map(|run| run.team())
    }

    /// Makes the present team of the guest `id` its own, so that it keeps the team when it returns home. Returns whether
    /// the run had inherited a team.
    pub(super) fn confirm_team(&mut self, id: RunId) -> bool {
        self.has_reached(migration::LASTING_GUEST_RECORDS)
            && self.guests.get_mut(&id).is_some_and(|guest| guest.inherited_team.take().is_some())
    }

    /// Records that a run has just moved from the pool `from`. None of its elements is placed, so its team may change.
    pub(super) fn record_move(&mut self, id: RunId, from: PoolId, home_terms: Option<Box<RuledTerms>>) {
        if !self.has_reached(migration::HOME_POOLS) {
            return;
        }

        let home = self.home_pool(id).unwrap_or(from);
        let has_inherited_team = self.has_inherited_team(id);
        let Some(run) = self.runs.get_mut(id) else { return };
        let is_away = run.pool != home;

        // A run without a team of its own has the team of its home pool while it is away, and none at home.
        let team = &mut run.terms.get_or_insert_default().team;
        let mut inherited_team = None;
        if team.is_none() || has_inherited_team {
            let of_home = self.pools.get(&home).and_then(|pool| pool.settings.team.as_deref());
            let of_run = team.take();
            if is_away {
                inherited_team = of_run.or_else(|| of_home.map(Box::from));
            }
            team.clone_from(&inherited_team);
        }

        if is_away {
            self.guests.insert(id, Guest { home, moved: self.now, inherited_team, home_terms });
        } else {
            self.guests.remove(&id);
        }
    }

    pub(super) fn check_guests(&self, broken: &mut Vec<String>) {
        for (id, guest) in self.guests.iter() {
            if self.run(id).is_none_or(|run| run.pool == guest.home) {
                broken.push(format!("{id} is listed as a guest, but is at home or forgotten"));
            }
        }
    }
}
