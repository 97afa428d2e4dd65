//! Walks over one serverless queue, and gives each run a VM with room, a new VM, or a place in line for one.

mod gangs;
mod singles;

use super::choice::{RentalOption, RunChoice, find_booked_need};
use super::giving_way::DonorSearch;
use super::market::{Market, OfferView, QueueOwner};
use super::order::{self, DemandRest, OfferTurn, OwnerQueue};
use super::ready_room::list_taken_nodes;
use crate::command::PlanCommand;
use crate::demand::Demand;
use crate::ids::{NodeId, OfferId, PoolId, RunId};
use crate::index::{Lane, Nodes, PoolNodes, Queue};
use crate::plan::PlanningPass;
use crate::plan::assertions::must_exist;
use crate::plan::pass::PlanInput;
use crate::plan::placement::running_limit::RunningLimit;
use crate::plan::scaling::coming_room::ComingRoom;
use crate::plan::scaling::node_request::NodeRequest;
use crate::plan::scaling::scale::min_nodes;
use crate::resources::{Resources, Tier};
use crate::state::pools::Pool;
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of runs that may need dedicated VMs, and that one pass serves although equal runs are blocked.
pub(super) const URGENT_RUNS_PER_PASS: usize = 1024;

/// What one step has done for a run.
enum Served {
    /// This many elements have a VM, which costs `price` for them together.
    Elements { count: u64, price: u64 },
    /// The run gets no VM, and neither do equal runs behind it.
    Blocked,
    /// The run gets no VM in this pass, but equal runs behind it may.
    Skipped,
}

/// The working state for one queue during a pass.
pub(super) struct QueueServer<'a, 'p> {
    input: &'a PlanInput<'a>,
    pass: &'p mut PlanningPass<'a>,
    queues: &'p BTreeMap<PoolId, Queue>,
    nodes: &'p mut Nodes,
    limit: &'p mut RunningLimit,
    market: Market<'a>,
    coming: BTreeMap<OfferId, ComingRoom>,
    /// The nodes on which no run of another pool may start.
    taken: BTreeSet<NodeId>,
    /// The number of elements of each run that start in this pass.
    started: BTreeMap<RunId, u64>,
    /// The waiting elements that are left of each run which this stage starts.
    unstarted: BTreeMap<RunId, Box<dyn Iterator<Item = u32> + 'a>>,
    /// The runs that keep their pool for the rest of the pass.
    settled: BTreeSet<RunId>,
    /// The number of VMs to request for single runs.
    wanted: BTreeMap<OfferId, u64>,
    /// The offers that the pass gives a pool.
    opened: BTreeSet<OfferId>,
    /// The pools in which a run is left waiting.
    blocked_pools: BTreeSet<PoolId>,
    /// The pools that may rent for a gang although the quota is kept, because the gang is ahead or keeps it itself.
    gang_pools: BTreeSet<PoolId>,
    /// The pools that a gang leaves, so that their requests are outdated.
    left_pools: BTreeSet<PoolId>,
}

impl<'a, 'p> QueueServer<'a, 'p> {
    pub(super) fn new(
        pass: &'p mut PlanningPass<'a>,
        owner: QueueOwner<'a>,
        queues: &'p BTreeMap<PoolId, Queue>,
        nodes: &'p mut Nodes,
        limit: &'p mut RunningLimit,
    ) -> QueueServer<'a, 'p> {
        let input = pass.input;
        let mut started = BTreeMap::new();
        for (run, places) in pass.plan.list_starts() {
            *started.entry(run).or_default() += places.len() as u64;
        }

        QueueServer {
            input,
            market: Market::new(input, nodes, owner),
            coming: BTreeMap::new(),
            taken: &list_taken_nodes(input, &pass.plan) | &pass.kept,
            started,
            unstarted: BTreeMap::new(),
            settled: pass.plan.decided_runs(),
            wanted: BTreeMap::new(),
            opened: BTreeSet::new(),
            blocked_pools: BTreeSet::new(),
            gang_pools: BTreeSet::new(),
            left_pools: BTreeSet::new(),
            pass,
            queues,
            nodes,
            limit,
        }
    }

