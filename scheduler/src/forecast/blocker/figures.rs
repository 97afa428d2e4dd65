//! The figures that [`Blocker`](super::Blocker)s hold.

use crate::time::WallMicros;
use serde::{Deserialize, Serialize};

/// A team's share of a pool: its current and recent usage, divided by its weight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamShare {
    /// The name of the team. Empty for runs without a team.
    pub team: String,
    pub percent: u32,
}

/// A person's share among the waiting members of a team: current and recent usage, divided by the person's weight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PersonShare {
    pub user: String,
    pub percent: u32,
}

/// A resource of a node, named after the unit of its amounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ResourceKind {
    /// Thousandths of a GPU.
    GpuMilli,
    Vcpu,
    MemoryMib,
}

/// A resource of which a node has too little for one element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MissingResource {
    pub resource: ResourceKind,
    pub needed: u64,
    /// The free amount that the element could use. For GPUs, this counts the unused GPUs if the element needs whole
    /// ones, and otherwise the largest free fraction of one GPU.
    pub free: u64,
}

/// A number of GPUs of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GpuStock {
    /// The model, or an empty string if it is unknown.
    pub model: String,
    /// The memory of each GPU, or 0 if it is unknown.
    pub memory_mib: u64,
    pub count: u32,
}

/// The kind of a [`GpuOutage`](crate::gpu_record::GpuOutage).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GpuOutageCause {
    Unhealthy,
    Drained,
    Foreign,
    /// The GPU has room for the run's share, but admits only one process.
    Exclusive,
}

/// The current or next window of a booking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BookedPeriod {
    pub from: WallMicros,
    pub until: WallMicros,
    /// The time until the window starts, or 0 while the booking is active.
    pub starts_in_ms: u64,
    pub ends_in_ms: u64,
}
