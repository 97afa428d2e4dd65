//! A local provider in a temporary folder, with shell scripts as agents.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tidegate_provider::{LocalConfig, LocalProvider, NodeOrder, Provider};
use tidegate_scheduler::{
    command::{PoolSettings, QueueOrder},
    ids::NodeId,
    input::ProviderEvent,
    resources::{Resources, VmSize},
    time::Millis,
};

const DEADLINE: Duration = Duration::from_secs(30);

/// A script for an agent that ends when its folder contains the file `leave`.
pub(crate) const LEAVES_ON_REQUEST: &str = "echo started; while [ ! -e leave ]; do sleep 0.02; done";

pub(crate) struct Rig {
    pub(crate) provider: LocalProvider,
    pub(crate) events: BTreeMap<NodeId, Vec<ProviderEvent>>,
    root: TestFolder,
}

/// A temporary folder with the agent's script. When it is dropped, all remaining nodes are removed.
pub(crate) struct TestFolder(tempfile::TempDir);

impl TestFolder {
    pub(crate) fn new(script: &str) -> TestFolder {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("worker.sh"), script).unwrap();
        TestFolder(root)
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn nodes(&self) -> PathBuf {
        self.path().canonicalize().unwrap().join("nodes")
    }
}

impl Drop for TestFolder {
    fn drop(&mut self) {
        let mut config = config(self.path());
        config.leave_grace = Duration::ZERO;
        config.keeper_grace = Duration::ZERO;
        LocalProvider::new(config).unwrap().shutdown(false).unwrap();
    }
}

/// Agents are started as `/bin/sh ROOT/worker.sh CONFIG`. Each preparation appends `x` to
/// the file `prepared-how-often`.
pub(crate) fn config(root: &Path) -> LocalConfig {
    let prepare = |order: &NodeOrder, folder: &Path| {
        let count = folder.join("prepared-how-often");
        let before = fs::read_to_string(&count).unwrap_or_default();
        fs::write(count, before + "x")?;
        Ok(fs::write(folder.join("worker.toml"), format!("node = {}\n", order.node.0))?)
    };
    let mut config = LocalConfig::new(root.join("nodes"), "/bin/sh", Box::new(prepare));
    config.arguments = vec![root.join("worker.sh").into()];
    config
}

pub(crate) fn order(node: u64, settings: &str) -> NodeOrder {
    let size = VmSize {
        name: "Standard_A1_v2".into(),
        family: "standardAv2Family".into(),
        capacity: Resources { vcpu: 1, memory_mib: 2048, gpu_milli: 0 },
        hourly_price_micros: 43_000,
    };
    let pool = PoolSettings::new("p", size, 9)
        .with_workspace("w".into())
        .with_idle_time_before_scale_down(Millis(1000))
        .with_order(QueueOrder::Fair)
        .with_provider(settings.into());
    NodeOrder { node: NodeId(node), pool: Arc::new(pool), is_made: true }
}

pub(crate) fn orders(nodes: impl IntoIterator<Item = u64>) -> Vec<NodeOrder> {
    nodes.into_iter().map(|node| order(node, "")).collect()
}

impl Rig {
    pub(crate) fn new(script: &str) -> Rig {
        Rig::with(TestFolder::new(script), |_| {})
    }

    pub(crate) fn with(root: TestFolder, change: impl FnOnce(&mut LocalConfig)) -> Rig {
        let mut config = config(root.path());
        change(&mut config);
        Rig { provider: LocalProvider::new(config).unwrap(), events: BTreeMap::new(), root }
    }

    /// Simulates a new controller process that uses the same folder.
    pub(crate) fn restart(self) -> Rig {
        self.restart_with(|_| {})
    }

    /// As [`Rig::restart`], with changed settings.
    pub(crate) fn restart_with(self, change: impl FnOnce(&mut LocalConfig)) -> Rig {
        Rig::with(self.root, change)
    }

    pub(crate) fn reconcile(&mut self, wanted: &[NodeOrder], now: Instant) {
        for (node, event) in self.provider.reconcile(wanted, &[], now) {
            self.events.entry(node).or_default().push(event);
        }
    }

    /// Calls reconcile in real time until `holds` returns true. `what` completes "waited in vain for".
    pub(crate) fn until(&mut self, wanted: &[NodeOrder], what: &str, mut holds: impl FnMut(&Rig) -> bool) {
        let deadline = Instant::now() + DEADLINE;
        loop {
            self.reconcile(wanted, Instant::now());
            if holds(self) {
                return;
            }
            assert!(Instant::now() < deadline, "waited in vain for {what}; events: {:?}", self.events);
            thread::sleep(Duration::from_millis(5));
        }
    }

    pub(crate) fn file(&self, node: u64, name: &str) -> PathBuf {
        self.provider.folder(NodeId(node)).join(name)
    }

    /// The folder that contains all nodes' folders.
    pub(crate) fn nodes(&self) -> PathBuf {
        self.root.nodes()
    }

    pub(crate) fn read(&self, node: u64, name: &str) -> String {
        fs::read_to_string(self.file(node, name)).unwrap_or_default()
    }

    /// The recorded process id of the node's agent.
    pub(crate) fn pid(&self, node: u64) -> Option<i32> {
        self.read(node, "pid").split(' ').next()?.parse().ok()
    }

    pub(crate) fn last(&self, node: u64) -> Option<&ProviderEvent> {
        self.events.get(&NodeId(node))?.last()
    }

    pub(crate) fn is_gone(&self, node: u64) -> bool {
        self.last(node) == Some(&ProviderEvent::Gone)
    }

    pub(crate) fn failure(&self, node: u64) -> Option<&str> {
        match self.last(node)? {
            ProviderEvent::Failed { reason } | ProviderEvent::Overused { reason } => Some(reason),
            ProviderEvent::Refused { reason, .. } | ProviderEvent::OutOfMemory { reason, .. } => Some(reason),
            ProviderEvent::Booting
            | ProviderEvent::Created { .. }
            | ProviderEvent::BillingEnded { .. }
            | ProviderEvent::Placed { .. }
            | ProviderEvent::Evicted { .. }
            | ProviderEvent::Gone => None,
        }
    }
}

/// Waits, without calls to the provider, until `holds` returns true.
pub(crate) fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !holds() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Whether the process exists, even as a zombie.
pub(crate) fn is_there(pid: i32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

pub(crate) fn kill(pid: i32) {
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
}
