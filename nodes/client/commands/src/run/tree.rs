//! Shows the runs and steps below a run.

use std::collections::HashMap;
use tidegate_api::{ChildView, RunState, RunSummary};
use tidegate_console::follow::steps::late_attempt;
use tidegate_console::run_cost::format_run_cost;
use tidegate_console::table::{between, table_without_empty};

/// Formats how many of the run's children have ended, such as `3/5 steps (1 failed)`. Returns `None` if the run has no
/// children.
pub(super) fn progress(run: &RunSummary) -> Option<String> {
    let counts = run.children?;
    let over = counts.completed + counts.failed + counts.canceled;
    // A sweep is the only parent with steps that also has a command.
    let kind = if run.command.is_some() { "trials" } else { "steps" };
    let all = run
        .steps
        .map_or(format!("{} children", over + counts.queued + counts.running), |all| format!("{all} {kind}"));
    let failed = (counts.failed > 0).then(|| format!(" ({} failed)", counts.failed));
    Some(format!("{over}/{all}{}", failed.unwrap_or_default()))
}

/// Formats a table with one row for each descendant of `root`, indented by its depth.
pub(super) fn table(root: &RunSummary, tree: &[ChildView]) -> String {
    let steps: HashMap<_, _> =
        tree.iter().filter_map(|child| Some(((&child.parent, child.step.as_ref()?), child.state))).collect();
    let mut parents: HashMap<_, _> =
        tree.iter().filter_map(|child| Some((child.name.as_ref()?, child.state?))).collect();
    parents.insert(&root.name, root.state);
    let row = |child: &ChildView| {
        let is_missing =
            |need: &&String| steps.get(&(&child.parent, *need)) != Some(&Some(RunState::Completed));
        let missing: Vec<&str> = child.needs.iter().filter(is_missing).map(String::as_str).collect();
        let needs = (!missing.is_empty()).then(|| format!("needs {}", missing.join(", ")));
        let (state, note) = match child.state {
            None if parents.get(&child.parent).is_some_and(|state| state.is_over()) => {
                ("not started".to_owned(), needs)
            }
            None => (
                "waiting".to_owned(),
                needs.or_else(|| root.held.then(|| format!("run {} is held", root.name))),
            ),
            Some(RunState::Completed) if child.reused_from.is_some() => {
                ("Completed".to_owned(), child.result.clone())
            }
            Some(state) => {
                let result = child.result.clone().filter(|_| state != RunState::Completed);
                let why = child.not_reused.as_ref().map(|why| format!("not reused: {why}"));
                let attempt = late_attempt(child).map(|attempt| format!(" {attempt}")).unwrap_or_default();
                (format!("{state}{attempt}{}", if child.held { " (held)" } else { "" }), result.or(why))
            }
        };
        let indent = "  ".repeat(child.depth.saturating_sub(1) as usize);
        let started = child.started_at.as_ref().filter(|_| child.reused_from.is_none());
        [
            child.step.as_ref().or(child.name.as_ref()).map(|name| format!("{indent}{name}")),
            child.name.clone().filter(|_| child.step.is_some()),
            Some(state),
            child.pool.clone(),
            started.map(|from| between(Some(from), child.ended_at.as_ref())),
            child.cost.as_ref().map(format_run_cost),
            note,
        ]
        .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
    };
    let headings = [
        if root.steps.is_some() { "STEP" } else { "CHILD" },
        "RUN",
        "STATE",
        "POOL",
        "DURATION",
        "COST",
        "NOTE",
    ];
    table_without_empty(
        headings,
        tree.iter().map(row).collect(),
        &["RUN", "POOL", "DURATION", "COST", "NOTE"],
    )
}
