//! The settings that machines receive when they join, since they have no configuration of their own.

use crate::config::ServerConfig;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use tidegate_spec::OutsideAccess;
use tidegate_worker::{MappedEnvironment, PreparationSettings};

/// Settings for the agents of machines that join, from the configuration of the controllers. Keys that a later release adds are
/// ignored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSettings {
    /// Python environments, by the name or image that jobs use.
    pub environments: BTreeMap<String, MappedEnvironment>,
    pub log_limit_mib: Option<u64>,
    /// The settings for building environments. `None` in responses from older releases, which build no environments.
    pub preparation: Option<MachinePreparation>,
}

/// The settings for building environments that controllers send to joined machines. Each machine uses its own programs
/// for the builds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MachinePreparation {
    conda: bool,
    containers: bool,
    limit_mib: Option<u64>,
    shared_folder: Option<PathBuf>,
    outside: Option<bool>,
    mirrors: BTreeMap<String, String>,
}

impl MachinePreparation {
    fn of(config: &ServerConfig) -> MachinePreparation {
        MachinePreparation {
            conda: config.preparation.conda.unwrap_or(true),
            containers: config.preparation.containers.unwrap_or(true),
            limit_mib: config.preparation.limit_mib,
            shared_folder: config.preparation.shared_folder.clone(),
            outside: config.outside,
            mirrors: config.mirrors.clone(),
        }
    }

    /// Applies these settings to the `settings` of a machine's node, which keeps its own programs.
    pub fn apply_to(self, settings: &mut PreparationSettings) {
        let MachinePreparation { conda, containers, limit_mib, shared_folder, outside, mirrors } = self;
        settings.shared_folder = shared_folder;
        settings.conda = conda;
        settings.containers = containers;
        settings.limit_mib = limit_mib;
        settings.outside = OutsideAccess { allowed: outside.unwrap_or(true), mirrors };
    }
}

impl ServerConfig {
    /// Returns the settings for the agents of machines that join, as JSON.
    pub(crate) fn for_machines(&self) -> serde_json::Value {
        let settings = NodeSettings {
            environments: self.environments.clone(),
            log_limit_mib: self.logs.limit_mib,
            preparation: Some(MachinePreparation::of(self)),
        };
        serde_json::json!(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_settings_do_not_override_a_machines_own_program_paths() {
        let sent = serde_json::to_value(MachinePreparation::of(
            &toml::from_str("outside = false\npreparation.conda = true\n").unwrap(),
        ));
        let mut sent = sent.unwrap();
        sent["of_a_later_release"] = 1.into();
        let mut settings = PreparationSettings {
            conda_program: Some("/opt/mamba".into()),
            ..PreparationSettings::default()
        };
        serde_json::from_value::<MachinePreparation>(sent).unwrap().apply_to(&mut settings);
        assert!(settings.conda && !settings.outside.allowed);
        assert_eq!(settings.conda_program, Some("/opt/mamba".into()));
    }
}
