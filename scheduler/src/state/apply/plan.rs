//! Applies the planner's decisions. Each is checked again, because other entries may have been applied since.

use super::stops::StopRequest;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::{Place, PlanCommand, ReleaseReason};
use crate::event::{NodeChange, What, requeue_reason};
use crate::gpus::Gpus;
use crate::ids::{Fence, NodeId, PoolId, RunId, Slot};
use crate::isolation::Isolation;
use crate::limits::agreed;
use crate::message::{Assignment, Rendezvous, StopCause, ToWorker};
use crate::mutants::{self, Mutant};
use crate::resources::Resources;
use crate::state::claims::QuotaClaim;
use crate::state::elements::ElementState;
use crate::state::migration;
use crate::state::nodes::{Node, NodePhase};
use crate::state::run_quota::RunQuotas;
use crate::state::runs::{Attempt, Run};
use crate::time::Millis;

impl State {
    /// Applies one of the planner's commands. Returns `true` if the command still fitted, and `false` if it was
    /// refused.
    pub(super) fn apply_plan(&mut self, command: &PlanCommand, context: &mut ApplyContext<'_>) -> bool {
        match command {
            PlanCommand::Start { slot, node, devices } => {
                self.start(*slot, Place { node: *node, devices: *devices }, context).is_some()
            }
            PlanCommand::StartGang { run, places } => self.start_gang(*run, places, context).is_some(),
            PlanCommand::RequestNode { pool } => self.request_nodes(*pool, 1, context).is_some(),
            PlanCommand::RequestNodes { pool, count } => self.request_nodes(*pool, *count, context).is_some(),
            PlanCommand::Preempt { run, victims } => self.preempt(*run, victims, context).is_some(),
            PlanCommand::Claim { run, nodes } => self.add_claim(*run, nodes, context).is_some(),
            PlanCommand::ClaimStart { run, pool, places } => {
                self.claim_start(*run, *pool, places, context).is_some()
            }
            &PlanCommand::ClaimQuota { run, pool, elements, is_for_stops } => {
                self.claim_quota(run, QuotaClaim { pool, since: self.now, elements, is_for_stops })
            }
            PlanCommand::ReleaseQuota { run } => {
                self.release_quota(*run, context);
                true
            }
            PlanCommand::ReleaseClaim { run } => {
                self.release_claim(*run, context);
                true
            }
            PlanCommand::ReclaimNode { node, pool } => self.reclaim_node(*node, *pool, context).is_some(),
            PlanCommand::GiveWay { node, pool } => {
                self.start_fair_share_drain(*node, *pool, context).is_some()
            }
            // One command ends either a fair-share drain or an expired quarantine.
            PlanCommand::Stay { node } => self
                .end_fair_share_drain(*node, context)
                .or_else(|| self.end_expired_quarantine(*node, context))
                .is_some(),
            PlanCommand::Postpone { run } => self.postpone(*run, context).is_some(),
            PlanCommand::Move { run, pool } => self.move_run(*run, *pool, context).is_some(),
            PlanCommand::OpenOffer { workspace, offer, team } => {
                self.open_offer(*workspace, *offer, team.as_deref(), context).is_some()
            }
            PlanCommand::Relocate(relocation) => self.relocate(relocation, context).is_some(),
            PlanCommand::SwitchPartition { run, partition } => {
                self.switch_partition(*run, partition, context).is_some()
            }
            PlanCommand::ReleaseNode { node, reason } => self.release_node(*node, *reason, context),
            PlanCommand::ForgetController { id } => self.forget_controller(*id, context),
            PlanCommand::Promote { runs } => self.promote(runs, context),
            PlanCommand::RaiseVersion { to } => self.apply_version(*to, context),
            PlanCommand::Forget { runs } => self.forget(runs, context),
            PlanCommand::Vacate { node } => self.vacate(*node, context).is_some(),
            PlanCommand::Displace { by, victims, cause } => {
                self.displace(*by, victims, *cause, context).is_some()
            }
            PlanCommand::AssignBooking { pool, name, revision, gpus } => {
                self.assign_booking(*pool, name, *revision, gpus, context).is_some()
            }
            PlanCommand::Resize { run, by } => self.resize(*run, *by, context).is_some(),
            PlanCommand::Rearrange(decision) => self.rearrange(decision, context).is_some(),
            PlanCommand::Pin { pool, run } => self.apply_pin(*pool, *run, context),
            PlanCommand::RecordOverrun { fence } => {
                self.attempt(*fence).cloned().is_some_and(|attempt| self.record_overrun(&attempt, context))
            }
            PlanCommand::Begin { runs } => self.begin_runs(runs, context),
            PlanCommand::StopStalled { fence } => self.stop_stalled(*fence, context).is_some(),
        }
    }

