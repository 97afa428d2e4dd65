//! People's notification settings, their queues, and the limit on their rate.

use super::{MailOutage, WebhookMessage, WebhookQueue};
use crate::command::{NotificationCommand, Outcome, PersonalChannel, Subscription, WebhookEvent};
use crate::ids::RunId;
use crate::notification::DEFAULT_EVENTS;
use crate::page_map::PageMap;
use crate::refusal::Refusal;
use crate::state::State;
use crate::time::{Millis, WallMicros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of messages that wait in one channel of a person.
const MAX_WAITING: usize = 1000;
const RATE_WINDOW: Millis = Millis::seconds(3600);

/// Returns the number of messages in an hour after which no more of `kind` are queued. The limits differ so that
/// routine events cannot crowd out a failure.
fn find_hourly_limit(kind: &str) -> u32 {
    match kind {
        "run.saved" => 20,
        "run.failed" | "run.timed_out" | "booking.upcoming" | "budget.nearly_used" | "usage.weekly" => 100,
        _ => 50,
    }
}

/// Who gets personal notifications, and which events were already sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct NotificationState {
    /// Everyone who has settings, or has submitted a run with some.
    pub(super) people: Arc<BTreeMap<String, Arc<Subscriber>>>,
    pub(super) runs: PageMap<RunId, AnnouncedRun>,
    /// The keys of the reminders that were sent, each with its expiry.
    pub(super) reminded: Arc<BTreeMap<String, WallMicros>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) mail_outage: Option<MailOutage>,
}

/// What was announced about a run that has not ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct AnnouncedRun {
    /// The time of the latest event of each kind.
    pub(super) kinds: BTreeMap<String, Millis>,
    /// The number of instances with which an elastic run last started.
    pub(super) size: Option<u32>,
}

/// A person's settings and undelivered messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Subscriber {
    pub subscription: Subscription,
    pub queues: BTreeMap<PersonalChannel, WebhookQueue>,
    /// The number of messages that the rate limit has discarded.
    pub suppressed: u64,
    window_end: Millis,
    queued_in_window: u32,
    /// Whether the person was told about the rate limit in the current window.
    is_warned: bool,
}

impl Subscriber {
    /// Returns whether the person has chosen events of `kind`.
    pub fn wants(&self, kind: &str) -> bool {
        self.subscription
            .events
            .as_ref()
            .map_or(DEFAULT_EVENTS.contains(&kind), |events| events.contains(kind))
    }

    /// Returns whether the person has an address of any kind.
    pub fn has_address(&self) -> bool {
        self.subscription.email.is_some() || self.subscription.webhook.is_some()
    }

    /// Applies the rate limit. The first event that exceeds it is replaced by a notice.
    fn limit_rate(&mut self, event: WebhookEvent, now: Millis) -> Option<WebhookEvent> {
        if now >= self.window_end {
            self.window_end = now.after(RATE_WINDOW);
            self.queued_in_window = 0;
            self.is_warned = false;
        }
        if self.queued_in_window < find_hourly_limit(&event.kind) {
            self.queued_in_window += 1;
            return Some(event);
        }

        self.suppressed += 1;
        if self.is_warned {
            return None;
        }
        self.is_warned = true;
        Some(WebhookEvent::new("notifications.limited", &[]))
    }
}

impl NotificationState {
    pub(super) fn is_empty(&self) -> bool {
        self.people.is_empty()
            && self.runs.is_empty()
            && self.reminded.is_empty()
            && self.mail_outage.is_none()
    }

    pub(super) fn find_mut(&mut self, user: &str) -> Option<&mut Subscriber> {
        Arc::make_mut(&mut self.people).get_mut(user).map(Arc::make_mut)
    }

    pub(super) fn add_person(&mut self, user: &str) -> &mut Subscriber {
        Arc::make_mut(Arc::make_mut(&mut self.people).entry(user.to_owned()).or_default())
    }

    fn end_back_off(&mut self, user: &str) {
        let Some(person) = self.find_mut(user) else { return };
        for queue in person.queues.values_mut() {
            queue.end_back_offs();
            queue.failures = 0;
        }
        if person.queues.get(&PersonalChannel::Email).is_some_and(|queue| queue.waiting() > 0) {
            self.mail_outage = None;
        }
    }
}

impl State {
    /// Returns everyone who may get personal notifications, with their user names.
    pub fn list_subscribers(&self) -> impl Iterator<Item = (&str, &Subscriber)> {
        self.webhooks.notifications.people.iter().map(|(user, person)| (user.as_str(), &**person))
    }

