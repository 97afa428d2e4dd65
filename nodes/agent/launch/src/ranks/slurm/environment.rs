//! Moves variables and paths from `srun` to a task. Slurm copies them, but here each instance has its own folders, GPUs and tokens.

use std::{collections::BTreeMap, io, path::Path};

use rustix::{
    fs::Mode,
    process::{Resource, Rlimit, getrlimit, setrlimit, umask},
};
use serde::{Deserialize, Serialize};
use tidegate_os::env_vars::{LOCAL_RANK, LOCAL_WORLD_SIZE, NODE_RANK, RANK, WORLD_SIZE};

use super::{SlurmAllocation, submitter};

pub(super) type Variables = BTreeMap<String, String>;

const LIMITS: [Resource; 4] = [Resource::Stack, Resource::Nofile, Resource::Core, Resource::Memlock];

/// The limits that a script has set with `ulimit` and `umask`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct ShellLimits {
    soft: [Option<u64>; 4],
    mask: u32,
}

impl ShellLimits {
    pub(super) fn read() -> Self {
        let mask = umask(Mode::empty());
        umask(mask);
        Self { soft: LIMITS.map(|resource| getrlimit(resource).current), mask: mask.as_raw_mode() }
    }

    /// Applies the limits to this process, as far as the node's hard limits allow.
    pub(super) fn adopt(self) -> io::Result<()> {
        umask(Mode::from_raw_mode(self.mask));
        for (resource, wanted) in LIMITS.into_iter().zip(self.soft) {
            let maximum = getrlimit(resource).maximum;
            setrlimit(resource, Rlimit { current: wanted.into_iter().chain(maximum).min(), maximum })?;
        }
        Ok(())
    }
}

/// The variables and paths that a script starts with on one instance.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ScriptStart {
    pub(super) variables: Variables,
    paths: [String; 5],
    address: String,
}

impl ScriptStart {
    pub(super) fn read(job: &SlurmAllocation) -> io::Result<Self> {
        // Read the variables from the launcher's process. They may contain secrets, so they are never written to a
        // file.
        let all = tidegate_os::procfs::read_environment(job.launcher.cast_signed())?;
        let all = all.iter().map(|(name, value)| (name.to_string_lossy(), value.to_string_lossy()));
        // Drop the variables that number instances, which programs would prefer to Slurm's task numbers.
        let kept = all
            .filter(|(name, _)| {
                ![RANK, LOCAL_RANK, NODE_RANK, WORLD_SIZE, LOCAL_WORLD_SIZE].contains(&&**name)
            })
            .filter(|(name, _)| !submitter::VARIABLES.contains(&&**name));
        let variables = kept
            .map(|(name, value)| (name.into_owned(), value.into_owned()))
            .chain(job.variables.clone())
            .collect();
        Ok(Self { variables, paths: job.paths.clone(), address: job.plan.own_address().to_owned() })
    }

    /// Rewrites `text` from the instance `from` with the paths of this instance. Instances on one host share the
    /// script's working folder.
    pub(super) fn adopt_text(&self, from: &Self, text: &str) -> String {
        match from.paths.iter().position(|path| text.contains(path)) {
            Some(at @ 0..2) if self.address == from.address && Path::new(&from.paths[at]).is_dir() => {
                text.to_owned()
            }
            Some(at) => text.replace(&from.paths[at], &self.paths[at]),
            None => text.to_owned(),
        }
    }

    /// Adapts `variables` from the instance `from` to this instance. Values that the script has set are passed on, and
    /// those that it has left alone get this instance's value.
    pub(super) fn adopt_variables(&self, from: &Self, variables: Variables) -> Variables {
        let adopt = |(name, value): (String, String)| {
            let value = match (from.variables.get(&name), self.variables.get(&name)) {
                _ if from.paths.contains(&value) => self.adopt_text(from, &value),
                (Some(theirs), own) if *theirs == value => own?.clone(),
                // The script may have extended a path list such as `PATH`, so keep its additions around this instance's
                // own value.
                (Some(theirs), Some(own)) if theirs.starts_with('/') => {
                    value.split(theirs).map(|part| self.adopt_text(from, part)).collect::<Vec<_>>().join(own)
                }
                _ => self.adopt_text(from, &value),
            };
            Some((name, value))
        };
        variables.into_iter().filter_map(adopt).collect()
    }
}
