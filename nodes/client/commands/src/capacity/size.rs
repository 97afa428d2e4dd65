//! `tidegate size` lists the VM sizes that pools and runs can name.

use clap::{Args, Subcommand};
use tidegate_api::SizeView;
use tidegate_client::Client;
use tidegate_console::error::CliError;
use tidegate_console::output::{OutputFormat, note};
use tidegate_console::table::{mib, table};

#[derive(Debug, Subcommand)]
pub(crate) enum SizeCommand {
    /// List VM sizes with their family, capacity and price
    List(SizeListArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SizeListArgs {
    /// Only list sizes of this quota family
    #[arg(long, value_name = "NAME")]
    family: Option<String>,
    /// List the sizes of this cloud account
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// Show the provider's prices for this tier: `dedicated` or `spot`
    #[arg(long, requires = "provider", value_parser = super::tier_parser())]
    tier: Option<String>,
}

impl SizeCommand {
    pub(crate) fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        match self {
            SizeCommand::List(list) => list.run(format, client),
        }
    }
}

impl SizeListArgs {
    fn run(self, format: OutputFormat, client: &Client) -> Result<(), CliError> {
        let page = match &self.provider {
            Some(provider) => client.provider_sizes(provider, self.family, self.tier)?,
            None => client.sizes(self.family)?,
        };
        if let Some(date) = page.items.iter().find_map(|size| size.price_date.as_ref()) {
            note(format_args!("the built-in prices are those of {date}"));
        }
        format.print(&page, |page| sizes(&page.items))
    }
}

fn sizes(sizes: &[SizeView]) -> String {
    let row = |size: &SizeView| {
        [
            size.name.clone(),
            size.family.clone(),
            size.vcpu.to_string(),
            mib(size.memory_mib),
            size.gpu_model
                .as_ref()
                .map_or_else(|| size.gpus.to_string(), |model| format!("{model}:{}", size.gpus)),
            match (&size.retired, size.hourly_price) {
                (Some(date), _) => format!("retired on {date}"),
                (None, Some(price)) => format!("${price:.4}"),
                (None, None) => "-".to_owned(),
            },
        ]
    };
    table(["NAME", "FAMILY", "VCPU", "MEMORY", "GPUS", "PRICE PER HOUR"], sizes.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_listed_with_their_price_if_it_is_known() {
        let size = |name: &str, gpus, hourly_price| SizeView {
            name: name.to_owned(),
            family: "f".to_owned(),
            vcpu: 4,
            memory_mib: 14_336,
            gpus,
            gpu_model: None,
            hourly_price,
            price_date: None,
            retired: None,
        };
        let listed = sizes(&[size("Standard_DS3_v2", 0.0, Some(0.229)), size("Big", 2.0, None)]);
        let lines: Vec<Vec<&str>> = listed.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["Standard_DS3_v2", "f", "4", "14", "GiB", "0", "$0.2290"]);
        assert_eq!(lines[2], ["Big", "f", "4", "14", "GiB", "2", "-"]);
    }
}
