//! Tells the users of a client that is installed alone where to get the commands that only the full program has.

use crate::args::TypedLine;
use tidegate_console::error::CliError;

const COMMANDS: [&str; 11] = [
    "up",
    "down",
    "worker",
    "plan",
    "sim",
    "sign-in",
    "ranks",
    "controller install",
    "controller init",
    "controller run",
    "controller join",
];

/// Fails if `line` names a command of the full program that this program lacks.
pub(crate) fn reject(line: &TypedLine<'_>) -> Result<(), CliError> {
    let Some(unknown) = line.rest.first() else { return Ok(()) };
    let typed = line.path.iter().chain([unknown]).copied().collect::<Vec<_>>().join(" ");
    if COMMANDS.contains(&typed.as_str()) { Err(to_error(&typed)) } else { Ok(()) }
}

pub(crate) fn to_error(command: &str) -> CliError {
    let place = if cfg!(windows) { "on Linux or in WSL" } else { "on Linux" };
    CliError::Usage(format!(
        "`tidegate {command}` needs the full program, and only the client is installed here; install the Linux wheel or the Debian package \
         {place} to get it (docs/start/install.md). To use an existing cluster from here, run `tidegate login`"
    ))
}
