//! Finds the programs that a node uses, such as `uv` and `podman`.

use std::path::{Path, PathBuf};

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

/// A program in the `PATH`.
pub(crate) fn find_program(names: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    names.iter().find_map(|name| {
        std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file())
    })
}
