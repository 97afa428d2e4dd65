//! Gives [elastic runs](crate::state::elastic) what the queue has left.
//!
//! The walk over the queue starts an elastic run with its minimum. Further members are added to that start only after the walk,
//! so they delay no reservation and take nothing that a waiting run could use.

use super::PoolPlacement;
use crate::command::count_by_node;
use crate::command::{Place, PlanCommand};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::plan::assertions::must_exist;
use crate::plan::bookings::PlannedBooking;
use crate::plan::growth::{GrowthChance, GrowthObstacle, find_growth_chance, find_rental_lead};
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::gang;
use crate::plan::placement::timeline::is_ending;
use crate::plan::scaling::node_count::elements_per_node;
use crate::plan::scenario::PoolScenario;
use crate::plan::stopping::victims::StopUnit;
use crate::policy::Topology;
use crate::state::elements::{ElementState, Tries};
use crate::state::runs::Run;
use crate::time::Millis;
use std::collections::BTreeSet;

/// Where the runs that a pass has started may get further members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BorrowScope {
    /// Only within the bookings that they hold, because the pass has not walked the pool's queue.
    OwnBookings,
    WholePool,
}

/// An elastic run in its places, with the pool before and after it has taken them.
struct ElasticStart<'a> {
    id: RunId,
    run: &'a Run,
    places: &'a [Place],
    before: PoolScenario<'a>,
    after: PoolScenario<'a>,
}

/// The places that an elastic run can borrow.
struct FurtherPlaces {
    /// The eligibility under which the further members fit.
    who: Eligibility,
    places: Vec<Place>,
}

impl PoolPlacement<'_, '_> {
    /// Returns whether an elastic run postpones its start, because it would only have to restart when the nodes that were
    /// rented for it are ready.
    pub(super) fn is_gathering(&self, id: RunId, plan: &mut Plan) -> bool {
        let state = self.input.state;
        let Some(nodes) = self.nodes.pool(self.id) else { return false };
        if nodes.coming().len() == 0 || state.machines().has_pool(self.id) {
            return false;
        }
        let Some(run) = must_exist(state.run(id)) else { return false };
        let Some(elastic) = run.elastic() else { return false };

        // Other waiting runs go before its further members, so what is free may only seem enough.
        let demand = run.demand();
        let scenario = self.to_claim_scenario();
        let count_places =
            |(node, _)| scenario.count_places(Eligibility::new(id, &demand), &demand, node, &[]);
        let free = self.list_free_hosts(run).into_iter().map(count_places).fold(0, u32::saturating_add);
        let is_short = free < elastic.settings.max;
        let first = if is_short { self.find_gathering_end(run) } else { None };
        let batch = if is_short || self.queue.runs() > 1 { self.find_batch_end(run) } else { None };
        let Some(until) = first.max(batch).filter(|until| self.input.now < *until) else { return false };
        plan.look_again_at(until);
        true
    }

    /// Returns until when an elastic run waits for the rest of the nodes that were requested together during its wait, if some
    /// of them are ready for it and others are not.
    fn find_batch_end(&self, run: &Run) -> Option<Millis> {
        let coming = BTreeSet::from_iter(self.nodes.pool(self.id)?.coming().map(|(requested, _)| requested));
        let hosts = self.list_free_hosts(run).into_iter().filter_map(|(node, _)| self.input.state.node(node));
        let requested =
            hosts.map(|node| node.requested).filter(|at| *at >= run.waits_since && coming.contains(at));
        Some(requested.min()?.after(find_rental_lead(self.pool)))
    }

    /// Returns until when an elastic run waits for the nodes that are coming, or `None` if it has started before.
    fn find_gathering_end(&self, run: &Run) -> Option<Millis> {
        let is_first_start = run.elements.state(0) == Some(ElementState::Waiting(Tries::default()));
        is_first_start.then(|| run.queued.after(find_rental_lead(self.pool)))
    }

