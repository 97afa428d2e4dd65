//! Tracks what each team holds beyond its guarantee, since only that may be taken for another team.

use super::victims::StopUnit;
use crate::ids::Fence;
use crate::isolation::Isolation;
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::run_quota::QuotaScope;
use crate::state::State;
use crate::state::pools::Pool;
use crate::state::run_quota::RunQuotas;
use crate::state::runs::Attempt;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The account of one team in one scope.
type TeamAccount<'a> = (&'a QuotaScope, &'a str);

/// How far stops may take a team below its guarantee.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overshoot {
    Forbidden,
    /// A run cannot be stopped in part, so an owner that reclaims may take one victim too many. No other run may, or
    /// the victim's team would reclaim from it at once.
    ByOneVictim,
}

/// What one attempt holds in the account that owns its resources.
struct OwnedUse<'a> {
    account: TeamAccount<'a>,
    amount: u64,
    /// The guarantee of the attempt's team.
    nominal: u64,
    /// What the attempts of that team hold, without those that are stopping.
    used: u64,
}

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
    /// Whether a victim is on a node that takes one user at a time.
    clears_node: bool,
    /// In the challenger's own team, the amount that the challenger takes in place of its victims.
    inherited: Option<u64>,
    /// The least amount with which a victim could start or grow again.
    smallest: u64,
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
            let sum = self
                .0
                .entry(*account)
                .or_insert(AccountLoss { smallest: u64::MAX, ..AccountLoss::default() });
            *sum = AccountLoss {
                smallest: sum.smallest.min(loss.smallest),
                amount: sum.amount + loss.amount,
                largest: sum.largest.max(loss.largest),
                recalled: sum.recalled + loss.recalled,
                clears_node: sum.clears_node || loss.clears_node,
                ..*loss
            };
        }
    }

    /// Returns the same losses, as caused by a booking or by a run's own excess of CPUs and memory.
    pub(super) fn into_recalled(mut self) -> TeamLosses<'a> {
        for loss in self.0.values_mut() {
            *loss = AccountLoss { amount: 0, largest: 0, recalled: loss.amount, ..*loss };
        }
        self
    }

    /// Returns the losses of one unit, as caused by a run of the same team that takes `amount` in its place.
    pub(super) fn into_inherited(mut self, amount: u64) -> TeamLosses<'a> {
        for loss in self.0.values_mut() {
            *loss = AccountLoss { inherited: Some(amount), smallest: loss.largest, ..*loss };
        }
        self
    }

    /// Returns the losses of one unit, as caused by a run of the same team that gets none of the guarantee in its place.
    pub(super) fn into_forfeited(mut self) -> TeamLosses<'a> {
        for loss in self.0.values_mut() {
            *loss = AccountLoss { inherited: Some(0), smallest: 0, ..*loss };
        }
        self
    }

    /// Takes back a stop that a graver stop of the same unit replaces.
    pub(super) fn remove(&mut self, other: &TeamLosses<'a>) {
        for (account, loss) in &other.0 {
            self.0.entry(*account).and_modify(|sum| sum.amount -= loss.amount);
        }
    }

    /// Returns whether every team keeps its guarantee, apart from `overshoot`.
    pub(super) fn are_permitted(&self, overshoot: Overshoot) -> bool {
        self.0.values().all(|loss| {
            let borrowed = loss.borrowed.saturating_sub(loss.recalled);
            if loss.amount <= borrowed {
                return true;
            }

            // A victim that came back as an owner would stop a borrower, which may outrank the challenger, and so on in a cycle.
            if let Some(inherited) = loss.inherited {
                return loss.amount < borrowed + inherited + loss.smallest;
            }

            // An owner that clears a node leaves room for its team to borrow, so two teams could clear it in turn.
            let is_one_victim = loss.amount == loss.largest || !loss.clears_node;
            overshoot == Overshoot::ByOneVictim && is_one_victim && loss.amount < borrowed + loss.largest
        })
    }
}

/// The use of the guarantees in one pool.
pub(super) struct Guarantees<'a> {
    state: &'a State,
    has_owners: bool,
    /// The ledger without the attempts that are stopping.
    staying: RunQuotas,
    /// The attempts on owned GPUs that their team's guarantee does not cover. It covers the oldest attempts.
    uncovered: OnceCell<BTreeSet<Fence>>,
    /// The teams of those attempts.
    borrowers: OnceCell<BTreeSet<String>>,
}

