//! Builds the job of one run from the `create_job` of a schedule.
//!
//! `create_job` is a template for a job of any type, so it is filled in before the job is parsed.

use serde_json::{Value, json};

use crate::values::expand::fill_expression;

/// One run of a schedule.
#[derive(Debug, Clone, Copy)]
pub struct ScheduledRun<'a> {
    pub schedule: &'a str,
    pub name: &'a str,
    pub trigger_time: &'a str,
}

impl ScheduledRun<'_> {
    /// The tag by which the runs of a schedule are found.
    pub const TAG: &'static str = "tidegate.schedule";

    /// Returns the job `template` with the schedule's tag, and with Azure ML's macros filled in. Anything malformed is
    /// left for the parser to refuse.
    pub fn job(&self, template: &Value) -> Value {
        let mut job = template.clone();
        let Some(keys) = job.as_object_mut() else { return job };
        for (key, value) in keys.iter_mut() {
            match (key.as_str(), value) {
                ("display_name", text) => self.fill_macros(text),
                ("inputs" | "tags" | "environment_variables", Value::Object(map)) => {
                    map.values_mut().for_each(|value| self.fill_macros(value));
                }
                _ => {}
            }
        }
        let tags = keys.entry("tags").or_insert(Value::Null);
        if tags.is_null() {
            *tags = json!({});
        }
        if let Value::Object(tags) = tags {
            tags.insert(Self::TAG.to_owned(), self.schedule.into());
        }
        job
    }

    fn fill_macros(&self, value: &mut Value) {
        if let Value::String(text) = value {
            let named = fill_expression(text, "name", self.name);
            *text = fill_expression(&named, "creation_context.trigger_time", self.trigger_time);
        }
    }
}
