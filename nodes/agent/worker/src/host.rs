//! Identifies this machine and its current boot, so that controllers can distinguish a copy of the machine from a
//! reboot.

use std::fs;

use rustix::system::uname;
use tidegate_wire::node::MachineHello;

/// Returns the message that a machine that joined sends in each handshake.
pub(crate) fn hello(node: u64) -> MachineHello {
    MachineHello { node, boot: boot(), host: uname().nodename().to_string_lossy().into_owned() }
}

/// Returns an identifier of this boot, made of the kernel's boot id and the network namespace, which distinguishes
/// containers on one host.
pub fn boot() -> String {
    let kernel = tidegate_os::procfs::read_boot_id().unwrap_or_default();
    let network = fs::read_link("/proc/self/ns/net").unwrap_or_default();
    format!("{kernel} {}", network.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_hello_includes_the_boot_id_and_host_name() {
        let MachineHello { node, boot, host } = hello(7);
        assert_eq!((node, boot.as_str()), (7, hello(8).boot.as_str()));
        assert!(boot.len() > 36 && !host.is_empty(), "{boot} {host}");
    }
}
