//! Stops a server on Ctrl-C or SIGTERM: drains it, stops all runs, or leaves them running.

use super::{Signals, StopSignal};
use clap::ValueEnum;
use std::time::Duration;
use tidegate_console::error::CliError;
use tidegate_console::output::note;

/// The default drain timeout after SIGTERM. Service managers kill a process that does not exit soon after the signal;
/// systemd does so after 90 seconds.
pub(crate) const SIGTERM_DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// What SIGTERM does to the runs of a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnSigterm {
    /// Leave runs running; the next start reattaches to them
    Leave,
    /// Start no new runs, and wait for active ones
    #[default]
    Drain,
    /// Stop runs; they are requeued at the next start
    Stop,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StopOptions {
    pub(crate) on_sigterm: OnSigterm,
    /// The time after which the server stops waiting and leaves the remaining runs running. `None` means no limit after
    /// Ctrl-C, and `SIGTERM_DRAIN_TIMEOUT` after SIGTERM.
    pub(crate) drain_timeout: Option<Duration>,
}

impl StopOptions {
    fn timeout_after(&self, signal: StopSignal) -> Option<Duration> {
        self.drain_timeout.or((signal == StopSignal::Terminate).then_some(SIGTERM_DRAIN_TIMEOUT))
    }
}

/// Drains, stops or leaves the runs, according to `signal` and `options`. During a drain, a second signal stops the
/// runs, and a third one ends the wait for them to stop. `drain` waits until all nodes are released, and stops their
/// runs if its argument is `true`.
pub(crate) async fn stop_runs(
    signal: StopSignal,
    options: &StopOptions,
    signals: &mut Signals,
    active: u64,
    drain: impl AsyncFn(bool) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let action = match signal {
        StopSignal::Interrupt => OnSigterm::Drain,
        StopSignal::Terminate => options.on_sigterm,
    };
    let mut stop = action == OnSigterm::Stop;
    if action == OnSigterm::Drain {
        let timeout = options.timeout_after(signal);
        announce_drain(active, timeout);
        tokio::select! {
            drained = drain(false) => return drained,
            _ = signals.next() => stop = true,
            () = sleep(timeout) => note("the time for the drain is over"),
        }
    }
    if stop {
        note(
            "stopping all runs; they are queued again at the next start. Press Ctrl-C again to end without waiting for them",
        );
        tokio::select! {
            drained = drain(true) => return drained,
            _ = signals.next() => {}
        }
        note("some runs may still be stopping; the next start on the same data directory finds them again");
        return Ok(());
    }
    note("the runs continue; the next start on the same data directory finds them again");
    Ok(())
}

fn announce_drain(active: u64, timeout: Option<Duration>) {
    let limit = timeout.map_or_else(String::new, |timeout| format!(" for up to {} s", timeout.as_secs()));
    match active {
        0 => note("draining: no runs are active; releasing the nodes"),
        1 => note(format_args!("draining: waiting{limit} for 1 run to end. Press Ctrl-C again to stop it")),
        many => note(format_args!(
            "draining: waiting{limit} for {many} runs to end. Press Ctrl-C again to stop them"
        )),
    }
}

/// Sleeps for `timeout`, or forever if it is `None`.
async fn sleep(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => std::future::pending().await,
    }
}
