//! Finds out what is missing on the server for a file, which an earlier file may yet provide.
//!
//! The `type` and the `action` of a refusal give the kind of the missing thing, and the request has its name at the
//! refusal's `key`.

use super::item::{POOL, RUN};
use serde_json::Value;
use tidegate_api::Problem;
use tidegate_spec::CommandJob;
use tidegate_types::asset::AssetKind;

/// A request whose dry run was refused.
pub(super) struct RefusedRequest<'a> {
    pub(super) problem: &'a Problem,
    pub(super) body: Value,
    /// The job that the request submits or schedules, if any.
    pub(super) job: Option<&'a CommandJob>,
    /// The name of the asset to which the request's asset belongs, as a deployment does to its endpoint.
    pub(super) parent: Option<&'a str>,
}

impl RefusedRequest<'_> {
    /// Returns `true` if a new or changed item with `kind` and `name` may remove the reason for the refusal.
    pub(super) fn waits_for(&self, kind: &str, name: &str) -> bool {
        if self.problem.word() == "bad-specification" {
            // A pipeline's steps fail validation if a component is missing or an asset is still at an earlier version.
            return self.job.is_some() && ![POOL, RUN].contains(&kind) && refers_to(self.suspect(), name);
        }
        if self.missing_kind() != Some(kind) {
            return false;
        }
        match self.problem.word() {
            // Any datastore may help, because its credentials also apply to addresses that do not name it.
            "no-data" | "place-not-allowed" => self.job.is_some(),
            // A new pool may become the default pool, and a changed pool may have more nodes.
            _ if kind == POOL => self.pool().is_none_or(|pool| pool.eq_ignore_ascii_case(name)),
            _ if kind == RUN => {
                self.job.is_some_and(|job| job.tidegate.after.iter().any(|after| after.run == name))
            }
            _ => match self.text_at_key() {
                Some(reference) => name_in(reference) == name,
                None => self.parent == Some(name) || refers_to(&self.body, name),
            },
        }
    }

    fn missing_kind(&self) -> Option<&str> {
        match self.problem.word() {
            "no-data" | "place-not-allowed" => Some(AssetKind::DATASTORE.name),
            "unknown-pool" | "no-pool" | "never-fits" => Some(POOL),
            "unknown-run" => Some(RUN),
            "unknown-environment" => Some(AssetKind::ENVIRONMENT.name),
            "unknown-asset" => self.problem.action.as_ref()?["of"].as_str(),
            _ => None,
        }
    }

    fn pool(&self) -> Option<&str> {
        let at_key = self.text_at_key().filter(|_| self.problem.word() == "unknown-pool");
        let written = at_key.or(self.body["definition"]["compute"].as_str());
        written.map(name_in).or_else(|| self.job?.pool())
    }

    /// Returns the request's value at the refusal's key. That is null if the refusal has no key, or one that leads into
    /// a registered component.
    fn at_key(&self) -> &Value {
        self.problem
            .key
            .as_deref()
            .unwrap_or_default()
            .split('.')
            .fold(&self.body, |value, part| &value[part])
    }

    /// Returns the string at the refusal's key. Returns `None` if there is none, or if it is an expression, whose value
    /// is elsewhere.
    fn text_at_key(&self) -> Option<&str> {
        self.at_key().as_str().filter(|text| !text.starts_with("${{"))
    }

    /// Returns the reference that was refused, or else the whole request.
    fn suspect(&self) -> &Value {
        if self.text_at_key().is_some_and(is_reference) { self.at_key() } else { &self.body }
    }
}

fn is_reference(text: &str) -> bool {
    text.starts_with("azureml:") || text.starts_with("models:/")
}

fn refers_to(value: &Value, name: &str) -> bool {
    match value {
        Value::String(text) => is_reference(text) && name_in(text) == name,
        Value::Array(items) => items.iter().any(|item| refers_to(item, name)),
        Value::Object(keys) => keys.values().any(|item| refers_to(item, name)),
        _ => false,
    }
}

/// Returns the name in `azureml:NAME:1`, `NAME@latest`, `models:/NAME/1` or a resource id of Azure.
fn name_in(reference: &str) -> &str {
    let rest = reference.trim_start_matches("azureml:").trim_start_matches("models:/");
    if rest.starts_with('/') {
        let versioned = rest.rsplit_once("/versions/").or(rest.rsplit_once("/labels/"));
        versioned.map_or(rest, |(asset, _)| asset).rsplit('/').next().unwrap_or_default()
    } else {
        rest.split([':', '@', '/']).next().unwrap_or_default()
    }
}
