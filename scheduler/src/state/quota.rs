//! The quota ledger, which counts vCPUs by region, family and tier, in trees of workspaces and their teams.
//!
//! The ledger counts nodes that exist or were requested, never `max_instances`. An allowance may be lower than the
//! current usage: the planner then releases nodes as their runs end. Each node counts in the tree of its family and in
//! the tree over all families, each for its tier.

mod budget;
mod fair;
mod history;
mod removed_budgets;
mod tree;
mod usage;

pub use crate::allowance::{Allowance, Budget, Period};
pub(super) use budget::BudgetUse;
pub use budget::Now;
pub use fair::{Claim, Level, Ratio, Standing};
pub use history::{DecayingUse, ENTRY_PENALTY, HALF_LIFE};
pub(crate) use removed_budgets::RemovedBudgets;
pub use usage::{Stage, Usage};

use crate::command::QuotaKey;
use crate::limits::agreed;
use crate::refusal::Refusal;
use crate::resources::Tier;
use crate::time::Millis;
use crate::time::WallMicros;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_types::names::check_name;
pub use tidegate_types::settings::{Account, QuotaOwner};
use tree::{GrantObstacle, QuotaTree, Scope, ScopePath, UNLIMITED};

/// Refuses an allowance that is inconsistent or too large.
pub(super) fn check(key: &QuotaKey, allowance: Option<&Allowance>) -> Result<(), Refusal> {
    let bad = |reason: &str| Err(Refusal::BadQuota { key: key.to_string(), reason: reason.into() });
    if key.team.is_some() && key.workspace.is_none() {
        return bad("a team is one of a workspace; name the workspace too");
    }
    if let Some(workspace) = &key.workspace {
        check_name("workspace", workspace)?;
    }
    if let Some(team) = &key.team {
        check_name("team", team)?;
    }

    let Some(Allowance { nominal, borrowing_limit, lending_limit, weight, budget }) = allowance else {
        return Ok(());
    };
    let amounts = [Some(*nominal), *borrowing_limit, *lending_limit, budget.map(|budget| budget.vcpu_hours)];
    if amounts.into_iter().flatten().any(|amount| amount > agreed::VCPU) {
        return bad("an amount is beyond what can be counted");
    }
    if *weight > agreed::WEIGHT {
        return bad("a weight is 1000 at most");
    }
    if key.workspace.is_none() && lending_limit.is_some() {
        return bad("a region has nobody to lend to");
    }
    Ok(())
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct TreeKey {
    region: String,
    /// The VM family, or `None` for all families together.
    family: Option<String>,
    tier: Tier,
}

impl TreeKey {
    /// Returns the keys of the two trees in which `account` is charged: that of its family, then that of all
    /// families.
    fn list_for(account: &Account) -> impl Iterator<Item = TreeKey> + '_ {
        [Some(account.family.clone()), None].into_iter().map(|family| TreeKey {
            region: account.region.clone(),
            family,
            tier: account.tier,
        })
    }

    fn key(&self, scope: &Scope) -> QuotaKey {
        let (workspace, team) = match scope {
            Scope::Region => (None, None),
            Scope::Workspace(workspace) => (Some(workspace.clone()), None),
            Scope::Team(workspace, team) => (Some(workspace.clone()), Some(team.clone())),
        };
        QuotaKey::new(self.region.clone(), self.tier)
            .with_family(self.family.clone())
            .with_workspace(workspace)
            .with_team(team)
    }
}

/// Returns the tree of `key`, and the path to its branch there.
fn split_key(key: &QuotaKey) -> (TreeKey, ScopePath) {
    let tree = TreeKey { region: key.region.clone(), family: key.family.clone(), tier: key.tier };
    (tree, ScopePath::new(key.workspace.as_deref(), key.team.as_deref()))
}

/// An account whose quota blocks a grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exhausted {
    pub key: QuotaKey,
    pub why: Why,
}

/// The reason why an account's quota blocks a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// The account would exceed its limit. Amounts are in vCPU.
    Limit { limit: u64, used: u64 },
    /// All quota of the region is used or kept for its owners. Amounts are in vCPU.
    Lent {
        /// The total quota that the accounts can share.
        all: u64,
        used: u64,
    },
    /// The budget is used up.
    Budget {
        budget: Budget,
        /// The time until the next budget period starts.
        resets_in: Millis,
    },
}

/// A budget with the amount of it that has been used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spending {
    pub budget: Budget,
    /// The usage in the current period, in vCPU-milliseconds.
    pub used: u64,
    /// The time until the next budget period starts.
    pub resets_in: Millis,
}

/// The ledger of all vCPU quota: the allowances and usage of every region, workspace and team.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quota {
    /// The quota trees. Forks share a tree until one of them changes it.
    trees: BTreeMap<TreeKey, Arc<QuotaTree>>,
}

