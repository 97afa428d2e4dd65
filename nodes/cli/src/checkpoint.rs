//! Explains how to continue from the checkpoint of a run, and sets up new runs that start from one.

use crate::error::CliError;
use crate::output::note;
use crate::table::{count, size};
use std::collections::HashMap;
use tidegate_api::RunDetails;
use tidegate_client::Client;
use tidegate_spec::{ArrayElements, CommandJob};
use tidegate_store::ContentAddress;

/// The maximum number of checkpoint addresses that fit into a job.
const MAX_ELEMENTS: u32 = 500;

/// Prints a note on how to continue, if the first element of the ended run `name` has a checkpoint.
pub(crate) fn note_after_end(client: &Client, name: &str) {
    // Ignore errors here, so that a failure to fetch this hint does not hide the run's result.
    let Some(kept) = client.outputs(name, None).ok().and_then(|list| list.checkpoint) else { return };
    let run = format!("{name}{}", client.workspace_option());
    note(format_args!(
        "its checkpoint is kept ({}, {}): `tidegate run retry {run}` continues from it, with more time after \
         `tidegate run set {run} time=TIME`; `tidegate run download {run} --checkpoint` fetches it",
        count(kept.files as usize, "file"),
        size(kept.bytes)
    ));
}

/// Makes `job` start from the checkpoints of the run `name`, and use the same datastore unless the job names one.
pub(crate) fn begin_from(
    client: &Client,
    name: &str,
    job: &mut CommandJob,
    count: Option<u32>,
) -> Result<(), CliError> {
    let run = client.run(name, None)?;
    if run.summary.steps.is_some() {
        return Err(none(&run));
    }
    job.tidegate.checkpoints = fetch_addresses(client, &run, job, count)?;
    if job.tidegate.checkpoint_store.is_none() {
        job.tidegate.checkpoint_store = store_of(&run).map(str::to_owned);
    }
    Ok(())
}

/// Returns the address of the datastore that has the checkpoints of `run`, or `None` if it uses none.
pub(crate) fn store_of(run: &RunDetails) -> Option<&str> {
    run.job["tidegate"]["data"]["checkpoints"]["address"].as_str()
}

/// Returns the value of `tidegate.checkpoints` with which a new run starts where `run` has stopped. `job` and `count`
/// are those of the new run.
fn fetch_addresses(
    client: &Client,
    run: &RunDetails,
    job: &CommandJob,
    count: Option<u32>,
) -> Result<Vec<String>, CliError> {
    let name = &run.summary.name;
    let elements = run.summary.count;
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
        let tree = kept.map(|kept| kept.tree.parse()).transpose().map_err(anyhow::Error::from)?;
        addresses.push(tree.map(|tree| ContentAddress::Tree(tree).to_string()).unwrap_or_default());
    }
    if addresses.iter().all(String::is_empty) {
        return Err(none(run));
    }
    let before = CommandJob::from_json(&run.job)?.tidegate.array;
    let now = &job.tidegate.array;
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
        0 => {
            return Err(CliError::Usage(format!(
                "run {name} has no checkpoint for these elements; they are matched by index or value, so choose some of its own with `--array`"
            )));
        }
        some if some < addresses.len() => {
            note(format_args!("{some} of {} elements get a checkpoint of run {name}", addresses.len()))
        }
        _ => {}
    }
    Ok(addresses)
}

pub(crate) fn none(run: &RunDetails) -> CliError {
    let why = if run.summary.steps.is_some() {
        "each of its steps or trials has its own, so name one of those runs"
    } else {
        "its command saved none in $TIDEGATE_CHECKPOINT_DIR, or it has expired"
    };
    CliError::Usage(format!("run {} has no checkpoint: {why}", run.summary.name))
}
