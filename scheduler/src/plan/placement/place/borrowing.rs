//! Gives [elastic runs](crate::state::elastic) what the queue has left.
//!
//! The walk over the queue starts an elastic run with its minimum. Further members are added to that start only after the walk,
//! so they delay no reservation and take nothing that a waiting run could use.

use super::PoolPlacement;
use crate::command::count_by_node;
use crate::command::{Place, PlanCommand};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::plan::growth::{GrowthChance, GrowthObstacle, find_growth_chance, find_rental_lead};
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::gang;
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scenario::PoolScenario;
use crate::plan::stopping::victims::StopUnit;
use crate::policy::Topology;
use crate::state::elements::{ElementState, Tries};
use crate::state::runs::Run;

impl PoolPlacement<'_, '_> {
    /// Returns whether an elastic run postpones its first start, because it would only have to restart when the nodes that were
    /// rented for it are ready.
    pub(super) fn is_gathering(&self, id: RunId, plan: &mut Plan) -> bool {
        let Some(nodes) = self.nodes.pool(self.id).filter(|nodes| nodes.coming().len() > 0) else {
            return false;
        };
        let Some((run, elastic)) = self.input.state.run(id).and_then(|run| Some((run, run.elastic()?)))
        else {
            return false;
        };
        let until = run.queued.after(find_rental_lead(self.pool));
        let is_gathering = self.input.now < until
            && !self.input.state.machines().has_pool(self.id)
            && run.elements.state(0) == Some(ElementState::Waiting(Tries::default()))
            && nodes.last_host(&run.need, elastic.settings.max.into(), &self.unplaced.excluded).is_none();
        if is_gathering {
            plan.look_again_at(until);
        }
        is_gathering
    }

    /// Adds borrowed members to the starts of elastic runs among the plan's commands from position `first` on.
    /// Unless the pass `has_walked_queue`, only holders get further members, within their bookings.
    pub(super) fn widen_starts(&mut self, first: usize, has_walked_queue: bool, plan: &mut Plan) {
        let state = self.input.state;
        // If the queue walk ran out of steps, it is unknown how much capacity the queued runs leave over.
        let mut starts = Vec::new();
        let has_seen_queue = !plan.unfinished.contains(&self.id);
        for command in &mut plan.commands[first..] {
            // The queue walk starts an elastic run with a minimum of one as a single run, so convert that start to a
            // gang start.
            if let PlanCommand::Start { slot, node, devices } = *command
                && state.run(slot.run).is_some_and(|run| run.elastic().is_some())
            {
                *command = PlanCommand::StartGang { run: slot.run, places: vec![Place { node, devices }] };
            }
            if let PlanCommand::StartGang { run, places } = command
                && has_seen_queue
                && state.run(*run).and_then(Run::elastic).is_some_and(|run| run.may_borrow(self.input.now))
            {
                starts.push((*run, places));
            }
        }

        // Runs that start together first get equal parts of the spare capacity. The second round gives whatever a run
        // could not use to the other runs.
        let count = starts.len();
        for is_shared in [true, false].into_iter().take(count) {
            for (at, (run, places)) in starts.iter_mut().enumerate() {
                self.widen_start(
                    *run,
                    places,
                    if is_shared { (count - at) as u32 } else { 1 },
                    has_walked_queue,
                );
            }
        }
        // `apply` checks quota in order. Members within a booking need none but are charged, so they must come last.
        let is_booked =
            |run, place: &Place| state.is_within_booking(run, place.node, place.devices, self.input.wall);
        starts.retain(|(run, places)| places.iter().all(|place| is_booked(*run, place)));
        let booked = Vec::from_iter(starts.into_iter().map(|(run, _)| run));
        let is_last = |command: &mut PlanCommand| matches!(command, PlanCommand::StartGang { run, .. } if booked.contains(run));
        let last = Vec::from_iter(plan.commands.extract_if(first.., is_last));
        plan.commands.extend(last);
    }

