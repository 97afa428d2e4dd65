//! Types for runs, their elements and their attempts.

pub(crate) mod goodput;
pub(crate) mod many;
pub(crate) mod outcome;
mod settings;
pub(crate) mod stalls;
pub(crate) mod tree;
pub(crate) mod trials;
pub(crate) mod vm;

pub use settings::RunSettings;

use crate::resource_use::AttemptUseView;
use crate::spelling::UnknownWord;
use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use utoipa::ToSchema;

/// State of a run, with the names that Azure ML uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
pub enum RunState {
    /// The run is waiting in the queue.
    Queued,
    /// The run is placed on a node, which is preparing its directory, inputs and environment.
    Preparing,
    /// The command is about to start.
    Starting,
    /// The command is running.
    Running,
    /// The command has ended or is being stopped, and its results are being stored.
    Finalizing,
    /// The node's agent has been silent for longer than its lease. The command may still be running.
    NotResponding,
    /// A cancellation was requested; the run is being stopped.
    CancelRequested,
    /// The run ended successfully.
    Completed,
    /// The run ended with a failure.
    Failed,
    /// The run was cancelled.
    Canceled,
}

impl RunState {
    pub const ALL: [RunState; 10] = [
        RunState::Queued,
        RunState::Preparing,
        RunState::Starting,
        RunState::Running,
        RunState::Finalizing,
        RunState::NotResponding,
        RunState::CancelRequested,
        RunState::Completed,
        RunState::Failed,
        RunState::Canceled,
    ];

    /// Returns `true` if the run has ended. Only a retry changes such a state.
    pub fn is_over(self) -> bool {
        matches!(self, RunState::Completed | RunState::Failed | RunState::Canceled)
    }
}

impl fmt::Display for RunState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Use `pad` so that the column widths of tables are respected.
        f.pad(match self {
            RunState::Queued => "Queued",
            RunState::Preparing => "Preparing",
            RunState::Starting => "Starting",
            RunState::Running => "Running",
            RunState::Finalizing => "Finalizing",
            RunState::NotResponding => "NotResponding",
            RunState::CancelRequested => "CancelRequested",
            RunState::Completed => "Completed",
            RunState::Failed => "Failed",
            RunState::Canceled => "Canceled",
        })
    }
}

impl FromStr for RunState {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<RunState, UnknownWord> {
        let found = RunState::ALL.into_iter().find(|state| state.to_string().eq_ignore_ascii_case(text));
        let known = || RunState::ALL.iter().map(RunState::to_string).collect();
        found.ok_or_else(|| UnknownWord::RunState { word: text.to_owned(), known: known() })
    }
}

/// Number of elements of a run by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ElementCounts {
    /// Elements in the queue.
    pub queued: u32,
    /// Elements on a node.
    pub running: u32,
    /// Elements that ended successfully.
    pub completed: u32,
    /// Elements that ended with a failure.
    pub failed: u32,
    /// Elements that were cancelled.
    pub canceled: u32,
}

/// The summary of a run that lists return.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunSummary {
    /// The run's name.
    pub name: String,
    /// The job's `display_name`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// The workspace that owns the run.
    pub workspace: String,
    /// The experiment that the run belongs to.
    pub experiment: String,
    /// The pool that the run is queued or placed in. Empty for a pipeline, and for a step that was reused or refused.
    pub pool: String,
    /// The name of the run of which this run is a child or a step. Absent for a top-level run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The number of child runs by state. Present only for a pipeline, and for a run that has children.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub children: Option<ElementCounts>,
    /// The number of a pipeline's steps, including those not yet started. Lists include it only with `details`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<u32>,
    /// The user who submitted the run.
    #[serde(default)]
    pub owner: String,
    /// The run's state. For an array run, the most advanced state among elements that have not ended.
    pub state: RunState,
    /// `true` while a client holds the run: none of its queued elements starts until the run is released.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The run's earliest start time. Present only while the run waits for that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferred_until: Option<Timestamp>,
    /// `true` for a trial that its sweep stopped early, because of its policy or a limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped_early: bool,
    /// Number of elements: 1 for a run that is neither an array nor distributed.
    pub count: u32,
    /// Number of elements by state.
    pub elements: ElementCounts,
    /// Progress that the running command reports. For a distributed run, that of its first instance. Absent for arrays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<ProgressView>,
    /// The longest current stall of the run or of a descendant. A stalled run is still `Running`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stall: Option<stalls::StallView>,
    /// When the run was submitted.
    pub submitted_at: Option<Timestamp>,
    /// The time at which the run's first command started. Absent until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// The time at which the run's last element ended. Absent until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// Exit code of the command. Only for a run with one element that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// How the run ended, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The number of GPUs per element, even if an element has a whole node. Absent if the run has no GPUs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpus: Option<f64>,
    /// The first 200 characters of the job's command. Only in lists with `details`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The literal inputs that `command` refers to, each cut to 200 characters. Only in lists with `details`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub command_inputs: BTreeMap<String, String>,
    /// The line of the log that most likely has the error, for a run whose only element exited with an error. Present only in lists with
    /// `last_errors`, for the first 100 such runs of a page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
    /// The kinds of reasons why elements wait, as in the run's explanation, such as `dependency` or `quota`. Present
    /// only in lists with `details`, for the first 100 waiting runs of a page.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// The `details` of each reason in the run's explanation. Present only in lists with `reasons`. If over 100 runs
    /// of a page wait, only those among the first 100 of their queue have the reasons that concern nodes and quota.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wait_details: Vec<serde_json::Value>,
    /// The most informative of the reasons in `waits_for`, as a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    /// The median estimate of the time until the next element starts, in milliseconds. Present only with `waits_for`, or in lists with
    /// `starts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_in_ms: Option<u64>,
    /// The cost of the run and its descendants on rented VMs, in US dollars. Only in lists with `details`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_cost: Option<f64>,
    /// The reasons why the server has been unable to process the run for a minute or more. Only in lists with
    /// `details`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Progress that a command reports.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProgressView {
    /// Completed fraction, from 0 to 1.
    pub done: f64,
    /// The command's own description of its progress.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Resources that each element of a run needs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NeedView {
    /// `true` if each element gets a whole node. The other fields are then 0.
    pub whole_node: bool,
    /// Number of vCPU on a shared node.
    pub vcpu: u32,
    /// The memory in MiB on a shared node. 0 means that none is reserved and that there is no limit.
    pub memory_mib: u64,
    /// Number of GPUs on a shared node.
    pub gpus: f64,
}