    /// Serves `queue` in order. The `urgent` runs may take dedicated VMs where equal runs ahead of them may not.
    pub(super) fn serve(mut self, queue: OwnerQueue<'p>, urgent: &[RunId]) {
        self.count_coming_room();
        let visited = self.walk(&queue);

        let pools = BTreeSet::from_iter(queue.iter().map(|(pool, _)| *pool));
        let tired = pools.iter().filter_map(|pool| self.queues.get(pool)).flat_map(Queue::evicted_too_often);
        let others = BTreeSet::from_iter(tired.take(URGENT_RUNS_PER_PASS).chain(urgent.iter().copied()));
        for &id in others.difference(&visited) {
            if order::find_owner(self.input, id) == Some(self.market.owner)
                && let Some(run) = self.input.state.run(id)
            {
                let mut left = u64::from(run.startable()).saturating_sub(self.count_provided(id, run));
                while left > 0
                    && let Served::Elements { count, .. } = self.serve_run((id, run), left, left, u64::MAX)
                {
                    left -= count;
                }
            }
        }

        self.request_vms();
    }

    /// Counts the VMs that are booting, or that a pool requests for its minimum, and gives the claims their room there.
    fn count_coming_room(&mut self) {
        for (offer, (id, pool, coming)) in self.market.pools.clone() {
            let nodes = self.nodes.pool(id);
            let mut for_minimum =
                u64::from(min_nodes(pool, nodes).saturating_sub(nodes.map_or(0, PoolNodes::serving)));
            if for_minimum > 0
                && let Some(view) = self.market.view(offer)
            {
                for_minimum = self.market.count_room(&view, Millis::NEVER).min(for_minimum);
                self.market.choose(&view, for_minimum);
            }
            self.coming.entry(offer).or_default().add(*pool.capacity(), coming + for_minimum);
        }

        let state = self.input.state;
        for (claim, run) in state.claims().filter_map(|(id, _)| state.find_live_claim(id)) {
            if claim.waits_for_nodes()
                && let Some(pool) =
                    state.pool(claim.pool).filter(|pool| QueueOwner::of_pool(pool) == Some(self.market.owner))
                && let Some(room) = pool.offer.as_ref().and_then(|held| self.coming.get_mut(&held.id))
            {
                room.take(&run.need.on(pool.capacity()), run.members().into());
            }
        }
    }

    /// Serves the runs of `queue` until each demand is blocked. Returns those among them that may need dedicated VMs.
    fn walk(&mut self, queue: &OwnerQueue<'p>) -> BTreeSet<RunId> {
        let mut walk = order::walk(self.input, &self.market, queue);
        let mut blocked: Vec<Vec<Demand>> = vec![Vec::new(); queue.len()];
        let mut visited = BTreeSet::new();

        // Where shares decide, each turn gets one VM.
        let max_vms = if walk.is_shared() { 1 } else { u64::MAX };
        while let Some((lane, _, turn)) = walk.next() {
            self.pass.plan.steps += 1;
            if self.pass.plan.commands.len() >= self.input.limits.placements_per_pass {
                self.pass.plan.unfinished.insert(queue[turn.lane].0);
                break;
            }

            // Skip a branch whose runs all need at least as much as one that is blocked, and descend into others.
            let min = turn.demands.bounds.min;
            if blocked[turn.lane].iter().any(|other| needs_as_much(&min, other)) {
                continue;
            }
            if let Some(sides) = turn.demands.sides() {
                for demands in sides {
                    walk.push(lane, demands.bounds.first, OfferTurn { demands, rest: None, ..turn });
                }
                continue;
            }

            let Some(mut rest) = turn.rest.or_else(|| self.begin_demand(lane, &min)) else { continue };
            let id = rest.run();
            let Some(run) = must_exist(self.input.state.run(id)) else { continue };
            if run.is_timed() || run.is_tired() || self.input.state.find_spot_timeout(id).is_some() {
                visited.insert(id);
            }

            let count = match self.serve_run((id, run), rest.elements, rest.crowd, max_vms) {
                Served::Elements { count, price } => {
                    walk.charge(price);
                    count
                }
                Served::Skipped => rest.elements,
                Served::Blocked => {
                    blocked[turn.lane].push(min);
                    continue;
                }
            };
            if self.advance(&mut rest, count) {
                walk.push(
                    lane,
                    rest.rank,
                    OfferTurn { lane: turn.lane, demands: turn.demands, rest: Some(rest) },
                );
            }
        }
        visited
    }

