//! The supervisor of an instance: starts the model's server, probes it, and forwards the requests of all controllers to
//! it.
//!
//! Every request to the instance passes through here, so this is where concurrency is limited and load is measured.

mod calls;
mod forward;
mod http;
mod model_name;
mod model_server;
mod progress;
mod session;
mod slots;

use std::{io, os::fd::AsRawFd, sync::Arc, time::Duration};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tidegate_os::env_vars::TIDEGATE_INSTANCE;
use tidegate_wire::serve::{INSTANCE_SOCKET, InstanceSettings, ServerProbe};
use tokio::{
    net::UnixListener,
    process::Child,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, timeout},
};

pub use calls::{read_message, write_message};
use model_server::{ModelServer, ProbeFailure};
pub use session::{SessionFailure, attach_shell, run_session};
use slots::RequestSlots;

/// The time for which a retiring instance waits for its open requests, beyond their time limit. Only streams and
/// WebSockets last so long.
const LAST_STREAMS: Duration = Duration::from_secs(900);
/// The time that the server has to exit by itself after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval for logging why the instance is not ready yet.
const EXPLAIN_EVERY: Duration = Duration::from_secs(30);

/// Why an instance has failed.
#[derive(Debug, thiserror::Error)]
pub enum InstanceFailure {
    #[error("cannot {0}: {1}")]
    System(&'static str, io::Error),
    #[error(
        "nothing says how to start the server: the image has no ENTRYPOINT or CMD, or this node runs no containers; set `tidegate.command` in the deployment"
    )]
    NoCommand,
    #[error(
        "port {0} is in use on this node, perhaps by another instance; give the routes port 0 and let the server listen on $TIDEGATE_PORT, or give each instance a whole node with `instance_type`"
    )]
    PortInUse(u16),
    #[error("the model's server has ended ({0})")]
    Ended(std::process::ExitStatus),
    #[error("the model's server was not ready after {0} s: {1}; `tidegate.start_timeout` gives it more time")]
    NotReady(u64, String),
    #[error("the model's server has failed its liveness probe {0} times in a row: {1}")]
    Dead(u32, String),
    #[error(
        "the model's server is stuck: it has a request for each of its slots, and has sent nothing for {0} s"
    )]
    Stuck(u64),
}

fn doing(step: &'static str) -> impl FnOnce(io::Error) -> InstanceFailure {
    move |error| InstanceFailure::System(step, error)
}

/// Runs until the instance has retired or got SIGTERM. An empty `command` is the start program of the image.
///
/// # Errors
/// The server cannot be started, or has failed.
pub fn supervise(command: Vec<String>) -> Result<(), InstanceFailure> {
    let settings = std::env::var(TIDEGATE_INSTANCE).map_err(io::Error::other);
    let settings = settings.and_then(|text| Ok(serde_json::from_str::<InstanceSettings>(&text)?));
    let settings = settings.map_err(doing("read the settings of the instance"))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(doing("start its runtime"))?;
    runtime.block_on(run(command, settings))
}

async fn run(command: Vec<String>, settings: InstanceSettings) -> Result<(), InstanceFailure> {
    let mut terminated = signal(SignalKind::terminate()).map_err(doing("wait for signals"))?;
    let listener = listen().map_err(doing("make the socket of the instance"))?;
    let slots = Arc::new(RequestSlots::new(settings.concurrency));
    let (server, mut child) = ModelServer::start(command, settings)?;
    // Raise this process's open file limit, because each request needs two file descriptors. The server keeps the
    // default limit.
    let max = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: max, maximum: max }) {
        eprintln!("tidegate: the instance cannot raise its limit on open files: {error}");
    }
    let server = Arc::new(server);
    tokio::spawn(calls::accept(listener, slots.clone(), server.clone()));
    let ended = tokio::select! {
        biased;
        _ = terminated.recv() => Ok(()),
        () = slots.wait_for_stop() => Ok(()),
        status = child.wait() => Err(status.map_or_else(doing("wait for the server"), InstanceFailure::Ended)),
        failure = keep_probing(&server, &slots) => Err(failure),
    };
    slots.stop();
    // Let in-flight requests finish. After a failure, wait only long enough for callers to receive the error.
    let limit =
        if ended.is_ok() { server.request_timeout() + LAST_STREAMS } else { Duration::from_millis(200) };
    let _cut_off = timeout(limit, slots.wait_until_empty()).await;
    end(&mut child).await;
    ended
}

