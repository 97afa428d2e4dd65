//! Options for starting a test's server.

use std::{
    env,
    ffi::OsString,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::Result;

use crate::{TestCluster, TestHome};

/// Imitates `$count` GPUs of 80 GiB. The files `used` and `processes` have the memory and the processes of the first.
const NVIDIA_SMI: &str = r#"cd "$(dirname "$0")/.."
for n in $(seq 0 $((count - 1))); do
  case $1 in
    -L) echo "GPU $n: A100 (UUID: GPU-$n)" ;;
    --query-gpu=index,uuid,utilization*) echo "$n, GPU-$n, 0, $([ $n = 0 ] && cat used 2>/dev/null || echo 0), 81920" ;;
    --query-compute-apps=*) cat processes 2>/dev/null; exit 0 ;;
    *) exit 1 ;;
  esac
done
"#;

/// Options for starting a test's server. The defaults suit most tests.
#[derive(Debug, Clone, Default)]
pub struct ServerOptions {
    pub(crate) program: Option<PathBuf>,
    pub(crate) data: Option<PathBuf>,
    pub(crate) port: Option<u16>,
    pub(crate) arguments: Vec<OsString>,
    pub(crate) environment: Vec<(OsString, OsString)>,
    /// A wrapper command with its arguments, which starts the server. Empty if there is none.
    pub(crate) launcher: Vec<String>,
}

impl ServerOptions {
    /// Uses this file instead of the program under test, for the server and for commands.
    pub fn program(mut self, file: impl AsRef<Path>) -> ServerOptions {
        self.program = Some(file.as_ref().to_owned());
        self
    }

    /// Uses this data folder, which is not removed, instead of one in the test's own folder.
    pub fn data(mut self, folder: impl AsRef<Path>) -> ServerOptions {
        self.data = Some(folder.as_ref().to_owned());
        self
    }

    /// Uses this port instead of a free one.
    pub fn port(mut self, port: u16) -> ServerOptions {
        self.port = Some(port);
        self
    }

    /// Adds an argument to `tidegate up`.
    pub fn argument(mut self, argument: impl Into<OsString>) -> ServerOptions {
        self.arguments.push(argument.into());
        self
    }

    /// Adds an environment variable for the server.
    pub fn variable(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> ServerOptions {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// Gives the server mounts of its own, and a `/dev` with only the usual files. A shell script adds to them. Needs root.
    pub fn with_own_devices(mut self, script: &str) -> ServerOptions {
        let script = format!(
            "d=$(mktemp -d); mount -t tmpfs dev $d; mkdir $d/shm
             for file in null zero full random urandom tty fd stdin stdout stderr; do cp -a /dev/$file $d; done
             mount --move $d /dev; rmdir $d; ({script}); exec \"$@\""
        );
        self.launcher = ["unshare", "--mount", "--propagation", "private", "sh", "-ec", &script, "sh"]
            .map(str::to_owned)
            .into();
        self
    }

    /// Gives the server `count` GPUs, by an `nvidia-smi` in `driver`.
    pub fn with_mock_gpus(self, driver: &TestHome, count: u32) -> Result<ServerOptions> {
        let program = driver.write("bin/nvidia-smi", format!("#!/bin/sh\ncount={count}\n{NVIDIA_SMI}"))?;
        fs::set_permissions(program, fs::Permissions::from_mode(0o755))?;
        Ok(self.variable("PATH", format!("{}/bin:{}", driver.path().display(), env::var("PATH")?)))
    }

    /// Starts the server through this command, which gets the program and its arguments.
    pub fn launcher(mut self, command: &[&str]) -> ServerOptions {
        self.launcher = command.iter().copied().map(str::to_owned).collect();
        self
    }

    /// Starts the server and waits until it is ready. If it fails, the error shows its log.
    pub fn up(self) -> Result<TestCluster> {
        TestCluster::start(self)
    }
}