impl Quota {
    pub(super) fn follow_clock_step(&mut self, before: Now, wall: WallMicros) {
        for tree in self.trees.values_mut() {
            Arc::make_mut(tree).follow_clock_step(before, wall);
        }
    }

    fn find_branch(&self, key: &QuotaKey) -> Option<&tree::Branch> {
        let (tree, path) = split_key(key);
        self.trees.get(&tree)?.branch(path.last())
    }

    /// Sets the allowance of `key`, or removes it if `allowance` is `None`.
    pub fn set(&mut self, key: &QuotaKey, allowance: Option<Allowance>, now: Now) {
        let (tree, path) = split_key(key);
        Arc::make_mut(self.trees.entry(tree.clone()).or_default()).set(&path, allowance, now);
        self.drop_if_empty(&tree, now);
    }

    /// Adds `amount` vCPU-milliseconds to what the account `key` has spent of its budget.
    fn spend(&mut self, key: &QuotaKey, amount: u64, now: Now) {
        let (tree, path) = split_key(key);
        if let Some(tree) = self.trees.get_mut(&tree) {
            Arc::make_mut(tree).spend(path.last(), amount, now);
        }
    }

    /// Returns the allowance of `key`, if it has one.
    pub fn allowance(&self, key: &QuotaKey) -> Option<Allowance> {
        self.find_branch(key)?.allowance
    }

    /// Returns the usage that counts against `key`, including that of all accounts below it.
    pub fn usage(&self, key: &QuotaKey) -> Usage {
        self.find_branch(key).map(|branch| branch.usage).unwrap_or_default()
    }

    /// Returns the number of vCPUs that the account `key` borrows.
    pub fn borrowed(&self, key: &QuotaKey) -> u64 {
        // A region has nobody to borrow from.
        if key.workspace.is_none() {
            return 0;
        }
        self.find_branch(key).map_or(0, tree::Branch::borrowed)
    }

    /// Returns the decayed average of the vCPUs that the account `key` has borrowed, in thousandths. Usage counts half
    /// after each half-life.
    pub fn borrowed_lately_milli(&self, key: &QuotaKey, now: Now) -> u64 {
        self.find_branch(key).map_or(0, |branch| branch.history.average_milli(now.time))
    }

    /// Returns the budget of the account `key` and how much of it is used, or `None` if the account has no budget.
    pub fn spending(&self, key: &QuotaKey, now: Now) -> Option<Spending> {
        let branch = self.find_branch(key)?;
        let budget = branch.allowance?.budget?;
        let used = branch.spent.used(&budget, now);
        Some(Spending { budget, used, resets_in: budget.period.remaining(now.wall) })
    }

    pub(crate) fn has_allowances(&self) -> bool {
        self.trees.values().any(|tree| tree.has_allowances())
    }

    /// Returns whether `team` has an allowance of its own, in any family, tier or region.
    pub(crate) fn has_team_allowance(&self, workspace: &str, team: &str) -> bool {
        let scope = Scope::Team(workspace.to_owned(), team.to_owned());
        self.trees.values().any(|tree| tree.branch(&scope).is_some_and(|branch| branch.allowance.is_some()))
    }

    pub(crate) fn has_budget(&self) -> bool {
        let mut allowances =
            self.trees.values().flat_map(|tree| tree.branches()).filter_map(|(_, branch)| branch.allowance);
        allowances.any(|allowance| allowance.budget.is_some())
    }

    /// Returns the time until the first budget of `account` is used up by the present nodes, but at most until it is
    /// renewed. The result is 0 only if one is used up, and `None` if the account has no budget.
    pub(crate) fn budget_lasts(&self, account: &Account, now: Now) -> Option<Millis> {
        let lasts = |key: &QuotaKey| {
            let Spending { budget, used, resets_in } = self.spending(key, now)?;
            let left = budget.vcpu_hours.saturating_mul(budget::HOUR).saturating_sub(used);
            Some(Millis(left.div_ceil(self.usage(key).total().max(1))).min(resets_in.max(Millis(1))))
        };
        account.keys().iter().filter_map(lasts).min()
    }

    /// Returns the key of every account that has an allowance or any usage, in order.
    pub fn keys(&self) -> impl Iterator<Item = QuotaKey> {
        self.trees.iter().flat_map(|(tree, whole)| {
            let shown =
                whole.branches().filter(|(_, branch)| branch.allowance.is_some() || branch.usage.total() > 0);
            shown.map(|(scope, _)| tree.key(scope))
        })
    }

    /// Returns the number of further vCPUs that `account` may have, by the stricter of its two trees. The result is
    /// negative if the usage exceeds the quota.
    pub fn available(&self, account: &Account, now: Now) -> i64 {
        let path = ScopePath::of(account);
        let trees = TreeKey::list_for(account).filter_map(|tree| self.trees.get(&tree));
        trees.map(|tree| tree.available(&path, now)).min().unwrap_or(UNLIMITED)
    }

