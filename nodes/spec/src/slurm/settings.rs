//! The map `tidegate.slurm`: what a batch script asks for beside its resources.

use serde::{Deserialize, Serialize};

use crate::error::SpecError;
use crate::fields::{Field, MapSchema};

/// With these settings, the command runs once, on the first instance, and has Slurm's variables and `srun`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlurmSettings {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ntasks: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ntasks_per_node: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus_per_task: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus_per_task: Option<u32>,
    /// The name of a file that gets a copy of the log, with Slurm's `%j` and the like.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    /// The same for standard error, which otherwise goes to `output`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// These files keep what they have.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub append: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chdir: Option<String>,
    /// `$1` and so on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub arguments: Vec<String>,
}

const SCHEMA: MapSchema = MapSchema {
    known: &[
        "ntasks",
        "ntasks_per_node",
        "cpus_per_task",
        "gpus_per_task",
        "output",
        "error",
        "append",
        "chdir",
        "arguments",
    ],
    read_only: &[],
};

impl SlurmSettings {
    pub(crate) fn read(field: &Field<'_>) -> Result<SlurmSettings, SpecError> {
        let fields = field.read_map(&SCHEMA)?;
        let count = |key| fields.read(key, |field| field.count(1));
        Ok(SlurmSettings {
            ntasks: count("ntasks")?,
            ntasks_per_node: count("ntasks_per_node")?,
            cpus_per_task: count("cpus_per_task")?,
            gpus_per_task: count("gpus_per_task")?,
            output: fields.text("output")?,
            error: fields.text("error")?,
            append: fields.read("append", Field::boolean)?.unwrap_or_default(),
            chdir: fields.text("chdir")?,
            arguments: fields
                .read("arguments", |field| field.list()?.iter().map(Field::text).collect())?
                .unwrap_or_default(),
        })
    }

    /// The tasks of a run with so many nodes.
    pub fn tasks(&self, nodes: u32) -> u32 {
        self.ntasks.unwrap_or(self.ntasks_per_node.unwrap_or(1).saturating_mul(nodes))
    }

    /// The tasks on one of them. The first nodes get what cannot be spread evenly.
    pub fn tasks_on(&self, node: u32, nodes: u32) -> u32 {
        self.tasks(nodes).saturating_sub(node).div_ceil(nodes.max(1))
    }
}
