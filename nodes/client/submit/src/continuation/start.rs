//! Finds the checkpoints from which a continued run starts.

use super::Continuation;
use std::fmt;
use tidegate_console::checkpoint::{MAX_ELEMENTS, describe_origin, store_of};
use tidegate_console::error::CliError;
use tidegate_console::table::count;
use tidegate_spec::{CommandJob, SaveOrigin};

pub(super) struct StartingPoint {
    run: String,
    /// The number of the save, unless the run is an array whose elements each have their own.
    save: Option<u32>,
    /// The job's `tidegate.checkpoints`, or `None` if the new run starts where the earlier one did.
    checkpoints: Option<Vec<String>>,
    /// Whether the earlier run was itself to start from a checkpoint.
    is_fork: bool,
    /// The description of the checkpoint from which the earlier run started, if it has recorded that.
    earlier_origin: Option<String>,
    /// The number of elements, if several of an array are continued.
    array_size: Option<usize>,
    store: Option<String>,
}

impl StartingPoint {
    /// Asks for the present checkpoints. `job` is that of the earlier run.
    pub(super) fn fetch(
        continuation: &Continuation<'_>,
        job: &CommandJob,
        new_job: &CommandJob,
    ) -> Result<Self, CliError> {
        let Continuation { client, run, elements, save, .. } = continuation;
        let name = &run.summary.name;
        let checkpoint_dir = new_job.tidegate.checkpoint_dir.as_deref();
        let changed_code =
            new_job.code.as_ref().filter(|code| Some(*code) != job.code.as_ref()).map(|code| code.as_str());
        let mut points = Vec::new();
        for &element in elements {
            points.push(client.get_resume_point(name, element, *save, checkpoint_dir, changed_code)?);
        }
        let array_size = Some(elements.len()).filter(|size| continuation.is_array() && *size > 1);
        let save = if array_size.is_some() { None } else { points.first().and_then(|point| point.save) };
        let mut start = StartingPoint {
            run: name.clone(),
            save,
            checkpoints: None,
            is_fork: !job.tidegate.checkpoints.is_empty(),
            earlier_origin: if job.tidegate.checkpoints.is_empty() { None } else { describe_origin(run) },
            array_size,
            store: store_of(run).map(str::to_owned),
        };
        if !continuation.is_array() && points.iter().all(|point| point.checkpoint.is_none()) {
            return Ok(start);
        }

        let mut checkpoints = Vec::new();
        for (&element, point) in elements.iter().zip(points) {
            checkpoints.push(match point.checkpoint {
                Some(own) => own,
                None => find_first_checkpoint(continuation, job, element)?,
            });
        }
        if checkpoints.iter().all(String::is_empty) {
            checkpoints.clear();
        }
        if checkpoints.len() > MAX_ELEMENTS as usize {
            return Err(CliError::Usage(format!(
                "a new run can take the checkpoints of {MAX_ELEMENTS} elements, not of {}; `tidegate run retry {name}{}` \
                 resumes them without a change",
                checkpoints.len(),
                client.workspace_option()
            )));
        }
        start.checkpoints = Some(checkpoints);
        Ok(start)
    }

    /// Returns a copy of `job` that starts here, and records that.
    pub(super) fn apply(&self, job: &CommandJob) -> CommandJob {
        let mut job = job.clone();
        job.origin = Some(SaveOrigin { run: self.run.clone(), save: self.save });
        if let Some(checkpoints) = &self.checkpoints {
            job.fork = None;
            job.tidegate.checkpoints.clone_from(checkpoints);
        }
        if job.tidegate.checkpoint_store.is_none() && !job.tidegate.checkpoints.is_empty() {
            job.tidegate.checkpoint_store.clone_from(&self.store);
        }
        job
    }
}

/// Returns the checkpoint that an element without one of its own was to start from, or an empty string.
fn find_first_checkpoint(
    continuation: &Continuation<'_>,
    job: &CommandJob,
    element: u32,
) -> Result<String, CliError> {
    if let Some(fork) = &job.fork
        && let Some(source) = fork.find_element(element)
    {
        let checkpoint = continuation.client.outputs(&fork.run, Some(source))?.checkpoint;
        return Ok(checkpoint.map(|files| format!("tree:{}", files.tree)).unwrap_or_default());
    }
    Ok(match &job.tidegate.checkpoints[..] {
        [shared] => shared.clone(),
        each => each.get(element as usize).cloned().unwrap_or_default(),
    })
}

impl fmt::Display for StartingPoint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let run = &self.run;
        let stored = self.checkpoints.iter().flatten().filter(|address| !address.is_empty()).count();
        match (self.array_size, self.save) {
            (Some(size), _) => {
                write!(
                    out,
                    "{} of run {run} again, {stored} of them from a checkpoint",
                    count(size, "element")
                )
            }
            (None, Some(save)) => write!(out, "from save {save} of run {run}"),
            (None, None) if stored > 0 => write!(out, "from the last stored files of run {run}"),
            (None, None) if let Some(origin) = &self.earlier_origin => {
                write!(out, "where run {run} did ({origin}), because that has not saved since")
            }
            (None, None) if self.is_fork => {
                write!(out, "where run {run} did, because that has stored no files")
            }
            (None, None) => write!(out, "from the beginning, because run {run} has stored no files"),
        }
    }
}
