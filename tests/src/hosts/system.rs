//! What is installed on new machines, beside the programs of this one.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Command};

use anyhow::{Context, Result};

use crate::{binary::tidegate_binary, faults::requirements::run_checked};

/// Takes the place of systemd, which must be the first process of a machine.
const SYSTEMCTL: &str = include_str!("systemctl.sh");

/// Adds `systemctl`, which starts and stops the commands of units.
pub(super) fn add_systemctl(system: &Path) -> Result<()> {
    let folder = system.join("usr/local/sbin");
    fs::create_dir_all(&folder)?;
    let path = folder.join("systemctl");
    fs::write(&path, SYSTEMCTL).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?)
}

/// Installs the program under test with its units, as `make install PREFIX=/usr` does.
pub(super) fn install_tidegate(system: &Path) -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/install.sh");
    let mut install = Command::new(script);
    install.arg("/usr").arg(tidegate_binary()?).env("DESTDIR", system);
    run_checked(&mut install, "").map(drop)
}
