//! One quota tree, for one family and tier: a region above its workspaces, and each workspace above its teams.
//!
//! The arithmetic is that of Kueue's cohorts (KEP-79, KEP-1224): usage beyond what an account never lends is passed on
//! to its parent. So every query and every charge is one walk between a leaf and the root.

use super::Account;
use super::budget::{BudgetUse, Now};
use super::fair::{Ratio, Standing};
use super::history::DecayingUse;
use super::usage::{Stage, Usage};
use crate::allowance::Allowance;
use crate::mutants::{self, Mutant};
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The quota, in vCPUs, of a region without an allowance: more than any cluster needs, and far from an overflow.
pub(super) const UNLIMITED: i64 = 1 << 50;

/// Identifies an account in the tree: the region, a workspace, or a team. A workspace sorts before its teams.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Scope {
    Region,
    Workspace(String),
    Team(String, String),
}

impl Scope {
    fn parent(&self) -> Option<Scope> {
        match self {
            Scope::Region => None,
            Scope::Workspace(_) => Some(Scope::Region),
            Scope::Team(workspace, _) => Some(Scope::Workspace(workspace.clone())),
        }
    }
}

/// The accounts from the region down to one of them. An operation on the ledger builds it once for all its trees.
pub(super) struct ScopePath(Vec<Scope>);

impl ScopePath {
    pub(super) fn new(workspace: Option<&str>, team: Option<&str>) -> ScopePath {
        let mut path = Vec::with_capacity(3);
        path.push(Scope::Region);
        path.extend(workspace.map(|workspace| Scope::Workspace(workspace.to_owned())));
        path.extend(workspace.zip(team).map(|(workspace, team)| Scope::Team(workspace.into(), team.into())));
        ScopePath(path)
    }

    pub(super) fn of(account: &Account) -> ScopePath {
        ScopePath::new(Some(&account.workspace), account.team.as_deref())
    }

    /// Returns the account to which the path leads.
    pub(super) fn last(&self) -> &Scope {
        &self.0[self.0.len() - 1]
    }
}

/// An account's allowance and usage, with the sums that are derived from them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Branch {
    pub(super) allowance: Option<Allowance>,
    /// The usage by the nodes of this account and of its descendants.
    pub(super) usage: Usage,
    /// The usage that counts against `subtree`: the account's own, plus what each child uses beyond its `local` quota.
    pub(super) charged: i64,
    /// The quota of this account and its descendants, minus what the descendants never lend.
    pub(super) subtree: i64,
    /// The part of `subtree` that is never lent.
    pub(super) local: i64,
    pub(super) history: DecayingUse,
    pub(super) spent: BudgetUse,
}

impl Branch {
    fn borrowing_limit(&self) -> Option<i64> {
        self.allowance?.borrowing_limit.map(signed)
    }

    /// Returns the number of vCPUs that the account borrows.
    pub(super) fn borrowed(&self) -> u64 {
        (self.charged - self.subtree).max(0) as u64
    }

    /// Returns the maximum number of vCPUs that the account may have, or `None` if it has no borrowing limit.
    fn max_allowed(&self) -> Option<i64> {
        Some(self.subtree + self.borrowing_limit()?)
    }

    /// Returns `true` if the account uses more than it may, as after its quota was lowered.
    fn is_exceeded(&self, scope: &Scope) -> bool {
        let max = if *scope == Scope::Region { Some(self.subtree) } else { self.max_allowed() };
        max.is_some_and(|max| self.charged > max)
    }
}

pub(super) fn signed(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(UNLIMITED).min(UNLIMITED)
}

/// Sums over the children of an account, in vCPUs.
#[derive(Default)]
struct ChildSums {
    nominal: i64,
    lendable: i64,
    used: i64,
    /// The usage beyond what the children never lend, which is charged to the parent.
    passed_up: i64,
}

/// The reason why an account blocks a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrantObstacle {
    /// The account would exceed its limit.
    Limit {
        limit: i64,
        used: i64,
    },
    /// The region has no quota left that the account may take.
    Lent {
        all: i64,
        used: i64,
    },
    Budget,
}

