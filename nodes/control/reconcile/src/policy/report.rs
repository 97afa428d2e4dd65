//! Reports what a policy changes, and what follows from that.

use super::objects::{PolicyObject, find_pool};
use super::{PolicyPlan, PolicyStep, losses, outcomes};
use crate::capacity::{booking_view, quota_warnings, unknown_names, vm_quotas};
use crate::error::ReconcileResult;
use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_api::{
    AffectedRunView, KeyDifference, PolicyApplied, PolicyChange, PolicyConsequence, PolicyItemEffect,
};
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::forecast::{Fork, list_newly_blocked, list_newly_stopped};
use tidegate_scheduler::ids::RunId;
use tidegate_scheduler::{Limits, State};
use tidegate_spec::hide_passwords_in;

/// Reports the changes, and those of their consequences that `user` may see.
pub fn summarize(plan: &PolicyPlan, user: &str) -> ReconcileResult<PolicyApplied> {
    let PolicyPlan { before, after, .. } = plan;
    let mut applied = PolicyApplied { changes: list_changes(plan)?, ..PolicyApplied::default() };
    if before.users().role(user, None).is_some() {
        applied.owners.clone_from(&plan.owners);
    }
    if plan.changes_nothing() {
        return Ok(applied);
    }
    applied.irreversible = describe_items(before, user, losses::list(plan));
    applied.machines_without_pool = outcomes::list_pruned_pools(before, after);
    applied.runs_without_rights =
        describe_runs(before, user, outcomes::list_runs_without_rights(before, after));
    applied.unused_quotas = describe_items(before, user, outcomes::list_unused_quotas(before, after));
    Ok(applied)
}

/// Reports like [`summarize`], and also simulates which runs would be stopped or blocked.
pub fn preview(plan: &PolicyPlan, limits: &Limits, user: &str) -> ReconcileResult<PolicyApplied> {
    let PolicyPlan { before, after, .. } = plan;
    let mut applied = summarize(plan, user)?;
    if !plan.changes_nothing() {
        let [old, new] = [before, after].map(|state| Fork::of_state(state, limits.clone()));
        applied.stopped = describe_runs(before, user, list_newly_stopped(&old, &new));
        applied.blocked = describe_runs(before, user, list_newly_blocked(before, after));
    }
    Ok(applied)
}

fn describe_runs(state: &State, user: &str, runs: BTreeMap<RunId, String>) -> Vec<AffectedRunView> {
    let describe = |(id, reason)| {
        let run = state.run(id)?;
        let workspace = state.workspace_name(run.workspace).to_owned();
        state.users().role(user, Some(&workspace))?;
        Some(AffectedRunView {
            workspace,
            name: run.name.to_string(),
            owner: state.owner(id).to_owned(),
            reason,
        })
    };
    runs.into_iter().filter_map(describe).collect()
}

fn describe_items(state: &State, user: &str, items: Vec<(PolicyObject, String)>) -> Vec<PolicyConsequence> {
    let mut visible = Vec::new();
    for (object, detail) in items {
        if object.check_visible(state, user).is_ok() {
            let (kind, workspace, name) = object.identify();
            visible.push(PolicyConsequence { kind, workspace, name, detail });
        }
    }
    visible
}

fn list_changes(plan: &PolicyPlan) -> ReconcileResult<Vec<PolicyChange>> {
    let describe = |step: &PolicyStep| {
        let (old, new) = (step.object.describe(&plan.before)?, step.object.describe(&plan.after)?);
        let effect = match (&old, &new) {
            _ if step.is_skipped => PolicyItemEffect::Skipped,
            _ if old == new => PolicyItemEffect::Unchanged,
            (None, _) => PolicyItemEffect::Created,
            (_, None) => PolicyItemEffect::Deleted,
            _ => PolicyItemEffect::Changed,
        };
        let mut differences = Vec::new();
        compare("", &old.unwrap_or_default(), &new.unwrap_or_default(), &mut differences);
        let (kind, workspace, name) = step.object.identify();
        let mut warnings = [step.warnings.clone(), list_warnings(plan, step)?].concat();
        if effect == PolicyItemEffect::Created {
            warnings.extend(warn_of_similar_name(&plan.after, &step.object));
        }
        Ok(PolicyChange {
            item: step.item.map(|at| at as u32),
            kind,
            workspace,
            name,
            effect,
            differences,
            warnings,
        })
    };
    plan.steps.iter().map(describe).collect()
}

