//! Applies a policy to a fork of the state, to find the commands that it needs and an order in which they succeed.

use super::commands::{PolicyRequest, reject};
use super::owners;
use crate::app::run_blocking;
use crate::problem::{ApiError, ApiResult};
use crate::routes::pools::bookings::{apply_now, describe_refusal};
use crate::routes::pools::run_quotas::fork_with_time;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_api::{PolicyItem, PolicyKind};
use tidegate_reconcile::policy::objects::{PolicyObject, find_pool, list_objects};
use tidegate_reconcile::policy::{PolicyPlan, PolicyStep};
use tidegate_scheduler::State;
use tidegate_scheduler::access::{AccessRole, Requester, SERVER_USER, principal};

const MAX_ITEMS: usize = 10_000;
/// The maximum number of passes over the items. The longest chain of dependencies is that of quotas of VMs, which have
/// three levels.
const MAX_PASSES: usize = 4;

pub(super) struct PolicyRehearsal {
    before: State,
    after: State,
    steps: Vec<PolicyStep>,
    /// The index of the item that defines each [normalized](PolicyObject::normalize) object.
    named: BTreeMap<PolicyObject, usize>,
}

enum PolicyTask {
    Put(usize),
    Delete(Box<PolicyObject>),
}

impl PolicyRehearsal {
    pub(super) async fn run(request: &PolicyRequest<'_>) -> ApiResult<PolicyPlan> {
        let items = &request.policy.items;
        if items.len().max(request.policy.skipped.len()) > MAX_ITEMS {
            return Err(reject(format!("a policy has at most {MAX_ITEMS} items; apply it in parts")));
        }
        let (mut before, now) = request.app.read(fork_with_time).await?;
        apply_now(&mut before, now, None, None)?;
        let mut rehearsal =
            PolicyRehearsal { after: before.fork(), before, steps: Vec::new(), named: BTreeMap::new() };
        let order = BTreeSet::from_iter(items.iter().enumerate().map(|(at, item)| (item.kind, at)));
        let mut tasks = Vec::from_iter(order.into_iter().map(|(_, at)| PolicyTask::Put(at)));
        let mut result = rehearsal.complete(request, &mut tasks).await;
        if request.policy.prune {
            let deletions = rehearsal.list_deletions(request)?;
            rehearsal.refuse_pruning_skipped(request, &deletions).await?;
            tasks.extend(deletions.into_iter().map(|object| PolicyTask::Delete(Box::new(object))));
            result = rehearsal.complete(request, &mut tasks).await;
        }
        result?;
        let PolicyRehearsal { before, after, steps, .. } = rehearsal;
        let owners = owners::check_remaining(request.app, &before, &after)?;
        Ok(PolicyPlan { before, after, steps, owners })
    }

    async fn refuse_pruning_skipped(
        &self,
        request: &PolicyRequest<'_>,
        deletions: &[PolicyObject],
    ) -> ApiResult<()> {
        let deletions = BTreeSet::from_iter(deletions.iter().map(PolicyObject::normalize));
        for (at, item) in request.policy.skipped.iter().enumerate() {
            if let Some(object) = Box::pin(request.identify_skipped(&self.before, item)).await
                && deletions.contains(&object.normalize())
            {
                object.check_visible(&self.before, request.caller.user())?;
                let (kind, _, name) = object.identify();
                let detail =
                    format!("{} {name} would be pruned, although a skipped file defines it", kind.name());
                return Err(reject(detail).at(format!("skipped[{at}]")));
            }
        }
        Ok(())
    }

    /// Performs `tasks`, and leaves those that fail. A refused task is tried again after the others, because a booking or
    /// a quota may fit only once another one has shrunk.
    async fn complete(&mut self, request: &PolicyRequest<'_>, tasks: &mut Vec<PolicyTask>) -> ApiResult<()> {
        let mut result = Ok(());
        for _ in 0..MAX_PASSES {
            let count = tasks.len();
            result = Ok(());
            for task in std::mem::take(tasks) {
                if let Err(error) = Box::pin(self.perform(request, &task)).await {
                    result = result.and(Err(locate(error, &task, &request.policy.items)));
                    tasks.push(task);
                }
            }
            if tasks.len() == count {
                break;
            }
        }
        result
    }