/// Binds the instance's socket through `/proc/self/fd`, since the folder's path may be too long for a socket.
fn listen() -> io::Result<UnixListener> {
    let folder = std::fs::File::open(std::env::temp_dir())?;
    UnixListener::bind(format!("/proc/self/fd/{}/{INSTANCE_SOCKET}", folder.as_raw_fd()))
}

/// Sends SIGTERM to the server, and waits briefly for it to exit. The keeper kills what is left.
async fn end(child: &mut Child) {
    let Some(pid) = child.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) else {
        return;
    };
    if rustix::process::kill_process(pid, rustix::process::Signal::TERM).is_ok() {
        let _still_there = timeout(EXIT_TIMEOUT, child.wait()).await;
    }
}

async fn keep_probing(server: &ModelServer, slots: &RequestSlots) -> InstanceFailure {
    let started = Instant::now();
    let mut explained = started;
    let settings = &server.settings;
    while let Err(why) = server.probe(&settings.readiness).await {
        if started.elapsed().as_secs() >= settings.start_timeout_seconds {
            return InstanceFailure::NotReady(settings.start_timeout_seconds, why.to_string());
        }
        if explained.elapsed() > EXPLAIN_EVERY {
            explained = Instant::now();
            eprintln!("tidegate: the instance is not ready yet: {why}");
        }
        // Back off gradually, so that a fast start is detected quickly and a slow start does not flood the server's
        // log.
        sleep((started.elapsed() / 20).clamp(Duration::from_millis(10), Duration::from_millis(400))).await;
    }
    eprintln!("tidegate: the instance is ready after {:.1} s", started.elapsed().as_secs_f64());
    slots.set_ready(true);
    let readiness = async {
        loop {
            let cause = tokio::select! {
                (count, why) = probe_until_failure(server, &settings.readiness) => {
                    format!("{count} failed readiness probes: {why}")
                }
                () = slots.wait_until_unready() => "a request and a probe that got no answer".to_owned(),
            };
            eprintln!("tidegate: the instance takes no requests, after {cause}");
            slots.set_ready(false);
            let mut passed = 0;
            while passed < settings.readiness.success_threshold {
                sleep(Duration::from_secs(settings.readiness.period)).await;
                passed = if server.probe(&settings.readiness).await.is_ok() { passed + 1 } else { 0 };
            }
            slots.set_ready(true);
        }
    };
    // Use a generous timeout, because a slightly late request does not justify reloading the model.
    let timeout = server.request_timeout() * 2 + Duration::from_secs(10);
    let stuck = async {
        while !server.progress.is_stuck(timeout) {
            sleep(Duration::from_millis(500)).await;
        }
    };
    tokio::select! {
        failure = readiness => failure,
        (count, why) = probe_until_failure(server, &settings.liveness) => InstanceFailure::Dead(count, why),
        () = stuck => InstanceFailure::Stuck(timeout.as_secs()),
    }
}

/// Probes the server until the failure threshold is reached, and returns the number of failures and the last reason. A
/// timeout does not count while the server is busy with requests.
async fn probe_until_failure(server: &ModelServer, probe: &ServerProbe) -> (u32, String) {
    let is_busy = || server.progress.is_busy(server.request_timeout());
    let mut failed = 0;
    loop {
        sleep(Duration::from_secs(probe.period)).await;
        let was_busy = is_busy();
        match server.probe(probe).await {
            Ok(()) => failed = 0,
            Err(ProbeFailure::Late(..)) if was_busy || is_busy() => {}
            Err(why) if failed + 1 >= probe.failure_threshold => return (failed + 1, why.to_string()),
            Err(_) => failed += 1,
        }
    }
}
