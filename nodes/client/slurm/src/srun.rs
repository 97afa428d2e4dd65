//! `srun` and `salloc` outside a job: submit a job that holds the allocation, and run the command in it.
//!
//! The command is started as `tidegate exec` does it, so it has this process's input, outputs and terminal.

use super::jobs::JobFinder;
use super::machines::SlurmCluster;
use super::saved_login::find_saved_login;
use super::scancel::refuse_unknown_job;
use anyhow::Context;
use std::io::{self, IsTerminal};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tidegate_api::{ExecStart, RunState, RunStatus};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::exec::{
    CommandStreams, EnteredRun, LocalSignals, RawTerminal, exec, exit_with, terminal_here,
};
use tidegate_console::global_options::{GlobalOptions, find_calling_run};
use tidegate_console::output::{note, print_line};
use tidegate_console::signals::{EventListener, ProcessEvent};
use tidegate_os::env_vars::{
    TIDEGATE_CONTEXT, TIDEGATE_RANKS_LAUNCHER, TIDEGATE_SERVER, TIDEGATE_TOKEN, TIDEGATE_WORKSPACE,
};
use tidegate_spec::{JobProgram, SlurmOption, parse_slurm_options};

/// The options that concern only the step. All others describe the job, from which the step inherits them.
const STEP_OPTIONS: &str = "label input output error open-mode kill-on-bad-exit wait mpi unbuffered exact overlap relative \
    cpu-bind cpu_bind mem-bind mem_bind accel-bind gpu-bind distribution preserve-env multi-prog prolog epilog task-prolog \
    task-epilog bcast whole external-launcher quit-on-interrupt";
/// The options that this module obeys itself.
const OWN_OPTIONS: [&str; 5] = ["no-shell", "pty", "jobid", "quiet", "verbose"];
/// The options of `sbatch` that make no sense for a command that waits.
const BATCH_OPTIONS: [&str; 4] = ["array", "wrap", "parsable", "test-only"];
const SHELLS: [&str; 7] = ["bash", "sh", "zsh", "fish", "csh", "tcsh", "ksh"];
/// The user is told about a job that waits longer than this.
const QUIET_WAIT: Duration = Duration::from_secs(2);
/// The exit code of a command that was killed when its run ended.
const KILLED: i32 = 137;

struct SrunCall<'a> {
    /// `srun` or `salloc`.
    tool: &'a str,
    options: Vec<SlurmOption>,
    command: &'a [String],
}

pub(crate) fn run(tool: &str, args: &[String], global: &GlobalOptions) -> Result<(), CliError> {
    if args == ["--help"] || args == ["-h"] {
        return print_line(&format!(
            "Usage: {tool} [OPTIONS] COMMAND...\n\nRun a command in a new job. It takes Slurm's options."
        ));
    }
    let (options, command) =
        parse_slurm_options(args, true).map_err(|error| CliError::Usage(format!("{tool}: {error}")))?;
    let call = SrunCall { tool, options, command };
    if tool == "srun" && command.is_empty() {
        return Err(CliError::Usage("srun: no command is given".to_owned()));
    }
    if call.find_option("no-shell").is_some() && !command.is_empty() {
        return Err(CliError::Usage(format!("{tool}: --no-shell runs no command; give one or the other")));
    }
    if let Some(name) = BATCH_OPTIONS.iter().find(|name| call.find_option(name).is_some()) {
        return Err(CliError::Usage(format!("{tool}: --{name} is an option of `sbatch`")));
    }
    call.check_terminal_tasks()?;
    let cluster = SlurmCluster::connect(global)?;
    let client = &find_saved_login(&cluster.client).unwrap_or_else(|| cluster.client.clone());
    if find_calling_run(client).is_some() {
        return Err(CliError::Usage(format!(
            "{tool} cannot start a job from a batch script; use `sbatch --wait`"
        )));
    }
    if let Some(id) = call.find_option("jobid") {
        let jobs = JobFinder::new(&cluster).find(id)?.unwrap_or_default();
        let job = jobs.last().ok_or_else(|| refuse_unknown_job(id))?;
        return exit_with(call.enter(
            client,
            &EnteredRun { name: &job.summary().name, element: job.element() },
            "join",
        )?);
    }
    let name = call.submit(global)?;
    let is_attached = cancel_on_signal(client, &name)?;
    let code = call.run_in_job(client, &name, &is_attached).inspect_err(|_| cancel(client, &name))?;
    if code.is_some() && call.find_option("no-shell").is_some() {
        call.inform(format_args!("Granted job allocation {name}"));
        return Ok(());
    }
    exit_with(call.conclude(&client.wait(&name, drop)?, code))
}