    /// Returns the notification settings and queues of `user`, if there are any.
    pub fn find_subscriber(&self, user: &str) -> Option<&Subscriber> {
        self.webhooks.notifications.people.get(user).map(|person| &**person)
    }

    /// Forgets a deleted user's addresses, which a namesake must not inherit.
    pub(in crate::state) fn remove_subscriber(&mut self, user: &str) {
        Arc::make_mut(&mut self.webhooks.notifications.people).remove(user);
    }

    /// Queues `event` for each channel of `user`. Any `emails` replace the user's own email address.
    pub(super) fn notify_person(&mut self, user: &str, event: WebhookEvent, emails: &[String]) {
        let Some(person) = self.webhooks.notifications.find_mut(user) else { return };
        let Some(event) = person.limit_rate(event, self.now) else { return };

        let mut copies = Vec::new();
        for address in emails {
            let mut copy = event.clone();
            copy.data.insert(WebhookEvent::RECIPIENT.to_owned(), address.clone());
            copies.push((PersonalChannel::Email, copy));
        }
        if emails.is_empty() && person.subscription.email.is_some() {
            copies.push((PersonalChannel::Email, event.clone()));
        }
        if person.subscription.webhook.is_some() {
            copies.push((PersonalChannel::Webhook, event));
        }

        for (channel, event) in copies {
            self.webhooks.last += 1;
            let queue = person.queues.entry(channel).or_default();
            let message = WebhookMessage { happened: self.wall, event: Arc::new(event) };
            queue.messages.insert(self.webhooks.last, message);
            queue.drop_oldest_while(|waiting, _| waiting > MAX_WAITING);
        }
    }

    /// Applies a change of a person's notification settings, or the leader's report of due events or of deliveries.
    pub(super) fn apply_notification(&mut self, command: &NotificationCommand) -> Result<Outcome, Refusal> {
        match command {
            NotificationCommand::Subscribe { user, subscription, secrets_key } => {
                self.subscribe(user, subscription.as_ref(), secrets_key.as_deref())?;
            }
            NotificationCommand::Test { user } => {
                // The message has no further fields, and goes to the user's own addresses. It is tried at once, even after
                // failures.
                self.notify_person(user, WebhookEvent::new("notifications.test", &[]), &[]);
                self.webhooks.notifications.end_back_off(user);
            }
            // These events follow from the passing of time or from measurements, so no log entry has announced them.
            NotificationCommand::Announce { runs, reminders } => {
                for due in runs {
                    self.announce(due.run, &[due.kind.as_str()], &due.reason, due.unless_since);
                }
                self.send_reminders(reminders);
            }
            // The leader has decided not to send the message with this sequence number to the user's webhook.
            NotificationCommand::Skip { user, number } => {
                let person = self.webhooks.notifications.find_mut(user);
                if let Some(queue) =
                    person.and_then(|person| person.queues.get_mut(&PersonalChannel::Webhook))
                {
                    queue.remove_message(*number);
                }
            }
            // `done` lists the messages that leave the queue. `delivered` of them have arrived, and the rest count as dropped.
            NotificationCommand::Tried { user, channel, done, delivered, failure } => {
                // One delivered email shows that the mail server works again, for everyone.
                if *channel == PersonalChannel::Email && *delivered > 0 {
                    self.webhooks.notifications.mail_outage = None;
                }
                let person = self.webhooks.notifications.find_mut(user);
                if let Some(queue) = person.and_then(|person| person.queues.get_mut(channel)) {
                    queue.dropped += (done.len() as u64).saturating_sub(*delivered);
                    queue.record_deliveries(done, *delivered, failure.as_ref(), (self.now, self.wall));
                }
            }
        }
        Ok(Outcome::Done)
    }

    /// Replaces the notification settings of `user`, and drops the messages for channels that are gone.
    fn subscribe(
        &mut self,
        user: &str,
        subscription: Option<&Subscription>,
        secrets_key: Option<&[u8]>,
    ) -> Result<(), Refusal> {
        if let Some(key) = secrets_key {
            self.secrets.set_key(key)?;
        }

        // The entry stays without settings too, so that removing them does not reset the rate limit.
        let person = self.webhooks.notifications.add_person(user);
        person.subscription = subscription.cloned().unwrap_or_default();
        if subscription.is_none() {
            person.queues.clear();
        } else if person.subscription.webhook.is_none() {
            person.queues.remove(&PersonalChannel::Webhook);
        }
        self.webhooks.notifications.end_back_off(user);
        Ok(())
    }
}
