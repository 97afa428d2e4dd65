//! Submission: `tidegate submit`, `sbatch`, `sweep`, `automl` and `continue` turn a command line or a file into a run.

mod active_environment;
mod automl;
mod build;
mod change;
mod changed_code;
mod checkout;
mod checkpoint_dir;
mod code_upload;
mod command_line;
mod command_warnings;
mod continuation;
mod data_inputs;
mod destination;
mod dry_run;
mod environment;
mod following;
mod git_commit;
mod git_version;
mod included;
mod invoke;
mod job_file;
mod like;
mod options;
mod other_results;
mod outside_inputs;
mod pipeline;
mod placed_input;
mod portability;
mod private_values;
mod project_defaults;
mod run_source;
mod run_warnings;
mod sbatch;
mod sending;
mod session;
mod source;
mod sweep;
mod taken_name;

pub use automl::AutoMlArgs;
pub use build::EnvironmentBuildArgs;
pub use change::{parse_variable, set_all};
use change::{with_changes, with_labels, with_variables};
pub use changed_code::warn_about_changed_code;
pub use command_line::{command_line, is_shell_line, variable_as_text};
pub use continuation::RunContinueArgs;
pub use environment::{adapt_environment, parse_environment as named_environment};
pub use git_commit::describe_commit;
pub use invoke::BatchInvokeOptions;
pub use job_file::JobFile;
use options::after::AfterArg;
pub use private_values::GivenVariables;
use project_defaults::AdoptedDefaults;
pub use run_warnings::{describe_overbooking, format_defaults};
pub use sbatch::SbatchArgs;
use sending::{JobDraft, ScriptConnection, send, try_with_cache};
use source::{JobSource, SourceJob};
pub use sweep::SweepArgs;
use tidegate_client::{Client, ClientError};

use clap::Args;
use std::path::{Path, PathBuf};
use tidegate_api::{SubmitAnswer, SubmitRequest, friendly_name};
use tidegate_console::error::CliError;
use tidegate_console::global_options::GlobalOptions;
use tidegate_console::output::{OutputFormat, note_at_once};
use tidegate_console::run_names::{NameUse, resolve_name};
use tidegate_spec::{
    CommandJob, SbatchCall, SpecError, find_unsupported, ignored, inputs_from_addresses, is_batch_script,
};

const NO_JOB: &str = "give a job file, a command after `--`, or the name of an earlier run with --like";

/// Adds the alias `--timeout` to the `--time` argument, and returns any other argument unchanged. Sweeps share `--time`
/// but not this alias, because there it could also mean the limit of the whole sweep.
fn with_timeout(arg: clap::Arg) -> clap::Arg {
    if arg.get_id() == "time" { arg.alias("timeout") } else { arg }
}

