//! The command line that starts the agent of a local node.

use super::config::WorkerSettings;
use anyhow::Context as _;
use std::ffi::OsString;
use std::path::PathBuf;

/// This program as an agent, started through the configured launcher if there is one.
pub(super) fn worker_program(workers: &WorkerSettings) -> anyhow::Result<(PathBuf, Vec<OsString>)> {
    let program =
        tidegate_os::program::program().context("cannot find the `tidegate` program to start agents")?;
    let worker = ["worker", "run", "--config"].map(OsString::from);
    let Some((launcher, arguments)) = workers.launcher.split_first() else {
        return Ok((program, worker.to_vec()));
    };
    let arguments = arguments.iter().map(OsString::from).chain([program.into_os_string()]).chain(worker);
    Ok((launcher.into(), arguments.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_launcher_precedes_the_worker() {
        let program = std::env::current_exe().unwrap();
        let plain = worker_program(&WorkerSettings::default()).unwrap();
        assert_eq!(plain, (program.clone(), ["worker", "run", "--config"].map(OsString::from).to_vec()));
        let launcher = ["ip", "netns", "exec", "w{node}"].map(str::to_owned).to_vec();
        let (first, arguments) =
            worker_program(&WorkerSettings { launcher, ..WorkerSettings::default() }).unwrap();
        assert_eq!((first, arguments.len()), (PathBuf::from("ip"), 7));
        assert_eq!(arguments[3], program);
    }
}