impl SrunCall<'_> {
    fn find_option(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|option| option.name == name).map(|option| option.value.as_str())
    }

    /// Refuses `srun --pty` with several tasks, of which only the first would start. The others of a shell would end at once.
    fn check_terminal_tasks(&self) -> Result<(), CliError> {
        let has_terminal =
            self.tool == "srun" && self.find_option("pty").is_some() && io::stdin().is_terminal();
        let has_several = ["ntasks", "ntasks-per-node", "nodes"]
            .iter()
            .any(|name| self.find_option(name).is_some_and(|count| count != "1"));
        let is_shell = matches!(self.command, [program, options @ ..]
            if SHELLS.contains(&program.rsplit('/').next().unwrap_or_default())
                && options.iter().all(|option| option.starts_with('-')));
        if has_terminal && has_several && !is_shell {
            return Err(CliError::Usage(
                "srun: with --pty, only a shell can have several tasks; remove --pty, or use `salloc`"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    fn inform(&self, text: std::fmt::Arguments<'_>) {
        if self.find_option("quiet").is_none() {
            note(format_args!("{}: {text}", self.tool));
        }
    }

    fn format_options(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let format = |SlurmOption { name, value }: &SlurmOption| {
            if value.is_empty() { format!("--{name}") } else { format!("--{name}={value}") }
        };
        let wanted = |option: &&SlurmOption| !OWN_OPTIONS.contains(&option.name) && is_wanted(option.name);
        self.options.iter().filter(wanted).map(format).collect()
    }

    /// Submits the job with `sbatch`, and returns its ID.
    fn submit(&self, global: &GlobalOptions) -> Result<String, CliError> {
        let program =
            self.command.first().and_then(|program| program.rsplit('/').next()).unwrap_or("interactive");
        let mut sbatch = Command::new(std::env::current_exe().context("cannot find this program")?);
        // Under the name of a link, the program would take itself for `srun` again.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::arg0(&mut sbatch, "tidegate");
        sbatch.args(["sbatch", "--parsable", "--output=/dev/null", &format!("--job-name={program}")]);
        sbatch.args(self.format_options(|name| !is_step_option(name)));
        let is_shell = self.tool == "salloc" || self.find_option("pty").is_some();
        let hold = if is_shell { JobProgram::SHELL_ALLOCATION } else { "ranks slurm hold" };
        sbatch.arg(match self.find_option("no-shell") {
            // The comment marks the job as a session, like any other `salloc`.
            Some(_) => format!("--wrap=exec sleep {} # {hold}", i32::MAX),
            None => format!("--wrap=exec \"${TIDEGATE_RANKS_LAUNCHER}\" {hold}"),
        });
        let GlobalOptions { server, context, token, workspace, .. } = global;
        let choice = [
            (TIDEGATE_SERVER, server),
            (TIDEGATE_CONTEXT, context),
            (TIDEGATE_TOKEN, token),
            (TIDEGATE_WORKSPACE, workspace),
        ];
        sbatch.envs(choice.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?))));
        // This process must get the ID of a single job at once.
        sbatch.env_remove("SBATCH_WAIT").env_remove("SBATCH_ARRAY_INX");
        // Capture stderr: without a terminal, `sbatch` prints warnings and errors but no hints about the log, which
        // stays empty here.
        let output = sbatch.stdin(Stdio::null()).output().context("cannot start `tidegate sbatch`")?;
        String::from_utf8_lossy(&output.stderr).lines().for_each(note);
        exit_with(output.status.code().unwrap_or(1))?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().split(';').next().unwrap_or_default().to_owned())
    }

    /// Waits for the job's start, and runs the command. `None` if the job has ended before that.
    fn run_in_job(
        &self,
        client: &Client,
        name: &str,
        is_attached: &AtomicBool,
    ) -> Result<Option<i32>, CliError> {
        let mut state = client.wait_for_change(name, RunState::Queued, QUIET_WAIT)?.state;
        if state == RunState::Queued {
            self.inform(format_args!("job {name} queued and waiting for resources"));
            while state == RunState::Queued {
                state = client.wait_for_change(name, state, Duration::from_secs(20))?.state;
            }
            if !state.is_over() {
                self.inform(format_args!("job {name} has been allocated resources"));
            }
        }
        while !state.is_over() {
            // A job counts as running once any instance runs, so also check that the first instance has finished
            // preparing.
            if state == RunState::Running
                && client.run(name, None)?.attempts.last().is_some_and(|first| first.state == state)
            {
                if self.find_option("no-shell").is_some() {
                    return Ok(Some(0));
                }
                is_attached.store(true, Ordering::Relaxed);
                return self.enter(client, &EnteredRun { name, element: None }, "attach").map(Some);
            }
            state = client.wait_for_change(name, state, Duration::from_millis(500))?.state;
        }
        Ok(None)
    }

    /// Runs the command on the job's first node, through this part of the launcher.
    fn enter(&self, client: &Client, run: &EnteredRun<'_>, part: &str) -> Result<i32, CliError> {
        let wants_terminal = self.find_option("pty").is_some();
        if wants_terminal && !io::stdin().is_terminal() {
            note("srun: warning: --pty has no effect, because standard input is not a terminal");
        }
        let is_direct = self.tool == "salloc" || wants_terminal && io::stdin().is_terminal();
        let mut command: Vec<String> = ["ranks", "slurm", "--", part].map(str::to_owned).to_vec();
        if !is_direct {
            command.push("srun".to_owned());
            command.extend(
                self.format_options(|name| part == "join" || is_step_option(name) || name == "overcommit"),
            );
            command.push("--".to_owned());
        }
        command.extend_from_slice(self.command);
        let has_terminal =
            is_direct && io::stdin().is_terminal() && (self.tool == "srun" || io::stdout().is_terminal());
        let start = ExecStart { command, tidegate: true, terminal: has_terminal.then(terminal_here) };
        let mut streams = CommandStreams { reports_end: false, ..CommandStreams::own() };
        // Do not read stdin in a background process, which the terminal would stop with SIGTTIN.
        if tidegate_console::exec::is_in_background() && !has_terminal {
            streams.input = Box::new(io::empty());
        }
        let _raw = has_terminal.then(RawTerminal::begin).transpose().context("cannot use the terminal")?;
        exec(client, run, start, streams, LocalSignals::ForCommand)
    }

    /// Says why a job was ended, and returns the exit code.
    fn conclude(&self, status: &RunStatus, code: Option<i32>) -> i32 {
        let was_ended = status.state == RunState::Canceled
            || status.state == RunState::Failed && status.count == 1 && status.exit_code.is_none();
        if was_ended || code.is_none() {
            let result = status.result.as_ref().map(|result| format!(" ({result})")).unwrap_or_default();
            note(format_args!(
                "{}: error: job {} has ended: {}{result}",
                self.tool, status.name, status.state
            ));
        }
        match code {
            // If the run ended before the command could report its exit code, use the run's code, which the script has
            // passed on.
            Some(KILLED) if status.state == RunState::Completed => 0,
            Some(KILLED) => status.exit_code.unwrap_or(KILLED),
            code => code.unwrap_or(1),
        }
    }
}