    /// Raises the machine version, and updates the nodes, pools and runs that its rules affect.
    fn apply_version(&mut self, to: u32, context: &mut ApplyContext<'_>) -> bool {
        self.touch_gpu_nodes(context);
        let had_offers = self.has_reached(migration::OFFERS);
        let is_raised = self.raise_version(to);
        if !had_offers && self.has_reached(migration::OFFERS) {
            self.turn_fallbacks_into_offers(context);
        }
        is_raised
    }

    fn start(&mut self, slot: Slot, place: Place, context: &mut ApplyContext<'_>) -> Option<()> {
        let run = self.runs.get(slot.run).filter(|run| run.gang().is_none())?;
        let Some(ElementState::Waiting(_)) = run.elements.state(slot.element) else {
            return None;
        };
        if run.startable() == 0 {
            return None;
        }

        let is_within_limits = || {
            self.workspaces.get(&run.workspace).is_some_and(|workspace| workspace.room() > 0)
                && self.has_quota_in(&self.run_quota, slot.run, &[place])
        };
        if !self.is_prepaid(slot.run, &[place]) && !is_within_limits() {
            return None;
        }
        self.capacity_after(slot.run, &place, None)?;

        let fence = self.place(slot, place, context)?;
        self.send_start(fence, context);
        Some(())
    }

    /// Returns whether the ledger `quota` allows the run `id` to start in `places`. A start within the run's own booking
    /// needs no quota, unless the booking is personal.
    pub(crate) fn has_quota_in(&self, quota: &RunQuotas, id: RunId, places: &[Place]) -> bool {
        let skips_check = mutants::is(Mutant::SkipRunQuotaCheck) || mutants::is(Mutant::IgnoreRunQuota);
        let is_booked = |place: &Place| {
            self.is_within_booking(id, place.node, place.devices, self.wall)
                && !self.has_personal_booking(id, self.wall)
        };
        if quota.is_empty() || skips_check || places.iter().all(is_booked) {
            return true;
        }

        let host = places.first().and_then(|place| self.pool(self.node(place.node)?.pool));
        self.run(id).zip(host).is_none_or(|(run, pool)| {
            let holdings = self.list_holdings_at(id, pool, run.need, places);
            quota.list_obstacles(&self.find_subject(id, pool), &holdings, self.moment()).is_empty()
        })
    }

