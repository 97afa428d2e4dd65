//! The nodes that a run needs, and its share of each node.

use serde::{Serialize, Serializer};

use crate::error::{SpecError, SpecProblem};
use crate::fields::{Field, MapSchema};
use crate::size::MemorySize;
use crate::tree::Value;

/// The nodes that a run needs, and its share of each node.
///
/// By default a run gets whole nodes, as in Azure ML. With any of Tidegate's keys `cpus`, `memory` and `gpus` it shares its
/// nodes with other runs and reserves only the amounts given.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct JobResources {
    /// The number of nodes. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_count: Option<u32>,
    /// The VM size of a run without a pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_type: Option<String>,
    /// The most nodes that an elastic run may use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_instance_count: Option<u32>,
    /// Regions in which the run may start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locations: Option<Vec<String>>,
    /// The size of the container's shared memory, such as `2g`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub docker_args: Option<DockerArgs>,
    /// Settings for special Azure ML capacity, such as Singularity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub properties: Option<serde_json::Map<String, serde_json::Value>>,
    /// Tidegate: vCPUs on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpus: Option<u32>,
    /// Tidegate: memory on each node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemorySize>,
    /// Tidegate: GPUs on each node, or a fraction of one GPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus: Option<GpuAmount>,
}

/// A number of whole GPUs or a fraction of one GPU, in thousandths.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GpuAmount(u32);

/// Arguments for `docker run`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum DockerArgs {
    Line(String),
    List(Vec<String>),
}

pub(crate) const SCHEMA: MapSchema = MapSchema {
    known: &[
        "instance_count",
        "instance_type",
        "max_instance_count",
        "locations",
        "shm_size",
        "docker_args",
        "properties",
        "cpus",
        "memory",
        "gpus",
    ],
    read_only: &[],
};

impl JobResources {
    pub(crate) fn read(field: &Field<'_>) -> Result<JobResources, SpecError> {
        let fields = field.read_map(&SCHEMA)?;
        let texts = |field: &Field<'_>| field.list()?.iter().map(Field::text).collect::<Result<Vec<_>, _>>();
        let docker_args = |field: &Field<'_>| match field.node.value {
            Value::List(_) => texts(field).map(DockerArgs::List),
            Value::Text(_) => field.text().map(DockerArgs::Line),
            _ => Err(field.wrong_type("text or a list of texts")),
        };
        let properties = |field: &Field<'_>| match field.node.to_json() {
            serde_json::Value::Object(map) => Ok(map),
            _ => Err(field.wrong_type("a map")),
        };
        Ok(JobResources {
            instance_count: fields.read("instance_count", |field| field.count(1))?,
            instance_type: fields.text("instance_type")?,
            max_instance_count: fields.read("max_instance_count", |field| field.count(1))?,
            locations: fields.read("locations", texts)?,
            shm_size: fields.text("shm_size")?,
            docker_args: fields.read("docker_args", docker_args)?,
            properties: fields.read("properties", properties)?,
            cpus: fields.read("cpus", vcpu)?,
            memory: fields.read("memory", memory)?,
            gpus: fields.read("gpus", GpuAmount::read)?,
        })
    }

    /// Whether the run shares its nodes with other runs.
    pub fn is_part_of_node(&self) -> bool {
        self.cpus.is_some() || self.memory.is_some() || self.gpus.is_some()
    }
}

impl GpuAmount {
    fn read(field: &Field<'_>) -> Result<GpuAmount, SpecError> {
        let milli = match field.node.value {
            Value::Float(number) if number.fract() != 0.0 => thousandths(number),
            _ => field.count(0)?.checked_mul(1000),
        };
        let expected = "a whole number of GPUs, or a fraction of one GPU from 0.001 to 0.999";
        milli.map(GpuAmount).ok_or_else(|| field.invalid(expected))
    }

    /// The amount in thousandths of a GPU.
    pub fn milli(self) -> u32 {
        self.0
    }
}

impl Serialize for GpuAmount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 % 1000 {
            0 => serializer.serialize_u32(self.0 / 1000),
            _ => serializer.serialize_f64(f64::from(self.0) / 1000.0),
        }
    }
}

/// Converts a fraction of one GPU to thousandths. Finer fractions are refused.
fn thousandths(number: f64) -> Option<u32> {
    let milli = (number * 1000.0).round();
    let exact = (number * 1000.0 - milli).abs() < 1e-6;
    (exact && (1.0..1000.0).contains(&milli)).then_some(milli as u32)
}

pub(crate) fn vcpu(field: &Field<'_>) -> Result<u32, SpecError> {
    match field.node.value {
        Value::Float(number) if number.fract() != 0.0 => {
            Err(field.invalid("a whole number of vCPUs (runs cannot share a vCPU)"))
        }
        _ => field.count(1),
    }
}

pub(crate) fn memory(field: &Field<'_>) -> Result<MemorySize, SpecError> {
    let written = match &field.node.value {
        Value::Int(number) => number.to_string(),
        _ => field.text()?,
    };
    written.parse().map_err(|expected: crate::NotAMemorySize| {
        field.error(SpecProblem::Invalid {
            expected: expected.to_string(),
            found: field.node.value.describe(),
            nearest: None,
        })
    })
}
