//! Finds programs, such as `uv` and `podman`, in `PATH`.

use std::path::{Path, PathBuf};

/// Resolves the path of a program in a configuration file against that file's `folder`. A bare name, such as `docker`,
/// is left for the search in `PATH`, unless `folder` contains that program.
pub fn resolve_program(program: &mut Option<PathBuf>, folder: &Path) {
    if let Some(program) = program {
        let beside = folder.join(&*program);
        if program.components().count() > 1 || beside.is_file() {
            *program = beside;
        }
    }
}

/// Returns the path of the first of `names` that is found in the `PATH` of this process.
pub fn find_program(names: &[&str]) -> Option<PathBuf> {
    names.iter().find_map(|name| which::which(name).ok())
}

/// Finds the program `name` as a shell would, whose `PATH` is `path` and whose working directory is `folder`.
pub fn find_program_in(name: &str, path: &str, folder: &Path) -> Option<PathBuf> {
    which::which_in(name, Some(path), folder).ok()
}

/// Lists all programs called `name` in the `PATH` of this process.
pub fn list_programs(name: &str) -> Vec<PathBuf> {
    which::which_all(name).into_iter().flatten().collect()
}

/// Programs that build conda environments, the fastest first.
pub const CONDA_PROGRAMS: [&str; 3] = ["micromamba", "mamba", "conda"];
/// Programs that fetch and build images.
pub const CONTAINER_PROGRAMS: [&str; 2] = ["podman", "docker"];

/// The name of the script that installs a tool. On a rented VM whose image has no `uv` or `py-spy`, the missing tool is
/// a link to this script until its first use.
pub const TOOL_INSTALLER: &str = "tidegate-install-tool";

/// Returns `true` if `program` is still only a link to the [`TOOL_INSTALLER`].
pub fn is_installer(program: &Path) -> bool {
    program.read_link().is_ok_and(|target| target.ends_with(TOOL_INSTALLER))
}

/// Finds the program `named` in a configuration or, if none is named, the first of `defaults` in `PATH`. Returns `None`
/// if the program does not exist.
pub fn find_tool(named: Option<&Path>, defaults: &[&str]) -> Option<PathBuf> {
    match named {
        Some(named) => find_program(&[&named.to_string_lossy()]),
        None => find_program(defaults),
    }
}

/// Finds the program `named` in a configuration or, if none is named, `uv`. Also looks beside the command `tidegate`, where the
/// wheel installs `uv`, because that directory need not be in `PATH`.
pub fn find_uv(named: Option<&Path>) -> Option<PathBuf> {
    let found = find_tool(named, &["uv"]);
    if named.is_some() {
        return found;
    }
    found.or_else(|| beside_command("uv"))
}

/// Finds `py-spy` in `PATH`, or else beside the command `tidegate`, where the wheel installs it.
pub fn find_py_spy() -> Option<PathBuf> {
    find_program(&["py-spy"]).or_else(|| beside_command("py-spy"))
}

fn beside_command(name: &str) -> Option<PathBuf> {
    let command = std::env::current_exe().ok()?;
    #[cfg(target_os = "linux")]
    let command = crate::program::find_command(&command);
    Some(command.with_file_name(name)).filter(|file| is_executable(file))
}

/// Returns `true` if `file` is a file that this process may execute.
pub fn is_executable(file: &Path) -> bool {
    #[cfg(unix)]
    let may_execute = rustix::fs::access(file, rustix::fs::Access::EXEC_OK).is_ok();
    #[cfg(windows)]
    let may_execute = file
        .extension()
        .is_some_and(|own| ["exe", "cmd", "bat"].iter().any(|known| own.eq_ignore_ascii_case(known)));
    may_execute && file.is_file()
}

/// Returns the shell for runs, and for people who enter them: `/bin/bash` if it exists, or else `/bin/sh`.
pub fn shell_program() -> &'static str {
    if Path::new("/bin/bash").exists() { "/bin/bash" } else { "/bin/sh" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_is_found_by_its_name_or_by_the_path_of_an_executable_file() {
        let plain = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(find_tool(Some(plain.path()), &["sh"]), None);
        assert_eq!(find_tool(Some(Path::new("/bin/sh")), &[]), Some(PathBuf::from("/bin/sh")));
        assert!(find_tool(None, &["no-such-program", "sh"]).unwrap().ends_with("sh"));
    }
}
