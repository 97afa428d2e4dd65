//! A quota file: what `tidegate quota set` takes, with `type: quota`.

use super::item::{Content, ItemResult};
use serde_json::Value;
use std::path::Path;
use tidegate_api::{QuotaPut, QuotaView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_spec::read_keys;

pub(super) const QUOTA: &str = "quota";

pub(super) fn read(path: &Path) -> Result<Content, CliError> {
    let refuse = |what: &str| CliError::Usage(format!("{}: {what}", path.display()));
    let mut keys = read_keys(path)?;
    keys.remove("type");
    if keys.contains_key("unit") {
        return Err(refuse(
            "`type: quota` is for VMs; list a quota of runs under `quotas` in a file with `type: policy`",
        ));
    }
    let mut quota: QuotaPut =
        serde_json::from_value(Value::Object(keys)).map_err(|error| refuse(&error.to_string()))?;
    // Require exactly one of the two keys. With neither, the server would remove the quota, but `apply` never deletes.
    if quota.limit.is_some() == quota.allowance.is_some() {
        return Err(refuse("give either `limit`, in vCPU, or `allowance`"));
    }
    quota.family = quota.family.filter(|family| family != "all");
    let name = [
        Some(quota.region.as_deref().unwrap_or("local")),
        quota.workspace.as_deref(),
        quota.team.as_deref(),
        Some(quota.family.as_deref().unwrap_or("all")),
        Some(quota.tier.as_deref().unwrap_or("dedicated")),
    ];
    Ok(Content::Quota(name.into_iter().flatten().collect::<Vec<_>>().join("/"), quota))
}

/// Returns what setting the quota would do. The server checks a quota only when it is set, which happens before all
/// other items are applied.
pub(super) fn preview_effect(wanted: &QuotaPut, client: &Client) -> Result<ItemResult, CliError> {
    let is_same = |quota: &QuotaView| match wanted.allowance {
        Some(_) => quota.allowance == wanted.allowance,
        None => quota.allowance.is_some_and(|has| {
            let own = has.nominal;
            let lent = has.borrowing_limit;
            let is_plain = has.budget.is_none() && has.lending_limit.is_none() && has.weight == 1;
            let limit = if wanted.workspace.is_some() { lent.filter(|_| own == 0) } else { Some(own) };
            is_plain && limit == wanted.limit
        }),
    };
    let quotas = client.quotas()?;
    Ok(match quotas.items.iter().find(|quota| wanted.is_for(quota) && quota.allowance.is_some()) {
        Some(quota) if is_same(quota) => ItemResult::Unchanged,
        Some(_) => ItemResult::Changed,
        None => ItemResult::Created,
    })
}
