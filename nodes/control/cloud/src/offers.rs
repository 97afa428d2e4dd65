//! The VM sizes of an account, with their prices.

use crate::cloud::{CloudResult, refused};
use crate::credentials::read_small;
use crate::settings::micros;
use std::path::Path;
use std::sync::LazyLock;
use tidegate_provider::Catalogue;
use tidegate_scheduler::gpu_model;
use tidegate_scheduler::resources::{Tier, VmSize};

pub(crate) static AZURE_SIZES: LazyLock<Catalogue> = LazyLock::new(Catalogue::builtin);

/// A size that an account can rent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SizeOffer {
    /// The size, with the price of a dedicated VM, excluding its disk and address.
    pub size: VmSize,
    /// The price of a low-priority VM in millionths of a US dollar per hour, or 0 if unknown.
    pub low_priority_price: u64,
    /// Whether the size may be chosen for a run that names no size.
    pub is_general: bool,
    /// Whether the cloud has retired the size. It is then used only where it is named.
    pub is_retired: bool,
    /// The GPU model, such as `A100-80GB`. `None` if the size has no GPUs or the model is unknown.
    pub gpu_model: Option<String>,
    /// Whether a default image works on this size. Otherwise the size needs a pool that names an image.
    pub has_default_image: bool,
    /// The family whose quota low-priority VMs use, if it differs from the size's own family.
    pub low_priority_family: Option<String>,
    /// The number of network interfaces that a VM has when it uses its fast network, or 0 if the size has no fast
    /// network.
    pub fast_interfaces: usize,
}

impl SizeOffer {
    /// Creates a general-purpose offer for `size`, which may be chosen for any run.
    pub(crate) fn of(size: VmSize) -> SizeOffer {
        SizeOffer {
            size,
            low_priority_price: 0,
            is_general: true,
            is_retired: false,
            gpu_model: None,
            has_default_image: true,
            low_priority_family: None,
            fast_interfaces: 0,
        }
    }

    /// Returns `true` if the size's GPUs are known to be of the model `wanted`, which may list several alternatives.
    pub fn has_gpu_model(&self, wanted: &str) -> bool {
        self.gpu_model.as_deref().is_some_and(|model| gpu_model::matches(model, 0, wanted))
    }

    /// Returns the size with its hourly price for `tier`, plus `extras`. An unknown price stays 0.
    pub fn to_priced_size(&self, tier: Tier, extras: u64) -> VmSize {
        let price =
            if tier == Tier::Dedicated { self.size.hourly_price_micros } else { self.low_priority_price };
        let family = self.low_priority_family.as_ref().filter(|_| tier == Tier::LowPriority);
        VmSize {
            family: family.unwrap_or(&self.size.family).clone(),
            hourly_price_micros: if price == 0 { 0 } else { price + extras },
            ..self.size.clone()
        }
    }
}

/// Sets the price of the size `name` for `tier`. If there are several prices, the highest is kept, so that spending
/// limits hold.
pub(crate) fn set_price(sizes: &mut [SizeOffer], name: &str, tier: Tier, dollars: f64) {
    if let Some(offer) = sizes.iter_mut().find(|offer| offer.size.name.eq_ignore_ascii_case(name)) {
        let price = if tier == Tier::Dedicated {
            &mut offer.size.hourly_price_micros
        } else {
            &mut offer.low_priority_price
        };
        *price = micros(dollars.clamp(0.0, 1e6)).max(*price);
    }
}

/// Replaces all prices in `sizes` with those from a CSV file with the columns `size,dedicated,low_priority`.
pub(crate) fn load_prices(sizes: &mut [SizeOffer], path: &Path) -> CloudResult<()> {
    let file = read_small(path)?;
    for offer in &mut *sizes {
        offer.size.hourly_price_micros = 0;
        offer.low_priority_price = 0;
    }
    for (number, line) in (1..).zip(file.lines()) {
        let wrong = |what: String| refused(format!("{}:{number}: {what}", path.display()));
        let cells: Vec<&str> = line.split(',').map(|cell| cell.trim().trim_matches('"')).collect();
        if cells.concat().is_empty()
            || line.starts_with('#')
            || cells == ["size", "dedicated", "low_priority"]
        {
            continue;
        }
        if !(2..=3).contains(&cells.len()) || cells[0] == "size" {
            return Err(wrong("expected the columns size,dedicated,low_priority, in this order".into()));
        }
        // Accept known Azure sizes that are not offered here: one price file may cover several regions, or list a
        // retired size.
        let is_offered = sizes.iter().any(|offer| offer.size.name.eq_ignore_ascii_case(cells[0]));
        if !is_offered && AZURE_SIZES.find(cells[0]).is_err() {
            return Err(wrong(format!("the provider has no size `{}`", cells[0])));
        }
        for (cell, tier) in
            cells[1..].iter().zip([Tier::Dedicated, Tier::LowPriority]).filter(|(cell, _)| !cell.is_empty())
        {
            let dollars = cell.parse().ok().filter(|dollars| (0.0..1e6).contains(dollars));
            let dollars =
                dollars.ok_or_else(|| wrong(format!("`{cell}` is no price in US dollars an hour")))?;
            set_price(sizes, cells[0], tier, dollars);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn price_file_replaces_all_prices_and_errors_name_the_line() {
        let size = VmSize {
            name: "m5.large".into(),
            family: "f".into(),
            capacity: Default::default(),
            hourly_price_micros: 7,
        };
        let read = |text: &str| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), text).unwrap();
            let mut sizes = [SizeOffer { low_priority_price: 7, ..SizeOffer::of(size.clone()) }];
            load_prices(&mut sizes, file.path()).map_err(|error| error.message)?;
            Ok::<_, String>(
                [Tier::Dedicated, Tier::LowPriority]
                    .map(|tier| sizes[0].to_priced_size(tier, 1).hourly_price_micros),
            )
        };
        assert_eq!(
            read("\u{feff}size,dedicated,low_priority\r\n\"m5.large\", 0.096,\r\n\r\n"),
            Ok([96_001, 0])
        );
        for (text, expected) in
            [("\nm5.large,$1", ":2: `$1` is no price"), ("m5.larg,1", "no size"), ("m5.large;1", "columns")]
        {
            assert!(read(text).unwrap_err().contains(expected), "{text}");
        }
    }
}
