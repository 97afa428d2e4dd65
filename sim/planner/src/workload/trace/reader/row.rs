//! The values of one row, by field.

use super::super::fields::JobField;
use super::super::table::plain;

/// The phase that a job had reached when the trace was taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum JobPhase {
    #[default]
    Unknown,
    Waiting,
    /// The job waits for something other than nodes.
    Held,
    Running,
    Ended,
}

impl JobPhase {
    /// Maps the `state` name of any supported scheduler to a phase.
    pub(super) fn of(state: &str) -> JobPhase {
        match plain(state).as_str() {
            "" => JobPhase::Unknown,
            "pending" | "pend" | "pd" | "queued" | "waiting" | "notstarted" | "provisioning"
            | "preparing" | "starting" => JobPhase::Waiting,
            "held" | "psusp" | "wait" => JobPhase::Held,
            "running" | "run" | "suspended" | "ssusp" | "ususp" | "completing" | "finalizing"
            | "cancelrequested" => JobPhase::Running,
            _ => JobPhase::Ended,
        }
    }
}

/// The value of a field, taken from the most preferred column that has one.
#[derive(Debug)]
pub(super) struct GivenValue {
    rank: usize,
    pub(super) column: usize,
    /// The texts of the value. A column that occurs several times, such as one for each container, has several amounts
    /// that are added.
    pub(super) texts: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct JobRow {
    pub(super) line: u64,
    pub(super) given: [Option<GivenValue>; JobField::COUNT],
    pub(crate) phase: JobPhase,
    /// The number of identical jobs that the row stands for, if there are several.
    pub(crate) elements: u32,
    /// Whether Slurm's record of the request names a GPU model, or `None` if the row has no such record.
    pub(super) requests_model: Option<bool>,
}

impl JobRow {
    pub(super) fn put(&mut self, field: JobField, rank: usize, column: usize, text: &str) {
        // A waiting job has an allocation of 0. Ignore that, so that its request is used instead.
        if text == "0" && matches!(field, JobField::Nodes | JobField::Cpus | JobField::Task) {
            return;
        }
        match &mut self.given[field as usize] {
            Some(given) if given.column == column => given.texts.push(text.to_owned()),
            Some(given) if given.rank <= rank => {}
            place => *place = Some(GivenValue { rank, column, texts: vec![text.to_owned()] }),
        }
    }

    /// Returns the text of `field`, or an empty string if the row does not have the field.
    pub(crate) fn text(&self, field: JobField) -> &str {
        self.given[field as usize].as_ref().map_or("", |given| &given.texts[0])
    }

    /// Replaces the value of `field` with the result of `part`, or removes the value if `part` returns `None`.
    pub(crate) fn change(&mut self, field: JobField, part: fn(&str) -> Option<&str>) {
        let place = &mut self.given[field as usize];
        *place = place.take().and_then(|given| {
            let texts = vec![part(&given.texts[0])?.to_owned()];
            Some(GivenValue { texts, ..given })
        });
    }

    pub(crate) fn swap(&mut self, one: JobField, other: JobField) {
        self.given.swap(one as usize, other as usize);
    }
}