    async fn perform(&mut self, request: &PolicyRequest<'_>, task: &PolicyTask) -> ApiResult<()> {
        let mut step = match task {
            PolicyTask::Delete(object) => PolicyStep::delete(&self.after, PolicyObject::clone(object)),
            PolicyTask::Put(at) => {
                let step = request.translate(&self.after, &request.policy.items[*at]).await?;
                let first = *self.named.entry(step.object.normalize()).or_insert(*at);
                if first != *at {
                    let other = &request.policy.items[first].name;
                    let is_same = *other == request.policy.items[*at].name;
                    let spelling = if is_same { String::new() } else { format!(", also as {other:.300}") };
                    return Err(reject(format!("it is defined twice{spelling}; remove one definition")));
                }
                PolicyStep { item: Some(*at), ..step }
            }
        };
        step.object.check_visible(&self.before, request.caller.user())?;
        let (state, requester, zone) = (self.after.fork(), request.caller.requester(), request.zone.clone());
        let (state, step) = run_blocking(move || {
            let apply = |by: Option<Requester>| {
                let mut fork = state.fork();
                for command in &step.commands {
                    apply_now(&mut fork, state.moment(), Some(command.clone()), by.clone())
                        .map_err(|refusal| describe_refusal(refusal, &zone))?;
                }
                ApiResult::Ok(fork)
            };
            // An unchanged item needs no right to change it, so that an operator can apply files that also have roles.
            if let Ok(fork) = apply(None)
                && step.object.describe(&fork)? == step.object.describe(&state)?
            {
                step.commands.clear();
                return ApiResult::Ok((state, step));
            }
            let fork = apply(requester)?;
            Ok((fork, step))
        })
        .await?;
        self.after = state;
        self.steps.push(step);
        Ok(())
    }

    /// Lists what the policy does not name. Pools, users, roles and quotas of VMs are often managed elsewhere, so they are
    /// deleted only by a policy that has some.
    fn list_deletions(&self, request: &PolicyRequest<'_>) -> ApiResult<Vec<PolicyObject>> {
        let covered = BTreeSet::from_iter(
            self.named.keys().map(PolicyObject::identify).map(|(kind, workspace, _)| (kind, workspace)),
        );
        let (state, caller) = (&self.before, principal::user_of(request.caller.user()));
        let mentioned = BTreeSet::from_iter(
            request.policy.items.iter().flat_map(list_mentioned_users).chain([caller, SERVER_USER]),
        );
        let mut deletions = Vec::new();
        for object in list_objects(state)
            .into_iter()
            .rev()
            .filter(|object| !self.named.contains_key(&object.normalize()))
        {
            let (kind, workspace, _) = object.identify();
            let has_workspace = covered.iter().any(|(_, other)| *other == workspace);
            let has_kind = covered.contains(&(kind, workspace));
            let is_deleted = match &object {
                PolicyObject::Team(..) | PolicyObject::Quota(_) | PolicyObject::Booking(..) => has_workspace,
                PolicyObject::Workspace(_) => {
                    has_workspace
                        && state.users().role(request.caller.user(), None) >= Some(AccessRole::Operator)
                }
                PolicyObject::VmQuota(_) => has_kind,
                PolicyObject::Pool(workspace, name) => {
                    has_kind
                        && find_pool(state, workspace, name).is_some_and(|(_, pool)| !pool.is_this_machine())
                }
                PolicyObject::Role(_, name) => {
                    name != caller
                        && (has_kind || (has_workspace && covered.contains(&(PolicyKind::User, None))))
                }
                PolicyObject::User(name) => {
                    // A user with a role in a workspace that the policy does not cover is not this policy's to delete.
                    let is_covered =
                        |own: &String| covered.iter().any(|(_, other)| other.as_ref() == Some(own));
                    let user =
                        state.users().get(name).filter(|_| has_kind && !mentioned.contains(name.as_str()));
                    user.is_some_and(|user| {
                        user.person().is_none() && user.roles.workspaces.keys().all(is_covered)
                    })
                }
            };
            if is_deleted && object.describe(state)?.is_some() {
                deletions.push(object);
            }
        }
        Ok(deletions)
    }
}

fn list_mentioned_users(item: &PolicyItem) -> impl Iterator<Item = &str> {
    let lists = ["members", "users"].into_iter().filter_map(|key| item.keys[key].as_array());
    lists
        .flatten()
        .filter_map(Value::as_str)
        .chain((item.kind == PolicyKind::Role).then_some(item.name.as_str()))
}

/// Adds the item that `error` is about.
fn locate(mut error: ApiError, task: &PolicyTask, items: &[PolicyItem]) -> ApiError {
    let (subject, key) = match task {
        PolicyTask::Put(at) => {
            let PolicyItem { kind, name, keys, .. } = &items[*at];
            let name = if name.is_empty() { keys.to_string() } else { name.clone() };
            (format!("{} {name:.300}", kind.name()), format!("items[{at}]"))
        }
        PolicyTask::Delete(object) => {
            let (kind, _, name) = object.identify();
            (format!("cannot delete {} {name}", kind.name()), "prune".to_owned())
        }
    };
    error.0.detail = format!("{subject}: {}", error.with_key());
    error.0.key = Some(key);
    error
}
