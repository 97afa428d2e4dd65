//! The arithmetic of quota trees, recalculated from all nodes and all allowances on each call.
//!
//! An account has its nominal quota, or the sum of its children's nominal quota if that is more. It keeps
//! what exceeds its lending limit. What it uses beyond what it keeps is charged to its parent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{PoolSettings, QuotaKey};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::resources::Tier;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_scheduler::state::quota::{Allowance, Now, Ratio};

/// The quota, in vCPUs, of a region without an allowance. It is effectively unlimited.
const PLENTY: i64 = 1 << 50;

/// A quota account: a region, a workspace or a team.
#[derive(Debug, Default)]
struct NaiveQuotaAccount {
    allowance: Option<Allowance>,
    /// The nominal quota in vCPUs that the account's allowance grants.
    nominal: i64,
    /// The vCPUs used by the pools of exactly this account, excluding those of its children.
    own: i64,
    is_used_up: bool,
    children: BTreeMap<String, NaiveQuotaAccount>,
}

impl NaiveQuotaAccount {
    fn total_nominal(&self) -> i64 {
        self.nominal.max(self.children.values().map(NaiveQuotaAccount::total_nominal).sum())
    }

    /// Returns the vCPUs that the account can use or lend, excluding what its children keep for themselves.
    fn usable(&self) -> i64 {
        let children: i64 = self.children.values().map(NaiveQuotaAccount::total_nominal).sum();
        let lent: i64 = self.children.values().map(|account| account.usable() - account.keeps_back()).sum();
        self.total_nominal() - children + lent
    }

    fn keeps_back(&self) -> i64 {
        match self.allowance.and_then(|allowance| allowance.lending_limit) {
            Some(limit) => (self.usable() - limit as i64).max(0),
            None => 0,
        }
    }

    /// Returns the vCPUs that are charged to the account: its own usage, plus what its children use beyond what they
    /// keep.
    fn charged(&self) -> i64 {
        self.own
            + self
                .children
                .values()
                .map(|account| (account.charged() - account.keeps_back()).max(0))
                .sum::<i64>()
    }

    fn has_allowances(&self) -> bool {
        self.allowance.is_some() || self.children.values().any(NaiveQuotaAccount::has_allowances)
    }

    /// Returns `true` if any account below this one has nominal quota.
    fn has_owners(&self) -> bool {
        self.children.values().any(|account| account.nominal > 0 || account.has_owners())
    }

    fn used(&self) -> i64 {
        self.own + self.children.values().map(NaiveQuotaAccount::used).sum::<i64>()
    }

    /// Returns the accounts on the path down along `names`, starting with `self`. The path ends early if an account
    /// does not exist.
    fn path(&self, names: &[&str]) -> Vec<&NaiveQuotaAccount> {
        let mut path = vec![self];
        for name in names {
            let Some(next) = path[path.len() - 1].children.get(*name) else { break };
            path.push(next);
        }
        path
    }

    fn available(&self, names: &[&str]) -> i64 {
        let path = self.path(names);
        if path.iter().any(|account| account.is_used_up) {
            return 0;
        }
        let mut available = self.usable() - self.charged();
        for account in &path[1..] {
            let usable = account.usable();
            let keeps_back = account.keeps_back();
            let charged = account.charged();
            let kept = (keeps_back - charged).max(0);
            let mut from_above = available;
            if let Some(limit) = account.allowance.and_then(|allowance| allowance.borrowing_limit) {
                from_above =
                    from_above.min(usable - keeps_back - (charged - keeps_back).max(0) + limit as i64);
            }
            available = if kept > 0 { kept + from_above.max(0) } else { from_above };
        }
        match self.max_usage() {
            Some(max) => available.min(max - self.used()),
            None => available,
        }
    }

    /// Returns the number of levels below the exceeded account on which the account at `names` borrows nothing. Returns
    /// `None` if the account at `names` contributes to no excess.
    fn excess_rank(&self, names: &[&str]) -> Option<usize> {
        let path = self.path(names);
        let rank =
            |level: usize| path[level + 1..].iter().filter(|below| below.charged() <= below.usable()).count();
        let is_exceeded = |level: &usize| {
            let account = path[*level];
            let more = if *level == 0 {
                Some(0)
            } else {
                account.allowance.and_then(|allowance| allowance.borrowing_limit)
            };
            more.is_some_and(|more| account.charged() > account.usable() + more as i64)
                && path[level + 1..].iter().all(|below| below.charged() > below.keeps_back())
        };
        let in_all = || self.max_usage().filter(|max| self.used() > *max).map(|_| 0);
        (0..path.len()).rev().find(is_exceeded).or_else(in_all).map(rank)
    }

