//! `tidegate run continue` submits the job of a run again with changes, starting from its directory at one of its saves.
//!
//! The earlier run is stopped only once the server has checked the new one, so a mistyped option costs no training.

mod includes;
mod pipeline;
mod start;
mod steps;

use super::changed_code::warn_about_changed_code_with;
use super::options::JobKeyOptions;
use super::sweep::without_arrays;
use super::{CheckedJob, SubmitArgs, command_line, dry_run, run_warnings, send};
use clap::Args;
use pipeline::PipelineContinuation;
use start::StartingPoint;
use steps::EarlierPipeline;
pub(crate) use steps::begin_steps_from;
use tidegate_api::{JobCopy, RunDetails, RunState, SubmitAnswer};
use tidegate_client::Client;
use tidegate_console::array_index::resolve_element;
use tidegate_console::checkpoint::{find_origin, is_session, split_save};
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::run_names::{NameUse, is_unknown_run, resolve_name};
use tidegate_console::run_stop::{is_active, stop_and_wait};
use tidegate_console::table::count;
use tidegate_spec::{After, CommandJob, DependsOn};

/// The number of elements per request.
const PAGE: usize = 1000;

#[derive(Debug, Args)]
#[command(mut_args = without_arrays)]
pub struct RunContinueArgs {
    /// Name of the run or pipeline, or `RUN@N` for its save N
    #[arg(value_name = "RUN")]
    source: String,
    /// Resume from this save, as `run saves` numbers them [default: the last checkpoint]
    #[arg(long, value_name = "N")]
    save: Option<u32>,
    /// Index of one element of an array [default: those that failed or were cancelled]
    #[arg(long, value_name = "N")]
    element: Option<u32>,
    /// Continue a step as a run of its own, without the rest of its pipeline
    #[arg(long)]
    alone: bool,
    /// Name of the new run [default: RUN-2, RUN-3 and so on]
    #[arg(short, long)]
    name: Option<String>,
    /// Set a key of the job, such as `inputs.rate=0.1`, or `code=.` for your changed code; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Set an environment variable; without a value, it is copied from your shell; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Give the run a further path, as `submit --include` does; it keeps those that it had; can be repeated
    #[arg(long, value_name = "PATH")]
    include: Vec<String>,
    /// Refused, like the other options that choose the elements of an array
    #[arg(long, value_name = "N", hide = true)]
    count: Option<u32>,
    #[command(flatten)]
    keys: JobKeyOptions,
    /// Label that the run's machine must have, such as `gpu=A100`; can be repeated
    #[arg(long, value_name = "LABEL=VALUE")]
    require: Vec<String>,
    /// Wait until the new run ends, and exit with its result
    #[arg(long, conflicts_with = "stream")]
    wait: bool,
    /// Wait for the new run, and print its output meanwhile
    #[arg(long, alias = "follow")]
    stream: bool,
    /// Show what would happen, without stopping or submitting anything
    #[arg(long, conflicts_with_all = ["wait", "stream"])]
    dry_run: bool,
    /// Whole command to run in place of the earlier one
    #[arg(last = true, value_name = "COMMAND")]
    words: Vec<String>,
}

/// The part of a run that is continued.
struct Continuation<'a> {
    client: &'a Client,
    run: RunDetails,
    /// The elements or instances that the new run continues, in ascending order.
    elements: Vec<u32>,
    /// The one element that the user has named.
    element: Option<u32>,
    save: Option<u32>,
}

impl RunContinueArgs {
    pub fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        if self.stream {
            format.require_text("--stream prints the output of the run as it is; use --wait for JSON")?;
        }
        let (run, save) = self.find_run(client)?;
        let RunContinueArgs {
            name,
            set,
            env,
            include,
            count,
            keys,
            require,
            wait,
            stream,
            dry_run,
            words,
            ..
        } = self;
        let changes = SubmitArgs { name, set, env, include, count, keys, require, ..SubmitArgs::default() };
        let mut submit = SubmitArgs { wait, stream, dry_run, ..changes };
        if !self.alone
            && self.element.is_none()
            && let Some(pipeline) = find_pipeline(client, &run, save)?
        {
            return pipeline.run(&submit, &words, format);
        }