/// All accounts of one family and tier in a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct QuotaTree {
    branches: BTreeMap<Scope, Branch>,
    /// Whether any workspace or team owns quota.
    has_owners: bool,
}

impl Default for QuotaTree {
    fn default() -> QuotaTree {
        let mut tree =
            QuotaTree { branches: BTreeMap::from([(Scope::Region, Branch::default())]), has_owners: false };
        tree.rebuild(Now::default());
        tree
    }
}

impl QuotaTree {
    pub(super) fn follow_clock_step(&mut self, before: Now, wall: WallMicros) {
        for branch in self.branches.values_mut() {
            if let Some(budget) = branch.allowance.and_then(|allowance| allowance.budget) {
                branch.spent.follow_step(&budget, before, wall);
            }
        }
    }

    pub(super) fn branch(&self, scope: &Scope) -> Option<&Branch> {
        self.branches.get(scope)
    }

    pub(super) fn branches(&self) -> impl Iterator<Item = (&Scope, &Branch)> {
        self.branches.iter()
    }

    /// Returns `true` if no account has an allowance, any current usage, or any past usage that has not decayed.
    pub(super) fn is_empty(&self, now: Now) -> bool {
        self.branches.values().all(|branch| is_idle(branch, now))
    }

    /// Returns `true` if any account has an allowance.
    pub(super) fn has_allowances(&self) -> bool {
        self.branches.values().any(|branch| branch.allowance.is_some())
    }

    /// Returns `true` if any workspace or team owns quota. Without owners, no account borrows from another.
    pub(super) fn has_owners(&self) -> bool {
        self.has_owners
    }

    /// Returns the largest quota that a workspace or a team on `path` owns.
    pub(super) fn find_owned(&self, path: &ScopePath) -> u64 {
        let allowances = path.0[1..].iter().filter_map(|scope| self.branches.get(scope)?.allowance);
        allowances.map(|allowance| allowance.nominal).max().unwrap_or(0)
    }

    /// Returns the time until all budgets on `path` that are used up have been renewed, or `None` if none is.
    pub(super) fn find_renewal(&self, path: &ScopePath, now: Now) -> Option<Millis> {
        let branches = path.0.iter().filter_map(|scope| self.branches.get(scope));
        let budgets = branches.filter(|it| is_used_up(it, now)).filter_map(|it| it.allowance?.budget);
        budgets.map(|budget| budget.period.remaining(now.wall)).max()
    }

    pub(super) fn set(&mut self, path: &ScopePath, allowance: Option<Allowance>, now: Now) {
        for scope in &path.0 {
            self.branches.entry(scope.clone()).or_default();
        }

        if let Some(branch) = self.branches.get_mut(path.last()) {
            let before = branch.allowance.and_then(|allowance| allowance.budget);
            let after = allowance.and_then(|allowance| allowance.budget);
            if before.map(|budget| budget.period) != after.map(|budget| budget.period) {
                branch.spent = BudgetUse::default();
            }
            branch.allowance = allowance;
        }

        self.forget_idle(now);
        self.rebuild(now);
    }

    pub(super) fn spend(&mut self, scope: &Scope, amount: u64, now: Now) {
        if let Some(branch) = self.branches.get_mut(scope)
            && let Some(budget) = branch.allowance.and_then(|allowance| allowance.budget)
        {
            branch.spent.spend(&budget, now, amount);
        }
    }

    /// Charges `vcpu` vCPUs in `stage` to every account of `path`. `granted` means that the usage
    /// is new.
    pub(super) fn charge(&mut self, path: &ScopePath, stage: Stage, vcpu: u64, granted: bool, now: Now) {
        let mut passed = signed(vcpu);
        for scope in path.0.iter().rev() {
            let branch = match self.branches.get_mut(scope) {
                Some(branch) => branch,
                None => self.branches.entry(scope.clone()).or_default(),
            };
            *branch.usage.stage_mut(stage) += vcpu;

            // The account's unused local quota absorbs a part of the charge, and only the rest reaches its parent.
            let unused_local = (branch.local - branch.charged).max(0);
            let borrowed_before = branch.borrowed();
            branch.charged += passed;
            passed = if mutants::is(Mutant::KeepCharge) { 0 } else { (passed - unused_local).max(0) };

            let newly_borrowed = if granted { branch.borrowed().saturating_sub(borrowed_before) } else { 0 };
            record_use(branch, newly_borrowed, now);
        }
    }

