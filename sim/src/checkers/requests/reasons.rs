//! Decides whether a request may be refused, by searching the state for a valid reason with plain walks.

use super::lookup::{find, find_pool, find_submitted_pool, fits, prerequisites, selected_elements};
use super::{bookings, cascade, serverless, sharing};
use crate::naive::runs::is_gang;
use ClientCommand as Cmd;
use tidegate_scheduler::State;
use tidegate_scheduler::command::{ClientCommand, PoolSettings, QuotaKey, RunSelector, Submit};
use tidegate_scheduler::controllers::DesiredRole;
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::{ControllerId, NodeId, RunId, Slot, WorkspaceId};
use tidegate_scheduler::job::RunSetting;
use tidegate_scheduler::limits::agreed;
use tidegate_scheduler::message::StopCause;
use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::state::pools::Pool;
use tidegate_scheduler::state::quota::Allowance;
use tidegate_scheduler::state::runs::Run;

/// Returns whether the state gives a reason to refuse the command.
///
/// A joining machine may be refused because its token is missing. No machine leaves in a simulation, and the CA is
/// never renewed.
pub(super) fn may_refuse(command: &ClientCommand, state: &State) -> bool {
    match command {
        Cmd::Submit(submit) | Cmd::BareSubmit(submit) => may_refuse_run(submit, state),
        Cmd::Cancel(which) => may_refuse_cancel(which, state),
        Cmd::Retry(which) => may_refuse_retry(which, state) || is_kept_from_queue(which, state),
        Cmd::ApplyPool(settings) => may_refuse_pool(settings, state),
        Cmd::DeletePool { workspace: of, pool, force } => may_refuse_pool_deletion(of, pool, *force, state),
        Cmd::AddController { replaces, .. } => replaces.is_some_and(|id| is_last_voter(id, state)),
        Cmd::RemoveController { id } => is_last_voter(*id, state),
        Cmd::EvictNode { node, .. } => state.node(*node).is_none_or(|node| !node.is_ready()),
        Cmd::SetQuota { key, allowance } => is_odd(key, allowance.as_ref()),
        Cmd::SetWorkspace { workspace, .. } => !is_name(workspace),
        Cmd::Keep { workspace, run, .. } => find(state, workspace, run).is_none(),
        Cmd::Hold { workspace, run, .. } => is_ended_or_gone(workspace, run, state),
        Cmd::SetRun { workspace, run, settings } => {
            find(state, workspace, run).is_none_or(|(_, run)| may_refuse_change(run, settings))
        }
        Cmd::DeleteRun { workspace, run } => {
            find(state, workspace, run).is_none_or(|(id, run)| run.ended.is_none() || is_needed(id, state))
        }
        Cmd::DrainNode { node, .. } | Cmd::DrainNodeWithin { node, .. } => !can_be_drained(*node, state),
        Cmd::ResumeNode { node } => may_refuse_resume(*node, state),
        Cmd::DrainPool { workspace, pool, .. }
        | Cmd::ResumePool { workspace, pool }
        | Cmd::SetPoolOptions { workspace, pool, .. } => {
            find_pool(state, workspace, pool).is_none_or(|(_, pool)| pool.deleting)
        }
        Cmd::SetSecret { workspace: of, name, key, value, .. } => {
            may_refuse_secret(of, name, key, value, state)
        }
        Cmd::DeleteSecret { workspace, name, .. } => state.secrets().get(workspace, name).is_none(),
        Cmd::Asset(_)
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
        | Cmd::DeleteEnvironment { .. } => {
            command.asset().is_some_and(|change| super::assets::may_refuse(&change, state))
        }
        Cmd::ChangeUser(_) | Cmd::SetRunQuota(_) | Cmd::ChangeTeam(_) => sharing::must_refuse(command, state),
        Cmd::SetGpuDrain { .. } | Cmd::Booking(_) | Cmd::ConfirmProgress { .. } => {
            bookings::must_refuse(command, state)
        }
        Cmd::Requested(request) => may_refuse(&request.command, state),
        Cmd::ApplyMachinePool(_)
        | Cmd::AddJoinToken { .. }
        | Cmd::RemoveJoinToken { .. }
        | Cmd::JoinMachine(_)
        | Cmd::JoinController { .. }
        | Cmd::RevokeMachine { .. }
        | Cmd::MachineStopped { .. }
        | Cmd::Act(_)
        | Cmd::TakeOver
        | Cmd::SetDrain(_)
        | Cmd::SetPoolOrigin { .. }
        | Cmd::PrunePool { .. }
        | Cmd::SetStallRules { .. }
        | Cmd::RenewAuthority(_)
        | Cmd::EndAuthorityRenewal { .. } => true,
    }
}

fn is_kept_from_queue(which: &RunSelector, state: &State) -> bool {
    sharing::may_overfill_queue(which, state) || sharing::has_lost_access(which, state)
}

