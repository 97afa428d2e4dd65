//! Translates `--mail-type` into the events of `tidegate.notify`.

use super::options::{SlurmOption, SlurmOptionError};

const MAIL_TYPES: [(&str, &str); 12] = [
    ("ARRAY_TASKS", ""),
    ("NONE", "none"),
    ("BEGIN", "started"),
    ("END", "completed failed canceled"),
    ("FAIL", "failed"),
    ("REQUEUE", "preempted evicted"),
    ("INVALID_DEPEND", "dependency_failed"),
    ("ALL", "started completed failed canceled preempted evicted"),
    ("TIME_LIMIT", "timed_out"),
    ("TIME_LIMIT_50", "time_limit_50"),
    ("TIME_LIMIT_80", "time_limit_80"),
    ("TIME_LIMIT_90", "time_limit_90"),
];

/// Returns the events for the comma-separated types of `option`.
pub(super) fn translate_mail_types(option: &SlurmOption) -> Result<Vec<&'static str>, SlurmOptionError> {
    let mut events = Vec::new();
    for given in option.value.split(',') {
        let known = MAIL_TYPES.iter().find(|(name, _)| name.eq_ignore_ascii_case(given));
        let (_, names) = known
            .ok_or_else(|| option.invalid("types such as BEGIN, END, FAIL, REQUEUE, TIME_LIMIT or ALL"))?;
        events.extend(names.split_whitespace());
    }
    // As in Slurm, `NONE` overrides the other types.
    Ok(if events.contains(&"none") { vec!["none"] } else { events })
}
