//! All machines of a test, and the network between them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::{
    machine::{MachineFolders, TestMachine},
    system,
    virtual_machine::VirtualMachine,
};
use crate::faults::{NetworkHosts, requirements};

/// How many lines of each log a failed test shows.
const LOG_LINES: usize = 40;

/// The machines of one test. When dropped, all their processes are killed and their disks are removed. It first prints
/// the last lines of their logs, unless the test ended with [`TestMachines::finish`].
#[derive(Debug)]
pub struct TestMachines {
    machines: Vec<TestMachine>,
    finished: bool,
    shared: PathBuf,
    // The network and the directory must be dropped after the machines, which use both.
    network: NetworkHosts,
    _folder: TempDir,
}

impl TestMachines {
    /// Starts machines on which nothing of Tidegate is installed. Returns `None` and reports the test as skipped if that
    /// is not possible.
    pub fn empty(test: &str, names: &[&str]) -> Result<Option<TestMachines>> {
        TestMachines::start(test, names, false)
    }

    /// As [`TestMachines::empty`], with the program under test in `/usr/bin` and its units.
    pub fn start_installed(test: &str, names: &[&str]) -> Result<Option<TestMachines>> {
        TestMachines::start(test, names, true)
    }

    fn start(test: &str, names: &[&str], with_tidegate: bool) -> Result<Option<TestMachines>> {
        if !requirements::has(test, &["unshare", "nsenter", "mount"], "util-linux and mount")? {
            return Ok(None);
        }
        let Some(network) = NetworkHosts::new(test, names.len())? else { return Ok(None) };
        let folder = tempfile::Builder::new().prefix("tidegate-machines-").tempdir()?;
        let system = folder.path().join("system");
        let shared = folder.path().join("shared");
        fs::create_dir(&shared)?;
        system::add_systemctl(&system)?;
        if with_tidegate {
            system::install_tidegate(&system)?;
        }
        let mut machines = Vec::new();
        for (host, name) in network.all().iter().zip(names) {
            let folders = MachineFolders { own: folder.path().join(name), system: &system, shared: &shared };
            machines.push(TestMachine::new(name, host.address(), host.namespace.clone(), folders)?);
        }
        let machines = TestMachines { machines, finished: false, shared, network, _folder: folder };
        for (at, machine) in machines.machines.iter().enumerate() {
            match machine.boot() {
                // In a container, even root may lack the permission to mount.
                Err(error) if at == 0 => {
                    tidegate_skip::report_skipped(test, &format!("{error:#}"));
                    return Ok(None);
                }
                booted => booted?,
            }
            if with_tidegate {
                // Creates the `tidegate` user as the Debian package does. The user exists already if the host has the
                // package installed, because machines inherit the host's users.
                machine.run(
                    "id tidegate && install -d -o tidegate -g tidegate /var/lib/tidegate || \
                     useradd --system --create-home --home-dir /var/lib/tidegate tidegate",
                )?;
            }
        }
        Ok(Some(machines))
    }

    pub fn get(&self, name: &str) -> Result<&TestMachine> {
        Ok(&self.machines[self.index(name)?])
    }

    pub fn all(&self) -> &[TestMachine] {
        &self.machines
    }

    /// The folder that all machines have at `/shared`.
    pub fn shared(&self) -> &Path {
        &self.shared
    }

    /// Cuts the network between all machines in `these` and all in `those`, in both directions at once.
    pub fn cut(&self, these: &[&str], those: &[&str]) -> Result<()> {
        self.network.cut(&self.indexes(these)?, &self.indexes(those)?)
    }

    /// Cuts one machine off from all others in both directions.
    pub fn cut_off(&self, name: &str) -> Result<()> {
        self.network.cut_off(self.index(name)?)
    }

    /// Ends the cuts around one machine, and keeps all others.
    pub fn reconnect(&self, name: &str) -> Result<()> {
        let at = self.index(name)?;
        self.network.heal_between(&[at], &self.network.others(at))
    }

    /// Heals all cuts.
    pub fn heal(&self) -> Result<()> {
        self.network.heal()
    }

    /// Boots a Linux kernel on a machine that is running and has no other use. Returns `None` and reports the test as skipped
    /// if User-Mode Linux is not installed.
    pub fn boot_kernel(&self, test: &str, name: &str) -> Result<Option<VirtualMachine<'_>>> {
        self.boot_guest(test, name, false)
    }

    /// As [`TestMachines::boot_kernel`], with the real systemd as the first process.
    pub fn boot_systemd(&self, test: &str, name: &str) -> Result<Option<VirtualMachine<'_>>> {
        if !requirements::has(test, &["systemd-run"], "systemd")? {
            return Ok(None);
        }
        self.get(name)?.run("rm -f /usr/local/sbin/systemctl")?;
        self.boot_guest(test, name, true)
    }

    fn boot_guest(&self, test: &str, name: &str, with_systemd: bool) -> Result<Option<VirtualMachine<'_>>> {
        if !requirements::has(test, &["linux.uml"], "user-mode-linux")? {
            return Ok(None);
        }
        // The guest kernel's network driver does not accept packets that were coalesced into one large packet.
        self.network.split_packets_to(self.index(name)?)?;
        VirtualMachine::boot(self.get(name)?, with_systemd).map(Some)
    }

    /// Call this at the end of a successful test: suppresses the printing of the logs.
    pub fn finish(mut self) {
        self.finished = true;
    }

    fn index(&self, name: &str) -> Result<usize> {
        let found = self.machines.iter().position(|machine| machine.name() == name);
        found.with_context(|| format!("the test has no machine {name}"))
    }

    fn indexes(&self, names: &[&str]) -> Result<Vec<usize>> {
        names.iter().map(|name| self.index(name)).collect()
    }
}

impl Drop for TestMachines {
    fn drop(&mut self) {
        // Tests usually fail with an error, not a panic, so `thread::panicking` would not be enough here.
        if !self.finished {
            self.machines.iter().for_each(|machine| eprint!("{}", machine.last_log_lines(LOG_LINES)));
        }
        for machine in self.machines.iter().filter(|machine| machine.is_running()) {
            if let Err(error) = machine.lose_power() {
                eprintln!("cannot stop {}: {error:#}", machine.name());
                assert!(std::thread::panicking(), "cannot stop {}: {error:#}", machine.name());
            }
        }
    }
}
