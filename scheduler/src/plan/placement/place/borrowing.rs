//! Gives [elastic runs](crate::state::elastic) what the queue has left.
//!
//! The walk over the queue starts an elastic run with its minimum. Further members are added to that start only after the walk,
//! so they delay no reservation and take nothing that a waiting run could use.

use super::PoolPlacement;
use crate::command::{Place, PlanCommand};
use crate::demand::Demand;
use crate::ids::{NodeId, RunId};
use crate::mutants::{self, Mutant};
use crate::plan::growth::{GrowthChance, GrowthObstacle, find_growth_chance, find_rental_lead};
use crate::plan::pass::Plan;
use crate::plan::placement::eligibility::Eligibility;
use crate::plan::placement::gang;
use crate::plan::placement::timeline::PoolTimeline;
use crate::plan::scaling::node_count::elements_per_node;
use crate::policy::Topology;
use crate::state::elements::{ElementState, Tries};
use crate::state::runs::{Attempt, Run};

/// The places that one run could borrow now.
struct Vacancies {
    who: Eligibility,
    /// The nodes with free capacity, each with the number of members that fit.
    hosts: Vec<(NodeId, u32)>,
    /// How many more members the run's range, its quota and its workspace allow.
    allowed: u32,
}

impl Vacancies {
    fn count_free(&self) -> u32 {
        gang::members_that_fit(&self.hosts).min(self.allowed)
    }
}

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
    pub(super) fn widen_starts(&mut self, first: usize, plan: &mut Plan) {
        let state = self.input.state;
        // If the queue walk ran out of steps, it is unknown how much capacity the queued runs leave over.
        let (mut starts, has_seen_queue) = (Vec::new(), !plan.unfinished.contains(&self.id));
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
        if !starts.is_empty() && mutants::is(Mutant::BorrowReserved) {
            self.timeline = PoolTimeline::new(std::mem::take(&mut self.timeline.bookings));
            self.openings.clear();
        }
        // Runs that start together first get equal parts of the spare capacity. The second round gives whatever a run
        // could not use to the other runs.
        let count = starts.len();
        for is_shared in [true, false].into_iter().take(count) {
            for (at, (run, places)) in starts.iter_mut().enumerate() {
                self.widen_start(*run, places, if is_shared { (count - at) as u32 } else { 1 });
            }
        }
    }

    /// Adds members to the `places` of a start. The run takes at most one of `parts` equal parts of what is free.
    fn widen_start(&mut self, id: RunId, places: &mut Vec<Place>, parts: u32) -> Option<()> {
        let (state, size) = (self.input.state, places.len() as u32);
        let run = state.run(id)?;
        let demand = run.demand();
        let vacancies =
            self.find_vacancies(self.find_eligibility(id, &demand), run, size, *places.first()?)?;
        let Vacancies { who, hosts, allowed } = vacancies;
        let part = (gang::members_that_fit(&hosts) / parts).min(allowed);
        let members @ 1.. = run.elastic()?.round_down(size + part)? - size else { return None };
        let demand = Demand { members, ..demand };
        let domain = |node: NodeId| state.node(node).map(|node| &node.domain);
        let near =
            hosts.iter().copied().filter(|(node, _)| domain(*node) == domain(places[0].node)).collect();
        let choose = |hosts| gang::choose_among(state, self.nodes.pool(self.id)?, &demand, hosts);
        let chosen = choose(near).or_else(|| choose(hosts))?;
        let counts = gang::count_members(&chosen);
        places.extend(self.take_places(chosen, &demand, &who)?);
        self.limit.take(id, members);
        if let Some(constraints) = &mut self.unplaced.constraints {
            constraints.charge_members(id, run.need, &counts);
        }
        Some(())
    }

    /// Finds the places that a run of `size` members could borrow. `first` is the place of its rank 0.
    fn find_vacancies(&mut self, who: Eligibility, run: &Run, size: u32, first: Place) -> Option<Vacancies> {
        let (state, id, demand) = (self.input.state, who.run, run.demand());
        let key = self.load_openings(&who, &demand);
        let hosts = self.openings[&key].limit_hosts(&run.need, self.nodes.pool(self.id)?.hosts(&run.need));
        let who = who.keep_to_model_of(state, first);
        let mut hosts = self.timeline.narrow_hosts(self.view(), &who, &demand, &hosts);
        if who.is_uniform(state) && first.devices.is_empty() {
            // The first member has a whole machine without GPUs, so there is no GPU model to match. Use only machines
            // without GPUs.
            hosts.retain(|(node, _)| state.node(*node).is_some_and(|node| node.gpus.free().is_empty()));
        }
        let domain = |node: NodeId| state.node(node).map(|node| &node.domain);
        hosts.retain(|(node, _)| {
            (demand.topology != Topology::Required || domain(*node) == domain(first.node))
                && run.failed_on().is_none_or(|failed_on| !failed_on.contains(node))
        });
        // Quota does not apply to a holder's run within its booking.
        let constraints = self.constraints().filter(|_| who.within.is_none());
        if let Some(constraints) = constraints {
            hosts = constraints.trim_hosts(id, run.need, hosts);
        }
        let by_quota =
            constraints.map_or(u32::MAX, |constraints| constraints.count_allowed_members(id, run.need));
        let by_range = run.elastic()?.settings.max.saturating_sub(size);
        Some(Vacancies { who, hosts, allowed: by_range.min(by_quota).min(self.limit.of(state, id)) })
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
        let (state, now) = (self.input.state, self.input.now);
        let run = state.run(id).filter(|run| run.gang_at() <= now)?;
        let elastic = run.elastic().filter(|elastic| elastic.may_borrow(now))?;
        let (hosts, per_node) = (self.list_free_hosts(run), self.count_fits_on_new_node(run));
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
        let (state, now) = (self.input.state, self.input.now);
        let (elastic, members) = (run.elastic()?, state.list_steady_members(run)?);
        let who = self.find_restart_eligibility(id, run, &members)?;
        let (size, first) =
            (members.len() as u32, Place { node: members[0].node, devices: members[0].devices });
        let vacancies = self.find_vacancies(who, run, size, first)?;
        // A new node could land in any domain and belongs to no booking, so it does not help a run that is tied to
        // either.
        let may_rent = run.demand().topology != Topology::Required && who.within.is_none();
        let per_node = if may_rent { self.count_fits_on_new_node(run) } else { 0 };
        let free = vacancies.count_free();
        let in_reach = free.saturating_add(supply.saturating_mul(per_node)).min(vacancies.allowed);
        let target = elastic.round_down(size + in_reach).filter(|target| *target >= chance.min_size)?;
        if who.within.is_none() && !self.may_restart(id) {
            return None;
        }
        let next_change =
            [chance.keep_from, chance.rent_from, chance.expires].into_iter().filter(|at| *at > now).min();
        next_change.into_iter().for_each(|at| plan.look_again_at(at));
        let missing = (target - size).saturating_sub(free).div_ceil(per_node.max(1));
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
            self.keep_hosts(&vacancies.hosts, target - size);
        }
        Some(())
    }

    /// Returns the eligibility with which a run would start again, or `None` if it might not get all its present places back.
    fn find_restart_eligibility(&self, id: RunId, run: &Run, members: &[&Attempt]) -> Option<Eligibility> {
        let (state, now, demand) = (self.input.state, self.input.now, run.demand());
        let (mut who, bookings) = (Eligibility::new(id, &demand), &self.timeline.bookings);
        // A holder's run restarts within its booking if possible, so it can grow only there.
        who.within = bookings.iter().position(|booking| {
            booking.is_active(now) && state.is_booking_holder(id, &booking.stored.booking)
        });
        if who.within.is_some() {
            who.lead = who.lead.min(run.crossing_lead());
        }
        let is_secure = |member: &&Attempt| {
            let (node, devices) = (member.node, member.devices);
            state.node(node).is_some_and(|node| node.is_ready())
                && !self.unplaced.excluded.contains(&node)
                && state.fulfils(node, id)
                && devices.intersection(state.find_blocked_gpus(node)).is_empty()
                && !self.timeline.is_restricted(node, now, demand.time)
                && !bookings
                    .iter()
                    .any(|other| other.parts.contains_key(&node) && other.excludes(state, &who, now))
                && (who.within.is_none() || state.is_within_booking(id, node, devices, self.input.wall))
        };
        members.iter().all(is_secure).then_some(who)
    }

    /// Returns whether quota would let a running run start again. A limit may have been lowered since it started.
    fn may_restart(&self, id: RunId) -> bool {
        let state = self.input.state;
        state
            .allows_start_after(id, None, &|fence| state.attempt(fence).is_some_and(|own| own.slot.run == id))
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
