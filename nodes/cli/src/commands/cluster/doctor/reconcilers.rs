//! Finds a controller's failed reconcilers, and the work on which the reconcilers are blocked.

use super::checks::{DoctorFinding, Severity};
use crate::table::{count, span};
use tidegate_api::{ReconcilerView, VitalsView};

const CHECK: &str = "reconcilers";
/// The number of seconds after its last failure for which a reconciler that is running again is still reported.
const REMEMBERED_SECONDS: u64 = 3600;
/// The maximum number of blockages that are named. Many blockages usually have one cause, so only the oldest are named.
const NAMED_BLOCKAGES: usize = 5;

pub(super) fn findings(vitals: &VitalsView) -> Vec<DoctorFinding> {
    let controller = vitals.controller;
    let mut found: Vec<_> =
        vitals.reconcilers.iter().filter_map(|reconciler| failure(controller, reconciler)).collect();
    let warning = |text: String, remedy: &str| DoctorFinding {
        check: CHECK,
        result: Severity::Warning,
        text: format!("c{controller}: {text}"),
        remedy: remedy.to_owned(),
    };
    for blockage in vitals.blockages.iter().take(NAMED_BLOCKAGES) {
        found.push(warning(blockage.to_string(), "remove that cause; the work then continues by itself"));
    }
    if vitals.blockages.len() > NAMED_BLOCKAGES {
        let text = format!("{} runs and assets are held up in all", vitals.blockages.len());
        found.push(warning(text, "`GET /api/v1/vitals` there lists them under `blockages`"));
    }
    found
}

fn failure(controller: u64, reconciler: &ReconcilerView) -> Option<DoctorFinding> {
    let ago = reconciler.seconds_since_failure.filter(|ago| *ago < REMEMBERED_SECONDS)?;
    let state = if reconciler.up { "runs" } else { "is down" };
    Some(DoctorFinding {
        check: CHECK,
        result: if reconciler.up { Severity::Warning } else { Severity::Failed },
        text: format!(
            "c{controller}: the `{}` reconciler {state} after {}; {} ago {}",
            reconciler.name,
            count(reconciler.failures as usize, "failure"),
            span(ago as f64),
            reconciler.last_failure.as_deref()?
        ),
        remedy: format!("it tries again by itself; please report this bug with the log of c{controller}"),
    })
}
