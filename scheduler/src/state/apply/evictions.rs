//! Applies drains of nodes, preemptions, checkpoints and refusals of providers.

use super::client::CommandReply;
use super::stops::StopRequest;
use super::{ApplyContext, IndexUpdate, State};
use crate::command::Outcome;
use crate::event::requeue_reason;
use crate::event::{NodeChange, What};
use crate::ids::{ContentId, Fence, NodeId, PoolId, RunId};
use crate::job::ResumeFrom;
use crate::limits::agreed;
use crate::message::{StopCause, ToWorker};
use crate::mutants::{self, Mutant};
use crate::policy::Scarcity;
use crate::refusal::Refusal;
use crate::state::migration;
use crate::state::nodes::{Draining, NodePhase};
use crate::state::runs::{Attempt, Checkpoint};
use crate::state::scarce::Source;
use crate::time::Millis;

impl State {
    /// Handles an eviction by the provider. The node is gone after `notice`.
    pub(super) fn on_node_evicted(&mut self, id: NodeId, notice: Millis, context: &mut ApplyContext<'_>) {
        let Some(node) = self.nodes.get(&id).filter(|node| node.is_up() || node.is_coming()) else { return };
        // A repeated notice changes nothing. A notice of 0 says that the node is gone now.
        let had_notice = node.phase == (NodePhase::Draining { why: Draining::Evicted });
        if had_notice && notice.0 > 0 {
            return;
        }

        // An eviction counts once, although the provider reports both its notice and its end. Older logs count both. It also
        // counts for the pool's offer, the VM size among which serverless runs choose.
        let is_new = !had_notice || !self.has_reached(migration::EVICTIONS_ONCE);
        if is_new && let Some(pool) = self.pools.get_mut(&node.pool) {
            pool.evictions += 1;
            if let Some(offer) = pool.offer.as_ref().and_then(|held| self.offers.get_mut(&held.id)) {
                offer.evictions.add_eviction(self.now);
            }
        }
        // A pool of rented VMs remembers when each zone last evicted one.
        if let Some(pool) = self.rentals.pools.get_mut(&node.pool) {
            pool.evicted.insert(node.domain.to_string(), self.now);
        }

        context.send(id, ToWorker::Evicted { notice });
        self.record_node(id, NodeChange::Evicted { notice_ms: notice.0 }, context);
        self.drain_node(id, Draining::Evicted, context);

        // The attempts get the notice to stop. If the node is gone, no report will come, so they are ended here.
        let is_node_gone = notice.0 == 0;
        let reason = format!("stopped because node {id} was evicted");
        let request = StopRequest::new(StopCause::Evicted).with_reason(reason);
        self.stop_attempts(&self.fences_on(id), &StopRequest { is_node_gone, ..request }, context);
        if is_node_gone {
            self.lose_attempts(id, requeue_reason::EVICTED_AT_ONCE, context);
        }
    }

    /// Drains a node, so that no run starts there any more.
    fn drain_node(&mut self, id: NodeId, why: Draining, context: &mut ApplyContext<'_>) {
        if !mutants::is(Mutant::StayReady) {
            self.set_phase(id, NodePhase::Draining { why }, context);
        }
    }

    /// Simulates an eviction of the node `id` at a client's request, with the same effect as an eviction by the
    /// provider.
    pub(super) fn evict(
        &mut self,
        id: NodeId,
        notice: Millis,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        if self.is_own_machine(id) {
            return Err(Refusal::NotEvictable(id));
        }
        if !self.nodes.get(&id).is_some_and(|node| node.is_ready()) {
            return Err(Refusal::UnknownNode(id));
        }
        self.on_node_evicted(id, notice, context);
        Ok(Outcome::Done)
    }

    /// Drains the node `id` and preempts its attempts, so that the pool `to` gets back the quota that the node borrows. Returns
    /// `None` if the planner's decision no longer fits.
    pub(super) fn reclaim_node(
        &mut self,
        id: NodeId,
        to: PoolId,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        // A node in a fair-share drain can still be reclaimed, but not one with a run that is protected from preemption.
        let node = self.nodes.get(&id).filter(|node| node.is_ready() || node.gives_way())?;
        let protected = |fence: &Fence| {
            let run = self.attempts.get(fence).and_then(|attempt| self.runs.get(attempt.slot.run));
            run.is_some_and(|run| run.is_protected())
        };
        if node.attempts.iter().any(protected) {
            return None;
        }

        // The reason is shown to the stopped runs' owners, so it names no pool of another workspace.
        let for_pool = self.pools.get(&to)?.settings.name.clone();
        let reason = if self.pools.get(&to)?.workspace == self.pools.get(&node.pool)?.workspace {
            format!("stopped because pool {for_pool} reclaimed the quota of node {id}")
        } else {
            format!("stopped because another workspace reclaimed the quota of node {id}")
        };

        // This starts the pool's cooldown between preemptions.
        if let Some(pool) = self.pools.get_mut(&node.pool) {
            pool.preempted = self.now;
        }
        self.record_node(id, NodeChange::Reclaimed { for_pool }, context);
        self.drain_node(id, Draining::Reclaimed, context);
        let request = StopRequest::new(StopCause::Preempted).with_reason(reason);
        self.stop_attempts(&self.fences_on(id), &request, context);
        Some(())
    }

