//! S10: checks that nodes are taken for another pool only if that pool is otherwise short of quota, and no more nodes
//! than it is short of. After a fair-share drain, the account that lost the node has no smaller share than the other
//! account has with one more node.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::naive::quota::NaiveQuota;
use crate::naive::runs;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Command, PlanCommand, PoolSettings};
use tidegate_scheduler::ids::{NodeId, PoolId};
use tidegate_scheduler::state::nodes::Node;

pub(crate) struct TakenNodesAreJustified;

/// The nodes that are taken for one pool.
#[derive(Debug, Default)]
struct TakenNodes {
    nodes: BTreeSet<NodeId>,
    /// The subset of `nodes` that is only drained for fair share.
    fair_share: BTreeSet<NodeId>,
}

fn serves(node: &Node) -> bool {
    node.is_ready() || node.is_coming() || node.is_cordoned()
}

/// The changes to other nodes in the same entry.
#[derive(Debug, Default)]
struct OtherNodes {
    /// Nodes that are released anyway.
    released: BTreeSet<NodeId>,
    /// Draining nodes that may stay.
    stay: BTreeSet<NodeId>,
}

/// Returns `true` if `pool` has more quota available when a node leaves (`goes`) than when it `stays`.
///
/// `max_held` is the number of vCPUs that may be held for other pools while nodes leave. That much less is then
/// available in the quota trees in which those nodes count.
fn brings_more(pool: &PoolSettings, max_held: i64, stays: &NaiveQuota, goes: &NaiveQuota) -> bool {
    let [family, all] = stays.available_in(pool);
    let [family_then, all_then] = goes.available_in(pool);
    let binds = |now: i64, then: i64, other: i64| now < then && now - max_held < other;
    binds(family, family_then, all_then) || binds(all, all_then, family_then)
}

/// Returns `true` if `pool` gains from `node` once `max_held` vCPUs are held for the node's own team, which may put that team
/// beyond what it never lends. The `ledgers` are those with and without the node.
fn brings_more_if_held(
    state: &State,
    (node, pool): (NodeId, &PoolSettings),
    max_held: i64,
    mut ledgers: [NaiveQuota; 2],
) -> bool {
    let Some(giver) = state.node(node).and_then(|node| state.pool(node.pool)) else { return false };
    for ledger in &mut ledgers {
        ledger.add_vcpu(&giver.settings, u32::try_from(max_held).unwrap_or(u32::MAX));
    }
    brings_more(pool, 0, &ledgers[0], &ledgers[1])
}

/// Returns how many vCPUs may be held for other pools than `to`, while nodes with `on_its_way` vCPUs leave.
///
/// The leaving nodes may cover only a part of another pool's node. The free quota for the rest of it is then held too.
fn find_max_held(state: &State, to: PoolId, on_its_way: i64) -> i64 {
    let sizes = state.pools().filter(|(id, _)| *id != to).map(|(_, other)| other.capacity().vcpu);
    if on_its_way > 0 { on_its_way + i64::from(sizes.max().unwrap_or(1)) - 1 } else { 0 }
}

/// Returns whether `node` gives way within a serverless queue. The order of the runs decides there, and `to` only stands in
/// for an offer that has no pool yet.
fn is_within_queue(state: &State, node: NodeId, to: PoolId) -> bool {
    let find_team = |id: PoolId| Some(&state.pool(id)?.offer.as_ref()?.team);
    let from = state.node(node).and_then(|node| find_team(node.pool));
    from.is_some() && from == find_team(to)
}

