//! The map `tidegate.slurm`: the settings of a batch script other than its resources.

use serde::{Deserialize, Serialize};

use super::values::LimitSignal;
use crate::diagnostics::error::SpecError;
use crate::keys::job_keys;
use crate::keys::types::{BOOLEAN, TEXT, TEXTS, at_least, text};
use crate::reader::fields::Field;

/// The maximum size of an array that is submitted as one run per task. This is also Slurm's default limit for all
/// arrays.
pub const SPLIT_ARRAY_LIMIT: u32 = 1001;

job_keys! {
    /// The settings of a Slurm batch script. The command runs once, on the first instance, with Slurm's variables and
    /// `srun` available.
    #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default)]
    pub struct SlurmSettings {
        /// The number of tasks on all nodes together.
        #[key(at_least(1), changes = Result)]
        pub ntasks: Option<u32>,

        /// The number of tasks on each node.
        #[key(at_least(1), changes = Result)]
        pub ntasks_per_node: Option<u32>,

        /// The vCPUs of each task.
        #[key(at_least(1), changes = Result)]
        pub cpus_per_task: Option<u32>,

        /// The GPUs of each task.
        #[key(at_least(1), changes = Result)]
        pub gpus_per_task: Option<u32>,

        /// The name of a file that receives a copy of the log. Slurm's patterns such as `%j` are expanded.
        #[key(TEXT, changes = Result)]
        pub output: Option<String>,

        /// The name of a file that receives a copy of standard error, which otherwise goes to `output`.
        #[key(TEXT, changes = Result)]
        pub error: Option<String>,

        /// Appends to the `output` and `error` files instead of truncating them.
        #[key(BOOLEAN, changes = Result)]
        pub append: bool,

        /// The directory in which the script starts.
        #[key(TEXT, changes = Result)]
        pub chdir: Option<String>,

        /// The script's arguments, available as `$1`, `$2` and so on.
        #[key(TEXTS, changes = Result)]
        pub arguments: Vec<String>,

        /// Gives the run whole nodes, each with at least the amounts in `resources`.
        #[key(BOOLEAN, changes = Result)]
        pub exclusive: bool,

        /// A signal to send before the time limit: `USR1@300` for the tasks of `srun`, or `B:USR1@300` for the script.
        #[key(text(read_signal), changes = Result)]
        pub signal: Option<String>,

        /// The [features](../migrate/slurm.md#machines) that the machines must have, such as `a100|h100`.
        #[key(TEXT, changes = Result)]
        pub constraint: Option<String>,

        /// Disables expressions in the script, so that `${{...}}` and `$[[...]]` are left unchanged.
        #[key(BOOLEAN, changes = Result)]
        pub verbatim: bool,

        /// The name of an input whose file is run as the script, in place of `command`.
        #[key(TEXT, changes = Result)]
        pub script_input: Option<String>,
    }
}

fn read_signal(field: &Field<'_>) -> Result<String, SpecError> {
    let written = field.text()?;
    LimitSignal::parse(&written).ok_or_else(|| field.invalid(LimitSignal::EXPECTED))?;
    Ok(written)
}

impl SlurmSettings {
    /// Returns the parsed `signal`, if it is set.
    pub fn limit_signal(&self) -> Option<LimitSignal> {
        LimitSignal::parse(self.signal.as_deref()?)
    }

    /// Returns `true` if the script works in a directory of its nodes, and not in a copy of its code.
    pub fn works_in_place(&self) -> bool {
        self.chdir.as_ref().is_some_and(|directory| directory.starts_with('/'))
    }

    /// Returns the total number of tasks of a run with `nodes` nodes.
    pub fn tasks(&self, nodes: u32) -> u32 {
        self.ntasks.unwrap_or(self.ntasks_per_node.unwrap_or(1).saturating_mul(nodes))
    }

    /// Returns the number of tasks on the node with the index `node`, out of `nodes`. The first nodes get the tasks
    /// that cannot be spread evenly.
    pub fn tasks_on(&self, node: u32, nodes: u32) -> u32 {
        self.tasks(nodes).saturating_sub(node).div_ceil(nodes.max(1))
    }
}