    /// Starts a fair-share drain: `to` gets the quota when the node's runs have ended.
    pub(super) fn start_fair_share_drain(
        &mut self,
        id: NodeId,
        to: PoolId,
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let node = self.nodes.get(&id).filter(|node| node.is_ready())?;
        let for_pool = self.pools.get(&to)?.settings.name.clone();
        self.pools.get_mut(&node.pool)?.preempted = self.now;
        self.record_node(id, NodeChange::GivesWay { for_pool }, context);
        self.drain_node(id, Draining::GivesWay, context);
        Some(())
    }

    /// Ends a fair-share drain that is no longer needed.
    pub(super) fn end_fair_share_drain(&mut self, id: NodeId, context: &mut ApplyContext<'_>) -> Option<()> {
        self.nodes.get(&id).filter(|node| node.gives_way())?;
        self.record_node(id, NodeChange::Stays, context);
        self.set_phase(id, NodePhase::Ready, context);
        self.cordon_with_pool(id, context);
        if self.has_reached(migration::NODE_HEALTH) {
            self.cordon_unhealthy(id, context);
        }
        Some(())
    }

    /// Stops `victims` for the more entitled run `by`. Either all of them are stopped, or none.
    pub(super) fn preempt(
        &mut self,
        by: RunId,
        victims: &[Fence],
        context: &mut ApplyContext<'_>,
    ) -> Option<()> {
        let pool = self.runs.get(by).filter(|run| run.startable() > 0)?.pool;
        let may_go = |fence: &Fence| {
            let attempt = self.attempts.get(fence).filter(|attempt| attempt.stopping.is_none());
            let run = attempt.and_then(|attempt| self.runs.get(attempt.slot.run));
            let is_exposed = || attempt.is_some_and(|attempt| self.borrows_gpus(attempt));
            run.is_some_and(|run| (!run.is_protected() || is_exposed()) && run.pool == pool)
        };
        if victims.is_empty() || !victims.iter().all(may_go) {
            return None;
        }

        self.pools.get_mut(&pool)?.preempted = self.now;
        let request = StopRequest { by: Some(by), ..StopRequest::new(StopCause::Preempted) };
        self.stop_attempts(victims, &request, context);
        context.touch(IndexUpdate::Pool(pool));
        Some(())
    }

    /// Sets the expected end of an attempt that was requested to stop, or whose run has a new expected time.
    pub(super) fn expect_end(&mut self, fence: Fence, by: Millis, context: &mut ApplyContext<'_>) {
        let Some(attempt) = self.attempts.get_mut(&fence) else { return };
        let before = std::mem::replace(&mut attempt.until, by);
        attempt.stated_until = None;
        let id = attempt.node;
        self.update_node_end(id, before);

        // If the attempt is overdue, its new expected end is later than the old one.
        if let Some(node) = self.nodes.get_mut(&id) {
            node.clears = node.clears.max(by);
            context.touch(IndexUpdate::End { pool: node.pool, fence, before });
        }
        context.touch(IndexUpdate::Node(id));
    }

    /// Updates the expected end of a node's last attempt, after an attempt that was to end at `before` has
    /// changed or ended.
    pub(super) fn update_node_end(&mut self, id: NodeId, before: Millis) {
        let Some(node) = self.nodes.get(&id).filter(|node| node.clears <= before) else { return };
        let until = |fence: &Fence| self.attempts.get(fence).map(|attempt| attempt.until);

        let mut clears = Millis::default();
        for until in node.attempts.iter().filter_map(until) {
            clears = clears.max(until);
            if clears == Millis::NEVER {
                break;
            }
        }

        if let Some(node) = self.nodes.get_mut(&id) {
            node.clears = clears;
        }
    }

    /// Records that an attempt has a save on its way to the store, so that a stop now would lose little.
    pub(super) fn on_save_captured(&mut self, fence: Fence, age: Millis, context: &mut ApplyContext<'_>) {
        let Some(attempt) = self.attempts.get_mut(&fence) else { return };
        attempt.captured = Some(self.now.since(age).max(attempt.saved.after(Millis(1))));
        if let Some(run) = self.runs.get(attempt.slot.run) {
            context.touch(IndexUpdate::Saved(run.pool));
        }
    }

