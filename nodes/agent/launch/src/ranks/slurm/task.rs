//! The supervisor of one task: receives the task from `srun`, starts it in its own process group, and relays its input
//! and output.

use std::{fs, io, path::Path, process::Stdio, time::Duration};

use futures_util::FutureExt;
use rustix::process::{Signal, kill_current_process_group};
use serde::{Deserialize, Serialize};
use tidegate_os::env_vars::{CUDA_VISIBLE_DEVICES, HIP_VISIBLE_DEVICES, PWD, ROCR_VISIBLE_DEVICES};
use tidegate_os::search_path::find_program_in;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    process::{Child, ChildStdin, Command},
    signal::unix::{SignalKind, signal},
    sync::{Mutex, mpsc, watch},
    time::sleep,
};

use super::{
    REST, SlurmAllocation, SlurmError,
    environment::{ScriptStart, ShellLimits, Variables},
    node_names,
    step::TASK_PROLOG,
    time_limit,
};
use crate::ranks::{
    RankEnd,
    channel::{self, SealedReceiver, SealedSender, Side},
    mpi, own_variables, server,
};

/// The maximum amount of input or output in one message. A longer line is split.
pub(super) const CHUNK_BYTES: usize = 64 << 10;
/// The signals that `srun` forwards to its tasks.
pub(super) const SIGNALS: [i32; 5] =
    [libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGUSR1, libc::SIGUSR2];

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StepTask {
    pub(super) command: Vec<String>,
    pub(super) folder: String,
    /// The variables of `srun`. `start` has those with which the script began on its instance.
    pub(super) variables: Variables,
    pub(super) start: ScriptStart,
    /// The variables that give the task's position in the step.
    pub(super) place: Variables,
    pub(super) limits: ShellLimits,
    pub(super) gpus: Vec<u32>,
    pub(super) is_mpi: bool,
    pub(super) is_daemon: bool,
}

/// A message that `srun` sends to a supervisor after the [`StepTask`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum ToTask {
    /// A chunk of standard input. An empty chunk marks the end.
    Input(#[serde(with = "serde_bytes")] Vec<u8>),
    Signal(i32),
    /// The signal that announces the time limit. It goes only to the task's own process, not to its children.
    LimitSignal(i32),
}

/// A message that a supervisor sends to `srun` after its rank.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FromTask {
    Output {
        is_error: bool,
        #[serde(with = "serde_bytes")]
        text: Vec<u8>,
    },
    /// The number of input chunks that the task has consumed.
    Took(u64),
    Ended(RankEnd),
}

pub(super) async fn run(job: &SlurmAllocation, srun: &str, rank: &str) -> Result<RankEnd, SlurmError> {
    // Install handlers, because signals for the task's process group also reach this supervisor.
    SIGNALS.iter().try_for_each(|number| signal(SignalKind::from_raw(*number)).map(drop))?;
    let stream = TcpStream::connect(srun)
        .await
        .map_err(|error| SlurmError::Path { path: format!("srun at {srun}"), error })?;
    server::keep_alive(&stream)?;
    let (mut to, mut from) = channel::open(stream, job.parse_key()?, Side::Member).await?;
    to.send(&rank.parse::<usize>().map_err(io::Error::other)?).await?;
    let task: StepTask = from.receive().await?.ok_or(SlurmError::NoCommand)?;
    let (to, (input, chunks)) = (Mutex::new(to), mpsc::unbounded_channel());
    let started = start(job, &task);
    let process = started.as_ref().ok().and_then(Child::id);
    let supervise = async {
        let end = match started {
            Ok(child) => watch_task(child, chunks, &to, Duration::from_millis(job.plan.grace_ms)).await?,
            Err(error) => {
                let program = &task.command[0];
                let node =
                    task.place.get("SLURMD_NODENAME").unwrap_or(&job.nodes[job.plan.instance as usize]);
                let text = format!("srun: error: cannot start {program} on {node}: {error}\n").into_bytes();
                send(&to, FromTask::Output { is_error: true, text }).await?;
                RankEnd::Code(error.raw_os_error().unwrap_or(1))
            }
        };
        send(&to, FromTask::Ended(end)).await.map(|()| end)
    };
    let mut listening = std::pin::pin!(listen(&mut from, input, process));
    let ended = tokio::select! {
        ended = supervise => ended.ok(),
        _broken = &mut listening => None,
    };
    if let Some(end) = ended {
        // Wait for `srun` to close first: closing with unread input would reset the connection and lose the last
        // output.
        let _closed = listening.await;
        if task.is_mpi {
            return Ok(end);
        }
    }
    // Kill the whole process group, so that no process outlives the task or `srun`.
    kill_current_process_group(Signal::KILL).map_err(io::Error::from)?;
    Ok(RankEnd::Code(1))
}

