//! Requests the cluster's status, and meanwhile checks whether the majority is lost, in which case waiting for a leader
//! is useless.

use anyhow::anyhow;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};
use tidegate_api::{ControllerRole, ControllerView, StatusView, VitalsView};
use tidegate_client::Client;
use tidegate_console::error::CliError;

/// The time to wait for the status before checking the majority. It is longer than an election takes.
const ELECTION_TIME: Duration = Duration::from_secs(1);
/// The timeout for the controllers' vitals. A controller without a leader takes one second to respond.
const VITALS_TIMEOUT: Duration = Duration::from_secs(2);

/// Fetches the cluster's status. If the majority is lost, returns an error that names the missing controllers.
pub(super) fn fetch_status(client: &Client) -> Result<StatusView, CliError> {
    let (sender, receiver) = mpsc::channel();
    let thread_client = client.clone();
    // Ignore a send error: the receiver is dropped if a lost majority was reported first.
    thread::spawn(move || drop(sender.send(thread_client.status())));
    let mut wait = ELECTION_TIME;
    let mut lost = None;
    loop {
        match receiver.recv_timeout(wait) {
            Ok(status) => return Ok(status?),
            Err(RecvTimeoutError::Disconnected) => {
                return Err(anyhow!("the request for the status has failed").into());
            }
            Err(RecvTimeoutError::Timeout) => {
                if let Some(text) = lost {
                    return Err(CliError::Unreachable(text));
                }
            }
        }
        lost = explain_lost_majority(client);
        wait = if lost.is_some() { Duration::ZERO } else { ELECTION_TIME };
    }
}

/// Returns a message that names the missing controllers, if those that respond have no leader and cannot elect one.
/// Returns `None` otherwise.
fn explain_lost_majority(client: &Client) -> Option<String> {
    let responses = fetch_all_vitals(client);
    if responses.iter().any(|vitals| vitals.leader.is_some()) {
        return None;
    }
    let seen = responses.iter().max_by_key(|vitals| vitals.peers.len())?;
    // A controller that has lost power remains a connected peer for a few seconds, so also count it as missing if it
    // did not respond here.
    let is_silent = |controller: &ControllerView| {
        client.servers().contains(&controller.http)
            && responses.iter().all(|vitals| vitals.controller != controller.id)
    };
    let is_missing = |controller: &&ControllerView| {
        controller.id != seen.controller && (!seen.peers.contains(&controller.id) || is_silent(controller))
    };
    let voters = seen
        .controllers
        .iter()
        .filter(|controller| matches!(controller.role, ControllerRole::Voter | ControllerRole::Leaving));
    let needed = voters.clone().count() / 2 + 1;
    let missing: Vec<String> = voters
        .clone()
        .filter(is_missing)
        .map(|controller| format!("c{} ({})", controller.id, controller.address))
        .collect();
    (!missing.is_empty() && voters.clone().count() - missing.len() < needed).then(|| {
        format!(
            "the cluster has no majority: {needed} of {} controllers are needed, and c{} misses {}. Start them, or mend the \
             network; `tidegate doctor` says more",
            voters.count(),
            seen.controller,
            missing.join(", ")
        )
    })
}

/// Returns the vitals that arrive within `VITALS_TIMEOUT`. All servers are queried in parallel, since each server that
/// is down costs seconds.
fn fetch_all_vitals(client: &Client) -> Vec<VitalsView> {
    let (sender, receiver) = mpsc::channel();
    let started_at = Instant::now();
    for one in client.servers().iter().filter_map(|url| client.at(url).ok()) {
        let sender = sender.clone();
        thread::spawn(move || drop(sender.send(one.vitals())));
    }
    drop(sender);
    std::iter::from_fn(|| receiver.recv_timeout(VITALS_TIMEOUT.saturating_sub(started_at.elapsed())).ok())
        .flatten()
        .collect()
}
