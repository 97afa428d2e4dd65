//! Writes the error of a command as JSON, from which the Python package builds its exceptions.

use super::CliError;
use crate::output::note;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{ErrorKind, Write};
use tidegate_os::env_vars;
use tidegate_spec::{SpecError, SpecProblem};

/// Writes `error` as JSON to the file named by `TIDEGATE_ERROR_FILE`, if the calling program has created that file.
pub fn write(error: &CliError) {
    let Some(path) = std::env::var_os(env_vars::TIDEGATE_ERROR_FILE) else { return };
    let report =
        json!({"problem": error.refusal(), "findings": list_findings(error), "run": error.run_in_doubt()});
    let file = File::options().write(true).truncate(true).open(&path);
    // Ignore a missing file: a server started in the background inherits the variable and outlives the report file.
    if let Err(error) = file.and_then(|mut file| file.write_all(report.to_string().as_bytes()))
        && error.kind() != ErrorKind::NotFound
    {
        note(format_args!("warning: cannot write {}: {error}", path.display()));
    }
}

/// Returns the mistakes in a file that `error` reports, each with its position if that is known.
pub(super) fn list_findings(error: &CliError) -> Vec<Value> {
    match error {
        CliError::Explained(error, _) => list_findings(error),
        CliError::Spec(errors) => errors.iter().map(to_finding).collect(),
        CliError::RefusedAt { problem, located } => {
            let others = problem.findings.iter().skip(1).map(|other| json!({"what": other.detail}));
            std::iter::once(to_finding(located)).chain(others).collect()
        }
        _ => Vec::new(),
    }
}

/// Converts `error` to a JSON finding. Advice on how to write a file is useless to a caller that wrote none, so the
/// `needs` field replaces it.
fn to_finding(error: &SpecError) -> Value {
    let (what, needs) = match error.problem() {
        SpecProblem::NeedsData { what } => (what.clone(), Some("data")),
        SpecProblem::NeedsLiteral { what } => (what.clone(), Some("literal")),
        other => (other.to_string(), None),
    };
    let place = error.place();
    json!({"file": place.file, "line": place.line, "key": place.key, "what": what, "needs": needs})
}
