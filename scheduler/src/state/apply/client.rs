//! Applies the commands of clients.

mod pools;

use super::stops::StopRequest;
use super::{ApplyContext, IndexUpdate, State, attempt_numbers};
use crate::access::Act;
use crate::access::SERVER_USER;
use crate::command::{AssetCommand, ClientCommand, Outcome, QuotaKey, RunLimits, RunSelector};
use crate::event::{Ending, What};
use crate::ids::{RunId, Slot};
use crate::message::{StopCause, ToWorker};
use crate::mutants::{self, Mutant};
use crate::refusal::Refusal;
use crate::run_quota::{RunQuotaChange, RunQuotaKey};
use crate::state::elements::{ElementState, Tries};
use crate::state::loans::LoanSource;
use crate::state::migration;
use crate::state::quota::{self, Allowance};
use crate::state::runs::Run;
use crate::time::WallMicros;
use ClientCommand as Cmd;
use tidegate_types::names::check_name;

pub(super) type CommandReply = Result<Outcome, Refusal>;

/// Returns what the borrowers of the loan in `command` take first.
fn find_source(command: &Cmd) -> LoanSource {
    if matches!(command, Cmd::LendSparingly(_)) { LoanSource::LentFirst } else { LoanSource::FreeFirst }
}

impl State {
    /// Passes a client's command to its handler, and returns the reply. The user's rights have already been checked.
    pub(super) fn apply_client(&mut self, command: &Cmd, context: &mut ApplyContext<'_>) -> CommandReply {
        match command {
            Cmd::Submit(submit) | Cmd::BareSubmit(submit) => self.submit_job(submit, context),
            Cmd::Tree(command) => self.steer(command, context),
            Cmd::Lend(loan) | Cmd::LendSparingly(loan) => Ok(self.lend(loan, find_source(command), context)),
            Cmd::Cancel(which) => self.cancel(which, context),
            Cmd::Kill(which) => self.kill(which, context),
            Cmd::Retry(which) => self.retry_tree(self.select(which)?, which, context),
            Cmd::ApplyPool(settings) => self.apply_pool(settings, context),
            Cmd::DeletePool { workspace, pool, force } => self.delete_pool(workspace, pool, *force, context),
            Cmd::PrunePool { workspace, pool } => self.prune_pool(workspace, pool, context),
            Cmd::SetStallRules { workspace: of, pool, rules } => self.set_stalls(of, pool, **rules, context),
            Cmd::SetPoolOptions { workspace: of, pool, options } => {
                self.set_pool_options(of, pool, options, context)
            }
            Cmd::SetPoolOrigin { workspace, pool, origin } => self.set_origin(workspace, pool, origin),
            Cmd::AddController { voter, replaces } => self.add_controller(*voter, *replaces, context),
            Cmd::RemoveController { id } => self.remove_controller(*id, context),
            Cmd::SetWorkspace { workspace: of, limits } => self.set_workspace(of, *limits, context),
            Cmd::EvictNode { node, notice } => self.evict(*node, *notice, context),
            Cmd::SetQuota { key, allowance } => self.set_quota(key, *allowance, context),
            Cmd::SetRunQuota(change) => self.set_run_quota(change, context),
            Cmd::ChangeTeam(team) => self.change_team(team).inspect(|_| context.touch(IndexUpdate::Quota)),
            Cmd::SetGpuDrain { node, device, reason } => {
                self.set_gpu_drain(*node, *device, reason.as_deref(), context)
            }
            Cmd::Booking(command) => self.change_booking(command, context),
            Cmd::ConfirmProgress { fence } => self.confirm_progress(*fence, context),
            Cmd::Keep { workspace, run, until } => self.keep(workspace, run, *until, context),
            Cmd::Hold { workspace, run, held } => self.hold(workspace, run, *held, context),
            Cmd::SetRun { workspace, run, settings } => self.set_run(workspace, run, settings, context),
            Cmd::DeleteRun { workspace, run } => self.delete_run(workspace, run, context),
            Cmd::DrainNode { node, reason } => self.drain_node_for_client(*node, reason, context),
            Cmd::DrainNodeWithin { node, reason, time } => self.drain_within(*node, reason, *time, context),
            Cmd::ResumeNode { node } => self.resume_node(*node, context),
            Cmd::DrainPool { workspace, pool, reason } => self.drain_pool(workspace, pool, reason, context),
            Cmd::ResumePool { workspace, pool } => self.resume_pool(workspace, pool, context),
            Cmd::SetSecret { workspace, name, key, value, is_personal } => {
                self.set_secret((workspace, name), key, value, *is_personal, context.user())
            }
            Cmd::DeleteSecret { workspace: of, name, is_personal } => {
                self.delete_secret(of, name, *is_personal, context.user())
            }
            Cmd::Asset(command) => self.change_asset(command, self.applied, context.user()),
            Cmd::AddEnvironment { .. } => self.apply_environment(command, context),
            Cmd::DeleteEnvironment { .. } => self.apply_environment(command, context),
            Cmd::Rental(command) => self.apply_rental(command, context),
            Cmd::Configure(command) => self.configure_and_note(command, context),
            Cmd::Webhook(command) => self.apply_webhook(command),
            Cmd::ReportAccess(report) => Ok(self.note_access(report, context)),
            Cmd::LimitStorage { workspace, max_bytes } => self.limit_storage(workspace, *max_bytes),
            Cmd::ReportStorage { workspace, bytes } => Ok(self.note_storage(workspace, *bytes)),
            Cmd::Track(batch) => Ok(context.pass_to_history(batch)),
            Cmd::ApplyMachinePool(settings) => self.apply_machine_pool(settings, context),
            Cmd::AddJoinToken { id, token } => self.add_join_token(*id, token),
            Cmd::RemoveJoinToken { id } => self.remove_join_token(id),
            Cmd::JoinMachine(joining) => self.join_machine(joining, context),
            Cmd::JoinController { token } => self.join_controller(token, context),
            Cmd::RevokeMachine { node } => self.revoke_machine(*node, context),
            Cmd::MachineStopped { node } => self.on_machine_stopped(*node, context),
            // This wrapper only adds the user who sent the command.
            Cmd::Requested(request) => self.apply_client(&request.command, context),
            Cmd::ChangeUser(change) => self.change_user(change, context),
            Cmd::Act(act) => self.permit(act),
            Cmd::RenewAuthority(new) => self.renew_authority(new, context),
            Cmd::SetDrain(drain) => Ok(self.set_drain(*drain, context)),
            Cmd::TakeOver => Ok(self.take_over()),
            Cmd::EndAuthorityRenewal { id } => Ok(self.end_renewal(*id, context)),
        }
    }

