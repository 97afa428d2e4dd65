//! Supervises one controller: restarts it when it ends, and replaces it when it has lost its data.

use super::cluster_file::ControllerSlot;
use super::process;
use super::process_end::ProcessEnd;
use super::supervisor::{Supervisor, call_blocking};
use crate::server::REMOVED;
use crate::server_errors::from_server;
use anyhow::Context as _;
use std::fs;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tidegate_api::Invite;
use tidegate_console::error::CliError;
use tidegate_console::output::note;
use tidegate_controller::{JoinBundle, membership};
use tidegate_os::restarts::{RestartPolicy, Restarts};

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How soon a controller that has ended is started again.
const RESTARTS: RestartPolicy = RestartPolicy {
    stable_after: Duration::from_secs(10),
    immediate: 1,
    first_pause: Duration::from_millis(250),
    longest_pause: Duration::from_secs(5),
};

/// Keeps the controller running until the supervisor stops or the controller is removed from the cluster.
pub(super) async fn supervise(supervisor: Rc<Supervisor>, number: u32) -> Result<(), CliError> {
    let mut restarts = Restarts::default();
    loop {
        tokio::select! {
            ready = make_ready(&supervisor, number) => ready?,
            () = supervisor.wait_for_stop() => return Ok(()),
        }
        let slot = supervisor.find_slot(number)?;
        let started_at = Instant::now();
        let program = process::choose_program(number, restarts.exits())?;
        let mut child = process::start(&supervisor, &slot, &program)?;
        let status = tokio::select! {
            status = process::wait_for_exit(&mut child) => status?,
            () = supervisor.wait_for_stop() => return Ok(process::stop(child, number).await?),
        };
        let end = ProcessEnd::of(status);
        let pause = restarts.pause_after(started_at.elapsed(), &RESTARTS);
        let last_line = process::last_log_line(&slot.log(supervisor.path()));
        supervisor.record_exit(number, restarts.exits(), last_line.clone());
        match end {
            ProcessEnd::Exited if was_removed(&supervisor, &slot).await => {
                supervisor.change(number, |slot| slot.removed = true)?;
                note(format_args!(
                    "c{number} (controller c{}) was removed from the cluster and is not started again; its address {} is closed",
                    slot.id, slot.http
                ));
                return Ok(());
            }
            ProcessEnd::Damaged => {
                note(format_args!("c{number}: {last_line}"));
                set_data_aside(&supervisor, &slot)?;
            }
            ProcessEnd::Exited => report_exit(number, "has stopped", pause, None),
            // Show the last log line only if there is an exit code: a process that was killed by a signal has not
            // logged an error.
            ProcessEnd::Failed(how) => {
                report_exit(number, &format!("died ({how})"), pause, status.code().map(|_| &*last_line))
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = supervisor.wait_for_stop() => return Ok(()),
        }
    }
}

fn report_exit(number: u32, how: &str, pause: Duration, last_line: Option<&str>) {
    let when = match pause {
        Duration::ZERO => "is started again".to_owned(),
        pause => format!("is started again in {:.2} s", pause.as_secs_f64()),
    };
    let last_line =
        last_line.map_or_else(String::new, |last_line| format!("; last line of its log: {last_line}"));
    note(format_args!("c{number} {how} and {when}{last_line}"));
}

/// Returns `true` if the controller of `slot` was removed from the cluster.
///
/// A controller records its removal in its data folder. One of an earlier release does not, so the cluster is queried
/// too. Without a response, the controller counts as still listed.
async fn was_removed(supervisor: &Supervisor, slot: &ControllerSlot) -> bool {
    if slot.data(supervisor.path()).join(REMOVED).exists() {
        return true;
    }
    let listed = call_blocking(supervisor.client(), |client| client.controllers()).await;
    listed.is_ok_and(|list| !list.items.iter().any(|controller| controller.id == slot.id))
}

/// Makes sure that the data folder belongs to a controller: the current one, or a new one that replaces it.
async fn make_ready(supervisor: &Supervisor, number: u32) -> Result<(), CliError> {
    let slot = supervisor.find_slot(number)?;
    let data = slot.data(supervisor.path());
    let bundle = slot.bundle(supervisor.path());
    let known = membership(&data).map_err(anyhow::Error::from)?;
    if known.is_none() && !bundle.exists() {
        // Move an incomplete data folder aside, since a new controller cannot use it.
        if fs::read_dir(&data).is_ok_and(|mut entries| entries.next().is_some()) {
            set_data_aside(supervisor, &slot)?;
        }
        invite(supervisor, number).await?;
    }
    let member = tidegate_server::join(&data, bundle.exists().then_some(bundle.as_path()), note)
        .map_err(from_server)?;
    if member.id != slot.id {
        supervisor.change(number, |slot| {
            slot.id = member.id;
            slot.replacing = None;
        })?;
        note(format_args!("c{number} has a new controller: c{} in place of c{}", member.id, slot.id));
    }
    Ok(())
}

/// Renames a damaged data folder, so that it is not used again.
fn set_data_aside(supervisor: &Supervisor, slot: &ControllerSlot) -> anyhow::Result<()> {
    let data = slot.data(supervisor.path());
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let aside = data.with_extension(format!("damaged-{now}"));
    fs::rename(&data, &aside).with_context(|| format!("cannot move {} aside", data.display()))?;
    note(format_args!(
        "c{}: the data directory is damaged and was moved to {}",
        slot.number,
        aside.display()
    ));
    Ok(())
}

/// Requests a replacement for the controller that has lost its data. Retries until the cluster has a leader.
async fn invite(supervisor: &Supervisor, number: u32) -> Result<(), CliError> {
    let mut key = String::new();
    let slot = supervisor.change(number, |slot| key = slot.key())?;
    note(format_args!(
        "c{number} has lost its data; a new controller replaces c{} as soon as there is a leader",
        slot.id
    ));
    let path = slot.bundle(supervisor.path());
    loop {
        let key = key.clone();
        let wanted = Invite { voter: true, replaces: Some(slot.id) };
        let request = call_blocking(supervisor.client(), move |client| {
            client.add_controller::<JoinBundle>(&key, &wanted)
        });
        match request.await {
            Ok(bundle) => return Ok(bundle.save(&path).map_err(anyhow::Error::from)?),
            Err(failure) if failure.is_transient() => tokio::time::sleep(RETRY_PAUSE).await,
            Err(failure) => return Err(failure),
        }
    }
}