    /// Adds borrowed members to the starts of elastic runs among the plan's commands from position `first` on.
    pub(super) fn widen_starts(&mut self, first: usize, scope: BorrowScope, plan: &mut Plan) {
        let state = self.input.state;

        // The queue walk starts an elastic run with a minimum of one as a single run, so convert that start to a gang start.
        for command in &mut plan.commands[first..] {
            if let PlanCommand::Start { slot, node, devices } = *command
                && state.run(slot.run).is_some_and(|run| run.elastic().is_some())
            {
                *command = PlanCommand::StartGang { run: slot.run, places: vec![Place { node, devices }] };
            }
        }

        // If the queue walk ran out of steps, it is unknown how much capacity the queued runs leave over.
        if plan.unfinished.contains(&self.id) {
            return;
        }
        let mut starts = Vec::new();
        for command in &mut plan.commands[first..] {
            if let PlanCommand::StartGang { run, places } = command
                && state.run(*run).and_then(Run::elastic).is_some_and(|run| run.may_borrow(self.input.now))
            {
                starts.push((*run, places));
            }
        }

        // Runs that start together first get equal parts of the spare capacity, and then whatever another could not use.
        let count = starts.len();
        for (at, (run, places)) in starts.iter_mut().enumerate() {
            self.widen_start(*run, places, (count - at) as u32, scope);
        }
        if count > 1 {
            for (run, places) in &mut starts {
                self.widen_start(*run, places, 1, scope);
            }
        }

        // `apply` checks quota in order. Members within a booking need none but are charged, so they must come last.
        starts.retain(|(run, places)| self.are_booked_for(*run, places));
        let booked = Vec::from_iter(starts.into_iter().map(|(run, _)| run));
        let is_last = |command: &mut PlanCommand| matches!(command, PlanCommand::StartGang { run, .. } if booked.contains(run));
        let last = Vec::from_iter(plan.commands.extract_if(first.., is_last));
        plan.commands.extend(last);
    }

    /// Returns whether all `places` lie within the bookings of `run`.
    fn are_booked_for(&self, run: RunId, places: &[Place]) -> bool {
        places
            .iter()
            .all(|place| self.input.state.is_within_booking(run, place.node, place.devices, self.input.wall))
    }

    /// Adds members to the `places` of a start. The run takes at most one of `parts` equal parts of what is free.
    fn widen_start(&mut self, id: RunId, places: &mut Vec<Place>, parts: u32, scope: BorrowScope) {
        let state = self.input.state;
        let Some(run) = must_exist(state.run(id)) else { return };

        // The pass has already charged the start. Only the quota of the scenario before it matters.
        let mut before = self.to_scenario();
        let holdings = state.list_holdings_at(id, self.pool, run.need, places);
        before.quota.refund(&state.find_subject(id, self.pool), &holdings, self.input.moment());
        let start = ElasticStart { id, run, places, before, after: self.to_scenario() };
        let Some(further) = self.find_most_places(&start, parts, scope) else { return };

        let demand = run.demand();
        self.assert_start_fits(further.who, &demand, &further.places);
        if self.take_places(&further.who, &demand, &further.places) {
            self.limit.take(id, further.places.len() as u32);
            places.extend(further.places);
        }
    }

    /// Returns the most places that `start` can borrow, as an ordinary run or within its bookings.
    fn find_most_places(
        &self,
        start: &ElasticStart<'_>,
        parts: u32,
        scope: BorrowScope,
    ) -> Option<FurtherPlaces> {
        let state = self.input.state;
        let who = Eligibility::new(start.id, &start.run.demand());
        let is_booked = self.are_booked_for(start.id, start.places);

        // A run that is within its booking only thanks to a holder's rights has to stay there.
        let is_excluded_by = |booking: &PlannedBooking| {
            let overlaps = |place: &Place| {
                booking.parts.get(&place.node).is_some_and(|part| part.overlaps(place.devices))
            };
            booking.excludes(state, &who, self.input.now) && start.places.iter().any(overlaps)
        };
        let must_stay = is_booked && self.timeline.bookings.iter().any(is_excluded_by);

        let mut choices = Vec::new();
        if scope == BorrowScope::WholePool && !must_stay {
            choices.extend(self.find_further_places(start, who, parts));
        }
        if is_booked {
            choices.extend(self.find_further_places(start, who.keep_to_bookings(state), parts));
        }
        choices.into_iter().max_by_key(|further| further.places.len())
    }