/// Full description of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunDetails {
    /// The fields that lists show.
    #[serde(flatten)]
    pub summary: RunSummary,
    /// The job's description.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The job's tags.
    pub tags: BTreeMap<String, Option<String>>,
    /// The job's properties.
    pub properties: BTreeMap<String, Option<String>>,
    /// Priority from 0 to 100; a higher number starts earlier.
    pub priority: u8,
    /// Priority band. It follows from the priority and rises by one for each day that the run waits. Runs of a higher
    /// band start first.
    pub band: BandName,
    /// The team that the run belongs to, if teams share the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub team: Option<String>,
    /// Runs that must end before this one starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<AfterView>,
    /// The maximum number of the run's elements that may run at once. Absent if there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_concurrent: Option<u32>,
    /// The required proximity of a distributed run's nodes: `any`, `preferred` or `required`. Present only for a
    /// distributed run, whose instances start together, each on its own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gang: Option<String>,
    /// The sizes that an elastic run may have. `count` is its present size, and its minimum while it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_range: Option<InstanceRange>,
    /// Expected duration in seconds, if the job gives one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_seconds: Option<f64>,
    /// `true` if the run has `preemptible: false`.
    #[serde(default)]
    pub protected: bool,
    /// Number of evictions after which the run moves to a dedicated pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dedicated_after: Option<u16>,
    /// Deadline of the run. It uses low-priority nodes as long as it can still meet the deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Timestamp>,
    /// Retention, required labels and further settings.
    #[serde(flatten)]
    pub settings: RunSettings,
    /// The settings that the job omits and inherits from its pool, by key: `time`, `priority`, `preemptible`, `cpus`,
    /// `memory` or `on_idle_gpus`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub defaults: BTreeMap<String, String>,
    /// Resources that each element needs.
    pub need: NeedView,
    /// The maximum number of times that a failed command is retried.
    pub retries: u16,
    /// Seconds between SIGTERM and SIGKILL when the run is stopped.
    pub grace_seconds: f64,
    /// The job as it was accepted.
    pub job: serde_json::Value,
    /// The values of the job's sealed environment variables, by name. Only the run's owner gets them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub private_variables: BTreeMap<String, String>,
    /// The element that the following fields describe: its index in the array, or its rank in a distributed run.
    pub element: u32,
    /// The number of times that the provider evicted the element's node.
    #[serde(default)]
    pub evictions: u16,
    /// The number of times that the element was preempted for another run.
    #[serde(default)]
    pub preemptions: u16,
    /// The number of times that the element has yielded or moved since its metrics' steps last showed that it keeps its
    /// progress. These count towards the limit of ten preemptions. 0 after the element has ended.
    #[serde(default)]
    pub unconfirmed_yields: u16,
    /// When the element last saved a checkpoint. Only while it is on a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpointed_at: Option<Timestamp>,
    /// The number of saves that the element has made in all attempts. Absent if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub save_count: Option<u32>,
    /// The cost so far of all elements and all descendant runs. Present only if any of them used a rented VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cost: Option<crate::provider::CostView>,
    /// The VM of the element. Present only while it is on a rented or a serverless one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<vm::RunVmView>,
    /// `true` if the program is known to continue from its saves, so that the run may be moved to cheaper VMs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resumes: bool,
    /// Attempts to execute the element, latest last.
    pub attempts: Vec<AttemptView>,
    /// Names of the outputs that the accepted attempt stored.
    pub outputs: Vec<String>,
    /// Names of the outputs of a pipeline that its steps write to datastores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remote_outputs: Vec<String>,
    /// The datastores that the steps or trials refer to. Absent once the run has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub datastores: Vec<String>,
    /// Messages for the user, such as why the run was cancelled in the queue, or which results were not kept.
    pub notes: Vec<String>,
}

