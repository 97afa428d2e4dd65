//! The queues of undelivered messages to webhooks and people. A message is queued by the log entry that causes it, so
//! a change of leader cannot lose it.

mod announce;
mod back_off;
mod people;
mod reminders;

pub use back_off::{BackOffSubject, DeliveryBackOff, MailOutage};
pub use people::Subscriber;

use super::State;
use crate::asset::{AssetKey, AssetKind};
use crate::command::{AssetChange, AssetCommand, Outcome, TroubleKey, WebhookCommand, WebhookEvent};
use crate::event::{Ending, Event, What};
use crate::ids::{NodeId, RunId};
use crate::limits::agreed;
use crate::message::End;
use crate::page_map::PageMap;
use crate::refusal::Refusal;
use crate::time::{Millis, WallMicros};
use back_off::QueueBackOffs;
use people::NotificationState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of an entry's latest events that are searched for the cause of a run's end.
const SEARCHED_EVENTS: usize = 8;

/// The message queues of all webhooks, one for each webhook asset.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Webhooks {
    /// The sequence number of the most recently queued message.
    last: u64,
    queues: PageMap<AssetKey, WebhookQueue>,
    /// The ongoing problems, each with the time when it was reported.
    told: Arc<BTreeMap<TroubleKey, Millis>>,
    #[serde(default, skip_serializing_if = "NotificationState::is_empty")]
    notifications: NotificationState,
}

/// An event that is queued for delivery to one webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookMessage {
    pub happened: WallMicros,
    pub event: Arc<WebhookEvent>,
}

/// The undelivered messages of one webhook, and its delivery statistics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WebhookQueue {
    messages: PageMap<u64, WebhookMessage>,
    /// The sequence number of the message whose delivery failed most recently, or 0 if none has failed.
    failed: u64,
    pub delivered: u64,
    /// The number of messages that were dropped because they were too old or the queue was too long.
    pub dropped: u64,
    /// The number of failed deliveries since the last successful one.
    pub failures: u32,
    /// The cluster time before which no delivery is attempted.
    pub retry_at: Millis,
    pub last_success: Option<WallMicros>,
    pub last_failure: Option<(WallMicros, String)>,
    #[serde(default, skip_serializing_if = "QueueBackOffs::is_empty")]
    back_offs: QueueBackOffs,
}

impl crate::page_map::Key for u64 {}

impl WebhookQueue {
    /// Returns the number of undelivered messages.
    pub fn waiting(&self) -> usize {
        self.messages.len()
    }

    /// Returns the messages with their sequence numbers, in the order in which delivery should be attempted. The
    /// message that failed most recently comes last, so that it does not block the others.
    pub fn messages(&self) -> impl Iterator<Item = (u64, &WebhookMessage)> {
        let later = self.messages.range(self.failed + 1..);
        let earlier = self.messages.range(..=self.failed);
        later.chain(earlier)
    }

    fn record_deliveries(
        &mut self,
        done: &[u64],
        delivered: u64,
        failure: Option<&(u64, String)>,
        (now, wall): (Millis, WallMicros),
    ) {
        for number in done {
            self.remove_message(*number);
        }
        if delivered > 0 {
            self.delivered += delivered;
            self.failures = 0;
            self.retry_at = Millis(0);
            self.last_success = Some(wall);
        }
        if let Some((number, reason)) = failure {
            self.pause(now, Millis(0));
            self.count_failure(*number, reason, wall);
        }
    }

    fn drop_oldest_while(&mut self, is_due: impl Fn(usize, &WebhookMessage) -> bool) {
        loop {
            let oldest =
                self.messages.iter().next().filter(|(_, oldest)| is_due(self.messages.len(), oldest));
            let Some((number, _)) = oldest else { return };
            self.remove_message(number);
            self.dropped += 1;
        }
    }
}