    /// Finds as many places as `start` can borrow under the eligibility `who`, within one of `parts` equal parts of what is
    /// free. Quota must allow all members together.
    fn find_further_places(
        &self,
        start: &ElasticStart<'_>,
        who: Eligibility,
        parts: u32,
    ) -> Option<FurtherPlaces> {
        let state = self.input.state;
        let demand = start.run.demand();
        let elastic = must_exist(start.run.elastic())?;
        let first = *must_exist(start.places.first())?;
        let further = who.keep_to_model_of(state, first).for_further_members();

        // Nodes in the domain of the first member are preferred, or even required.
        let find_domain = |node: NodeId| state.node(node).map(|node| &node.domain);
        let mut nodes = self.list_borrowable_nodes(start, who);
        let near = Vec::from_iter(
            nodes.iter().copied().filter(|node| find_domain(*node) == find_domain(first.node)),
        );
        if demand.topology == Topology::Required {
            nodes.clone_from(&near);
        }

        // The run's part of the free places, its workspace's limit and its range of sizes bound the further members.
        let counts = nodes.iter().map(|node| start.after.count_places(further, &demand, *node, &[]));
        let free = counts.fold(0, u32::saturating_add);
        let size = start.places.len() as u32;
        let allowed = (free / parts).min(self.limit.of(state, start.id));
        let max = elastic.round_down(size.saturating_add(allowed))? - size;
        if max == 0 {
            return None;
        }

        let before = start.before.clone().ignore_promises();
        let fit = |members| {
            let demand = Demand { members, ..demand };
            let places = start
                .after
                .fit(further, &demand, &near)
                .or_else(|_| start.after.fit(further, &demand, &nodes))
                .ok()?;
            let has_quota = before.has_quota_at(&who, &demand, &[start.places, &places].concat());
            has_quota.then_some(FurtherPlaces { who: further.with_members(members), places })
        };

        // Usually only capacity limits the run. Otherwise, bisect for what quota allows.
        if let Some(all) = fit(max) {
            return Some(all);
        }
        let step = elastic.settings.step.max(1);
        let counts = Vec::from_iter((step..max).step_by(step as usize));
        let fitting = &counts[..counts.partition_point(|members| fit(*members).is_some())];
        fit(*fitting.last()?)
    }

    /// Lists the nodes with free capacity that suit a further member of `start`.
    fn list_borrowable_nodes(&self, start: &ElasticStart<'_>, who: Eligibility) -> Vec<NodeId> {
        let state = self.input.state;
        // If the first member has a whole machine without GPUs, there is no GPU model to match.
        let shuns_gpus = who.is_uniform(state) && start.places[0].devices.is_empty();

        let mut nodes = Vec::new();
        for (node, _) in self.list_free_hosts(start.run) {
            let has_failed = start.run.failed_on().is_some_and(|failed_on| failed_on.contains(&node));
            let is_shunned = shuns_gpus && state.node(node).is_some_and(|node| !node.gpus.free().is_empty());
            let has_its_member =
                state.holds_one_member(node, start.id) && start.places.iter().any(|place| place.node == node);
            if !has_failed && !is_shunned && !has_its_member {
                nodes.push(node);
            }
        }
        nodes
    }

