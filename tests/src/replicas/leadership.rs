//! Finds the leader: from the cluster's status, and from the logs, which also show earlier leaders.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{REQUEST_TIMEOUT, Replicas};
use crate::wait;

/// Interval between checks of the logs.
const POLL: Duration = Duration::from_millis(5);
/// A controller counts as caught up if it lags by at most this many entries, since new ones arrive all the time.
const CAUGHT_UP: u64 = 50;

/// The current leader and its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CurrentLeader {
    /// Index of the controller.
    pub at: usize,
    pub term: u64,
}

/// The start of a controller's leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TermStart {
    pub term: u64,
    /// Index of the controller.
    pub at: usize,
    /// Index of the term's first entry. Attempts whose fencing numbers come from later entries were decided
    /// in this term.
    pub index: u64,
    /// The start time by the controller's clock.
    pub when: SystemTime,
}

impl Replicas {
    /// Returns the leader according to the first running controller that knows one.
    pub fn leader(&self) -> Result<CurrentLeader> {
        wait::until("a leader", || {
            let mut last = None;
            for at in self.running() {
                match self.leader_by(at) {
                    Ok(leader) => return Ok(Some(leader)),
                    Err(error) => last = Some(error),
                }
            }
            last.map_or(Ok(None), Err)
        })
    }

    /// Returns the leader according to controller `at`.
    pub fn leader_by(&self, at: usize) -> Result<CurrentLeader> {
        let status = self.status(at)?;
        let id = status["controller"].as_u64();
        let term = status["term"].as_u64();
        let at = id.and_then(|id| self.index_of(id)).with_context(|| format!("no controller in {status}"))?;
        Ok(CurrentLeader { at, term: term.with_context(|| format!("no term in {status}"))? })
    }

    /// The cluster's status, as controller `at` returns it.
    pub fn status(&self, at: usize) -> Result<Value> {
        self.caller(at).timeout(REQUEST_TIMEOUT).get("/status")?.json()
    }

    /// The start of every term that is logged, sorted by term.
    pub fn leads(&self) -> Result<Vec<TermStart>> {
        let mut all = Vec::new();
        for at in 0..self.count() {
            let log = self.log(at);
            // The last line may be incomplete.
            let complete = log.rfind('\n').map_or("", |end| &log[..end]);
            let lines = complete.lines().filter(|line| line.contains("this controller leads"));
            for line in lines {
                all.push(
                    lead(line, at).with_context(|| {
                        format!("unexpected line in the log of controller {at}: {line:?}")
                    })?,
                );
            }
        }
        all.sort();
        Ok(all)
    }

    /// Waits until there is a leader in a later term.
    pub fn wait_for_lead_after(&self, term: u64) -> Result<TermStart> {
        wait::until_every(POLL, wait::DEADLINE, &format!("a leader after term {term}"), || {
            Ok(self.leads()?.into_iter().find(|lead| lead.term > term))
        })
    }

    /// Waits until all running controllers are ready and have caught up with the leader, and returns the leader. If it
    /// takes too long, the error shows the last status.
    pub fn wait_for_all(&mut self) -> Result<CurrentLeader> {
        for at in self.running() {
            self.wait_until_ready(at)?;
        }
        let wanted: Vec<u64> = self.running().into_iter().map(|at| self.id(at)).collect();
        let mut last = Value::Null;
        let caught_up = wait::until_within(wait::DEADLINE * 2, "all controllers to catch up", || {
            let leader = self.leader()?;
            last = self.status(leader.at)?;
            let views = last["controllers"].as_array().context("the status has no `controllers`")?;
            let caught_up = |id: &u64| {
                let view = views.iter().find(|view| view["id"] == *id);
                view.is_some_and(|view| {
                    view["role"] != "joining"
                        && view["heard"] == true
                        && view["lag"].as_u64().is_some_and(|lag| lag <= CAUGHT_UP)
                })
            };
            Ok(wanted.iter().all(caught_up).then_some(leader))
        });
        caught_up.with_context(|| format!("last seen: {last}"))
    }

    /// Call this at the end of a successful test: checks in the logs that no term had two leaders, and suppresses the
    /// printing of the logs.
    pub fn finish(mut self) -> Result<()> {
        let leads = self.leads()?;
        for pair in leads.windows(2) {
            ensure!(pair[0].term != pair[1].term, "a term has two leaders: {pair:?}");
            ensure!(pair[0].index < pair[1].index, "a later term starts at an earlier entry: {pair:?}");
        }
        self.finished = true;
        Ok(())
    }

    fn index_of(&self, id: u64) -> Option<usize> {
        (0..self.count()).find(|at| self.id(*at) == id)
    }
}

/// Parses `TIME INFO MODULE: this controller leads term=3 index=17`.
fn lead(line: &str, at: usize) -> Result<TermStart> {
    let number = |key: &str| {
        let field = line.split(' ').find_map(|field| field.strip_prefix(key)?.strip_prefix('='));
        field.and_then(|number| number.parse().ok()).with_context(|| format!("no {key}"))
    };
    let time = line.split(' ').next().context("no time")?;
    let when = OffsetDateTime::parse(time, &Rfc3339).with_context(|| format!("no time in {time}"))?;
    Ok(TermStart { term: number("term")?, at, index: number("index")?, when: when.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_a_term_is_parsed_from_the_log() {
        let line = "2026-11-22T03:02:04.750324Z  INFO tidegate_controller::dispatch: this controller leads term=3 index=17";
        let read = lead(line, 2).unwrap();
        assert_eq!((read.term, read.at, read.index), (3, 2, 17));
        let since = read.when.duration_since(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(since.subsec_micros(), 750_324);
        assert!(lead("this controller leads term=3", 0).is_err());
    }
}
