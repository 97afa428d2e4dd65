//! Keeps a run's variables for the C library away from the launcher, which may be root: `LD_PRELOAD` would execute the run's code
//! with those rights. They get their names back when the command starts.

use std::process::Command;

use tidegate_keeper::variables::CommandVariables;
use tidegate_os::env_vars::TIDEGATE_HELD_;

/// Prefixes of the variables that glibc strips from setuid programs, and of those that configure our allocator.
const OF_LIBRARIES: [&str; 14] = [
    "LD_",
    "GLIBC_",
    "MALLOC_",
    "MIMALLOC_",
    "GCONV_PATH",
    "GETCONF_DIR",
    "HOSTALIASES",
    "LOCALDOMAIN",
    "LOCPATH",
    "NIS_PATH",
    "NLSPATH",
    "RESOLV_",
    "RES_OPTIONS",
    "TZDIR",
];

/// Renames those variables for a command that the launcher starts.
pub fn hold_variables(variables: &mut CommandVariables) {
    let held = |name: &str| {
        let is_held = OF_LIBRARIES.iter().any(|beginning| name.starts_with(beginning));
        [if is_held { TIDEGATE_HELD_ } else { "" }, name].concat()
    };
    *variables = variables.iter().map(|(name, value)| (held(name), value)).collect();
}

/// Gives a command the variables that were held for it.
pub(super) fn release(command: &mut Command) -> &mut Command {
    for (held, value) in std::env::vars_os() {
        if let Some(name) = held.to_str().and_then(|held| held.strip_prefix(TIDEGATE_HELD_)) {
            command.env_remove(&held).env(name, value);
        }
    }
    command
}
