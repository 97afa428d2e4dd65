//! Submits an array as one run for each task, named `JOB_INDEX`.
//!
//! The elements of a run each have one node, and share their dependencies. An array whose tasks have several nodes, or wait for
//! their counterparts in another array, therefore cannot be one run.

use super::dependencies::{CorrespondingArray, depend_on_runs};
use crate::{SubmitArgs, dry_run};
use tidegate_api::{SubmitAnswer, SubmitRequest};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::{follow, interrupt};
use tidegate_os::env_vars::{SLURM_ARRAY_JOB_ID, SLURM_ARRAY_TASK_ID, SLURM_JOB_ID, TIDEGATE_ARRAY_INDEX};
use tidegate_spec::{After, ArrayElements, CommandJob, DependsOn, Literal, SPLIT_ARRAY_LIMIT};

pub(crate) struct SplitArray<'a> {
    job: &'a CommandJob,
    array: &'a ArrayElements,
    counterparts: &'a [CorrespondingArray],
}

impl<'a> SplitArray<'a> {
    /// Returns `None` if the job can be one run.
    pub(crate) fn find(
        job: &'a CommandJob,
        counterparts: &'a [CorrespondingArray],
    ) -> Result<Option<SplitArray<'a>>, CliError> {
        let array = job
            .tidegate
            .array
            .as_ref()
            .filter(|array| job.tidegate.slurm.is_some() && array.bounds().is_some());
        let Some(array) = array else {
            let refusal = || CliError::Usage("`aftercorr` needs the indices of --array".to_owned());
            return if counterparts.is_empty() { Ok(None) } else { Err(refusal()) };
        };
        if counterparts.is_empty() && (job.instance_count() == 1 || array.count() == 1) {
            return Ok(None);
        }
        if array.count() > SPLIT_ARRAY_LIMIT {
            return Err(CliError::Usage(format!(
                "an array with several nodes for each task, or with `aftercorr`, can have up to {SPLIT_ARRAY_LIMIT} tasks, and this \
                 one has {}; submit it in parts",
                array.count()
            )));
        }
        Ok(Some(SplitArray { job, array, counterparts }))
    }

    /// Returns what a task waits for in other arrays.
    fn depend_on_counterparts(&self, index: u32) -> Vec<After> {
        let mut after = Vec::new();
        for CorrespondingArray(tasks) in self.counterparts {
            match tasks.iter().find(|task| task.index == Some(index)) {
                Some(task) => after.push(After {
                    run: task.run.clone(),
                    on: DependsOn::Completed,
                    element: task.element,
                }),
                // As in Slurm, a task without a counterpart waits for the whole array.
                None => after.extend(depend_on_runs(tasks, DependsOn::Completed)),
            }
        }
        after
    }

    /// Builds the job of one task of the array `id`.
    fn build_task(&self, id: &str, element: u32, index: u32) -> CommandJob {
        let mut task = self.job.clone();
        (task.name, task.tidegate.array, task.tidegate.max_concurrent) = (None, None, None);
        let count = self.array.count();
        let (min, max, step) = self.array.bounds().unwrap_or_default();
        let numbers = [
            (SLURM_ARRAY_TASK_ID, index),
            (TIDEGATE_ARRAY_INDEX, index),
            ("SLURM_ARRAY_TASK_COUNT", count),
            ("SLURM_ARRAY_TASK_MIN", min),
            ("SLURM_ARRAY_TASK_MAX", max),
            ("SLURM_ARRAY_TASK_STEP", step),
        ];
        // As in Slurm, the last task has the ID of the array itself.
        let task_id = id.parse::<u32>().ok().map(|first| u64::from(first) + u64::from((element + 1) % count));
        let numbers = numbers.into_iter().map(|(name, number)| (name, number.to_string()));
        let ids = task_id
            .map(|own| (SLURM_JOB_ID, own.to_string()))
            .into_iter()
            .chain([(SLURM_ARRAY_JOB_ID, id.to_owned())]);
        task.environment_variables
            .extend(numbers.chain(ids).map(|(name, value)| (name.to_owned(), Literal::Text(value))));
        task
    }

    /// Builds the requests. Under a limit of `k` tasks at once, each task waits for every `k`-th one before it, and not only
    /// for the nearest, which may be cancelled early.
    fn build_requests(&self, whole: &SubmitRequest, id: &str) -> Result<Vec<SubmitRequest>, CliError> {
        let lanes = self.job.tidegate.max_concurrent.map_or(usize::MAX, |max| max as usize);
        let mut requests: Vec<SubmitRequest> = Vec::new();
        for (element, (index, _)) in (0..).map_while(|element| Some((element, self.array.get(element)?))) {
            let mut task = self.build_task(id, element, index);
            let earlier = requests
                .iter()
                .skip(requests.len() % lanes)
                .step_by(lanes)
                .filter_map(|request| request.name.clone());
            task.tidegate.after.extend(self.depend_on_counterparts(index));
            task.tidegate.after.extend(earlier.map(|run| After { run, on: DependsOn::Ended, element: None }));
            let job = serde_json::to_value(&task).map_err(anyhow::Error::from)?;
            requests.push(SubmitRequest { name: Some(format!("{id}_{index}")), job, ..whole.clone() });
        }
        Ok(requests)
    }

    pub(crate) fn submit(
        &self,
        args: &SubmitArgs,
        format: OutputFormat,
        client: &Client,
    ) -> Result<(), CliError> {
        if args.stream {
            return Err(CliError::Usage(
                "the tasks of this array are separate runs; use --wait in place of --stream".to_owned(),
            ));
        }
        let whole = args.request(client, self.job, None)?;
        let id = whole.name.clone().unwrap_or_default();
        let requests = self.build_requests(&whole, &id)?;
        let first = requests.first().ok_or_else(|| CliError::Usage("the array has no task".to_owned()))?;
        if args.dry_run {
            return dry_run::run(format, client, first);
        }
        let answers = send_all(args, client, &requests)?;
        // Most warnings are the same for all tasks, but that of a cancelled one comes last among its own.
        let shared = &answers[0].warnings;
        let own =
            answers.iter().filter_map(|answer| answer.warnings.last().filter(|last| !shared.contains(last)));
        shared.iter().chain(own).for_each(|warning| note(format_args!("warning: {warning}")));
        if args.shows_hints() {
            note(format_args!("each task is a run of its own, such as {}", answers[0].name));
        }
        if !args.is_quiet {
            let answer = SubmitAnswer { name: id.clone(), ..answers[0].clone() };
            format.print(&answer, |_| format!("{}{id}{}", args.before_name, args.after_name))?;
        }
        super::print_held_notes(&id);
        if !args.wait {
            return Ok(());
        }
        interrupt::detach_with(format!("the runs of array {id} continue; `scancel {id}` cancels them"))?;
        let mut failures = Vec::new();
        for answer in &answers {
            failures.extend(args.conclude(client, answer, &follow::wait(client, &answer.name)?).err());
        }
        let rank = |failure: &CliError| if let CliError::Command(code) = failure { *code } else { 0 };
        failures.into_iter().max_by_key(rank).map_or(Ok(()), Err)
    }
}

/// Submits all tasks. If one is refused, the new ones before it are cancelled, the last first so that none of them starts.
fn send_all(
    args: &SubmitArgs,
    client: &Client,
    requests: &[SubmitRequest],
) -> Result<Vec<SubmitAnswer>, CliError> {
    let mut answers: Vec<SubmitAnswer> = Vec::new();
    for request in requests {
        match args.send_once(client, request) {
            Ok(answer) => answers.push(answer),
            Err(refusal) => {
                for SubmitAnswer { name, .. } in answers.iter().rev().filter(|answer| !answer.known) {
                    if let Err(error) = client.cancel_run(name, None) {
                        note(format_args!(
                            "warning: task {name} was submitted, and is not cancelled: {error}"
                        ));
                    }
                }
                return Err(refusal.into());
            }
        }
    }
    Ok(answers)
}
