//! Finds programs, such as `uv` and `podman`, in `PATH`.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use crate::env_vars;

/// Makes the path of a program in a configuration file absolute. A bare name, such as `docker`, stays for the search in `PATH`,
/// unless the file's `folder` has that program.
pub fn resolve_program(program: &mut Option<PathBuf>, folder: &Path) {
    if let Some(program) = program {
        let beside = folder.join(&*program);
        if program.components().count() > 1 || beside.is_file() {
            *program = beside;
        }
    }
}

/// The first of these programs that is in the `PATH` of this process.
pub fn find_program(names: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os(env_vars::PATH)?;
    names.iter().find_map(|name| {
        std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file())
    })
}

/// Whether this process may execute the file.
pub fn is_executable(file: &Path) -> bool {
    access(file, Access::EXEC_OK).is_ok() && file.is_file()
}

/// The shell of runs, and of people who enter them.
pub fn shell_program() -> &'static str {
    if Path::new("/bin/bash").exists() { "/bin/bash" } else { "/bin/sh" }
}
