//! Finds the stored jobs whose results the defaults of 0.6.0 decided: by reuse, or by allowing failed items.

use serde_json::Value;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::asset::{AssetKey, AssetKind, LATEST};
use tidegate_spec::PipelineDocument;

/// The job of a schedule or a batch deployment, with the state that has its registered components.
pub(super) struct UpgradedJob<'a> {
    state: &'a State,
    workspace: &'a str,
    job: Value,
}

impl<'a> UpgradedJob<'a> {
    /// Returns `None` if the asset `key` submits no steps or trials.
    pub(super) fn of(state: &'a State, key: &'a AssetKey) -> Option<Self> {
        let mut definition = read_definition(state, key, LATEST)?;
        let job = definition.pointer_mut(key.kind.properties().job_pointer?)?.take();
        PipelineDocument::is_pipeline(&job).then_some(Self { state, workspace: &key.workspace, job })
    }

    /// Returns `true` if a step or trial was reused without asking for it.
    pub(super) fn was_reused(&self) -> bool {
        let is_stated = |keys: &Value| !keys["is_deterministic"].is_null();
        self.job["settings"]["force_rerun"] != true
            && !is_stated(&self.job["settings"])
            && self.has_step(&is_stated, &|_| true)
    }

    /// Returns `true` if a parallel step states no threshold.
    pub(super) fn allowed_failures(&self) -> bool {
        let is_stated = |keys: &Value| {
            ["error_threshold", "mini_batch_error_threshold"].iter().any(|key| !keys[key].is_null())
                || keys["task"]["program_arguments"]
                    .as_str()
                    .is_some_and(|text| text.contains("--allowed_failed_"))
        };
        self.has_step(&is_stated, &PipelineDocument::is_parallel)
    }

    /// Returns `true` if a step `is_wanted`, and `is_stated` holds neither for it nor for anything that contains it.
    fn has_step(&self, is_stated: &dyn Fn(&Value) -> bool, is_wanted: &dyn Fn(&Value) -> bool) -> bool {
        let mut open = vec![self.job.clone()];
        let mut seen = BTreeSet::new();
        while let Some(mut keys) = open.pop() {
            if !keys.is_object() || is_stated(&keys) {
                continue;
            }
            let inner = if keys["trial"].is_null() { "component" } else { "trial" };
            match (keys[inner].take(), keys["jobs"].take()) {
                (Value::String(name), _) if seen.insert(name.clone()) => {
                    open.extend(self.find_component(&name))
                }
                (Value::String(_), _) => {}
                (component @ Value::Object(_), _) => open.push(component),
                (_, Value::Object(steps)) => open.extend(steps.into_values()),
                _ if is_wanted(&keys) => return true,
                _ => {}
            }
        }
        false
    }

    fn find_component(&self, written: &str) -> Option<Value> {
        let (name, version) = PipelineDocument::parse_component_name(written)?;
        read_definition(self.state, &AssetKey::new(self.workspace, AssetKind::COMPONENT, name), version)
    }
}

fn read_definition(state: &State, key: &AssetKey, version: &str) -> Option<Value> {
    serde_json::from_slice(&state.assets().find(key)?.version(version)?.definition).ok()
}