    /// Reverses a `charge` with the same arguments.
    pub(super) fn refund(&mut self, path: &ScopePath, stage: Stage, vcpu: u64, now: Now) {
        let mut passed = signed(vcpu);
        for scope in path.0.iter().rev() {
            let Some(branch) = self.branches.get_mut(scope) else { continue };
            let usage = branch.usage.stage_mut(stage);
            debug_assert!(*usage >= vcpu, "only charged vCPU can be refunded");
            *usage = usage.saturating_sub(vcpu);

            // Only the usage beyond the local quota was charged to the parent.
            let beyond_local = (branch.charged - branch.local).max(0);
            branch.charged -= passed;
            debug_assert!(branch.charged >= 0, "{scope:?} is refunded more than it was charged");
            passed = if mutants::is(Mutant::KeepRefund) { 0 } else { passed.min(beyond_local) };
            record_use(branch, 0, now);
        }
    }

    /// Returns the number of further vCPUs that the account at the end of `path` may have. The result is negative if the usage
    /// exceeds the quota.
    ///
    /// All amounts are vCPUs. An account's `subtree` is its quota, `local` is the part of it that it never lends, and `charged`
    /// is the usage that counts against it.
    pub(super) fn available(&self, path: &ScopePath, now: Now) -> i64 {
        // Walk down from the region. At each level, `available` is what the parent can still provide.
        let mut available = 0;
        for scope in &path.0 {
            let Some(branch) = self.branches.get(scope) else { continue };
            // An account whose budget is used up blocks everything below it.
            if is_used_up(branch, now) {
                return 0;
            }
            if *scope == Scope::Region {
                available = branch.subtree - branch.charged;
                continue;
            }

            let unused_local = (branch.local - branch.charged).max(0);
            let unused_local = if mutants::is(Mutant::LendLocal) { 0 } else { unused_local };
            // From its parent, the account can take back the quota that it has lent, and borrow up to its limit on top.
            let unused_lendable = branch.subtree - branch.local - (branch.charged - branch.local).max(0);
            let from_parent = match branch.borrowing_limit() {
                Some(limit) => available.min(unused_lendable + limit),
                None => available,
            };

            // The part that the account never lends is always available to it, however much other accounts use.
            available = if unused_local > 0 { unused_local + from_parent.max(0) } else { from_parent };
        }

        // The region's limit also counts the usage that is never charged to it.
        match self.region_headroom() {
            Some(headroom) => available.min(headroom),
            None => available,
        }
    }

    /// Returns `true` if any account uses more than it may.
    pub(super) fn is_exceeded(&self) -> bool {
        self.region_headroom().is_some_and(|headroom| headroom < 0)
            || self.branches.iter().any(|(scope, branch)| branch.is_exceeded(scope))
    }

    /// Returns the number of levels, from the end of `path` up to an exceeded account, that stay within their own quota.
    /// Borrowers thus rank lowest, and shed nodes first. Returns `None` if the account contributes to no excess.
    pub(super) fn excess_rank(&self, path: &ScopePath) -> Option<u8> {
        let mut rank = 0;
        let mut is_passed_on = true;
        for scope in path.0.iter().rev() {
            let Some(branch) = self.branches.get(scope) else { continue };
            if is_passed_on && branch.is_exceeded(scope) {
                return Some(rank);
            }
            is_passed_on &= branch.charged > branch.local;
            rank += u8::from(*scope != Scope::Region && branch.borrowed() == 0);
        }
        self.region_headroom().is_some_and(|headroom| headroom < 0).then_some(rank)
    }

    /// Returns the number of further vCPUs that the region may have, counting all its usage, lent or not. Returns
    /// `None` if the region has no limit.
    fn region_headroom(&self) -> Option<i64> {
        let root = self.branches.get(&Scope::Region)?;
        let max = root.allowance?.most()?;
        Some(signed(max) - signed(root.usage.total()))
    }

