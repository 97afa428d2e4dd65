//! The demands of a queue in trees, so that a pass skips all that are too large or too long in one step.

use super::Rank;
use crate::demand::Demand;
use crate::packing::kd_tree::{KdBounds, KdBranch, KdKey, interleave};
use crate::policy::{Band, Topology};
use crate::resources::{Need, Resources};
use crate::time::Millis;

/// A branch of a lane's k-d tree, which holds one demand, or several of one `DemandClass`.
pub(crate) type Demands = KdBranch<DemandBounds>;

/// The attributes of a demand that cannot be ordered by size. Each class has its own tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DemandClass {
    is_gang: bool,
    is_whole: bool,
    topology: Topology,
    require: u64,
    may_cross: bool,
    service_level: u8,
}

impl DemandClass {
    pub(crate) fn of(demand: &Demand) -> DemandClass {
        let Demand { need, members, topology, require, may_cross, service_level, .. } = *demand;
        DemandClass {
            is_gang: members > 1,
            is_whole: need == Need::WholeNode,
            topology,
            require,
            may_cross,
            service_level,
        }
    }
}

/// A summary of all demands in a branch.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct DemandBounds {
    /// The minimum of each amount over the branch. If this demand does not fit, no demand in the branch does.
    pub(crate) min: Demand,
    /// The rank of the first run in the branch.
    pub(crate) first: Rank,
    /// The earliest moment at which the first run of a demand was queued.
    pub(crate) queued: Millis,
    /// The earliest moment at which the first run of a demand and band is promoted.
    pub(crate) rises_at: Millis,
    /// The highest band that any run in the branch has by its priority alone, without promotions.
    pub(crate) priority_band: Band,
    /// The lowest such band.
    pub(crate) min_priority_band: Band,
}

pub(super) fn key(demand: &Demand) -> KdKey {
    let Resources { vcpu, memory_mib, gpu_milli } = demand.need.on(&Resources::default());
    let amounts = [demand.members.into(), gpu_milli.into(), vcpu.into(), demand.time.0, memory_mib];
    let [members, gpus, vcpu, time, memory] = amounts;
    [interleave(amounts), members, gpus, vcpu, time, memory, demand.lead.0]
}

impl KdBounds for DemandBounds {
    fn key(&self) -> KdKey {
        key(&self.min)
    }

    fn join(&self, other: &DemandBounds) -> DemandBounds {
        let need = match (self.min.need, other.min.need) {
            (Need::Part(one), Need::Part(other)) => Need::Part(Resources {
                vcpu: one.vcpu.min(other.vcpu),
                memory_mib: one.memory_mib.min(other.memory_mib),
                gpu_milli: one.gpu_milli.min(other.gpu_milli),
            }),
            _ => Need::WholeNode,
        };
        let members = self.min.members.min(other.min.members);
        let (time, lead) = (self.min.time.min(other.min.time), self.min.lead.min(other.min.lead));
        DemandBounds {
            min: Demand { need, members, time, lead, ..self.min },
            first: self.first.min(other.first),
            queued: self.queued.min(other.queued),
            rises_at: self.rises_at.min(other.rises_at),
            priority_band: self.priority_band.max(other.priority_band),
            min_priority_band: self.min_priority_band.min(other.min_priority_band),
        }
    }
}

impl Demands {
    /// Returns the two sub-branches, starting with the one that contains the first-ranked run. Returns `None` if the
    /// branch is a single demand.
    pub(crate) fn in_order(&self) -> Option<[&Demands; 2]> {
        let [one, other] = self.sides()?;
        Some(if one.bounds.first < other.bounds.first { [one, other] } else { [other, one] })
    }

    /// Calls `enters` on this branch, and recursively on the sub-branches of each branch for which it returns `true`.
    /// Returns the number of branches visited.
    pub(super) fn search<'a>(&'a self, enters: &mut impl FnMut(&'a Demands) -> bool) -> u64 {
        if enters(self)
            && let Some([first, second]) = self.in_order()
        {
            1 + first.search(enters) + second.search(enters)
        } else {
            1
        }
    }
}
