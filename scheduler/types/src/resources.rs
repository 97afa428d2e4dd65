//! Resources of nodes and runs, as integers.

use crate::gpus::GpuNeed;
use crate::time::Millis;
use serde::{Deserialize, Serialize};
use std::fmt;

/// An amount of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Resources {
    pub vcpu: u32,
    pub memory_mib: u64,
    /// The GPUs, in thousandths of a GPU.
    pub gpu_milli: u32,
}

impl Resources {
    /// Returns `true` if `need` fits within this amount.
    #[inline]
    pub fn fits(&self, need: &Resources) -> bool {
        need.vcpu <= self.vcpu && need.memory_mib <= self.memory_mib && need.gpu_milli <= self.gpu_milli
    }

    /// Returns the amount that is left after subtracting `part`, or `None` if `part` does not fit.
    #[inline]
    pub fn minus(&self, part: &Resources) -> Option<Resources> {
        Some(Resources {
            vcpu: self.vcpu.checked_sub(part.vcpu)?,
            memory_mib: self.memory_mib.checked_sub(part.memory_mib)?,
            gpu_milli: self.gpu_milli.checked_sub(part.gpu_milli)?,
        })
    }

    /// Returns the sum of this amount and `part`.
    #[inline]
    pub fn plus(&self, part: &Resources) -> Resources {
        Resources {
            vcpu: self.vcpu + part.vcpu,
            memory_mib: self.memory_mib + part.memory_mib,
            gpu_milli: self.gpu_milli + part.gpu_milli,
        }
    }

    /// Returns the larger amount of each resource.
    #[doc(hidden)]
    #[inline]
    pub fn max_of_each(&self, other: &Resources) -> Resources {
        Resources {
            vcpu: self.vcpu.max(other.vcpu),
            memory_mib: self.memory_mib.max(other.memory_mib),
            gpu_milli: self.gpu_milli.max(other.gpu_milli),
        }
    }

    /// Returns the dominant share: the largest fraction of any resource of `whole` that this amount takes, in
    /// millionths.
    #[inline]
    pub fn dominant_part(&self, whole: &Resources) -> u64 {
        let part = |have: u64, of: u64| {
            let millionths = (u128::from(have) * 1_000_000).checked_div(of.into()).unwrap_or(0);
            u64::try_from(millionths).unwrap_or(u64::MAX)
        };
        part(self.vcpu.into(), whole.vcpu.into())
            .max(part(self.memory_mib, whole.memory_mib))
            .max(part(self.gpu_milli.into(), whole.gpu_milli.into()))
    }

    /// Returns the GPUs of this amount as a `GpuNeed`: none, part of one, or whole ones. Returns `None` for an amount
    /// that no node can provide, such as 1.5.
    #[inline]
    pub fn gpus(&self) -> Option<GpuNeed> {
        match (self.gpu_milli / 1000, self.gpu_milli % 1000) {
            (0, 0) => Some(GpuNeed::None),
            (0, part) => Some(GpuNeed::Share(part as u16)),
            (whole, 0) => u8::try_from(whole).ok().map(GpuNeed::Whole),
            _ => None,
        }
    }

    /// Returns the number of times that `need` fits into this amount, or `u64::MAX` if `need` is empty.
    #[inline]
    pub fn times(&self, need: &Resources) -> u64 {
        let part = |have: u64, want: u64| have.checked_div(want).unwrap_or(u64::MAX);
        part(self.vcpu.into(), need.vcpu.into())
            .min(part(self.memory_mib, need.memory_mib))
            .min(part(self.gpu_milli.into(), need.gpu_milli.into()))
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} vCPU, {} MiB", self.vcpu, self.memory_mib)?;
        match (self.gpu_milli / 1000, self.gpu_milli % 1000) {
            (0, 0) => Ok(()),
            (whole, 0) => write!(f, ", {whole} GPU"),
            (whole, milli) => write!(f, ", {whole}.{milli:03} GPU"),
        }
    }
}

/// The resources that one element of a run needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Need {
    /// A whole node, shared with no other run.
    WholeNode,
    /// Part of a node that other runs may share.
    Part(Resources),
}

impl Need {
    /// Returns the resources that the element takes on a node with the given `capacity`.
    #[inline]
    pub fn on(&self, capacity: &Resources) -> Resources {
        match self {
            Need::WholeNode => *capacity,
            Need::Part(part) => *part,
        }
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Need::WholeNode => write!(f, "a whole node"),
            Need::Part(part) => write!(f, "{part}"),
        }
    }
}

/// The pricing tier of a VM, which determines whether its provider may evict it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tier {
    /// The VM stays until it is released.
    Dedicated,
    /// The provider may evict the VM at any time.
    LowPriority,
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Tier::Dedicated => "dedicated",
            Tier::LowPriority => "low_priority",
        })
    }
}

/// A VM size, copied from the catalogue into a pool's settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmSize {
    /// The name of the size, for example `Standard_DS3_v2`.
    pub name: String,
    /// The VM family, by which quota is counted.
    pub family: String,
    /// The capacity of a node for runs.
    pub capacity: Resources,
    /// The price of one VM per hour, in millionths of a US dollar, or 0 if it is unknown.
    pub hourly_price_micros: u64,
}

impl VmSize {
    /// Returns the cost of `nodes` nodes of this size for `time`, in millionths of a US dollar, or 0 if the price is
    /// unknown.
    #[inline]
    pub fn cost_micros(&self, nodes: u64, time: Millis) -> u64 {
        const HOUR: u128 = 3_600_000;
        let cost = u128::from(nodes) * u128::from(self.hourly_price_micros) * u128::from(time.0) / HOUR;
        u64::try_from(cost).unwrap_or(u64::MAX)
    }
}

/// Returns the share of the `tidegate up` machine that a run reserves if it specifies no `cpus`, `memory` or `gpus`.
///
/// The share is a quarter, which leaves capacity for an endpoint and for the run's own children. The run may still use
/// the whole machine.
#[inline]
pub fn plain_share(machine: &Resources) -> Resources {
    Resources { vcpu: machine.vcpu / 4, memory_mib: machine.memory_mib / 4, gpu_milli: 0 }
}

/// Returns whether `part` is the [`plain_share`] of `machine`, with or without an optional GPU.
#[doc(hidden)]
#[inline]
pub fn is_plain_share(part: &Resources, machine: &Resources) -> bool {
    Resources { gpu_milli: 0, ..*part } == plain_share(machine)
}