    /// Returns `true` if any account uses more vCPUs than it may.
    pub fn is_exceeded(&self) -> bool {
        self.trees.values().any(|tree| tree.is_exceeded())
    }

    /// Returns the order in which `account` sheds nodes while a limit is exceeded, from 0 (first) to 2. Returns `None`
    /// if the account does not contribute to the excess.
    pub(crate) fn excess_rank(&self, account: &Account) -> Option<u8> {
        let path = ScopePath::of(account);
        TreeKey::list_for(account).filter_map(|tree| self.trees.get(&tree)?.excess_rank(&path)).min()
    }

    /// Returns the number of further nodes, of `vcpu` vCPUs each, that fit in the quota of `account`.
    pub fn room(&self, account: &Account, vcpu: u64, now: Now) -> u64 {
        self.available(account, now).max(0) as u64 / vcpu.max(1)
    }

    /// Returns the family whose accounts compete with `account` for quota, or `None` if the accounts of all families
    /// do.
    pub fn rivals(&self, account: &Account) -> Option<String> {
        let all_families = TreeKey { region: account.region.clone(), family: None, tier: account.tier };
        let is_shared = self.trees.get(&all_families).is_some_and(|tree| tree.has_allowances());
        if is_shared { None } else { Some(account.family.clone()) }
    }

    /// Returns `true` if `to` may get quota that `from` uses. If any account owns quota, `from` must borrow on each
    /// level below their common parent.
    pub fn may_go(&self, from: &Account, to: &Account) -> bool {
        let trees = TreeKey::list_for(from).filter_map(|key| self.trees.get(&key));
        let mut with_owners = trees.filter(|tree| tree.has_owners()).peekable();
        if with_owners.peek().is_none() {
            return true;
        }

        with_owners.any(|tree| {
            let borrows = |scope: &Scope| tree.branch(scope).is_some_and(|branch| branch.borrowed() > 0);
            let may_leave_team = from.team.is_none() || borrows(ScopePath::of(from).last());
            may_leave_team
                && (from.workspace == to.workspace || borrows(&Scope::Workspace(from.workspace.clone())))
        })
    }

    /// Returns the number of vCPUs that `account` owns, and gets back when it needs them.
    pub fn owned(&self, account: &Account) -> u64 {
        let path = ScopePath::of(account);
        let trees = TreeKey::list_for(account).filter_map(|key| self.trees.get(&key));
        trees.map(|tree| tree.find_owned(&path)).max().unwrap_or(0)
    }

    /// Returns `true` if `account` could have `vcpu` vCPUs if no other account had any.
    pub fn could_ever(&self, account: &Account, vcpu: u64) -> bool {
        account.keys().iter().filter_map(|key| self.find_ceiling(key)).all(|max| max >= vcpu)
    }

    /// Returns the number of vCPUs that `key` may have at most, if that is limited. A workspace owns at least what its teams
    /// own together.
    pub fn find_ceiling(&self, key: &QuotaKey) -> Option<u64> {
        let allowance = self.allowance(key)?;
        let mut of_teams: u64 = 0;
        if let (Some(workspace), None) = (&key.workspace, &key.team) {
            for (scope, branch) in self.trees.get(&split_key(key).0)?.branches() {
                if matches!(scope, Scope::Team(parent, _) if parent == workspace) {
                    of_teams = of_teams.saturating_add(branch.allowance.map_or(0, |team| team.nominal));
                }
            }
        }
        Some(allowance.most()?.saturating_add(of_teams.saturating_sub(allowance.nominal)))
    }

    /// Returns all accounts whose quota blocks a grant of `vcpu` vCPUs to `account`, each with the reason.
    pub fn exhausted(&self, account: &Account, vcpu: u64, now: Now) -> Vec<Exhausted> {
        let path = ScopePath::of(account);
        let mut exhausted = Vec::new();
        for tree_key in TreeKey::list_for(account) {
            let Some(tree) = self.trees.get(&tree_key) else { continue };
            for (scope, obstacle) in tree.obstacles(&path, vcpu, now) {
                let key = tree_key.key(&scope);
                if let Some(why) = self.explain_obstacle(&key, obstacle, now) {
                    exhausted.push(Exhausted { key, why });
                }
            }
        }
        exhausted
    }

