//! Run quotas, which limit the resources that runs hold, recalculated from all attempts. Only the allowances and the
//! spending of budgets come from the state's ledger; separate checkers judge those.

mod devices;

use super::demand::NaiveDemand;
use super::elastic::is_resizing;
use super::gpus::{count_gpus, find_model_name, find_outage, is_mixed, is_suitable};
use super::runs::{count_elements, is_gang, startable};
use devices::NaiveFraction;
use std::collections::BTreeMap;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{Place, PoolSettings};
use tidegate_scheduler::gpus::Devices;
use tidegate_scheduler::ids::{NodeId, RunId};
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::run_quota::{PoolSelector, QuotaHolder, QuotaScope, QuotaUnit};
use tidegate_scheduler::state::machines::MACHINES_REGION;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::{Allowance, Now};
use tidegate_scheduler::state::run_quota::RunQuotaAccount;
use tidegate_scheduler::state::runs::Attempt;

const HOUR: u64 = 3_600_000;

/// The resources that one element holds, its node if that is known, and its GPUs. Until the element is placed, the GPUs
/// are `Devices::ALL`.
pub(crate) type HeldPart = (Resources, Option<NodeId>, Devices);

/// Returns what an element with `need` holds on `node`. If `node` is `None`, returns the minimum that the element holds
/// in `pool`.
pub(crate) fn find_part(state: &State, pool: &Pool, need: Need, node: Option<NodeId>) -> HeldPart {
    let anywhere = if pool.is_unequal() { Resources::default() } else { *pool.capacity() };
    (
        need.on(node.and_then(|node| state.node(node)).map_or(&anywhere, |node| node.capacity(pool))),
        node,
        Devices::ALL,
    )
}

/// Returns what elements with `need` hold in `places`.
pub(crate) fn list_parts(state: &State, pool: &Pool, need: Need, places: &[Place]) -> Vec<HeldPart> {
    let find = |place: &Place| {
        let (resources, node, any) = find_part(state, pool, need, Some(place.node));
        (resources, node, if place.devices.is_empty() { any } else { place.devices })
    };
    places.iter().map(find).collect()
}

fn find_held_part(attempt: &Attempt) -> HeldPart {
    (
        attempt.resources,
        Some(attempt.node),
        if attempt.devices.is_empty() { Devices::ALL } else { attempt.devices },
    )
}

/// Returns the GPUs for which a run needs quota before it is placed: on a node with several models, those that suit it.
fn list_possible_gpus(state: &State, run: RunId, node: Option<NodeId>) -> Devices {
    node.filter(|node| is_mixed(state, *node)).map_or(Devices::ALL, |node| {
        (0..count_gpus(state, node)).filter(|device| is_suitable(state, run, node, *device)).collect()
    })
}

/// Repeats each node as often as it gets members.
pub(crate) fn list_member_nodes(counts: &[(NodeId, u32)]) -> Vec<NodeId> {
    counts.iter().flat_map(|(node, members)| std::iter::repeat_n(*node, *members as usize)).collect()
}

/// Attempts that start and stop together: a single one, or the members of a gang.
pub(crate) struct AttemptGroup<'a> {
    pub(crate) run: RunId,
    pub(crate) pool: &'a Pool,
    pub(crate) parts: Vec<HeldPart>,
}

pub(crate) fn group_attempts(state: &State) -> Vec<AttemptGroup<'_>> {
    let mut groups = BTreeMap::new();
    for (fence, attempt) in state.attempts() {
        let id = attempt.slot.run;
        let Some((run, pool)) =
            state.run(id).zip(state.node(attempt.node).and_then(|node| state.pool(node.pool)))
        else {
            continue;
        };
        let group = groups.entry((id, (!is_gang(run)).then_some(fence))).or_insert_with(|| AttemptGroup {
            run: id,
            pool,
            parts: Vec::new(),
        });
        group.parts.push(find_held_part(attempt));
    }
    groups.into_values().collect()
}

