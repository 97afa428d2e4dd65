//! Drops random packets, and splits joined ones.

use anyhow::{Result, ensure};

use super::hosts::{INTERFACE, NetworkHosts};

impl NetworkHosts {
    /// Sends each packet to this host by itself, where the kernel would join several.
    pub(crate) fn split_packets_to(&self, host: usize) -> Result<()> {
        self.bridge.ip(&format!("link set v{host} gso_max_segs 1\n"))
    }

    /// Drops `per_mille` of a thousand packets between hosts; 0 ends it.
    pub fn set_loss(&self, per_mille: u32) -> Result<()> {
        ensure!(per_mille <= 1000, "the loss must be at most 1000 per mille, not {per_mille}");
        // Segmentation offload is disabled during loss. Otherwise a burst would be sent as one large packet and lost as
        // a whole.
        let segments = if per_mille > 0 { 1 } else { 65535 };
        for host in self.all() {
            host.namespace.ip(&format!("link set {INTERFACE} gso_max_segs {segments}\n"))?;
        }
        let mut script = "flush chain bridge faults loss\n".to_owned();
        if let Some(highest) = per_mille.checked_sub(1) {
            script.push_str(&format!(
                "add rule bridge faults loss numgen random mod 1000 <= {highest} counter drop\n"
            ));
        }
        self.nft(&script)
    }
}