/// Adds the keys below `path` whose values differ to `found`.
fn compare(path: &str, old: &Value, new: &Value, found: &mut Vec<KeyDifference>) {
    let [old_keys, new_keys] =
        [old, new].map(|value| value.as_object().into_iter().flatten().map(|(key, _)| key));
    let keys = Vec::from_iter(new_keys.chain(old_keys.filter(|key| new.get(key.as_str()).is_none())));
    if keys.is_empty() && old != new && !path.is_empty() {
        let (mut before, mut after) = (old.clone(), new.clone());
        [&mut before, &mut after].into_iter().for_each(hide_passwords_in);
        found.push(KeyDifference { key: path.to_owned(), before, after });
    }
    for key in keys {
        let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        compare(&inner, &old[key], &new[key], found);
    }
}

/// Lists the warnings about a step that depend on the whole policy.
fn list_warnings(
    PolicyPlan { before, after, .. }: &PolicyPlan,
    step: &PolicyStep,
) -> ReconcileResult<Vec<String>> {
    Ok(match (step.commands.first(), &step.object) {
        (Some(ClientCommand::SetRunQuota(change)), _) => {
            quota_warnings::list_warnings(after, change, &after.run_quota().list_accounts(after.moment()))
        }
        (Some(ClientCommand::SetQuota { key, .. }), _) => vm_quotas::list_warnings(after, key),
        (Some(_), PolicyObject::Team(workspace, team)) if step.item.is_none() => {
            unknown_names::warn_of_deleted_team(after, workspace, team)
        }
        (Some(ClientCommand::ChangeTeam(change)), _) => Vec::from_iter(change.add.iter().filter_map(|user| {
            let (old, teams) = (*before.list_teams_of(user, &change.workspace).first()?, after.list_teams_of(user, &change.workspace));
            let is_moved = *teams.first()? == change.team && teams[1..].contains(&old) && !change.default_for.contains(user);
            is_moved.then(|| format!("it replaces {old} as the default team of {user}; to keep that, give team {old} `default_for: [{user}]`"))
        })),
        (Some(_), PolicyObject::Booking(workspace, name)) => match after.find_booking(workspace, name) {
            Some(stored) => booking_view::build(after, stored, after.wall())?.warnings,
            None => Vec::from_iter(warn_of_ended_maintenance(before, workspace, name)),
        },
        (_, PolicyObject::Pool(workspace, name)) => warn_of_unknown_names(after, workspace, name),
        (Some(_), PolicyObject::User(name)) if step.item.is_none() => {
            vec![format!("the user's runs, schedules and personal bookings stay; `tidegate user delete {name} --purge` removes them")]
        }
        _ => Vec::new(),
    })
}

fn warn_of_ended_maintenance(before: &State, workspace: &str, name: &str) -> Option<String> {
    let booking = &before.find_booking(workspace, name)?.booking;
    let has_begun = booking.list_windows_from(before.wall()).first()?.from <= before.wall();
    (booking.is_maintenance() && has_begun)
        .then(|| "this ends a maintenance that has begun, so its machines get runs again".to_owned())
}

fn warn_of_unknown_names(after: &State, workspace: &str, name: &str) -> Vec<String> {
    let Some((id, pool)) = find_pool(after, workspace, name) else { return Vec::new() };
    let fallbacks = pool.settings.policy.fallbacks.iter();
    let unknown = fallbacks.filter(|fallback| find_pool(after, workspace, fallback).is_none());
    let warnings =
        unknown.map(|fallback| format!("its fallback {fallback} is no pool, so no run moves there"));
    warnings.chain(unknown_names::list_warnings(after, id)).collect()
}

/// Warns of a user or team whose name differs from another's only in case. Unlike pools, these are two.
fn warn_of_similar_name(after: &State, object: &PolicyObject) -> Option<String> {
    let (name, all) = match object {
        PolicyObject::User(name) => (name, Vec::from_iter(after.users().iter().map(|(other, _)| other))),
        PolicyObject::Team(workspace, name) => {
            (name, Vec::from_iter(after.list_teams(workspace).map(|(other, _)| other)))
        }
        _ => return None,
    };
    let similar =
        all.into_iter().find(|other| *other != name.as_str() && other.eq_ignore_ascii_case(name))?;
    Some(format!("it is not the same as {similar}, because these names are case-sensitive"))
}