    fn explain_obstacle(&self, key: &QuotaKey, obstacle: GrantObstacle, now: Now) -> Option<Why> {
        let to_amount = |amount: i64| amount.max(0) as u64;
        match obstacle {
            GrantObstacle::Limit { limit, used } => {
                Some(Why::Limit { limit: to_amount(limit), used: to_amount(used) })
            }
            GrantObstacle::Lent { all, used } => {
                Some(Why::Lent { all: to_amount(all), used: to_amount(used) })
            }
            GrantObstacle::Budget => {
                let budget = self.allowance(key)?.budget?;
                Some(Why::Budget { budget, resets_in: budget.period.remaining(now.wall) })
            }
        }
    }

    /// Returns the time until `account` has a new budget on all levels, or `None` if no budget is used up.
    pub fn resets_in(&self, account: &Account, now: Now) -> Option<Millis> {
        let path = ScopePath::of(account);
        let trees = TreeKey::list_for(account).filter_map(|key| self.trees.get(&key));
        trees.filter_map(|tree| tree.find_renewal(&path, now)).max()
    }

    /// Returns the position that `account` would have in the fair-share order after a grant of `vcpu` vCPUs.
    pub fn standing(&self, account: &Account, vcpu: u64, now: Now) -> Standing {
        self.compute_standing(account, vcpu, Some(now))
    }

    /// Returns the position in the fair-share order like [`Quota::standing`], but ignores past usage.
    pub fn share(&self, account: &Account, vcpu: u64) -> Standing {
        self.compute_standing(account, vcpu, None)
    }

    /// Returns the worst standing of `account` in its trees. Past usage counts if `lately` gives the present time.
    fn compute_standing(&self, account: &Account, vcpu: u64, lately: Option<Now>) -> Standing {
        // Only trees with allowances have quota to share. If there are none, use the tree of the VM family.
        let all_trees = TreeKey::list_for(account).filter_map(|key| self.trees.get(&key));
        let mut trees = Vec::from_iter(all_trees.filter(|tree| tree.has_allowances()));
        if trees.is_empty() {
            trees.extend(TreeKey::list_for(account).next().and_then(|of_family| self.trees.get(&of_family)));
        }

        let path = ScopePath::of(account);
        let mut worst = Standing { workspace: (false, Ratio::NOTHING), own: (false, Ratio::NOTHING) };
        for tree in trees {
            // An account can borrow only where some account owns quota.
            let choose_worse = |(has_borrowed, highest): Level, (borrows, share): Level| {
                (has_borrowed || (borrows && tree.has_owners()), highest.max(share))
            };
            let Standing { workspace, own } = tree.compute_standing(&path, vcpu, lately);
            worst = Standing {
                workspace: choose_worse(worst.workspace, workspace),
                own: choose_worse(worst.own, own),
            };
        }
        worst
    }

    /// Grants `vcpu` vCPUs to `account`, and counts them as reserved.
    pub fn grant(&mut self, account: &Account, vcpu: u64, now: Now) {
        self.count(account, Stage::Reserved, vcpu, true, now);
    }

    /// Charges `account` with the `vcpu` vCPUs of a node in `stage`.
    pub fn charge(&mut self, account: &Account, stage: Stage, vcpu: u64, now: Now) {
        self.count(account, stage, vcpu, false, now);
    }

    fn count(&mut self, account: &Account, stage: Stage, vcpu: u64, granted: bool, now: Now) {
        let path = ScopePath::of(account);
        for key in TreeKey::list_for(account) {
            Arc::make_mut(self.trees.entry(key).or_default()).charge(&path, stage, vcpu, granted, now);
        }
    }

    /// Refunds to `account` the `vcpu` vCPUs of a node in `stage`.
    pub fn refund(&mut self, account: &Account, stage: Stage, vcpu: u64, now: Now) {
        let path = ScopePath::of(account);
        for key in TreeKey::list_for(account) {
            if let Some(tree) = self.trees.get_mut(&key) {
                Arc::make_mut(tree).refund(&path, stage, vcpu, now);
            }
            self.drop_if_empty(&key, now);
        }
    }

    fn drop_if_empty(&mut self, key: &TreeKey, now: Now) {
        if self.trees.get(key).is_some_and(|tree| tree.is_empty(now)) {
            self.trees.remove(key);
        }
    }

    /// Recomputes the derived sums, and describes each one that differs from the stored value.
    pub(super) fn check(&self, now: Now) -> Vec<String> {
        let mut broken = Vec::new();
        for (key, tree) in self.trees.iter() {
            let mut rebuilt = QuotaTree::clone(tree);
            rebuilt.rebuild(now);
            for ((scope, was), (_, is)) in tree.branches().zip(rebuilt.branches()) {
                let sums = |branch: &tree::Branch| (branch.charged, branch.subtree, branch.local);
                if sums(was) != sums(is) {
                    let key = key.key(scope);
                    broken.push(format!(
                        "quota {key} has the sums {:?}, but {:?} when computed anew",
                        sums(was),
                        sums(is)
                    ));
                }
            }
        }
        broken
    }
}

#[cfg(test)]
mod tests;