#[derive(Clone, Copy)]
struct NaiveCharge<'a> {
    team: &'a str,
    user: &'a str,
    amount: u64,
    /// The run, if the charge is for its claim.
    claimant: Option<RunId>,
}

impl NaiveCharge<'_> {
    fn is_paid_by(&self, holder: &QuotaHolder) -> bool {
        match holder {
            QuotaHolder::Everyone => true,
            QuotaHolder::Team(team) => self.team == team,
            QuotaHolder::User(user) => self.user == user,
            _ => false,
        }
    }
}

/// The accounts of one scope. GPUs are counted in thousandths.
#[derive(Clone)]
pub(crate) struct NaiveMeter<'a> {
    state: &'a State,
    pub(crate) scope: QuotaScope,
    /// The accounts as the state lists them.
    pub(crate) accounts: Vec<RunQuotaAccount>,
    charges: Vec<NaiveCharge<'a>>,
    /// The fractions of GPUs among the charges.
    fractions: Vec<NaiveFraction<'a>>,
    /// The total capacity of all nodes in the scope, or `None` where lending is not enforced.
    capacity: Option<u64>,
    /// The part of `capacity` that is idle but out of service, and so is not left for an owner.
    outage: u64,
}

impl<'a> NaiveMeter<'a> {
    pub(crate) fn covers(&self, pool: &PoolSettings) -> bool {
        let is_selected = match &self.scope.pools {
            PoolSelector::Named(name) => *name == pool.name.to_lowercase(),
            PoolSelector::Machines { family, tier } => {
                (pool.region.as_str(), pool.tier) == (MACHINES_REGION, *tier)
                    && family.iter().all(|family| *family == pool.size.family)
            }
            _ => true,
        };
        is_selected && self.scope.workspace.iter().all(|workspace| *workspace == pool.workspace)
    }

    /// Counts how many of `devices` have the scope's GPU model. If the scope names no model, all GPUs count. A
    /// simulated VM size is named after its model.
    fn count_of_model(&self, pool: &Pool, node: Option<NodeId>, devices: Devices) -> u32 {
        let QuotaUnit::GpusOfModel(model) = &self.scope.unit else { return Devices::ALL.count() as u32 };
        let find_name = |device| match node {
            _ if pool.settings.region != MACHINES_REGION => Some(pool.settings.size.name.as_str()),
            Some(node) if device < count_gpus(self.state, node) => find_model_name(self.state, node, device),
            _ => None,
        };
        devices.iter().filter_map(find_name).filter(|name| name.contains(model)).count() as u32
    }

    /// Returns how much of the scope's resource `parts` hold, which is 0 if the scope counts runs.
    fn measure_resource(&self, run: Option<RunId>, pool: &Pool, parts: &[HeldPart]) -> u64 {
        let measure = |&(resources, node, devices): &HeldPart| match self.scope.unit {
            QuotaUnit::Gpus => resources.gpu_milli,
            QuotaUnit::GpusOfModel(_) => {
                let possible = run
                    .filter(|_| devices == Devices::ALL)
                    .map(|run| list_possible_gpus(self.state, run, node));
                resources.gpu_milli.min(1000 * self.count_of_model(pool, node, possible.unwrap_or(devices)))
            }
            QuotaUnit::Vcpus => resources.vcpu,
            _ => 0,
        };
        parts.iter().map(measure).map(u64::from).sum()
    }

    pub(crate) fn applies_to(&self, pool: &Pool, class: Option<&String>) -> bool {
        self.covers(&pool.settings) && (self.scope.class.is_none() || self.scope.class.as_ref() == class)
    }

    fn counts_run(&self, run: RunId, pool: &Pool) -> bool {
        self.applies_to(pool, self.state.settings(run).and_then(|settings| settings.class.as_ref()))
    }

