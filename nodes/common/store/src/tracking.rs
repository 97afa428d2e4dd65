//! What runs have measured. The names and the search language are here, because clients need them too; the tables are
//! in `tidegate-history`.

mod filter;
mod order;

use tidegate_types::ids::RunId;

pub use filter::{FilterError, KeyKind, SearchFilter, SearchKey, SearchSchema, SearchValue};
pub use order::SearchOrder;

/// The prefix of the property that a job has for each input that is a data asset, or a path in the workspace's own
/// datastore. The input's name follows, and the value is `NAME:VERSION` or the address.
pub const DATA_PROPERTY: &str = "tidegate.data.";
/// The prefix of the property that a job has for each output that becomes an asset, or goes to the workspace's own
/// datastore.
pub const PUBLISHES_PROPERTY: &str = "tidegate.publishes.";
/// The tag with the number of the attempt that has started a run, unless that is the first one.
pub const ATTEMPT_TAG: &str = "tidegate.attempt";

/// The keys that filters and orders of runs may use.
pub const RUN_SCHEMA: SearchSchema = SearchSchema {
    texts: &["run_id", "run_name", "status", "user_id", "artifact_uri", "experiment"],
    numbers: &["start_time", "end_time", "duration"],
    aliases: &[
        ("created", "start_time"),
        ("Created", "start_time"),
        ("name", "run_name"),
        ("run name", "run_name"),
        ("Run name", "run_name"),
        ("Run Name", "run_name"),
    ],
    kinds: &[
        KeyKind::Metric,
        KeyKind::MetricMin,
        KeyKind::MetricMax,
        KeyKind::Param,
        KeyKind::Tag,
        KeyKind::Dataset,
    ],
};

/// MLflow's run statuses, each with the name that Tidegate's commands use for it. A filter accepts both.
pub const RUN_STATES: [(&str, &str); 5] = [
    ("SCHEDULED", "Queued"),
    ("RUNNING", "Running"),
    ("FINISHED", "Completed"),
    ("FAILED", "Failed"),
    ("KILLED", "Canceled"),
];

/// The prefix of the id of a job's own tracked run.
pub const JOB_PREFIX: &str = "71de6a7e";

/// Returns the id of a job's own tracked run. `element` is 0 unless the job is an array. Nodes compute the id without a
/// request to a controller.
pub fn job_run_id(run: RunId, element: u32) -> String {
    format!("{JOB_PREFIX}{:016x}{element:08x}", run.0)
}

/// Returns the job and element whose own tracked run has the id `id`, or `None` if `id` does not have that form.
pub fn job_of_run_id(id: &str) -> Option<(RunId, u32)> {
    let (run, element) = id.strip_prefix(JOB_PREFIX)?.split_at_checked(16)?;
    let run = RunId(u64::from_str_radix(run, 16).ok()?);
    let element = u32::from_str_radix(element, 16).ok()?;
    (job_run_id(run, element) == id).then_some((run, element))
}
