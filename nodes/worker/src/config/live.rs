//! The keys of an agent's file that the leader replaces while the agent runs.

use super::{MappedEnvironment, WorkerConfig, default_log_limit};
use std::collections::BTreeMap;
use tidegate_wire::node::NodeConfiguration;

#[derive(Debug)]
pub(crate) struct LiveConfig {
    pub(crate) environments: BTreeMap<String, MappedEnvironment>,
    pub(crate) conda: bool,
    pub(crate) packages: bool,
    pub(crate) containers: bool,
    pub(crate) log_limit_bytes: u64,
}

impl LiveConfig {
    pub(crate) fn of(file: &WorkerConfig) -> LiveConfig {
        LiveConfig {
            environments: file.environments.clone(),
            conda: file.preparation.conda,
            packages: false,
            containers: file.preparation.containers,
            log_limit_bytes: file.log_limit_mib << 20,
        }
    }

    /// The owner of a machine that joined may have added to its file. That of a local node is a copy of older values.
    pub(crate) fn told(file: &WorkerConfig, told: &NodeConfiguration) -> serde_json::Result<LiveConfig> {
        let (mut environments, limit) = if file.joined {
            (file.environments.clone(), file.log_limit_mib)
        } else {
            (BTreeMap::new(), default_log_limit())
        };
        environments.append(&mut serde_json::from_str(&told.environments)?);
        let log_limit_bytes = told.log_limit_mib.unwrap_or(limit) << 20;
        Ok(LiveConfig {
            environments,
            conda: told.conda,
            packages: told.packages,
            containers: told.containers,
            log_limit_bytes,
        })
    }
}
