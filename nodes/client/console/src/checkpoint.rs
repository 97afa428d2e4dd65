//! Sets up new runs that start from the checkpoint of another.

use crate::error::CliError;
use crate::output::note;
use serde_json::json;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tidegate_api::{RunDetails, RunState};
use tidegate_client::Client;
use tidegate_spec::recorded::ORIGIN;
use tidegate_spec::{
    After, ArrayElements, CommandJob, DependsOn, ForkSource, JobProgram, PipelineDocument, SaveOrigin,
};
use tidegate_store::ContentAddress;

/// The maximum number of checkpoint addresses that fit into a job.
pub const MAX_ELEMENTS: u32 = 500;
/// How long a submission waits for a run that is storing its last checkpoint.
const MAX_STORING_WAIT: Duration = Duration::from_secs(600);

/// Splits `RUN` or `RUN@SAVE` into the name and the number of the save.
pub fn split_save(source: &str) -> Result<(&str, Option<u32>), CliError> {
    let Some((name, save)) = source.split_once('@') else { return Ok((source, None)) };
    let save = save.parse().map_err(|_| {
        CliError::Usage(format!(
            "write the number of a save after `@`; `tidegate run saves {name}` lists them"
        ))
    })?;
    Ok((name, Some(save)))
}

/// Returns the `RUN` or `RUN@SAVE` that `run` continues, if it continues one.
pub fn find_origin(run: &RunDetails) -> Option<&str> {
    run.properties.get(ORIGIN)?.as_deref()
}

/// Names the run and the save that `run` continues, if it continues one.
pub fn describe_origin(run: &RunDetails) -> Option<String> {
    let origin = crate::printable::one_line(find_origin(run)?);
    Some(match origin.split_once('@') {
        Some((name, save)) => format!("run {name}, from its save {save}"),
        None => format!("run {origin}"),
    })
}

/// Makes `job` start from the checkpoints of `source`, which is `RUN` or `RUN@SAVE`, and use the same datastore unless
/// the job names one.
pub fn begin_from(
    client: &Client,
    source: &str,
    job: &mut CommandJob,
    count: Option<u32>,
) -> Result<(), CliError> {
    let (name, save) = split_save(source)?;
    let mut run = client.run(name, None)?;
    if run.summary.steps.is_some() {
        return Err(none(&run));
    }
    let is_deferred = save.is_none() && await_final_save(client, &mut run, job)?;
    let sources = match_elements(client, &run, job, count)?;
    job.fork = is_deferred.then(|| ForkSource { run: run.summary.name.clone(), elements: sources.clone() });
    // Only an ended run's last save is sure to be the one that is fetched below, and a session's files may be newer
    // than its last save.
    let has_one_last_save =
        run.summary.state.is_over() && (run.summary.count == 1 || run.gang.is_some()) && !is_session(&run);
    let number = if save.is_none() && has_one_last_save {
        client.list_saves(name, None)?.items.first().map(|save| save.number)
    } else {
        save
    };
    job.origin = Some(SaveOrigin { run: name.to_owned(), save: number });

    job.tidegate.checkpoints.clear();
    for &source in &sources {
        let kept = match (source, save) {
            (None, _) => None,
            (_, Some(number)) => Some(client.get_save(name, source, number)?),
            (_, None) => client.outputs(name, source)?.checkpoint,
        };
        let tree = kept.map(|kept| kept.tree.parse()).transpose().map_err(anyhow::Error::from)?;
        let mut address = tree.map(|tree| ContentAddress::Tree(tree).to_string());
        if address.is_some() && is_session(&run) && job.program.is_session() {
            // Unlike a download, the resume point has the permissions and all links of the session's files.
            address =
                client.get_resume_point(name, source.unwrap_or(0), save, None, None)?.checkpoint.or(address);
        }
        job.tidegate.checkpoints.push(address.unwrap_or_default());
    }
    match job.tidegate.checkpoints.iter().filter(|address| !address.is_empty()).count() {
        _ if is_deferred => note(format_args!(
            "the new run starts from the final checkpoint of run {name}, once that has ended"
        )),
        0 => return Err(none(&run)),
        some if some < sources.len() => {
            note(format_args!("{some} of {} elements get a checkpoint of run {name}", sources.len()))
        }
        _ if save.is_none() && !run.summary.state.is_over() => note(format_args!(
            "run {name} has not ended, so its present checkpoint is used; with `--after {name}` it would be the final one"
        )),
        _ => {}
    }
    // The files of the named run take the place of the home, which `--like` has copied from a session.
    job.tidegate.home = None;
    if is_session(&run) {
        check_session_files(client, name, job)?;
    }
    // A program that saved in its project would not find the checkpoint anywhere else.
    if job.tidegate.checkpoint_dir.is_none() && !job.program.is_session() {
        job.tidegate.checkpoint_dir = crate::run_files::find_checkpoint_dir(&run.job).map(str::to_owned);
    }
    if job.tidegate.checkpoint_store.is_none() {
        job.tidegate.checkpoint_store = store_of(&run).map(str::to_owned);
    }
    Ok(())
}

pub fn is_session(run: &RunDetails) -> bool {
    run.job["command"].as_str().is_some_and(|command| JobProgram::from_command(command).is_session())
}

/// Checks that `job` would keep the files of the session `name` private, and prints the notes about them.
fn check_session_files(client: &Client, name: &str, job: &CommandJob) -> Result<(), CliError> {
    if !job.program.is_session() {
        return Err(CliError::Usage(format!(
            "the files of session {name} are private, but every reader of the workspace can download a run's checkpoint; name \
             those that the run needs with `--include PATH=checkpoint:{name}/PATH`"
        )));
    }
    for text in client.list_saves(name, None)?.notes {
        note(format_args!("warning: of session {name}, {text}"));
    }
    Ok(())
}

