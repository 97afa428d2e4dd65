//! The configuration that this controller works with: the cluster's, or its own file's until the cluster has one.

mod keys;
mod startup_file;
mod view;

pub(crate) use keys::ACKNOWLEDGED_LOSSES;
pub use keys::InvalidConfig;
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
use tidegate_wire::node::{
    CONFIGURE_PROTOCOL, NodeConfiguration, PACKAGES_PROTOCOL, STALLS_PROTOCOL, ToNode,
};
use tokio::sync::watch;

/// The values that hold at one moment. The core reads its own keys from the state.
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

    fn value(&self, key: &str) -> Value {
        self.values.get(key).or(self.defaults.get(key)).cloned().unwrap_or_else(|| keys::default(key))
    }

    fn number(&self, key: &str) -> u64 {
        self.value(key).as_u64().unwrap_or_default()
    }

    /// The environments that nodes set up for runs, by the name or image that jobs use.
    pub fn environments(&self) -> Map<String, Value> {
        keys::table(&self.values, keys::ENVIRONMENTS)
    }

    /// Whether nodes make the conda environments and packages that jobs name.
    pub fn conda(&self) -> bool {
        self.value(keys::CONDA) == true
    }

    /// Whether local nodes and rented VMs install Python packages with `uv`. They do until `preparation.conda` is turned off.
    pub fn local_packages(&self) -> bool {
        self.conda() || !self.values.contains_key(keys::CONDA)
    }

    /// Whether nodes run commands in the container images that jobs name.
    pub fn containers(&self) -> bool {
        self.value(keys::CONTAINERS) == true
    }

    /// Whether new pools may have local nodes, whose runs execute on a controller's machine.
    pub fn allows_local_nodes(&self) -> bool {
        self.value(keys::LOCAL_NODES) == true
    }

    /// The limit for each output stream of a run, if the configuration has one.
    pub fn log_limit_mib(&self) -> Option<u64> {
        self.values.get(keys::LOG_LIMIT)?.as_u64()
    }

    /// Only a run whose command ran for so long is told that it reserved too much.
    pub fn usage_notes_after(&self) -> Millis {
        Millis::seconds(self.number(keys::USAGE_NOTES))
    }

    /// How long the outputs of ended runs are stored, if that is shorter than the runs themselves are kept.
    pub fn outputs_retention(&self) -> Option<Millis> {
        let days = self.values.get(keys::OUTPUTS_DAYS)?.as_u64()?;
        (days < self.number(RETENTION_DAYS)).then(|| Millis::seconds(days.saturating_mul(86_400)))
    }

    /// How long entries of the audit log are kept, unless that is for ever.
    pub(crate) fn audit_retention(&self) -> Option<Millis> {
        let days = self.number(keys::AUDIT_DAYS);
        (days > 0).then(|| Millis(days.saturating_mul(86_400_000)))
    }

    /// The blob that lists the acknowledged losses.
    pub(crate) fn acknowledged_losses(&self) -> Option<Digest> {
        Digest::from_hex(self.values.get(ACKNOWLEDGED_LOSSES)?.as_str()?.as_bytes())
    }

    /// Checks a user's change. Returns the value as it is stored, or `None` for `null`.
    pub fn check_change(&self, key: &str, value: &Value) -> Result<Option<String>, InvalidConfig> {
        keys::check_change(&self.values, key, value)
    }
}

/// This controller's file, and the values that hold now.
pub(crate) struct LiveSettings {
    pub(crate) file: OwnFile,
    /// Without the VM sizes of the configuration.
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

    /// Takes over the state's configuration. Returns whether it has changed.
    pub(crate) fn follow(&self, state: &State) -> bool {
        let has_changed = self.now.borrow().revision != state.configuration().revision();
        if has_changed {
            let new = ClusterSettings::of(state.configuration(), &self.file, &self.catalogue);
            self.now.send_replace(Arc::new(new));
        }
        has_changed
    }

    /// Gives an agent the keys that concern it. Only the leader does, so no agent gets an older value after a newer one.
    pub(crate) fn notify_node(&self, node: NodeId, state: &State, links: &NodeLinks) {
        let link = links.link(node).filter(|link| link.protocol() >= CONFIGURE_PROTOCOL);
        let Some((link, of)) = link.zip(state.node(node)).filter(|_| state.configuration().is_shared())
        else {
            return;
        };
        // Settings that cannot be read fail the pool's nodes, with that reason.
        let Ok(pool) = ProviderSettings::of(state, of.pool) else { return };
        let settings = self.now();
        let (conda, containers) = pool.preparation();
        let message = ToNode::Configure(NodeConfiguration {
            environments: Value::Object(settings.environments()).to_string(),
            conda: conda.unwrap_or(settings.conda()),
            containers: containers.unwrap_or(settings.containers()),
            log_limit_mib: settings.log_limit_mib(),
            packages: matches!(pool, ProviderSettings::Local(_) | ProviderSettings::Rented(_))
                && conda.unwrap_or(settings.local_packages())
                && link.protocol() >= PACKAGES_PROTOCOL,
        });
        let mut messages = vec![message];
        if link.protocol() >= STALLS_PROTOCOL {
            messages.push(ToNode::StallAfter(Millis::seconds(settings.number(keys::STALL_AFTER))));
        }
        for message in messages {
            if let Err(error) = link.try_send(MessageClass::Control, &message) {
                tracing::warn!(%node, %error, "a node gets the configuration only when it connects again");
            }
        }
    }
}

impl Controller {
    /// The configuration that holds, as of the last change that this controller knows.
    pub fn settings(&self) -> Arc<ClusterSettings> {
        self.0.handles.settings.now()
    }

    /// The VM sizes that pools may have.
    pub fn catalogue(&self) -> Arc<Catalogue> {
        self.settings().catalogue.clone()
    }
}