    /// Returns the amount that `run` is charged in this scope when one of its elements, or one gang, holds `parts`.
    pub(crate) fn measure(&self, run: RunId, pool: &Pool, parts: &[HeldPart]) -> u64 {
        match self.scope.unit {
            _ if !self.counts_run(run, pool) => 0,
            QuotaUnit::RunningRuns => 1,
            QuotaUnit::Sessions => {
                self.state.settings(run).is_some_and(|settings| settings.is_session).into()
            }
            _ => self.measure_resource(Some(run), pool, parts),
        }
    }

    /// Returns the amount that `run` is charged for one further member of a gang.
    pub(crate) fn measure_member(&self, run: RunId, pool: &Pool, part: HeldPart) -> u64 {
        if self.counts_run(run, pool) { self.measure_resource(Some(run), pool, &[part]) } else { 0 }
    }

    pub(crate) fn measure_group(&self, group: &AttemptGroup<'_>) -> u64 {
        self.measure(group.run, group.pool, &group.parts)
    }

    fn add(&mut self, run: RunId, amount: u64, claimant: Option<RunId>) {
        if amount > 0 {
            let (team, user) = (self.state.charged_team(run), self.state.owner(run));
            self.charges.push(NaiveCharge { team, user, amount, claimant });
        }
    }

    /// Charges one element of `run`, or one gang, that holds `parts`.
    fn add_parts(&mut self, run: RunId, pool: &Pool, parts: &[HeldPart], claimant: Option<RunId>) {
        self.add(run, self.measure(run, pool, parts), claimant);
        self.add_fractions(run, pool, parts, claimant);
    }

    fn add_queued_runs(&mut self) {
        let state = self.state;
        for (id, run) in state.runs().iter().filter(|(_, run)| run.ended.is_none()) {
            if state.pool(run.pool).is_some_and(|pool| self.counts_run(id, pool)) {
                let (waiting, _) = count_elements(run);
                self.add(id, if is_gang(run) { waiting.min(1) } else { waiting }.into(), None);
            }
        }
    }

    pub(crate) fn count_held(&self, holder: &QuotaHolder) -> u64 {
        self.charges.iter().filter(|charge| charge.is_paid_by(holder)).map(|charge| charge.amount).sum()
    }

    pub(crate) fn find_account(&self, holder: &QuotaHolder) -> Option<&RunQuotaAccount> {
        self.accounts.iter().find(|account| account.key.holder == *holder)
    }

    fn find_allowance(&self, holder: &QuotaHolder) -> Option<Allowance> {
        self.find_account(holder)?.allowance
    }

    /// Lists the allowances that apply to `holder`, starting with its own.
    fn list_allowances(&self, holder: &QuotaHolder) -> impl Iterator<Item = Allowance> {
        let is_user = matches!(holder, QuotaHolder::User(_));
        let inherited = self.find_allowance(&QuotaHolder::EachUser).filter(|_| is_user);
        self.find_allowance(holder).into_iter().chain(inherited)
    }

    pub(crate) fn find_limit(&self, holder: &QuotaHolder) -> Option<u64> {
        let limit = self.list_allowances(holder).find_map(|own| Some(own.nominal + own.borrowing_limit?))?;
        // A limit on all runs that is at least the nodes' capacity never blocks a run.
        let is_void = |limit: &u64| {
            *holder == QuotaHolder::Everyone && self.capacity.is_some_and(|capacity| capacity <= *limit)
        };
        Some(limit * self.scope.unit.scale()).filter(|limit| !is_void(limit))
    }

    pub(crate) fn is_budget_used_up(&self, holder: &QuotaHolder) -> bool {
        let spent =
            self.find_account(holder).and_then(|account| account.spending).map_or(0, |spent| spent.used);
        let budget = self.list_allowances(holder).find_map(|allowance| allowance.budget);
        budget.is_some_and(|budget| spent >= budget.vcpu_hours * self.scope.unit.scale() * HOUR)
    }

    pub(crate) fn find_nominal(&self, team: &str) -> u64 {
        let allowance = self.find_allowance(&QuotaHolder::Team(team.into()));
        allowance.map_or(0, |allowance| allowance.nominal * self.scope.unit.scale())
    }

