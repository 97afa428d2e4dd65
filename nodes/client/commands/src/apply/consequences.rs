//! Formats what follows from a change of policy.

use super::policy::name_kind;
use tidegate_api::{
    AffectedRunView, PolicyApplied, PolicyChange, PolicyConsequence, PolicyItemEffect, PolicyKind,
    PrunedPoolView,
};
use tidegate_console::table::count;

/// The maximum number of runs that each list names.
const MAX_RUNS_SHOWN: usize = 20;

pub(super) fn format_losses(applied: &PolicyApplied) -> Vec<String> {
    format_items("applying the earlier files will not undo this:", &applied.irreversible)
}

pub(super) fn format_outcomes(applied: &PolicyApplied, is_dry_run: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for PrunedPoolView { pool, machines, .. } in &applied.machines_without_pool {
        lines.push(format!("{} without a pool: {}", count(machines.len(), "machine"), machines.join(", ")));
        lines.push(format!(
            "  they stay joined, and get no runs until pool {pool} is applied again; `tidegate pool delete {pool}` expels them"
        ));
    }
    lines.extend(format_items("these quotas no longer apply to anybody:", &applied.unused_quotas));

    let changes_user = |change: &PolicyChange| {
        change.kind == PolicyKind::User && change.effect != PolicyItemEffect::Unchanged
    };
    if !applied.owners.is_empty() && applied.changes.iter().any(changes_user) {
        lines.push(format!("owners who can still sign in: {}", applied.owners.join(", ")));
    }

    let loss_of_rights = if is_dry_run { "would lose rights" } else { "lost rights" };
    let mut runs = format_runs(loss_of_rights, &applied.runs_without_rights);
    runs.extend(format_runs("would be stopped and queued again", &applied.stopped));
    runs.extend(format_runs("could no longer start", &applied.blocked));
    if runs.is_empty() && is_dry_run {
        runs.push("no run would be stopped or kept from starting".to_owned());
    }
    [lines, runs].concat()
}

fn format_items(heading: &str, items: &[PolicyConsequence]) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![heading.to_owned()];
    for PolicyConsequence { kind, name, detail, .. } in items {
        lines.push(format!("  {} {name}: {detail}", name_kind(*kind)));
    }
    lines
}

fn format_runs(effect: &str, runs: &[AffectedRunView]) -> Vec<String> {
    if runs.is_empty() {
        return Vec::new();
    }
    let mut lines = vec![format!("{} {effect}:", count(runs.len(), "run"))];
    for run in runs.iter().take(MAX_RUNS_SHOWN) {
        lines.push(format!("  {} of {}: {}", run.name, run.owner, run.reason));
    }
    if runs.len() > MAX_RUNS_SHOWN {
        lines.push("  and more, which `-o json` lists".to_owned());
    }
    lines
}
