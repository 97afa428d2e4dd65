//! Determines the effect of one client request from the states before and after it, without using anything that `apply`
//! reports. Any effect besides the requested one is an error.

use super::difference::{Difference, Judged, RequestEffect};
use super::lookup::{find, find_pool, prerequisites, selected_elements};
use super::{bookings, cascade, control, machines, reasons, serverless, sharing};
use crate::naive;
use crate::naive::runs::is_gang;
use ClientCommand as Cmd;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{
    ClientCommand, PoolSettings, QuotaKey, RunLimits, RunSelector, Scheduling, Submit,
};
use tidegate_scheduler::controllers::DesiredRole;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::{ControllerId, RunId, Slot};
use tidegate_scheduler::job::JobSettings;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::state::elements::{ElementState, Tries};
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::state::runs::Run;
use tidegate_scheduler::time::WallMicros;

/// Returns the effect of a command, or an error if it is not exactly what was requested.
pub(super) fn judge(command: &ClientCommand, before: &State, after: &State) -> Judged {
    let differs = Difference::between(before, after);
    let judge_sharing = || sharing::judge(command, &differs, before, after);
    match command {
        Cmd::Submit(submit) | Cmd::BareSubmit(submit) => check_job(submit, &differs, before, after),
        Cmd::Requested(request) => judge(&request.command, before, after),
        Cmd::Cancel(which) => check_selected(which, &differs, before, after, &check_cancel),
        Cmd::Retry(which) => check_selected(which, &differs, before, after, &check_requeue),
        Cmd::ApplyPool(settings) => check_pool_apply(settings, &differs, before, after),
        Cmd::DeletePool { workspace: of, pool, .. } => check_pool_delete(of, pool, &differs, before, after),
        Cmd::AddController { voter, replaces } => {
            check_add_controller(*voter, *replaces, &differs, before, after)
        }
        Cmd::RemoveController { id } => check_remove_controller(*id, &differs, after),
        Cmd::EvictNode { .. } => Ok(RequestEffect::Set),
        Cmd::ApplyMachinePool(settings) => machines::check_pool_apply(settings, &differs, before, after),
        Cmd::JoinMachine(joining) => machines::check_join(joining, &differs, before, after),
        Cmd::AddJoinToken { .. } => differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Set),
        Cmd::ChangeUser(_) | Cmd::SetRunQuota(_) | Cmd::ChangeTeam(_) => judge_sharing(),
        Cmd::SetGpuDrain { .. } | Cmd::Booking(_) | Cmd::ConfirmProgress { .. } => {
            bookings::judge(command, &differs, before, after)
        }
        Cmd::SetQuota { .. } if sharing::find_run_allowance(command).is_some() => judge_sharing(),
        Cmd::SetQuota { key, allowance } => set_quota(key, *allowance, &differs, after),
        Cmd::SetWorkspace { workspace, limits } => set_workspace(workspace, *limits, &differs, after),
        Cmd::Keep { workspace, run, until } => check_keep(workspace, run, *until, &differs, before, after),
        Cmd::Hold { .. }
        | Cmd::SetRun { .. }
        | Cmd::DeleteRun { .. }
        | Cmd::DrainNode { .. }
        | Cmd::DrainNodeWithin { .. }
        | Cmd::ResumeNode { .. }
        | Cmd::DrainPool { .. }
        | Cmd::ResumePool { .. }
        | Cmd::SetSecret { .. }
        | Cmd::DeleteSecret { .. }
        | Cmd::Asset(_)
        | Cmd::Rental(_)
        | Cmd::Configure(_)
        | Cmd::Webhook(_)
        | Cmd::ReportAccess(_)
        | Cmd::LimitStorage { .. }
        | Cmd::ReportStorage { .. }
        | Cmd::Track(_)
        | Cmd::Tree(_)
        | Cmd::Lend(_)
        | Cmd::LendSparingly(_)
        | Cmd::Kill(_)
        | Cmd::AddEnvironment { .. }
        | Cmd::DeleteEnvironment { .. }
        | Cmd::RemoveJoinToken { .. }
        | Cmd::JoinController { .. }
        | Cmd::RevokeMachine { .. }
        | Cmd::MachineStopped { .. }
        | Cmd::Act(_)
        | Cmd::TakeOver
        | Cmd::SetDrain(_)
        | Cmd::SetPoolOrigin { .. }
        | Cmd::PrunePool { .. }
        | Cmd::SetStallRules { .. }
        | Cmd::SetPoolOptions { .. }
        | Cmd::RenewAuthority(_)
        | Cmd::EndAuthorityRenewal { .. } => control::judge(command, &differs, before, after),
    }
}