impl Webhooks {
    /// Returns `true` if there are no webhooks.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns the queue of `webhook`, or `None` if there is no such webhook.
    pub fn queue(&self, webhook: &AssetKey) -> Option<&WebhookQueue> {
        self.queues.get(webhook)
    }

    /// Returns the key and queue of every webhook.
    pub fn queues(&self) -> impl Iterator<Item = (&AssetKey, &WebhookQueue)> {
        self.queues.entries().map(|(key, queue)| (key, queue))
    }

    pub(crate) fn workspace_keys(&self, workspace: &str) -> impl Iterator<Item = &AssetKey> {
        let from_first = self.queues.entries_from(AssetKey::new(workspace, AssetKind::WEBHOOK, ""));
        from_first.map(|(key, _)| key).take_while(move |key| key.workspace == workspace)
    }

    pub(crate) fn reported(&self) -> &BTreeMap<TroubleKey, Millis> {
        &self.told
    }

    fn enqueue(&mut self, workspace: &str, event: WebhookEvent, happened: WallMicros) {
        let keys = self.workspace_keys(workspace).cloned().collect();
        self.enqueue_for(keys, event, happened);
    }

    fn enqueue_for(&mut self, keys: Vec<AssetKey>, event: WebhookEvent, happened: WallMicros) {
        let message = WebhookMessage { happened, event: Arc::new(event) };
        for key in keys {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            self.last += 1;
            queue.messages.insert(self.last, message.clone());
            queue.drop_oldest_while(|waiting, _| waiting > agreed::WEBHOOK_MESSAGES);
        }
    }
}

impl State {
    /// Returns the message queues of all webhooks.
    pub fn webhooks(&self) -> &Webhooks {
        &self.webhooks
    }

    /// Creates, renames or drops the queue of a changed webhook. The back-off is reset, since the change may have fixed the
    /// webhook.
    pub(super) fn update_webhook_queue(&mut self, AssetCommand { key, change, .. }: &AssetCommand) {
        let mut queue = self.webhooks.queues.remove(key).unwrap_or_default();
        queue.end_back_offs();
        let name = if let AssetChange::Rename { to } = change { to } else { &key.name };
        let key = AssetKey::new(&key.workspace, key.kind, name);
        if self.assets.find(&key).is_some() {
            self.webhooks.queues.insert(key, queue);
        } else if self.webhooks.workspace_keys(&key.workspace).next().is_none() {
            Arc::make_mut(&mut self.webhooks.told).retain(|reported, _| reported.workspace != key.workspace);
        }
    }

    /// Queues the webhook messages for the end of a run. `events` are the events of the current log entry, which are
    /// searched for the reason for a failure.
    pub(super) fn notify_run_ended(&mut self, id: RunId, ending: Ending, events: &[Event]) {
        self.webhooks.notifications.runs.remove(&id);

        // Steps are not reported, because the end of their parent is.
        if (self.webhooks.is_empty() && !self.has_listeners()) || self.trees.step(id).is_some() {
            return;
        }
        let Some(run) = self.runs.get(id) else { return };

        let reason = match (run.elements.count(), run.elements.counts().failed) {
            (count @ 2.., failed @ 1..) => format!("{failed} of {count} elements failed"),
            _ => find_failure_reason(id, events).unwrap_or_default(),
        };

        let kind = match ending {
            Ending::Completed => "run.completed",
            Ending::Failed => "run.failed",
            Ending::Canceled => "run.canceled",
        };
        self.notify_of_run(id, kind, &reason);

        if self.has_listeners() {
            let kinds = Vec::from_iter([kind].into_iter().chain(find_specific_kind(id, events)));
            self.send_run_event(id, &kinds, &reason);
        }
    }

    /// Queues an event about a run for the webhooks of its workspace.
    pub(super) fn notify_of_run(&mut self, id: RunId, kind: &str, reason: &str) {
        if let Some((workspace, event)) = self.describe_run_event(id, kind, reason) {
            self.webhooks.enqueue(&workspace, event, self.wall);
        }
    }

