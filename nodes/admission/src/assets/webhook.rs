//! Webhooks, which are told what happens in a workspace.

use super::kind::{CheckedDefinition, Definition};
use crate::error::{AdmissionError, AdmissionFault};
use serde_json::Value;
use tidegate_api::{WebhookDefinition, WebhookFormat};
use tidegate_scheduler::asset::AssetKind;
use tidegate_scheduler::command::WebhookEvent;
use tidegate_spec::fill_secrets;

impl Definition for WebhookDefinition {
    const KIND: AssetKind = AssetKind::WEBHOOK;

    /// No error repeats `url` or `signing_key`: a user may have written a secret there.
    fn check(definition: &Value) -> Result<CheckedDefinition, AdmissionError> {
        let wrong = |key: &str, why: &str| {
            Err(AdmissionError::new(AdmissionFault::Definition(why.to_owned()), format!("definition{key}")))
        };
        let Some(mut keys) = definition.as_object().cloned() else {
            return Err(AdmissionError::new(AdmissionFault::NoDefinition("`url`"), "definition"));
        };
        // Files have it for `tidegate apply`.
        keys.retain(|key, value| key != "type" || *value != "webhook");
        let webhook: WebhookDefinition = match serde_json::from_value(Value::Object(keys)) {
            Ok(webhook) => webhook,
            Err(error) => return wrong("", &error.to_string()),
        };
        let without_secrets = |text: &str| fill_secrets(text, |_| Some(String::new())).unwrap_or_default();
        let (url, plain) = (&webhook.url, without_secrets(&webhook.url));
        if !["https://", "http://", "${{"].iter().any(|start| url.starts_with(start)) || plain.contains("${{")
        {
            return wrong(".url", "write a URL with https:// or http://, or `${{secrets.NAME}}`");
        }
        if webhook.format != WebhookFormat::Json && plain == *url {
            let why = "the address lets anyone post to the channel, and readers of the workspace would see it here; store it \
                       with `tidegate secret set NAME`, and write `${{secrets.NAME}}`";
            return wrong(".url", why);
        }
        let is_secret = |key: &String| !key.is_empty() && without_secrets(key).is_empty();
        if !webhook.signing_key.as_ref().map_or(webhook.format != WebhookFormat::Json, is_secret) {
            let why = "store the key that signs messages with `tidegate secret set NAME`, and write \
                       `signing_key: ${{secrets.NAME}}`";
            return wrong(".signing_key", why);
        }
        let is_known = |wanted: &&String| WebhookEvent::KINDS.iter().any(|kind| Self::covers(wanted, kind));
        if let Some(unknown) = webhook.events.iter().find(|wanted| !is_known(wanted)) {
            let kinds = WebhookEvent::KINDS.join(", ");
            return wrong(".events", &format!("there is no event `{unknown:.40}`; there are {kinds}"));
        }
        CheckedDefinition::new(&webhook, Vec::new())
    }
}
