//! Hands a command line from the client to the full program that is installed behind it.
//!
//! The process stays the same, so signals, terminals, exit codes and service managers cannot tell that there were two programs.

use crate::VERSION;
use std::env;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use tidegate_console::error::CliError;
use tidegate_os::env_vars::TIDEGATE_CLIENT_VERSION;
use tidegate_os::program;

const WRITABLE_BY_ALL: u32 = 0o002;

/// Replaces this process with the full program, with the same arguments. Returns `Ok` if the client is installed alone.
pub(crate) fn replace_with_full_program() -> Result<(), CliError> {
    // Without `/proc`, or once this file is deleted, nothing says where the installation is.
    let Ok(Some(client)) = program::find_installed_program() else { return Ok(()) };
    let Some(full) = program::find_full_program(&client) else { return Ok(()) };
    check_owner(&client, &full)?;

    let mut args = env::args_os();
    let mut command = Command::new(&full);
    // The name tells the program whether it was started as one of Slurm's commands.
    command.arg0(args.next().unwrap_or_default()).args(args).env(TIDEGATE_CLIENT_VERSION, VERSION);
    let error = command.exec();
    Err(CliError::Usage(format!(
        "cannot start the full program, {}: {error}; install Tidegate again",
        full.display()
    )))
}

/// Refuses a full program that a stranger has put there, as anyone can if the client is in `/tmp/bin`.
fn check_owner(client: &Path, full: &Path) -> Result<(), CliError> {
    let prefix = client.ancestors().nth(2).and_then(|prefix| prefix.metadata().ok());
    if prefix.is_some_and(|prefix| prefix.mode() & WRITABLE_BY_ALL == 0) {
        return Ok(());
    }

    let owner = |path: &Path| path.symlink_metadata().ok().map(|metadata| metadata.uid());
    let trusted = [Some(0), owner(client)];
    // These are the file, and the two directories between it and the prefix.
    match full.ancestors().take(3).find(|path| !trusted.contains(&owner(path))) {
        None => Ok(()),
        Some(foreign) => Err(CliError::Usage(format!(
            "{} belongs to another user than {}, so it is not used; install Tidegate again, in a directory of your own",
            foreign.display(),
            client.display()
        ))),
    }
}

/// The full program's side: fails if a client of another version has handed the command over, since half of an upgrade would
/// otherwise go unnoticed.
///
/// # Safety
/// The process must not have started a thread, because this changes its environment.
pub unsafe fn accept() -> Result<(), CliError> {
    let Some(client) = env::var_os(TIDEGATE_CLIENT_VERSION) else { return Ok(()) };
    // SAFETY: there is no other thread. Agents and runs must not inherit the variable, as they may start a later release.
    unsafe { env::remove_var(TIDEGATE_CLIENT_VERSION) };
    if client == VERSION {
        return Ok(());
    }
    let full = env::current_exe().unwrap_or_default();
    Err(CliError::Usage(format!(
        "the command `tidegate` is version {}, but the full program behind it, {}, is {VERSION}; install Tidegate again, which \
         replaces both",
        client.display(),
        full.display()
    )))
}