        let continuation = Continuation::select(client, run, self.element, save)?;
        let name = continuation.run.summary.name.clone();
        let JobCopy { job: copy, warnings, .. } = client.job_copy(&name)?;
        for warning in &warnings {
            note(format_args!("warning: {warning}"));
        }
        let earlier = CommandJob::from_json(&copy)?;

        // A batch script is named by the next job number.
        if submit.name.is_none() && earlier.tidegate.slurm.is_none() {
            submit.name = Some(choose_name(client, &continuation.run)?);
        }
        let mut job = continuation.change_job(&submit, earlier.clone(), &words)?;
        if job.code == earlier.code {
            warn_about_changed_code_with(client, &name, &copy, "add `--set code=DIRECTORY`");
        }
        let kept = includes::list_kept(client, &earlier, &job, &submit.include)?;
        submit.include.splice(..0, kept);
        let files = submit.gather_code(client, &mut job, None, None)?;
        tidegate_console::upload::send_files(&files.upload, client)?;

        let is_stopped = continuation.needs_stop()?;
        let mut start = StartingPoint::fetch(&continuation, &earlier, &job)?;
        if dry_run {
            let stop = if is_stopped { format!("run {name} would be stopped; ") } else { String::new() };
            note(format_args!("{stop}the new run would start {start}"));
            return dry_run::run(format, client, &submit.request(client, &start.apply(&job), None)?);
        }
        // Without a chosen save, the new run gets the one that the program makes when it is stopped.
        if is_stopped && continuation.save.is_none() {
            client.dry_run(&submit.request(client, &start.apply(&job), None)?)?;
            stop_and_wait(client, &name, continuation.element)?;
            start = StartingPoint::fetch(&continuation, &earlier, &job)?;
        }

        let job = start.apply(&job);
        let response = if is_stopped && continuation.save.is_some() {
            continuation.submit_and_stop(&submit, job.clone())?
        } else {
            send(client, &submit.request(client, &job, None)?)?
        };
        for warning in &response.warnings {
            note(format_args!("warning: {warning}"));
        }
        note(format_args!("run {} starts {start}", response.name));
        submit.finish(format, client, &response, &job)
    }

    /// Returns the run, and the save that the user has chosen.
    fn find_run(&self, client: &Client) -> Result<(RunDetails, Option<u32>), CliError> {
        let (name, save) = split_save(&self.source)?;
        if save.is_some() && self.save.is_some() {
            return Err(CliError::Usage("name the save either after `@` or with --save".to_owned()));
        }
        let mut name = name.to_owned();
        resolve_name(client, &mut name, NameUse::Change)?;
        Ok((client.run(&name, None)?, save.or(self.save)))
    }
}

/// Returns the pipeline that goes on if `run` is continued: `run` itself, or the one whose unfinished step it is.
fn find_pipeline<'a>(
    client: &'a Client,
    run: &RunDetails,
    save: Option<u32>,
) -> Result<Option<PipelineContinuation<'a>>, CliError> {
    if EarlierPipeline::is_pipeline(run) {
        let earlier = EarlierPipeline::load(client, run.clone())?;
        return Ok(Some(PipelineContinuation { client, earlier, step: None, save }));
    }
    let Some(parent) = &run.summary.parent else { return Ok(None) };
    if run.summary.state == RunState::Completed || run.summary.steps.is_some() {
        return Ok(None);
    }
    let parent = client.run(parent, None)?;
    if !EarlierPipeline::is_pipeline(&parent) {
        return Ok(None);
    }
    let earlier = EarlierPipeline::load(client, parent)?;
    let step = earlier.find_step(&run.summary.name);
    Ok(step.is_some().then_some(PipelineContinuation { client, earlier, step, save }))
}

