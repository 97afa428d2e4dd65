//! Derives notifications from the events of runs, and decides who gets them.
//!
//! An event can have several names, such as `run.failed` and `run.timed_out`. A person gets it once, under the first
//! name that they have chosen.

use super::people::AnnouncedRun;
use crate::access::principal;
use crate::asset::{AssetKey, LATEST};
use crate::command::WebhookEvent;
use crate::duration::format_span;
use crate::event::{Ending, Event, What, requeue_reason};
use crate::ids::{Fence, RunId, Slot};
use crate::message::StopCause;
use crate::notification::is_reader_default;
use crate::state::State;
use crate::state::migration;
use crate::time::Millis;

/// The wait after which a start counts as late.
const LONG_WAIT: Millis = Millis::seconds(600);
/// The minimum interval between two messages of one kind about the interruptions of a run.
const QUIET: Millis = Millis::seconds(600);

/// Which of a person's addresses get an event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventReach {
    AllAddresses,
    /// Email and chat, but no webhook of the format `json`.
    Readers,
}

impl State {
    /// Returns whether any person or webhook might want an event. If not, runs pay nothing for notifications.
    pub fn has_listeners(&self) -> bool {
        self.has_reached(migration::NOTIFICATIONS)
            && !(self.webhooks.is_empty() && self.webhooks.notifications.people.is_empty())
    }

    /// Queues the notifications for the events of one command.
    pub(in crate::state) fn announce_events(&mut self, events: &[Event]) {
        if !self.has_listeners() {
            return;
        }
        for event in events {
            match &event.what {
                What::Started { slot, fence, attempt, .. } => self.announce_start(slot.run, *fence, *attempt),
                What::StopRequested { slot, fence, reason } => {
                    let cause = self.attempt(*fence).and_then(|attempt| attempt.stopping);
                    self.announce_stop(slot.run, cause, reason);
                }
                What::Requeued { slot, reason, report, .. } => {
                    // An attempt that was lost without a report is announced as evicted.
                    let loss = report.is_none().then_some(StopCause::Evicted);
                    let cause = requeue_reason::cause(reason).or(loss);
                    self.announce_stop(slot.run, cause, reason.trim_start_matches("stopped: "));
                }
                What::Ended { slot, ending: Ending::Failed, report, .. } => {
                    self.announce_failed_element(slot.run, &report.end.to_string());
                }
                What::Abandoned { slot, reason } => self.announce_failed_element(slot.run, reason),
                _ => {}
            }
        }
    }

    /// Announces an array's first failure. If that was the last element, the end of the run is announced instead.
    fn announce_failed_element(&mut self, id: RunId, reason: &str) {
        if self.has_reached(migration::SORTED_REFUSALS) && self.is_group(id) {
            self.announce(id, &["run.element_failed"], reason, Millis(0));
        }
    }

    /// Gives the owner of a new run a queue, if the run has its own addresses.
    pub(in crate::state) fn add_run_subscriber(&mut self, id: RunId) {
        if self.settings(id).is_some_and(|settings| settings.notifications.is_some()) {
            let user = principal::user_of(self.owner(id)).to_owned();
            self.webhooks.notifications.add_person(&user);
        }
    }

    /// Announces a new save. The members of a gang save together, so the first one speaks for all.
    pub(in crate::state) fn announce_save(&mut self, slot: Slot) {
        if self.has_listeners() && (slot.element == 0 || self.is_group(slot.run)) {
            self.announce(slot.run, &["run.saved"], "", Millis::NEVER);
        }
    }

    fn announce_start(&mut self, id: RunId, fence: Fence, attempt: u32) {
        let Some(run) = self.run(id).filter(|run| run.ended.is_none()) else { return };
        let size = run.elastic().map(|_| run.elements.count());
        let waited = self.now.since(run.queued);

        // The later elements of an array wait for the earlier ones, which is no late start of the array.
        let counts = run.elements.counts();
        let is_first =
            counts.completed + counts.failed == 0 && run.elements.placed().all(|(_, other)| other >= fence);
        if attempt == 1 && is_first {
            let kinds: &[&str] =
                if waited >= LONG_WAIT { &["run.started", "run.started_late"] } else { &["run.started"] };
            self.announce(id, kinds, &format!("it waited for {}", format_span(waited.0)), Millis(0));
        }

        // An elastic run that starts with another size than last time has been resized.
        let Some(size) = size else { return };
        let mut announced = self.take_announced(id);
        let before = announced.size.replace(size);
        self.webhooks.notifications.runs.insert(id, announced);
        if let Some(before) = before.filter(|before| *before != size) {
            self.announce(id, &["run.resized"], &format!("from {before} to {size} instances"), Millis::NEVER);
        }
    }

    fn announce_stop(&mut self, id: RunId, cause: Option<StopCause>, reason: &str) {
        use StopCause::{Booked, Capped, Drained, Evicted, Preempted, Relocated, Yielded};
        let kind = match cause {
            Some(Evicted) => "run.evicted",
            Some(Preempted | Booked | Yielded | Relocated | Drained | Capped) => "run.preempted",
            _ => return,
        };
        self.announce_interruption(id, kind, reason);
    }

    pub(in crate::state) fn announce_interruption(&mut self, id: RunId, kind: &str, reason: &str) {
        // The notice and the end of an attempt are one interruption, and may be a grace period apart.
        let quiet = self.run(id).map_or(QUIET, |run| QUIET.after(run.grace));
        self.announce(id, &[kind], reason, self.now.since(quiet));
    }

