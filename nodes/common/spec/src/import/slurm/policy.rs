//! Translates the configuration and the accounts of a Slurm cluster into a policy file.
//!
//! Every setting starts out as lost, and is marked when it is carried over. So none can be dropped in silence.

mod accounts;
mod classes;
mod entries;
mod job_limits;
mod losses;
mod machines;
mod partitions;
mod preemption_terms;
mod priorities;
mod quotas;
mod reading;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tidegate_types::limits::agreed;
use tidegate_types::refusal::{Refusal, check_limit};

use crate::diagnostics::error::SpecError;
use crate::pool::PoolSpec;
use crate::reader::load::read_source;
use crate::reader::source::SourceText;
use classes::SiteClasses;
use entries::SiteFiles;

/// The result of translating a Slurm cluster.
#[derive(Debug)]
pub struct SlurmPolicy {
    /// The keys of a file with `type: policy`.
    pub keys: Value,
    /// For each group of machines, its pool and the command with which they join.
    pub machines: Vec<String>,
    /// The lines of a list of what was dropped or only approximated, under a heading for each kind of consequence.
    pub losses: Vec<String>,
    /// The partitions or QOS whose jobs Slurm suspends.
    suspended: BTreeSet<String>,
}

/// The reason why a converted policy cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum SlurmPolicyError {
    #[error(transparent)]
    Invalid(#[from] SpecError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(
        "Slurm suspends the preempted jobs of {0}, which Tidegate cannot do; in your copy of the files, replace SUSPEND in \
         `PreemptMode` by REQUEUE (their scripts start again), CANCEL (they end) or OFF (they are not preempted)"
    )]
    Suspends(String),
}

impl SlurmPolicy {
    /// Returns whether `path` is a `slurm.conf`, a `gres.conf`, a dump of `sacctmgr` or its table of QOS.
    pub fn recognizes(path: &Path) -> bool {
        !super::is_batch_script(path)
            && read_source(path).is_ok_and(|source| reading::is_site_file(&source.text))
    }

    /// Translates the files of one cluster together.
    ///
    /// # Errors
    /// A file cannot be read, or is too large.
    pub fn from_files(paths: &[PathBuf]) -> Result<SlurmPolicy, SpecError> {
        let sources = paths.iter().map(|path| read_source(path)).collect::<Result<Vec<_>, _>>()?;
        Ok(SlurmPolicy::from_texts(
            &sources.iter().map(|source| (&*source.name, &*source.text)).collect::<Vec<_>>(),
        ))
    }

    /// Translates texts, each of which comes after the name of its file.
    pub fn from_texts(texts: &[(&str, &str)]) -> SlurmPolicy {
        let site = SiteFiles::read(texts);
        let classes = SiteClasses::collect(&site);
        let mut policy = SlurmPolicy {
            keys: json!({"type": "policy"}),
            machines: Vec::new(),
            losses: Vec::new(),
            suspended: BTreeSet::new(),
        };
        accounts::convert(&site, &mut policy);
        partitions::convert(&site, &classes, &mut policy);
        quotas::convert(&site, &classes, &mut policy);
        policy.losses = losses::list_losses(&site);
        policy.suspended = site.suspended.take();
        policy
    }

    /// Checks the policy as `tidegate apply` does.
    ///
    /// # Errors
    /// The cluster is beyond a limit of Tidegate, has a value that no policy can have, or suspends jobs. Each
    /// substitute for that loses work or repeats it, so the operator has to choose.
    pub fn check(&self) -> Result<(), SlurmPolicyError> {
        if !self.suspended.is_empty() {
            return Err(SlurmPolicyError::Suspends(
                Vec::from_iter(self.suspended.iter().cloned()).join(", "),
            ));
        }
        crate::policy::read_policy(&SourceText::new("the policy", self.keys.to_string()))?;
        for (name, pool) in self.keys["pools"].as_object().into_iter().flatten() {
            let file = json!({"type": "amlcompute", "name": name, "tidegate": pool["tidegate"]});
            PoolSpec::from_json(&file)?.options().check(name)?;
        }

        let count = |key: &str| self.keys[key].as_object().map_or(0, |items| items.len() as u64);
        check_limit("the number of teams", count("teams"), agreed::TEAMS)?;
        check_limit("the number of users", count("users"), agreed::USERS as u64)?;
        let mut scopes = BTreeSet::new();
        for quota in self.keys["quotas"].as_array().into_iter().flatten() {
            scopes.insert(quotas::SCOPE_KEYS.map(|key| quota[key].to_string()));
        }
        Ok(check_limit("the number of kinds of quotas", scopes.len() as u64, agreed::QUOTA_SCOPES)?)
    }
}