    /// Returns the free capacity of a node after one more element of the run `id` is placed at `place`, or `None` if
    /// the element does not fit. `before` overrides the node's free capacity, to account for other members of a gang.
    /// The result has the node's free resources, and the free share of each of its GPUs.
    pub(super) fn capacity_after(
        &self,
        id: RunId,
        place: &Place,
        before: Option<(Resources, Gpus)>,
    ) -> Option<(Resources, Gpus)> {
        let run = self.runs.get(id)?;
        let node = self.nodes.get(&place.node)?;

        // The run must be allowed on the node. A serverless run that is no gang may use the pools of all its offers, the VM
        // sizes among which it chooses.
        if node.pool != run.pool && (run.gang().is_some() || !self.is_offered_to(id, self.pool(node.pool)?)) {
            return None;
        }
        // `require` is 0 unless the run needs certain labels or capacity.
        if run.terms.as_ref().is_some_and(|extras| extras.require != 0) && !self.fulfils(place.node, id) {
            return None;
        }
        // A node that cannot isolate users from each other does not admit every owner.
        if !self.admits_user(place.node, id) {
            return None;
        }

        // The node and the chosen GPUs must be in service. A mutant is a deliberate bug that only tests switch on.
        if !node.is_ready() && !mutants::is(Mutant::StartAnywhere) {
            return None;
        }
        if self.is_in_maintenance(place.node, self.wall) && !mutants::is(Mutant::IgnoreMaintenance) {
            return None;
        }
        // GPUs can be told apart only on a node that has records of them.
        if self.gpus.contains(&place.node) && !place.devices.is_subset(self.find_usable_gpus(place.node, id))
        {
            return None;
        }

        // The resources must be free, and so must all of an exclusive GPU, which holds only one run at a time.
        let (free, gpus) = before.unwrap_or((node.free, node.gpus));
        let exclusive = place.devices.intersection(self.find_exclusive_gpus(place.node));
        if exclusive.iter().any(|device| gpus.free().get(device) != Some(&Gpus::WHOLE)) {
            return None;
        }

        let need = run.need.on(node.capacity(self.pools.get(&node.pool)?));
        Some((free.minus(&need)?, gpus.minus(need.gpus()?, place.devices)?))
    }

    /// Starts an attempt of the element `slot` at `place`, and returns its fencing number. Returns `None` if the
    /// element no longer fits.
    pub(super) fn place(
        &mut self,
        slot: Slot,
        place: Place,
        context: &mut ApplyContext<'_>,
    ) -> Option<Fence> {
        let (free, gpus) = self.capacity_after(slot.run, &place, None)?;
        let run = self.runs.get(slot.run)?;
        let node = self.nodes.get(&place.node)?;
        let resources = run.need.on(node.capacity(self.pools.get(&node.pool)?));
        let fence = self.add_attempt(slot, place, resources, context)?;

        let node = self.nodes.get_mut(&place.node)?;
        node.free = free;
        if !mutants::is(Mutant::ShareDevices) {
            node.gpus = gpus;
        }
        node.since = self.now;
        Some(fence)
    }

    /// Adds an attempt of the element `slot`, and returns its fencing number. The caller must subtract the attempt's
    /// resources from the node.
    pub(super) fn add_attempt(
        &mut self,
        slot: Slot,
        place: Place,
        resources: Resources,
        context: &mut ApplyContext<'_>,
    ) -> Option<Fence> {
        // A VM's cost is split among its attempts, so bill it before they change. The owner needs a Unix id to be confined
        // under.
        self.bill(place.node);
        self.give_unix_id_for(slot.run);
        let run = self.runs.get(slot.run)?;
        let pool = run.pool;
        // Backfill plans with `until`, which may be a prediction. The end that the job states is kept too if it differs.
        let until = self.now.after(run.planned_time());
        let stated_end = self.now.after(run.expected_time());
        let stated_until = if stated_end == until { None } else { Some(stated_end) };

        let fence = context.fence()?;
        debug_assert!(self.attempts.last().is_none_or(|(last, _)| last < fence), "fences must increase");
        debug_assert!(
            run.ended.is_none() && run.pending == 0,
            "{slot:?} has ended, or waits for another run"
        );

        let workspace = self.workspaces.get_mut(&run.workspace)?;
        workspace.running += 1;
        if workspace.room() == 0 {
            // The workspace has reached its limit, so its waiting runs no longer need their reservations.
            context.touch(IndexUpdate::Workspace(run.workspace));
        }

        // Remember that the node now has the run's data and environment, as a hint for later placements.
        for key in self.settings.of(slot.run).into_iter().flat_map(|settings| &settings.locality) {
            self.locality.add(*key, place.node);
        }

        let node = self.nodes.get_mut(&place.node)?;
        let host_pool = node.pool;
        node.attempts.insert(fence);
        // `clears` is the expected end of the node's last attempt.
        node.clears = node.clears.max(until);

        // The run's wait ends here. If it had yielded its place to another run, add the wait to the total that yields have cost
        // it.
        let run = self.runs.get_mut(slot.run)?;
        run.waits_since = self.now;
        if let Some(service) = run.terms.as_mut().map(|extras| &mut extras.service)
            && let Some(yielded_at) = service.yielded_at.take()
        {
            service.setback = service.setback.after(self.now.since(yielded_at));
        }

        let tries = run.elements.place(slot.element, fence)?;
        let Place { node, devices } = place;
        let attempt = Attempt {
            slot,
            node,
            resources,
            devices,
            tries,
            placed: self.now,
            until,
            saved: self.now,
            stopping: None,
            loan: None,
            stated_until,
            is_killed: false,
            captured: None,
            stored: None,
        };

        self.add_use(&attempt);
        self.attempts.insert(fence, attempt);
        // The run has started, so it no longer needs its claim, or its pinned place in the pool's order.
        self.redeem_claim(slot.run, node);
        self.unpin_run(pool, slot.run);

        // The index lists attempts by their expected end. A new attempt had none before.
        if until != Millis::NEVER {
            context.touch(IndexUpdate::End { pool: host_pool, fence, before: Millis::NEVER });
        }
        context.touch(IndexUpdate::Run(slot.run));
        context.touch(IndexUpdate::Node(node));
        context.event(What::Started { slot, fence, node, attempt: tries.next_attempt() });
        Some(fence)
    }

