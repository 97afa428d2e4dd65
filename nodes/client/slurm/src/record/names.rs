//! The account, the partition and the reservation under which a job is listed.

use super::SlurmJob;
use crate::policy::{NICE_PER_POINT, apply_nice, list_classes};
use tidegate_api::{PoolView, RunState};
use tidegate_client::ClientError;
use tidegate_os::env_vars::SLURM_PARTITION_CLASS;

impl SlurmJob {
    pub(crate) fn find_pool(&self) -> Option<&PoolView> {
        self.run.cluster.find_pool(&self.summary().pool)
    }

    /// Returns the team that is charged.
    pub(crate) fn find_team(&self) -> Result<Option<&str>, ClientError> {
        Ok(self.details()?.team.as_deref().or_else(|| self.find_pool()?.team.as_deref()))
    }

    /// Returns the team that is charged, unless `--account` is only a label because no team has that name.
    pub(crate) fn find_account(&self) -> Result<Option<&str>, ClientError> {
        let team = self.find_team()?;
        let Some(named) = self.find_variable("SLURM_JOB_ACCOUNT")?.filter(|named| Some(*named) != team)
        else {
            return Ok(team);
        };
        let is_team =
            self.run.cluster.fetch_teams()?.iter().any(|known| known.name.eq_ignore_ascii_case(named));
        Ok(if is_team { team } else { Some(named) })
    }

    pub(crate) fn find_reservation(&self) -> Result<Option<&str>, ClientError> {
        self.find_variable("SLURM_JOB_RESERVATION")
    }

    /// Returns the job's class, if its name can stand for a partition.
    fn find_class_as_partition(&self) -> Result<Option<&str>, ClientError> {
        if self.find_pool().is_none_or(|pool| list_classes(pool).next().is_none()) {
            return Ok(None);
        }
        Ok(self
            .details()?
            .settings
            .class
            .as_deref()
            .filter(|class| self.run.cluster.find_pool(class).is_none()))
    }

    /// Lists the partitions of its pool that the job is in. A job that waits is in all that it names.
    fn list_own_partitions(&self) -> Result<&[String], ClientError> {
        if self.find_pool().is_none_or(|pool| pool.tidegate["partitions"].is_null()) {
            return Ok(&[]);
        }
        let settings = &self.details()?.settings;
        let is_open = self.progress.state == RunState::Queued && !settings.partitions.is_empty();
        Ok(if is_open { settings.partitions.as_slice() } else { settings.partition.as_slice() })
    }

    pub(crate) fn is_in_any_partition(&self, names: &[String]) -> Result<bool, ClientError> {
        let own = self.list_own_partitions()?;
        if !own.is_empty() {
            return Ok(own.iter().any(|name| names.contains(name)));
        }
        let is_named = |own: &str| names.iter().any(|name| name.eq_ignore_ascii_case(own));
        Ok(is_named(&self.summary().pool) || self.find_class_as_partition()?.is_some_and(is_named))
    }

    /// Returns the job's partitions, or its class if it was submitted with that as its partition, or else its pool.
    pub(crate) fn find_partition(&self) -> Result<String, ClientError> {
        let own = self.list_own_partitions()?;
        if !own.is_empty() {
            return Ok(own.join(","));
        }
        Ok(match self.find_class_as_partition()? {
            Some(class) if self.find_variable(SLURM_PARTITION_CLASS)? == Some(class) => class.to_owned(),
            _ => self.summary().pool.clone(),
        })
    }

    /// Returns how far the job's priority is below that of its class, in the unit of `--nice`.
    pub(crate) fn find_nice(&self) -> Result<u32, ClientError> {
        let run = self.details()?;
        let normal = self.find_pool().map_or(0, |pool| {
            apply_nice(pool, run.settings.partition.as_deref(), run.settings.class.as_deref(), 0)
        });
        Ok(u32::from(normal.saturating_sub(run.priority)) * NICE_PER_POINT)
    }
}
