//! Types for runs that have stopped advancing, and for their Python stacks.

use crate::times::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A command that used to advance, and no longer does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StallView {
    /// When it last advanced.
    pub since: Timestamp,
    /// The run that the command belongs to: this one, or a step, trial or child of it.
    pub run: String,
    /// Its element, if that run is an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element: Option<u32>,
}

/// The number of stalled runs in a pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PoolStalls {
    /// The workspace of the pool.
    pub workspace: String,
    /// The pool's name.
    pub pool: String,
    /// Runs that have a stalled element.
    pub runs: u64,
    /// The GPUs that the stalled elements hold.
    pub gpus: f64,
}

/// The Python stacks of one attempt of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunStacks {
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// `true` if the stacks were kept from a stall, and `false` if they were read for this request.
    pub of_stall: bool,
    /// When the stacks were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_at: Option<Timestamp>,
    /// The processes by their stacks. The rarest stack comes first, and helpers come last.
    pub groups: Vec<StackGroup>,
    /// What could not be read, and why.
    pub problems: Vec<String>,
}

/// Processes whose main threads have the same stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StackGroup {
    /// Names the processes, such as `ranks 0-2, 4-7`.
    pub title: String,
    /// `true` for launchers, data loaders and other processes that only serve the ranks.
    pub helper: bool,
    /// All processes that have this stack, by instance and age.
    pub processes: Vec<StackProcess>,
    /// The threads of the first process, beginning with the main thread.
    pub threads: Vec<StackThread>,
}

/// A Python process of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StackProcess {
    /// Its rank, if its environment variables tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u32>,
    /// Its instance in a distributed run, or its element in an array.
    pub element: u32,
    /// The node that it is on.
    pub node: String,
    /// Its process ID there.
    pub pid: i32,
}

/// The stack of a thread.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StackThread {
    /// The thread's name; empty if it has none.
    pub name: String,
    /// The innermost call comes first.
    pub frames: Vec<StackFrame>,
}

/// A call in a stack.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StackFrame {
    /// The function's name.
    pub function: String,
    /// The path of its file, starting at the top-level package.
    pub file: String,
    /// The line that it executes.
    pub line: u32,
}
