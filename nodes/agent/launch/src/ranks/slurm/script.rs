//! Runs the batch script as a child of the launcher, and copies what it prints to the files of `--output` and `--error`.

use std::{
    env,
    fs::{self, File},
    io::{self, PipeReader, Read, Write},
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use futures_util::future::join_all;
use rustix::io::ioctl_fionread;
use tidegate_keeper::masking::SecretMask;
use tidegate_os::env_vars::{HOME, PATH, PWD};
use tidegate_os::search_path::shell_program;
use tidegate_spec::looks_secret;
use tokio::{
    io::{Interest, unix::AsyncFd},
    process::{Child, Command},
    sync::oneshot,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, timeout},
};

use super::{
    REST, SlurmAllocation, SlurmError,
    environment::{ScriptStart, Variables},
    files, last_line, submitter, time_limit,
};
use crate::ranks::{RankEnd, processes::Processes, server::sleep_until};

/// The longest time for which the last line waits for the end of a script that was told to stop.
const LAST_LINE_DELAY: Duration = Duration::from_secs(5);
/// How much later than the script the launcher may get the signal that stops the run.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

/// Starts the script as one of `processes`. An error is written to the run's log, and gives the end of the script.
pub(in crate::ranks) fn start_script(job: SlurmAllocation, processes: &mut Processes) -> Result<(), RankEnd> {
    let report = |error: SlurmError| {
        eprintln!("tidegate: error: {error}");
        RankEnd::Code(1)
    };
    let script = spawn(&job).map_err(report)?;
    let added = processes.add_script(script.child.id(), move |terminate| async move {
        run(&job, script, terminate).await.unwrap_or_else(report)
    });
    added.map_err(|error| report(error.into()))
}

struct StartedScript {
    child: Child,
    started: Instant,
    copies: [JoinHandle<io::Result<()>>; 2],
    for_last_line: Option<File>,
}

fn spawn(job: &SlurmAllocation) -> Result<StartedScript, SlurmError> {
    let started = Instant::now();
    submitter::adopt_limits()?;
    let settings = &job.slurm.settings;
    let mut variables = ScriptStart::read(job)?.variables;
    let mut output = settings.output.as_deref();
    let mut folder = PathBuf::new();
    if let Some(named) = &settings.chdir {
        // Appending `/.` makes the check fail unless the path is a directory that can be entered.
        folder = fs::metadata(format!("{named}/."))
            .and_then(|_| fs::canonicalize(named))
            .map_err(|error| SlurmError::Path { path: format!("--chdir={named}"), error })?;
        variables.insert(PWD.to_owned(), folder.display().to_string());
        let is_array = variables.contains_key("SLURM_ARRAY_JOB_ID");
        output = output.or(Some(if is_array { "slurm-%A_%a.out" } else { "slurm-%j.out" }));
    }
    let open = |pattern: Option<&str>| {
        pattern
            .map(|name| files::create(&folder, &files::file_name(name, &variables), settings.append))
            .transpose()
    };
    let error = settings.error.as_deref().filter(|error| Some(*error) != output);
    let output_file = open(output)?;
    let error_file = open(error)?;
    let for_last_line = error_file.as_ref().or(output_file.as_ref()).map(File::try_clone).transpose()?;
    if let Err(refusal) = submitter::check_home(job, variables.get(HOME).map_or("", String::as_str)) {
        // Users of Slurm look for the reason in the output file.
        if let Some(mut file) = for_last_line {
            writeln!(file, "tidegate: error: {refusal}")?;
        }
        return Err(refusal);
    }
    let ((stdout, to_stdout), (stderr, to_stderr)) = (io::pipe()?, io::pipe()?);
    // If stdout and stderr go to the same file, use one pipe for both to preserve the order of the lines.
    let to_stderr = if output.is_some() && error.is_none() { to_stdout.try_clone()? } else { to_stderr };
    let args = build_command_line(job, &variables[PATH])?;
    let (program, arguments) = args.split_first().ok_or(SlurmError::NoCommand)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(&variables).process_group(0);
    command.stdin(Stdio::null()).stdout(to_stdout).stderr(to_stderr);
    if settings.chdir.is_some() {
        command.current_dir(&folder);
    }
    let child = command.spawn().map_err(|error| SlurmError::Path { path: program.clone(), error })?;
    let mask = find_mask(&variables, settings.chdir.as_deref());
    let copies = [
        tokio::spawn(copy_if_written(stdout, io::stdout(), output_file, mask.clone())),
        tokio::spawn(copy_if_written(stderr, io::stderr(), error_file, mask)),
    ];
    Ok(StartedScript { child, started, copies, for_last_line })
}