    fn apply_environment(&mut self, command: &Cmd, context: &mut ApplyContext<'_>) -> CommandReply {
        command.asset().map_or(Ok(Outcome::Done), |asset| self.change_environment(&asset, context))
    }

    /// Stores a secret, either for the whole workspace or, if `is_personal`, for `requester` alone. `key` is the encrypted key
    /// of all secrets, and `requester` is `None` if the server itself sent the command.
    fn set_secret(
        &mut self,
        (workspace, name): (&str, &str),
        key: &[u8],
        value: &[u8],
        is_personal: bool,
        requester: Option<&str>,
    ) -> CommandReply {
        check_name("workspace", workspace)?;
        check_name("name of a secret", name)?;

        let user = requester.unwrap_or(SERVER_USER);
        if is_personal {
            self.secrets.set_personal(user, workspace, name, key, value, self.wall)?;
            self.ensure_workspace(workspace);
            return Ok(Outcome::Done);
        }

        // Whoever stores the first value owns a shared secret. Older logs replay without owners.
        let is_new = self.secrets.get(workspace, name).is_none();
        self.secrets.set(workspace, name, key, value, self.wall)?;
        if is_new && self.has_reached(migration::OWNERS) {
            self.secrets.set_owner(workspace, name, requester);
        }

        // Sharing a personal secret moves it, or the copy would hide every later value from its owner's runs.
        if self.secrets.get_personal(user, workspace, name).is_some_and(|own| own.value == value) {
            self.secrets.delete_personal(user, workspace, name)?;
        }
        self.ensure_workspace(workspace);
        Ok(Outcome::Done)
    }