    fn begin_demand(&self, lane: &'p Lane, demand: &Demand) -> Option<DemandRest<'p>> {
        let shape = must_exist(lane.shape(demand))?;
        let mut later = shape.runs();
        let (rank, elements) = later.next()?;

        let mut rest = DemandRest { rank, elements: elements.into(), crowd: shape.waiting(), later };
        self.skip_provided(&mut rest).then_some(rest)
    }

    /// Passes `count` elements of `rest`. Returns `false` if none is left that needs a VM.
    fn advance(&self, rest: &mut DemandRest<'_>, count: u64) -> bool {
        let before = rest.run();
        rest.advance(count) && (rest.run() == before || self.skip_provided(rest))
    }

    /// Passes the elements at the front of `rest` that need no VM. Returns `false` if none is left.
    fn skip_provided(&self, rest: &mut DemandRest<'_>) -> bool {
        loop {
            let id = rest.run();
            let provided = self.input.state.run(id).map_or(0, |run| self.count_provided(id, run));
            if !rest.advance(provided.min(rest.elements)) {
                return false;
            }
            if rest.run() == id {
                return true;
            }
        }
    }

    /// Counts the waiting elements of a run that start in this pass, or that have a claim.
    fn count_provided(&self, id: RunId, run: &Run) -> u64 {
        let state = self.input.state;
        let has_claim = state.find_live_claim(id).is_some_and(|(claim, _)| claim.pool == run.pool);
        match self.started.get(&id) {
            Some(started) => *started,
            None if has_claim => run.members().into(),
            None => 0,
        }
    }

    /// Serves some of the `elements` of a run, on at most `max_vms` VMs.
    fn serve_run(&mut self, run: (RunId, &'a Run), elements: u64, crowd: u64, max_vms: u64) -> Served {
        let room = u64::from(self.limit.of(self.input.state, run.0));
        match run.1.demand().members {
            members if room < members.into() => Served::Blocked,
            1 => self.serve_single(run, elements.min(room), crowd.min(room), max_vms),
            _ => self.serve_gang(run),
        }
    }

    /// Returns how many elements or gangs of a run the run quotas allow on `pool`.
    fn count_allowed(&self, id: RunId, run: &Run, pool: &Pool) -> u64 {
        let (state, ledger) = (self.input.state, &self.pass.growth.quota);
        if ledger.is_empty() {
            return u64::MAX;
        }
        let holding = state.find_holding(id, pool, run.need, run.members(), None);
        ledger.count_allowed(&state.find_subject(id, pool), &[holding], self.input.moment())
    }

    /// Takes the slots and the run quota of `count` elements of a run on `offer`, and returns their price.
    fn pay(&mut self, id: RunId, run: &Run, offer: &OfferView<'_>, count: u64) -> Served {
        self.limit.take(id, count as u32);
        if !self.pass.growth.quota.is_empty() {
            for _ in 0..count / u64::from(run.members()) {
                self.pass.growth.charge_claim(id, &offer.pool, &[]);
            }
        }

        let part = find_booked_need(self.input, id, run).on(offer.capacity()).dominant_part(offer.capacity());
        let price = u128::from(offer.price) * u128::from(part) * u128::from(count) / 1_000_000;
        Served::Elements { count, price: u64::try_from(price).unwrap_or(u64::MAX) }
    }

    /// Queues a run in the pool of `offer`, unless the pass has settled its pool. A pool that does not exist is created,
    /// and the next pass moves the run.
    fn move_to(&mut self, id: RunId, run: &Run, offer: &OfferView<'_>) {
        let commands = &mut self.pass.plan.commands;
        match offer.pool_id {
            Some(pool) if self.settled.insert(id) && pool != run.pool => {
                commands.push(PlanCommand::Move { run: id, pool })
            }
            None if self.opened.insert(offer.id) => {
                let QueueOwner { workspace, team } = self.market.owner;
                commands.push(PlanCommand::OpenOffer {
                    workspace,
                    offer: offer.id,
                    team: team.map(str::to_owned),
                });
            }
            Some(_) | None => {}
        }
    }

    /// Lets a run wait for which no offer has room. Its queue's VMs give way to it if they can, and otherwise its pool asks
    /// for the quota that other owners have borrowed.
    fn wait(
        &mut self,
        choice: &RunChoice<'a>,
        tiers: &[Tier],
        count_vms: &dyn Fn(&RentalOption<'_>) -> u64,
    ) -> Served {
        let (input, id, run) = (self.input, choice.id, choice.run);
        self.pass.plan.waits = true;

        let mut options = Vec::from_iter(tiers.iter().flat_map(|tier| choice.list_options(*tier)));
        let is_in_place = options.iter().any(|option| option.offer.pool_id == Some(run.pool));
        let is_hopeless = |option: &RentalOption<'_>| {
            let vcpu = u64::from(option.offer.capacity().vcpu) * count_vms(option);
            !self.market.quota.could_ever(&option.offer.account, vcpu)
                || self.count_allowed(id, run, &option.offer.pool) == 0
        };
        let home = options.iter().find(|option| !is_hopeless(option)).or(options.first()).cloned();
        options.retain(|option| !is_hopeless(option));

        for option in &options {
            let retry_at = input.state.retry_at(&option.offer.pool);
            if retry_at > input.now {
                self.pass.plan.look_again_at(retry_at);
            }
        }
        options.retain(|option| {
            input.state.retry_at(&option.offer.pool) <= input.now
                && !self.market.is_kept(&option.offer, Millis::NEVER)
        });

        let owned = options.iter().find(|option| self.market.quota.owned(&option.offer.account) > 0);
        let claimed = owned.or(options.first());
        let mut search = DonorSearch {
            input,
            nodes: self.nodes,
            queues: self.queues,
            ahead: &self.blocked_pools,
            taken: &mut self.taken,
        };
        let awaited = options.iter().find(|option| {
            !self.market.is_distrusted(&option.offer)
                && search.make_room(
                    &mut self.market,
                    (id, run),
                    (&option.offer, count_vms(option)),
                    &mut self.pass.plan,
                )
        });
        self.blocked_pools.insert(run.pool);

        // A gang must be in the pool that is to rent for it. Any run must leave a pool whose VMs it should not get.
        let target = if choice.demand.members > 1 { awaited.or(claimed) } else { None };
        if let Some(target) = target.or(home.as_ref().filter(|_| !is_in_place)) {
            if target.offer.pool_id != Some(run.pool) {
                self.move_to(id, run, &target.offer);
                self.left_pools.insert(run.pool);
                return Served::Skipped;
            }
            self.gang_pools.insert(run.pool);
        } else if let Some(option) = claimed.filter(|_| choice.demand.members == 1) {
            self.ask_for_lent_quota(choice, option);
        }
        Served::Blocked
    }

    /// Requests VMs beyond the free quota, for which [`grant`](crate::plan::quota::grant) may take nodes from other owners.
    fn ask_for_lent_quota(&mut self, choice: &RunChoice<'_>, option: &RentalOption<'_>) {
        let offer = &option.offer;
        let state = self.input.state;

        // A pool whose nodes give way would get their quota, so it should rather keep them.
        let gives_way =
            |id| state.node(id).is_some_and(|node| node.gives_way() && Some(node.pool) == offer.pool_id);
        if self.market.count_within_quota(state.quota(), offer) > 0
            || self.nodes.leaving_nodes().any(gives_way)
        {
            return;
        }
        if offer.pool_id.is_none() {
            return self.move_to(choice.id, choice.run, offer);
        }

        let elements = choice.crowd.min(self.count_allowed(choice.id, choice.run, &offer.pool));
        let open = self.market.count_affordable(offer, self.market.find_spending(offer));
        let open = open.min(self.market.count_open_instances(offer));
        let wanted = self.wanted.entry(offer.id).or_default();
        *wanted = self.market.limit_to_probe(offer, (*wanted + elements.div_ceil(option.per_vm)).min(open));
    }

    /// Adds the requests for single runs, and drops those of the pools that would take what an earlier run waits for.
    fn request_vms(mut self) {
        for (offer, (id, pool, _)) in self.market.pools.clone() {
            let is_kept =
                self.market.view(offer).is_some_and(|view| self.market.is_kept(&view, Millis::NEVER));
            if self.left_pools.contains(&id) || (is_kept && !self.gang_pools.contains(&id)) {
                self.pass.requests.retain(|request| request.pool != id);
            }

            if let Some(&nodes) = self.wanted.get(&offer).filter(|nodes| **nodes > 0) {
                let own = self.nodes.pool(id);
                let plain = NodeRequest::new(self.input, id, pool, own.map_or(0, PoolNodes::serving), own);
                self.pass.requests.push(NodeRequest { nodes, unclaimed: nodes, ..plain });
            }
        }
    }
}

/// Returns whether a run with `demand` can get no VM if one of the same lane with `other` gets none.
fn needs_as_much(demand: &Demand, other: &Demand) -> bool {
    let amount = |demand: &Demand| {
        demand.need.on(&Resources { vcpu: u32::MAX, memory_mib: u64::MAX, gpu_milli: u32::MAX })
    };
    amount(demand).fits(&amount(other))
        && demand.members >= other.members
        && demand.time >= other.time
        && demand.require == other.require
}