fn is_ended_or_gone(workspace: &str, run: &str, state: &State) -> bool {
    find(state, workspace, run).is_none_or(|(_, run)| run.ended.is_some())
}

fn may_refuse_pool_deletion(workspace: &str, pool: &str, force: bool, state: &State) -> bool {
    let known = find_pool(state, workspace, pool);
    let in_use = |id| state.runs().iter().any(|(_, run)| run.pool == id && run.ended.is_none());
    known.is_none_or(|(id, _)| !force && in_use(id))
}

fn may_refuse_resume(node: NodeId, state: &State) -> bool {
    let pool = state.node(node).filter(|node| node.is_up()).map(|node| node.pool);
    let with_pool = pool.is_some_and(|pool| state.pool_drain(pool).is_some());
    with_pool || !can_be_drained(node, state)
}

fn may_refuse_cancel(which: &RunSelector, state: &State) -> bool {
    let open = |slot| match state.element(slot) {
        Some(ElementState::Waiting(_)) => true,
        Some(ElementState::Placed(fence)) => {
            state.attempt(fence).is_some_and(|attempt| attempt.stopping != Some(StopCause::Canceled))
        }
        Some(ElementState::Ended(_)) | None => false,
    };
    !any_selected(which, state, open)
}

fn may_refuse_retry(which: &RunSelector, state: &State) -> bool {
    let ended = |slot| {
        let ended = state.element(slot);
        matches!(ended, Some(ElementState::Ended(Ending::Failed | Ending::Canceled)))
    };
    let run = find(state, &which.workspace, &which.run);
    let pool = run.and_then(|(_, run)| state.pool(run.pool));
    let held = |(_, run): (_, &Run)| {
        cascade::has_unmet_dependency(state, run)
            || run.ended.is_some() && is_full(run.workspace, state)
            || run.ended.is_none() && is_gang(run)
    };
    pool.is_none_or(|pool| pool.deleting) || run.is_some_and(held) || !any_selected(which, state, ended)
}

fn may_refuse_secret(workspace: &str, name: &str, key: &[u8], value: &[u8], state: &State) -> bool {
    let other_key = state.secrets().key().is_some_and(|known| known != key);
    let full = state.secrets().of(workspace).count() >= agreed::SECRETS;
    let large = value.len() > agreed::SECRET_BYTES;
    !is_name(workspace) || !is_name(name) || other_key || full || large
}

/// Returns `true` if a client may drain `node`: it is ready, is already cordoned, or is a machine that may return.
fn can_be_drained(node: NodeId, state: &State) -> bool {
    state.is_own_machine(node) || state.node(node).is_some_and(|node| node.is_ready() || node.is_cordoned())
}

/// Returns `true` if a run that has not ended depends on run `id`.
pub(super) fn is_needed(id: RunId, state: &State) -> bool {
    let after =
        |run: &Run| run.terms.iter().flat_map(|settings| &settings.after).any(|(first, _)| *first == id);
    state.runs().iter().any(|(_, run)| run.ended.is_none() && after(run))
}

/// Returns `true` if a request to change `settings` of `run` may be refused.
pub(super) fn may_refuse_change(run: &Run, settings: &[RunSetting]) -> bool {
    let deadline = run.terms.as_ref().and_then(|settings| settings.deadline);
    let is_odd = |setting: &RunSetting| match setting {
        RunSetting::Priority(_) | RunSetting::TimeLimit(_) | RunSetting::Resume { .. } => false,
        RunSetting::KeepBytes(_) | RunSetting::Scratch(_) => false,
        RunSetting::Repair(_) => run.elements.counts().placed > 0,
        RunSetting::Team(team) => {
            let moves = team.as_deref().unwrap_or_default() != run.team();
            team.as_ref().is_some_and(|team| !is_name(team))
                || moves && run.elements.placed().next().is_some()
        }
        RunSetting::ExpectedTime(time) => {
            deadline.is_some_and(|deadline| time.is_none_or(|time| time > deadline))
        }
        RunSetting::MaxConcurrent(max) => {
            let members = run.elastic().map_or(run.elements.count(), |elastic| elastic.settings.max);
            max.is_some_and(|max| max == 0 || is_gang(run) && max < members)
        }
    };
    run.ended.is_some() || settings.iter().any(is_odd)
}

/// Returns `true` if workspace `id` has reached its limit of open runs.
pub(super) fn is_full(id: WorkspaceId, state: &State) -> bool {
    let max = state.workspace_of(id).and_then(|workspace| workspace.limits.max_open);
    let open = state.runs().iter().filter(|(_, run)| run.workspace == id && run.ended.is_none()).count();
    max.is_some_and(|max| open as u64 >= u64::from(max))
}

