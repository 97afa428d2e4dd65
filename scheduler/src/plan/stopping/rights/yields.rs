//! Decides whether and when a unit gives its turn to a challenger.

use super::{Challenger, StopOutlook, find_challenging_band};
use crate::access::principal;
use crate::command::QueueOrder;
use crate::demand::Demand;
use crate::mutants::{self, Mutant};
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::timeline::PoolTimeline;
use crate::plan::scenario::PoolScenario;
use crate::plan::stopping::victims::StopUnit;
use crate::time::Millis;

/// A yield may leave as much idle as the yielding run would use in this time.
const MAX_YIELD_WASTE: Millis = Millis::seconds(12 * 3600);

impl Challenger<'_> {
    /// Returns whether `unit` could start again after a yield, once the pool is empty. A spent budget, a lowered limit or a
    /// failed GPU stops no run, so it must not turn a yield into a stop for good.
    pub(super) fn could_restart(&self, unit: &StopUnit<'_>) -> bool {
        let input = self.view.input;
        let quota = self.unused_quota.get_or_init(|| {
            let mut quota = input.state.copy_quota_for_plan(input.moment());

            // A GPU that is out of service counts as such only once its attempt has ended.
            if quota.may_withhold() {
                for (_, attempt) in input.state.attempts() {
                    input.state.refund_attempt(&mut quota, attempt, input.moment());
                }
            }
            quota.clear_use(input.moment());
            quota
        });

        let timeline = PoolTimeline::default();
        let mut empty = PoolScenario::new(self.view, &timeline, input.silent, None).stop_all();
        if !mutants::is(Mutant::YieldWithoutQuota) {
            empty.quota.clone_from(quota);
        }

        // Its present places nearly always do, which saves a visit to every node.
        let demand =
            Demand { members: unit.run.submitted_count().min(unit.run.members()), ..unit.run.demand() };
        let who = Eligibility::new(unit.id, &demand);
        empty.fits_at(unit.id, &demand, &unit.list_places(demand.members as usize))
            || empty.fit(who, &demand, &self.view.list_ready_nodes()).is_ok()
    }

    /// Returns the time from which `unit` may yield, in a pool whose turns have the length `turn`.
    pub(super) fn find_yield_time(
        &self,
        unit: &StopUnit<'_>,
        turn: Millis,
        mature: Millis,
    ) -> Option<Millis> {
        let now = self.view.input.now;
        let first = unit.first();
        let due = first.placed.after(turn).max(mature).max(now);

        let will_save = match self.outlook {
            StopOutlook::Now => unit.is_fresh(turn, now),
            StopOutlook::AfterBoot => false,
            StopOutlook::Later | StopOutlook::Unprotected => !(now..=due).contains(&first.stated_end()),
        };
        let has_had_more = unit.find_yielding_level(turn, due)? > self.run.service().find_waiting_level(now);

        let may_yield =
            will_save && has_had_more && self.may_take_turn_from(unit) && self.is_worth_yield(unit);
        may_yield.then_some(due)
    }

    /// A run that never saves cannot give the turn back, so the rest of the unit's resources may be idle until it ends.
    /// Runs that state no time are mostly short.
    fn is_worth_yield(&self, unit: &StopUnit<'_>) -> bool {
        let size = unit.measure_size(self.view.pool);
        let wait = self.run.planned_time();
        let idle = u128::from(size.saturating_sub(self.measure_size())) * u128::from(wait.0);
        self.run.expected_time() == Millis::NEVER
            || self.run.has_save()
            || idle <= u128::from(size) * u128::from(MAX_YIELD_WASTE.0)
    }

    /// Returns whether bands and shares let the challenger take the turn of `unit`.
    ///
    /// Between teams or people, the challenger's share must not end up larger than the other's is now, so splitting
    /// work into short runs gains no share.
    fn may_take_turn_from(&self, unit: &StopUnit<'_>) -> bool {
        let pool = &self.view.pool.settings;
        if unit.run.queue_band(pool) > self.run.queue_band(pool) {
            return false;
        }
        if unit.run.own_band() < find_challenging_band(self.run) {
            return true;
        }
        if mutants::is(Mutant::YieldBeyondShare) {
            return true;
        }

        let shares = &self.shares;
        let team = unit.run.team();
        let find_user = |run| principal::user_of(self.view.input.state.owner(run));
        match self.view.pool.settings.order {
            QueueOrder::Fair | QueueOrder::People if team != self.run.team() => {
                shares.find_team_share(team, 0) >= self.find_reached_share()
            }
            QueueOrder::People if find_user(unit.id) != find_user(self.id) => {
                let reached =
                    shares.find_personal_share(team, find_user(self.id), self.measure_size() as i64);
                shares.find_personal_share(team, find_user(unit.id), 0) >= reached
            }
            QueueOrder::Strict | QueueOrder::Fair | QueueOrder::People => true,
        }
    }
}