impl RunDetails {
    /// Returns how many elements or instances the run can have. Only an elastic run can have more than it has now.
    pub fn max_count(&self) -> u32 {
        self.instance_range.map_or(self.summary.count, |range| range.max)
    }
}

/// The numbers of instances that an elastic run may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InstanceRange {
    /// The minimum number of instances.
    pub min: u32,
    /// The maximum number of instances.
    pub max: u32,
    /// The increment between two allowed numbers of instances.
    pub step: u32,
}

/// Priority band: runs of a higher band start first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BandName {
    /// Priorities 0 to 37.
    Low,
    /// Priorities 38 to 62.
    Medium,
    /// Priorities 63 to 100.
    High,
}

/// A run that must end before another one starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AfterView {
    /// The run's name.
    pub run: String,
    /// How the run must end.
    pub on: DependsOnName,
    /// How the run ended. Absent until it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<RunState>,
}

/// How a run must end before a dependent run starts. If it ends otherwise, the dependent run is cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DependsOnName {
    /// The awaited run must end successfully.
    Completed,
    /// The awaited run must fail or be cancelled.
    Failed,
    /// The awaited run must end, with any result.
    Ended,
}

/// One attempt to execute an element.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AttemptView {
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Fencing number of the attempt, which no other attempt has.
    pub fence: String,
    /// The node that executed the attempt.
    pub node: String,
    /// The number of instances that the run had in this attempt. Present only for an elastic run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instances: Option<u32>,
    /// State of the attempt.
    pub state: RunState,
    /// When the command started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// When the command ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
    /// How the attempt ended, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The rule by which the attempt was told to stop, and the run, team, booking or node that this served, as text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_reason: Option<String>,
    /// Exit code of the command; 128 plus the signal's number if a signal ended it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The memory limit in MiB, or 0 if there was none. Present only if the command ran out of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exceeded_memory_mib: Option<u64>,
    /// `true` if the command was stopped at its time limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub timed_out: bool,
    /// CPU time that the command used, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_seconds: Option<f64>,
    /// Peak resident memory of the command in MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_rss_mib: Option<f64>,
    /// The current, mean and peak usage of CPU, memory and GPUs. Absent if the command ran for under about 2 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<AttemptUseView>,
    /// The environment in which the command ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The resource limits that were enforced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confinement: Option<String>,
    /// `true` if the node is silent or was lost, so that the log has only what had reached the controllers by then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub log_may_lack_end: bool,
    /// `true` if the attempt has ended, and the stacks of its last stall were kept.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stacks: bool,
}

/// One element of an array run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ElementView {
    /// Index of the element, from 0.
    pub element: u32,
    /// State of the element.
    pub state: RunState,
    /// The node that the element is placed on, or on which it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// How the element ended, as text. Only for an element that has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The exit code of the element's command. Absent until the command has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// The time at which the element's command started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Timestamp>,
    /// The time at which the element ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
}

/// Status of a run, for clients that wait for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunStatus {
    /// The run's name.
    pub name: String,
    /// The run's state.
    pub state: RunState,
    /// Number of elements.
    pub count: u32,
    /// Number of elements by state.
    pub elements: ElementCounts,
    /// `true` if the run has steps instead of a command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pipeline: bool,
    /// Exit code of the command. Only for a run with one element that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// How the run ended, as text. Only for a run with one element.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// After the run has ended, messages about logs and outputs that could not be kept (for an array run, those of some
    /// elements). Before that, the reasons why results are not stored yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// One reason why a run waits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Reason {
    /// The reason as a sentence, with a remedy if there is one.
    pub text: String,
    /// Advice on what to do. If present, `text` ends with a semicolon and this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The action that `hint` recommends, as an object whose key `kind` identifies it. Later releases may add kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub action: Option<serde_json::Value>,
    /// The reason as an object. The key `reason` names the kind.
    pub details: serde_json::Value,
}

/// The result of an attempt's offer to lend its resources to the children of its run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoanAnswer {
    /// The number of elements that have started on the lent resources.
    pub started: u64,
    /// The children that can never start while the attempt waits, because they need nodes or quota that waiting runs
    /// hold. The caller should cancel them.
    pub deadlocked: Vec<String>,
}

/// Consecutive numbers that are reserved for a Slurm job and its array tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobNumbers {
    /// The first number, which is meant to be the name of the run.
    pub first: u32,
}

/// Result of a request that changes elements of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Touched {
    /// Number of elements that were changed. 0 if an earlier request had already done so.
    pub elements: u64,
    /// After a retry, the first 1,000 runs that were cancelled because they depended on this run. They stay cancelled
    /// until they are retried too, in this order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub canceled_behind: Vec<String>,
}