/// Returns `true` if `key` is invalid, or `allowance` has amounts beyond the limits.
pub(super) fn is_odd(key: &QuotaKey, allowance: Option<&Allowance>) -> bool {
    let names = [&key.workspace, &key.team].into_iter().flatten();
    let has_no_workspace = key.team.is_some() && key.workspace.is_none();
    let odd = |allowance: &Allowance| {
        let vcpu_hours = allowance.budget.map(|budget| budget.vcpu_hours);
        let amounts =
            [Some(allowance.nominal), allowance.borrowing_limit, allowance.lending_limit, vcpu_hours];
        amounts.into_iter().flatten().any(|amount| amount > agreed::VCPU)
            || allowance.weight > agreed::WEIGHT
            || (key.workspace.is_none() && allowance.lending_limit.is_some())
    };
    has_no_workspace || names.into_iter().any(|name| !is_name(name)) || allowance.is_some_and(odd)
}

pub(super) fn is_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || ['-', '_', '.'].contains(&c);
    name.len() < 256 && name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(plain)
}

fn any_selected(which: &RunSelector, state: &State, is: impl Fn(Slot) -> bool) -> bool {
    find(state, &which.workspace, &which.run)
        .is_some_and(|(run, entry)| selected_elements(which, entry).any(|element| is(Slot { run, element })))
}

fn may_refuse_run(submit: &Submit, state: &State) -> bool {
    if !is_name(&submit.name)
        || !is_name(&submit.workspace)
        || find(state, &submit.workspace, &submit.name).is_some()
    {
        return true;
    }
    let large = submit.body.len() > agreed::BODY_BYTES || submit.count > agreed::ELEMENTS;
    let pool = find_submitted_pool(submit, state).map(|(_, pool)| pool);
    let after = prerequisites(submit, state);
    let unmet = after.is_none_or(|after| cascade::is_unmet(state, after.into_iter()));
    large
        || unmet
        || submit.scheduling.after.len() > agreed::PREREQUISITES
        || submit.scheduling.team.as_ref().is_some_and(|team| !is_name(team))
        || state.workspace(&submit.workspace).is_some_and(|id| is_full(id, state))
        || submit.count == 0
        || submit.scheduling.max_concurrent == Some(0)
        || may_refuse_gang(submit)
        || match (&submit.pool, &submit.scheduling.serverless) {
            (None, Some(sizes)) => serverless::possible(submit, sizes).next().is_none(),
            _ => pool.is_none_or(|pool| pool.deleting || !can_hold(pool, submit, state)),
        }
}

/// Returns `true` if one element of `submit` fits on a node of `pool`. A pool of unequal machines that has no machine
/// yet accepts any run.
fn can_hold(pool: &Pool, submit: &Submit, state: &State) -> bool {
    if !pool.is_unequal() {
        return fits(&submit.need, &pool.settings.size);
    }
    let nodes = state.nodes().filter(|(_, node)| state.pool(node.pool) == Some(pool));
    pool.nodes == 0 || nodes.filter_map(|(_, node)| node.size).any(|size| size.fits(&submit.need.on(&size)))
}

/// Returns `true` if `submit` is a gang whose members could never all start at once, or requests a fractional number of
/// GPUs above one.
fn may_refuse_gang(submit: &Submit) -> bool {
    let Submit { count, need, scheduling, .. } = submit;
    let capped = scheduling.max_concurrent.is_some_and(|max| max < *count);
    let odd = |part: &Resources| part.gpu_milli > 1000 && !part.gpu_milli.is_multiple_of(1000);
    scheduling.gang.is_some() && (capped || *count > agreed::MEMBERS)
        || matches!(need, Need::Part(part) if odd(part))
}

fn may_refuse_pool(settings: &PoolSettings, state: &State) -> bool {
    let other = |known: &PoolSettings| {
        (&known.size, known.tier, &known.region) != (&settings.size, settings.tier, &settings.region)
    };
    !is_name(&settings.workspace)
        || !is_name(&settings.name)
        || settings.team.as_ref().is_some_and(|team| !is_name(team))
        || settings.min_instances > settings.max_instances
        || settings.max_instances > agreed::INSTANCES
        || settings.size.capacity.vcpu == 0
        || settings.size.capacity.gpu_milli > 16_000
        || settings.policy.fallbacks.len() > agreed::FALLBACKS
        || settings.policy.fallbacks.iter().any(|name| name.eq_ignore_ascii_case(&settings.name))
        || find_pool(state, &settings.workspace, &settings.name)
            .is_some_and(|(_, pool)| pool.deleting || other(&pool.settings))
}

/// Returns `true` if no voter would remain without controller `id`, or if that controller does not exist.
fn is_last_voter(id: ControllerId, state: &State) -> bool {
    let others =
        state.controllers().any(|(other, controller)| other != id && controller.wish == DesiredRole::Voter);
    state.controller(id).is_none() || !others
}