    /// Returns the workspace of a run, and an event about it.
    fn describe_run_event(&self, id: RunId, kind: &str, reason: &str) -> Option<(String, WebhookEvent)> {
        let run = self.runs.get(id)?;
        let workspace = self.workspace_name(run.workspace).to_owned();
        let pool = self.pools.get(&run.pool).map_or("", |pool| &pool.settings.name);
        let data = [("run", &*run.name), ("owner", self.owner(id)), ("pool", pool), ("reason", reason)];
        Some((workspace, WebhookEvent::new(kind, &data)))
    }

    /// Returns the subject and the webhook event that report a node being taken out of use.
    pub(crate) fn node_trouble(&self, node: NodeId, pool: &str, reason: &str) -> (String, WebhookEvent) {
        let machine = self.machines.node(node).map_or("", |machine| &machine.name);
        let node = node.to_string();
        let data = [("node", node.as_str()), ("machine", machine), ("pool", pool), ("reason", reason)];
        (format!("node {node}"), WebhookEvent::new("node.set_aside", &data))
    }

    /// Queues the webhook event for a node's quarantine immediately, since the VM may be replaced before the leader
    /// next scans for problems.
    pub(super) fn notify_quarantine(&mut self, node: NodeId, reason: &str) -> Option<()> {
        let pool = &self.pool(self.node(node)?.pool)?.settings;
        self.webhooks.workspace_keys(&pool.workspace).next()?;
        let (subject, event) = self.node_trouble(node, &pool.name, reason);
        let key = TroubleKey { workspace: pool.workspace.clone(), subject };
        self.report_trouble(&key, &event);
        Some(())
    }

    fn report_trouble(&mut self, key: &TroubleKey, event: &WebhookEvent) {
        if !self.webhooks.told.contains_key(key) {
            Arc::make_mut(&mut self.webhooks.told).insert(key.clone(), self.now);
            self.webhooks.enqueue(&key.workspace, event.clone(), self.wall);
        }
    }

    pub(super) fn apply_webhook(&mut self, command: &WebhookCommand) -> Result<Outcome, Refusal> {
        match command {
            WebhookCommand::Troubles { begun, ended } => {
                Arc::make_mut(&mut self.webhooks.told).retain(|key, _| !ended.contains(key));
                for (key, event) in begun {
                    self.report_trouble(key, event);
                }
            }
            WebhookCommand::Tried { webhook, done, delivered, failure } => {
                if let Some(queue) = self.webhooks.queues.get_mut(webhook) {
                    queue.record_deliveries(done, *delivered, failure.as_ref(), (self.now, self.wall));
                }
            }
            WebhookCommand::Failed(failure) => self.record_delivery_failure(failure),
            WebhookCommand::Notification(command) => return self.apply_notification(command),
        }
        Ok(Outcome::Done)
    }
}

/// Returns the reason for the failure of the run `id`, if the latest `events` give one.
fn find_failure_reason(id: RunId, events: &[Event]) -> Option<String> {
    events.iter().rev().take(SEARCHED_EVENTS).find_map(|event| match &event.what {
        What::Ended { slot, ending: Ending::Failed, report, .. } if slot.run == id => {
            Some(report.end.to_string())
        }
        What::Concluded { run, ending: Ending::Failed, why, .. } if *run == id => Some(why.clone()),
        What::Abandoned { slot, reason } if slot.run == id => Some(reason.clone()),
        _ => None,
    })
}

/// Returns a more specific name for the end of the run `id`, if the latest `events` show its cause.
fn find_specific_kind(id: RunId, events: &[Event]) -> Option<&'static str> {
    events.iter().rev().take(SEARCHED_EVENTS).find_map(|event| match &event.what {
        What::Ended { slot, report, .. } if slot.run == id && report.end == End::TimedOut => {
            Some("run.timed_out")
        }
        What::PrerequisiteNotMet { run, .. } if *run == id => Some("run.dependency_failed"),
        _ => None,
    })
}