    fn list_owners(&self) -> impl Iterator<Item = (&str, Allowance)> {
        self.accounts.iter().filter_map(|account| match (&account.key.holder, account.allowance?) {
            (QuotaHolder::Team(team), allowance) if allowance.nominal > 0 => Some((team.as_str(), allowance)),
            _ => None,
        })
    }

    pub(crate) fn has_owners(&self) -> bool {
        self.list_owners().next().is_some()
    }

    /// Returns how much more `team` may hold beside what other teams keep for themselves, or `None` if they keep
    /// nothing or lending is not enforced.
    pub(crate) fn count_room_beside_owners(&self, team: &str) -> Option<u64> {
        self.count_lent_room(team, &|holder| self.count_held(holder))
    }

    /// Counts like [`Self::count_room_beside_owners`], if `count` tells what each holder has in use.
    fn count_lent_room(&self, team: &str, count: &dyn Fn(&QuotaHolder) -> u64) -> Option<u64> {
        let count_unused =
            |team: &str| self.find_nominal(team).saturating_sub(count(&QuotaHolder::Team(team.into())));
        let (capacity, limit) = (self.capacity?, self.find_limit(&QuotaHolder::Everyone));
        let count_kept = |(owner, allowance): (&str, Allowance)| {
            let lent = if limit.is_some() { 0 } else { allowance.lending_limit.unwrap_or(allowance.nominal) };
            count_unused(owner).saturating_sub(lent * self.scope.unit.scale())
        };
        let kept: u64 = self.list_owners().filter(|(owner, _)| *owner != team).map(count_kept).sum();
        let usable = capacity.saturating_sub(self.outage).min(limit.unwrap_or(capacity));
        let shared = usable.saturating_sub(count(&QuotaHolder::Everyone) + kept);
        (kept > 0).then(|| shared.max(count_unused(team)))
    }

    /// Returns how much more a user may hold for a team.
    pub(crate) fn count_room(&self, team: &str, user: &str) -> u64 {
        let holders = [QuotaHolder::Everyone, QuotaHolder::Team(team.into()), QuotaHolder::User(user.into())];
        let count = |holder: &QuotaHolder| {
            let limit = if self.is_budget_used_up(holder) { 0 } else { self.find_limit(holder)? };
            Some(limit.saturating_sub(self.count_held(holder)))
        };
        holders.iter().filter_map(count).chain(self.count_room_beside_owners(team)).min().unwrap_or(u64::MAX)
    }

    pub(crate) fn count_room_for(&self, run: RunId) -> u64 {
        self.count_room(self.state.charged_team(run), self.state.owner(run))
    }

    /// Returns a sort key among the scopes that count the same node. The scope with the greatest key decides.
    fn rank(&self) -> (bool, bool, bool, &QuotaScope) {
        let QuotaScope { unit, pools, .. } = &self.scope;
        (matches!(unit, QuotaUnit::GpusOfModel(_)), unit.is_gpus(), *pools != PoolSelector::All, &self.scope)
    }

    fn sum_outage(&self) -> u64 {
        let state = self.state;
        let nodes = state.nodes().filter(|(_, node)| node.is_up() && !node.gives_way());
        let amounts = nodes.filter_map(|(id, node)| {
            let pool = state.pool(node.pool).filter(|pool| self.covers(&pool.settings))?;
            let idle = (0..count_gpus(state, id)).filter(|gpu| node.gpus.free()[*gpu] == 1000);
            let gpus: Devices =
                idle.filter(|gpu| !node.is_ready() || find_outage(state, id, *gpu).is_some()).collect();
            let resources = Resources { gpu_milli: 1000 * gpus.count() as u32, ..Resources::default() };
            Some(self.measure_resource(None, pool, &[(resources, Some(id), gpus)]))
        });
        amounts.sum()
    }

