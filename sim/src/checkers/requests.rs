//! S16: keeps an independent record of the clients' requests, built from the committed requests alone. The effect of a
//! request is derived from the states before and after it, and must persist until another request changes it. The
//! responses and reads of clients must agree with this record.

mod assets;
mod bookings;
mod cascade;
mod control;
mod difference;
mod effect;
mod lookup;
mod machines;
mod reasons;
mod requested;
mod serverless;
mod sharing;
mod single;

use crate::naive::runs::is_gang;
use difference::RequestEffect;
use lookup::{find_pool, selected_elements};
use requested::RequestedState;
use sharing::CompletedSubmission;
use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::command::{ClientCommand, Command, Entry, RunSelector};
use tidegate_scheduler::event::Ending;
use tidegate_scheduler::ids::{RequestKey, RunId, Slot};
use tidegate_scheduler::state::elements::ElementState;
use tidegate_scheduler::{Outcome, Refusal, State};

/// A committed request with an idempotency key, and its effect.
#[derive(Clone, Debug)]
struct CommittedRequest {
    index: u64,
    command: ClientCommand,
    effect: RequestEffect,
}

#[derive(Default)]
pub(crate) struct Requests {
    by_key: BTreeMap<RequestKey, Vec<CommittedRequest>>,
    requested: RequestedState,
    /// Elements that were cancelled, and have not been retried since.
    stopped: BTreeSet<Slot>,
}

impl Requests {
    /// Checks a committed entry.
    pub(crate) fn check_entry(
        &mut self,
        index: u64,
        entry: &Entry,
        before: &State,
        after: &State,
        problems: &mut Vec<String>,
    ) {
        let mut broken = Vec::new();
        for (position, earlier, later) in single::each(index, entry, before) {
            if let Command::Client { key, command } = &entry.commands[position] {
                let completed = CompletedSubmission::of(command, &earlier);
                let wrong = completed.and_then(|job| job.find_wrong_acceptance(&earlier, &later));
                problems.extend(wrong.map(|what| format!("pool limits hold: entry {index}: {what}")));
                let overlap = bookings::find_overlap(command, &earlier, &later);
                problems
                    .extend(overlap.map(|what| format!("bookings do not overlap: entry {index}: {what}")));
                self.request(index, *key, command, &earlier, &later, &mut broken);
            }
        }
        self.check_unrequested_changes(index, entry, before, after, &mut broken);
        self.requested.compare(index, after, &mut broken);
        problems.extend(broken.into_iter().map(|what| format!("S16 clients: entry {index}: {what}")));
    }

    /// Checks a single request, by the states before and after it.
    fn request(
        &mut self,
        index: u64,
        key: Option<RequestKey>,
        command: &ClientCommand,
        before: &State,
        after: &State,
        broken: &mut Vec<String>,
    ) {
        if self.is_repeated(key, command, before) {
            if before != after {
                broken.push(format!("a repeated request had an effect again: {command:?}"));
            }
            self.note(key, index, command, RequestEffect::Nothing);
            return;
        }
        let completed = CompletedSubmission::of(command, before);
        let expected = completed.as_ref().map_or(command, |completed| &completed.command);
        let has_objection = completed.as_ref().is_some_and(|completed| completed.objection.is_some());
        let effect = match effect::judge(expected, before, after) {
            Ok(effect) => effect,
            Err(what) => return broken.push(format!("{what}; the request is {command:?}")),
        };
        if effect == RequestEffect::Nothing && !has_objection && !reasons::may_refuse(expected, before) {
            broken.push(format!("a request was refused without a reason: {command:?}"));
        }
        self.note_effect(index, expected, effect, before);
        self.note_canceled_dependents(before, after);
        self.note(key, index, command, effect);
    }

    /// Returns `true` if the request is a repeat and must have no effect: its `key` was used before, or its run already
    /// exists.
    fn is_repeated(&self, key: Option<RequestKey>, command: &ClientCommand, before: &State) -> bool {
        if let Some(submit) = command.submission() {
            // The key of a submission is the run's name.
            return self.requested.exists(&submit.workspace, &submit.name, before);
        }
        key.is_some_and(|key| {
            let other = |done: &CommittedRequest| done.command.submission().is_none();
            self.by_key.get(&key).is_some_and(|done| done.iter().any(other))
        })
    }