/// Returns the filter for the output files of a script that works in a copy, which every reader of the run can download.
fn find_mask(variables: &Variables, chdir: Option<&str>) -> Option<SecretMask> {
    if chdir.is_some_and(|path| path.starts_with('/')) {
        return None;
    }
    let credentials = variables.iter().filter(|(name, value)| looks_secret(name, value));
    SecretMask::of_values(credentials.map(|(_, value)| value.as_str()))
}

/// Waits for the script and for its output. `terminate` says that it gets SIGTERM, after which it may print more.
async fn run(
    job: &SlurmAllocation,
    StartedScript { child, started, copies, for_last_line }: StartedScript,
    terminate: oneshot::Receiver<()>,
) -> Result<RankEnd, SlurmError> {
    let copies = join_all(copies);
    let mut stop = ScriptStop { job, started, terminate, file: for_last_line, line: None, write_at: None };
    let end = stop.wait_for(supervise(job, child)).await?;
    if end == RankEnd::Signal(libc::SIGTERM) {
        let _is_not_stopped = timeout(SIGNAL_DELAY, stop.receive()).await;
    }
    let mut copies = std::pin::pin!(copies);
    let copied = match stop.wait_for(timeout(REST, &mut copies)).await {
        Ok(copied) => copied,
        // A shell exits at once when the run is stopped, but its children may use the grace period, so keep copying
        // their output.
        Err(_) if stop.line.is_some() => stop.wait_for(copies).await,
        Err(_) => {
            // Print the warning only to the run's log, because tools parse the last line of the output file.
            eprintln!(
                "tidegate: warning: the script has left processes in the background, which are killed now; to let \
                 them finish, end it with `wait`"
            );
            Vec::new()
        }
    };
    stop.write_line();
    copied.into_iter().try_for_each(|result| result?)?;
    Ok(end)
}

async fn supervise(job: &SlurmAllocation, mut child: Child) -> io::Result<RankEnd> {
    let wants_signal = job.slurm.settings.limit_signal().is_some_and(|signal| signal.is_for_script);
    loop {
        tokio::select! {
            status = child.wait() => return Ok(status?.into()),
            Some(number) = time_limit::next_signal(job.attempt_folder()), if wants_signal => time_limit::send_signal(child.id(), number)?,
        }
    }
}

/// Notices that the run is being stopped, and says why after the script's output, or in any case before the run is killed.
struct ScriptStop<'a> {
    job: &'a SlurmAllocation,
    started: Instant,
    terminate: oneshot::Receiver<()>,
    /// `None` once the line is written, or if the script has no output file.
    file: Option<File>,
    /// Is set when the signal has come.
    line: Option<String>,
    write_at: Option<Instant>,
}

impl ScriptStop<'_> {
    /// Waits for the signal, unless it has come. Safe to cancel.
    async fn receive(&mut self) {
        if self.line.is_none() {
            // The sender is dropped only when the launcher ends.
            let _ended = (&mut self.terminate).await;
            self.line = Some(last_line::format(self.job, self.started.elapsed()));
            let grace = Duration::from_millis(self.job.plan.grace_ms);
            self.write_at = Some(Instant::now() + LAST_LINE_DELAY.min(grace / 2));
        }
    }

    async fn wait_for<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            let (is_stopped, write_at) = (self.line.is_some(), self.write_at);
            tokio::select! {
                biased;
                () = self.receive(), if !is_stopped => {}
                () = sleep_until(write_at) => self.write_line(),
                result = &mut work => return result,
            }
        }
    }

    fn write_line(&mut self) {
        self.write_at = None;
        if let Some(line) = &self.line
            && let Some(Err(error)) = self.file.take().map(|mut file| file.write_all(line.as_bytes()))
        {
            eprintln!("tidegate: cannot write the output file: {error}");
        }
    }
}