    /// Returns every account that blocks a grant of `vcpu` vCPUs along `path`, with the reason, from the region down.
    ///
    /// An account's `subtree` is its quota in vCPUs, `local` is the part of it that it never lends, and `charged` is the usage
    /// that counts against it.
    pub(super) fn obstacles(&self, path: &ScopePath, vcpu: u64, now: Now) -> Vec<(Scope, GrantObstacle)> {
        let empty = Branch::default();
        let mut obstacles = Vec::new();

        // Walk up to the region. `wanted` is the part of the grant that reaches each level.
        let mut wanted = signed(vcpu);
        for scope in path.0.iter().rev() {
            let branch = self.branches.get(scope).unwrap_or(&empty);
            if is_used_up(branch, now) {
                obstacles.push((scope.clone(), GrantObstacle::Budget));
            }

            let used = branch.charged;
            let exceeds = |limit: i64| wanted > 0 && used + wanted > limit;
            if *scope == Scope::Region {
                // The region's limit counts all usage, including what its accounts never lend.
                let total = signed(branch.usage.total());
                let max = branch.allowance.and_then(|allowance| allowance.most()).map(signed);
                if let Some(limit) = max
                    && total + signed(vcpu) > limit
                {
                    obstacles.push((scope.clone(), GrantObstacle::Limit { limit, used: total }));
                // The region is within its limit, but the rest of its quota belongs to accounts that do not lend it.
                } else if exceeds(branch.subtree) {
                    obstacles.push((scope.clone(), GrantObstacle::Lent { all: branch.subtree, used }));
                }
            } else if let Some(limit) = branch.max_allowed()
                && exceeds(limit)
            {
                obstacles.push((scope.clone(), GrantObstacle::Limit { limit, used }));
            }

            // What the account covers from the quota that it never lends does not reach its parent.
            let unused_local = (branch.local - branch.charged).max(0);
            wanted = (wanted - unused_local).max(0);
        }

        obstacles.reverse();
        obstacles
    }

    /// Returns the fair-share position of the account of `path` after a grant of `vcpu` vCPUs, for its workspace among all workspaces, and
    /// for its team within the workspace. Each says whether the account would borrow, and how much relative to its weight.
    ///
    /// Recent borrowing counts too, averaged up to the time `history_at`. If that is `None`, only current usage counts.
    pub(super) fn compute_standing(&self, path: &ScopePath, vcpu: u64, history_at: Option<Now>) -> Standing {
        let empty = Branch::default();
        let find_branch = |scope: &Scope| self.branches.get(scope).unwrap_or(&empty);
        let root = find_branch(&Scope::Region);

        // Ranks an account among the children of `parent`, once `added` more vCPUs are charged to it. It borrows the vCPUs that
        // it is `charged` beyond `subtree`, the quota of itself and its descendants.
        let rank = |branch: &Branch, added: i64, parent: &Branch| {
            let borrowed = (branch.charged + added - branch.subtree).max(0) as u128;
            let borrowed_lately = history_at.map_or(0, |now| branch.history.average_milli(now.time).into());
            let weight = branch.allowance.map_or(1, |allowance| allowance.weight);
            // The ratio is the borrowed share of the parent's quota, divided by the weight. The average is in thousandths of a
            // vCPU, so the current amount is scaled to match.
            let over = borrowed * 1000 + borrowed_lately;
            (borrowed > 0, Ratio { over, under: parent.subtree.max(1) as u128 * u128::from(weight) })
        };

        if let [_, workspace, team] = path.0.as_slice() {
            let team = find_branch(team);
            let workspace = find_branch(workspace);
            let own = rank(team, signed(vcpu), workspace);

            // The team first uses its `local` quota, which it never lends. Only the vCPUs beyond that are charged to its
            // workspace.
            let passed_up = (signed(vcpu) - (team.local - team.charged).max(0)).max(0);
            return Standing { workspace: rank(workspace, passed_up, root), own };
        }

        let scope = path.last();
        let branch = find_branch(scope);
        let workspace = rank(branch, signed(vcpu), root);

        // Usage without a team competes with the teams' usage. It has no account of its own, and so no quota, history or
        // weight: all of it counts as borrowed, at the default weight of 1.
        let over = u128::from(self.without_team(scope, branch) + vcpu) * 1000;
        let own = (true, Ratio { over, under: branch.subtree.max(1) as u128 });
        Standing { workspace, own }
    }