fn start(job: &SlurmAllocation, task: &StepTask) -> io::Result<Child> {
    task.limits.adopt()?;
    let here = ScriptStart::read(job)?;
    let mut variables = here.adopt_variables(&task.start, task.variables.clone());
    let mut args = task.command.iter().map(|arg| here.adopt_text(&task.start, arg));
    let folder = here.adopt_text(&task.start, &task.folder);
    if folder != task.folder {
        fs::create_dir_all(&folder)?;
    }
    let mut command = if task.is_daemon {
        variables.extend(mpi::rank_variables(variables.clone(), &job.plan));
        let mut shell = mpi::daemon_shell(&job.plan)?;
        shell.arg("-c");
        shell
    } else {
        variables.extend(task.place.clone());
        node_names::keep_one_host(&mut variables);
        let program = args.next().unwrap_or_default();
        // Like Slurm, fall back to the working directory if the program is not in `PATH`.
        let path = variables.get(tidegate_os::env_vars::PATH).map_or("", String::as_str);
        let is_found = program.contains('/') || find_program_in(&program, path, Path::new(".")).is_some();
        Command::new(if is_found { program } else { format!("./{program}") })
    };
    if task.is_mpi {
        variables.extend(mpi::rank_variables(own_variables(), &job.plan));
    }
    if !task.is_daemon {
        if job.slurm.gpus > 0 {
            set_gpus(&mut variables, &here.variables, &task.gpus);
        }
        if let Some(prolog) = variables.remove(TASK_PROLOG) {
            run_prolog(&here.adopt_text(&task.start, &prolog), &folder, &mut variables)?;
        }
    }
    command.args(args).env_clear().envs(variables).env(PWD, &folder).current_dir(&folder);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
}

/// Shows a task its GPUs, whatever the script has set: numbers of the machine could name those of another job. `of_job` has the
/// variables with which the instance has started, and an empty `own` stands for all its GPUs.
fn set_gpus(variables: &mut Variables, of_job: &Variables, own: &[u32]) {
    let inner = [CUDA_VISIBLE_DEVICES, HIP_VISIBLE_DEVICES];
    let has_inner = inner.iter().any(|name| of_job.contains_key(*name));
    for name in [ROCR_VISIBLE_DEVICES, HIP_VISIBLE_DEVICES, CUDA_VISIBLE_DEVICES] {
        let Some(all) = of_job.get(name) else { continue };
        // The HIP and CUDA variables index into the GPUs that ROCr exposes, so narrow `ROCR_VISIBLE_DEVICES` only if
        // neither is set.
        let value = if own.is_empty() || (has_inner && name == ROCR_VISIBLE_DEVICES) {
            all.clone()
        } else {
            own.iter().filter_map(|number| all.split(',').nth(*number as usize)).collect::<Vec<_>>().join(",")
        };
        variables.insert("SLURM_STEP_GPUS".to_owned(), value.clone());
        variables.insert(name.to_owned(), value);
    }
}

