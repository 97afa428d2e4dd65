//! A machine with a Linux kernel of its own: User-Mode Linux, which boots within seconds, has cgroup v2, and loses all that
//! was not written to the disk when its process is killed.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
};

use anyhow::{Context, Result, ensure};

use super::machine::TestMachine;
use crate::wait;

const GUEST: &str = include_str!("guest.sh");
/// Here the machine finds its first process, and the scripts that it is to run.
const FOLDER: &str = "guest";
const MEMORY: &str = "768M";

/// The disk of `/var/lib`. Without it, files there would belong to the host's user, and not to the one who creates them.
const DISK: &str = "var-lib.ext4";

/// Runs in place of a test's machine, with its disk and its address.
#[derive(Debug)]
pub struct VirtualMachine<'a> {
    machine: &'a TestMachine,
    kernel: Child,
    scripts: AtomicUsize,
}

impl<'a> VirtualMachine<'a> {
    /// Boots a kernel on a machine that is running and has no other use. Programs that are installed there are there too.
    pub(super) fn boot(machine: &'a TestMachine, with_systemd: bool) -> Result<VirtualMachine<'a>> {
        let folder = machine.disk().join(FOLDER);
        // Scripts of an earlier boot must not run again.
        if folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir(&folder)?;
        fs::write(folder.join("init"), GUEST)?;
        machine.run(&format!(
            "ip address flush dev eth0
             [ -e /{DISK} ] || {{ truncate -s 1G /{DISK} && mkfs.ext4 -q -d /var/lib /{DISK}; }}"
        ))?;
        let line = format!(
            "chmod +x /{FOLDER}/init && umask 0 && exec linux.uml mem={MEMORY} root=/dev/root rootfstype=hostfs rootflags=/ rw \
             init=/{FOLDER}/init ubd0=/{DISK} vec0:transport=raw,ifname=eth0,depth=64 con=null con0=null,fd:1 uml_dir=/run quiet panic=1 \
             NAME={} ADDRESS={} SYSTEMD={}",
            machine.name(),
            machine.address(),
            if with_systemd { "yes" } else { "" }
        );
        let mut command = machine.command(&line)?;
        let log = fs::File::create(machine.disk().join("var/log/kernel.log"))?;
        let kernel = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let guest = VirtualMachine { machine, kernel, scripts: AtomicUsize::new(0) };
        guest.run("true").context("the virtual machine does not boot")?;
        Ok(guest)
    }

    /// Runs shell commands, which must succeed, and returns their output.
    pub fn run(&self, text: &str) -> Result<String> {
        let number = self.scripts.fetch_add(1, Ordering::Relaxed);
        let file =
            |kind: &str| -> PathBuf { self.machine.disk().join(FOLDER).join(format!("{number}.{kind}")) };
        fs::write(file("new"), format!("{text}\n"))?;
        fs::rename(file("new"), file("sh"))?;
        let status =
            wait::until_within(3 * wait::DEADLINE, &format!("`{text}` on {}", self.machine.name()), || {
                Ok(file("status").exists().then(|| fs::read_to_string(file("status"))))
            })??;
        let output = fs::read_to_string(file("output"))?;
        ensure!(
            status.trim() == "0",
            "`{text}` on {}: exit code {}\n{output}",
            self.machine.name(),
            status.trim()
        );
        Ok(output)
    }

    /// Kills the kernel with all that runs on it, and leaves the disk as it is.
    pub fn lose_power(mut self) -> Result<()> {
        self.machine.lose_power()?;
        self.kernel.wait()?;
        Ok(())
    }
}
