//! The account, the partition and the reservation under which a job is listed.

use super::SlurmJob;
use crate::commands::slurm_tools::policy::{NICE_PER_POINT, apply_nice, list_classes};
use tidegate_api::PoolView;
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
    pub(crate) fn find_class_as_partition(&self) -> Result<Option<&str>, ClientError> {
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

    /// Returns the job's class if it was submitted with that as its partition, and otherwise its pool.
    pub(crate) fn find_partition(&self) -> Result<String, ClientError> {
        Ok(match self.find_class_as_partition()? {
            Some(class) if self.find_variable(SLURM_PARTITION_CLASS)? == Some(class) => class.to_owned(),
            _ => self.summary().pool.clone(),
        })
    }

    /// Returns how far the job's priority is below that of its class, in the unit of `--nice`.
    pub(crate) fn find_nice(&self) -> Result<u32, ClientError> {
        let run = self.details()?;
        let normal = self.find_pool().map_or(0, |pool| apply_nice(pool, run.settings.class.as_deref(), 0));
        Ok(u32::from(normal.saturating_sub(run.priority)) * NICE_PER_POINT)
    }
}
