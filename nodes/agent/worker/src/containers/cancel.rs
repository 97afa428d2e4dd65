//! Ends a build whose run is cancelled.
//!
//! A killed podman leaves its step running, and its working containers behind. So the step is killed, and podman removes the
//! containers as after any step that fails.

use std::{fs, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use tidegate_os::procfs;
use tokio::{
    io::{AsyncRead, copy, sink},
    process::Child,
    runtime::Handle,
    time::{sleep, timeout},
};

/// How long the engine is given to clean up. docker's steps belong to its daemon, which ends them when the client is
/// gone.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);

/// The engine's process during a build. Dropping it ends the build.
pub(super) struct RunningBuild(pub(super) Option<Child>);

impl Drop for RunningBuild {
    fn drop(&mut self) {
        let Some(mut child) = self.0.take() else { return };
        // `id` returns `None` if the process has already exited.
        let Some(engine) = child.id().map(u32::cast_signed) else { return };
        kill_steps(engine);
        let Ok(runtime) = Handle::try_current() else { return };
        runtime.spawn(async move {
            // Keep reading its output: a closed pipe would kill the engine, and a full one would block it.
            let stdout = discard(child.stdout.take());
            let stderr = discard(child.stderr.take());
            let ending = async {
                while let Ok(None) = child.try_wait() {
                    kill_steps(engine);
                    sleep(POLL).await;
                }
            };
            if timeout(CLEANUP_TIMEOUT, async { tokio::join!(stdout, stderr, ending) }).await.is_err() {
                tracing::debug!(engine, "the engine has not ended a cancelled build, and is killed");
            }
        });
    }
}

async fn discard(pipe: Option<impl AsyncRead + Unpin>) {
    if let Some(mut pipe) = pipe {
        // Treat a read error as the end of the output.
        let _ended = copy(&mut pipe, &mut sink()).await;
    }
}

/// Kills the engine's descendants, except for other processes of the engine itself. Parents die first, so that no shell
/// starts its next command.
fn kill_steps(engine: i32) {
    let program = |process: i32| fs::read_link(format!("/proc/{process}/exe")).ok();
    let own = program(engine);
    let mut tree = vec![engine];
    procfs::add_descendants(&mut tree, &procfs::list_processes().unwrap_or_default());
    for step in tree.into_iter().filter(|process| program(*process) != own).filter_map(Pid::from_raw) {
        let _ended = kill_process(step, Signal::KILL);
    }
}
