//! The nodes that a run needs, and its share of each node.

use serde::{Serialize, Serializer};

use crate::diagnostics::error::{SpecError, SpecProblem};
use crate::keys::types::{KeyType, SIZE, TEXT, TEXTS, at_least, object};
use crate::keys::{KeyShape, job_keys};
use crate::reader::fields::Field;
use crate::reader::tree::Value;
use crate::values::size::MemorySize;

job_keys! {
    /// The nodes that a run needs, and its share of each node.
    ///
    /// By default a run gets whole nodes, as in Azure ML. With any of Tidegate's keys `cpus`, `memory` and `gpus` it shares its
    /// nodes with other runs and reserves only the amounts given.
    #[derive(Debug, Clone, Default, PartialEq, Serialize)]
    #[keys(schema = "JobResources")]
    pub struct JobResources {
        /// The number of instances of a [distributed run](../guides/distributed.md), up to 10,000. They all start together.
        #[key(at_least(1), changes = Result, default = "1")]
        pub instance_count: Option<u32>,

        /// The VM size for a job without `compute`.
        #[key(TEXT, changes = Result)]
        pub instance_type: Option<String>,

        /// Makes the run [elastic](../guides/elastic.md#how-the-size-changes): it gets up to this many instances, and at least `instance_count`.
        #[key(at_least(1), changes = Result, default = "`instance_count`")]
        pub max_instance_count: Option<u32>,

        /// Regions in which the run may start.
        #[key(TEXTS, changes = Result, unlisted)]
        pub locations: Option<Vec<String>>,

        /// The size of the container's shared memory, such as `2g`.
        #[key(TEXT, changes = Result)]
        pub shm_size: Option<String>,

        /// Options of `docker run` for a [container](../guides/environments.md#container-images).
        #[key(DOCKER_ARGS, changes = Result)]
        pub docker_args: Option<DockerArgs>,

        /// Settings for special Azure ML capacity, such as Singularity.
        #[key(object(parse_properties), changes = Result, unlisted)]
        pub properties: Option<serde_json::Map<String, serde_json::Value>>,

        /// vCPUs per instance.
        #[key(CPUS, changes = Result)]
        pub cpus: Option<u32>,

        /// Memory per instance, such as `512Mi`, `4Gi` or `2GB`.
        #[key(SIZE, changes = Result)]
        pub memory: Option<MemorySize>,

        /// Whole GPUs per instance, or a fraction of one GPU from 0.001 to 0.999.
        #[key(GPUS, changes = Result)]
        pub gpus: Option<GpuAmount>,
    }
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

const CPUS: KeyType<u32> = KeyType { shape: at_least(1).shape(), read: parse_vcpu };
const GPUS: KeyType<GpuAmount> = KeyType { shape: KeyShape::Number, read: GpuAmount::read };

const DOCKER_ARGS: KeyType<DockerArgs> = KeyType {
    shape: KeyShape::Named {
        schema: "JobDockerArgs",
        description: "Options of `docker run` for a container.",
        shape: &KeyShape::OneOf(&[KeyShape::Text, KeyShape::ListOf(&KeyShape::Text)]),
    },
    read: |field| match field.node.value {
        Value::List(_) => TEXTS.read(field).map(DockerArgs::List),
        Value::Text(_) => field.text().map(DockerArgs::Line),
        _ => Err(field.wrong_type("text or a list of texts")),
    },
};

pub(super) fn parse_properties(
    field: &Field<'_>,
) -> Result<serde_json::Map<String, serde_json::Value>, SpecError> {
    match field.node.to_json() {
        serde_json::Value::Object(map) => Ok(map),
        _ => Err(field.wrong_type("a map")),
    }
}

impl JobResources {
    /// Returns `true` if the run names `cpus`, `memory` or `gpus`, and so shares its nodes with other runs.
    pub fn is_part_of_node(&self) -> bool {
        self.cpus.is_some() || self.memory.is_some() || self.gpus.is_some()
    }

    /// Returns `true` if `gpus: 0` is the only amount that the run names.
    pub fn only_declines_gpus(&self) -> bool {
        self.cpus.is_none() && self.memory.is_none() && self.gpus.is_some_and(|gpus| gpus.milli() == 0)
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

    /// Returns the amount in thousandths of a GPU.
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

pub(crate) fn parse_vcpu(field: &Field<'_>) -> Result<u32, SpecError> {
    match field.node.value {
        Value::Float(number) if number.fract() != 0.0 => {
            Err(field.invalid("a whole number of vCPUs (runs cannot share a vCPU)"))
        }
        _ => field.count(1),
    }
}

pub(crate) fn parse_memory(field: &Field<'_>) -> Result<MemorySize, SpecError> {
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
