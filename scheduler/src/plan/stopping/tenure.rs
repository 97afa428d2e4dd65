//! Distinguishes the attempts that are within their team's guarantee from those that borrow, and limits how many
//! borrowers of one team a preemption may stop.

use super::victims::Victim;
use crate::ids::{Fence, RunId, Slot};
use crate::mutants::{self, Mutant};
use crate::run_quota::QuotaScope;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::{Attempt, Run};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The account of one team in one scope.
type TeamAccount<'a> = (&'a QuotaScope, &'a str);

/// The basis on which an attempt holds its resources.
#[derive(Clone, Copy)]
pub(crate) enum Tenure<'a> {
    /// No team owns the resource that the attempt holds on its node.
    Unowned,
    /// The attempt's team holds no more than it owns, or the attempt is a protected one that the guarantee covers.
    Guaranteed,
    Borrowed(Debt<'a>),
}

/// An attempt's contribution to its team's borrowing.
#[derive(Clone, Copy)]
pub(crate) struct Debt<'a> {
    account: TeamAccount<'a>,
    /// The amount that the team gives up if the attempt stops, together with the rest of its gang.
    amount: u64,
    /// The amount that the team holds beyond its guarantee, excluding the attempts that are already stopping.
    excess: u64,
}

impl Debt<'_> {
    /// Returns whether `preemptible: false` has no effect on the attempt.
    pub(crate) fn voids_protection(&self) -> bool {
        self.account.0.unit.is_gpus() && !mutants::is(Mutant::ProtectGuests)
    }
}

