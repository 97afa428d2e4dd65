//! `tidegate down` stops the server that `tidegate up` has started on this machine.

use anyhow::Context as _;
use clap::Args;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tidegate_api::{Drain, ProviderView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::interrupt;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::count;

const POLL_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct DownArgs {
    /// Stop active runs now; they are requeued at the next start
    #[arg(long)]
    force: bool,
}

impl DownArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        format.require_text("nothing is printed; leave this option out")?;
        let server = client.server();
        let lock = client.data_folder()?.map(|data| data.join("lock")).ok_or_else(|| {
            CliError::Usage(format!(
                "{server} is no server that you have started with `tidegate up`; stop it on its machine, for example with systemctl"
            ))
        })?;
        let Some(process) = holder(&lock) else {
            note(format_args!("the server at {server} does not run"));
            return Ok(());
        };
        // Drain through the API and send the signal last. During a drain, the server would take the signal of a second
        // `down` as an order to stop the runs.
        client.drain(&Drain { force: self.force, until: None })?;
        interrupt::detach_with(
            "the server keeps running, but starts no runs until `tidegate resume`".to_owned(),
        )?;
        let mut notified = self.force;
        while holder(&lock) == Some(process) {
            let status = client.status()?;
            let active = status.running_elements;
            if active == 0 || status.standby {
                kill_process(process, Signal::INT).context("cannot send the server a signal")?;
                break;
            }
            if !notified {
                notified = true;
                let runs = count(active as usize, "run");
                note(format_args!("waiting for {runs} to end; `tidegate down --force` stops runs"));
            }
            std::thread::sleep(POLL_PAUSE);
        }
        let mut warned = BTreeSet::new();
        while holder(&lock) == Some(process) {
            // Ignore errors, since the server may have just exited.
            let providers =
                client.clone().without_retries().providers().map(|page| page.items).unwrap_or_default();
            for ProviderView { name, vms, problem, .. } in
                providers.into_iter().filter(|provider| provider.vms > 0)
            {
                if warned.insert((name.clone(), problem.is_some())) {
                    let vms = count(vms as usize, "VM");
                    note(match problem {
                        None => format!("waiting until provider {name} has deleted {vms}"),
                        Some(problem) => format!(
                            "warning: provider {name} has {vms}: {problem}. `kill -KILL {}` ends the server; they are billed until one deletes them",
                            process.as_raw_nonzero()
                        ),
                    });
                }
            }
            std::thread::sleep(POLL_PAUSE);
        }
        note(format_args!("the server at {server} has stopped"));
        Ok(())
    }
}

/// Returns the process whose ID is written in the file `lock`, provided that the process has the file open. The ID
/// alone may have been reused by another program.
fn holder(lock: &Path) -> Option<Pid> {
    let number = fs::read_to_string(lock).ok()?.trim().parse().ok()?;
    let lock = lock.canonicalize().ok()?;
    let mut open = fs::read_dir(format!("/proc/{number}/fd")).ok()?.flatten();
    open.any(|file| fs::read_link(file.path()).is_ok_and(|file| file == lock))
        .then(|| Pid::from_raw(number))?
}