    fn sum_capacity(&self) -> u64 {
        let state = self.state;
        let sum = |(id, pool): (_, &Pool)| {
            let up = state.nodes().filter(|(_, node)| node.pool == id && node.is_up());
            let nodes: Vec<Option<NodeId>> = if state.machines().has_pool(id) {
                up.map(|(node, _)| Some(node)).collect()
            } else {
                vec![None; pool.settings.max_instances.max(pool.nodes) as usize]
            };
            let parts: Vec<_> =
                nodes.into_iter().map(|node| find_part(state, pool, Need::WholeNode, node)).collect();
            self.measure_resource(None, pool, &parts)
        };
        state.pools().filter(|(_, pool)| self.covers(&pool.settings)).map(sum).sum()
    }
}

#[derive(Clone, Default)]
pub(crate) struct NaiveRunQuota<'a> {
    pub(crate) meters: Vec<NaiveMeter<'a>>,
}

impl<'a> NaiveRunQuota<'a> {
    /// Counts the attempts and the waiting runs of a state, with the budgets as they stand at `now`.
    pub(crate) fn of(state: &'a State, now: Now) -> NaiveRunQuota<'a> {
        if state.run_quota().is_empty() {
            return NaiveRunQuota::default();
        }
        let (accounts, groups) = (state.run_quota().list_accounts(now), group_attempts(state));
        let count = |accounts: &[RunQuotaAccount]| {
            let (scope, accounts) = (accounts[0].key.scope.clone(), accounts.to_vec());
            let mut meter = NaiveMeter {
                state,
                scope,
                accounts,
                charges: Vec::new(),
                fractions: Vec::new(),
                capacity: None,
                outage: 0,
            };
            groups.iter().for_each(|group| meter.add_parts(group.run, group.pool, &group.parts, None));
            if meter.scope.unit == QuotaUnit::QueuedRuns {
                meter.add_queued_runs();
            }
            meter
        };
        NaiveRunQuota {
            meters: accounts.chunk_by(|one, other| one.key.scope == other.key.scope).map(count).collect(),
        }
    }

    /// Returns this quota with lending limits enforced, so that what owners do not lend is kept for them.
    pub(crate) fn with_lending(mut self) -> NaiveRunQuota<'a> {
        for meter in self.meters.iter_mut().filter(|meter| meter.has_owners()) {
            meter.capacity = Some(meter.sum_capacity());
            meter.outage = meter.sum_outage();
        }
        self
    }

    /// Returns the quota with which a pass begins: lending is enforced, and claims count as if their runs had started.
    pub(crate) fn for_pass(state: &'a State, now: Now) -> NaiveRunQuota<'a> {
        let mut quota = NaiveRunQuota::of(state, now).with_lending();
        for (run, _) in state.claims() {
            quota.charge_claim(state, run);
        }
        quota
    }

    pub(crate) fn list_meters(&self, pool: &Pool) -> impl Iterator<Item = &NaiveMeter<'a>> {
        self.meters.iter().filter(|meter| meter.covers(&pool.settings))
    }

    /// Returns the weight that the most specific scope gives a team or a user.
    pub(crate) fn find_weight(&self, pool: &Pool, holder: &QuotaHolder) -> Option<u32> {
        let weights = self
            .list_meters(pool)
            .filter_map(|meter| Some((meter.rank(), meter.find_allowance(holder)?.weight)));
        weights.filter(|(_, weight)| *weight != 1).max().map(|(_, weight)| weight)
    }

