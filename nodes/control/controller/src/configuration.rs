//! The configuration in effect on this controller: the cluster's shared configuration or, until the cluster has one,
//! the values from this controller's own file.

mod keys;
mod lowered_retention;
mod startup_file;
mod view;

pub use keys::InvalidConfig;
pub(crate) use keys::{ACKNOWLEDGED_LOSSES, BACKUP_SCHEDULE, BACKUP_STATUS};
pub use lowered_retention::describe_deletion;
pub use startup_file::OwnFile;
pub(crate) use startup_file::adopt;
pub use view::config_view;

use crate::controller::Controller;
use crate::links::nodes::NodeLinks;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_provider::{Catalogue, ProviderSettings};
use tidegate_scheduler::State;
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::state::configuration::{Configuration, RETENTION_DAYS};
use tidegate_scheduler::time::Millis;
use tidegate_store::Digest;
use tidegate_transport::link::MessageClass;
use tidegate_wire::node::{NodeConfiguration, ToNode};
use tokio::sync::watch;

/// A snapshot of the configuration values in effect. The core does not use this type: it reads its keys from the state.
pub struct ClusterSettings {
    revision: u64,
    values: BTreeMap<String, Value>,
    defaults: BTreeMap<String, Value>,
    catalogue: Arc<Catalogue>,
}

impl ClusterSettings {
    fn of(shared: &Configuration, file: &OwnFile, catalogue: &Catalogue) -> ClusterSettings {
        let values = if shared.is_shared() {
            shared.values().iter().map(|(key, value)| (key.clone(), keys::read(&value.json))).collect()
        } else {
            file.shared.clone()
        };
        let mut all = catalogue.clone();
        for (name, value) in keys::table(&values, keys::SIZES) {
            match keys::with_size(all.clone(), &name, &value) {
                Ok(more) => all = more,
                Err(error) => tracing::error!("a VM size of the configuration is left out: {error}"),
            }
        }
        ClusterSettings {
            revision: shared.revision(),
            values,
            defaults: file.defaults.clone(),
            catalogue: Arc::new(all),
        }
    }

    pub(crate) fn value(&self, key: &str) -> Value {
        self.values.get(key).or(self.defaults.get(key)).cloned().unwrap_or_else(|| keys::default(key))
    }

    fn number(&self, key: &str) -> u64 {
        self.value(key).as_u64().unwrap_or_default()
    }

    /// Returns the environments that nodes set up for runs, keyed by the name or image that jobs use.
    pub fn environments(&self) -> Map<String, Value> {
        keys::table(&self.values, keys::ENVIRONMENTS)
    }

    /// Returns `true` if nodes create the conda environments and install the packages that jobs name.
    pub fn conda(&self) -> bool {
        self.value(keys::CONDA) == true
    }

    /// Returns `preparation.conda` and `preparation.containers`, each only if an operator has set it.
    pub fn stated_preparation(&self) -> (Option<bool>, Option<bool>) {
        let stated = |key| self.values.get(key).and_then(Value::as_bool);
        (stated(keys::CONDA), stated(keys::CONTAINERS))
    }

    /// Returns `true` if nodes run commands in the container images that jobs name.
    pub fn containers(&self) -> bool {
        self.value(keys::CONTAINERS) == true
    }

    /// Returns `true` if new pools may have local nodes, whose runs execute on a controller's machine.
    pub fn allows_local_nodes(&self) -> bool {
        self.value(keys::LOCAL_NODES) == true
    }

    /// Returns the size limit for each output stream of a run in MiB, or `None` if the configuration sets none.
    pub fn log_limit_mib(&self) -> Option<u64> {
        self.values.get(keys::LOG_LIMIT)?.as_u64()
    }

    /// Returns the size of a home, in bytes, above which it takes no new sessions, or `None` if there is no limit.
    pub fn home_limit(&self) -> Option<u64> {
        let mib = self.number(keys::HOME_LIMIT);
        (mib > 0).then(|| mib.saturating_mul(1 << 20))
    }

    /// Returns `true` if the sessions of people who have a Unix user work in that user's home directory.
    pub fn uses_unix_homes(&self) -> bool {
        self.value(keys::UNIX_HOMES) == true
    }

    /// Returns how long a run's command must have run before the run gets a note that it reserved more than it used.
    pub fn usage_notes_after(&self) -> Millis {
        Millis::seconds(self.number(keys::USAGE_NOTES))
    }

