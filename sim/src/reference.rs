//! The reference replica. Each committed entry is applied here once, when the first controller has applied it, and
//! every guarantee is checked after it.

use crate::checkers::requests::Requests;
use crate::checkers::{self, AppliedEntry, Checker};
use crate::coverage::{Coverage, Mark};
use crate::events::CommandResponse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tidegate_scheduler::command::{ClientCommand, Command, Entry, Observation};
use tidegate_scheduler::consensus::{EntryKind, LogEntry};
use tidegate_scheduler::event::Event;
use tidegate_scheduler::ids::{Fence, NodeId, RequestKey};
use tidegate_scheduler::state::apply::Changes;
use tidegate_scheduler::{Limits, Outcome, State};

/// How many earlier states are kept, to compare controllers that lag behind.
const KEPT: usize = 512;

pub(crate) struct ReferenceReplica {
    state: State,
    terms: BTreeMap<u64, u64>,
    /// Entries that any controller wrote, by index and term.
    written: BTreeMap<(u64, u64), LogEntry>,
    events: BTreeMap<u64, Vec<Event>>,
    forks: VecDeque<State>,
    responses: BTreeMap<RequestKey, Vec<(u64, CommandResponse)>>,
    /// Nodes that were silent when an entry was planned, by index and term.
    silent: BTreeMap<(u64, u64), BTreeSet<NodeId>>,
    settled: BTreeSet<Fence>,
    limits: Limits,
    checkers: Vec<Box<dyn Checker>>,
    requests: Requests,
}

impl ReferenceReplica {
    pub(crate) fn new(founders: &[u64], limits: Limits) -> ReferenceReplica {
        let state = State::founded(founders);
        ReferenceReplica {
            forks: VecDeque::from([state.fork()]),
            state,
            terms: BTreeMap::new(),
            written: BTreeMap::new(),
            events: BTreeMap::new(),
            responses: BTreeMap::new(),
            silent: BTreeMap::new(),
            settled: BTreeSet::new(),
            limits,
            checkers: checkers::all(),
            requests: Requests::default(),
        }
    }

    /// Returns the newest state that any controller has reached.
    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Returns the index of the newest committed entry.
    pub(crate) fn index(&self) -> u64 {
        self.state.applied()
    }

