//! Combines a provider account from the controller's configuration file with the client for its cloud.

use crate::azure::Azure;
use crate::cloud::{CloudResult, RentingCloud, TaggedVm, VmOrder, refused};
use crate::command::CommandCloud;
use crate::credentials::Expiring;
use crate::ec2::Ec2;
use crate::images::{CloudImage, ImageDriver};
use crate::kubernetes::Kubernetes;
use crate::offers::{SizeOffer, load_prices};
use crate::settings::{AccountSettings, CloudKind, micros};
use crate::user_data::BootOrder;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tidegate_provider::{Catalogue, RentedSettings};
use tidegate_scheduler::command::PoolSettings;
use tidegate_scheduler::rental::ListedVm;
use tidegate_scheduler::resources::VmSize;
use tidegate_scheduler::sorting::CompactSort;

/// The accounts in the controller's configuration file, keyed by name.
pub type CloudAccounts = BTreeMap<String, Arc<CloudAccount>>;

const HOURS_A_MONTH: f64 = 730.0;

/// An account with a cloud. Creating it sends no request.
pub struct CloudAccount {
    pub settings: AccountSettings,
    pub(crate) cloud: Box<dyn RentingCloud>,
    /// The path of the program that the account's VMs download.
    pub(crate) program: PathBuf,
    offers: Expiring<FetchedOffers>,
    /// The images of pools that store none, by driver and name, each with the time at which it was resolved.
    images: Mutex<BTreeMap<(ImageDriver, String), (Instant, String)>>,
}

#[derive(Clone)]
struct FetchedOffers {
    all: Vec<SizeOffer>,
    /// The sizes that the configuration had when the offers were fetched.
    configured: Vec<SizeOffer>,
}

impl CloudAccount {
    pub fn new(settings: AccountSettings, program: PathBuf) -> CloudAccount {
        let cloud: Box<dyn RentingCloud> = match settings.kind {
            CloudKind::Ec2 => Box::new(Ec2::new(settings.clone())),
            CloudKind::Azure => Box::new(Azure::new(settings.clone())),
            CloudKind::Kubernetes => Box::new(Kubernetes::new(settings.clone())),
            CloudKind::Command => Box::new(CommandCloud(settings.clone())),
        };
        CloudAccount {
            settings,
            cloud,
            program,
            offers: Expiring::new(Duration::MAX),
            images: Mutex::default(),
        }
    }

    /// Lists the VMs whose owner tag is exactly `owner`. They are filtered here too, because a cloud's filter may match
    /// more.
    pub fn list(&self, owner: &str, with_leftovers: bool) -> CloudResult<Vec<ListedVm>> {
        let all = self.cloud.list(Some(owner), with_leftovers)?;
        Ok(all.into_iter().filter(|tagged| tagged.owner == owner).map(|tagged| tagged.vm).collect())
    }

    /// Looks up one VM, and returns `None` if the cloud does not know it.
    pub fn describe(&self, vm: &str) -> CloudResult<Option<ListedVm>> {
        self.cloud.describe(vm)
    }

    /// Lists the VMs and leftovers that any cluster has in this account.
    pub fn list_all(&self) -> CloudResult<Vec<TaggedVm>> {
        self.cloud.list(None, true)
    }

    /// Builds the request for a VM of `pool`, with the default image and without a zone.
    pub fn order(&self, owner: &str, pool: &PoolSettings, boot: &BootOrder<'_>) -> VmOrder {
        VmOrder {
            owner: owner.to_owned(),
            node: boot.node,
            pool: format!("{}/{}", pool.workspace, pool.name),
            size: pool.size.name.clone(),
            has_gpus: pool.size.capacity.gpu_milli > 0,
            tier: pool.tier,
            zone: String::new(),
            image: String::new(),
            disk_gb: boot.pool.disk_gb,
            public_ip: boot.pool.public_ip,
            fast_network: boot.pool.has_fast_network(),
            user_data: self.user_data(boot),
            tags: self.settings.tags_with(&boot.pool.tags),
        }
    }

