//! A scheduler inside your program. It runs your functions under limits, priorities, fair share and quota, on your
//! tokio runtime, and sets nothing global.
//!
//! | begin with | work and results survive | feature |
//! |---|---|---|
//! | [`Scheduler::in_memory`] | nothing | |
//! | `Scheduler::at(folder)` | a restart | `disk` |
//! | `Scheduler::at(folder).with_peers(...)` | the loss of one replica in three | `peers` |
//!
//! Register functions by name on the [`SchedulerBuilder`], and start it. Then [submit](Scheduler::submit) a [`Work`],
//! and [wait](Scheduler::wait) for its result. `examples/limit.rs` does that in twenty lines.
//!
//! A `Scheduler` is a cloneable handle to one task, which owns Tidegate's scheduler core. A submitted `Work`, with its
//! function's name and its serialized argument, goes into the core's log. The core places it on a node of a `WorkPool`,
//! which is a share of your program unless the pool has a `NodeSource` that creates machines. The function is then
//! called with the argument and a `CallContext`, and its result goes into the log too, from which every replica can
//! return it. `WorkEvents` streams what happens on the way.
//!
//! A function starts again if its process ends before the result is stored. Exactly one result is accepted.
#![cfg_attr(
    not(feature = "peers"),
    allow(dead_code, reason = "the driver is the same without a disk or a network that would talk to it")
)]

mod builder;
mod driver;
mod error;
mod events;
mod function;
mod ledger;
mod message;
#[cfg(feature = "peers")]
mod network;
mod pool;
mod scheduler;
#[cfg(feature = "disk")]
mod storage;
mod wording;
mod work;

pub use builder::SchedulerBuilder;
pub use error::{BoxError, SchedulerError, WorkFailure};
pub use events::{WorkEvent, WorkEvents};
pub use function::CallContext;
#[cfg(feature = "peers")]
pub use network::ReplicaSet;
pub use pool::{NodeSource, WantedNode, WorkPool};
pub use scheduler::{Scheduler, WorkExplanation, WorkStatus};
/// The scheduler core, whose types are used by the less common settings.
pub use tidegate_scheduler;
pub use tidegate_scheduler::Refusal;
pub use tidegate_scheduler::allowance::Allowance;
pub use tidegate_scheduler::ids::NodeId;
pub use tidegate_scheduler::job::Ending;
pub use tidegate_scheduler::policy::Preemption;
pub use work::{Work, WorkId};

type BoxFuture<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send>>;

/// Returns a number that differs between calls and between processes. It is not suitable as a secret.
fn random() -> u64 {
    use std::hash::{BuildHasher, RandomState};
    RandomState::new().hash_one(std::time::SystemTime::now())
}

fn millis(duration: std::time::Duration) -> tidegate_scheduler::time::Millis {
    tidegate_scheduler::time::Millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}