/// Checks the nodes that are taken for a pool.
fn judge(state: &State, to: PoolId, taken: &TakenNodes, others: &OtherNodes) -> Result<(), String> {
    let OtherNodes { released, stay } = others;
    let pool = &state.pool(to).ok_or("the pool is gone")?.settings;
    let vcpu = i64::from(pool.size.capacity.vcpu);
    // A node in a fair-share drain leaves only once it is idle, but a reclaimed node must leave immediately.
    let taken_back = |id: &NodeId| taken.nodes.contains(id) && !taken.fair_share.contains(id);
    let is_there =
        |id: &NodeId| state.node(*id).is_some_and(|node| serves(node) || node.gives_way() && taken_back(id));
    let stays = |id: &NodeId| stay.contains(id) || !released.contains(id) && is_there(id);
    let without = |taken: &BTreeSet<NodeId>| NaiveQuota::of(state, |id| stays(&id) && !taken.contains(&id));
    // If other nodes are leaving, their quota may be held for other pools, so this pool's exact shortfall is unknown.
    let exact = released.is_empty() && state.nodes().all(|(_, node)| serves(node));
    let nodes = |ledger: &NaiveQuota| ledger.available(pool).max(0) / vcpu;
    let going = state.nodes().filter(|(id, _)| !stays(id) && !taken.nodes.contains(id));
    let size = |(_, node): (_, &Node)| Some(i64::from(state.pool(node.pool)?.capacity().vcpu));
    let on_its_way = going.filter_map(size).sum();
    let max_held = find_max_held(state, to, on_its_way);
    let is_needed = |node: &NodeId, among: &BTreeSet<NodeId>| {
        let mut others = among.clone();
        others.remove(node);
        let [with, without] = [without(&others), without(among)];
        if exact {
            return nodes(&with) < nodes(&without);
        }
        brings_more(pool, max_held, &with, &without)
            || brings_more_if_held(state, (*node, pool), max_held, [with, without])
    };
    // Reclaimed quota is available immediately, so a drained node does not make a reclaimed node unnecessary.
    let reclaimed = &taken.nodes - &taken.fair_share;
    for node in &taken.nodes {
        if !is_needed(node, &taken.nodes) && !is_needed(node, &reclaimed) {
            return Err(format!("{node} is taken for nothing"));
        }
    }
    check_shares(state, (to, pool), taken, &stays, on_its_way)
}

/// Checks that each donor of a fair-share drain keeps its share. Nodes with `on_its_way` vCPUs leave anyway.
fn check_shares(
    state: &State,
    (to, pool): (PoolId, &PoolSettings),
    taken: &TakenNodes,
    stays: &dyn Fn(&NodeId) -> bool,
    on_its_way: i64,
) -> Result<(), String> {
    let vcpu = i64::from(pool.size.capacity.vcpu);
    let counts = |id: NodeId| stays(&id) && !taken.nodes.contains(&id);
    // Free quota and the quota of leaving nodes may be held for the donor, and then count towards its share.
    let free = NaiveQuota::of(state, |id| stays(&id)).available(pool);
    let held = if on_its_way > 0 { free.max(on_its_way) } else { 0 };
    // An idle node in a pool without waiting runs does not count towards any share.
    let is_idle = |id: &NodeId| {
        let node = state.node(*id);
        let waits = |pool| state.runs().iter().any(|(_, run)| run.pool == pool && runs::startable(run) > 0);
        node.is_some_and(|node| node.is_idle() && !waits(node.pool))
    };
    let is_spare = |id| is_idle(&id) && state.node(id).is_some_and(|node| node.pool != to);
    // A node whose drain ends in this entry may only be filling what a larger node leaves over.
    let was_draining = |id| state.node(id).is_some_and(Node::gives_way);
    let mut with = NaiveQuota::of(state, |id| counts(id) && !is_spare(id) && !was_draining(id));
    with.add(pool);
    for node in &taken.fair_share {
        let from =
            state.node(*node).map(|node| node.pool).filter(|from| *from != to).ok_or("it is its own")?;
        let giver = &state.pool(from).ok_or("its pool is gone")?.settings;
        if is_idle(node) {
            continue;
        }
        let is_one = giver.workspace == pool.workspace && giver.team == pool.team;
        let fair = if is_one {
            let has = |of: PoolId| state.nodes().filter(|(id, node)| node.pool == of && counts(*id)).count();
            has(from) as i64 * i64::from(giver.size.capacity.vcpu) >= (has(to) as i64 + 1) * vcpu
        } else {
            let teams = giver.workspace == pool.workspace;
            let mut after = NaiveQuota::of(state, counts);
            after.add_vcpu(giver, u32::try_from(held).unwrap_or(u32::MAX));
            after.share(giver, teams) >= with.share(pool, teams)
        };
        if !fair {
            return Err(format!(
                "{node} is drained for fair share, and then {} has less than {}",
                giver.name, pool.name
            ));
        }
    }
    Ok(())
}

