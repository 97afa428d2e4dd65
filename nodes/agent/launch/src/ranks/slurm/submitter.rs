//! What a script inherits from the `sbatch` that has submitted it, beside its variables: limits, the umask and the home directory.
//!
//! The last two describe a Unix user, so they apply only if the run has the submitter's. Otherwise a private umask would hide the
//! results from their owner.

use std::{env, io, path::Path};

use rustix::{
    fs::Mode,
    process::{Resource, Rlimit, getrlimit, setrlimit, umask},
};
use tidegate_os::env_vars::{
    SLURM_RLIMIT_NOFILE, SLURM_RLIMIT_STACK, SLURM_SUBMIT_HOME, SLURM_SUBMIT_USER, SLURM_UMASK,
};
use tidegate_os::unix_user::find_own_user_name;

use super::{SlurmAllocation, SlurmError};

/// The variables that describe the submitter. The script does not get them.
pub(super) const VARIABLES: [&str; 5] =
    [SLURM_SUBMIT_USER, SLURM_SUBMIT_HOME, SLURM_UMASK, SLURM_RLIMIT_STACK, SLURM_RLIMIT_NOFILE];

fn is_submitter() -> bool {
    env::var(SLURM_SUBMIT_USER).is_ok_and(|submitter| submitter == find_own_user_name())
}

/// Returns the submitter's home directory if the script is to have it in place of the run's own.
pub(super) fn choose_home(job: &SlurmAllocation) -> Option<String> {
    let home = env::var(SLURM_SUBMIT_HOME).ok()?;
    (is_submitter() && job.slurm.settings.works_in_place() && Path::new(&home).is_dir()).then_some(home)
}

/// Refuses a script that names the home directory, if its `own` is not the submitter's. It would read other files than
/// its author means, and write results to where nobody looks for them.
pub(super) fn check_home(job: &SlurmAllocation, own: &str) -> Result<(), SlurmError> {
    match env::var(SLURM_SUBMIT_HOME) {
        Ok(home) if home != own && job.plan.command.iter().any(|text| uses_home(text)) => {
            Err(SlurmError::OtherHome { home, own: own.to_owned() })
        }
        _ => Ok(()),
    }
}

/// Returns whether a script uses the home directory before it has chosen one itself.
fn uses_home(script: &str) -> bool {
    let commands = script.lines().map(str::trim_start).filter(|line| !line.starts_with('#'));
    let mut before_choice =
        commands.take_while(|line| !line.trim_start_matches("export ").starts_with("HOME="));
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    before_choice.any(|line| {
        let has_variable = ["$HOME", "${HOME"]
            .iter()
            .any(|form| line.split(form).skip(1).any(|rest| !rest.starts_with(is_in_name)));
        has_variable
            || line.starts_with("~/")
            || line.contains(" ~/")
            || line.contains("=~/")
            || line.contains(">~/")
    })
}

/// Gives this process the submitter's umask and limits, as far as the node's hard limits allow.
pub(super) fn adopt_limits() -> io::Result<()> {
    if let Some(wanted) = env::var(SLURM_UMASK).ok().and_then(|mask| u32::from_str_radix(&mask, 8).ok()) {
        let own = umask(Mode::from_raw_mode(wanted & 0o777));
        if !is_submitter() {
            umask(own);
            if own.as_raw_mode() != wanted {
                eprintln!(
                    "tidegate: warning: your umask {wanted:04o} does not apply, because the run has another Unix user"
                );
            }
        }
    }
    for (resource, variable) in
        [(Resource::Stack, SLURM_RLIMIT_STACK), (Resource::Nofile, SLURM_RLIMIT_NOFILE)]
    {
        let Some(wanted) = env::var(variable).ok().and_then(|limit| limit.parse::<u64>().ok()) else {
            continue;
        };
        let maximum = getrlimit(resource).maximum;
        let limit = wanted.min(maximum.unwrap_or(u64::MAX));
        setrlimit(resource, Rlimit { current: (limit != u64::MAX).then_some(limit), maximum })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_rely_on_the_submitters_home_count() {
        for script in ["cp model ~/results", "cd $HOME", "train --out=${HOME}/x", "cd ~/a\nHOME=/tmp"] {
            assert!(uses_home(script), "{script}");
        }
        for script in ["# see ~/notes", "echo $HOMEWORK", "export HOME=$PWD\nls ~/a", "awk '$1~/a/'"] {
            assert!(!uses_home(script), "{script}");
        }
    }
}