fn check_job(submit: &Submit, differs: &Difference, before: &State, after: &State) -> Judged {
    let effect = check_submit(submit, differs, before, after)?;

    // The state keeps all VM sizes as offers, which are checked with the run's pool.
    let mut settings = submit.settings.clone();
    if let RequestEffect::Made(run) = effect {
        settings.other_accounts.clear();
        settings.offers = after.list_offers(run).to_vec();
        settings.suitable_pools =
            after.settings(run).map(|stored| stored.suitable_pools.clone()).unwrap_or_default();
    }
    has_settings(effect, &settings, after)
}

/// Checks that a new run has the requested settings.
fn has_settings(effect: RequestEffect, settings: &JobSettings, after: &State) -> Judged {
    let RequestEffect::Made(run) = effect else { return Ok(effect) };
    if after.settings(run).cloned().unwrap_or_default() == *settings {
        Ok(effect)
    } else {
        Err(format!("a run has the settings {:?} instead of {settings:?}", after.settings(run)))
    }
}

/// Checks that the run `name` is kept until `until`, and that no other setting of any run has changed.
fn check_keep(
    workspace: &str,
    name: &str,
    until: Option<WallMicros>,
    differs: &Difference,
    before: &State,
    after: &State,
) -> Judged {
    differs.no_more_than(&Difference::default())?;
    let Some((kept, _)) = find(before, workspace, name) else { return Ok(RequestEffect::Nothing) };
    for (run, _) in before.runs().iter() {
        let mut settings = before.settings(run).cloned().unwrap_or_default();
        if run == kept {
            settings.keep_until = until;
        }
        has_settings(RequestEffect::Made(run), &settings, after)?;
    }
    Ok(RequestEffect::Set)
}

/// Returns `true` if `run` matches what its client requested in `submit`.
pub(super) fn is_as_requested(submit: &Submit, run: &Run, state: &State) -> bool {
    // A guest has the defaults of its current pool, but must get back what was requested.
    let at_home = find(state, &submit.workspace, &submit.name)
        .and_then(|(id, _)| naive::run_rules::restore_guest(state, id));
    let run = at_home.as_ref().unwrap_or(run);
    let pool = state.pool(run.pool);
    // The pool of an ended run may be gone.
    let there = submit
        .pool
        .as_ref()
        .is_none_or(|name| pool.is_none_or(|pool| pool.settings.name.eq_ignore_ascii_case(name)));
    there
        && *run.name == *submit.name
        && state.workspace_name(run.workspace) == submit.workspace
        && run.submitted_count() == submit.count
        && (run.need, run.priority, run.retries) == (submit.need, submit.priority, submit.retries)
        && (run.on_disconnect, run.grace) == (submit.on_disconnect, submit.grace)
        && run.digest == submit.digest
        && has_submitted_team(submit, run, state)
        && has_submitted_settings(submit, run)
}

/// Returns `true` if `run` has the requested team. A run that names no team has the team of its home pool while it is
/// in another pool.
fn has_submitted_team(submit: &Submit, run: &Run, state: &State) -> bool {
    let is_inherited =
        || find(state, &submit.workspace, &submit.name).is_some_and(|(id, _)| state.has_inherited_team(id));
    let requested = submit.scheduling.team.as_deref();
    run.team() == requested.unwrap_or_default() || is_inherited()
}

