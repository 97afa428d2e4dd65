//! The checkpoints of runs: how to go on from them, and new runs that do.

use crate::error::CliError;
use crate::output::note;
use crate::table::{count, size};
use std::collections::HashMap;
use tidegate_client::Client;
use tidegate_spec::{ArrayElements, CommandJob};

/// A job has room for the addresses of this many checkpoints.
const MAX_ELEMENTS: u32 = 500;

/// Says how to go on, if the first element of a run that has ended has a checkpoint.
pub(crate) fn note_after_end(client: &Client, name: &str) {
    // The result of the run must not be hidden by an error of this advice.
    let Some(kept) = client.outputs(name, None).ok().and_then(|list| list.checkpoint) else { return };
    let run = format!("{name}{}", client.workspace_option());
    note(format_args!(
        "its checkpoint is kept ({}, {}): `tidegate run retry {run}` continues from it, with more time after \
         `tidegate run set {run} time=TIME`; `tidegate run download {run} --checkpoint` fetches it",
        count(kept.files as usize, "file"),
        size(kept.bytes)
    ));
}

/// The value of `tidegate.checkpoints` with which a new run begins where this one has stopped. `job` and `count` are those
/// of the new run.
pub(crate) fn addresses(
    client: &Client,
    name: &str,
    job: &CommandJob,
    count: Option<u32>,
) -> Result<Vec<String>, CliError> {
    let elements = client.run_status(name)?.count;
    if elements > MAX_ELEMENTS {
        return Err(CliError::Usage(format!(
            "run {name} has {elements} elements, and a new run can take the checkpoints of {MAX_ELEMENTS}; continue it with \
             `tidegate run retry {name}{}`",
            client.workspace_option()
        )));
    }
    let mut addresses = Vec::new();
    for element in 0..elements {
        let kept = client.outputs(name, Some(element))?.checkpoint;
        addresses.push(kept.map(|kept| format!("tree:{}", kept.tree)).unwrap_or_default());
    }
    let (before, now) =
        (CommandJob::from_json(&client.run(name, None)?.job)?.tidegate.array, &job.tidegate.array);
    if elements > 1 && (before.is_some() || now.is_some()) {
        let value = |array: &Option<ArrayElements>, element: u32| {
            array
                .as_ref()
                .and_then(|array| array.get(element))
                .map_or_else(|| element.to_string(), |(_, value)| value)
        };
        let by_value: HashMap<String, String> =
            (0..).map(|element| value(&before, element)).zip(addresses).collect();
        let new = 0..now.as_ref().map(ArrayElements::count).or(count).unwrap_or(1);
        addresses =
            new.map(|element| by_value.get(&value(now, element)).cloned().unwrap_or_default()).collect();
    }
    match addresses.iter().filter(|address| !address.is_empty()).count() {
        0 => return Err(none(name)),
        some if some < addresses.len() => {
            note(format_args!("{some} of {} elements get a checkpoint of run {name}", addresses.len()))
        }
        _ => {}
    }
    Ok(addresses)
}

pub(crate) fn none(name: &str) -> CliError {
    CliError::Usage(format!(
        "run {name} has no checkpoint for these elements: its command saved none in $TIDEGATE_CHECKPOINT_DIR, or it has expired"
    ))
}
