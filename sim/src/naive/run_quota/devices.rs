//! Recalculates the GPUs that fractions occupy, which count against limits from machine version 8 on.

use super::{HeldPart, NaiveCharge, NaiveMeter};
use std::collections::BTreeMap;
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::resources::Resources;
use tidegate_scheduler::run_quota::QuotaHolder;
use tidegate_scheduler::state::pools::Pool;

const WHOLE: u64 = 1000;

/// A part of a charge that is a fraction of one GPU.
#[derive(Clone, Copy)]
pub(super) struct NaiveFraction<'a> {
    pub(super) charge: NaiveCharge<'a>,
    /// The GPU, or `None` if it has not been chosen.
    device: Option<(NodeId, usize)>,
}

impl NaiveMeter<'_> {
    fn counts_devices(&self) -> bool {
        self.scope.unit.is_gpus() && self.state.version() >= 8
    }

    pub(super) fn add_fractions(
        &mut self,
        run: RunId,
        pool: &Pool,
        parts: &[HeldPart],
        claimant: Option<RunId>,
    ) {
        let (team, user) = (self.state.charged_team(run), self.state.owner(run));
        for &part @ (_, node, devices) in parts {
            let amount = self.measure_member(run, pool, part);
            if self.counts_devices() && (1..WHOLE).contains(&amount) {
                let device = node.zip(devices.iter().next()).filter(|_| devices != Devices::ALL);
                self.fractions
                    .push(NaiveFraction { charge: NaiveCharge { team, user, amount, claimant }, device });
            }
        }
    }

    /// Returns what `holder` holds, with its fractions rounded up to the GPUs that they are on.
    fn count_occupied(&self, holder: &QuotaHolder) -> u64 {
        let mut sums: BTreeMap<_, u64> = BTreeMap::new();
        for fraction in self.fractions.iter().filter(|fraction| fraction.charge.is_paid_by(holder)) {
            *sums.entry(fraction.device).or_default() += fraction.charge.amount;
        }
        self.count_held(holder) + sums.values().map(|sum| sum.next_multiple_of(WHOLE) - sum).sum::<u64>()
    }

    fn list_holders(&self, run: RunId) -> [QuotaHolder; 3] {
        let (team, user) = (self.state.charged_team(run), self.state.owner(run));
        [QuotaHolder::Everyone, QuotaHolder::Team(team.into()), QuotaHolder::User(user.into())]
    }

    /// Returns how much more `run` may hold in elements of the size `each`, on GPUs that no other run uses.
    pub(super) fn count_room_on_empty_gpus(&self, run: RunId, each: Resources) -> u64 {
        let room = self.count_room_for(run);
        if !self.counts_devices() {
            return room;
        }

        let count_free =
            |holder: &QuotaHolder| Some(self.find_limit(holder)?.saturating_sub(self.count_occupied(holder)));
        let lent = self.count_lent_room(self.state.charged_team(run), &|holder| self.count_occupied(holder));
        let Some(free) = self.list_holders(run).iter().filter_map(count_free).chain(lent).min() else {
            return room;
        };
        match u64::from(each.gpu_milli) {
            part @ 1..WHOLE => room.min(free / WHOLE * (WHOLE / part) * part),
            _ => room.min(free),
        }
    }

    /// Returns an account of `run` that occupies more GPUs than its limit, if there is one.
    pub(crate) fn find_overfull_holder(&self, run: RunId) -> Option<QuotaHolder> {
        let is_overfull = |holder: &QuotaHolder| {
            self.find_limit(holder).is_some_and(|limit| self.count_occupied(holder) > limit)
        };
        self.list_holders(run).into_iter().filter(|_| self.counts_devices()).find(is_overfull)
    }
}
