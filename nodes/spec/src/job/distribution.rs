//! Distributed runs: how their processes are started and find each other.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::error::SpecError;
use crate::fields::{Field, Fields, MapSchema};

/// How the processes of a run are started and find each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Distribution {
    #[serde(flatten)]
    pub kind: DistributionKind,
}

/// The frameworks for distributed runs, with their settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum DistributionKind {
    /// Sets `RANK`, `WORLD_SIZE`, `MASTER_ADDR` and similar variables.
    PyTorch {
        /// Processes on each node. Defaults to 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        process_count_per_instance: Option<u32>,
    },
    /// Runs the command by `mpirun` on all nodes.
    Mpi {
        /// Processes on each node. Defaults to 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        process_count_per_instance: Option<u32>,
    },
    TensorFlow {
        /// Defaults to 0.
        #[serde(skip_serializing_if = "Option::is_none")]
        parameter_server_count: Option<u32>,
        /// Defaults to the number of nodes.
        #[serde(skip_serializing_if = "Option::is_none")]
        worker_count: Option<u32>,
    },
    Ray {
        /// The port of the head node.
        #[serde(skip_serializing_if = "Option::is_none")]
        port: Option<u32>,
        /// The address of the head node.
        #[serde(skip_serializing_if = "Option::is_none")]
        address: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        include_dashboard: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        dashboard_port: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        head_node_additional_args: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        worker_node_additional_args: Option<String>,
    },
    /// Tidegate: a standalone cluster of Spark.
    Spark {
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        conf: BTreeMap<String, String>,
    },
    /// Tidegate: a cluster of Dask.
    Dask,
}

#[derive(Clone, Copy)]
enum Framework {
    PyTorch,
    Mpi,
    TensorFlow,
    Ray,
    Spark,
    Dask,
}

const FRAMEWORKS: [(&str, Framework); 6] = [
    ("pytorch", Framework::PyTorch),
    ("mpi", Framework::Mpi),
    ("tensorflow", Framework::TensorFlow),
    ("ray", Framework::Ray),
    ("spark", Framework::Spark),
    ("dask", Framework::Dask),
];

pub(crate) const PROCESSES: MapSchema =
    MapSchema { known: &["type", "process_count_per_instance"], read_only: &[] };
pub(crate) const TENSORFLOW: MapSchema =
    MapSchema { known: &["type", "parameter_server_count", "worker_count"], read_only: &[] };
pub(crate) const RAY: MapSchema = MapSchema {
    known: &[
        "type",
        "port",
        "address",
        "include_dashboard",
        "dashboard_port",
        "head_node_additional_args",
        "worker_node_additional_args",
    ],
    read_only: &[],
};
const SPARK: MapSchema = MapSchema { known: &["type", "conf"], read_only: &[] };
const DASK: MapSchema = MapSchema { known: &["type"], read_only: &[] };
/// The keys of all frameworks together, for reading `type` before the framework is known.
const ANY: MapSchema = MapSchema {
    known: &[
        "type",
        "process_count_per_instance",
        "parameter_server_count",
        "worker_count",
        "conf",
        "port",
        "address",
        "include_dashboard",
        "dashboard_port",
        "head_node_additional_args",
        "worker_node_additional_args",
    ],
    read_only: &[],
};

impl Distribution {
    pub(crate) fn read(field: &Field<'_>) -> Result<Distribution, SpecError> {
        let framework = field.read_map(&ANY)?.required("type")?.choice(&FRAMEWORKS, str::to_lowercase)?;
        let processes =
            |fields: &Fields<'_>| fields.read("process_count_per_instance", |field| field.count(1));
        let port = |fields: &Fields<'_>, key| {
            let port = fields.read(key, |field: &Field<'_>| field.integer(0, 65_535))?;
            Ok::<_, SpecError>(port.and_then(|port| u32::try_from(port).ok()))
        };
        let kind = match framework {
            Framework::PyTorch => DistributionKind::PyTorch {
                process_count_per_instance: processes(&field.read_map(&PROCESSES)?)?,
            },
            Framework::Mpi => {
                DistributionKind::Mpi { process_count_per_instance: processes(&field.read_map(&PROCESSES)?)? }
            }
            Framework::TensorFlow => {
                let fields = field.read_map(&TENSORFLOW)?;
                DistributionKind::TensorFlow {
                    parameter_server_count: fields.read("parameter_server_count", |field| field.count(0))?,
                    worker_count: fields.read("worker_count", |field| field.count(1))?,
                }
            }
            Framework::Spark => DistributionKind::Spark {
                conf: field.read_map(&SPARK)?.read("conf", super::spark::read_conf)?.unwrap_or_default(),
            },
            Framework::Dask => field.read_map(&DASK).map(|_| DistributionKind::Dask)?,
            Framework::Ray => {
                let fields = field.read_map(&RAY)?;
                DistributionKind::Ray {
                    port: port(&fields, "port")?,
                    address: fields.text("address")?,
                    include_dashboard: fields.read("include_dashboard", Field::boolean)?,
                    dashboard_port: port(&fields, "dashboard_port")?,
                    head_node_additional_args: fields.text("head_node_additional_args")?,
                    worker_node_additional_args: fields.text("worker_node_additional_args")?,
                }
            }
        };
        Ok(Distribution { kind })
    }

    /// Whether the command runs once, as the client of a cluster.
    pub fn is_cluster(&self) -> bool {
        matches!(
            self.kind,
            DistributionKind::Ray { .. } | DistributionKind::Spark { .. } | DistributionKind::Dask
        )
    }

    /// How many processes of the command each instance starts.
    pub fn processes_per_instance(&self) -> u32 {
        match self.kind {
            DistributionKind::PyTorch { process_count_per_instance: processes }
            | DistributionKind::Mpi { process_count_per_instance: processes } => processes.unwrap_or(1),
            DistributionKind::TensorFlow { .. }
            | DistributionKind::Ray { .. }
            | DistributionKind::Spark { .. }
            | DistributionKind::Dask => 1,
        }
    }

    /// The environment variables that tell the process of a run with one instance that it is the only one. It can listen at
    /// `port`.
    pub fn single_process_variables(&self, port: u16) -> Vec<(&'static str, String)> {
        match self.kind {
            DistributionKind::PyTorch { .. } => [
                ("RANK", "0"),
                ("LOCAL_RANK", "0"),
                ("NODE_RANK", "0"),
                ("WORLD_SIZE", "1"),
                ("LOCAL_WORLD_SIZE", "1"),
                ("MASTER_ADDR", "127.0.0.1"),
            ]
            .into_iter()
            .map(|(name, value)| (name, value.to_owned()))
            .chain([("MASTER_PORT", port.to_string())])
            .collect(),
            DistributionKind::TensorFlow { .. } => vec![(
                "TF_CONFIG",
                format!(
                    r#"{{"cluster": {{"worker": ["127.0.0.1:{port}"]}}, "task": {{"type": "worker", "index": 0}}}}"#
                ),
            )],
            DistributionKind::Mpi { .. }
            | DistributionKind::Ray { .. }
            | DistributionKind::Spark { .. }
            | DistributionKind::Dask => Vec::new(),
        }
    }
}
