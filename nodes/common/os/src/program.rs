//! Finds the file of this program, to start the program again: the file may have been replaced or deleted since.
//!
//! Packages install two programs below a prefix: the client as `bin/tidegate`, and the full program behind it.

use std::path::{Path, PathBuf};
use std::{env, io, process};

/// The suffix that Linux appends to the path of a running program whose file was deleted.
const GONE: &str = " (deleted)";

/// The path of this program inside the containers of runs.
pub const IN_CONTAINER: &str = "/run/tidegate-run/tidegate";

/// The path of the full program below the prefix of an installation. Its processes keep the name `tidegate`.
const FULL_PROGRAM: &str = "libexec/tidegate/tidegate";

/// Returns the full program that is installed behind the file `command`, if there is one. `command` must not be a link.
pub fn find_full_program(command: &Path) -> Option<PathBuf> {
    let prefix = command.parent().filter(|folder| folder.ends_with("bin"))?.parent()?;
    Some(prefix.join(FULL_PROGRAM)).filter(|full| full.is_file())
}

/// Returns the file that users start to run `program`: the client if one is installed in front of it, or else `program`.
pub fn find_command(program: &Path) -> PathBuf {
    if !program.ends_with(FULL_PROGRAM) {
        return program.to_owned();
    }

    let prefix = program.ancestors().nth(3);
    let client = prefix.map(|prefix| prefix.join("bin/tidegate")).filter(|client| client.is_file());
    client.unwrap_or_else(|| program.to_owned())
}

/// Returns the path of this program's file, which may be a newer release by now, or `None` if the file no longer
/// exists.
///
/// # Errors
/// The system does not say where this program came from.
pub fn find_installed_program() -> io::Result<Option<PathBuf>> {
    let path = env::current_exe()?;
    let before = path.to_str().and_then(|path| path.strip_suffix(GONE)).map(Path::new);
    Ok(match before {
        Some(before) => before.is_file().then(|| before.to_owned()),
        None => Some(path),
    })
}

/// Returns `true` if this program's file was replaced or deleted.
pub fn is_replaced() -> bool {
    env::current_exe().is_ok_and(|path| path.to_str().is_some_and(|path| path.ends_with(GONE)))
}

/// Returns `true` if the program that the process `pid` runs has been replaced by another file.
pub fn has_successor(pid: i32) -> bool {
    let path = std::fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
    path.to_str().and_then(|path| path.strip_suffix(GONE)).is_some_and(|path| Path::new(path).is_file())
}

/// Returns a path to the executable that this process is running. The path is valid as long as this process lives.
pub fn running_program() -> PathBuf {
    format!("/proc/{}/exe", process::id()).into()
}

/// Returns the program with which to start other parts of Tidegate: the installed one, or the running one if its file
/// is gone. Inside the container of a run, this is `IN_CONTAINER`.
///
/// # Errors
/// Those of [`find_installed_program`].
pub fn current_program() -> io::Result<PathBuf> {
    if Path::new(IN_CONTAINER).exists() {
        return Ok(IN_CONTAINER.into());
    }
    Ok(find_installed_program()?.unwrap_or_else(running_program))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_programs_of_an_installation_find_each_other() {
        let prefix = tempfile::tempdir().unwrap();
        let install = |name: &str| {
            let file = prefix.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(&file, "").unwrap();
            file
        };
        let full = install("libexec/tidegate/tidegate");
        assert_eq!(find_command(&full), full);

        let client = install("bin/tidegate");
        assert_eq!(find_command(&full), client);
        assert_eq!(find_full_program(&client), Some(full));
        assert_eq!(find_command(&client), client);
        assert_eq!(find_full_program(&install("downloads/tidegate")), None);
    }
}