    /// Returns the number of vCPUs used by those pools of the workspace `scope` that have no team.
    fn without_team(&self, scope: &Scope, branch: &Branch) -> u64 {
        let Scope::Workspace(name) = scope else { return 0 };
        let teams = self.branches.range(Scope::Team(name.clone(), String::new())..);
        let teams = teams.take_while(|(scope, _)| matches!(scope, Scope::Team(of, _) if of == name));
        branch.usage.total().saturating_sub(teams.map(|(_, team)| team.usage.total()).sum())
    }

    /// Recomputes all derived sums from the allowances and the usage of each account.
    pub(super) fn rebuild(&mut self, now: Now) {
        // Note whether any workspace or team has a guarantee.
        let owns = |(scope, branch): (&Scope, &Branch)| {
            *scope != Scope::Region && branch.allowance.is_some_and(|allowance| allowance.nominal > 0)
        };
        self.has_owners = self.branches.iter().any(owns);

        // In reverse order, children come before their parents.
        let scopes: Vec<Scope> = self.branches.keys().rev().cloned().collect();
        let mut sums: BTreeMap<Scope, ChildSums> = BTreeMap::new();
        for scope in scopes {
            let children = sums.remove(&scope).unwrap_or_default();
            let Some(branch) = self.branches.get_mut(&scope) else { continue };

            // An account owns at least what its children own together. A region without a stated amount is unlimited.
            let allowance = branch.allowance.filter(|allowance| !allowance.is_without_amount());
            let nominal = match allowance {
                Some(allowance) => signed(allowance.nominal),
                None if scope == Scope::Region => UNLIMITED,
                None => 0,
            };
            let whole = nominal.max(children.nominal);
            // `subtree` is the quota that the account can give out: what no child owns, and what the children lend. `local` is
            // the part of it beyond the account's lending limit.
            branch.subtree = whole - children.nominal + children.lendable;
            let lending = branch.allowance.and_then(|allowance| allowance.lending_limit);
            branch.local = lending.map_or(0, |limit| (branch.subtree - signed(limit)).max(0));

            // Against that quota counts the account's own usage, and what the children use beyond their `local` quota.
            let used = signed(branch.usage.total());
            branch.charged = used - children.used + children.passed_up;
            // Budgets and the history of borrowing continue at the new rates.
            let newly_granted = 0;
            record_use(branch, newly_granted, now);

            if let Some(parent) = scope.parent() {
                let siblings = sums.entry(parent).or_default();
                siblings.nominal += whole;
                siblings.lendable += branch.subtree - branch.local;
                siblings.used += used;
                siblings.passed_up += (branch.charged - branch.local).max(0);
            }
        }
    }

    fn forget_idle(&mut self, now: Now) {
        let idle: Vec<Scope> = self
            .branches
            .iter()
            .filter(|(scope, branch)| **scope != Scope::Region && is_idle(branch, now))
            .map(|(scope, _)| scope.clone())
            .collect();

        for scope in idle.into_iter().rev() {
            let is_parent = self.branches.keys().any(|other| other.parent().as_ref() == Some(&scope));
            if !is_parent {
                self.branches.remove(&scope);
            }
        }
    }
}

fn is_idle(branch: &Branch, now: Now) -> bool {
    branch.allowance.is_none() && branch.usage.total() == 0 && branch.history.is_forgotten(now.time)
}

fn is_used_up(branch: &Branch, now: Now) -> bool {
    if mutants::is(Mutant::EndlessBudget) {
        return false;
    }
    let budget = branch.allowance.and_then(|allowance| allowance.budget);
    budget.is_some_and(|budget| branch.spent.is_used_up(&budget, now))
}

/// Updates the usage history of `branch` with the quota that it borrows, and its budget with all its usage.
fn record_use(branch: &mut Branch, granted: u64, now: Now) {
    let borrowed = branch.borrowed();
    branch.history.set_rate(now.time, borrowed, granted);
    if let Some(budget) = branch.allowance.and_then(|allowance| allowance.budget) {
        branch.spent.set_rate(&budget, now, branch.usage.total());
    }
}