/// Runs the program of `--task-prolog`. As in Slurm, it can print `export NAME=VALUE` and `unset NAME`.
fn run_prolog(program: &str, folder: &str, variables: &mut Variables) -> io::Result<()> {
    let mut prolog = std::process::Command::new(program);
    prolog.env_clear().envs(&*variables).current_dir(folder).stdin(Stdio::null()).stderr(Stdio::inherit());
    let output =
        prolog.output().map_err(|error| io::Error::other(format!("--task-prolog={program}: {error}")))?;
    if !output.status.success() {
        return Err(io::Error::other(format!("--task-prolog={program} has ended with {}", output.status)));
    }
    for line in String::from_utf8_lossy(&output.stdout).lines().map(str::trim) {
        if let Some((name, value)) = line.strip_prefix("export ").and_then(|rest| rest.split_once('=')) {
            variables.insert(name.trim().to_owned(), value.to_owned());
        } else if let Some(name) = line.strip_prefix("unset ") {
            variables.remove(name.trim());
        } else if let Some(text) = line.strip_prefix("print ") {
            println!("{text}");
        }
    }
    Ok(())
}

async fn send(to: &Mutex<SealedSender>, message: FromTask) -> io::Result<()> {
    to.lock().await.send(&message).await
}

async fn listen(
    from: &mut SealedReceiver,
    input: mpsc::UnboundedSender<Vec<u8>>,
    process: Option<u32>,
) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    while let Some(message) = from.receive().await? {
        match message {
            // Ignore the error: the task may have closed its stdin.
            ToTask::Input(chunk) => drop(input.send(chunk)),
            ToTask::LimitSignal(number) => time_limit::send_signal(process, number)?,
            // The whole run is being stopped, so do not forward SIGTERM: a second signal could interrupt a task that is
            // saving its work.
            ToTask::Signal(libc::SIGTERM) if terminate.recv().now_or_never().is_some() => {}
            ToTask::Signal(number) => {
                Signal::from_named_raw(number).map_or(Ok(()), kill_current_process_group)?
            }
        }
    }
    Ok(())
}

async fn watch_task(
    mut child: Child,
    chunks: mpsc::UnboundedReceiver<Vec<u8>>,
    to: &Mutex<SealedSender>,
    grace: Duration,
) -> io::Result<RankEnd> {
    let (Some(stdin), Some(stdout), Some(stderr)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::Error::other("the task has no pipes"));
    };
    let (running, ended) = watch::channel(());
    let (status, ..) = tokio::try_join!(
        child.wait().inspect(|_| drop(running)),
        feed(stdin, chunks, to, ended.clone()),
        copy(stdout, false, to, ended.clone(), grace),
        copy(stderr, true, to, ended, grace),
    )?;
    Ok(status.into())
}

async fn feed(
    mut stdin: ChildStdin,
    mut chunks: mpsc::UnboundedReceiver<Vec<u8>>,
    to: &Mutex<SealedSender>,
    mut ended: watch::Receiver<()>,
) -> io::Result<()> {
    for count in 1.. {
        let write =
            async { stdin.write_all(&chunks.recv().await.filter(|chunk| !chunk.is_empty())?).await.ok() };
        let written = tokio::select! {
            written = write => written,
            _ended = ended.changed() => None,
        };
        let Some(()) = written else { break };
        send(to, FromTask::Took(count)).await?;
    }
    Ok(())
}

/// Copies one output stream of the task to `srun`. Sends whole lines, so that those of different tasks do not mix.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    is_error: bool,
    to: &Mutex<SealedSender>,
    mut ended: watch::Receiver<()>,
    grace: Duration,
) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut too_late = std::pin::pin!(async {
        let _ended = ended.changed().await;
        sleep(REST).await;
        // A shell exits at once on SIGTERM, but its children may use the grace period, so keep copying their output.
        if terminate.recv().now_or_never().is_some() {
            sleep(crate::ranks::processes::find_longest_stop(grace)).await;
        }
    });
    let mut held = Vec::with_capacity(CHUNK_BYTES);
    loop {
        let count = tokio::select! {
            biased;
            count = from.read_buf(&mut held) => count?,
            () = &mut too_late => 0,
        };
        let line_end = held.iter().rposition(|byte| b"\n\r".contains(byte)).map(|at| at + 1);
        let ready = line_end.unwrap_or(if count == 0 || held.len() >= CHUNK_BYTES { held.len() } else { 0 });
        if ready > 0 {
            send(to, FromTask::Output { is_error, text: held.drain(..ready).collect() }).await?;
        }
        if count == 0 {
            return Ok(());
        }
    }
}