    /// Returns the zones of `pool` that offer `size`, in order of preference, or a single empty name if the cloud chooses
    /// the zone.
    pub fn zones(&self, size: &str, pool: &RentedSettings) -> Vec<String> {
        let missing = self.list_zones_without(size, pool);
        let mut zones = self.list_wanted_zones(pool);
        // A pool that names its zones never leaves them.
        if pool.zones.is_empty() || zones != missing {
            zones.retain(|zone| !missing.contains(zone));
        }
        if zones.is_empty() { vec![String::new()] } else { zones }
    }

    fn list_wanted_zones(&self, pool: &RentedSettings) -> Vec<String> {
        // An availability set cannot be placed in a zone.
        if self.settings.kind == CloudKind::Azure && pool.has_fast_network() {
            return Vec::new();
        }
        if pool.zones.is_empty() { self.settings.zones() } else { pool.zones.clone() }
    }

    fn list_zones_without(&self, size: &str, pool: &RentedSettings) -> Vec<String> {
        let Some(offered) = self.cloud.find_offered_zones(size) else { return Vec::new() };
        self.list_wanted_zones(pool).into_iter().filter(|zone| !offered.open.contains(zone)).collect()
    }

    /// Returns a warning if some zones of `pool` do not offer `size`. Fails if the pool names its zones, and none does.
    pub fn check_zones(&self, size: &str, pool: &RentedSettings) -> CloudResult<Option<String>> {
        let missing = self.list_zones_without(size, pool);
        // Azure often expresses a ban in the whole region in this way.
        let is_barred_everywhere = self
            .cloud
            .find_offered_zones(size)
            .is_some_and(|zones| zones.open.is_empty() && !zones.barred.is_empty());
        if is_barred_everywhere && pool.zones.is_empty() {
            return Ok(Some(format!(
                "the subscription may not use {size} in any zone, so the pool's VMs are requested without one; if they \
                 stay out of stock with SkuNotAvailable, ask Azure for access to the size"
            )));
        }
        if missing.is_empty() {
            return Ok(None);
        }

        let fact = format!("the region does not offer {size} in zone {}", missing.join(", "));
        if missing == pool.zones {
            return Err(refused(format!("{fact}; name other zones, or remove the key")));
        }
        Ok(Some(match self.zones(size, pool).join(", ").as_str() {
            "" => format!("{fact}, so the pool's VMs are created without a zone"),
            zones => format!("{fact}, so the pool uses only zone {zones}"),
        }))
    }

    pub fn create(&self, mut order: VmOrder) -> CloudResult<ListedVm> {
        if order.image.is_empty() {
            let driver = self.driver(&order.size, order.has_gpus);
            order.image = self.cache_image(driver, "", &|| self.runnable_image("", driver))?;
        }
        self.cloud.create(&order)
    }

    /// Resolves the image that `pool` gets from the account's `serverless` table. Returns an empty id if it gets none.
    pub fn resolve_inherited_image(&self, pool: &PoolSettings) -> CloudResult<String> {
        let Some(named) = self.settings.find_inherited_image(pool) else { return Ok(String::new()) };
        let driver = self.driver(&pool.size.name, pool.size.capacity.gpu_milli > 0);
        let own = self.settings.build_serverless_settings();
        self.cache_image(driver, named, &|| self.find_pool_image(named, &pool.size, &own))
    }

    fn cache_image(
        &self,
        driver: ImageDriver,
        named: &str,
        resolve: &dyn Fn() -> CloudResult<CloudImage>,
    ) -> CloudResult<String> {
        let mut known = self.images.lock().unwrap_or_else(PoisonError::into_inner);
        let max_age = Duration::from_millis(self.settings.pacing().sweep.0);
        let key = (driver, named.to_owned());
        if let Some((resolved, image)) = known.get(&key)
            && resolved.elapsed() < max_age
        {
            return Ok(image.clone());
        }
        let image = resolve()?.id;
        known.insert(key, (Instant::now(), image.clone()));
        Ok(image)
    }

