//! The keys of an agent's configuration that the leader can replace while the agent runs.

use super::{MappedEnvironment, WorkerConfig, default_log_limit};
use std::collections::BTreeMap;
use tidegate_wire::node::NodeConfiguration;

#[derive(Debug)]
pub(crate) struct LiveConfig {
    pub(crate) environments: BTreeMap<String, MappedEnvironment>,
    pub(crate) conda: bool,
    pub(crate) containers: bool,
    pub(crate) log_limit_bytes: u64,
}

impl LiveConfig {
    pub(crate) fn of(file: &WorkerConfig) -> LiveConfig {
        LiveConfig {
            environments: file.environments.clone(),
            conda: file.preparation.conda,
            containers: file.preparation.containers,
            log_limit_bytes: file.log_limit_mib << 20,
        }
    }

    /// Combines the configuration `file` with the leader's settings.
    ///
    /// On a machine that joined, the leader's settings are applied on top of the file, which the machine's owner may
    /// have edited. The file of a local node only has older values from the leader, and is ignored.
    pub(crate) fn merge(
        file: &WorkerConfig,
        from_leader: &NodeConfiguration,
    ) -> serde_json::Result<LiveConfig> {
        let (mut environments, limit) = if file.joined {
            (file.environments.clone(), file.log_limit_mib)
        } else {
            (BTreeMap::new(), default_log_limit())
        };
        environments.append(&mut serde_json::from_str(&from_leader.environments)?);
        let log_limit_bytes = from_leader.log_limit_mib.unwrap_or(limit) << 20;
        Ok(LiveConfig {
            environments,
            conda: from_leader.conda || from_leader.packages,
            containers: from_leader.containers,
            log_limit_bytes,
        })
    }
}