impl<'a> Continuation<'a> {
    /// Checks that `run` can be continued as the options say. `index` names one of its elements.
    fn select(
        client: &'a Client,
        run: RunDetails,
        index: Option<u32>,
        save: Option<u32>,
    ) -> Result<Self, CliError> {
        let name = run.summary.name.clone();
        if run.summary.steps.is_some() {
            return Err(CliError::Usage(format!(
                "each step or trial of run {name} has its own checkpoint; continue one by its name, or resume them all \
                 unchanged with `tidegate run retry {name}{}`",
                client.workspace_option()
            )));
        }

        if is_session(&run) {
            return Err(CliError::Usage(format!(
                "run {name} is a notebook or terminal session; continue it in the portal"
            )));
        }

        let is_array = run.summary.count > 1 && run.gang.is_none();
        if index.is_some() && run.gang.is_some() {
            return Err(CliError::Usage(format!(
                "the instances of run {name} continue together; leave out --element"
            )));
        }
        let element = resolve_element(client, &name, index)?;
        let elements = match element {
            Some(element) => vec![element],
            None if !is_array => (0..run.summary.count).collect(),
            None if save.is_none() => list_unsuccessful(client, &run)?,
            None => {
                return Err(CliError::Usage(format!(
                    "each element of run {name} has its own saves; choose one with --element"
                )));
            }
        };
        let continuation = Continuation { client, run, elements, element, save };
        if save.is_none() && (!is_array || element.is_some()) {
            continuation.refuse_diverged_save()?;
        }
        Ok(continuation)
    }

    fn refuse_shared_directory(&self) -> CliError {
        let name = &self.run.summary.name;
        CliError::Usage(format!(
            "a new run cannot take over the shared checkpoint directory of run {name}; `tidegate run retry {name} --stop{}` \
             restarts that run",
            self.client.workspace_option()
        ))
    }

    fn is_array(&self) -> bool {
        self.run.summary.count > 1 && self.run.gang.is_none()
    }

    /// Returns `true` if what is continued has not ended. The other elements of an array go on.
    fn needs_stop(&self) -> Result<bool, CliError> {
        if self.is_array() && self.element.is_none() {
            return Ok(false);
        }
        is_active(self.client, &self.run.summary.name, self.element)
    }