/// The tenure of all attempts at one moment.
pub(crate) struct Tenures<'a> {
    state: &'a State,
    has_owners: bool,
    /// The amount that stopping attempts still hold, by account.
    stopping: BTreeMap<TeamAccount<'a>, u64>,
    /// The amount that each gang and each protected attempt holds. The members of a gang may be on nodes of different
    /// sizes and models.
    units: BTreeMap<(Slot, &'a QuotaScope), u64>,
    /// The protected attempts that their team's guarantee covers, chosen oldest first, even if the team's other
    /// attempts borrow.
    covered: BTreeSet<(Slot, &'a QuotaScope)>,
}

/// Returns the slot that identifies `attempt` or, in a gang, all the members that stop with it.
fn find_unit(run: &Run, attempt: &Attempt) -> Slot {
    if run.gang().is_some() { Slot { element: 0, ..attempt.slot } } else { attempt.slot }
}

impl<'a> Tenures<'a> {
    /// Computes the tenures by scanning all attempts. The scan is skipped if no team owns anything in `pool`.
    pub(crate) fn new(state: &'a State, pool: &Pool) -> Tenures<'a> {
        let has_owners = state.run_quota().has_owners(&pool.settings);
        let (stopping, units, covered) = Default::default();
        let mut tenures = Tenures { state, has_owners, stopping, units, covered };
        if !has_owners {
            return tenures;
        }
        let attempts =
            || state.attempts().filter_map(|(_, attempt)| Some((state.run(attempt.slot.run)?, attempt)));
        let stopping = attempts().filter(|(_, attempt)| attempt.stopping.is_some());
        let stopping: BTreeSet<Slot> = stopping.map(|(run, attempt)| find_unit(run, attempt)).collect();
        let mut protected = Vec::new();
        for (run, attempt) in attempts() {
            let unit = find_unit(run, attempt);
            let is_stopping = stopping.contains(&unit);
            let is_relevant = is_stopping || run.is_protected() || run.gang().is_some();
            let Some((subject, holding)) = is_relevant.then(|| state.find_charge(attempt)).flatten() else {
                continue;
            };
            for meter in state.run_quota().list_meters(subject.pool) {
                let sum = if is_stopping {
                    tenures.stopping.entry((meter.scope(), subject.team)).or_default()
                } else {
                    tenures.units.entry((unit, meter.scope())).or_default()
                };
                *sum += meter.measure(&subject, &[holding]);
            }
            if run.is_protected() && !is_stopping {
                let meter = state.run_quota().find_owning_meter(subject.pool, &holding);
                protected.extend(meter.map(|meter| (unit, meter, subject.team)));
            }
        }
        let mut sums: BTreeMap<TeamAccount<'a>, u64> = BTreeMap::new();
        for (unit, meter, team) in protected {
            let (unit, sum) = ((unit, meter.scope()), sums.entry((meter.scope(), team)).or_default());
            let amount = tenures.units.get(&unit).copied().unwrap_or(0);
            if *sum + amount <= meter.nominal(team) && tenures.covered.insert(unit) {
                *sum += amount;
            }
        }
        tenures
    }

    pub(crate) fn has_owners(&self) -> bool {
        self.has_owners
    }

    /// Returns the tenure of an attempt in the pool.
    pub(crate) fn find(&self, attempt: &Attempt) -> Tenure<'a> {
        let state = self.state;
        let find = || {
            let run = state.run(attempt.slot.run).filter(|_| self.has_owners)?;
            let (subject, holding) = state.find_charge(attempt)?;
            let meter = state.run_quota().find_owning_meter(subject.pool, &holding)?;
            let own @ 1.. = meter.measure(&subject, &[holding]) else { return None };
            let unit = (find_unit(run, attempt), meter.scope());
            let amount = self.units.get(&unit).copied().unwrap_or(own);
            let account = (meter.scope(), subject.team);
            let nominal = if mutants::is(Mutant::PreemptOwners) { 0 } else { meter.nominal(subject.team) };
            let leaving = self.stopping.get(&account).copied().unwrap_or(0);
            let excess = meter.used_by_team(subject.team).saturating_sub(nominal + leaving);
            let is_guaranteed = excess == 0 || self.covered.contains(&unit);
            Some(if is_guaranteed {
                Tenure::Guaranteed
            } else {
                Tenure::Borrowed(Debt { account, amount, excess })
            })
        };
        find().unwrap_or(Tenure::Unowned)
    }

    /// Returns the debt of the attempt `fence`, and its run if that is a gang. Returns `None` unless the attempt
    /// borrows for a team other than `team`.
    fn find_debt(&self, fence: Fence, team: &str) -> Option<(Debt<'a>, Option<RunId>)> {
        let attempt = self.state.attempt(fence)?;
        let Tenure::Borrowed(debt) = self.find(attempt) else { return None };
        let gang = self.state.run(attempt.slot.run)?.gang().map(|_| attempt.slot.run);
        (debt.account.1 != team).then_some((debt, gang))
    }

    /// Removes entries from `victims`, which must be sorted by cost, so that stopping the rest and those in `chosen`
    /// takes no more from any other team than that team borrows.
    ///
    /// A run cannot be stopped in part. An owner that reclaims therefore `may_overshoot` by one victim, which leaves
    /// the other team below its guarantee. No other challenger may, or that team would immediately reclaim from the
    /// challenger.
    pub(crate) fn limit_victims(
        &self,
        victims: &mut Vec<Victim>,
        chosen: &[Fence],
        team: &str,
        may_overshoot: bool,
    ) {
        if !self.has_owners {
            return;
        }
        let mut taken: BTreeMap<TeamAccount<'a>, u64> = BTreeMap::new();
        let mut gangs = BTreeSet::new();
        for (debt, gang) in chosen.iter().filter_map(|fence| self.find_debt(*fence, team)) {
            if gang.is_none_or(|gang| gangs.insert(gang)) {
                *taken.entry(debt.account).or_default() += debt.amount;
            }
        }
        let find_new_debt = |victim: &Victim| {
            let (debt, gang) = self.find_debt(victim.fence, team)?;
            gang.is_none_or(|gang| !gangs.contains(&gang)).then_some(debt)
        };
        // For each team, only the largest victim may exceed the amount that the team borrows. Ties go to the cheapest
        // victim.
        let mut last: BTreeMap<TeamAccount<'a>, (Reverse<u64>, Victim)> = BTreeMap::new();
        for (victim, debt) in victims
            .iter()
            .filter(|_| may_overshoot)
            .filter_map(|victim| Some((victim, find_new_debt(victim)?)))
        {
            let entry = (Reverse(debt.amount), *victim);
            last.entry(debt.account).and_modify(|known| *known = entry.min(*known)).or_insert(entry);
        }
        victims.retain(|victim| {
            let Some(debt) = find_new_debt(victim) else { return true };
            let sum = taken.entry(debt.account).or_default();
            if last.get(&debt.account).is_some_and(|(_, last)| last == victim) {
                return *sum < debt.excess;
            }
            let fits = *sum + debt.amount + u64::from(may_overshoot) <= debt.excess;
            *sum += if fits { debt.amount } else { 0 };
            fits
        });
    }
}
