//! Says how the agents of this machine are started, now and at each boot.

use crate::folder::MachineFolder;
use crate::service::{SystemdUnit, has_systemd, service_user};

/// The commands that start the agents.
pub fn format_start_help(folder: &MachineFolder) -> String {
    if !folder.is_of_system() || !has_systemd() {
        let is_default = MachineFolder::choose(None).is_ok_and(|default| default.path() == folder.path());
        let data = if is_default { String::new() } else { format!(" --data {}", folder.path().display()) };
        return format!("tidegate worker run{data}");
    }
    if SystemdUnit::WORKER.is_installed() && service_user().is_some() {
        return format!("systemctl enable --now {}", SystemdUnit::WORKER.name);
    }
    "repeat this command with --install".to_owned()
}