    /// Records the runs that were cancelled along with the request, because a run that they depend on did not end as
    /// required.
    fn note_canceled_dependents(&mut self, before: &State, after: &State) {
        let waited = before.runs().iter().filter(|(_, run)| run.pending > 0);
        for (id, run) in waited.filter(|(id, _)| after.run(*id).is_some_and(|run| run.ended.is_some())) {
            let open = |slot: &Slot| !matches!(before.element(*slot), Some(ElementState::Ended(_)));
            let slots = (0..run.elements.count()).map(|element| Slot { run: id, element });
            self.stopped.extend(slots.filter(open));
        }
    }

    fn note(&mut self, key: Option<RequestKey>, index: u64, command: &ClientCommand, effect: RequestEffect) {
        if let Some(key) = key {
            self.by_key.entry(key).or_default().push(CommittedRequest {
                index,
                command: command.clone(),
                effect,
            });
        }
    }

    /// Records the `effect` of `command`, which must hold from now on.
    fn note_effect(&mut self, index: u64, command: &ClientCommand, effect: RequestEffect, before: &State) {
        if let (Some((key, allowance)), RequestEffect::Set) = (sharing::find_run_allowance(command), effect) {
            return self.requested.record_run_allowance(index, key, allowance);
        }
        match (command, effect) {
            (ClientCommand::Submit(job), RequestEffect::Made(run)) => {
                self.requested.record_submit(index, run, job, before);
            }
            (ClientCommand::Cancel(which), _) => self.stop(which, before),
            (ClientCommand::Retry(which), RequestEffect::Touched(_)) => self.retry(which, before),
            (ClientCommand::ApplyPool(settings), RequestEffect::Set) => {
                self.requested.record_pool(index, settings)
            }
            (ClientCommand::DeletePool { workspace, pool, .. }, RequestEffect::Set) => {
                self.requested.pool_deleted(workspace, pool);
                let Some((id, _)) = find_pool(before, workspace, pool) else { return };
                let relevant = before.runs().iter().filter(|(_, run)| run.pool == id && run.ended.is_none());
                let slots = relevant.flat_map(|(run, entry)| {
                    (0..entry.elements.count()).map(move |element| Slot { run, element })
                });
                self.stopped.extend(slots);
            }
            (ClientCommand::SetQuota { key, allowance }, RequestEffect::Set) => {
                self.requested.allowance(index, key, *allowance);
            }
            (ClientCommand::ChangeUser(change), RequestEffect::Set)
                if before.users().get(change.name()).is_none() =>
            {
                self.requested.record_new_user(index, change.name(), before);
            }
            (ClientCommand::SetWorkspace { workspace, limits }, RequestEffect::Set) => {
                self.requested.workspace(index, workspace, *limits);
            }
            (ClientCommand::SetRun { workspace, run, settings }, RequestEffect::Set) => {
                if let Some((run, _)) = lookup::find(before, workspace, run) {
                    self.requested.record_change(index, run, settings);
                }
            }
            (ClientCommand::DeleteRun { workspace, run }, RequestEffect::Set) => {
                self.requested.record_delete(lookup::find(before, workspace, run).map(|(run, _)| run));
            }
            _ => {}
        }
    }

    fn selected_slots(which: &RunSelector, state: &State) -> Vec<Slot> {
        let run = lookup::find(state, &which.workspace, &which.run);
        run.into_iter()
            .flat_map(|(run, entry)| {
                selected_elements(which, entry).map(move |element| Slot { run, element })
            })
            .collect()
    }

    fn stop(&mut self, which: &RunSelector, before: &State) {
        let open = |slot: &Slot| !matches!(before.element(*slot), Some(ElementState::Ended(_)));
        self.stopped.extend(Requests::selected_slots(which, before).into_iter().filter(open));
    }

    fn retry(&mut self, which: &RunSelector, before: &State) {
        for slot in Requests::selected_slots(which, before) {
            if let Some(ElementState::Ended(_)) = before.element(slot) {
                self.stopped.remove(&slot);
            }
        }
    }

