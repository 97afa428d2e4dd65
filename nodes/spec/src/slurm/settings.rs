//! The map `tidegate.slurm`: what a batch script asks for beside its resources.

use serde::{Deserialize, Serialize};

use crate::keys::job_keys;
use crate::keys::types::{BOOLEAN, TEXT, TEXTS, at_least};

job_keys! {
    /// With these settings, the command runs once, on the first instance, and has Slurm's variables and `srun`.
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

        /// The name of a file that gets a copy of the log, with Slurm's `%j` and the like.
        #[key(TEXT, changes = Result)]
        pub output: Option<String>,

        /// The same for standard error, which otherwise goes to `output`.
        #[key(TEXT, changes = Result)]
        pub error: Option<String>,

        /// These files keep what they have.
        #[key(BOOLEAN, changes = Result)]
        pub append: bool,

        /// The directory in which the script starts.
        #[key(TEXT, changes = Result)]
        pub chdir: Option<String>,

        /// `$1` and so on.
        #[key(TEXTS, changes = Result)]
        pub arguments: Vec<String>,

        /// The run gets whole nodes that have at least what `resources` names.
        #[key(BOOLEAN, changes = Result)]
        pub exclusive: bool,
    }
}

impl SlurmSettings {
    /// The tasks of a run with so many nodes.
    pub fn tasks(&self, nodes: u32) -> u32 {
        self.ntasks.unwrap_or(self.ntasks_per_node.unwrap_or(1).saturating_mul(nodes))
    }

    /// The tasks on one of them. The first nodes get what cannot be spread evenly.
    pub fn tasks_on(&self, node: u32, nodes: u32) -> u32 {
        self.tasks(nodes).saturating_sub(node).div_ceil(nodes.max(1))
    }
}