    /// Returns the `Assignment` that an agent needs to start the attempt `fence`, or `None` if the attempt has ended.
    pub fn assignment(&self, fence: Fence) -> Option<Assignment> {
        self.build_assignment(fence, &|run| self.rendezvous(run))
    }

    /// Builds what an agent needs to start the attempt `fence`, or returns `None` if that attempt is gone. `find_rendezvous`
    /// supplies the addresses of a gang's members, so that a caller can compute them once for all.
    pub(super) fn build_assignment(
        &self,
        fence: Fence,
        find_rendezvous: &dyn Fn(&Run) -> Option<Rendezvous>,
    ) -> Option<Assignment> {
        let attempt = self.attempts.get(&fence)?;
        let run = self.runs.get(attempt.slot.run)?;
        // On a joined machine, an attempt stops when the lease expires, unless its job may survive a loss of contact.
        let is_on_machine = self.machines.node(attempt.node).is_some();
        let survives = self.settings.of(attempt.slot.run).is_some_and(|settings| settings.survives_silence);

        Some(Assignment {
            fence,
            slot: attempt.slot,
            count: run.elements.count(),
            run: run.name.to_string(),
            workspace: self.workspace_name(run.workspace).to_owned(),
            attempt: attempt.tries.next_attempt(),
            resources: attempt.granted(),
            devices: attempt.granted_devices(),
            checkpoint: run.checkpoint(attempt.slot.element),
            resume: run.resume_order(attempt.slot.element),
            gang: find_rendezvous(run),
            body: run.digest,
            on_disconnect: run.on_disconnect,
            grace: run.grace,
            is_leased: is_on_machine && !survives,
            unix_user: self.users.unix_user(self.owner(attempt.slot.run)).map(Into::into),
            settings: self.build_attempt_settings(attempt.slot.run),
            gpu_policy: self.build_gpu_policy(self.find_host_pool(attempt, run), attempt.granted_devices()),
            // A node that cannot isolate users has only one user's runs at a time. Elsewhere, `tenant` is the identity under
            // which the attempt is confined.
            is_alone: self.isolation(attempt.node) == Isolation::OneUser,
            tenant: self.find_tenant(self.owner(attempt.slot.run)),
        })
    }