    /// Returns the term of the committed entry at `index`, if any.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        self.terms.get(&index).copied()
    }

    /// Returns the state after entry `index`, or `None` if that state is not kept.
    pub(crate) fn at(&self, index: u64) -> Option<&State> {
        let back = self.index().checked_sub(index)?;
        self.forks.len().checked_sub(1 + back as usize).and_then(|at| self.forks.get(at))
    }

    /// Returns the events that entry `index` caused.
    pub(crate) fn events(&self, index: u64) -> &[Event] {
        self.events.get(&index).map_or(&[], Vec::as_slice)
    }

    /// Returns the attempts whose end is committed.
    pub(crate) fn settled(&self) -> &BTreeSet<Fence> {
        &self.settled
    }

    pub(crate) fn requests(&self) -> &Requests {
        &self.requests
    }

    /// Returns the responses to requests with the idempotency key `key`, each with the index of its entry.
    pub(crate) fn responses(&self, key: RequestKey) -> &[(u64, CommandResponse)] {
        self.responses.get(&key).map_or(&[], Vec::as_slice)
    }

    /// Records an `entry` that a controller wrote, and checks that entries with the same index and term are equal.
    pub(crate) fn record_write(&mut self, entry: &LogEntry, problems: &mut Vec<String>) {
        match self.written.get(&(entry.index, entry.term)) {
            None => drop(self.written.insert((entry.index, entry.term), entry.clone())),
            Some(known) if known == entry => {}
            Some(_) => problems.push(format!(
                "S1 replicas agree: two different entries were written at index {} in term {}",
                entry.index, entry.term
            )),
        }
    }

    /// Records which nodes were `silent` when a leader planned the entry with `index` and `term`.
    pub(crate) fn record_plan(&mut self, index: u64, term: u64, silent: &BTreeSet<NodeId>) {
        self.silent.insert((index, term), silent.clone());
    }

    /// Applies the next entry, which was written in `term` and is now committed.
    pub(crate) fn commit(&mut self, term: u64, coverage: &mut Coverage, problems: &mut Vec<String>) {
        let index = self.index() + 1;
        let Some(entry) = self.written.get(&(index, term)) else {
            return problems.push(format!(
                "S1 replicas agree: entry {index} of term {term} was applied, and no controller wrote it"
            ));
        };
        let before = self.state.fork();
        let commands = match entry.kind {
            EntryKind::Membership => Vec::new(),
            EntryKind::Commands if entry.data.is_empty() => Vec::new(),
            EntryKind::Commands => match Entry::decode(&entry.data) {
                Ok(entry) => return self.apply(index, term, entry, &before, coverage, problems),
                Err(error) => {
                    return problems.push(format!("S1 replicas agree: entry {index} is unreadable: {error}"));
                }
            },
        };
        self.state.skip(index);
        // Raft created this entry itself, so no planner pass belongs to it.
        self.silent.remove(&(index, term));
        self.record(index, term, &commands, Changes::default(), &before, coverage, problems);
    }

    fn apply(
        &mut self,
        index: u64,
        term: u64,
        entry: Entry,
        before: &State,
        coverage: &mut Coverage,
        problems: &mut Vec<String>,
    ) {
        let changes = self.state.apply(index, &entry);
        self.requests.check_entry(index, &entry, before, &self.state, problems);
        self.settled.extend(entry.commands.iter().filter_map(|command| match command {
            Command::Observed(Observation::Ended { report, .. }) => Some(report.fence),
            _ => None,
        }));
        self.record_responses(index, &entry.commands, &changes, before, coverage, problems);
        self.record(index, term, &entry.commands, changes, before, coverage, problems);
    }

    #[expect(clippy::too_many_arguments, reason = "all of them describe one entry")]
    fn record(
        &mut self,
        index: u64,
        term: u64,
        commands: &[Command],
        changes: Changes,
        before: &State,
        coverage: &mut Coverage,
        problems: &mut Vec<String>,
    ) {
        self.terms.insert(index, term);
        let applied = AppliedEntry {
            index,
            commands,
            before,
            after: &self.state,
            changes: &changes,
            silent: self.silent.get(&(index, term)),
            limits: &self.limits,
        };
        for checker in &mut self.checkers {
            checker.check_entry(&applied, coverage, problems);
        }
        self.events.insert(index, changes.events);
        self.forks.push_back(self.state.fork());
        if self.forks.len() > KEPT {
            self.forks.pop_front();
        }
    }

    /// Records the responses of an entry, and checks that an idempotency key has one effect and one response, however
    /// often it arrives.
    fn record_responses(
        &mut self,
        index: u64,
        commands: &[Command],
        changes: &Changes,
        before: &State,
        coverage: &mut Coverage,
        problems: &mut Vec<String>,
    ) {
        for (position, response) in &changes.replies {
            let Some(Command::Client { key: Some(key), command }) = commands.get(*position) else { continue };
            let known = self.responses.entry(*key).or_default();
            if let Some((first, earlier)) = known.last() {
                coverage.mark(Mark::SameKeyTwice);
                if !is_same(command, known, response, [before, &self.state]) {
                    problems.push(format!(
                        "S16 clients: one key has two answers: {earlier:?} in entry {first}, and in entry {index} \
                         {response:?}; the command is {command:?}"
                    ));
                }
            }
            known.push((index, response.clone()));
        }
    }

    /// Runs the checks that need everything to be at rest.
    pub(crate) fn check_at_rest(&mut self, problems: &mut Vec<String>) {
        for checker in &mut self.checkers {
            checker.at_rest(&self.state, problems);
        }
    }
}

/// Returns `true` if the `later` response to a key agrees with the `known` earlier ones. `around` holds the states
/// before and after the entry.
///
/// The key of a submission is the run's name. That name may be used again once the run is forgotten, and a refusal need
/// not be permanent.
fn is_same(
    command: &ClientCommand,
    known: &[(u64, CommandResponse)],
    later: &CommandResponse,
    around: [&State; 2],
) -> bool {
    let submitted = |response: &CommandResponse| match response {
        Ok(Outcome::Submitted { run, .. }) => Some(*run),
        _ => None,
    };
    if command.submission().is_none() {
        return known.iter().all(|(_, earlier)| earlier == later);
    }
    let last = known.iter().rev().find_map(|(_, earlier)| submitted(earlier));
    match (last, later) {
        (Some(last), Ok(Outcome::Submitted { run, known: true })) if *run == last => true,
        // A different response is valid once the earlier run is gone: another request may have reused the name, or this
        // entry may have deleted the run before the resubmission.
        (Some(last), _) => around.iter().any(|state| state.run(last).is_none()),
        (None, _) => true,
    }
}
