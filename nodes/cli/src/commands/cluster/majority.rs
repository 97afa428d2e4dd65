//! Asks for the status, and finds out meanwhile whether waiting for a leader is useless.

use crate::error::CliError;
use anyhow::anyhow;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};
use tidegate_api::{ControllerRole, ControllerView, StatusView, VitalsView};
use tidegate_client::Client;

/// The majority is checked only after this time, which is longer than an election takes.
const ELECTION_TIME: Duration = Duration::from_secs(1);
/// A controller without a leader takes one second for its vitals.
const VITALS_TIMEOUT: Duration = Duration::from_secs(2);

/// The status, or an error that names the controllers that are missing for a majority.
pub(super) fn fetch_status(client: &Client) -> Result<StatusView, CliError> {
    let (sender, receiver) = mpsc::channel();
    let thread_client = client.clone();
    // Nobody receives the answer if a lost majority was reported first.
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

/// What is missing, if the controllers that answer have no leader and cannot elect one.
fn explain_lost_majority(client: &Client) -> Option<String> {
    let responses = fetch_all_vitals(client);
    if responses.iter().any(|vitals| vitals.leader.is_some()) {
        return None;
    }
    let seen = responses.iter().max_by_key(|vitals| vitals.peers.len())?;
    // The link to a controller that has lost its power stays for some seconds, so its silence here counts too.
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

/// The answers that come in time. All servers are asked at once, since each that is off costs seconds.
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