/// Makes each trial of `sweep` start from the checkpoint of `source`, which is `RUN` or `RUN@SAVE`.
pub fn begin_trials_from(
    client: &Client,
    source: &str,
    sweep: &mut PipelineDocument,
) -> Result<(), CliError> {
    let (name, save) = split_save(source)?;
    let run = client.run(name, None)?;
    if run.summary.count > 1 && run.gang.is_none() {
        return Err(CliError::Usage(format!("trials start from one checkpoint, but run {name} is an array")));
    }
    if save.is_none() && !run.summary.state.is_over() {
        return Err(CliError::Usage(format!(
            "run {name} has not ended; choose one of its saves as `{name}@N`, which `tidegate run saves {name}{}` lists",
            client.workspace_option()
        )));
    }

    let mut trial = sweep.read_head()?;
    trial.tidegate.after.clear();
    begin_from(client, source, &mut trial, None)?;
    sweep.json["tidegate"]["checkpoints"] = json!(trial.tidegate.checkpoints);
    let inherited = [
        ("checkpoint_store", json!(trial.tidegate.checkpoint_store)),
        ("checkpoint_dir", json!(trial.tidegate.checkpoint_dir)),
    ];
    for (key, value) in inherited {
        if !value.is_null() && sweep.json.pointer(&format!("/tidegate/{key}")).is_none() {
            sweep.json["tidegate"][key] = value;
        }
    }
    sweep.json["properties"][ORIGIN] = json!(trial.origin.map(|origin| origin.to_string()));
    Ok(())
}

/// Sees to it that `job` misses no save of a `run` that it waits for, or that is stopping. Returns `true` if the job's
/// node has to look the checkpoint up, because the run will end only later.
fn await_final_save(client: &Client, run: &mut RunDetails, job: &mut CommandJob) -> Result<bool, CliError> {
    let name = run.summary.name.clone();
    if job.tidegate.after.iter().any(|after| after.run == name && after.on != DependsOn::Started) {
        return Ok(!run.summary.state.is_over());
    }
    // Such a run may be requeued, so a dependency on its end could hold the job for days.
    if run.summary.state == RunState::Finalizing {
        note(format_args!("waiting until run {name} has stored its last checkpoint"));
    }
    let started = Instant::now();
    while run.summary.state == RunState::Finalizing && started.elapsed() < MAX_STORING_WAIT {
        std::thread::sleep(Duration::from_millis(500));
        *run = client.run(&name, None)?;
    }
    let is_canceled = run.summary.state == RunState::CancelRequested;
    if is_canceled {
        job.tidegate.after.push(After { run: name, on: DependsOn::Ended, element: None });
    }
    Ok(is_canceled)
}

/// Returns the address of the datastore that has the checkpoints of `run`, or `None` if it uses none.
pub fn store_of(run: &RunDetails) -> Option<&str> {
    run.job["tidegate"]["data"]["checkpoints"]["address"].as_str()
}

/// Returns the element of `run` that each element of a new run continues. `job` and `count` are those of the new run.
fn match_elements(
    client: &Client,
    run: &RunDetails,
    job: &CommandJob,
    count: Option<u32>,
) -> Result<Vec<Option<u32>>, CliError> {
    let name = &run.summary.name;
    let elements = run.summary.count;
    if elements > MAX_ELEMENTS {
        return Err(CliError::Usage(format!(
            "run {name} has {elements} elements, and a new run can take the checkpoints of {MAX_ELEMENTS}; continue it with \
             `tidegate run retry {name}{}`",
            client.workspace_option()
        )));
    }
    let before = CommandJob::from_json(&run.job)?.tidegate.array;
    let now = &job.tidegate.array;
    if elements == 1 || before.is_none() && now.is_none() {
        return Ok((0..elements).map(Some).collect());
    }
    let value = |array: &Option<ArrayElements>, element: u32| {
        array
            .as_ref()
            .and_then(|array| array.get(element))
            .map_or_else(|| element.to_string(), |(_, value)| value)
    };
    let by_value: HashMap<String, u32> =
        (0..elements).map(|element| (value(&before, element), element)).collect();
    let new = 0..now.as_ref().map(ArrayElements::count).or(count).unwrap_or(1);
    let sources: Vec<Option<u32>> = new.map(|element| by_value.get(&value(now, element)).copied()).collect();
    if sources.iter().all(Option::is_none) {
        return Err(CliError::Usage(format!(
            "run {name} has no checkpoint for these elements; they are matched by index or value, so choose some of its own with `--array`"
        )));
    }
    Ok(sources)
}

pub fn none(run: &RunDetails) -> CliError {
    if run.summary.steps.is_none()
        && let Some(origin) = describe_origin(run)
    {
        return CliError::Usage(format!(
            "run {} has no checkpoint of its own; it continues {origin}",
            run.summary.name
        ));
    }
    let why = if run.summary.steps.is_some() {
        "each of its steps or trials has its own, so name one of those runs"
    } else if is_session(run) {
        "the files of a session are only for its owner and the workspace's operators; or it has left none, or they have expired"
    } else if crate::run_files::find_checkpoint_dir(&run.job).is_some() {
        "its command saved none in its `--checkpoint-dir`, or it has expired"
    } else {
        "its command saved none in $TIDEGATE_CHECKPOINT_DIR, or it has expired; `download`, `continue` and `--include run:NAME` \
         take its whole directory"
    };
    CliError::Usage(format!("run {} has no checkpoint: {why}", run.summary.name))
}