    /// Stores `content` as the newest checkpoint of the attempt `fence`, and confirms that to its agent. The checkpoint of a
    /// superseded attempt is ignored.
    ///
    /// `is_save` says that the program has saved new state in it, and only that counts as progress. Otherwise just other files,
    /// such as logs, have changed.
    pub(super) fn store_checkpoint(
        &mut self,
        fence: Fence,
        content: ContentId,
        is_save: bool,
        context: &mut ApplyContext<'_>,
    ) {
        let now = self.now;
        // Older logs replay without these two records.
        let keeps_stored_time = self.has_reached(migration::STORED_SAVE_TIMES);
        let keeps_interval = self.has_reached(migration::OFFERS);
        let Some(attempt) = self.attempts.get_mut(&fence) else { return };
        let previous = attempt.clone();
        let Attempt { slot, node, .. } = previous;
        let Some(run) = self.runs.get_mut(slot.run) else { return };
        let extras = run.terms.get_or_insert_default();

        // An agent may repeat a known checkpoint. Agents of earlier releases also report the checkpoint that they resume
        // from.
        let known = extras.checkpoints.get(&slot.element).copied();
        let is_new = known.is_none_or(|kept| kept.content != content);
        // The save dates from when the node captured it, which may be well before its upload ended.
        let captured = if is_new { attempt.captured.take() } else { None };
        let saved = captured.unwrap_or(now);

        // A run with a deadline counts the work since the previous save as progress. Its first element stands for all.
        let counts_work = extras.deadline.is_some() && !mutants::is(Mutant::LoseWork);
        if is_save && is_new && slot.element == 0 && counts_work {
            extras.worked = extras.worked.after(saved.since(attempt.saved));
        }
        if is_save && is_new && keeps_interval {
            extras.save_interval = Some(saved.since(attempt.saved));
        }
        // Work up to this save is no longer lost by a stop. A known save counts too if it is the attempt's first.
        if is_save && (is_new || attempt.saved == attempt.placed) {
            attempt.saved = saved;
            attempt.stored = if keeps_stored_time && saved != now { Some(now) } else { None };
        }

        // A checkpoint that is no save still contains the earlier saves, unless the element is to start afresh.
        let kept = &mut extras.checkpoints;
        if mutants::is(Mutant::KeepFirstCheckpoint) && kept.contains_key(&slot.element) {
            return context.send(node, ToWorker::CheckpointKept { fence, content });
        }
        let lacks_save =
            !is_save && known.is_none_or(|kept| kept.lacks_save || kept.resume == ResumeFrom::Nothing);
        let checkpoint = Checkpoint { fence, content, resume: ResumeFrom::Latest, lacks_save };
        let before = kept.insert(slot.element, checkpoint);

        context.send(node, ToWorker::CheckpointKept { fence, content });
        if before != Some(checkpoint) {
            context.event(What::Checkpointed { slot, fence, content });
        }

        // Bill the work that is now safe, let the run be stopped at this checkpoint, and notify those who follow its saves.
        if is_new && is_save {
            self.bill_attempt(fence);
            self.on_checkpoint_stored(slot.run, context);
            self.announce_save(slot);
        }
        // An elastic run estimates the time between its checkpoints.
        if is_new {
            self.record_elastic_checkpoint(&previous, is_save.then_some(saved), context);
        }
    }

    /// Handles a provider's refusal to create the node `id`. `scarce` says what is short, and so which pools back off.
    pub(super) fn on_node_refused(
        &mut self,
        id: NodeId,
        scarce: Scarcity,
        reason: &str,
        context: &mut ApplyContext<'_>,
    ) {
        let Some(node) = self.nodes.get(&id) else { return };
        let Some(pool) = self.pools.get(&node.pool) else { return };
        let is_coming = node.is_coming();
        let region = pool.settings.region.clone();
        let tier = pool.settings.tier;
        let family = pool.settings.size.family.clone();
        // Runs whose claims wait for new nodes of this pool learn of the refusal. Throttling only delays a node.
        if is_coming && scarce != Scarcity::Throttled {
            self.refuse_claims(node.pool);
        }

        // Find the group of pools that share the shortage.
        let source = match scarce {
            // A stock-out makes only this pool back off. It is no failed boot, even if the cloud had accepted the request.
            Scarcity::Stock if is_coming && self.has_reached(migration::LATE_SHORTAGES) => {
                return self.fail_node(id, reason, context);
            }
            // Older logs replay it as a failed boot.
            Scarcity::Stock if is_coming => return self.on_node_failed(id, reason, context),
            Scarcity::Stock => return,
            Scarcity::Family => Source::Family { region, family, tier },
            Scarcity::Throttled => Source::Provider { region },
            Scarcity::Tier => Source::Tier { region, tier },
            Scarcity::Region => Source::Region { region },
        };

        if !mutants::is(Mutant::ForgetScarcity) {
            self.scarce.refused(source, self.now, reason.chars().take(agreed::REASON).collect());
        }
        context.touch(IndexUpdate::Quota);

        // The shortage was recorded above in any case, but only a node that is still being created can fail.
        if is_coming {
            self.set_phase(id, NodePhase::Unusable { reason: reason.to_owned() }, context);
            self.record_node(id, NodeChange::Failed { reason: reason.to_owned() }, context);
        }
    }
}