#[derive(Debug, Default, Args)]
#[command(mut_args = with_timeout)]
pub struct SubmitArgs {
    /// Job file or Slurm script, or `-` for standard input
    #[arg(required_unless_present_any = ["file_option", "like", "words"])]
    file: Option<PathBuf>,
    /// Same as FILE, as in the `az` command line
    #[arg(
        short = 'f',
        long = "file",
        hide = true,
        value_name = "FILE",
        conflicts_with = "file",
        id = "file_option"
    )]
    file_option: Option<PathBuf>,
    /// Submit the job of this run again, with the same code and inputs
    #[arg(long, value_name = "RUN", conflicts_with_all = ["file", "file_option"])]
    like: Option<String>,
    /// Resume from the last checkpoint of this run, or with `RUN@N` from its save N
    #[arg(long, value_name = "RUN")]
    from_checkpoint: Option<String>,
    /// Skip the steps and trials that have run before with the same code, environment and declared inputs
    #[arg(long)]
    reuse: bool,
    #[command(flatten)]
    session: session::SessionOptions,
    /// Name of the run [default: a random name]
    #[arg(short, long, short_alias = 'J', alias = "job-name")]
    name: Option<String>,
    /// Submit an array with this many elements
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
    #[command(flatten)]
    keys: options::JobKeyOptions,
    /// Label that the run's machine must have, such as `gpu=A100`; can be repeated
    #[arg(long, value_name = "LABEL=VALUE")]
    require: Vec<String>,
    /// Give the command a file or directory as `${{inputs.NAME}}`: a local path, `azureml:DATA:1`, `s3://BUCKET/PATH` or
    /// another address; can be repeated
    #[arg(long, value_name = "NAME=PATH")]
    input: Vec<String>,
    /// Set a key of the job, such as `inputs.rate=0.1`; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Set an environment variable, such as `SEED=1` or `'KEY=${{secrets.NAME}}'`; without a value, it is copied from your
    /// shell, and only you can read it; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Requirements file, image, registered environment, virtual environment, or `active`
    #[arg(long, value_name = "ENV")]
    environment: Option<String>,
    /// Also give the run an ignored path of any size, `.git` for the current commit, `PATH=SOURCE` for other data, or
    /// `run:NAME` or `checkpoint:NAME` for the files of a run; can be repeated
    #[arg(long, value_name = "PATH")]
    include: Vec<String>,
    /// Experiment that the run belongs to
    #[arg(long, value_name = "NAME")]
    experiment: Option<String>,
    /// Start after this run has completed; `RUN:failed` waits for it to fail or be cancelled, `RUN:ended` for any
    /// result, and `RUN:started` for its start; can be repeated
    #[arg(long, value_name = "RUN")]
    after: Vec<AfterArg>,
    /// Team to charge for the run [default: your first team]
    #[arg(long)]
    team: Option<String>,
    /// Maximum number of array elements that run at the same time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_concurrent: Option<u32>,
    /// Wait until the run ends, and exit with its result
    #[arg(long, conflicts_with = "stream")]
    wait: bool,
    /// Do not wait for the run; this is the default
    #[arg(long, alias = "detach", conflicts_with_all = ["wait", "stream"], alias = "detach-run")]
    no_wait: bool,
    /// Wait for the run, and print its output meanwhile
    #[arg(long, alias = "follow")]
    stream: bool,
    /// Rank of the instance whose output is printed [default: 0]
    #[arg(long, value_name = "N", requires = "stream")]
    rank: Option<u32>,
    /// Show where and when the run would start, and its price, without submitting it
    #[arg(long, conflicts_with_all = ["wait", "stream"], alias = "dryrun")]
    dry_run: bool,
    /// Ignore the project's `tidegate.toml` or `[tool.tidegate]`
    #[arg(long)]
    no_defaults: bool,
    /// Command to run, or the arguments of a Slurm script
    #[arg(last = true, value_name = "COMMAND", conflicts_with = "like")]
    words: Vec<String>,
    /// The number of values at the start of `include` that come from the project's defaults.
    #[arg(skip)]
    default_includes: usize,
    /// The text to print before the run's name.
    #[arg(skip)]
    before_name: &'static str,
    /// The text to print after the run's name.
    #[arg(skip)]
    after_name: String,
    /// Whether this process exits with the exit code of a failed run's command.
    #[arg(skip)]
    repeats_exit_code: bool,
    /// Whether only warnings and errors are printed.
    #[arg(skip)]
    is_quiet: bool,
    /// The arrays that a script depends on task by task: each of the script's tasks waits for the corresponding task.
    #[arg(skip)]
    counterparts: Vec<sbatch::CorrespondingArray>,
    /// Whether a sweep's ranges have already been printed as the user typed them.
    #[arg(skip)]
    has_printed_ranges: bool,
    /// Whether the job's pool is known to give its runs no settings.
    #[arg(skip)]
    has_pool_without_rules: bool,
}