impl<'a> Guarantees<'a> {
    pub(super) fn new(state: &'a State, pool: &Pool) -> Guarantees<'a> {
        let has_owners = state.run_quota().has_owners(&pool.settings);
        let mut staying = RunQuotas::default();
        if has_owners {
            staying = state.copy_quota_with_devices();
            for (_, attempt) in state.attempts().filter(|(_, attempt)| attempt.stopping.is_some()) {
                state.refund_attempt(&mut staying, attempt, state.moment());
            }
        }
        Guarantees { state, has_owners, staying, uncovered: OnceCell::new(), borrowers: OnceCell::new() }
    }

    /// Returns what `attempt` holds of resources that have owners, or `None` if it holds none.
    fn find_owned_use(&self, attempt: &Attempt) -> Option<OwnedUse<'a>> {
        if !self.has_owners {
            return None;
        }
        let (subject, holding) = must_exist(self.state.find_charge(attempt))?;
        let meter = self.state.run_quota().find_owning_meter(subject.pool, &holding)?;
        let amount = self.staying.measure_occupied(meter, &subject, holding);
        if amount == 0 {
            return None;
        }

        let mut nominal = meter.nominal(subject.team);
        if mutants::is(Mutant::PreemptOwners) {
            nominal = 0;
        }
        Some(OwnedUse {
            account: (meter.scope(), subject.team),
            amount,
            nominal,
            used: self.staying.count_occupied(meter, subject.team),
        })
    }

    /// Returns what the team of `unit` loses if only its first `kept` members go on.
    pub(super) fn find_losses(&self, unit: &StopUnit<'_>, kept: usize) -> TeamLosses<'a> {
        let mut losses = TeamLosses::default();
        let step = unit.run.elastic().map_or(1, |elastic| elastic.settings.step.into());
        let min_size = unit.run.elastic().map_or(usize::MAX, |elastic| elastic.min as usize);

        for (rank, member) in unit.list_attempts().enumerate().skip(kept) {
            let Some(OwnedUse { account, amount, nominal, used }) = self.find_owned_use(member) else {
                continue;
            };
            let loss = losses.0.entry(account).or_default();
            loss.amount += amount;

            // A unit shrinks step by step, and only its minimum stops as a whole. Otherwise the members that an elastic run
            // borrows would expose those that its guarantee covers, and two such runs would stop each other in turn.
            if kept > 0 {
                loss.largest = loss.amount.min(amount * step);
            } else if rank < min_size {
                loss.largest = loss.amount;
            }
            loss.borrowed = used.saturating_sub(nominal);
            loss.clears_node |= self.state.isolation(member.node) == Isolation::OneUser;
        }
        losses
    }

    /// Returns whether `unit` holds owned GPUs beyond its team's guarantee, where `preemptible: false` has no effect.
    pub(super) fn is_uncovered(&self, unit: &StopUnit<'_>) -> bool {
        if !self.has_owners {
            return false;
        }
        let uncovered = self.uncovered.get_or_init(|| self.list_uncovered());
        unit.members.iter().any(|(fence, _)| uncovered.contains(fence))
    }

    /// Returns whether any team but `team` holds owned GPUs beyond its guarantee.
    pub(super) fn has_borrower_besides(&self, team: &str) -> bool {
        let find_team =
            |fence: &Fence| Some(self.state.find_charge(self.state.attempt(*fence)?)?.0.team.to_owned());
        let list_teams =
            || self.uncovered.get_or_init(|| self.list_uncovered()).iter().filter_map(find_team).collect();
        self.has_owners && self.borrowers.get_or_init(list_teams).iter().any(|other| other != team)
    }

    /// Adds up each team's attempts from the oldest on, and lists those with which it exceeds its guarantee of GPUs.
    fn list_uncovered(&self) -> BTreeSet<Fence> {
        let state = self.state;
        let mut older = self.staying.clone();
        older.clear_use(state.moment());

        let mut uncovered = BTreeSet::new();
        for (fence, attempt) in state.attempts().filter(|(_, attempt)| attempt.stopping.is_none()) {
            let Some((subject, holding)) = state.find_charge(attempt) else { continue };
            older.charge(&subject, &[holding], state.moment());
            if let Some(OwnedUse { nominal, .. }) = self.find_owned_use(attempt)
                && let Some(meter) = state.run_quota().find_owning_meter(subject.pool, &holding)
                && meter.scope().unit.is_gpus()
                && older.count_occupied(meter, subject.team) > nominal
            {
                uncovered.insert(fence);
            }
        }
        uncovered
    }
}
