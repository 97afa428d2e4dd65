//! Finds a `torchrun` that trains on one node only, also where a script hides its call from the check at submission.

use tidegate_os::env_vars::{GROUP_WORLD_SIZE, PET_NNODES};
use tidegate_os::procfs;
use tidegate_spec::torchrun;

/// Returns whether the process `pid` is such a `torchrun`, or one of its workers.
pub(super) fn trains_alone(pid: i32) -> bool {
    // `torchrun` tells its workers how many nodes take part.
    if let Some(nodes) = procfs::environment_variable(pid, GROUP_WORLD_SIZE) {
        return nodes == "1";
    }
    let command_line = procfs::read_text(pid, "cmdline").unwrap_or_default();
    let words: Vec<&str> = command_line.split('\0').collect();
    // A wrapper such as `srun` may still set the variable, so only Python itself counts.
    words[0].contains("python")
        && torchrun::call_trains_alone(&words) == Some(true)
        && procfs::environment_variable(pid, PET_NNODES).is_none()
}
