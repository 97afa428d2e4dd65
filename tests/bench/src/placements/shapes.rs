//! The resources that queued runs need.

use tidegate_scheduler::resources::{Need, Resources};
use tidegate_scheduler::time::Millis;

/// Each node has 16 vCPUs, 128 GiB and 4 GPUs.
pub(super) const NODE: Resources = Resources { vcpu: 16, memory_mib: 128 << 10, gpu_milli: 4_000 };

/// How many amounts of memory and how many expected times unlike runs have. The two have no common divisor, so that
/// a pair returns only after their product.
const AMOUNTS: u64 = 18_433;
const TIMES: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shapes {
    /// All runs need two vCPUs.
    Uniform,
    /// The runs have 120 different needs.
    Mixed,
    /// One in a hundred runs needs two vCPUs. The others, with a hundred different needs, need a GPU, and none
    /// is ever free.
    Blocked,
    /// As `Mixed`, but no two of a million runs have the same memory and expected time.
    Unlike,
}

impl Shapes {
    pub(super) fn need(self, number: u64) -> Need {
        let small = Resources { vcpu: 2, memory_mib: 8 << 10, gpu_milli: 0 };
        // Hashes the run's number, so that consecutive runs request different resources.
        let hash = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
        match self {
            Shapes::Uniform => Need::Part(small),
            Shapes::Mixed | Shapes::Unlike => Need::Part(Resources {
                vcpu: 1 + (hash % 4) as u32,
                memory_mib: match self {
                    Shapes::Unlike => 2048 + number * 7919 % AMOUNTS,
                    _ => (1 + hash / 4 % 10) << 11,
                },
                gpu_milli: 500 * (hash / 40 % 5).saturating_sub(2) as u32,
            }),
            Shapes::Blocked if number.is_multiple_of(100) => Need::Part(small),
            Shapes::Blocked => {
                Need::Part(Resources { vcpu: 1, memory_mib: 1024 + hash % 100, gpu_milli: 1_000 })
            }
        }
    }

    /// From two minutes to nine hours, in steps that the core does not round.
    pub(super) fn expected_time(self, number: u64) -> Option<Millis> {
        let step = number * 27 % TIMES;
        (self == Shapes::Unlike).then_some(Millis((8 + step % 8) << (14 + step / 8)))
    }

    /// The need of a run that occupies a part of each node permanently, if there is one.
    pub(super) fn permanent_need(self) -> Option<Need> {
        let all_gpus = Resources { vcpu: 2, memory_mib: 1024, gpu_milli: NODE.gpu_milli };
        (self == Shapes::Blocked).then_some(Need::Part(all_gpus))
    }

    /// The need of the runs that fill the nodes and replace ended ones.
    pub(super) fn filling(self, number: u64) -> Need {
        match self {
            Shapes::Blocked => Shapes::Uniform.need(number),
            Shapes::Uniform | Shapes::Mixed | Shapes::Unlike => self.need(number),
        }
    }
}