impl Checker for TakenNodesAreJustified {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let mut pools: BTreeMap<PoolId, TakenNodes> = BTreeMap::new();
        let mut others = OtherNodes::default();
        let mut has_request = false;
        for command in at.commands {
            match command {
                Command::Plan(PlanCommand::ReclaimNode { node, pool }) => {
                    coverage.mark(Mark::Reclaimed);
                    pools.entry(*pool).or_default().nodes.insert(*node);
                }
                Command::Plan(PlanCommand::GiveWay { node, pool }) => {
                    coverage.mark(Mark::FairShareDrain);
                    let taken = pools.entry(*pool).or_default();
                    taken.nodes.insert(*node);
                    taken.fair_share.insert(*node);
                }
                Command::Plan(PlanCommand::ReleaseNode { node, .. }) => drop(others.released.insert(*node)),
                Command::Plan(PlanCommand::Stay { node }) => drop(others.stay.insert(*node)),
                Command::Plan(PlanCommand::RequestNode { .. } | PlanCommand::RequestNodes { .. }) => {
                    has_request = true
                }
                _ => {}
            }
        }
        // Nodes that are taken for another pool or granted in the same pass change a pool's shortfall. So check only
        // entries that take nodes for a single pool and request none.
        if let Some((pool, taken)) = pools.first_key_value().filter(|_| pools.len() == 1 && !has_request)
            && !taken.fair_share.iter().any(|node| is_within_queue(at.before, *node, *pool))
        {
            let judged = judge(at.before, *pool, taken, &others);
            problems.extend(
                judged.err().map(|why| format!("S10 taken nodes: entry {}: for {pool}: {why}", at.index)),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{add_node, apply, key, limit, request, run, settings};
    use tidegate_scheduler::command::{ClientCommand, ReleaseReason};
    use tidegate_scheduler::state::quota::Allowance;

    fn team_pool(team: &str, vcpu: u32) -> Command {
        let mut settings = settings(team, 4).with_team(Some(team.into()));
        settings.size.capacity.vcpu = vcpu;
        request(ClientCommand::ApplyPool(Box::new(settings)))
    }

    #[test]
    fn a_node_in_a_fair_share_drain_may_be_reclaimed() {
        let mut state = State::new();
        apply(&mut state, vec![team_pool("a", 4), team_pool("b", 4)]);
        let node = add_node(&mut state, PoolId(1));
        apply(&mut state, vec![request(limit(Some(4)))]);
        apply(&mut state, vec![Command::Plan(PlanCommand::GiveWay { node, pool: PoolId(2) })]);
        let taken = TakenNodes { nodes: [node].into(), fair_share: BTreeSet::new() };
        assert_eq!(judge(&state, PoolId(2), &taken, &OtherNodes::default()), Ok(()));
        let again = TakenNodes { nodes: [node].into(), fair_share: [node].into() };
        assert!(
            judge(&state, PoolId(2), &again, &OtherNodes::default()).is_err(),
            "the node is draining already"
        );
    }

    /// Two pools wait. The quota of a leaving node is held for the first pool, in the tree over all families.
    #[test]
    fn quota_of_leaving_nodes_may_be_held_for_another_pool() {
        let mut state = State::new();
        let pool = |name: &str, family: &str| {
            let mut settings = settings(name, 4);
            settings.size.family = family.into();
            request(ClientCommand::ApplyPool(Box::new(settings)))
        };
        let limit = |family: Option<&str>, vcpu| {
            let key = key(None, None).with_family(family.map(str::to_owned));
            request(ClientCommand::SetQuota { key, allowance: Some(Allowance::limited(vcpu)) })
        };
        apply(&mut state, vec![pool("a", "d"), pool("b", "e"), limit(None, 8), limit(Some("e"), 4)]);
        let [stays, leaves] = [PoolId(1), PoolId(1)].map(|pool| add_node(&mut state, pool));
        let taken = TakenNodes { nodes: [stays].into(), fair_share: BTreeSet::new() };
        assert_eq!(judge(&state, PoolId(2), &taken, &OtherNodes::default()), Ok(()));
        let reason = ReleaseReason::Idle;
        apply(&mut state, vec![Command::Plan(PlanCommand::ReleaseNode { node: leaves, reason })]);
        assert_eq!(
            judge(&state, PoolId(2), &taken, &OtherNodes::default()),
            Ok(()),
            "the quota of the leaving node is held"
        );
        apply(&mut state, vec![limit(None, 16)]);
        let judged = judge(&state, PoolId(2), &taken, &OtherNodes::default());
        assert!(judged.is_err_and(|why| why.contains("for nothing")), "there is enough for both");
    }

    /// Team a has two nodes, and b none. The quota of a third node, which leaves, may be held for a.
    #[test]
    fn quota_of_leaving_nodes_may_count_towards_the_donors_share() {
        let mut state = State::new();
        apply(
            &mut state,
            vec![team_pool("a", 4), team_pool("b", 8), team_pool("c", 4), request(run("waits", 1))],
        );
        let [_, drained, leaves] = [PoolId(1), PoolId(1), PoolId(3)].map(|pool| add_node(&mut state, pool));
        apply(&mut state, vec![request(limit(Some(16)))]);
        let taken = TakenNodes { nodes: [drained].into(), fair_share: [drained].into() };
        let judged = |state: &State| judge(state, PoolId(2), &taken, &OtherNodes::default());
        assert!(judged(&state).is_err_and(|why| why.contains("less than")), "4 vCPU against 8");
        let release = PlanCommand::ReleaseNode { node: leaves, reason: ReleaseReason::Idle };
        apply(&mut state, vec![Command::Plan(release)]);
        assert_eq!(judged(&state), Ok(()));
    }

    #[test]
    fn a_drained_node_does_not_replace_a_reclaimed_one() {
        let mut state = State::new();
        apply(&mut state, vec![team_pool("a", 2), team_pool("b", 4), team_pool("c", 8)]);
        let [small, large] = [PoolId(1), PoolId(3)].map(|pool| add_node(&mut state, pool));
        let key = key(Some("default"), Some("b"));
        let allowance = Some(Allowance::limited(8));
        apply(
            &mut state,
            vec![request(limit(Some(12))), request(ClientCommand::SetQuota { key, allowance })],
        );
        let judged = |fair_share: &[NodeId]| {
            let taken =
                TakenNodes { nodes: [small, large].into(), fair_share: fair_share.iter().copied().collect() };
            judge(&state, PoolId(2), &taken, &OtherNodes::default())
        };
        assert_eq!(judged(&[large]), Ok(()));
        assert!(judged(&[]).is_err_and(|why| why.contains("for nothing")), "the large node is enough");
    }

    #[test]
    fn a_node_taken_needlessly_or_against_fair_share_is_detected() {
        let mut state = State::new();
        // Without a waiting run, the idle nodes would not count towards any share.
        apply(&mut state, vec![team_pool("a", 4), team_pool("b", 4), request(run("waits", 1))]);
        let [one, other, third] = [PoolId(1), PoolId(1), PoolId(2)].map(|pool| add_node(&mut state, pool));
        let limited = |state: &mut State, vcpu| drop(apply(state, vec![request(limit(vcpu))]));
        let judged = |state: &State, to: u32, nodes: &[NodeId]| {
            let nodes: BTreeSet<NodeId> = nodes.iter().copied().collect();
            judge(state, PoolId(to), &TakenNodes { fair_share: nodes.clone(), nodes }, &OtherNodes::default())
        };
        let of_b = |allowance| ClientCommand::SetQuota { key: key(Some("default"), Some("b")), allowance };
        apply(&mut state, vec![request(of_b(Some(Allowance::limited(4))))]);
        assert!(
            judged(&state, 2, &[one]).is_err_and(|why| why.contains("for nothing")),
            "b may have no more nodes"
        );
        apply(&mut state, vec![request(of_b(None))]);
        limited(&mut state, Some(12));
        assert!(
            judged(&state, 2, &[one]).is_err_and(|why| why.contains("less than")),
            "one node against two"
        );
        limited(&mut state, None);
        let fourth = add_node(&mut state, PoolId(1));
        limited(&mut state, Some(16));
        assert_eq!(judged(&state, 2, &[fourth]), Ok(()));
        assert!(judged(&state, 2, &[third]).is_err_and(|why| why.contains("its own")));
        assert!(judged(&state, 2, &[one, other]).is_err());
    }
}
