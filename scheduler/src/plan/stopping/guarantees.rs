//! Tracks what each team holds beyond its guarantee, since only that may be taken for another team.

use super::victims::StopUnit;
use crate::ids::Fence;
use crate::mutants::{self, Mutant};
use crate::run_quota::QuotaScope;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::runs::Attempt;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The account of one team in one scope.
type TeamAccount<'a> = (&'a QuotaScope, &'a str);

/// What stops take from one account.
#[derive(Clone, Copy, Default)]
struct AccountLoss {
    amount: u64,
    /// The largest part of `amount` that cannot be stopped in part.
    largest: u64,
    /// The amount that the team holds beyond its guarantee, without the attempts that are already stopping.
    borrowed: u64,
    /// The amount that bookings recall. No guarantee prevents that, but it leaves less for other stops.
    recalled: u64,
}

/// What stops take from the accounts in which teams have guarantees.
#[derive(Clone, Default)]
pub(super) struct TeamLosses<'a>(BTreeMap<TeamAccount<'a>, AccountLoss>);

impl<'a> TeamLosses<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, other: &TeamLosses<'a>) {
        for (account, loss) in &other.0 {
            let sum = self.0.entry(*account).or_default();
            *sum = AccountLoss {
                amount: sum.amount + loss.amount,
                largest: sum.largest.max(loss.largest),
                recalled: sum.recalled + loss.recalled,
                ..*loss
            };
        }
    }

    /// Returns the same losses, as caused by a booking.
    pub(super) fn into_recalled(mut self) -> TeamLosses<'a> {
        for loss in self.0.values_mut() {
            *loss = AccountLoss { amount: 0, largest: 0, recalled: loss.amount, ..*loss };
        }
        self
    }

    /// Takes back a stop that a graver stop of the same unit replaces.
    pub(super) fn remove(&mut self, other: &TeamLosses<'a>) {
        for (account, loss) in &other.0 {
            self.0.entry(*account).and_modify(|sum| sum.amount -= loss.amount);
        }
    }

    /// Returns whether every team keeps its guarantee.
    ///
    /// A run cannot be stopped in part, so an owner that reclaims `may_overshoot` by one victim. No other run may, or
    /// the victim's team would reclaim from it at once.
    pub(super) fn are_permitted(&self, may_overshoot: bool) -> bool {
        self.0.values().all(|loss| {
            let borrowed = loss.borrowed.saturating_sub(loss.recalled);
            loss.amount <= borrowed || (may_overshoot && loss.amount < borrowed + loss.largest)
        })
    }
}

/// The use of the guarantees in one pool.
pub(super) struct Guarantees<'a> {
    state: &'a State,
    has_owners: bool,
    /// The amount that stopping attempts still hold, by account.
    stopping: BTreeMap<TeamAccount<'a>, u64>,
    /// The attempts on owned GPUs that their team's guarantee does not cover. It covers the oldest attempts.
    uncovered: OnceCell<BTreeSet<Fence>>,
}

/// Adds what `attempt` holds to each of its accounts.
fn add_holding<'a>(state: &'a State, sums: &mut BTreeMap<TeamAccount<'a>, u64>, attempt: &Attempt) {
    let Some((subject, holding)) = state.find_charge(attempt) else { return };
    for meter in state.run_quota().list_meters(subject.pool) {
        *sums.entry((meter.scope(), subject.team)).or_default() += meter.measure(&subject, &[holding]);
    }
}

impl<'a> Guarantees<'a> {
    pub(super) fn new(state: &'a State, pool: &Pool) -> Guarantees<'a> {
        let has_owners = state.run_quota().has_owners(&pool.settings);
        let mut stopping = BTreeMap::new();
        for (_, attempt) in state.attempts().take_while(|_| has_owners) {
            if attempt.stopping.is_some() {
                add_holding(state, &mut stopping, attempt);
            }
        }
        Guarantees { state, has_owners, stopping, uncovered: OnceCell::new() }
    }

    /// Returns the account that owns the resources of `attempt`, with the attempt's amount, and the team's guarantee and use.
    fn find_account(&self, attempt: &Attempt) -> Option<(TeamAccount<'a>, [u64; 3])> {
        let (subject, holding) = self.has_owners.then(|| self.state.find_charge(attempt))??;
        let meter = self.state.run_quota().find_owning_meter(subject.pool, &holding)?;
        let amount @ 1.. = meter.measure(&subject, &[holding]) else { return None };
        let nominal = if mutants::is(Mutant::PreemptOwners) { 0 } else { meter.nominal(subject.team) };
        Some(((meter.scope(), subject.team), [amount, nominal, meter.used_by_team(subject.team)]))
    }

    /// Returns what the team of `unit` loses if only its first `kept` members go on.
    pub(super) fn find_losses(&self, unit: &StopUnit<'_>, kept: usize) -> TeamLosses<'a> {
        let mut losses = TeamLosses::default();
        let step = unit.run.elastic().map_or(1, |elastic| elastic.settings.step.into());
        for (account, [amount, nominal, used]) in
            unit.list_attempts().skip(kept).filter_map(|member| self.find_account(member))
        {
            let loss = losses.0.entry(account).or_default();
            loss.amount += amount;
            loss.largest = if kept == 0 { loss.amount } else { loss.amount.min(amount * step) };
            loss.borrowed = used.saturating_sub(nominal + self.stopping.get(&account).copied().unwrap_or(0));
        }
        losses
    }

    /// Returns whether `unit` holds owned GPUs beyond its team's guarantee, where `preemptible: false` has no effect.
    pub(super) fn is_uncovered(&self, unit: &StopUnit<'_>) -> bool {
        let list = || {
            let mut sums = BTreeMap::new();
            let mut uncovered = BTreeSet::new();
            for (fence, attempt) in self.state.attempts().filter(|(_, attempt)| attempt.stopping.is_none()) {
                add_holding(self.state, &mut sums, attempt);
                if let Some((account, [_, nominal, _])) = self.find_account(attempt)
                    && account.0.unit.is_gpus()
                    && sums[&account] > nominal
                {
                    uncovered.insert(fence);
                }
            }
            uncovered
        };
        self.has_owners
            && unit.members.iter().any(|(fence, _)| self.uncovered.get_or_init(list).contains(fence))
    }
}
