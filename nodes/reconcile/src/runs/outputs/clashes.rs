//! Names the paths to which the instances of a distributed run have written different files.

use super::{DEFAULT_OUTPUT, OutputScope, RunOutputs};
use crate::error::ReconcileResult;
use crate::runs::live::LiveRun;
use crate::services::Services;
use tidegate_store::PathClash;

/// A note names at most so many files.
const NAMED: usize = 5;

/// A note for each output with such files, once the run has ended.
pub async fn clash_notes(app: &Services, run: &LiveRun) -> ReconcileResult<Vec<String>> {
    let mut notes = Vec::new();
    if run.gang.is_none() || !run.state.is_over() {
        return Ok(notes);
    }
    let outputs = RunOutputs::of(app, run.id, OutputScope::default()).await?;
    for output in outputs.names().into_iter().filter(|output| matches!(outputs.only_tree(*output), Ok(None))) {
        let name = output.unwrap_or(DEFAULT_OUTPUT);
        match outputs.files(app, output).await {
            Ok(files) if files.clashes.is_empty() => {}
            Ok(files) if outputs.is_file(output) => notes.push(format!(
                "output `{name}` is one file, but the instances wrote different ones: it is that of the lowest instance, and \
                 `tidegate run download {} --all --instance {}` fetches another",
                run.name, files.clashes[0].instance
            )),
            Ok(files) => notes.push(format!(
                "output `{name}`: instances wrote different files of one name; the lowest instance's has that name, and the \
                 others are beside it: {}",
                listed(&files.clashes)
            )),
            // Outputs can expire before their run.
            Err(problem) if problem.is_missing() => {}
            // The state of the run must be shown all the same.
            Err(problem) => notes.push(format!("output `{name}`: {problem}")),
        }
    }
    Ok(notes)
}

fn listed(clashes: &[PathClash]) -> String {
    let names: Vec<String> = clashes.iter().take(NAMED).map(|clash| format!("`{:.300}`", clash.kept_as)).collect();
    match clashes.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