    /// Adds members to the `places` of a start. The run takes at most one of `parts` equal parts of what is free.
    fn widen_start(
        &mut self,
        id: RunId,
        places: &mut Vec<Place>,
        parts: u32,
        may_leave_booking: bool,
    ) -> Option<()> {
        let state = self.input.state;
        let run = self.input.state.run(id)?;
        let started = self.to_scenario();
        let mut unstarted = self.to_scenario();
        let holdings = state.list_holdings_at(id, self.pool, run.need, places);
        unstarted.quota.refund(&state.find_subject(id, self.pool), &holdings, self.input.moment());
        let scopes =
            self.list_scopes(id, run, places).filter(|who| may_leave_booking || who.is_within_booking);
        let choices = scopes
            .filter_map(|who| self.find_further_places([&unstarted, &started], who, run, places, parts));
        let further = choices.max_by_key(Vec::len)?;
        let mut who = Eligibility::new(id, &run.demand());
        who.is_started = true;
        self.take_places(&who, &run.demand(), &further)?;
        self.limit.take(id, further.len() as u32);
        places.extend(further);
        Some(())
    }

    /// Lists the eligibilities under which a run in `places` can get further members.
    fn list_scopes(
        &self,
        id: RunId,
        run: &Run,
        places: &[Place],
    ) -> impl Iterator<Item = Eligibility> + use<> {
        let state = self.input.state;
        let who = Eligibility::new(id, &run.demand());
        let is_booked = places
            .iter()
            .all(|place| state.is_within_booking(id, place.node, place.devices, self.input.wall));
        // A run that is within its booking only thanks to a holder's rights has to stay there.
        let is_ordinary = !is_booked
            || self.timeline.bookings.iter().all(|booking| {
                let overlaps = |place: &Place| {
                    booking.parts.get(&place.node).is_some_and(|part| part.overlaps(place.devices))
                };
                !booking.excludes(state, &who, self.input.now) || !places.iter().any(overlaps)
            });
        is_ordinary.then_some(who).into_iter().chain(is_booked.then(|| who.keep_to_bookings(state)))
    }

