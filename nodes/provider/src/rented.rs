//! The settings of a pool whose nodes are rented VMs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::InvalidSettings;

/// What a pool of rented VMs stores for its provider. Its account is its region; limits and image are the core's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RentedSettings {
    pub disk_gb: u32,
    pub public_ip: bool,
    /// Some of the account's zones, in order of preference; all when empty.
    pub zones: Vec<String>,
    /// A shell script that each VM executes as root before it joins.
    pub setup: Option<String>,
    /// Seconds after which a VM with runs powers off if it hears no controller.
    pub power_off_after_s: u64,
    /// Whether the nodes make the conda environments and packages that jobs name. If absent, the server's file decides.
    pub conda: Option<bool>,
    /// The same for container images.
    pub containers: Option<bool>,
    /// What `gpus` counts. Machines read it when they join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accelerator: Option<serde_json::Value>,
    /// What is mounted for each run, by name. Admission reads it.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    pub mounts: serde_json::Map<String, serde_json::Value>,
    /// Where runs keep their checkpoints. Admission reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint_store: Option<String>,
    /// Where batch scripts work in place. `tidegate sbatch` reads it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_directories: Vec<String>,
    /// The tags of its VMs, beside those of the account.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Whether its VMs are connected by InfiniBand or EFA. If absent they are not, and `pool apply` says if they could be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fast_network: Option<bool>,
}

impl Default for RentedSettings {
    fn default() -> RentedSettings {
        RentedSettings {
            disk_gb: 128,
            public_ip: true,
            zones: Vec::new(),
            setup: None,
            power_off_after_s: 12 * 3600,
            conda: None,
            containers: None,
            accelerator: None,
            mounts: serde_json::Map::new(),
            checkpoint_store: None,
            shared_directories: Vec::new(),
            tags: BTreeMap::new(),
            fast_network: None,
        }
    }
}

impl RentedSettings {
    /// Reads what a pool stores. A pool that was made for runs without one has stored nothing.
    ///
    /// # Errors
    ///
    /// Invalid JSON, an unknown key or a wrong type.
    pub fn parse(json: &[u8]) -> Result<RentedSettings, InvalidSettings> {
        Ok(if json.is_empty() { RentedSettings::default() } else { serde_json::from_slice(json)? })
    }

    /// Whether the pool asks for the fast network.
    pub fn has_fast_network(&self) -> bool {
        self.fast_network == Some(true)
    }

    /// The settings as JSON, as a pool stores them.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers can always be written as JSON")
    }
}
