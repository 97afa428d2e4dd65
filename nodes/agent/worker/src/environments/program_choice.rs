//! Finds the programs that make environments on this node, and what they must know about its GPUs.

use std::{path::PathBuf, process::Command, time::Duration};

use tidegate_os::{
    command::{CommandResponseBody, run_with_timeout},
    env_vars, locked,
    search_path::{CONDA_PROGRAMS, find_tool, find_uv},
};
use tidegate_types::build_tools::BuildTools;

use super::NodeEnvironments;
use crate::threads::spawn_blocking;

const PROBE_TIMEOUT: Duration = Duration::from_secs(15);
/// The placeholder for the CUDA version of a driver that does not report one. Conda then detects the version by itself.
pub(super) const UNKNOWN_CUDA: &str = "unknown";

impl NodeEnvironments {
    /// Searches this node for the programs that build environments.
    pub(super) fn find_tools(&self) -> BuildTools {
        self.settings.find_tools(self.uv.as_deref())
    }

    /// Returns the tools that the node reports as missing.
    pub(crate) fn list_missing_tools(&self) -> BuildTools {
        let missing = BuildTools::ALL.without(self.find_tools());
        if *locked(&self.has_venv) == Some(false) { missing } else { missing.without(BuildTools::PIP) }
    }

    /// Tests whether the machine's Python can install packages, unless that is known or a better tool does it.
    pub(crate) async fn probe_venv(&self) {
        if *locked(&self.has_venv) == Some(true) || self.find_tools().overlaps(BuildTools::PIP) {
            return;
        }
        let probe = || {
            run_with_timeout(
                Command::new("python3").args(["-I", "-c", "import ensurepip, venv"]),
                PROBE_TIMEOUT,
            )
        };
        let works =
            matches!(spawn_blocking(probe).await, Ok(Ok(CommandResponseBody { succeeded: true, .. })));
        *locked(&self.has_venv) = Some(works);
    }

    pub(super) fn uv_program(&self) -> Option<PathBuf> {
        self.uv.clone().or_else(|| find_uv(None))
    }

    pub(super) fn conda_program(&self) -> Option<PathBuf> {
        find_tool(self.settings.conda_program.as_deref(), &CONDA_PROGRAMS)
    }

    /// Returns the CUDA version for conda packages: that of the driver if runs see GPUs, and otherwise an empty string.
    /// `CONDA_OVERRIDE_CUDA` takes precedence.
    pub(super) async fn detect_cuda(&self) -> &str {
        let own = self
            .passed
            .iter()
            .find(|(name, _)| name == env_vars::CONDA_OVERRIDE_CUDA)
            .map(|(_, value)| value.clone());
        let find = || async {
            match own.or_else(|| std::env::var(env_vars::CONDA_OVERRIDE_CUDA).ok()) {
                Some(own) => own,
                None if !self.has_gpus => String::new(),
                None => spawn_blocking(query_driver).await.unwrap_or_default(),
            }
        };
        self.cuda.get_or_init(find).await
    }
}

fn query_driver() -> String {
    match run_with_timeout(&mut Command::new("nvidia-smi"), PROBE_TIMEOUT) {
        Ok(CommandResponseBody { succeeded: true, text: Some(text) }) => {
            cuda_version(&text).unwrap_or(UNKNOWN_CUDA).to_owned()
        }
        _ => String::new(),
    }
}

/// Extracts the CUDA version from the table that `nvidia-smi` prints: `CUDA Version: 12.4`, and from driver 610 on
/// `CUDA UMD Version: 13.3`.
fn cuda_version(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("CUDA UMD Version:").or_else(|| text.split_once("CUDA Version:"))?;
    let version = rest.trim_start().split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
    Some(version).filter(|version| !version.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuda_version_of_the_driver_is_detected() {
        let text = "| NVIDIA-SMI 550.54.15   Driver Version: 550.54.15   CUDA Version: 12.4     |\n";
        assert_eq!(cuda_version(text), Some("12.4"));
        assert_eq!(cuda_version("| KMD Version: 610.43.02    CUDA UMD Version: 13.3 |"), Some("13.3"));
        assert_eq!(cuda_version("| CUDA Version: N/A |"), None);
    }
}