    /// Deletes a VM, and returns `true` if the cloud reports that it is gone.
    pub fn delete(&self, vm: &str) -> CloudResult<bool> {
        self.cloud.delete(vm)
    }

    pub fn boot_log(&self, vm: &str) -> CloudResult<String> {
        self.cloud.boot_log(vm).map(|console| crate::boot_log::plain(&console))
    }

    /// Returns the sizes that the cloud lists and those of the configuration, by name and with their prices. The result
    /// is cached, so the cloud is queried only the first time and when the configuration has changed.
    pub fn list_offers(&self, catalogue: &Catalogue) -> CloudResult<Vec<SizeOffer>> {
        let mut known = self.offers.get(|| self.fetch_offers(catalogue))?;
        if known.configured != self.configured(catalogue) {
            known = self.fetch_offers(catalogue)?;
            self.offers.set(Some(known.clone()));
        }
        let FetchedOffers { mut all, configured } = known;
        if let Some(file) = &self.settings.prices {
            load_prices(&mut all, file)?;
        }
        for offer in all.iter_mut().filter(|offer| offer.size.hourly_price_micros == 0) {
            let own = configured.iter().find(|own| own.size.name.eq_ignore_ascii_case(&offer.size.name));
            offer.size.hourly_price_micros = own.map_or(0, |own| own.size.hourly_price_micros);
        }
        Ok(all)
    }

    /// Fetches the sizes and prices from the cloud again. The cached ones stay in use until the cloud responds, and
    /// also if the request fails.
    pub fn refresh_offers(&self, catalogue: &Catalogue) -> CloudResult<()> {
        self.fetch_offers(catalogue).map(|sizes| self.offers.set(Some(sizes)))
    }

    fn configured(&self, catalogue: &Catalogue) -> Vec<SizeOffer> {
        catalogue.configured_sizes().iter().filter_map(|size| self.cloud.configured_size(size)).collect()
    }

    fn fetch_offers(&self, catalogue: &Catalogue) -> CloudResult<FetchedOffers> {
        let mut sizes = self.cloud.sizes()?;
        let configured = self.configured(catalogue);
        for configured_offer in &configured {
            if !sizes.iter().any(|listed| listed.size.name.eq_ignore_ascii_case(&configured_offer.size.name))
            {
                // The region may not offer this size, so use it only for runs that request it by name.
                let size = VmSize { hourly_price_micros: 0, ..configured_offer.size.clone() };
                sizes.push(SizeOffer { size, is_general: false, ..configured_offer.clone() });
            }
        }
        sizes.compact_sort_by(|one, other| one.size.name.cmp(&other.size.name));
        if self.settings.prices.is_none() {
            self.cloud.price(&mut sizes).map_err(|mut failure| {
                failure.message =
                    format!("cannot read the price list: {failure}; `prices = \"FILE\"` does without it");
                failure
            })?;
        }
        Ok(FetchedOffers { all: sizes, configured })
    }

    /// Returns the hourly cost of the disk and the public address of one VM of `pool`, in millionths of a dollar. The
    /// defaults are the list prices in the eastern US for gp3 and Standard SSD.
    pub fn extras(&self, pool: &RentedSettings) -> u64 {
        let (disk, address) = if matches!(self.settings.kind, CloudKind::Command | CloudKind::Kubernetes) {
            (0.0, 0.0)
        } else {
            (0.08, 0.005)
        };
        let disk = self.settings.disk_price.unwrap_or(disk) * f64::from(pool.disk_gb) / HOURS_A_MONTH;
        micros(disk + if pool.public_ip { self.settings.address_price.unwrap_or(address) } else { 0.0 })
    }
}
