//! Runs the batch script, and copies what it prints to the files of `--output` and `--error`.

use std::{
    env,
    fs::{self, File},
    io::{self, PipeReader, Read, Write},
};

use futures_util::{FutureExt, future::join_all};
use tidegate_os::env_vars::{PATH, PWD};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    task::spawn_blocking,
    time::timeout,
};

use super::{REST, SlurmAllocation, SlurmError, environment::ScriptStart, files, time_limit};
use crate::ranks::RankEnd;

pub(super) async fn run(job: &SlurmAllocation) -> Result<RankEnd, SlurmError> {
    // The script gets the signal itself, and may print more.
    let mut terminate = signal(SignalKind::terminate())?;
    let settings = &job.slurm.settings;
    let mut variables = ScriptStart::read(job)?.variables;
    let mut output = settings.output.as_deref();
    if let Some(folder) = &settings.chdir {
        env::set_current_dir(folder)
            .map_err(|error| SlurmError::Path { path: format!("--chdir={folder}"), error })?;
        variables.insert(PWD.to_owned(), env::current_dir()?.display().to_string());
        let is_array = variables.contains_key("SLURM_ARRAY_JOB_ID");
        output = output.or(Some(if is_array { "slurm-%A_%a.out" } else { "slurm-%j.out" }));
    }
    let open = |pattern: Option<&str>| {
        let file = files::create(&files::file_name(pattern?, &variables), settings.append);
        file.inspect_err(|error| eprintln!("tidegate: {error}; the output is only in the run's log")).ok()
    };
    let error = settings.error.as_deref().filter(|error| Some(*error) != output);
    let output_file = open(output);
    let error_file = open(error);
    let ((stdout, to_stdout), (stderr, to_stderr)) = (io::pipe()?, io::pipe()?);
    // One pipe keeps the order of the lines in the file.
    let to_stderr =
        Some(to_stderr).filter(|_| output.is_none() || error.is_some()).unwrap_or(to_stdout.try_clone()?);
    let args = build_command_line(job, &variables[PATH])?;
    let (program, arguments) = args.split_first().ok_or(SlurmError::NoCommand)?;
    let child = Command::new(program)
        .args(arguments)
        .env_clear()
        .envs(&variables)
        .stdout(to_stdout)
        .stderr(to_stderr)
        .spawn();
    let mut child = child.map_err(|error| SlurmError::Path { path: program.clone(), error })?;
    let mut copies = join_all([
        spawn_blocking(|| copy(stdout, io::stdout(), output_file)),
        spawn_blocking(|| copy(stderr, io::stderr(), error_file)),
    ]);
    let wants_signal = settings.limit_signal().is_some_and(|signal| signal.is_for_script);
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            Some(number) = time_limit::next_signal(), if wants_signal => time_limit::send_signal(child.id(), number)?,
        }
    };
    let copied = match timeout(REST, &mut copies).await {
        Ok(copied) => copied,
        // A shell ends at once when the run is stopped, but its programs have the grace period. Its end may be known here
        // before the signal is.
        Err(_) if terminate.recv().now_or_never().is_some() => copies.await,
        Err(_) => Vec::new(),
    };
    copied.into_iter().try_for_each(|result| result?)?;
    Ok(status.into())
}

/// The agent has made a shell's command line of the script, unless that is a single simple command.
fn build_command_line(job: &SlurmAllocation, path: &str) -> io::Result<Vec<String>> {
    let text = match job.plan.command.as_slice() {
        [shell, option, text] if option == "-c" && (shell == "/bin/bash" || shell == "/bin/sh") => text,
        args => return Ok(args.to_vec()),
    };
    let file = job.folder.join("slurm_script");
    let first = text.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or(&job.plan.command[0]);
    // The profile of a login shell may replace the PATH. The first line has done its work, so it can restore the run's.
    let is_login = ["bash -l", "bash --login"].iter().any(|shell| first.contains(shell));
    let restore =
        if is_login { format!("PATH='{}':$PATH ", path.replace('\'', r"'\''")) } else { String::new() };
    fs::write(&file, restore + text)?;
    let interpreter = first.trim().splitn(2, [' ', '\t']).map(|arg| arg.trim().to_owned());
    Ok(interpreter.chain([file.display().to_string()]).chain(job.slurm.settings.arguments.clone()).collect())
}

fn copy(mut from: PipeReader, mut log: impl Write, mut file: Option<File>) -> io::Result<()> {
    let mut chunk = vec![0; 64 << 10];
    while let count @ 1.. = from.read(&mut chunk)? {
        log.write_all(&chunk[..count]).and_then(|()| log.flush())?;
        if let Some(Err(error)) = file.as_mut().map(|file| file.write_all(&chunk[..count])) {
            eprintln!("tidegate: cannot write the output file: {error}; the rest is only in the run's log");
            file = None;
        }
    }
    Ok(())
}
