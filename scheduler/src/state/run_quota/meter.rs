//! The allowances and the usage of one run quota scope: for all its runs together, for each team and for each user.

use super::{Holding, QuotaCause, QuotaSubject, RunQuotaAccount};
use crate::allowance::{Allowance, Budget};
use crate::command::PoolSettings;
use crate::gpus::Gpus;
use crate::run_quota::{PoolSelector, QuotaHolder, QuotaScope, QuotaUnit, RunQuotaChange, RunQuotaKey};
use crate::state::machines::MACHINES_REGION;
use crate::state::quota::{BudgetUse, Now, Spending};
use crate::time::WallMicros;
use crate::variants::unreachable_variant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The accounts of one run quota scope. Amounts of usage are in [steps](QuotaUnit::scale) of its unit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Meter {
    scope: QuotaScope,
    /// The names of the VM sizes that have the scope's GPU model.
    vm_sizes: BTreeSet<String>,
    everyone: MeterAccount,
    teams: BTreeMap<Arc<str>, MeterAccount>,
    users: BTreeMap<Arc<str>, MeterAccount>,
    each_user: Option<Allowance>,
    /// Whether any team has a nominal amount.
    has_owners: bool,
    /// The deleted users who still have an account. An allowance can also be set before its user is created, so the name
    /// alone does not tell whether a new user should get it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    deleted_users: BTreeSet<String>,
    /// The total capacity of the scope's pools. It is set only in the planner's copy, and only if a team may withhold a
    /// part.
    #[serde(skip)]
    capacity: Option<u64>,
    /// The part of `capacity` that is idle but out of service.
    #[serde(skip)]
    outage: u64,
    /// What each team withheld before its claims were charged, which may count the GPUs of its stopping attempts a second
    /// time. It is set only in the planner's copy.
    #[serde(skip)]
    withheld_before_claims: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct MeterAccount {
    allowance: Option<Allowance>,
    used: u64,
    spent: BudgetUse,
}

impl MeterAccount {
    /// Returns the limit in whole units. `inherited` supplies what the account's own allowance does not set.
    fn find_limit(&self, inherited: Option<&Allowance>) -> Option<u64> {
        self.allowance.iter().chain(inherited).find_map(Allowance::most)
    }

    fn find_budget(&self, inherited: Option<&Allowance>) -> Option<Budget> {
        self.allowance.iter().chain(inherited).find_map(|allowance| allowance.budget)
    }

    fn set_used(&mut self, used: u64, inherited: Option<&Allowance>, now: Now) {
        self.used = used;
        match self.find_budget(inherited) {
            Some(budget) => self.spent.set_rate(&budget, now, used),
            None => self.spent = BudgetUse::default(),
        }
    }
}

/// One of the three accounts that a subject is charged to.
#[derive(Clone, Copy)]
pub(super) enum AccountLevel {
    Everyone,
    Team,
    User,
}

impl AccountLevel {
    pub(super) fn name(self, subject: &QuotaSubject<'_>) -> QuotaHolder {
        match self {
            AccountLevel::Everyone => QuotaHolder::Everyone,
            AccountLevel::Team => QuotaHolder::Team(subject.team.to_owned()),
            AccountLevel::User => QuotaHolder::User(subject.user.to_owned()),
        }
    }
}

/// One bound on how much a subject may add to its usage.
pub(super) struct UseBound {
    pub(super) level: AccountLevel,
    pub(super) cause: QuotaCause,
    pub(super) used: u64,
    pub(super) available: u64,
}

/// The two amounts from which a team may take while other teams do not lend.
pub(super) struct LendingRoom {
    /// What is neither used nor withheld.
    pub(super) shared: u64,
    /// The rest of the team's own guarantee.
    pub(super) own: u64,
}

impl Meter {
    pub(super) fn follow_clock_step(&mut self, before: Now, wall: WallMicros) {
        let each_user = self.each_user;
        let groups = self.teams.values_mut().chain([&mut self.everyone]).map(|account| (account, None));
        let users = self.users.values_mut().map(|account| (account, each_user));
        for (account, inherited) in groups.chain(users) {
            if let Some(budget) = account.find_budget(inherited.as_ref()) {
                account.spent.follow_step(&budget, before, wall);
            }
        }
    }

    pub(super) fn new(scope: QuotaScope) -> Meter {
        Meter { scope, ..Meter::default() }
    }

    pub(crate) fn scope(&self) -> &QuotaScope {
        &self.scope
    }

    pub(crate) fn has_owners(&self) -> bool {
        self.has_owners
    }

    /// Returns a key that ranks meters that count the same node by how specific they are: a meter for a GPU model is
    /// the most specific, then one for GPUs, and then one for selected pools.
    pub(crate) fn specificity(&self) -> (bool, bool, bool) {
        let QuotaScope { unit, pools, .. } = &self.scope;
        (matches!(unit, QuotaUnit::GpusOfModel(_)), unit.is_gpus(), *pools != PoolSelector::All)
    }

    /// Returns the maximum number of each element's GPUs that the meter counts. That is all of them, unless the meter
    /// is for one model.
    pub(crate) fn count_devices(&self, pool: &PoolSettings, holding: &Holding<'_>) -> u32 {
        let all = Gpus::COUNT as u32;
        let QuotaUnit::GpusOfModel(wanted) = &self.scope.unit else { return all };
        if pool.region == MACHINES_REGION {
            holding.names.select(Some(wanted), 0).intersection(holding.devices).count() as u32
        } else {
            all * u32::from(self.vm_sizes.contains(&pool.size.name))
        }
    }

    /// Returns how much of this meter a subject uses with `holdings`, which is 0 if the subject is outside its scope.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn measure(&self, subject: &QuotaSubject<'_>, holdings: &[Holding<'_>]) -> u64 {
        if !self.scope.covers(subject.pool)
            || self.scope.class.as_ref().is_some_and(|class| class != subject.class)
            || self.scope.partition.as_ref().is_some_and(|partition| partition != subject.partition)
        {
            return 0;
        }

        let measure = |holding: &Holding<'_>| match self.scope.unit {
            QuotaUnit::Gpus | QuotaUnit::GpusOfModel(_) => {
                let max =
                    self.count_devices(subject.pool, holding).saturating_sub(holding.spare_devices) * 1000;
                u64::from(holding.resources.gpu_milli.min(max)) * holding.elements
            }
            QuotaUnit::Vcpus => u64::from(holding.resources.vcpu) * holding.elements,
            QuotaUnit::MemoryGib => holding.resources.memory_mib.saturating_mul(holding.elements),
            QuotaUnit::RunningRuns => holding.running,
            QuotaUnit::Sessions => holding.running * u64::from(subject.is_session),
            QuotaUnit::QueuedRuns => holding.queued,
            _ => unreachable_variant(),
        };
        holdings.iter().map(measure).sum()
    }

    /// Returns the amount that is guaranteed to a team.
    pub(crate) fn nominal(&self, team: &str) -> u64 {
        let allowance = self.teams.get(team).and_then(|account| account.allowance);
        allowance.map_or(0, |allowance| allowance.nominal * self.scope.unit.scale())
    }

    pub(crate) fn used_by_team(&self, team: &str) -> u64 {
        self.teams.get(team).map_or(0, |account| account.used)
    }

    /// Returns the weight of `team`, or `None` if it has the default weight.
    pub(crate) fn find_team_weight(&self, team: &str) -> Option<u32> {
        Some(self.teams.get(team)?.allowance?.weight).filter(|weight| *weight != 1)
    }

    /// Returns the weight of `user`, or `None` if the user has the default weight.
    pub(crate) fn find_user_weight(&self, user: &str) -> Option<u32> {
        Some(self.users.get(user)?.allowance?.weight).filter(|weight| *weight != 1)
    }

    /// Returns whether the runs of `subject` count without being held back.
    fn is_excepted(&self, subject: &QuotaSubject<'_>) -> bool {
        self.scope.except_classes.contains(subject.class)
            || self.scope.except_partitions.contains(subject.partition)
    }

    /// Calls `visit` with each bound on how much `subject` may add to its usage.
    /// `subject` has the team and the user of a run. The bounds are the limits and used-up budgets of everyone, of that team
    /// and of that user, and what other teams own and do not lend.
    pub(super) fn visit_bounds(&self, subject: &QuotaSubject<'_>, now: Now, visit: &mut dyn FnMut(UseBound)) {
        // Runs of an excepted class or partition are counted, but never held back.
        if self.is_excepted(subject) {
            return;
        }

        // Allowances are in whole units, and usage in finer steps, such as thousandths of a GPU.
        let scale = self.scope.unit.scale();
        let unused = MeterAccount::default();
        // The third entry is the allowance that an account inherits. Only users have one: the allowance for each user.
        let accounts = [
            (AccountLevel::Everyone, &self.everyone, None),
            (AccountLevel::Team, self.teams.get(subject.team).unwrap_or(&unused), None),
            (AccountLevel::User, self.users.get(subject.user).unwrap_or(&unused), self.each_user.as_ref()),
        ];
        for (level, account, inherited) in accounts {
            let used = account.used;

            // A limit on all runs that is at least the capacity is already enforced by the nodes. Applying it here
            // would hide a waiting owner as soon as borrowers fill the pool.
            let can_bind = |limit: &u64| {
                !matches!(level, AccountLevel::Everyone)
                    || self.capacity.is_none_or(|capacity| *limit < capacity)
            };
            if let Some(limit) = account.find_limit(inherited).map(|limit| limit * scale).filter(can_bind) {
                visit(UseBound {
                    level,
                    cause: QuotaCause::Limit(limit),
                    used,
                    available: limit.saturating_sub(used),
                });
            }

            // Despite its name, `vcpu_hours` is in hours of whichever unit this meter counts.
            if let Some(budget) = account.find_budget(inherited)
                && account.spent.is_used_up(&budget.with_vcpu_hours(budget.vcpu_hours * scale), now)
            {
                let cause = QuotaCause::Budget { budget, resets_in: budget.period.remaining(now.wall) };
                visit(UseBound { level, cause, used, available: 0 });
            }
        }

        if let Some(bound) = self.find_lending_bound(subject.team) {
            visit(bound);
        }
    }

    /// Lists the budgets of `subject`, each with what is left of it in steps multiplied by milliseconds.
    pub(crate) fn list_budgets_left(&self, subject: &QuotaSubject<'_>, now: Now) -> Vec<(RunQuotaKey, u128)> {
        if self.is_excepted(subject) {
            return Vec::new();
        }

        let accounts = [
            (AccountLevel::Everyone, Some(&self.everyone), None),
            (AccountLevel::Team, self.teams.get(subject.team), None),
            (AccountLevel::User, self.users.get(subject.user), self.each_user.as_ref()),
        ];

        let budgets = accounts.into_iter().filter_map(|(level, account, inherited)| {
            let account = account.copied().unwrap_or_default();
            let budget = account.find_budget(inherited)?;
            let all = u128::from(budget.vcpu_hours) * u128::from(self.scope.unit.scale()) * 3_600_000;
            let key = RunQuotaKey::from_scope(self.scope.clone(), level.name(subject));
            Some((key, all.saturating_sub(account.spent.used(&budget, now).into())))
        });
        budgets.collect()
    }

    /// Returns the bound that follows from what other teams own and do not lend.
    ///
    /// If a limit on all runs is below the capacity, no team lends. Stopping a borrower frees capacity on a node, so an
    /// owner that only that limit blocks could not get its guarantee back.
    fn find_lending_bound(&self, team: &str) -> Option<UseBound> {
        self.capacity?;
        let kept: u64 = self.list_withheld(team).map(|(_, kept)| kept).sum();

        // A double charge moves an amount from `kept` to `used`, which must not lift the bound.
        let hidden = self.withheld_before_claims.iter().filter(|(owner, _)| *owner != team);
        let withheld = kept.max(hidden.map(|(_, kept)| kept).sum());
        if withheld == 0 {
            return None;
        }

        let LendingRoom { shared, own } = self.measure_lending_room(team, 0, &|_| 0);
        Some(UseBound {
            level: AccountLevel::Everyone,
            cause: QuotaCause::Kept(withheld),
            used: self.everyone.used,
            available: shared.max(own),
        })
    }

    /// Returns what `team` may take, if all runs occupy `extra` beyond their usage, and those of a team its `extra_of`.
    pub(super) fn measure_lending_room(
        &self,
        team: &str,
        extra: u64,
        extra_of: &dyn Fn(&str) -> u64,
    ) -> LendingRoom {
        let capacity = self.capacity.unwrap_or(u64::MAX);
        let usable = self.find_binding_limit().unwrap_or(capacity).min(capacity.saturating_sub(self.outage));
        let kept: u64 =
            self.list_withheld(team).map(|(owner, kept)| kept.saturating_sub(extra_of(owner))).sum();
        LendingRoom {
            shared: usable.saturating_sub(self.everyone.used + extra + kept),
            own: self.nominal(team).saturating_sub(self.used_by_team(team) + extra_of(team)),
        }
    }

    /// Returns the lowest limit of any account.
    pub(super) fn find_lowest_limit(&self) -> Option<u64> {
        let lowest = self.list_allowances().filter_map(|allowance| allowance.most()).min()?;
        Some(lowest * self.scope.unit.scale())
    }

    /// Returns the limit on all runs, if it is below the capacity.
    fn find_binding_limit(&self) -> Option<u64> {
        let limit = self.everyone.find_limit(None)? * self.scope.unit.scale();
        (limit < self.capacity?).then_some(limit)
    }

    /// Lists the teams other than `team` that own an amount which they neither use nor lend, each with that amount.
    fn list_withheld<'a>(&'a self, team: &'a str) -> impl Iterator<Item = (&'a str, u64)> {
        self.list_all_withheld().filter(move |(owner, _)| *owner != team)
    }

    /// Lists the teams because of which `team` has a lending bound.
    pub(super) fn list_withholders<'a>(&'a self, team: &'a str) -> BTreeSet<&'a str> {
        let claiming = self.withheld_before_claims.keys().map(String::as_str).filter(|owner| *owner != team);
        self.list_withheld(team).map(|(owner, _)| owner).chain(claiming).collect()
    }

    fn list_all_withheld(&self) -> impl Iterator<Item = (&str, u64)> {
        let lends = self.find_binding_limit().is_none();
        let scale = self.scope.unit.scale();
        self.teams.iter().filter_map(move |(name, account)| {
            let Allowance { nominal, lending_limit, .. } = account.allowance?;
            let lent = if lends { lending_limit? } else { 0 };
            let kept = (nominal.saturating_sub(lent) * scale).saturating_sub(account.used);
            (kept > 0).then_some((&**name, kept))
        })
    }

    /// Records what `team` withholds, before its first claim is charged.
    pub(super) fn note_claim(&mut self, team: &str) {
        let withheld = self.list_all_withheld().find(|(owner, _)| *owner == team).map(|(_, kept)| kept);
        if let Some(kept) = withheld {
            self.withheld_before_claims.entry(team.to_owned()).or_insert(kept);
        }
    }

    /// Returns whether a team may withhold a part of the capacity from others.
    pub(super) fn may_withhold(&self) -> bool {
        self.has_owners
            && (self.everyone.find_limit(None).is_some()
                || self.list_allowances().any(|allowance| allowance.lending_limit.is_some()))
    }

    pub(super) fn set_capacity(&mut self, capacity: u64) {
        self.capacity = Some(capacity);
    }

    pub(super) fn knows_capacity(&self) -> bool {
        self.capacity.is_some()
    }

    pub(super) fn add_outage(&mut self, amount: u64) {
        self.outage += amount;
    }

    /// Changes the usage of all three accounts of `subject` by `amount`.
    pub(super) fn add(&mut self, subject: &QuotaSubject<'_>, amount: i64, now: Now) {
        let add = |account: &mut MeterAccount, inherited: Option<&Allowance>| {
            debug_assert!(account.used.checked_add_signed(amount).is_some(), "a refund exceeds the charge");
            account.set_used(account.used.saturating_add_signed(amount), inherited, now);
        };
        add(&mut self.everyone, None);
        update_account(&mut self.teams, subject.team, &mut |account| add(account, None));
        update_account(&mut self.users, subject.user, &mut |account| add(account, self.each_user.as_ref()));
    }

    /// Adds `amount`, in steps multiplied by milliseconds, to what `subject` has spent of its budgets.
    pub(super) fn spend(&mut self, subject: &QuotaSubject<'_>, amount: u64, now: Now) {
        let spend = |account: &mut MeterAccount, inherited: Option<&Allowance>| {
            if let Some(budget) = account.find_budget(inherited) {
                account.spent.spend(&budget, now, amount);
            }
        };
        spend(&mut self.everyone, None);
        update_account(&mut self.teams, subject.team, &mut |account| spend(account, None));
        update_account(&mut self.users, subject.user, &mut |account| spend(account, self.each_user.as_ref()));
    }

    /// Returns the budget that is in force for `holder`, which for a user may be that of each user.
    pub(super) fn find_budget(&self, holder: &QuotaHolder) -> Option<Budget> {
        let own = self.allowance(holder).and_then(|allowance| allowance.budget);
        match holder {
            QuotaHolder::User(_) => own.or(self.each_user.and_then(|allowance| allowance.budget)),
            _ => own,
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn restore_spending(&mut self, holder: &QuotaHolder, amount: u64, now: Now) {
        let Some(budget) = self.find_budget(holder) else { return };
        let mut spend = |account: &mut MeterAccount| account.spent.spend(&budget, now, amount);
        match holder {
            QuotaHolder::Everyone => spend(&mut self.everyone),
            QuotaHolder::Team(team) => update_account(&mut self.teams, team, &mut spend),
            QuotaHolder::User(user) => update_account(&mut self.users, user, &mut spend),
            QuotaHolder::EachUser => {}
            _ => unreachable_variant(),
        }
    }

    pub(super) fn retire_user(&mut self, user: &str) {
        self.deleted_users.insert(user.to_owned());
        self.deleted_users.retain(|name| self.users.contains_key(name.as_str()));
    }

    pub(super) fn forget_user(&mut self, user: &str) -> bool {
        self.deleted_users.remove(user) && self.users.remove(user).is_some()
    }

    pub(super) fn is_left_behind(&self, holder: &QuotaHolder) -> bool {
        matches!(holder, QuotaHolder::User(user) if self.deleted_users.contains(user))
    }

    /// Sets the usage of all accounts to zero. What the accounts have spent of their budgets is kept.
    pub(super) fn clear_use(&mut self, now: Now) {
        self.everyone.set_used(0, None, now);
        for (accounts, inherited) in [(&mut self.teams, None), (&mut self.users, self.each_user.as_ref())] {
            for account in accounts.values_mut() {
                account.set_used(0, inherited, now);
            }
            accounts.retain(|_, account| *account != MeterAccount::default());
        }
    }

    /// Sets or removes the allowance of the holder that `change` names. This clears the current usage, so the caller must
    /// recount it.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn set(&mut self, change: &RunQuotaChange, now: Now) {
        // An account's spending is reset if its budget gets another period, such as a week for a month. `RemovedBudgets` keeps
        // the spending in case the period returns. A user without a budget inherits the one for each user.
        let period = |budget: Option<Budget>| budget.map(|budget| budget.period);
        let inherited = if matches!(change.key.holder, QuotaHolder::User(_)) { self.each_user } else { None };
        let mut set = |account: &mut MeterAccount| {
            let before = period(account.find_budget(inherited.as_ref()));
            account.allowance = change.allowance;
            if before != period(account.find_budget(inherited.as_ref())) {
                account.spent = BudgetUse::default();
            }
        };

        match &change.key.holder {
            QuotaHolder::Everyone => set(&mut self.everyone),
            QuotaHolder::Team(team) => update_account(&mut self.teams, team, &mut set),
            QuotaHolder::User(user) => {
                // Drop what a deleted user of this name has left: an allowance that is set after the deletion is meant for the
                // next one.
                if change.allowance.is_some() {
                    self.forget_user(user);
                }
                update_account(&mut self.users, user, &mut set);
            }
            QuotaHolder::EachUser => {
                let before = std::mem::replace(&mut self.each_user, change.allowance);
                let old_period = period(before.and_then(|allowance| allowance.budget));
                let new_period = period(change.allowance.and_then(|allowance| allowance.budget));
                if old_period != new_period {
                    // Only the users without a budget of their own follow this one.
                    let heirs = self.users.values_mut().filter(|account| account.find_budget(None).is_none());
                    for account in heirs {
                        account.spent = BudgetUse::default();
                    }
                }
            }
            _ => unreachable_variant(),
        }

        // Note the VM sizes that have the scope's GPU model, and whether any team now has a guarantee.
        self.vm_sizes.extend(change.vm_sizes.iter().cloned());
        self.has_owners = self.teams.keys().any(|team| self.nominal(team) > 0);
        self.clear_use(now);
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn allowance(&self, holder: &QuotaHolder) -> Option<Allowance> {
        match holder {
            QuotaHolder::Everyone => self.everyone.allowance,
            QuotaHolder::Team(team) => self.teams.get(team.as_str())?.allowance,
            QuotaHolder::User(user) => self.users.get(user.as_str())?.allowance,
            QuotaHolder::EachUser => self.each_user,
            _ => unreachable_variant(),
        }
    }

    fn list_allowances(&self) -> impl Iterator<Item = Allowance> {
        let accounts = [&self.everyone].into_iter().chain(self.teams.values()).chain(self.users.values());
        self.each_user.into_iter().chain(accounts.filter_map(|account| account.allowance))
    }

    pub(super) fn has_allowances(&self) -> bool {
        self.list_allowances().next().is_some()
    }

    pub(super) fn has_budget(&self) -> bool {
        self.list_allowances().any(|allowance| allowance.budget.is_some())
    }

    pub(in crate::state) fn list_accounts(&self, now: Now) -> Vec<RunQuotaAccount> {
        let describe =
            |holder: QuotaHolder, account: &MeterAccount, inherited: Option<&Allowance>| RunQuotaAccount {
                key: RunQuotaKey::from_scope(self.scope.clone(), holder),
                allowance: account.allowance,
                limit: account.find_limit(inherited).map(|limit| limit * self.scope.unit.scale()),
                used: account.used,
                spending: account.find_budget(inherited).map(|budget| Spending {
                    budget,
                    used: account.spent.used(&budget, now),
                    resets_in: budget.period.remaining(now.wall),
                }),
            };

        let mut accounts = vec![describe(QuotaHolder::Everyone, &self.everyone, None)];
        for (team, account) in &self.teams {
            accounts.push(describe(QuotaHolder::Team(team.to_string()), account, None));
        }
        let template = MeterAccount { allowance: self.each_user, ..MeterAccount::default() };
        accounts.push(describe(QuotaHolder::EachUser, &template, None));
        for (user, account) in &self.users {
            accounts.push(describe(QuotaHolder::User(user.to_string()), account, self.each_user.as_ref()));
        }

        accounts
            .retain(|account| account.allowance.is_some() || account.used > 0 || account.spending.is_some());
        accounts
    }
}

/// Applies `change` to the account called `name`. Accounts are created on demand, and dropped once they hold nothing.
fn update_account(
    accounts: &mut BTreeMap<Arc<str>, MeterAccount>,
    name: &str,
    change: &mut dyn FnMut(&mut MeterAccount),
) {
    let account = match accounts.get_mut(name) {
        Some(account) => account,
        None => accounts.entry(name.into()).or_default(),
    };
    change(account);
    if *account == MeterAccount::default() {
        accounts.remove(name);
    }
}