    /// Returns the sweep or pipeline that speaks for a step, or the run itself if it is no step.
    fn find_announcing_run(&self, mut id: RunId) -> RunId {
        while let Some(parent) = self.trees.step(id).and_then(|_| self.trees.parent(id)) {
            id = parent;
        }
        id
    }

    fn is_group(&self, id: RunId) -> bool {
        self.has_steps(id) || self.run(id).is_some_and(|run| run.elements.count() > 1 && run.gang().is_none())
    }

    fn take_announced(&mut self, id: RunId) -> AnnouncedRun {
        self.webhooks.notifications.runs.remove(&id).unwrap_or_default()
    }

    /// Returns whether anyone waits for an event of `kind` about a run, and has not had one at or after `unless_since`.
    /// An array, a sweep or a pipeline sends each kind only once.
    pub fn is_announcement_due(&self, id: RunId, kind: &str, unless_since: Millis) -> bool {
        let id = self.find_announcing_run(id);
        let Some(run) = self.run(id).filter(|run| run.ended.is_none()) else { return false };
        let sent = self.webhooks.notifications.runs.get(&id).and_then(|announced| announced.kinds.get(kind));
        !sent.is_some_and(|at| *at >= unless_since || self.is_group(id))
            && (self.find_reach(id, kind).is_some()
                || !self.list_naming_webhooks(self.workspace_name(run.workspace), kind).is_empty())
    }

    /// Returns where the owner of a run wants events of `kind`, or `None` if nowhere.
    fn find_reach(&self, id: RunId, kind: &str) -> Option<EventReach> {
        let user = principal::user_of(self.owner(id));
        let person = self.find_subscriber(user)?;
        let run = self.run(id)?;
        let settings = self.settings(id);
        let own = settings.and_then(|settings| settings.notifications.as_deref());
        let has_address = person.has_address() || own.is_some_and(|own| !own.emails.is_empty());
        if !has_address || self.users.role(user, Some(self.workspace_name(run.workspace))).is_none() {
            return None;
        }

        // Programs submit children and instances of deployments by the hundred, so the person's defaults skip them.
        let is_indirect =
            self.trees.parent(id).is_some() || settings.is_some_and(|settings| settings.is_service);
        if is_indirect && own.is_none() {
            return None;
        }

        let of_run = own.and_then(|own| own.events.as_ref());
        if of_run.map_or(person.wants(kind), |events| events.contains(kind)) {
            return Some(EventReach::AllAddresses);
        }

        // A run that was to handle a failure is cancelled whenever all goes well, which is no news.
        let is_default = self.has_reached(migration::SORTED_REFUSALS)
            && is_reader_default(of_run.or(person.subscription.events.as_ref()), kind)
            && !run.is_not_needed();
        is_default.then_some(EventReach::Readers)
    }

    /// Returns the webhooks that may have asked for `kind` by name. Those of [`WebhookEvent::KINDS`] go to all webhooks
    /// anyway.
    ///
    /// The core cannot parse a definition, so it only searches the bytes. The leader discards any false match.
    pub(super) fn list_naming_webhooks(&self, workspace: &str, kind: &str) -> Vec<AssetKey> {
        let names_kind = |key: &&AssetKey| {
            let latest = self.assets.find(key).and_then(|asset| asset.version(LATEST));
            latest.is_some_and(|latest| {
                latest.definition.windows(kind.len().max(1)).any(|part| part == kind.as_bytes())
            })
        };
        if WebhookEvent::KINDS.contains(&kind) {
            return Vec::new();
        }
        self.webhooks.workspace_keys(workspace).filter(names_kind).cloned().collect()
    }

    /// Sends an event about a run that has not ended, under those of its names that are due.
    pub(super) fn announce(&mut self, id: RunId, kinds: &[&str], reason: &str, unless_since: Millis) {
        let due: Vec<&str> =
            kinds.iter().copied().filter(|kind| self.is_announcement_due(id, kind, unless_since)).collect();
        if due.is_empty() {
            return;
        }

        let speaker = self.find_announcing_run(id);
        let mut announced = self.take_announced(speaker);
        announced.kinds.extend(kinds.iter().map(|kind| ((*kind).to_owned(), self.now)));
        self.webhooks.notifications.runs.insert(speaker, announced);
        self.send_run_event(id, &due, reason);
    }

    /// Queues an event for the run's owner, and for the webhooks that have asked for it by name.
    pub(super) fn send_run_event(&mut self, source: RunId, kinds: &[&str], reason: &str) -> Option<()> {
        let id = self.find_announcing_run(source);
        let (workspace, mut event) = self.describe_run_event(id, "", reason)?;
        if source != id {
            event.data.insert("step".to_owned(), self.run(source)?.name.to_string());
        }

        for kind in kinds {
            let keys = self.list_naming_webhooks(&workspace, kind);
            let named = WebhookEvent { kind: (*kind).to_owned(), ..event.clone() };
            self.webhooks.enqueue_for(keys, named, self.wall);
        }

        // The owner gets the event once, under the first name that they have chosen.
        let (kind, reach) = kinds.iter().find_map(|kind| Some((*kind, self.find_reach(id, kind)?)))?;
        kind.clone_into(&mut event.kind);
        if reach == EventReach::Readers {
            event.data.insert(WebhookEvent::FOR_READERS.to_owned(), String::new());
        }

        // The id keeps the message from quoting the logs of a later run with the same name.
        event.data.extend([("workspace".to_owned(), workspace), ("run_id".to_owned(), id.0.to_string())]);
        let own = self.settings(id).and_then(|settings| settings.notifications.clone()).unwrap_or_default();
        let user = principal::user_of(self.owner(id)).to_owned();
        self.notify_person(&user, event, &own.emails);
        Some(())
    }
}