    /// Requests `count` nodes for a pool, either all of them or none. Returns `None` if the request is refused.
    fn request_nodes(&mut self, pool_id: PoolId, count: u32, context: &mut ApplyContext<'_>) -> Option<()> {
        let pool = self.pools.get(&pool_id)?;
        let max = pool.settings.max_instances;
        // The pool must be in use, and stay within its size and its spending limits. Its back-off after a failure must be over.
        let is_allowed = !pool.deleting
            && self.drained_pools.get(&pool_id).is_none()
            && pool.nodes.checked_add(count).is_some_and(|nodes| nodes <= max)
            && self.affordable(pool_id, self.wall) >= count.into()
            && self.now >= self.retry_at(pool);
        if !is_allowed {
            return None;
        }

        let account = pool.account();
        let capacity = *pool.capacity();
        let vcpu = u64::from(capacity.vcpu);
        let now = self.moment();
        // Quota must have room for all the nodes. Mutants are deliberate bugs that only tests switch on.
        let skips_check = mutants::is(Mutant::SkipQuotaCheck) || mutants::is(Mutant::IgnoreQuota);
        if !skips_check && self.quota.room(&account, vcpu, now) < count.into() {
            return None;
        }

        // Charge and record each node. `rent` notes the price of a rented VM, and `provision` has the provider create it.
        for _ in 0..count {
            self.quota.grant(&account, vcpu, now);
            self.pools.get_mut(&pool_id)?.nodes += 1;
            self.next_node += 1;
            let id = NodeId(self.next_node);
            self.nodes.insert(id, Node::requested(pool_id, capacity, self.now));
            self.rent(id, pool_id);
            context.touch(IndexUpdate::Node(id));
            context.changes.provision.push(id);
            self.record_node(id, NodeChange::Requested, context);
        }
        Some(())
    }

    /// Releases an idle node. A spending limit or a stop of the cluster also takes a busy one, whose attempts get their
    /// notice first. Returns `false` if the command no longer fits.
    fn release_node(&mut self, id: NodeId, reason: ReleaseReason, context: &mut ApplyContext<'_>) -> bool {
        if reason == ReleaseReason::Capped {
            // The pool's monthly spending limit must still be reached, with no time left. It may have been raised since this
            // was planned.
            if self.nodes.get(&id).and_then(|node| self.cap_lasts(node.pool, self.wall)) != Some(Millis(0)) {
                return false;
            }
            // In older logs, that limit also puts the runs on hold.
            if !self.has_reached(migration::FIRM_LIMITS) {
                self.hold_runs_on(id, context);
            }
            // The first command only gives the attempts their notice. They are abandoned if the planner repeats it.
            if self.request_stop_all(id, StopCause::Capped, context) {
                return true;
            }
            self.lose_attempts(id, requeue_reason::CAPPED, context);
        }

        if reason == ReleaseReason::Stopped {
            // Here too, the first command only gives notice. Older logs replay without one.
            if self.has_reached(migration::DRAIN_WITH_NOTICE)
                && self.request_stop_all(id, StopCause::NodeLeaving, context)
            {
                return true;
            }
            // A joined machine stays a member, so only its runs are stopped.
            if self.is_own_machine(id) {
                return self.stop_runs_of_machine(id, context);
            }
            self.lose_attempts(id, "its node was stopped", context);
        }

        let Some(node) = self.nodes.get(&id) else {
            return false;
        };
        if !node.attempts.is_empty() || node.phase == NodePhase::Leaving {
            return false;
        }

        // A client may have drained the node since this was planned. A cordoned node is released only in these cases.
        let may_go =
            matches!(reason, ReleaseReason::Drained | ReleaseReason::Stopped | ReleaseReason::Capped)
                || self.machines.node(id).is_some_and(|machine| machine.is_revoked)
                || self.is_broken_vm(id)
                || self.pools.get(&node.pool).is_none_or(|pool| pool.deleting);
        if node.is_cordoned() && !may_go {
            return false;
        }

        // The node was kept for a gang that never got all its nodes. Record the wasted cost, and delay the gang's next try.
        if let ReleaseReason::Incomplete { run } = reason {
            let idle = self.now.since(node.since);
            let pool = self.pools.get(&node.pool);
            let cost_micros = pool.map_or(0, |pool| pool.settings.size.cost_micros(1, idle));
            self.blame_gang(id);
            context.event(What::Incomplete { run, node: id, idle_ms: idle.0, cost_micros });
            self.back_off_gang(run);
        }

        self.set_phase(id, NodePhase::Leaving, context);
        context.send(id, ToWorker::Leave);
        context.changes.release.push(id);
        self.record_node(id, NodeChange::Released { reason }, context);
        true
    }