impl SubmitArgs {
    pub fn run(mut self, format: OutputFormat, global: &GlobalOptions) -> Result<(), CliError> {
        if self.stream {
            format.require_text("--stream prints the output of the run as it is; use --wait for JSON")?;
        }
        self.file = self.file.take().or(self.file_option.take());
        let file = self.file.clone();
        let file = file.as_deref();
        let script = match file {
            Some(file) if is_batch_script(file) => {
                let options = self.keys.take_for_script();
                let mut call = SbatchCall { options, arguments: self.words.clone(), ..SbatchCall::default() };
                let as_written = call.convert_file(file)?;
                let names = sbatch::resolve_names_for_submit(
                    &mut call,
                    &as_written,
                    self.keys.pool.as_deref(),
                    global,
                )?;
                let dependencies = sbatch::resolve_dependencies(&mut call, &as_written, global)?;
                let mut script = call.convert_file(file)?;
                names.add_to(&mut script);
                self.counterparts = dependencies.add_to(&mut script);
                Some(script)
            }
            Some(file) if let Some(command) = command_line::mistaken_for_file(file) => {
                return Err(CliError::Usage(format!(
                    "there is no job file {command}; to run a command, put `--` before it: `tidegate submit -- {command}`"
                )));
            }
            Some(_) if !self.words.is_empty() => {
                return Err(CliError::Usage(
                    "a job file cannot be used with a command after `--`".to_owned(),
                ));
            }
            _ => None,
        };
        let words = self.words.clone();
        let piped = source::read_piped(file)?;
        let source = match (&script, &piped) {
            (Some(script), _) => Some(JobSource::Script(script)),
            (None, Some(text)) => Some(JobSource::StandardInput(text)),
            (None, None) => JobSource::of(file, &words),
        };
        let (job, count) = self.read_job(source, global)?;
        let defaults = match source {
            Some(source) => self.add_project_defaults(&job, source)?,
            None => AdoptedDefaults::default(),
        };
        self.submit_read((job, count), source, format, global, None)
            .inspect_err(|error| defaults.note_blame(error))
            .map_err(|error| environment::with_image_advice(error, self.environment.as_deref()))
    }

    fn submit(
        &self,
        source: Option<JobSource<'_>>,
        format: OutputFormat,
        global: &GlobalOptions,
    ) -> Result<(), CliError> {
        self.submit_with(source, format, global, None)
    }

    /// Submits with the client of `connected`, if the caller has one, whose connection is then used again.
    fn submit_with(
        &self,
        source: Option<JobSource<'_>>,
        format: OutputFormat,
        global: &GlobalOptions,
        connected: Option<ScriptConnection<'_>>,
    ) -> Result<(), CliError> {
        self.submit_read(self.read_job(source, global)?, source, format, global, connected)
    }

    /// Returns the job, and its number of elements if it is the copy of an array. A local job is read without connecting, so
    /// that its errors are reported even without a server.
    fn read_job(
        &self,
        source: Option<JobSource<'_>>,
        global: &GlobalOptions,
    ) -> Result<(SourceJob, Option<u32>), CliError> {
        match (source, &self.like) {
            (Some(source), _) => {
                Ok((source.read_with(data_inputs::collect_declared(&self.input, &self.set))?, None))
            }
            (None, Some(run)) => self.fetch_run_job(run, &global.client()?),
            (None, None) => Err(CliError::Usage(NO_JOB.to_owned())),
        }
    }

    fn submit_read(
        &self,
        (job, count): (SourceJob, Option<u32>),
        source: Option<JobSource<'_>>,
        format: OutputFormat,
        global: &GlobalOptions,
        connected: Option<ScriptConnection<'_>>,
    ) -> Result<(), CliError> {
        let folder = source.map_or(Path::new("."), JobSource::folder);
        let CheckedJob { mut job, without_effect } = match job {
            SourceJob::Pipeline(document) => return self.submit_pipeline(*document, folder, format, global),
            SourceJob::Command(_) if self.reuse => {
                let why =
                    "--reuse is for the steps of a pipeline and the trials of a sweep; a command always runs";
                return Err(CliError::Usage(why.to_owned()));
            }
            SourceJob::Command(job) => self.with_options(*job)?,
        };
        let client = match &connected {
            Some(connected) => connected.client.clone(),
            // A person should learn at once that the server does not answer, even while other messages are a draft.
            None => self.session.build_client(&job, global)?.notifying(note_at_once),
        };
        let is_script = matches!(source, Some(JobSource::Script(_)));
        let given = if is_script { GivenVariables::All } else { GivenVariables::Options(&self.env) };
        given.seal_job(&client, &mut job)?;
        let count = self.count.or(count.filter(|_| job.tidegate.array.is_none()));
        for after in job.tidegate.after.iter_mut().rev().take(self.after.len()) {
            resolve_name(&client, &mut after.run, NameUse::Change)?;
        }
        if let Some(run) = &self.from_checkpoint {
            tidegate_console::checkpoint::begin_from(&client, run, &mut job, count)?;
        }
        if let Some(JobSource::File(file)) = source {
            tidegate_console::batch_ai::store_needs(file, &[], &client, self.dry_run)?;
        }

        let draft = JobDraft {
            checked: CheckedJob { job, without_effect },
            source,
            count,
            shell: connected.as_ref().and_then(|connected| connected.shell),
            random_name: friendly_name(),
        };
        if connected.is_some() || self.dry_run {
            return self.send_job(&client, &draft, format);
        }
        try_with_cache(&client, &|client| self.send_job(client, &draft, format))
    }