    /// Finds as many places as a run in `places` can borrow, within one of `parts` equal parts of what is free. The
    /// scenarios are those before and after its start, and quota must allow all members together.
    fn find_further_places(
        &self,
        [unstarted, started]: [&PoolScenario<'_>; 2],
        who: Eligibility,
        run: &Run,
        places: &[Place],
        parts: u32,
    ) -> Option<Vec<Place>> {
        let state = self.input.state;
        let demand = run.demand();
        let elastic = run.elastic()?;
        let first = *places.first()?;
        let mut further = who.keep_to_model_of(state, first);
        further.is_started = true;
        let is_near = |node: &NodeId| {
            state.node(*node).map(|node| &node.domain) == state.node(first.node).map(|node| &node.domain)
        };
        // If the first member has a whole machine without GPUs, there is no GPU model to match.
        let shuns_gpus = who.is_uniform(state) && first.devices.is_empty();
        let mut nodes = Vec::from_iter(self.list_free_hosts(run).into_iter().map(|(node, _)| node));
        nodes.retain(|node| {
            (demand.topology != Topology::Required || is_near(node))
                && run.failed_on().is_none_or(|failed_on| !failed_on.contains(node))
                && !(shuns_gpus && state.node(*node).is_some_and(|node| !node.gpus.free().is_empty()))
                && !(state.holds_one_member(*node, who.run) && places.iter().any(|place| place.node == *node))
        });
        let near = Vec::from_iter(nodes.iter().copied().filter(is_near));
        let free = nodes
            .iter()
            .map(|node| started.count_places(further, &demand, *node, &[]))
            .fold(0, u32::saturating_add);
        let size = places.len() as u32;
        let step = elastic.settings.step.max(1);
        let max = elastic
            .round_down(size.saturating_add((free / parts).min(self.limit.of(state, who.run))))?
            - size;
        let fit = |members| {
            let demand = Demand { members, ..demand };
            let found = started
                .fit(further, &demand, &near)
                .or_else(|_| started.fit(further, &demand, &nodes))
                .ok()?;
            let unbound = unstarted.clone().ignore_promises();
            unbound.has_quota_at(&who, &demand, &[places, &found].concat()).then_some(found)
        };
        // Usually only capacity limits the run. Otherwise, bisect for what quota allows.
        (max > 0).then(|| fit(max))?.or_else(|| {
            let counts = Vec::from_iter((step..max).step_by(step as usize));
            fit(*counts[..counts.partition_point(|members| fit(*members).is_some())].last()?)
        })
    }

    /// Records for the later stages of the pass which elastic run can grow now, which idle nodes are kept for those that can
    /// grow soon, and how many nodes should be rented for them.
    pub(super) fn plan_growth(&mut self, running: &[RunId], plan: &mut Plan) {
        let state = self.input.state;
        let mut supply = self.nodes.pool(self.id).map_or(0, |nodes| nodes.coming().len() as u32);
        supply = supply.saturating_add(self.growth);
        if let Some(id) = self.first_blocked_elastic {
            self.plan_first_size(id, &mut supply);
        }
        let mut is_restarting = false;
        for (id, run) in running.iter().filter_map(|id| Some((*id, state.run(*id)?))) {
            let chance = find_growth_chance(state, id, self.input.now);
            // Replan periodically, because both the benefit of a restart and the number of nodes that the pool may
            // request change over time.
            plan.waits |= matches!(chance, Ok(_) | Err(GrowthObstacle::NotWorthRestart));
            match chance {
                Ok(chance) => {
                    // During its back-off after a refusal, the pool appears unable to rent, so no other stage schedules
                    // a pass for the retry.
                    let retry_at = state.retry_at(self.pool);
                    if retry_at > self.input.now {
                        plan.look_again_at(retry_at);
                    }
                    self.plan_next_size(id, run, &chance, &mut supply, plan);
                }
                Err(GrowthObstacle::TooManyResizes { until }) => plan.look_again_at(until),
                Err(GrowthObstacle::NotRunning) if state.is_restarting(run) => {
                    // Keep the freed nodes: the members stop one by one, and the run needs their nodes again as soon as
                    // the last member has stopped.
                    is_restarting = true;
                    let hosts = self.list_free_hosts(run);
                    self.keep_hosts(&hosts, run.elastic().map_or(0, |elastic| elastic.settings.max));
                }
                Err(_) => {}
            }
        }
        // Grow no run while another run is restarting, because that run may take the capacity that is free now.
        self.unplaced.growing = self.unplaced.growing.filter(|_| !is_restarting);
    }

    /// Requests the nodes that a waiting run can use above its minimum, together with those for the minimum.
    fn plan_first_size(&mut self, id: RunId, supply: &mut u32) -> Option<()> {
        let state = self.input.state;
        let now = self.input.now;
        let run = state.run(id).filter(|run| run.gang_at() <= now)?;
        let elastic = run.elastic().filter(|elastic| elastic.may_borrow(now))?;
        let hosts = self.list_free_hosts(run);
        let per_node = self.count_fits_on_new_node(run);
        let free = gang::members_that_fit(&hosts);
        let by_quota = self.constraints().map_or(u32::MAX, |pool| pool.count_allowed_members(id, run.need));
        let in_reach = free.saturating_add(supply.saturating_mul(per_node));
        let target = elastic.round_down(in_reach.min(by_quota).min(self.limit.of(state, id)))?;
        let count_nodes = |size: u32| size.saturating_sub(free).div_ceil(per_node.max(1));
        // Scaling already requests one node for a waiting single run, even if that run leaves a free place unused.
        let for_min = if elastic.min == 1 { 1 } else { count_nodes(elastic.min) };
        self.unplaced.elastic_nodes += u64::from(count_nodes(target).saturating_sub(for_min));
        *supply -= count_nodes(target);
        if count_nodes(target) > 0 {
            self.keep_hosts(&hosts, target);
        }
        Some(())
    }

    /// Works out the size that a running run can reach with the free capacity and `supply` new nodes, and prepares for it.
    fn plan_next_size(
        &mut self,
        id: RunId,
        run: &Run,
        chance: &GrowthChance,
        supply: &mut u32,
        plan: &mut Plan,
    ) -> Option<()> {
        let state = self.input.state;
        let now = self.input.now;
        let elastic = run.elastic()?;
        let unit = StopUnit::find(state, run.elements.placed().next()?.1)?;
        let places = unit.list_places(usize::MAX);
        let size = unit.members.len() as u32;
        let mut unstarted = self.to_scenario();
        unit.members.iter().for_each(|(fence, attempt)| unstarted.stop(*fence, attempt));
        unstarted.delay = run.grace;
        // The run does not grow if it might not get its present places back.
        if !unstarted.fits_at(id, &run.demand(), &places) {
            return None;
        }
        let mut started = unstarted.clone();
        started.start(id, run.need, &places);
        let choices = self
            .list_scopes(id, run, &places)
            .filter_map(|who| self.find_further_places([&unstarted, &started], who, run, &places, 1));
        let further = choices.max_by_key(Vec::len).unwrap_or_default();
        let free = further.len() as u32;
        // A new node could land in any domain and belongs to no booking, so it does not help a run that is tied to
        // either.
        let may_rent =
            run.demand().topology != Topology::Required && !self.timeline.is_holder(state, id, now);
        let per_node = if may_rent { self.count_fits_on_new_node(run) } else { 0 };
        // Free places that are too few for a step of the run's range still count together with new nodes.
        let who = Eligibility::new(id, &run.demand());
        let mut hosts = count_by_node(&further);
        if per_node > 0 && elastic.settings.step > 1 {
            hosts = self.timeline.narrow_hosts(self.view(), &who, &run.demand(), &self.list_free_hosts(run));
        }
        let idle = gang::members_that_fit(&hosts);
        let by_quota = self.constraints().map_or(u32::MAX, |pool| pool.count_allowed_members(id, run.need));
        let in_reach = idle
            .saturating_add(supply.saturating_mul(per_node))
            .min(by_quota)
            .min(self.limit.of(state, id))
            .max(free);
        let target =
            elastic.round_down(size.saturating_add(in_reach)).filter(|target| *target >= chance.min_size)?;
        let next_change =
            [chance.keep_from, chance.rent_from, chance.expires].into_iter().filter(|at| *at > now).min();
        next_change.into_iter().for_each(|at| plan.look_again_at(at));
        let missing = (target - size).saturating_sub(idle).div_ceil(per_node.max(1));
        let is_booting = missing > 0 && self.nodes.pool(self.id)?.coming().len() > 0;
        let grows = chance.is_fresh
            && elastic.round_down(size + free)? >= chance.min_size
            && !(is_booting && chance.waits_for_boots)
            && self.unplaced.growing.is_none();
        if grows {
            self.unplaced.growing = Some(id);
        } else if now >= chance.rent_from {
            self.unplaced.elastic_nodes += u64::from(missing);
            *supply -= missing;
        }
        if grows || now >= chance.keep_from {
            self.keep_hosts(&hosts, target - size);
        }
        Some(())
    }

    fn list_free_hosts(&self, run: &Run) -> Vec<(NodeId, u32)> {
        let nodes = self.nodes.pool(self.id);
        nodes.map(|nodes| gang::hosts(nodes, &run.need, &self.unplaced.excluded)).unwrap_or_default()
    }

    /// Returns how many members of a run fit on a node that the pool rents, which is 0 in a pool of machines.
    fn count_fits_on_new_node(&self, run: &Run) -> u32 {
        let spare = self.constraints().map_or(u32::MAX, |pool| pool.count_spare_fits_on_new_node(run.need));
        let rents = !self.input.state.machines().has_pool(self.id);
        if rents { elements_per_node(self.pool.capacity(), &run.need).min(spare) } else { 0 }
    }

    /// Keeps enough of these hosts for `members` from being released.
    fn keep_hosts(&mut self, hosts: &[(NodeId, u32)], mut members: u32) {
        for (node, count) in hosts {
            if members > 0 {
                self.unplaced.kept.insert(*node);
            }
            members = members.saturating_sub(*count);
        }
    }
}
