//! Finds the program file of a command, and explains why a command could not be started.

use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
};

use tidegate_os::{env_vars, search_path::is_executable};

use super::protocol::StartRequest;

/// Where programs are looked for when the environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The program's file. A name with a `/` is used as it is (relative to the working folder); any other name is looked up in
/// the `PATH` of the request.
pub(super) fn resolve(request: &StartRequest) -> Result<PathBuf, String> {
    let Some(name) = request.argv.first().filter(|name| !name.is_empty()) else {
        return Err("the command is empty: it needs at least a program".to_owned());
    };
    for (what, path) in [("cwd", &request.cwd), ("stdout", &request.stdout), ("stderr", &request.stderr)] {
        if !path.is_absolute() {
            return Err(format!("{what} {} is not an absolute path", path.display()));
        }
    }
    if name.contains('/') {
        return Ok(PathBuf::from(name));
    }
    let path = request.env.iter().find(|(variable, _)| variable == env_vars::PATH);
    let path = path.map_or(DEFAULT_PATH, |(_, value)| value);
    let found = path
        .split(':')
        .filter(|folder| !folder.is_empty())
        .map(|folder| request.cwd.join(folder).join(name))
        .find(|file| is_executable(file));
    let not_found =
        || format!("{name}: {} (looked in PATH={path})", io::Error::from_raw_os_error(libc::ENOENT));
    found.ok_or_else(not_found)
}

/// Explains why a command could not be started: the error does not say which of its steps failed.
pub(super) fn diagnose(request: &StartRequest, refused: &io::Error) -> String {
    if let Err(error) = fs::read_dir(&request.cwd).map(drop)
        && error.kind() != ErrorKind::PermissionDenied
    {
        return format!("cannot enter the working folder {}: {error}", request.cwd.display());
    }
    for log in [&request.stdout, &request.stderr] {
        let mut options = fs::OpenOptions::new();
        if let Err(error) = options.append(true).create(true).mode(0o600).open(log) {
            return format!("cannot open the log file {}: {error}", log.display());
        }
    }
    let program = request.argv.first().map_or("", String::as_str);
    let what = match refused.raw_os_error() {
        Some(libc::E2BIG) => "arguments and environment are larger than the system allows".to_owned(),
        Some(libc::ENOEXEC) => {
            format!("{program} is neither a program of this machine nor a script with a #! line")
        }
        Some(libc::ENOENT) if request.cwd.join(program).exists() => {
            format!("the interpreter that {program} names is missing")
        }
        Some(libc::EAGAIN | libc::ENOMEM) => {
            format!("the node has too little memory or too many processes to start {program}")
        }
        _ => format!("cannot start {program}"),
    };
    format!("{what}: {refused}")
}