/// Whether the run has the requested scheduling terms. A single element is no gang, unless more may join it.
fn has_submitted_settings(submit: &Submit, run: &Run) -> bool {
    let Scheduling { max_concurrent, gang, expected_time, protected, dedicated_after, deadline, .. } =
        submit.scheduling;
    let gang = gang.filter(|_| submit.count > 1 || run.elastic().is_some());
    match run.terms.as_deref() {
        Some(settings) => {
            (settings.max_concurrent, settings.gang) == (max_concurrent, gang)
                && (settings.expected_time, settings.dedicated_after) == (expected_time, dedicated_after)
                && (settings.protected, settings.deadline) == (protected, deadline)
        }
        None => {
            max_concurrent.is_none()
                && gang.is_none()
                && expected_time.is_none()
                && dedicated_after.is_none()
                && deadline.is_none()
                && !protected
        }
    }
}

fn check_submit(submit: &Submit, differs: &Difference, before: &State, after: &State) -> Judged {
    if differs.is_none() {
        return Ok(RequestEffect::Nothing);
    }
    let mut runs = differs.runs.iter();
    let (Some(id), None) = (runs.next(), runs.next()) else {
        return Err(format!("it did not make exactly one run: {differs:?}"));
    };
    let run = after.run(*id).ok_or_else(|| format!("{id} is gone after it"))?;
    let pools = serverless::judge(submit, (*id, run), after)?;
    differs.no_more_than(&Difference { runs: [*id].into(), pools, ..Difference::default() })?;
    if !is_as_requested(submit, run, after) {
        return Err(format!("{id} is not as requested: {run:?}"));
    }
    let conditions = run.terms.as_ref().map(|settings| settings.after.clone()).unwrap_or_default();
    if Some(&conditions) != prerequisites(submit, before).as_ref()
        || cascade::has_unmet_dependency(before, run)
    {
        return Err(format!("{id} has wrong or unmet dependencies: {conditions:?}"));
    }
    let waits_for: BTreeSet<RunId> = conditions.iter().map(|(first, _)| *first).collect();
    let open = waits_for.iter().filter(|first| before.run(**first).is_some_and(|run| run.ended.is_none()));
    if run.pending as usize != open.count() {
        return Err(format!("{id} waits for {} of its dependencies {waits_for:?}", run.pending));
    }
    if reasons::is_full(run.workspace, before) {
        return Err(format!("{id} was accepted although its workspace has as many runs as it may"));
    }
    let fresh = |element| {
        let state = after.element(Slot { run: *id, element });
        state == Some(ElementState::Waiting(Tries::default()))
    };
    if run.ended.is_none() && !run.cancel_requested && (0..submit.count).all(fresh) {
        Ok(RequestEffect::Made(*id))
    } else {
        Err(format!("{id} is new, and not all of its elements wait: {:?}", run.elements.counts()))
    }
}

/// A function that checks how one selected element changed, and returns whether the request affected it.
type Moves = dyn Fn(Slot, &State, &State) -> Result<bool, String>;

fn check_cancel(slot: Slot, before: &State, after: &State) -> Result<bool, String> {
    let was = before.element(slot);
    let is = after.element(slot);
    let is_canceling = |state: &State, fence| {
        state.attempt(fence).is_some_and(|attempt| attempt.stopping == Some(StopCause::Canceled))
    };
    match (was, is) {
        (Some(ElementState::Waiting(_)), Some(ElementState::Ended(Ending::Canceled))) => Ok(true),
        (Some(ElementState::Placed(was)), Some(ElementState::Placed(is)))
            if was == is && is_canceling(after, is) =>
        {
            Ok(!is_canceling(before, was))
        }
        (Some(ElementState::Ended(was)), Some(ElementState::Ended(is))) if was == is => Ok(false),
        _ => Err(format!("a cancel changed {slot:?} from {was:?} to {is:?}")),
    }
}

