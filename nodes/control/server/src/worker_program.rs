//! The command line that starts the agent of a local node.

use crate::config::WorkerSettings;
use crate::error::ServerError;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use tidegate_os::program::{current_program, find_full_program};
use tidegate_os::search_path;

/// Returns the absolute path of `program`. A bare name is searched in `PATH`. If that is the client of an installation,
/// returns the full program behind it, because joining machines download this one file.
pub(crate) fn find_program(program: &Path) -> Result<PathBuf, ServerError> {
    let found = if program.components().count() > 1 {
        std::path::absolute(program).ok()
    } else {
        program.to_str().and_then(|name| search_path::find_program(&[name]))
    };
    let found =
        found.filter(|path| path.is_file()).ok_or_else(|| ServerError::NoProgram(program.to_owned()))?;
    // A program that runs a server is no client, whatever an earlier installation has left behind it.
    if current_program().is_ok_and(|own| own == found) {
        return Ok(found);
    }
    Ok(found.canonicalize().ok().and_then(|file| find_full_program(&file)).unwrap_or(found))
}

/// Returns the program and arguments that start `program` as an agent, through the configured launcher if there is one.
pub(crate) fn worker_program(program: PathBuf, workers: &WorkerSettings) -> (PathBuf, Vec<OsString>) {
    let worker = ["worker", "run", "--config"].map(OsString::from);
    let Some((launcher, arguments)) = workers.launcher.split_first() else {
        return (program, worker.to_vec());
    };
    let arguments = arguments.iter().map(OsString::from).chain([program.into_os_string()]).chain(worker);
    (launcher.into(), arguments.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_in_another_program_uses_the_full_program_behind_the_client() {
        let folder = tempfile::tempdir().unwrap();
        let prefix = folder.path().canonicalize().unwrap();
        let [client, full] = ["bin/tidegate", "libexec/tidegate/tidegate"].map(|name| prefix.join(name));
        let install = |file: &Path| {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        };
        install(&client);
        assert_eq!(find_program(&client).unwrap(), client);

        install(&full);
        let link = prefix.join("link");
        std::os::unix::fs::symlink(&client, &link).unwrap();
        assert_eq!(find_program(&link).unwrap(), full);
    }

    #[test]
    fn the_launcher_is_prepended_to_the_worker_command() {
        let program = std::env::current_exe().unwrap();
        let plain = worker_program(program.clone(), &WorkerSettings::default());
        assert_eq!(plain, (program.clone(), ["worker", "run", "--config"].map(OsString::from).to_vec()));
        let launcher = ["ip", "netns", "exec", "w{node}"].map(str::to_owned).to_vec();
        let (first, arguments) =
            worker_program(program.clone(), &WorkerSettings { launcher, ..WorkerSettings::default() });
        assert_eq!((first, arguments.len()), (PathBuf::from("ip"), 7));
        assert_eq!(arguments[3], program);
    }
}