    /// Fails if the last save has a loss that is not finite, so that the user has to choose it on purpose.
    fn refuse_diverged_save(&self) -> Result<(), CliError> {
        let name = &self.run.summary.name;
        let saves = self.client.list_saves(name, self.element)?.items;
        match (saves.first(), saves.iter().find(|save| !save.diverged)) {
            (Some(last), Some(sound)) if last.diverged => Err(CliError::Usage(format!(
                "the loss of run {name} is not finite at its last save; add `--save {}` to go back, or `--save {}` to use \
                 the last save nevertheless",
                sound.number, last.number
            ))),
            (Some(last), None) => {
                let back = match find_origin(&self.run) {
                    Some(origin) => format!(
                        "`tidegate run continue {origin}{}` goes back to where it started",
                        self.client.workspace_option()
                    ),
                    None => format!(
                        "`tidegate submit --like {name}{}` starts from the beginning",
                        self.client.workspace_option()
                    ),
                };
                Err(CliError::Usage(format!(
                    "the loss of run {name} is not finite at any kept save; {back}, and `--save {}` uses the last save nevertheless",
                    last.number
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns `job` with the user's changes, and with only the elements that are continued.
    fn change_job(
        &self,
        submit: &SubmitArgs,
        mut job: CommandJob,
        words: &[String],
    ) -> Result<CommandJob, CliError> {
        let name = &self.run.summary.name;
        if job.tidegate.checkpoint_shared == Some(true) {
            return Err(self.refuse_shared_directory());
        }
        if !words.is_empty() {
            if job.tidegate.slurm.is_some() {
                return Err(CliError::Usage(format!(
                    "run {name} is a batch script, which a command cannot replace; pass it new values with --env"
                )));
            }
            job.set_verbatim_command(command_line(words));
        }
        // A run that has started no longer needs the runs that it waited for, and they may be deleted by now.
        if self.run.summary.started_at.is_some() {
            job.tidegate.after.clear();
        }

        let array = job.tidegate.array.clone();
        let CheckedJob { mut job, without_effect } = submit.with_options(job)?;
        if job.tidegate.array != array || submit.count.is_some() {
            return Err(CliError::Usage(
                "the elements of a continued run stay the same; for others, use `submit --like RUN --from-checkpoint RUN`"
                    .to_owned(),
            ));
        }
        super::GivenVariables::Options(&submit.env).seal_job(self.client, &mut job)?;
        run_warnings::warn_about_keys(&without_effect);
        if self.is_array() {
            job.tidegate.narrow_array(self.run.summary.count, &self.elements);
        }
        Ok(job)
    }

    /// Submits `job` first, so that it keeps its save whatever the earlier run stores meanwhile, and then stops that run.
    fn submit_and_stop(&self, submit: &SubmitArgs, mut job: CommandJob) -> Result<SubmitAnswer, CliError> {
        let Continuation { client, run, element, .. } = self;
        let name = &run.summary.name;
        job.tidegate.after.push(After { run: name.clone(), on: DependsOn::Ended, element: *element });
        let response = send(client, &submit.request(client, &job, None)?)?;

        match client.cancel_run(name, *element).map_err(CliError::from) {
            Err(CliError::Refused(problem)) if problem.word() == "already-ended" => {}
            Err(error) => {
                let new = &response.name;
                let outcome = match client.cancel_run(new, None) {
                    Ok(_) => format!("run {name} goes on, and the new run {new} is cancelled"),
                    Err(_) => format!("the new run {new} waits until run {name} has ended"),
                };
                return Err(CliError::Explained(Box::new(error), outcome));
            }
            Ok(_) => note(format_args!("stopping run {name}")),
        }
        Ok(response)
    }
}

/// Lists the elements of the array `name` that have failed or were cancelled.
fn list_ended_badly(client: &Client, name: &str) -> Result<Vec<u32>, CliError> {
    let mut elements = Vec::new();
    for state in [RunState::Failed, RunState::Canceled] {
        let mut cursor = None;
        loop {
            let page = client.elements(name, state, PAGE, cursor)?;
            elements.extend(page.items.iter().map(|item| item.element));
            cursor = page.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
    }
    elements.sort_unstable();
    Ok(elements)
}

/// Lists the elements of an array that are continued by default. Fails if there is none.
fn list_unsuccessful(client: &Client, run: &RunDetails) -> Result<Vec<u32>, CliError> {
    let name = &run.summary.name;
    let elements = list_ended_badly(client, name)?;
    let active = run.summary.elements.queued + run.summary.elements.running;
    if elements.is_empty() {
        let cancel = format!(
            ", or first stop them all with `tidegate run cancel {name}{}`",
            client.workspace_option()
        );
        return Err(CliError::Usage(format!(
            "no element of run {name} has failed or was cancelled; choose one with --element{}",
            if active > 0 { cancel.as_str() } else { "" }
        )));
    }
    if active > 0 {
        note(format_args!(
            "run {name} goes on with {} that have not ended",
            count(active as usize, "element")
        ));
    }
    Ok(elements)
}

/// Returns the first free name among `RUN-2`, `RUN-3` and so on, and warns of those that already continue `run`. The run
/// after `train-2` is `train-3`.
fn choose_name(client: &Client, run: &RunDetails) -> Result<String, CliError> {
    let name = &run.summary.name;
    let numbered = name.rsplit_once('-').and_then(|(stem, number)| Some((stem, number.parse::<u32>().ok()?)));
    let origin = find_origin(run).unwrap_or_default();
    let (stem, mut number) = match numbered {
        Some((stem, number)) if !stem.is_empty() && origin.starts_with(stem) => (stem, u64::from(number)),
        _ => (name.as_str(), 1),
    };
    loop {
        number += 1;
        let candidate = format!("{stem}-{number}");
        let taken = match client.run(&candidate, None) {
            Err(error) if is_unknown_run(&error) => return Ok(candidate),
            taken => taken?,
        };
        if find_origin(&taken).and_then(|origin| origin.split('@').next()) == Some(name.as_str()) {
            note(format_args!(
                "warning: run {candidate} ({}) already continues run {name}",
                taken.summary.state
            ));
        }
    }
}