    /// Returns the maximum vCPUs that the account and those below it may use, whatever is lent, or `None` if there is
    /// no such limit.
    fn max_usage(&self) -> Option<i64> {
        let allowance = self.allowance?;
        Some((allowance.nominal + allowance.borrowing_limit?) as i64)
    }
}

/// The region, family and tier of a quota tree. If the family is `None`, the tree covers all families.
type QuotaTreeKey = (String, Option<String>, Tier);

#[derive(Debug, Default)]
pub(crate) struct NaiveQuota {
    trees: BTreeMap<QuotaTreeKey, NaiveQuotaAccount>,
}

fn trees_of(pool: &PoolSettings) -> [QuotaTreeKey; 2] {
    [Some(pool.size.family.clone()), None].map(|family| (pool.region.clone(), family, pool.tier))
}

fn names_of(pool: &PoolSettings) -> Vec<&str> {
    [Some(&pool.workspace), pool.team.as_ref()].into_iter().flatten().map(String::as_str).collect()
}

/// Returns all quota keys that the nodes of `pool` count against.
pub(crate) fn keys(pool: &PoolSettings) -> Vec<QuotaKey> {
    let names = names_of(pool);
    let of_tree = |(region, family, tier): QuotaTreeKey| {
        (0..=names.len()).map(move |depth| (region.clone(), family.clone(), tier, depth))
    };
    let key = |(region, family, tier, depth): (String, Option<String>, Tier, usize)| {
        QuotaKey::new(region, tier)
            .with_family(family)
            .with_workspace((depth > 0).then(|| pool.workspace.clone()))
            .with_team(if depth > 1 { pool.team.clone() } else { None })
    };
    trees_of(pool).into_iter().flat_map(of_tree).map(key).collect()
}

/// Returns the ready nodes that exceed a quota, or whose budget is used up at `now`.
pub(crate) fn over_quota(state: &State, now: Now) -> BTreeSet<NodeId> {
    let is_used_up = |key: &QuotaKey| {
        let spending = state.quota().spending(key, now);
        spending.is_some_and(|spending| spending.used >= spending.budget.vcpu_hours * 3_600_000)
    };
    let mut over = over_limits(state);
    for (pool_id, pool) in state.pools().filter(|(id, _)| !state.machines().has_pool(*id)) {
        if pool.nodes > 0 && keys(&pool.settings).iter().any(is_used_up) {
            let ready = state.nodes().filter(|(_, node)| node.pool == pool_id && node.is_ready());
            over.extend(ready.map(|(id, _)| id));
        }
    }
    over
}

/// Returns the ready nodes that exceed a limit. Nodes of borrowers are chosen first, and then those that should be free
/// first.
fn over_limits(state: &State) -> BTreeSet<NodeId> {
    let mut over = BTreeSet::new();
    if !state.quota().is_exceeded() {
        return over;
    }
    let is_machine = |id| state.machines().node(id).is_some();
    let stays = |id| is_machine(id) || state.node(id).is_some_and(|node| node.serves() || node.is_cordoned());
    let mut ready: Vec<_> = state.nodes().filter(|(id, node)| node.is_ready() && !is_machine(*id)).collect();
    ready.compact_sort_by_key(|(id, node)| {
        (node.clears, Reverse((node.free.vcpu, node.free.memory_mib)), *id)
    });
    let mut quota = NaiveQuota::of(state, stays);
    for (rank, (id, node)) in (0..=2).flat_map(|rank| ready.iter().map(move |node| (rank, *node))) {
        let Some(pool) = state.pool(node.pool).map(|pool| &pool.settings) else { continue };
        let of_tree = |tree| quota.trees.get(&tree)?.excess_rank(&names_of(pool));
        if trees_of(pool).into_iter().filter_map(of_tree).any(|own| own <= rank) && over.insert(id) {
            quota = NaiveQuota::of(state, |id| stays(id) && !over.contains(&id));
        }
    }
    over
}

impl NaiveQuota {
    /// Builds the quota trees from the allowances of `state`, and from those of its nodes for which `counts` returns
    /// `true`.
    pub(crate) fn of(state: &State, counts: impl Fn(NodeId) -> bool) -> NaiveQuota {
        let mut quota = NaiveQuota::default();
        for key in state.quota().keys() {
            let Some(allowance) = state.quota().allowance(&key) else { continue };
            let names: Vec<&str> =
                [&key.workspace, &key.team].into_iter().flatten().map(String::as_str).collect();
            let account = quota.ensure_account((key.region.clone(), key.family.clone(), key.tier), &names);
            // An allowance with only a budget sets no other limit.
            let has_amount = allowance.nominal > 0 || allowance.borrowing_limit.is_some();
            if key.workspace.is_some() || has_amount || allowance.budget.is_none() {
                account.nominal = allowance.nominal as i64;
            }
            account.allowance = Some(allowance);
            // Take the spending from the state, because a separate checker verifies it.
            let used = state.quota().spending(&key, state.moment());
            let hours =
                |used: u64| used >= allowance.budget.map_or(u64::MAX, |budget| budget.vcpu_hours * 3_600_000);
            account.is_used_up = used.is_some_and(|spending| hours(spending.used));
        }
        for (id, node) in state.nodes() {
            if let Some(pool) = state.pool(node.pool).filter(|_| counts(id)) {
                quota.add_vcpu(&pool.settings, node.capacity(pool).vcpu);
            }
        }
        quota
    }