    /// Returns how long the outputs of ended runs are stored, or `None` if they are kept as long as the runs
    /// themselves.
    pub fn outputs_retention(&self) -> Option<Millis> {
        let days = self.values.get(keys::OUTPUTS_DAYS)?.as_u64()?;
        let is_shorter = self.value(RETENTION_DAYS).as_u64().is_none_or(|runs| days < runs);
        is_shorter.then(|| Millis::seconds(days.saturating_mul(86_400)))
    }

    /// Returns how long entries of the audit log are kept, or `None` if they are kept for ever.
    pub(crate) fn audit_retention(&self) -> Option<Millis> {
        let days = self.number(keys::AUDIT_DAYS);
        (days > 0).then(|| Millis(days.saturating_mul(86_400_000)))
    }

    /// Returns the digest of the blob that lists the lost files that an operator has acknowledged, or `None` if there
    /// is no such list.
    pub(crate) fn acknowledged_losses(&self) -> Option<Digest> {
        Digest::from_hex(self.values.get(ACKNOWLEDGED_LOSSES)?.as_str()?.as_bytes())
    }

    /// Validates a user's request to set `key` to `value`. Returns the value in its stored form, or `None` if `value`
    /// is `null`.
    pub fn check_change(&self, key: &str, value: &Value) -> Result<Option<String>, InvalidConfig> {
        keys::check_change(&self.values, key, value)
    }
}

/// This controller's configuration file, and the settings currently in effect.
pub(crate) struct LiveSettings {
    pub(crate) file: OwnFile,
    /// The catalogue of VM sizes, without those that the configuration adds.
    catalogue: Catalogue,
    now: watch::Sender<Arc<ClusterSettings>>,
}

impl LiveSettings {
    pub(crate) fn new(file: OwnFile, catalogue: Catalogue, state: &State) -> Arc<LiveSettings> {
        let now = watch::Sender::new(Arc::new(ClusterSettings::of(state.configuration(), &file, &catalogue)));
        Arc::new(LiveSettings { file, catalogue, now })
    }

    pub(crate) fn now(&self) -> Arc<ClusterSettings> {
        self.now.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<ClusterSettings>> {
        self.now.subscribe()
    }

    /// Updates the settings from the configuration in `state`. Returns `true` if the configuration has changed.
    pub(crate) fn follow(&self, state: &State) -> bool {
        let has_changed = self.now.borrow().revision != state.configuration().revision();
        if has_changed {
            let new = ClusterSettings::of(state.configuration(), &self.file, &self.catalogue);
            self.now.send_replace(Arc::new(new));
        }
        has_changed
    }

    /// Sends the agent of `node` the configuration values that concern it. Only the leader sends them, so no agent
    /// receives an older value after a newer one.
    pub(crate) fn notify_node(&self, node: NodeId, state: &State, links: &NodeLinks) {
        let link = links.link(node);
        let Some((link, of)) = link.zip(state.node(node)).filter(|_| state.configuration().is_shared())
        else {
            return;
        };
        // Invalid provider settings are reported elsewhere: they fail the pool's nodes with the parse error.
        let Ok(pool) = ProviderSettings::of(state, of.pool) else { return };
        let settings = self.now();
        let (conda, containers) = pool.preparation();
        let message = ToNode::Configure(NodeConfiguration {
            environments: Value::Object(settings.environments()).to_string(),
            conda: conda.unwrap_or(settings.conda()),
            containers: containers.unwrap_or(settings.containers()),
            log_limit_mib: settings.log_limit_mib(),
            packages: false,
        });
        let stall_after = ToNode::StallAfter(Millis::seconds(settings.number(keys::STALL_AFTER)));
        for message in [message, stall_after] {
            if let Err(error) = link.try_send(MessageClass::Control, &message) {
                tracing::warn!(%node, %error, "a node gets the configuration only when it connects again");
            }
        }
    }
}

impl Controller {
    /// Returns the configuration in effect, as of the last change known to this controller.
    pub fn settings(&self) -> Arc<ClusterSettings> {
        self.0.handles.settings.now()
    }

    /// Returns the catalogue of VM sizes that pools may use.
    pub fn catalogue(&self) -> Arc<Catalogue> {
        self.settings().catalogue.clone()
    }
}
