//! Warns about short durations without a unit, which mean seconds although minutes or hours are more likely meant.

use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::job::CommandJob;
use crate::reader::fields::Field;
use crate::reader::tree::Value;

/// Returns a warning if the duration `text` is a bare number below a minute.
pub fn describe_bare_duration(text: &str) -> Option<String> {
    let number: u64 = text.trim().parse().ok().filter(|number| (1..60).contains(number))?;
    Some(format!("{number} has no unit, so it means seconds; write {number}s, {number}m or {number}h"))
}

/// Returns a warning for each such duration below `root`.
pub(crate) fn find_bare_durations(root: &Field<'_>) -> Vec<SpecError> {
    let mut found = Vec::new();
    collect(root, &mut Vec::new(), &mut found);
    found
}

fn collect<'a>(field: &Field<'a>, keys: &mut Vec<&'a str>, found: &mut Vec<SpecError>) {
    let children = match &field.node.value {
        Value::Map(_) => field.entries().unwrap_or_default(),
        Value::List(_) => field.list().unwrap_or_default().into_iter().map(|item| ("[]", item)).collect(),
        Value::Int(_) => return found.extend(warn_of_bare_duration(field, keys)),
        _ => return,
    };
    for (key, child) in children {
        keys.push(key);
        collect(&child, keys, found);
        keys.pop();
    }
}

impl CommandJob {
    /// Returns a warning for each short duration without a unit in the job's file.
    pub fn list_bare_durations(&self) -> Vec<SpecError> {
        self.source_map.bare_durations.clone()
    }
}

/// Returns a warning if the value at the path `keys` is such a duration. Azure ML's own keys are defined in seconds, and
/// a grace period of a few seconds is common, so these get none.
fn warn_of_bare_duration(field: &Field<'_>, keys: &[&str]) -> Option<SpecError> {
    let own = &keys[keys.iter().position(|key| *key == "tidegate")? + 1..];
    let is_long = matches!(
        own,
        ["expected_time" | "deadline" | "prepare_timeout" | "data_timeout"]
            | ["min_run_time" | "yield_after" | "fallback_after" | "boot_timeout" | "power_off_after"]
            | [.., "defaults" | "limits", "time"]
            | ["personal_bookings", "duration" | "ahead"]
            | [_, "after"]
    );
    let what = describe_bare_duration(&field.text().ok().filter(|_| is_long)?)?;
    Some(field.error(SpecProblem::NoCounterpart { what }))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_short_duration_without_a_unit_gets_a_warning() {
        let pool = "type: amlcompute\nname: lab\ntidegate: {provider: static, defaults: {time: SPAN}}\n";
        for file in [pool, "command: x\ntidegate: {expected_time: SPAN, retries: 3}\n"] {
            let count =
                |span| crate::read_str(&file.replace("SPAN", span), "f", "/").unwrap().warnings().len();
            assert_eq!(["4", "4s", "3600"].map(count), [1, 0, 0], "{file}");
        }
    }
}