    fn delete_secret(
        &mut self,
        workspace: &str,
        name: &str,
        is_personal: bool,
        requester: Option<&str>,
    ) -> CommandReply {
        if is_personal {
            self.secrets.delete_personal(requester.unwrap_or(SERVER_USER), workspace, name)?;
        } else {
            self.secrets.delete(workspace, name)?;
        }
        Ok(Outcome::Done)
    }

    fn change_asset(&mut self, command: &AssetCommand, revision: u64, user: Option<&str>) -> CommandReply {
        if self.has_reached(migration::UNIQUE_ASSET_NUMBERS) {
            self.assets.check_next_number(command)?;
        }

        let outcome = if self.has_reached(migration::OWNERS) {
            self.assets.apply_as(user, command, revision, self.wall)?
        } else {
            self.assets.apply(command, revision, self.wall)?
        };

        self.ensure_workspace(&command.key.workspace);
        let was_known = matches!(outcome, Outcome::Asset { known: true, .. });
        if command.key.kind.properties().has_event_queue && !was_known {
            self.update_webhook_queue(command);
        }
        Ok(outcome)
    }

    /// Applies an environment command of machine version 2, which has no revisions and replies with
    /// `Outcome::Environment`.
    fn change_environment(&mut self, command: &AssetCommand, context: &ApplyContext<'_>) -> CommandReply {
        let revision = if !self.has_reached(migration::ASSETS) { 0 } else { self.applied };
        Ok(match self.change_asset(command, revision, context.user())? {
            Outcome::Asset { version, known } => Outcome::Environment { version, known },
            other => other,
        })
    }

    /// Checks that the target of an act exists. The user's role has already been checked.
    fn permit(&self, act: &Act) -> CommandReply {
        if let Act::EnterRun { workspace, run, .. } = act {
            self.resolve_run(workspace, run)?;
        }
        Ok(Outcome::Done)
    }

    fn keep(
        &mut self,
        workspace: &str,
        run: &str,
        until: Option<WallMicros>,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        let id = self.resolve_run(workspace, run)?;
        for run in [id].into_iter().chain(self.descendants(id)) {
            self.settings.change(run, |settings| settings.keep_until = until);
        }

        // A run that is no longer kept may already be due for removal.
        context.touch(IndexUpdate::Run(id));
        Ok(Outcome::Done)
    }

    /// Returns the id of the run called `run` in `workspace`, or a refusal if it does not exist.
    pub(super) fn resolve_run(&self, workspace: &str, run: &str) -> Result<RunId, Refusal> {
        let unknown = || Refusal::UnknownRun(run.chars().take(300).collect());
        self.find_run(workspace, run).map(|(id, _)| id).ok_or_else(unknown)
    }

    pub(super) fn set_quota(
        &mut self,
        key: &QuotaKey,
        allowance: Option<Allowance>,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        quota::check(key, allowance.as_ref())?;
        let now = self.moment();

        if self.has_reached(migration::SHARED_POOLS)
            && let Some(of_runs) = RunQuotaKey::from_machines_key(key)
        {
            self.set_run_quota(&RunQuotaChange::new(of_runs, allowance), context)?;

            // Earlier machine versions stored this allowance in the VM quota, where it had no effect, so remove it
            // there.
            self.quota.set(key, None, now);
        } else if allowance.is_some() || !mutants::is(Mutant::KeepLimit) {
            self.set_vm_allowance(key, allowance);
        }

        context.touch(IndexUpdate::Quota);
        context.event(What::QuotaSet { key: key.clone(), allowance });
        Ok(Outcome::Done)
    }

    fn set_workspace(
        &mut self,
        name: &str,
        limits: RunLimits,
        context: &mut ApplyContext<'_>,
    ) -> CommandReply {
        check_name("workspace", name)?;

        let id = self.ensure_workspace(name);
        if let Some(workspace) = self.workspaces.get_mut(&id) {
            workspace.limits = limits;
        }
        context.touch(IndexUpdate::Workspace(id));
        context.event(What::WorkspaceSet { workspace: name.to_owned(), limits });
        Ok(Outcome::Done)
    }

