//! Puts the NVIDIA driver into the cache of an image's loader. Triton and others look for it there, by `ldconfig -p`.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::{host_part::HostPart, own_program::PROGRAM_FOLDER};

/// The host's own program, which is linked statically. That of the image must not run with the rights of the launcher.
const LDCONFIG: [&str; 3] = ["/sbin/ldconfig.real", "/sbin/ldconfig", "/usr/sbin/ldconfig"];
/// Keeps the folders in the cache when the run executes `ldconfig` itself, as `apt install` does.
const SETTINGS: &str = "/etc/ld.so.conf.d/00-tidegate-nvidia.conf";

fn program() -> PathBuf {
    Path::new(PROGRAM_FOLDER).join("ldconfig")
}

/// The host's `ldconfig`, if it has one.
pub(super) fn open_host_part() -> io::Result<Option<HostPart>> {
    let found = LDCONFIG.iter().map(Path::new).find(|file| file.is_file());
    found.map(|file| HostPart::open(file, &program())?.read_only()).transpose()
}

/// Renews the cache from inside the container. Libraries in `folders` come first, in this order.
pub(super) fn renew(folders: &[PathBuf]) -> io::Result<()> {
    fs::create_dir_all("/etc/ld.so.conf.d")?;
    let lines: String = folders.iter().map(|folder| format!("{}\n", folder.display())).collect();
    super::etc::replace(Path::new(SETTINGS), lines.as_bytes())?;
    // Red Hat's loader knows `/usr/lib64` by itself, and the `ldconfig` of Debian does not.
    let done =
        Command::new(program()).args(folders).arg("/usr/lib64").env_clear().stdin(Stdio::piped()).output()?;
    if done.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("ldconfig says: {}", String::from_utf8_lossy(&done.stderr).trim())))
}
