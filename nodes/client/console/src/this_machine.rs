//! Describes the machine on which a command is typed.

/// The name of this machine's system, if it is not that of the nodes. Its programs, paths and limits then mean nothing to a run.
pub const FOREIGN_SYSTEM: Option<&str> = if cfg!(target_os = "linux") {
    None
} else if cfg!(windows) {
    Some("Windows")
} else {
    Some("macOS")
};

#[cfg(unix)]
pub fn find_host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(windows)]
pub fn find_host_name() -> String {
    std::env::var(tidegate_os::env_vars::COMPUTERNAME).unwrap_or_default()
}