    /// Checks all changes in an entry that no client requested.
    fn check_unrequested_changes(
        &mut self,
        index: u64,
        entry: &Entry,
        before: &State,
        after: &State,
        broken: &mut Vec<String>,
    ) {
        for (fence, attempt) in after.attempts().filter(|(fence, _)| before.attempt(*fence).is_none()) {
            if self.stopped.contains(&attempt.slot) {
                broken.push(format!("{fence} starts for {:?}, which was cancelled", attempt.slot));
            }
        }
        for (id, run) in after.runs().iter().filter(|(id, run)| before.run(*id) != Some(run)) {
            // The run was cancelled because a dependency did not end as required. Both runs may have been submitted and
            // ended within this entry.
            let waited = before.run(id).is_none_or(|run| run.pending > 0);
            let has_failed_dependency =
                waited && run.ended.is_some() && cascade::has_unmet_dependency(after, run);
            if has_failed_dependency {
                let slots = (0..run.elements.count()).map(|element| Slot { run: id, element });
                self.stopped.extend(slots.filter(|slot| before.element(*slot) != after.element(*slot)));
            }
            // If one member of a gang fails, the others are cancelled.
            let broken_up = is_gang(run) && run.elements.counts().failed > 0;
            for element in (0..run.elements.count()).filter(|_| !broken_up) {
                let slot = Slot { run: id, element };
                let was = before.element(slot);
                let is = after.element(slot);
                let canceled = is == Some(ElementState::Ended(Ending::Canceled)) && is != was;
                if canceled && !self.stopped.contains(&slot) {
                    broken.push(format!("{slot:?} is cancelled, and no client asked for that"));
                }
            }
        }
        let forgotten = before.runs().iter().filter(|(id, _)| after.run(*id).is_none());
        let forgotten: Vec<RunId> = forgotten.map(|(id, _)| id).collect();
        for id in forgotten {
            self.requested.forgotten(index, id);
            self.stopped.retain(|slot| slot.run != id);
        }
        self.requested.allow_removals(entry, after);
        self.requested.record_upgrade(before, after);
    }

    /// Checks the `response` that a client received for `command` against the committed requests with the same `key`.
    pub(crate) fn check_response(
        &self,
        key: RequestKey,
        command: &ClientCommand,
        response: &Result<Outcome, Refusal>,
        problems: &mut Vec<String>,
    ) {
        let done: &[CommittedRequest] = self.by_key.get(&key).map_or(&[], Vec::as_slice);
        let is_so = match (response, command.submission()) {
            (Ok(Outcome::Submitted { run, known }), Some(submit)) => {
                let made = |done: &CommittedRequest| done.effect == RequestEffect::Made(*run);
                self.requested.is_made(*run, submit) && !done.is_empty() && (*known || done.iter().any(made))
            }
            // The request never entered the log, because controllers of an older release could not read it.
            (Err(Refusal::NotUpgraded), _) => done.is_empty(),
            _ => done
                .iter()
                .filter(|done| done.command == *command || response == &Err(Refusal::KeyReused))
                .any(|done| match response {
                    Ok(Outcome::Submitted { .. }) => false,
                    Ok(Outcome::Touched { elements: 0 }) => {
                        matches!(done.effect, RequestEffect::Touched(0) | RequestEffect::Nothing)
                    }
                    Ok(Outcome::Touched { elements }) => done.effect == RequestEffect::Touched(*elements),
                    Ok(Outcome::Controller { id }) => done.effect == RequestEffect::Joins(*id),
                    Ok(Outcome::Machine { .. }) => done.effect == RequestEffect::Set,
                    Ok(Outcome::Asset { .. } | Outcome::Environment { .. } | Outcome::Done) => {
                        done.effect == RequestEffect::Set
                    }
                    Err(_) => done.effect == RequestEffect::Nothing,
                }),
        };
        if !is_so {
            let effect: Vec<(u64, RequestEffect)> =
                done.iter().map(|done| (done.index, done.effect)).collect();
            problems.push(format!(
                "S16 clients: a client was told {response:?} to {command:?}; by the log, the effect was {effect:?}"
            ));
        }
    }

    /// Checks a read: the state must show everything that was requested up to its entry, and nothing else.
    pub(crate) fn read(&self, by: u64, state: &State, problems: &mut Vec<String>) {
        let mut broken = Vec::new();
        self.requested.check(state, &mut broken);
        problems.extend(broken.into_iter().map(|what| {
            format!("S16 clients: a read at controller {by} shows entry {}: {what}", state.applied())
        }));
    }
}

#[cfg(test)]
mod tests;
