//! An account of the controller's file with its cloud.

use crate::azure::Azure;
use crate::cloud::{CloudResult, RentingCloud, TaggedVm, VmOrder};
use crate::command::CommandCloud;
use crate::credentials::Expiring;
use crate::ec2::Ec2;
use crate::kubernetes::Kubernetes;
use crate::offers::{SizeOffer, price_from_file};
use crate::settings::{AccountSettings, CloudKind, micros};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidegate_provider::RentedSettings;
use tidegate_scheduler::command::CloudLimit;
use tidegate_scheduler::rental::ListedVm;
use tidegate_scheduler::sorting::CompactSort;

/// The accounts of the controller's file, by name.
pub type CloudAccounts = BTreeMap<String, Arc<CloudAccount>>;

const HOURS_A_MONTH: f64 = 730.0;

/// An account. To make one asks nobody.
pub struct CloudAccount {
    pub settings: AccountSettings,
    pub(crate) cloud: Box<dyn RentingCloud>,
    offers: Expiring<Vec<SizeOffer>>,
    /// The default images without and with GPUs, for pools that name none.
    images: [Expiring<String>; 2],
}

impl CloudAccount {
    pub fn new(settings: AccountSettings) -> CloudAccount {
        let cloud: Box<dyn RentingCloud> = match settings.kind {
            CloudKind::Ec2 => Box::new(Ec2::new(settings.clone())),
            CloudKind::Azure => Box::new(Azure::new(settings.clone())),
            CloudKind::Kubernetes => Box::new(Kubernetes::new(settings.clone())),
            CloudKind::Command => Box::new(CommandCloud(settings.program.clone())),
        };
        let images = [(); 2].map(|()| Expiring::new(Duration::MAX));
        CloudAccount { settings, cloud, offers: Expiring::new(Duration::MAX), images }
    }

    /// What has exactly this owner's tag, whatever the cloud makes of its filter.
    pub fn list(&self, owner: &str, with_leftovers: bool) -> CloudResult<Vec<ListedVm>> {
        let all = self.cloud.list(Some(owner), with_leftovers)?;
        Ok(all.into_iter().filter(|tagged| tagged.owner == owner).map(|tagged| tagged.vm).collect())
    }

    /// What any cluster has in this account.
    pub fn list_all(&self) -> CloudResult<Vec<TaggedVm>> {
        self.cloud.list(None, true)
    }

    pub fn create(&self, mut order: VmOrder) -> CloudResult<ListedVm> {
        if order.image.is_empty() {
            order.image = self.images[usize::from(order.has_gpus)].get(|| self.image("", order.has_gpus))?;
        }
        self.cloud.create(&order)
    }

    /// Returns whether the cloud says that the VM is gone.
    pub fn delete(&self, vm: &str) -> CloudResult<bool> {
        self.cloud.delete(vm)
    }

    pub fn boot_log(&self, vm: &str) -> CloudResult<String> {
        self.cloud.boot_log(vm)
    }

    /// The id of an image that exists, with a fixed version: the named one, or the default if the name is empty.
    pub fn image(&self, named: &str, has_gpus: bool) -> CloudResult<String> {
        self.cloud.image(named, has_gpus)
    }

    /// The account's limits on vCPU.
    pub fn limits(&self) -> CloudResult<Vec<CloudLimit>> {
        self.cloud.limits()
    }

    /// The sizes by name, with their prices. The cloud is asked only the first time.
    pub fn offers(&self) -> CloudResult<Vec<SizeOffer>> {
        let mut sizes = self.offers.get(|| self.fetch_offers())?;
        self.settings.prices.as_ref().map_or(Ok(()), |file| price_from_file(&mut sizes, file))?;
        Ok(sizes)
    }

    /// Asks the cloud for sizes and prices again. Until it has answered, and if it does not, the known ones stay.
    pub fn refresh_offers(&self) -> CloudResult<()> {
        self.fetch_offers().map(|sizes| self.offers.set(Some(sizes)))
    }

    fn fetch_offers(&self) -> CloudResult<Vec<SizeOffer>> {
        let mut sizes = self.cloud.sizes()?;
        sizes.compact_sort_by(|one, other| one.size.name.cmp(&other.size.name));
        if self.settings.prices.is_none() {
            self.cloud.price(&mut sizes).map_err(|mut failure| {
                failure.message =
                    format!("cannot read the price list: {failure}; `prices = \"FILE\"` does without it");
                failure
            })?;
        }
        Ok(sizes)
    }

    /// What the disk and the address of a pool's VM cost an hour. The defaults are list prices in the eastern US, for gp3
    /// and Standard SSD.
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