/// Returns the program and arguments that run the batch script. The agent has wrapped the script in a shell's command
/// line, unless it is a single simple command. A wrapped script is written to a file, which its interpreter then runs.
fn build_command_line(job: &SlurmAllocation, path: &str) -> io::Result<Vec<String>> {
    let (script, shell) = match (&job.slurm.settings.script_input, job.plan.command.as_slice()) {
        (Some(input), _) => (read_input(input)?, shell_program()),
        (None, [shell, option, text]) if option == "-c" && (shell == "/bin/bash" || shell == "/bin/sh") => {
            (text.clone().into_bytes(), shell.as_str())
        }
        (None, args) => return Ok(args.to_vec()),
    };
    let text = String::from_utf8_lossy(&script);
    let file = job.folder.join("slurm_script");
    let first = text.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or(shell);
    // A login shell's profile may replace `PATH`. The shebang has already been parsed, so use the first line to restore
    // the run's `PATH`.
    let is_login = ["bash -l", "bash --login"].iter().any(|shell| first.contains(shell));
    let restore =
        if is_login { format!("PATH={}:$PATH ", tidegate_spec::shell::quoted(path)) } else { String::new() };
    fs::write(&file, [restore.as_bytes(), &script[..]].concat())?;
    let interpreter = first.trim().splitn(2, [' ', '\t']).map(|arg| arg.trim().to_owned());
    Ok(interpreter.chain([file.display().to_string()]).chain(job.slurm.settings.arguments.clone()).collect())
}

fn read_input(name: &str) -> io::Result<Vec<u8>> {
    let fail = |why: &dyn std::fmt::Display| {
        io::Error::other(format!(
            "cannot read the script from the input `{name}` of `tidegate.slurm.script_input`: {why}"
        ))
    };
    let path = env::var(format!("AZURE_ML_INPUT_{name}")).map_err(|_| fail(&"the job has no such input"))?;
    fs::read(path).map_err(|error| fail(&error))
}

/// Copies on a thread, because writing may block. Starts none for a pipe that is closed without any output.
async fn copy_if_written(
    from: PipeReader,
    log: impl Write + Send + 'static,
    file: Option<File>,
    mask: Option<SecretMask>,
) -> io::Result<()> {
    // SAFETY: a `PipeReader` owns its descriptor, and never replaces it.
    let from = unsafe { AsyncFd::register_with_interest(from, Interest::READABLE) }?;
    let is_closed = from.readable().await?.ready().is_read_closed();
    let from = from.into_inner();
    if is_closed && ioctl_fionread(&from)? == 0 {
        return Ok(());
    }
    spawn_blocking(move || copy(from, log, file, mask)).await?
}

fn copy(
    mut from: PipeReader,
    mut log: impl Write,
    mut file: Option<File>,
    mut mask: Option<SecretMask>,
) -> io::Result<()> {
    let mut chunk = vec![0; 64 << 10];
    let mut failure = None;
    while let count @ 1.. = from.read(&mut chunk)? {
        log.write_all(&chunk[..count]).and_then(|()| log.flush())?;
        let Some(to) = &mut file else { continue };
        let masked = mask.as_mut().map(|mask| mask.pass(&chunk[..count]));
        if let Err(error) = to.write_all(masked.as_deref().unwrap_or(&chunk[..count])) {
            // Let the script finish its work, but do not call the job complete.
            let text = format!("cannot write the output file: {error}; the rest is only in the run's log");
            failure = Some(io::Error::new(error.kind(), text));
            file = None;
        }
    }
    if let (Some(file), Some(mask)) = (&mut file, &mut mask) {
        file.write_all(&mask.finish())?;
    }
    failure.map_or(Ok(()), Err)
}
