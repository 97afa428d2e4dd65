//! Says how the agents of this machine are started, now and at each boot.

use crate::folder::MachineFolder;
use std::fs;
use std::path::Path;

/// The systemd unit, for `/usr/local/bin/tidegate`.
const UNIT: &str = include_str!("tidegate-worker.service");
const NAME: &str = "tidegate-worker.service";
const USUAL_PROGRAM: &str = "/usr/local/bin/tidegate";
const USER: &str = "tidegate";
/// Where packages and `make install` put units.
const UNIT_FOLDERS: [&str; 4] = [
    "/etc/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

/// The systemd unit with the path of this program.
pub fn unit() -> anyhow::Result<String> {
    let program = tidegate_os::program::program()?;
    Ok(UNIT.replace(USUAL_PROGRAM, &program.to_string_lossy()))
}

/// The commands that start the agents, one per line.
pub fn how_to_start(folder: &MachineFolder) -> String {
    if !folder.is_of_system() || !Path::new("/run/systemd/system").exists() {
        let is_usual = MachineFolder::choose(None).is_ok_and(|usual| usual.path() == folder.path());
        let data = if is_usual { String::new() } else { format!(" --data {}", folder.path().display()) };
        return format!("tidegate worker run{data}");
    }
    let has_unit = UNIT_FOLDERS.iter().any(|folder| Path::new(folder).join(NAME).exists());
    commands(has_unit, has_user())
}

fn commands(has_unit: bool, has_user: bool) -> String {
    let mut lines = Vec::new();
    if !has_user {
        lines.push(format!("useradd --system --create-home --home-dir /var/lib/{USER} {USER}"));
    }
    if !has_unit {
        lines.push(format!("tidegate worker unit > {}/{NAME}", UNIT_FOLDERS[0]));
    }
    lines.push(format!("systemctl enable --now {}", NAME.trim_end_matches(".service")));
    lines.join("\n")
}

/// Whether the user exists with whose rights the unit runs.
fn has_user() -> bool {
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    users.lines().any(|line| line.split(':').next() == Some(USER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_names_this_program() {
        let unit = unit().unwrap();
        let program = std::env::current_exe().unwrap();
        assert!(unit.contains(&format!("ExecStart={} worker run\n", program.display())), "{unit}");
        assert!(!unit.contains(USUAL_PROGRAM));
    }

    #[test]
    fn only_what_is_missing_has_to_be_made() {
        assert_eq!(commands(true, true), "systemctl enable --now tidegate-worker");
        let all = commands(false, false);
        assert!(
            all.starts_with("useradd") && all.contains("> /etc/systemd/system/tidegate-worker.service\n"),
            "{all}"
        );
    }
}
