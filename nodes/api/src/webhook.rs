//! The definition of a webhook, and the types of its own routes.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A URL to which a workspace's events are posted. The version that was added last is used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WebhookDefinition {
    /// Where messages are posted. All of it or a part may be `${{secrets.NAME}}`; for Slack and Teams a part must be.
    pub url: String,
    /// `${{secrets.NAME}}` with the key that signs messages. The format `json` needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signing_key: Option<String>,
    /// The form of messages.
    #[serde(default)]
    pub format: WebhookFormat,
    /// Events such as `run.failed`, or groups such as `run`. All if absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<String>,
}

impl WebhookDefinition {
    /// Returns `true` if the webhook is subscribed to events of `kind`.
    pub fn wants(&self, kind: &str) -> bool {
        self.events.is_empty() || self.events.iter().any(|wanted| WebhookDefinition::covers(wanted, kind))
    }

    /// Returns `true` if `wanted`, an entry of `events`, is `kind` itself or the group of `kind`.
    pub fn covers(wanted: &str, kind: &str) -> bool {
        kind == wanted || kind.split('.').next() == Some(wanted)
    }
}

/// The form of a webhook's messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WebhookFormat {
    /// `type`, `timestamp` and `data`, as Standard Webhooks has them.
    #[default]
    Json,
    /// A message for an incoming webhook of Slack.
    Slack,
    /// An Adaptive Card for a workflow of Microsoft Teams.
    Teams,
}

/// How the deliveries to a webhook go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebhookStatus {
    /// The webhook's name.
    pub name: String,
    /// The workspace whose events it is told.
    pub workspace: String,
    /// Messages that are not delivered yet.
    pub waiting: u64,
    /// Messages that its receiver has accepted, with tests.
    pub delivered: u64,
    /// Messages that were given up, because they were too old or too many.
    pub dropped: u64,
    /// Failures since the last success.
    pub failures: u32,
    /// When a message was accepted last.
    pub last_success_at: Option<Timestamp>,
    /// When a delivery or a test has failed last.
    pub last_failure_at: Option<Timestamp>,
    /// Why it has failed.
    pub last_failure: Option<String>,
    /// Why the controller that answers cannot send to it, such as a missing secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unusable: Option<String>,
}

/// The result of a test.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebhookTest {
    /// Whether the receiver has accepted the message.
    pub delivered: bool,
    /// Why it was not delivered.
    pub failure: Option<String>,
}