    /// Delays the next request for the nodes of the gang `id`, which did not get all of them.
    fn back_off_gang(&mut self, id: RunId) {
        let max_pause = if self.has_reached(migration::LONG_GANG_PAUSES) {
            agreed::GANG_RETRY_MAX
        } else {
            migration::FORMER_GANG_RETRY_MAX
        };
        if let Some(run) = self.runs.get_mut(id) {
            run.delay_gang(self.now, max_pause);
        }
    }

    /// Puts the runs on `node` on hold, as a monthly limit did in earlier machine versions.
    fn hold_runs_on(&mut self, node: NodeId, context: &mut ApplyContext<'_>) {
        for fence in self.fences_on(node) {
            let Some(id) = self.attempts.get(&fence).map(|attempt| attempt.slot.run) else { continue };
            if let Some(run) =
                self.runs.get_mut(id).filter(|run| !run.cancel_requested && !run.elements.is_held())
            {
                run.elements.set_held(true);
                context.touch(IndexUpdate::Run(id));
                context.event(What::Held { run: id, held: true });
            }
        }
    }

    /// Requests all attempts on a node to stop. Returns whether any of them has only now got its notice.
    fn request_stop_all(&mut self, id: NodeId, cause: StopCause, context: &mut ApplyContext<'_>) -> bool {
        let mut fences = self.fences_on(id);
        fences.retain(|fence| self.is_running(*fence));

        // The release of another node in this entry may have stopped a gang, whose members here need their grace period too.
        self.stop_attempts(&fences, &StopRequest::new(cause), context) > 0
            || context.changes.notified_nodes.contains(&id)
    }

    fn promote(&mut self, runs: &[RunId], context: &mut ApplyContext<'_>) -> bool {
        let mut has_promoted = false;
        for id in runs {
            let now = self.now;
            let Some(run) = self.runs.get_mut(*id) else { continue };
            let order = self.pools.get(&run.pool).map(|pool| pool.settings.order);
            if order.is_none_or(|order| run.rises_at(order) > now) {
                continue;
            }

            run.band = run.band.higher();
            run.waits_since = now;
            let band = run.band;
            context.touch(IndexUpdate::Run(*id));
            context.event(What::Promoted { run: *id, band });
            has_promoted = true;
        }
        has_promoted
    }

    fn forget(&mut self, runs: &[RunId], context: &mut ApplyContext<'_>) -> bool {
        // A client may have asked to keep a run since this was planned.
        let is_root = |run: &RunId| self.trees.parent(*run).is_none() || mutants::is(Mutant::ForgetChild);
        let due = runs.iter().copied().filter(|run| is_root(run) && !self.is_kept(*run, self.wall)).collect();
        self.forget_runs(due, context)
    }

    /// Removes the ended runs in `due` from the state, with all their descendants. Returns whether any run was removed.
    pub(super) fn forget_runs(&mut self, due: Vec<RunId>, context: &mut ApplyContext<'_>) -> bool {
        let mut runs: Vec<RunId> = due.into_iter().filter(|run| self.forget_run(*run)).collect();
        let below: Vec<RunId> = runs.iter().flat_map(|run| self.descendants(*run)).collect();
        runs.extend(below.into_iter().filter(|run| self.forget_run(*run)));
        if runs.is_empty() {
            return false;
        }

        let first = self.runs.iter().next().map_or(RunId(u64::MAX), |(run, _)| run);
        self.settings.forget_before(first);
        for run in &runs {
            self.rentals.ledger.runs.remove(run);
            self.guests.remove(run);
            self.trees.unlink(*run);
            context.touch(IndexUpdate::Run(*run));
        }
        context.event(What::Forgotten { runs });
        true
    }
}