    fn ensure_account(&mut self, tree: QuotaTreeKey, names: &[&str]) -> &mut NaiveQuotaAccount {
        let region = || NaiveQuotaAccount { nominal: PLENTY, ..NaiveQuotaAccount::default() };
        let root = self.trees.entry(tree).or_insert_with(region);
        names.iter().fold(root, |account, name| account.children.entry((*name).to_owned()).or_default())
    }

    /// Returns `true` if any workspace or team owns quota in a tree in which `pool` counts.
    pub(crate) fn has_owners(&self, pool: &PoolSettings) -> bool {
        trees_of(pool).iter().filter_map(|tree| self.trees.get(tree)).any(NaiveQuotaAccount::has_owners)
    }

    /// Adds the usage of one node of `pool`.
    pub(crate) fn add(&mut self, pool: &PoolSettings) {
        self.add_vcpu(pool, pool.size.capacity.vcpu);
    }

    pub(crate) fn add_vcpu(&mut self, pool: &PoolSettings, vcpu: u32) {
        for tree in trees_of(pool) {
            self.ensure_account(tree, &names_of(pool)).own += i64::from(vcpu);
        }
    }

    /// Returns how many more vCPUs `pool` may have.
    pub(crate) fn available(&self, pool: &PoolSettings) -> i64 {
        let [of_family, over_all] = self.available_in(pool);
        of_family.min(over_all)
    }

    /// Returns how many more vCPUs `pool` may have according to each tree alone: that of its VM family, and that over
    /// all families.
    pub(crate) fn available_in(&self, pool: &PoolSettings) -> [i64; 2] {
        let tree = |tree: QuotaTreeKey| self.trees.get(&tree).map(|tree| tree.available(&names_of(pool)));
        trees_of(pool).map(|which| tree(which).unwrap_or(PLENTY))
    }

    /// Returns whether the workspace of `pool` borrows, and its share of the borrowable quota relative to its weight.
    /// If `teams` is `true`, returns these values for the pool's team within its workspace.
    pub(crate) fn share(&self, pool: &PoolSettings, teams: bool) -> (bool, Ratio) {
        let trees = trees_of(pool).map(|tree| self.trees.get(&tree));
        let granted: Vec<&NaiveQuotaAccount> =
            trees.iter().copied().flatten().filter(|tree| tree.has_allowances()).collect();
        let of_family = trees[0].filter(|_| granted.is_empty());
        let none = (false, Ratio::NOTHING);
        let shares = granted.into_iter().chain(of_family).map(|region| {
            let has_owners = region.has_owners();
            let Some(workspace) = region.children.get(&pool.workspace) else { return none };
            let borrowed = |account: &NaiveQuotaAccount, of: &NaiveQuotaAccount| {
                let weight = account.allowance.map_or(1, |allowance| u128::from(allowance.weight));
                let over = (account.charged() - account.usable()).max(0) as u128;
                (over > 0 && has_owners, Ratio { over, under: of.usable().max(1) as u128 * weight })
            };
            match pool.team.as_ref().filter(|_| teams) {
                Some(team) => workspace.children.get(team).map_or(none, |team| borrowed(team, workspace)),
                None if teams => (
                    has_owners,
                    Ratio { over: workspace.own as u128, under: workspace.usable().max(1) as u128 },
                ),
                None => borrowed(workspace, region),
            }
        });
        shares.fold(none, |one, other| (one.0 || other.0, one.1.max(other.1)))
    }

    /// Returns `true` if one more node of `pool` is within the quota of each of its accounts, and the region has it to
    /// give. Such a node must never be refused.
    pub(crate) fn is_within_nominal(&self, pool: &PoolSettings) -> bool {
        let vcpu = i64::from(pool.size.capacity.vcpu);
        trees_of(pool).into_iter().filter_map(|tree| self.trees.get(&tree)).all(|region| {
            let path = region.path(&names_of(pool));
            let has_it = |account: &&NaiveQuotaAccount| {
                account.charged() + vcpu <= account.usable() && !account.is_used_up
            };
            let is_complete = path.len() == names_of(pool).len() + 1;
            let max = region.max_usage().is_none_or(|max| region.used() + vcpu <= max);
            is_complete && max && path.iter().all(has_it)
        })
    }
}
