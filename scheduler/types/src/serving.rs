//! The settings by which a deployment scales.

use crate::time::Millis;

/// The rules that determine how many instances a deployment has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScaleRules {
    pub min: u32,
    pub max: u32,
    /// The target load of one instance: the average number of concurrent requests, in thousandths.
    pub target_load: u64,
    /// The time after which an instance that has not been needed stops.
    pub idle: Millis,
    /// The number of extra instances that may exist during a rolling update. With 0, an instance stops before its
    /// successor starts.
    pub surge: u32,
}