fn check_requeue(slot: Slot, before: &State, after: &State) -> Result<bool, String> {
    let is_fresh = |tries: Tries| Tries { earlier: 0, ..tries } == Tries::default();
    let was = before.element(slot);
    let is = after.element(slot);
    match (was, is) {
        (
            Some(ElementState::Ended(Ending::Failed | Ending::Canceled)),
            Some(ElementState::Waiting(tries)),
        ) if is_fresh(tries) => Ok(true),
        // All members of a gang restart.
        (Some(ElementState::Ended(Ending::Completed)), Some(ElementState::Waiting(tries)))
            if is_fresh(tries) && before.run(slot.run).is_some_and(is_gang) =>
        {
            Ok(true)
        }
        // A retried elastic gang shrinks back to its minimum size.
        (Some(ElementState::Ended(_)), None)
            if before.run(slot.run).is_some_and(|run| slot.element >= run.submitted_count()) =>
        {
            Ok(true)
        }
        _ if was == is => Ok(false),
        _ => Err(format!("a retry changed {slot:?} from {was:?} to {is:?}")),
    }
}

fn check_selected(
    which: &RunSelector,
    differs: &Difference,
    before: &State,
    after: &State,
    moves: &Moves,
) -> Judged {
    let Some((id, run)) = find(before, &which.workspace, &which.run) else {
        return differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Nothing);
    };
    let attempts = run.elements.placed().map(|(_, fence)| fence).collect();
    let behind = cascade::behind(before, [id].into_iter());
    let runs: BTreeSet<RunId> = behind.iter().copied().chain([id]).collect();
    let pools = runs.iter().filter_map(|run| before.run(*run)).map(|run| run.pool).collect();
    differs.no_more_than(&Difference { runs, pools, attempts, ..Difference::default() })?;
    for run in behind.iter().filter(|run| differs.runs.contains(run)) {
        cascade::follows(*run, before, after)?;
    }
    if differs.is_none() {
        return Ok(RequestEffect::Nothing);
    }
    let meant = selected_elements(which, run);
    let mut count = 0;
    for element in 0..run.elements.count() {
        let slot = Slot { run: id, element };
        if meant.contains(&element) {
            count += u64::from(moves(slot, before, after)?);
        } else if before.element(slot) != after.element(slot) {
            return Err(format!("{slot:?} was not selected, and became {:?}", after.element(slot)));
        }
    }
    Ok(RequestEffect::Touched(count))
}

fn check_pool_apply(settings: &PoolSettings, differs: &Difference, before: &State, after: &State) -> Judged {
    let Some((id, pool)) = find_pool(after, &settings.workspace, &settings.name) else {
        return differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Nothing);
    };
    // If the pool moves to another team, the quota usage of its nodes moves too.
    let moved = before.pool(id).filter(|was| was.settings.team != settings.team);
    let used = moved.iter().flat_map(|was| naive::quota::keys(&was.settings));
    let used = used.chain(moved.iter().flat_map(|_| naive::quota::keys(settings))).collect();
    let workspaces = [settings.workspace.clone()].into();
    differs.no_more_than(&Difference { pools: [id].into(), used, workspaces, ..Difference::default() })?;
    match (pool.settings == *settings && !pool.deleting, before.pool(id)) {
        (true, Some(_)) => Ok(RequestEffect::Set),
        (true, None) if (pool.nodes, pool.open_runs) == (0, 0) => Ok(RequestEffect::Set),
        _ if differs.is_none() => Ok(RequestEffect::Nothing),
        _ => Err(format!("{id} is not as requested: {pool:?}")),
    }
}