    fn request(
        &self,
        client: &Client,
        job: &CommandJob,
        count: Option<u32>,
    ) -> Result<SubmitRequest, CliError> {
        // The client chooses the name, so that a retried request cannot create a second run.
        let name = self.reserve_name(client, job)?.unwrap_or_else(friendly_name);
        self.build_request(client, job, count, Some(name))
    }

    /// Returns the name that the user has given the run, or else the number of a Slurm job.
    fn reserve_name(&self, client: &Client, job: &CommandJob) -> Result<Option<String>, CliError> {
        match self.find_name(job) {
            Some(name) => Ok(Some(name)),
            None => sbatch::job_number(client, job),
        }
    }

    /// Returns the name that the user has given the run.
    fn find_name(&self, job: &CommandJob) -> Option<String> {
        self.name.clone().or_else(|| job.name.clone())
    }

    fn build_request(
        &self,
        client: &Client,
        job: &CommandJob,
        count: Option<u32>,
        name: Option<String>,
    ) -> Result<SubmitRequest, CliError> {
        Ok(SubmitRequest {
            name,
            job: serde_json::to_value(job).map_err(anyhow::Error::from)?,
            count,
            experiment: self.experiment.clone(),
            workspace: client.workspace(),
        })
    }

    fn send_once(&self, client: &Client, request: &SubmitRequest) -> Result<SubmitAnswer, ClientError> {
        if self.repeats_exit_code {
            sbatch::submit_or_cancel(client, request)
        } else if self.session.independent {
            client.submit_independent(request)
        } else {
            client.submit(request)
        }
    }

    /// Applies the command-line options to `job`, and checks the result for unsupported keys.
    fn with_options(&self, mut job: CommandJob) -> Result<CheckedJob, CliError> {
        if let Some(named) = &self.environment {
            job.environment = environment::parse_environment(named)?;
        }
        let as_read = job.clone();
        change::warn_about_replaced_labels(self.keys.find_gpu_model(), &self.require);
        let job = with_labels(with_variables(self.keys.apply(job)?, &self.env)?, &self.require)?;
        let job = data_inputs::with_inputs(job, &self.input, &self.set)?;
        let mut job = if self.set.is_empty() { job } else { with_changes(&job, &self.set)? };
        job.tidegate.after.extend(self.after.iter().map(|after| after.0.clone()));
        if self.count.is_some() {
            job.tidegate.array = None;
        }
        self.session.apply(&mut job)?;
        job.tidegate.team = self.team.clone().or(job.tidegate.team);
        job.tidegate.max_concurrent = self.max_concurrent.or(job.tidegate.max_concurrent);
        let wrong = find_unsupported(&job);
        if wrong.len() > inputs_from_addresses(&job).len() {
            return Err(CliError::Spec(wrong));
        }
        let mut without_effect = run_warnings::keys_without_effect(&ignored(&as_read), &job);
        without_effect.extend(tidegate_spec::find_removed_keys(&as_read));
        without_effect.extend(as_read.list_bare_durations());
        Ok(CheckedJob { job, without_effect })
    }
}

/// A job that has passed the checks that do not depend on the server.
struct CheckedJob {
    job: CommandJob,
    /// Warnings about keys that will not have their stated effect. Some do not apply if the server's nodes build
    /// environments.
    without_effect: Vec<SpecError>,
}