    /// Returns a meter that forbids one element of `run`, or one gang, to take `parts` on empty GPUs, if any.
    pub(crate) fn find_obstacle(
        &self,
        run: RunId,
        pool: &Pool,
        parts: &[HeldPart],
    ) -> Option<&NaiveMeter<'a>> {
        self.meters.iter().find(|meter| {
            let needed = meter.measure(run, pool, parts);
            needed > 0 && needed > meter.count_room_on_empty_gpus(run, parts[0].0)
        })
    }

    /// Returns whether quota forbids a run to start in a pool, whatever nodes it gets. A fraction may still fit on a GPU
    /// that its accounts occupy.
    pub(crate) fn forbids(&self, state: &State, run: RunId, pool: &Pool) -> bool {
        state.run(run).filter(|_| !self.meters.is_empty()).map(NaiveDemand::of).is_some_and(|demand| {
            let parts = vec![find_part(state, pool, demand.need, None); demand.members as usize];
            self.find_obstacle(run, pool, &parts).is_some()
        })
    }

    /// Returns whether the sums alone forbid a run to start in a pool, whatever GPUs it gets.
    pub(crate) fn surely_forbids(&self, state: &State, run: RunId, pool: &Pool) -> bool {
        !self.allows_without(state, run, pool, &[])
    }

    /// Returns whether quota would let `run` start in `pool` once all of `victims` have stopped.
    pub(crate) fn allows_without(
        &self,
        state: &State,
        run: RunId,
        pool: &Pool,
        victims: &[AttemptGroup<'_>],
    ) -> bool {
        state.run(run).map(NaiveDemand::of).is_some_and(|demand| {
            let parts = vec![find_part(state, pool, demand.need, None); demand.members as usize];
            self.meters.iter().all(|meter| {
                let freed: u64 = victims.iter().map(|victim| meter.measure_group(victim)).sum();
                meter.measure(run, pool, &parts) <= meter.count_room_for(run).saturating_add(freed)
            })
        })
    }

    /// Returns how many members of `run` the resource quotas allow, if each holds `part`.
    pub(crate) fn count_members_allowed(&self, run: RunId, pool: &Pool, part: HeldPart) -> u64 {
        let meters = self.meters.iter().filter(|meter| meter.counts_run(run, pool));
        let counts = meters.filter_map(|meter| {
            meter.count_room_on_empty_gpus(run, part.0).checked_div(meter.measure_resource(
                Some(run),
                pool,
                &[part],
            ))
        });
        counts.min().unwrap_or(u64::MAX)
    }

    /// Charges one element of `run`, or one gang, that takes `parts`. `claimant` is the run if it only claims them.
    pub(crate) fn charge(&mut self, run: RunId, pool: &Pool, parts: &[HeldPart], claimant: Option<RunId>) {
        self.meters.iter_mut().for_each(|meter| meter.add_parts(run, pool, parts, claimant));
    }

    /// Counts one further member of a gang that is counted as a run already.
    pub(crate) fn charge_member(&mut self, run: RunId, pool: &Pool, part: HeldPart) {
        for meter in &mut self.meters {
            meter.add(run, meter.measure_member(run, pool, part), None);
            meter.add_fractions(run, pool, &[part], None);
        }
    }

    /// Counts the claim of a run that still waits. A run that is being resized keeps the quota of its claimed members.
    fn charge_claim(&mut self, state: &State, id: RunId) -> Option<()> {
        let (claim, run) = (state.claim(id)?, state.run(id)?);
        let pool = state.pool(run.pool).filter(|_| claim.pool == run.pool)?;
        let mut parts = list_parts(state, pool, run.need, &claim.places);
        if claim.waits_for_nodes() {
            parts = vec![find_part(state, pool, run.need, None); NaiveDemand::of(run).members as usize];
        } else if parts.is_empty() {
            let nodes = list_member_nodes(&claim.nodes).into_iter();
            parts.extend(nodes.map(|node| find_part(state, pool, run.need, Some(node))));
        }
        if startable(run) > 0 {
            self.charge(id, pool, &parts, Some(id));
        } else if is_resizing(state, run) {
            let (_, placed) = count_elements(run);
            parts.into_iter().skip(placed as usize).for_each(|part| self.charge_member(id, pool, part));
        }
        Some(())
    }

    pub(crate) fn refund_claim(&mut self, run: RunId) {
        for meter in &mut self.meters {
            meter.charges.retain(|charge| charge.claimant != Some(run));
            meter.fractions.retain(|fraction| fraction.charge.claimant != Some(run));
        }
    }
}
