//! Reports what a policy changes, and which runs that harms.

use super::commands::PolicyStep;
use super::objects::PolicyObject;
use super::rehearsal::PolicyRehearsal;
use crate::problem::ApiResult;
use crate::routes::pools::{bookings, quotas, run_quotas};
use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_api::{AffectedRunView, KeyDifference, PolicyApplied, PolicyChange, PolicyItemEffect};
use tidegate_scheduler::Limits;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::forecast::{Fork, list_newly_blocked, list_newly_stopped};
use tidegate_scheduler::ids::RunId;
use tidegate_spec::hide_passwords_in;

/// Reports the changes together with the affected runs that `user` may see.
pub(super) fn preview(rehearsal: &PolicyRehearsal, limits: &Limits, user: &str) -> ApiResult<PolicyApplied> {
    let (changes, PolicyRehearsal { before, after, steps, .. }) = (list_changes(rehearsal)?, rehearsal);
    if steps.iter().all(|step| step.commands.is_empty()) {
        return Ok(PolicyApplied { changes, ..PolicyApplied::default() });
    }
    let describe = |runs: BTreeMap<RunId, String>| {
        Vec::from_iter(runs.into_iter().filter_map(|(id, reason)| {
            let run = before.run(id)?;
            let workspace = before.workspace_name(run.workspace).to_owned();
            before.users().role(user, Some(&workspace))?;
            Some(AffectedRunView {
                workspace,
                name: run.name.to_string(),
                owner: before.owner(id).to_owned(),
                reason,
            })
        }))
    };
    let [old, new] = [before, after].map(|state| Fork::of_state(state, limits.clone()));
    Ok(PolicyApplied {
        changes,
        stopped: describe(list_newly_stopped(&old, &new)),
        blocked: describe(list_newly_blocked(before, after)),
    })
}

pub(super) fn list_changes(rehearsal: &PolicyRehearsal) -> ApiResult<Vec<PolicyChange>> {
    let describe = |step: &PolicyStep| {
        let (old, new) = (step.object.describe(&rehearsal.before)?, step.object.describe(&rehearsal.after)?);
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
        let warnings = [step.warnings.clone(), list_warnings(rehearsal, step)?].concat();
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
    rehearsal.steps.iter().map(describe).collect()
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
    PolicyRehearsal { before, after, .. }: &PolicyRehearsal,
    step: &PolicyStep,
) -> ApiResult<Vec<String>> {
    Ok(match (step.commands.first(), &step.object) {
        (Some(ClientCommand::SetRunQuota(change)), _) => {
            run_quotas::warnings::list_warnings(after, change, &after.run_quota().list_accounts(after.moment()))
        }
        (Some(ClientCommand::SetQuota { key, .. }), _) => quotas::list_warnings(after, key),
        (Some(ClientCommand::ChangeTeam(change)), _) => Vec::from_iter(change.add.iter().filter_map(|user| {
            let (old, teams) = (*before.list_teams_of(user, &change.workspace).first()?, after.list_teams_of(user, &change.workspace));
            let is_moved = *teams.first()? == change.team && teams[1..].contains(&old) && !change.default_for.contains(user);
            is_moved.then(|| format!("it replaces {old} as the default team of {user}; to keep that, give team {old} `default_for: [{user}]`"))
        })),
        (Some(_), PolicyObject::Booking(workspace, name)) => match after.find_booking(workspace, name) {
            Some(stored) => bookings::view::build(after, stored, after.wall())?.warnings,
            None => Vec::new(),
        },
        (Some(_), PolicyObject::User(name)) if step.item.is_none() => {
            vec![format!("the user's runs, schedules and personal bookings stay; `tidegate user delete {name} --purge` removes them")]
        }
        _ => Vec::new(),
    })
}
