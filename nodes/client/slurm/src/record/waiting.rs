//! Why a job waits and when it is expected to start, in Slurm's words.

use super::{CANCELLED, JobOrigin, PENDING, SlurmJob};
use crate::MISSED_PROPERTY;
use crate::machines::fetch_once;
use crate::times::now;
use serde_json::Value;
use tidegate_api::{DependsOnName, RunState};
use tidegate_client::ClientError;

/// Slurm's reason for the kinds of reasons that a run's explanation has, the most telling first. The rest are `Resources`.
const REASONS: [(&str, &str); 6] = [
    ("dependency milestones", "Dependency"),
    ("concurrency", "JobArrayTaskLimit"),
    (
        "quota quota_lent quota_withheld run_quota run_budget budget workspace_limit",
        "AssociationResourceLimit",
    ),
    ("booked", "ReqNodeNotAvail, May be reserved for other job"),
    ("labels machines nodes_drained outdated_agents pool_drained", "ReqNodeNotAvail"),
    ("queue share personal_share", "Priority"),
];

/// For each unit of a quota, Slurm's reason if the limit is on an association, on a QOS, or on each user of a QOS.
const LIMITS: [(&str, [&str; 3]); 4] = [
    ("gpus", ["AssocGrpGRES", "QOSGrpGRES", "QOSMaxGRESPerUser"]),
    ("vcpus", ["AssocGrpCpuLimit", "QOSGrpCpuLimit", "QOSMaxCpuPerUserLimit"]),
    ("memory_gib", ["AssocGrpMemLimit", "QOSGrpMemLimit", "QOSMaxMemoryPerUser"]),
    ("running_runs", ["AssocGrpJobsLimit", "QOSGrpJobsLimit", "QOSMaxJobsPerUserLimit"]),
];

fn name_limit(key: &Value) -> Option<&'static str> {
    // Only the unit of a GPU model is not a plain word.
    let unit = key["scope"]["unit"].as_str().unwrap_or("gpus");
    let (_, names) = LIMITS.iter().find(|(known, _)| *known == unit)?;
    let is_personal = key["holder"] == "each_user" || key["holder"]["user"].is_string();
    Some(names[if key["scope"]["class"].is_null() { 0 } else { 1 + usize::from(is_personal) }])
}

impl SlurmJob {
    /// Returns the details of each reason for which the job waits.
    fn fetch_reasons(&self) -> Result<&[Value], ClientError> {
        let JobOrigin::Named { reasons, .. } = &self.run.source else {
            return Ok(&self.summary().wait_details);
        };
        let fetch = || {
            let explanation = self.client().wait_reasons(&self.summary().name)?;
            Ok(explanation.advice.reasons.into_iter().map(|reason| reason.details).collect())
        };
        Ok(fetch_once(reasons, fetch)?)
    }

    pub(super) fn find_wait_reason(&self) -> Result<&'static str, ClientError> {
        if self.summary().held {
            return Ok("JobHeldUser");
        }
        if self.summary().deferred_until.is_some() {
            return Ok(if self.find_reservation()?.is_some() { "Reservation" } else { "BeginTime" });
        }
        let reasons = self.fetch_reasons()?;
        let mut known =
            REASONS.iter().flat_map(|(kinds, name)| kinds.split(' ').map(move |kind| (kind, *name)));
        let found = known.find_map(|(kind, name)| {
            Some((kind, name, reasons.iter().find(|details| details["reason"] == kind)?))
        });
        let Some((kind, name, details)) = found else {
            return Ok(match reasons {
                [] => "None",
                // Beside another reason, this one only says which machines the job's partition or list has.
                [only] if only["reason"] == "named_machines" => "ReqNodeNotAvail",
                _ => "Resources",
            });
        };
        let exact = match kind {
            "booked" => details["holder"].is_null().then_some("ReqNodeNotAvail, Reserved for maintenance"),
            "run_quota" => name_limit(&details["key"]),
            _ => None,
        };
        Ok(exact.unwrap_or(name))
    }

    /// Returns the start, or for a pending job an estimate.
    pub(crate) fn estimate_start(&self) -> Result<Option<u64>, ClientError> {
        let known = self.predict_start()?;
        if known.is_some() || self.state() != PENDING || self.summary().held {
            return Ok(known);
        }
        let estimate = || {
            let wait = match &self.run.source {
                JobOrigin::Listed { listing, .. } => listing.find_wait(self.client(), self.summary())?,
                JobOrigin::Named { .. } => {
                    let estimate = self.client().explain_run(&self.summary().name)?.advice.estimate;
                    estimate.and_then(|estimate| estimate.p50_ms.or(estimate.latest_ms))
                }
            };
            Ok(wait.map(|ms| now() + ms / 1000))
        };
        fetch_once(&self.run.estimated_start, estimate).copied()
    }

    /// Returns whether the job is cancelled, and has a dependency that can no longer be met. Slurm keeps such a job pending.
    pub(crate) fn has_missed_dependency(&self) -> Result<bool, ClientError> {
        if self.state() != CANCELLED {
            return Ok(false);
        }
        Ok(self.find_missed_mark()?.is_some()
            || self.details()?.after.iter().any(|after| {
                matches!(
                    (after.on, after.ended),
                    (DependsOnName::Completed, Some(RunState::Failed | RunState::Canceled))
                        | (DependsOnName::Failed, Some(RunState::Completed))
                )
            }))
    }

    /// Returns the value of [`MISSED_PROPERTY`], unless the job has since got a dependency or has started.
    pub(crate) fn find_missed_mark(&self) -> Result<Option<&str>, ClientError> {
        let run = self.details()?;
        let mark = run.properties.get(MISSED_PROPERTY).and_then(Option::as_deref);
        Ok(mark.filter(|_| run.after.is_empty() && run.attempts.is_empty()))
    }
}
