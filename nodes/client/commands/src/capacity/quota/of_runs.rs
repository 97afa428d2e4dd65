//! `tidegate quota set` for quotas on the resources that runs hold: GPUs, vCPUs, and the number of runs and sessions.

use super::QuotaSetArgs;
use super::quota_table::run_quota_table;
use tidegate_api::{QuotaAllowance, RunQuotaPut, parse_quota_unit};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::OutputFormat;
use tidegate_types::ids::DEFAULT_WORKSPACE;

impl QuotaSetArgs {
    /// Returns `true` if the command sets a quota on runs, and `false` if it sets a quota on VMs.
    pub(super) fn counts_runs(&self, client: &Client) -> Result<bool, CliError> {
        let is_unit = parse_quota_unit(&self.family).is_some();
        let is_for_vms = self.region.is_some() || self.tier != "dedicated";
        let has_exceptions = !self.except_class.is_empty() || !self.except_partition.is_empty();
        let is_selective = self.class.is_some() || self.partition.is_some() || has_exceptions;
        if self.for_user.is_some() || self.for_each_user || self.pool.is_some() || is_selective {
            return if is_unit && !is_for_vms {
                Ok(true)
            } else {
                Err(CliError::Usage(
                    "--for-user, --for-each-user, --pool and --class take no --tier, and need one of the units gpus, \
                     gpus:MODEL, vcpus, memory, runs, queued and sessions"
                        .to_owned(),
                ))
            };
        }
        if !is_unit || is_for_vms {
            return Ok(false);
        }
        // A server may have a VM family named `gpus`. Command lines that were valid for that family must keep their
        // meaning.
        let is_new_form = self.for_team.is_some() && self.for_workspace.is_none();
        Ok(is_new_form || client.sizes(Some(self.family.clone()))?.items.is_empty())
    }

    pub(super) fn set_for_runs(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let workspace = self.for_workspace.clone().or_else(|| client.workspace());
        let client = client.in_workspace(Some(workspace.unwrap_or_else(|| DEFAULT_WORKSPACE.to_owned())));
        let mut wanted = RunQuotaPut {
            unit: self.family.clone(),
            team: self.for_team.clone(),
            user: self.for_user.clone(),
            each_user: self.for_each_user,
            pool: self.pool.clone(),
            class: self.class.clone(),
            partition: self.partition.clone(),
            except_classes: self.except_class.clone(),
            except_partitions: self.except_partition.clone(),
            limit: self.limit.and_then(|limit| limit.0),
            allowance: None,
        };
        // Resolve an alias, because the server stores a quota under the pool's real name.
        if let Some(pool) = self.pool.as_ref().and_then(|pool| client.pool(pool).ok()) {
            wanted.pool = Some(pool.name);
        }
        let current = client.run_quotas()?.items.into_iter().find(|quota| wanted.is_for(quota));
        let granted = current.and_then(|quota| quota.allowance).map(QuotaAllowance::from);
        if self.limit.is_none() {
            wanted.allowance = self.apply_to(granted).map(Into::into);
        }
        let quota = client.set_run_quota(&wanted)?;
        format.print(&quota, |quota| run_quota_table(std::slice::from_ref(quota)))?;
        self.print_warnings(granted, &quota.warnings);
        Ok(())
    }
}