fn is_step_option(name: &str) -> bool {
    STEP_OPTIONS.split(' ').any(|known| known == name)
}

fn cancel(client: &Client, name: &str) {
    let is_over = client.run_status(name).is_ok_and(|status| status.state.is_over());
    if !is_over && let Err(error) = client.cancel_run(name, None) {
        note(format_args!("job {name} was not cancelled: {error}"));
    }
}

/// From now on, a signal that ends this process also cancels the job. While the returned flag is set, Ctrl-C is the command's.
fn cancel_on_signal(client: &Client, name: &str) -> Result<Arc<AtomicBool>, CliError> {
    let is_attached = Arc::new(AtomicBool::new(false));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot listen for signals")?;
    let listen = |kind| {
        let _entered = runtime.enter();
        EventListener::new(kind).context("cannot listen for signals")
    };
    let (mut interrupt, mut terminate) = (listen(ProcessEvent::Interrupt)?, listen(ProcessEvent::Terminate)?);
    let (client, name, flag) = (client.clone().without_retries(), name.to_owned(), is_attached.clone());
    std::thread::spawn(move || {
        let code = runtime.block_on(async {
            loop {
                tokio::select! {
                    () = interrupt.wait() => if !flag.load(Ordering::Relaxed) { break 130 },
                    () = terminate.wait() => break 143,
                }
            }
        });
        cancel(&client, &name);
        std::process::exit(code);
    });
    Ok(is_attached)
}
