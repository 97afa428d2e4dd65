//! The events that are sent to webhooks, and the leader's reports about their delivery.

use crate::asset::AssetKey;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An event in a workspace that is sent to webhooks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookEvent {
    /// The kind of event, which is one of [`WebhookEvent::KINDS`].
    pub kind: String,
    /// The details of the event, under keys such as `run`, `pool` and `reason`.
    pub data: BTreeMap<String, String>,
}

impl WebhookEvent {
    /// All kinds of events. They are stored and sent by these names.
    pub const KINDS: [&str; 7] = [
        "run.completed",
        "run.failed",
        "run.canceled",
        "run.stalled",
        "pool.cannot_grow",
        "node.set_aside",
        "budget.reached",
    ];

    /// Creates an event. Empty values are omitted, and long ones are truncated.
    pub fn new(kind: &str, data: &[(&str, &str)]) -> WebhookEvent {
        let given = data.iter().filter(|(_, value)| !value.is_empty());
        let data = given.map(|(key, value)| ((*key).to_owned(), value.chars().take(500).collect()));
        WebhookEvent { kind: kind.to_owned(), data: data.collect() }
    }
}

/// Identifies an ongoing problem, such as an exhausted budget, so that it is reported only once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TroubleKey {
    pub workspace: String,
    pub subject: String,
}

/// The leader's report of new and resolved problems, or of deliveries to one webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookCommand {
    Troubles {
        begun: Vec<(TroubleKey, WebhookEvent)>,
        ended: Vec<TroubleKey>,
    },
    Tried {
        webhook: AssetKey,
        /// The numbers of the messages that were delivered, or that the webhook does not subscribe to.
        done: Vec<u64>,
        delivered: u64,
        /// The number of the message whose delivery failed, with the reason. A test message has the number 0.
        failure: Option<(u64, String)>,
    },
}