fn check_pool_delete(
    workspace: &str,
    name: &str,
    differs: &Difference,
    before: &State,
    after: &State,
) -> Judged {
    let Some((id, _)) = find_pool(before, workspace, name) else {
        return differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Nothing);
    };
    let relevant: Vec<(RunId, &Run)> = before.runs().iter().filter(|(_, run)| run.pool == id).collect();
    let attempts =
        relevant.iter().flat_map(|(_, run)| run.elements.placed()).map(|(_, fence)| fence).collect();
    let behind = cascade::behind(before, relevant.iter().map(|(id, _)| *id));
    let runs: BTreeSet<RunId> = behind.iter().copied().chain(relevant.iter().map(|(id, _)| *id)).collect();
    let pools = runs.iter().filter_map(|run| before.run(*run)).map(|run| run.pool).chain([id]).collect();
    differs.no_more_than(&Difference { runs, attempts, pools, ..Difference::default() })?;
    let others = behind.iter().filter(|run| relevant.iter().all(|(relevant, _)| relevant != *run));
    for run in others.filter(|run| differs.runs.contains(run)) {
        cascade::follows(*run, before, after)?;
    }
    if after.pool(id).is_some_and(|pool| !pool.deleting) {
        return differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Nothing);
    }
    for (run, entry) in relevant {
        (0..entry.elements.count())
            .try_for_each(|element| check_cancel(Slot { run, element }, before, after).map(|_| ()))?;
    }
    Ok(RequestEffect::Set)
}

fn check_add_controller(
    voter: bool,
    replaces: Option<ControllerId>,
    differs: &Difference,
    before: &State,
    after: &State,
) -> Judged {
    if differs.is_none() {
        return Ok(RequestEffect::Nothing);
    }
    let new: Vec<ControllerId> =
        differs.controllers.iter().copied().filter(|id| before.controller(*id).is_none()).collect();
    let [id] = new[..] else { return Err(format!("it did not add exactly one controller: {differs:?}")) };
    let controllers = replaces.into_iter().chain([id]).collect();
    differs.no_more_than(&Difference { controllers, ..Difference::default() })?;
    let wish = if voter { DesiredRole::Voter } else { DesiredRole::Learner };
    let as_requested = after
        .controller(id)
        .is_some_and(|controller| controller.wish == wish && controller.replaces == replaces);
    let goes = |old| after.controller(old).is_some_and(|controller| controller.wish == DesiredRole::Leaving);
    if as_requested && !before.has_left(id) && replaces.is_none_or(goes) {
        Ok(RequestEffect::Joins(id))
    } else {
        Err(format!("{id} is not as requested: {:?}", after.controller(id)))
    }
}

fn check_remove_controller(id: ControllerId, differs: &Difference, after: &State) -> Judged {
    differs.no_more_than(&Difference { controllers: [id].into(), ..Difference::default() })?;
    match after.controller(id).is_some_and(|controller| controller.wish == DesiredRole::Leaving) {
        true => Ok(RequestEffect::Set),
        false if differs.is_none() => Ok(RequestEffect::Nothing),
        false => Err(format!("{id} should be leaving, and is {:?}", after.controller(id))),
    }
}

fn set_quota(key: &QuotaKey, allowance: Option<Allowance>, differs: &Difference, after: &State) -> Judged {
    if reasons::is_odd(key, allowance.as_ref()) {
        return differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Nothing);
    }
    differs.no_more_than(&Difference { allowances: [key.clone()].into(), ..Difference::default() })?;
    if after.quota().allowance(key) == allowance {
        Ok(RequestEffect::Set)
    } else {
        Err(format!("{key} has the allowance {:?}", after.quota().allowance(key)))
    }
}

fn set_workspace(name: &str, limits: RunLimits, differs: &Difference, after: &State) -> Judged {
    if !reasons::is_name(name) {
        return differs.no_more_than(&Difference::default()).map(|()| RequestEffect::Nothing);
    }
    differs.no_more_than(&Difference { workspaces: [name.to_owned()].into(), ..Difference::default() })?;
    let is = after.workspaces().find(|workspace| *workspace.name == *name);
    if is.is_some_and(|workspace| workspace.limits == limits) {
        Ok(RequestEffect::Set)
    } else {
        Err(format!("workspace {name} is {is:?}"))
    }
}