    /// Records for the later stages of the pass which elastic run can grow now, which idle nodes are kept for those that can
    /// grow soon, and how many nodes should be rented for them.
    pub(super) fn plan_growth(&mut self, running: &[RunId], plan: &mut Plan) {
        let state = self.input.state;

        // The nodes that are coming or could be requested go to the first waiting run, and then to the running ones in turn.
        let mut supply = self.count_coming_nodes().saturating_add(self.growth);
        if let Some(id) = self.first_blocked_elastic {
            supply -= self.plan_first_size(id, supply);
        }
        let mut is_restarting = false;
        for &id in running {
            let Some(run) = must_exist(state.run(id)) else { continue };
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
                    supply -= self.plan_next_size(id, run, &chance, supply, plan);
                }
                Err(GrowthObstacle::TooManyResizes { until }) => plan.look_again_at(until),
                Err(GrowthObstacle::NotRunning) if self.is_restarting(run) => {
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
        if is_restarting {
            self.unplaced.growing.clear();
        }
    }

    /// Returns whether a gang is stopping, for whatever reason, and will soon be queued again.
    fn is_restarting(&self, run: &Run) -> bool {
        let mut members = run.elements.placed().filter_map(|(_, fence)| self.input.state.attempt(fence));
        !run.cancel_requested && members.any(|attempt| is_ending(attempt, self.input.now))
    }

    /// Requests the nodes that a waiting run can use above its minimum, together with those for the minimum. Returns how
    /// many of the `supply` of new nodes it takes.
    fn plan_first_size(&mut self, id: RunId, supply: u32) -> u32 {
        let state = self.input.state;
        let now = self.input.now;
        let Some(run) = must_exist(state.run(id)) else { return 0 };
        let Some(elastic) = must_exist(run.elastic()) else { return 0 };
        if run.gang_at() > now || !elastic.may_borrow(now) {
            return 0;
        }

        let demand = run.demand();
        let who = Eligibility::new(id, &demand);
        let hosts = self.timeline.narrow_hosts(self.view(), &who, &demand, &self.list_free_hosts(run));

        // Aim at the largest size that free capacity, new nodes, quota and the workspace's limit allow.
        let free = gang::members_that_fit(&hosts);
        let per_node = self.count_fits_on_new_node(run);
        let in_reach = free.saturating_add(supply.saturating_mul(per_node));
        let Some(target) = elastic.round_down(in_reach.min(self.count_allowed_members(id, run))) else {
            return 0;
        };

        // Scaling already requests the nodes for the minimum. For a single run that is one, even if a free place is unused.
        let count_nodes = |size: u32| size.saturating_sub(free).div_ceil(per_node.max(1));
        let for_min = if elastic.min == 1 { 1 } else { count_nodes(elastic.min) };
        let missing = count_nodes(target);

        // A run that starts before later nodes are ready decides then whether they are worth a restart.
        let ready = now.after(self.pool.usual_boot_time());
        if self.count_coming_nodes() == 0 || self.find_gathering_end(run).is_some_and(|end| ready <= end) {
            self.unplaced.elastic_nodes += u64::from(missing.saturating_sub(for_min));
        }

        if missing > 0 {
            self.keep_hosts(&hosts, target);
        }
        missing
    }

    /// Works out the size that a running run can reach with the free capacity and a `supply` of new nodes, and prepares for
    /// it. Returns how many of those nodes it takes.
    fn plan_next_size(
        &mut self,
        id: RunId,
        run: &Run,
        chance: &GrowthChance,
        supply: u32,
        plan: &mut Plan,
    ) -> u32 {
        let now = self.input.now;
        let size = run.elements.count();
        let Some(elastic) = must_exist(run.elastic()) else { return 0 };
        // The pass that restarts the run keeps this quota at the run's turn, and would deny it the members that it stopped for.
        self.keep_quota_ahead_of(id);
        let Some(further) = self.find_places_after_restart(id, run) else { return 0 };
        let free = further.len() as u32;

        // A new node could land in any domain and belongs to no booking, so it does not help a run that is tied to either.
        let may_rent = run.demand().topology != Topology::Required
            && !self.timeline.is_holder(self.input.state, id, now);
        let per_node = if may_rent { self.count_fits_on_new_node(run) } else { 0 };

        // Free places that are too few for a step of the run's range still count together with new nodes.
        let hosts = if per_node > 0 && elastic.settings.step > 1 {
            let who = Eligibility::new(id, &run.demand());
            self.timeline.narrow_hosts(self.view(), &who, &run.demand(), &self.list_free_hosts(run))
        } else {
            count_by_node(&further)
        };
        let idle = gang::members_that_fit(&hosts);

        // Aim at the largest size in reach, if that is worth a restart.
        let with_new_nodes = idle.saturating_add(supply.saturating_mul(per_node));
        let in_reach = with_new_nodes.min(self.count_allowed_members(id, run)).max(free);
        let Some(target) = elastic.round_down(size.saturating_add(in_reach)) else { return 0 };
        if target < chance.min_size {
            return 0;
        }
        for change in [chance.keep_from, chance.rent_from, chance.expires] {
            if change > now {
                plan.look_again_at(change);
            }
        }

        // Grow now if the free places alone are worth it, unless the run should wait for booting nodes. One run grows at a time.
        let missing = (target - size).saturating_sub(idle).div_ceil(per_node.max(1));
        let waits_for_boots = chance.waits_for_boots && missing > 0 && self.count_coming_nodes() > 0;
        let is_worth_restart =
            elastic.round_down(size + free).is_some_and(|reached| reached >= chance.min_size);
        if chance.is_fresh && is_worth_restart && !waits_for_boots {
            self.unplaced.growing.push(id);
            if self.unplaced.growing.len() == 1 {
                self.want_for_growth(id, &hosts, target - size);
                return 0;
            }
        }

        // Otherwise keep the idle nodes, and rent the missing ones, once the next checkpoint is near.
        if now >= chance.keep_from {
            self.want_for_growth(id, &hosts, target - size);
        }
        if now < chance.rent_from || target < chance.min_rented_size {
            return 0;
        }
        self.unplaced.elastic_nodes += u64::from(missing);
        missing
    }

    /// Returns the further places that a running run could borrow if it restarted now. Returns `None` if it might not get
    /// its present places back, in which case it does not grow.
    fn find_places_after_restart(&self, id: RunId, run: &Run) -> Option<Vec<Place>> {
        let unit = must_exist(StopUnit::find_gang(self.input.state, id))?;
        let places = unit.list_places(unit.members.len());

        let mut before = self.to_scenario();
        before.stop_members(&unit.members);
        before.delay = run.grace;
        if !before.fits_at(id, &run.demand(), &places) {
            return None;
        }

        let mut after = before.clone();
        after.start(id, run.need, &places);
        let start = ElasticStart { id, run, places: &places, before, after };
        let further = self.find_most_places(&start, 1, BorrowScope::WholePool);
        Some(further.map(|further| further.places).unwrap_or_default())
    }

    /// Returns how many further members quota and the workspace's limit allow a run.
    fn count_allowed_members(&self, id: RunId, run: &Run) -> u32 {
        let by_quota = self.constraints().map_or(u32::MAX, |pool| pool.count_allowed_members(id, run.need));
        by_quota.min(self.limit.of(self.input.state, id))
    }

    pub(super) fn count_coming_nodes(&self) -> u32 {
        self.nodes.pool(self.id).map_or(0, |nodes| nodes.coming().len() as u32)
    }

    pub(super) fn list_free_hosts(&self, run: &Run) -> Vec<(NodeId, u32)> {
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
    fn keep_hosts(&mut self, hosts: &[(NodeId, u32)], members: u32) {
        self.unplaced.kept.extend(select_hosts(hosts, members));
    }

    fn want_for_growth(&mut self, id: RunId, hosts: &[(NodeId, u32)], members: u32) {
        self.unplaced.wanted_for_growth.extend(select_hosts(hosts, members).map(|node| (id, node)));
    }
}

/// Lists the first of `hosts` that suffice for `members`.
fn select_hosts(hosts: &[(NodeId, u32)], mut members: u32) -> impl Iterator<Item = NodeId> {
    hosts.iter().map_while(move |(node, count)| {
        let is_needed = members > 0;
        members = members.saturating_sub(*count);
        is_needed.then_some(*node)
    })
}