    fn select(&self, which: &RunSelector) -> Result<RunId, Refusal> {
        let (id, run) = self
            .find_run(&which.workspace, &which.run)
            .ok_or_else(|| Refusal::UnknownRun(which.run.chars().take(300).collect()))?;
        let count = run.elements.count();
        if let Some(element) = which.element
            && element >= count
        {
            return Err(Refusal::UnknownElement { name: which.run.clone(), element, count });
        }
        Ok(id)
    }

    fn cancel(&mut self, which: &RunSelector, context: &mut ApplyContext<'_>) -> CommandReply {
        let id = self.select(which)?;

        let elements = self.cancel_elements(id, which.element, context);
        match elements {
            0 if self.runs.get(id).is_some_and(|run| run.cancel_requested && run.ended.is_none()) => {
                Ok(Outcome::Touched { elements: 0 })
            }
            0 => Err(Refusal::AlreadyEnded(which.run.clone())),
            elements => Ok(Outcome::Touched { elements }),
        }
    }

    /// Cancels a run, and ends the grace periods of its attempts and of those of its descendants.
    fn kill(&mut self, which: &RunSelector, context: &mut ApplyContext<'_>) -> CommandReply {
        let id = self.select(which)?;
        let canceled = self.cancel_elements(id, which.element, context);

        // A gang can only be killed as a whole.
        let has_separate_elements = self.run(id).is_some_and(|run| run.gang().is_none());
        let only = if has_separate_elements { which.element } else { None };
        let below = if only.is_none() { self.descendants(id) } else { Vec::new() };
        let runs = [id].into_iter().chain(below).filter_map(|run| self.run(run));
        let placed = runs.flat_map(|run| run.elements.placed());
        let placed = Vec::from_iter(placed.filter(|(element, _)| only.is_none_or(|only| only == *element)));

        for &(_, fence) in &placed {
            if let Some(attempt) = self.attempts.get_mut(&fence).filter(|attempt| attempt.stopping.is_some())
            {
                attempt.is_killed = true;
                context.send(attempt.node, ToWorker::Kill { fence });
                self.expect_end(fence, self.now, context);
            }
        }

        match canceled.max(placed.len() as u64) {
            0 => Err(Refusal::AlreadyEnded(which.run.clone())),
            elements => Ok(Outcome::Touched { elements }),
        }
    }

    /// Cancels the waiting elements of the run `id`, and requests those on nodes to stop. `only` restricts this to one
    /// element. Returns the number of elements affected.
    pub(super) fn cancel_elements(
        &mut self,
        id: RunId,
        only: Option<u32>,
        context: &mut ApplyContext<'_>,
    ) -> u64 {
        let keeps_numbering = self.has_reached(migration::PAST_ATTEMPTS);
        let Some(run) = self.runs.get_mut(id) else {
            return 0;
        };

        // A gang can only be cancelled as a whole.
        let only = if run.gang().is_some() { None } else { only };
        let has_ended = run.ended.is_some();

        // Remember the attempt counts, so that numbering continues after a retry. Older logs replay without them.
        if keeps_numbering {
            attempt_numbers::note_cancel(run, only);
        }
        // Waiting elements end at once, and come back as ranges of indexes. Those on nodes must be stopped first.
        let ranges = run.elements.cancel_waiting(only);
        if only.is_none() && !has_ended {
            run.cancel_requested = true;
        }

        let placed = run.elements.placed().filter(|(element, _)| only.is_none_or(|only| only == *element));
        let placed: Vec<_> = placed.map(|(_, fence)| fence).collect();
        let mut touched: u64 = ranges.iter().map(|(from, to)| u64::from(to - from)).sum();

        if touched > 0 || !placed.is_empty() {
            context.event(What::CancelRequested { run: id, element: only });
        }
        for (from, to) in ranges {
            context.event(What::Canceled { run: id, from, to });
        }

        touched += self.stop_attempts(&placed, &StopRequest::new(StopCause::Canceled), context);
        if only.is_none() {
            touched += self.cancel_children(id, context);
        }

        context.touch(IndexUpdate::Run(id));
        // The run ends now if nothing has to stop. A mutant is a deliberate bug that only tests switch on.
        if !mutants::is(Mutant::CancelForgetsToEnd) {
            self.close_if_over(id, context);
        }
        touched
    }

