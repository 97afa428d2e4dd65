//! Constructors that fill in the default settings of runs and pools.

use crate::ids::{ContentId, DEFAULT_WORKSPACE};
use crate::job::{OnDisconnect, Scheduling, Submit};
use crate::policy::PoolPolicy;
use crate::resources::{Need, Tier, VmSize};
use crate::settings::{PoolSettings, QueueOrder};
use crate::time::Millis;

impl Submit {
    /// Creates a submission of a single run for the default pool, with medium priority and 60 s between SIGTERM and
    /// SIGKILL.
    ///
    /// `digest` identifies what the run does. Submitting the same name and digest again adds nothing.
    pub fn new(name: impl Into<String>, need: Need, digest: ContentId) -> Submit {
        Submit {
            name: name.into(),
            workspace: DEFAULT_WORKSPACE.into(),
            experiment: String::new(),
            pool: None,
            count: 1,
            need,
            priority: 50,
            scheduling: Scheduling::default(),
            retries: 0,
            on_disconnect: OnDisconnect::default(),
            grace: Millis::seconds(60),
            digest,
            body: Vec::new(),
        }
    }
}

impl PoolSettings {
    /// Creates the settings of a pool in the default workspace that scales from 0 to `max_instances` nodes. Idle nodes
    /// are released after two minutes.
    pub fn new(name: impl Into<String>, size: VmSize, max_instances: u32) -> PoolSettings {
        PoolSettings {
            workspace: DEFAULT_WORKSPACE.into(),
            name: name.into(),
            team: None,
            region: "local".into(),
            size,
            tier: Tier::Dedicated,
            min_instances: 0,
            max_instances,
            idle_time_before_scale_down: Millis::seconds(120),
            order: QueueOrder::default(),
            policy: PoolPolicy::default(),
            provider: Vec::new(),
        }
    }
}
