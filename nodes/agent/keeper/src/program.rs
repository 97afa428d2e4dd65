//! Finds the program file of a command, and explains why a command could not be started.

use std::{
    fs,
    io::{self, ErrorKind},
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
};

use tidegate_os::{env_vars, search_path::is_executable};

use super::{protocol::StartRequest, start_error::CommandStartError};

/// The directories that are searched for programs when the environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Returns the path of the request's program. A name with a `/` is used as it is, relative to the working folder. Any
/// other name is looked up in the `PATH` of the request.
pub(super) fn resolve(request: &StartRequest) -> Result<PathBuf, CommandStartError> {
    let Some(name) = request.argv.first().filter(|name| !name.is_empty()) else {
        return Err(CommandStartError::Empty);
    };
    for (what, path) in [("cwd", &request.cwd), ("stdout", &request.stdout), ("stderr", &request.stderr)] {
        if !path.is_absolute() {
            return Err(CommandStartError::RelativePath { what, path: path.clone() });
        }
    }
    if name.contains('/') {
        return Ok(PathBuf::from(name));
    }
    // The `which` crate would take `~` for the keeper's home, which is not that of the request's user.
    let path = request.env.get(env_vars::PATH).unwrap_or(DEFAULT_PATH);
    let found = path
        .split(':')
        .filter(|folder| !folder.is_empty())
        .map(|folder| request.cwd.join(folder).join(name))
        .find(|file| is_executable(file));
    found.ok_or_else(|| CommandStartError::NotInPath { name: name.clone(), path: path.to_owned() })
}

/// Determines why a command could not be started, because `error` does not show which of its steps failed.
pub(super) fn diagnose(request: &StartRequest, error: io::Error) -> CommandStartError {
    if let Err(error) = fs::read_dir(&request.cwd).map(drop)
        && error.kind() != ErrorKind::PermissionDenied
    {
        return CommandStartError::WorkingFolder { path: request.cwd.clone(), error };
    }
    for log in [&request.stdout, &request.stderr] {
        let mut options = fs::OpenOptions::new();
        if let Err(error) = options.append(true).create(true).mode(0o600).open(log) {
            return CommandStartError::Log { path: log.clone(), error };
        }
    }
    let program = request.argv.first().cloned().unwrap_or_default();
    match error.raw_os_error() {
        Some(libc::E2BIG) => CommandStartError::TooLarge(error),
        Some(libc::ENOEXEC) => CommandStartError::NotAProgram { program, error },
        Some(libc::ENOENT) if request.cwd.join(&program).exists() => {
            CommandStartError::NoInterpreter { program, error }
        }
        Some(libc::EAGAIN | libc::ENOMEM) => CommandStartError::Exhausted { program, error },
        _ => CommandStartError::Refused { program, error },
    }
}