    /// Refuses the retry of `run` if its pool is gone or being deleted, because the run would then wait for ever.
    pub(super) fn check_pool_remains(&self, run: &Run) -> Result<(), Refusal> {
        match self.pools.get(&run.pool) {
            Some(pool) if pool.deleting => Err(Refusal::PoolDeleting(pool.settings.name.clone())),
            Some(pool) if pool.is_pruned => Err(Refusal::UnknownPool(pool.settings.name.clone())),
            None if run.has_pool() => Err(Refusal::PoolDeleting(format!("of run {}", run.name))),
            Some(_) | None => Ok(()),
        }
    }

    /// Queues the failed and cancelled elements of one run again, and returns their number.
    /// `element` restricts this to one element, except in a gang.
    pub(super) fn retry_elements(
        &mut self,
        id: RunId,
        element: Option<u32>,
        context: &mut ApplyContext<'_>,
    ) -> Result<u64, Refusal> {
        let run = self.runs.get(id).ok_or_else(|| Refusal::UnknownRun(id.to_string()))?;
        self.check_retry(id, run, element)?;
        let name = run.name.to_string();
        let nothing = || Refusal::NothingToRetry(name.clone());

        // A retried element gets its retries back, but its attempts are numbered on. Older logs replay with numbering from 1.
        let keeps_numbering = self.has_reached(migration::PAST_ATTEMPTS);
        let run = self.runs.get_mut(id).ok_or_else(nothing)?;
        let was_over = run.ended.is_some();
        let is_gang = run.gang().is_some();
        let mut fresh_tries = |element, ending| {
            let tries = attempt_numbers::tries_after_retry(&mut run.terms, run.retries, element, ending);
            if keeps_numbering { tries } else { Tries::default() }
        };
        let elements = match run.elements.ending() {
            _ if !is_gang => run.elements.retry_with(element, &mut fresh_tries),
            // A gang that has not ended, or has completed, has nothing to retry.
            None | Some(Ending::Completed) => 0,
            // A gang starts again as a whole, including completed members. It keeps its attempt counts under element 0.
            Some(ending) => run.elements.reopen(fresh_tries(0, ending)).len() as u64,
        };
        if elements == 0 {
            return Err(nothing());
        }

        // Undo what ended the run, and start its wait anew.
        run.cancel_requested = false;
        run.elements.set_not_needed(false);
        run.waits_since = self.now;
        if was_over {
            self.reopen(id);
        }

        if !mutants::is(Mutant::IndexForgetsRetry) {
            context.touch(IndexUpdate::Run(id));
        }
        context.event(What::Retried { run: id, element });
        // An elastic run starts again from its minimum size. Backfill may now have to plan the run by its time limit.
        self.restore_min_size(id, context);
        self.update_backfill_time(id, context);
        Ok(elements)
    }

    /// Refuses a retry that could never start, or that would exceed a limit on open or queued runs.
    fn check_retry(&self, id: RunId, run: &Run, element: Option<u32>) -> Result<(), Refusal> {
        self.check_pool_remains(run)?;

        let after = run.terms.as_ref().map(|extras| extras.after.clone()).unwrap_or_default();
        let unmet = self.first_unmet(&after).or_else(|| self.find_missed_milestone(id));
        if let Some(unmet) = unmet.and_then(|run| self.runs.get(run)) {
            return Err(Refusal::PrerequisiteNotMet {
                run: run.name.to_string(),
                after: unmet.name.to_string(),
            });
        }

        let parent = self.trees.parent(id);
        if run.ended.is_some() && parent.is_none() {
            self.check_open_runs(run.workspace)?;
        }

        let is_step = parent.is_some_and(|parent| self.has_steps(parent));
        if !is_step && let Some(pool) = self.pool(run.pool) {
            let counts = run.elements.counts();
            let max = if element.is_some() || run.gang().is_some() { 1 } else { u32::MAX };
            let retried = (counts.failed + counts.canceled).min(max);
            self.check_queued(&run.name, &self.find_subject(id, pool), retried)?;
        }
        Ok(())
    }

    /// Returns the state of the element `slot`, or `None` if it does not exist.
    pub fn element(&self, slot: Slot) -> Option<ElementState> {
        self.runs.get(slot.run)?.elements.state(slot.element)
    }
}
