//! `tidegate quota import` sets quotas from the limits of a provider account, or from the output of `az vm list-usage`.

use super::quota_table::quota_table;
use anyhow::{Context, anyhow};
use clap::Args;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use tidegate_api::{Page, QuotaPut, QuotaView};
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};

const FILE_MAX_BYTES: u64 = 16 << 20;

#[derive(Debug, Args)]
pub(crate) struct QuotaImportArgs {
    /// JSON output of `az vm list-usage`; `-` reads standard input
    #[arg(required_unless_present = "provider", requires = "region")]
    file: Option<PathBuf>,
    /// Region to set the limits for; the file does not contain it
    #[arg(long, alias = "location")]
    region: Option<String>,
    /// Import the limits of this cloud account, and keep them up to date
    #[arg(long, value_name = "NAME", conflicts_with_all = ["file", "region"])]
    provider: Option<String>,
    /// Only show what would be set
    #[arg(long)]
    dry_run: bool,
}

/// One entry in the output of `az vm list-usage`.
#[derive(Debug, Deserialize)]
struct CloudUsage {
    name: CloudUsageName,
    limit: CloudAmount,
}

#[derive(Debug, Deserialize)]
struct CloudUsageName {
    value: String,
}

/// An amount in the output of `az`, which some versions write as a string instead of a number.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum CloudAmount {
    Number(i64),
    Text(String),
}

impl CloudAmount {
    /// Returns the amount's text if it cannot be parsed as an integer, and `None` otherwise.
    fn unreadable(&self) -> Option<&str> {
        match self {
            CloudAmount::Text(text) if text.parse::<i64>().is_err() => Some(text),
            CloudAmount::Number(_) | CloudAmount::Text(_) => None,
        }
    }

    fn vcpu(&self) -> Option<u64> {
        match self {
            CloudAmount::Number(number) => u64::try_from(*number).ok(),
            CloudAmount::Text(text) => text.parse().ok(),
        }
    }
}

impl QuotaImportArgs {
    pub(crate) fn run(&self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let (Some(path), Some(region)) = (&self.file, &self.region) else {
            let set = client.import_quota(self.provider.as_deref().unwrap_or_default(), self.dry_run)?;
            if self.dry_run {
                note("nothing was set");
            }
            return format.print(&set, |set| quota_table(&set.items));
        };
        let file = path.display();
        let usages: Vec<CloudUsage> = serde_json::from_str(&Self::read(path).map_err(CliError::Local)?)
            .map_err(|error| {
                CliError::Usage(format!("{file} is not what `az vm list-usage -o json` writes: {error}"))
            })?;
        let sizes = client.sizes(None)?;
        let families: BTreeSet<String> = sizes.items.into_iter().map(|size| size.family).collect();
        let unreadable =
            |usage: &CloudUsage| Some((usage.name.value.clone(), usage.limit.unreadable()?.to_owned()));
        if let Some((name, limit)) = usages.iter().find_map(unreadable) {
            return Err(CliError::Usage(format!(
                "{file}: the limit of {name}, `{limit}`, is not a number; nothing was set"
            )));
        }
        let (wanted, left_out) = limits(&usages, &families, region);
        if wanted.is_empty() {
            let known = families.len();
            return Err(CliError::Usage(format!(
                "{file} has no limit for any of the {known} VM families of this server"
            )));
        }
        if !left_out.is_empty() {
            let shown = left_out.iter().take(5).cloned().collect::<Vec<_>>().join(", ");
            note(format_args!(
                "skipped {} of {} entries without a known VM family or without a limit: {shown}{}",
                left_out.len(),
                usages.len(),
                if left_out.len() > 5 { ", ..." } else { "" }
            ));
        }
        if self.dry_run {
            note(format_args!("would set {} limits in region {}; nothing was set", wanted.len(), region));
            return format.print(&wanted, |wanted| wanted.iter().map(describe).collect());
        }
        let mut set = Vec::new();
        for put in &wanted {
            set.push(client.set_quota(put)?);
        }
        let set: Page<QuotaView> = Page::whole(set);
        format.print(&set, |set| quota_table(&set.items))
    }

    fn read(path: &Path) -> anyhow::Result<String> {
        let mut bytes = Vec::new();
        let reader: Box<dyn Read> = if path.as_os_str() == "-" {
            Box::new(std::io::stdin())
        } else {
            let open = std::fs::File::open(path);
            Box::new(open.with_context(|| format!("cannot read {}", path.display()))?)
        };
        let read = reader.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes);
        read.with_context(|| format!("cannot read {}", path.display()))?;
        if bytes.len() as u64 > FILE_MAX_BYTES {
            return Err(anyhow!("{} is too large: more than {FILE_MAX_BYTES} bytes", path.display()));
        }
        tidegate_os::text::decode(&bytes).with_context(|| format!("cannot read {}", path.display()))
    }
}

/// Converts `usages` into quotas for `region`. Returns the quotas to set and the names of the skipped entries.
fn limits(usages: &[CloudUsage], families: &BTreeSet<String>, region: &str) -> (Vec<QuotaPut>, Vec<String>) {
    let mut wanted = Vec::new();
    let mut left_out = Vec::new();
    for usage in usages {
        let name = usage.name.value.as_str();
        let known = families.iter().find(|family| family.eq_ignore_ascii_case(name));
        let (family, tier) = match (name, known) {
            ("cores", _) => (None, "dedicated"),
            ("lowPriorityCores", _) => (None, "low_priority"),
            (_, Some(family)) => (Some(family.clone()), "dedicated"),
            (_, None) => {
                left_out.push(name.to_owned());
                continue;
            }
        };
        match usage.limit.vcpu() {
            Some(limit) => wanted.push(QuotaPut {
                family,
                tier: Some(tier.to_owned()),
                region: Some(region.to_owned()),
                workspace: None,
                team: None,
                limit: Some(limit),
                allowance: None,
            }),
            // `az` reports -1 for an unlimited quota.
            None => left_out.push(name.to_owned()),
        }
    }
    (wanted, left_out)
}

fn describe(put: &QuotaPut) -> String {
    let family = put.family.as_deref().unwrap_or("all");
    let tier = put.tier.as_deref().unwrap_or_default();
    let limit = put.limit.unwrap_or(0);
    format!("{family} ({tier}): {limit}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const USAGES: &str = r#"[
        {"currentValue": 0, "limit": 2500, "name": {"localizedValue": "Availability Sets", "value": "availabilitySets"}},
        {"currentValue": 4, "limit": 100, "name": {"localizedValue": "Total Regional vCPUs", "value": "cores"}},
        {"currentValue": "0", "limit": "24", "name": {"value": "standardDSv3Family"}, "unit": "Count"},
        {"currentValue": "0", "limit": "-1", "name": {"value": "standardNCFamily"}},
        {"currentValue": 0, "limit": 30, "name": {"value": "lowPriorityCores"}}
    ]"#;

    #[test]
    fn family_and_total_limits_are_imported() {
        let usages: Vec<CloudUsage> = serde_json::from_str(USAGES).unwrap();
        let families = ["StandardDSv3Family", "standardNCFamily"].map(str::to_owned).into();
        let (wanted, left_out) = limits(&usages, &families, "eastus");
        let lines: Vec<String> = wanted.iter().map(describe).collect();
        assert_eq!(
            lines,
            ["all (dedicated): 100\n", "StandardDSv3Family (dedicated): 24\n", "all (low_priority): 30\n"]
        );
        assert_eq!(left_out, ["availabilitySets", "standardNCFamily"]);
        assert!(wanted.iter().all(|put| put.region.as_deref() == Some("eastus")));
    }
}
