//! Names this machine and its present boot, so that controllers can tell a copy of it from a reboot.

use std::fs;

use rustix::system::uname;
use tidegate_wire::node::MachineHello;

/// What a machine that joined says in each handshake.
pub(crate) fn hello(node: u64) -> MachineHello {
    MachineHello { node, boot: boot(), host: uname().nodename().to_string_lossy().into_owned() }
}

/// Identifies this boot by the kernel's boot id and the network namespace, which tells containers on one host apart.
pub fn boot() -> String {
    let kernel = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let network = fs::read_link("/proc/self/ns/net").unwrap_or_default();
    format!("{} {}", kernel.trim(), network.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_names_its_boot_and_its_host() {
        let MachineHello { node, boot, host } = hello(7);
        assert_eq!((node, boot.as_str()), (7, hello(8).boot.as_str()));
        assert!(boot.len() > 36 && !host.is_empty(), "{boot} {host}");
    }
}
