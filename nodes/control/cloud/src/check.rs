//! Checks an account before its first run, and reports what to fix.

use crate::account::CloudAccount;
use crate::cloud::{CloudDryRun, CloudResult, VmOrder, owner_tag, refused};
use crate::offers::SizeOffer;
use crate::quota::QuotaUsage;
use crate::settings::CloudKind;
use crate::user_data::BootOrder;
use std::collections::BTreeMap;
use tidegate_os::url::is_loopback;
use tidegate_provider::{Catalogue, RentedSettings};
use tidegate_scheduler::State;
use tidegate_scheduler::command::{CloudLimit, PoolSettings};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::rental::{FailureKind, VmState};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckVerdict {
    Passed,
    Warning,
    Failed,
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckFinding {
    pub subject: &'static str,
    pub verdict: CheckVerdict,
    /// What was found, and what to do.
    pub text: String,
}

impl CheckFinding {
    pub(crate) fn of(subject: &'static str, result: CloudResult<String>) -> CheckFinding {
        match result {
            Ok(text) => CheckFinding { subject, verdict: CheckVerdict::Passed, text },
            Err(failure) => CheckFinding { subject, verdict: CheckVerdict::Failed, text: failure.message },
        }
    }

    pub(crate) fn warning(subject: &'static str, text: String) -> CheckFinding {
        CheckFinding { subject, verdict: CheckVerdict::Warning, text }
    }
}

impl CloudAccount {
    /// Returns the URLs at which VMs can reach the controllers: the account's `servers` if it has any, and otherwise
    /// the cluster's, given as `listed`. Fails if VMs could reach none.
    pub fn resolve_servers(&self, listed: Vec<String>) -> CloudResult<Vec<String>> {
        let settings = &self.settings;
        let is_here = settings.kind == CloudKind::Command
            || settings.kind == CloudKind::Kubernetes && !settings.servers.is_empty()
            || settings.endpoint.as_deref().is_some_and(is_loopback);
        let mut servers = if settings.servers.is_empty() { listed } else { settings.servers.clone() };
        servers.retain(|url| if is_loopback(url) { is_here } else { url.starts_with("https://") });
        if servers.is_empty() {
            return Err(refused(
                "no VM could reach a controller: each listens on loopback only; start it on an address that the VMs reach, \
                 as with `tidegate up --http 0.0.0.0:8770`",
            ));
        }
        Ok(servers)
    }

    /// Checks the account and its pools, each with its image. Creates nothing.
    pub fn check(
        &self,
        name: &str,
        state: &State,
        servers: Vec<String>,
        pools: &[(PoolSettings, String)],
        catalogue: &Catalogue,
    ) -> Vec<CheckFinding> {
        let owner = &owner_tag(state.rentals().cluster(), name);
        let all = match self.list_all() {
            Ok(all) => all,
            Err(failure) if failure.kind == FailureKind::Uncertain => {
                return vec![CheckFinding::of("cloud", Err(failure))];
            }
            Err(failure) => return vec![CheckFinding::of("credentials", Err(failure))],
        };
        let mut found = vec![CheckFinding::of("credentials", Ok("they may list VMs".into()))];
        let mut others: BTreeMap<&str, usize> = BTreeMap::new();
        for tagged in all.iter().filter(|tagged| tagged.owner != *owner && tagged.vm.state != VmState::Gone) {
            *others.entry(&tagged.owner).or_default() += 1;
        }
        found.extend(others.into_iter().map(|(other, count)| {
            let advice = match other.split_once('-').filter(|(cluster, _)| owner.starts_with(cluster)) {
                Some((_, name)) => format!(
                    "they are this cluster's, which deletes them only while its file has [providers.{name}]"
                ),
                None => {
                    "if that cluster no longer exists, `tidegate provider delete-vms` deletes them".to_owned()
                }
            };
            CheckFinding::warning("other VMs", format!("{count} belong to {other}, and are billed; {advice}"))
        }));
        let reach = |urls: Vec<String>| {
            format!("VMs must reach {} by TCP, and the port for agents by UDP", urls.join(", "))
        };
        found.push(CheckFinding::of("controllers", self.resolve_servers(servers).map(reach)));
        if self.settings.lacks_limit() {
            let text = format!(
                "the account has no spending limit; set `max_monthly_cost` in [providers.{name}] to an amount, or to \"none\""
            );
            found.push(CheckFinding { subject: "budget", verdict: CheckVerdict::Failed, text });
        }
        if self.settings.to_scheduler_settings().max_vms == 0 {
            found.push(CheckFinding::warning("budget", "`max_vms` is 0, so no VM is rented".into()));
        }
        let offers = self.refresh_offers(catalogue).and_then(|()| self.list_offers(catalogue));
        let priced =
            |all: &[SizeOffer]| all.iter().filter(|offer| offer.size.hourly_price_micros > 0).count();
        found.push(CheckFinding::of(
            "sizes",
            offers.clone().map(|all| format!("{}, {} with a price", all.len(), priced(&all))),
        ));
        found.extend(offers.as_deref().ok().and_then(|offers| self.check_serverless_sizes(offers)));
        found.extend(self.check_quota(name, state, pools));
        found.extend(self.check_orders(owner, offers.as_deref().unwrap_or_default(), pools));
        found
    }

    fn check_serverless_sizes(&self, offers: &[SizeOffer]) -> Option<CheckFinding> {
        let is_offered = |name: &str| offers.iter().any(|offer| offer.size.name.eq_ignore_ascii_case(name));
        let unknown = self.settings.serverless.as_ref()?.sizes.iter().find(|name| !is_offered(name))?;
        let text = format!(
            "`serverless.sizes` names {unknown}, which the cloud does not offer; correct or remove it"
        );
        Some(CheckFinding { subject: "sizes", verdict: CheckVerdict::Failed, text })
    }

    fn check_quota(&self, name: &str, state: &State, pools: &[(PoolSettings, String)]) -> Vec<CheckFinding> {
        let quotas = match self.quotas() {
            Ok(quotas) if quotas.is_empty() => {
                return vec![CheckFinding::of("quota", Ok("the cloud names no limits".into()))];
            }
            Ok(quotas) => quotas,
            Err(failure) => {
                return vec![CheckFinding::warning("quota", format!("it cannot be read: {failure}"))];
            }
        };
        let limits: Vec<CloudLimit> =
            quotas.iter().map(|quota| quota.subtract_foreign_use(name, &[state])).collect();
        let too_small = |(pool, _): &(PoolSettings, String)| {
            let binds = |(limit, _): &(&CloudLimit, &QuotaUsage)| {
                limit.tier == pool.tier
                    && limit.family.as_ref().is_none_or(|family| *family == pool.size.family)
            };
            let (lowest, quota) =
                limits.iter().zip(&quotas).filter(binds).min_by_key(|(limit, _)| limit.vcpu)?;
            let foreign = match quota.limit.vcpu - lowest.vcpu {
                0 => String::new(),
                used => format!(", of which other VMs use {used}"),
            };
            let vcpu = u64::from(pool.size.capacity.vcpu);
            let family = lowest.family.as_deref().unwrap_or("all families");
            let text = format!(
                "pool {} can have {} of its {} VMs: each has {vcpu} vCPU, and the {} quota of {family} is {}{foreign}; ask the cloud for more",
                pool.name,
                lowest.vcpu / vcpu,
                pool.max_instances,
                pool.tier,
                quota.limit.vcpu
            );
            let verdict = if lowest.vcpu < vcpu { CheckVerdict::Failed } else { CheckVerdict::Warning };
            let wanted = if pool.name.starts_with("serverless-") { 1 } else { u64::from(pool.max_instances) };
            (lowest.vcpu < vcpu * wanted).then_some(CheckFinding { subject: "quota", verdict, text })
        };
        let mut found: Vec<CheckFinding> = pools.iter().filter_map(too_small).collect();
        if found.is_empty() {
            let zero = limits.iter().filter(|limit| limit.vcpu == 0).count();
            found.push(CheckFinding::of(
                "quota",
                Ok(format!(
                    "the cloud has {} limits, {zero} of them 0; none of these holds a pool back",
                    limits.len()
                )),
            ));
        }
        found
    }

    /// Checks the VM request of each pool. If there are no pools, a request for a small VM is checked instead.
    fn check_orders(
        &self,
        owner: &str,
        offers: &[SizeOffer],
        pools: &[(PoolSettings, String)],
    ) -> Vec<CheckFinding> {
        let mut found = Vec::new();
        let small = offers.iter().min_by_key(|offer| {
            (!(offer.is_general && offer.has_default_image), offer.is_retired, offer.size.capacity)
        });
        if let Some(offer) = small {
            let pool = PoolSettings::new("check", offer.size.clone(), 1);
            found.extend(self.cloud.probe(&self.trial_order(owner, &pool, &RentedSettings::default())));
            if pools.is_empty() {
                found.extend(with_title("default", self.check_pool(owner, &pool, "")));
            }
        }
        for (pool, image) in pools {
            found.extend(with_title(&format!("pool {}", pool.name), self.check_pool(owner, pool, image)));
        }
        found
    }

    /// Builds an order for a node that does not exist, for use in checks. Its user data has no token.
    fn trial_order(&self, owner: &str, pool: &PoolSettings, own: &RentedSettings) -> VmOrder {
        self.order(
            owner,
            pool,
            &BootOrder { node: NodeId(0), token: "", servers: &[], program: "", pool: own },
        )
    }

    fn check_pool(&self, owner: &str, pool: &PoolSettings, image: &str) -> Vec<CheckFinding> {
        let rented = match self.settings.read_pool_settings(pool) {
            Ok(rented) => rented,
            Err(error) => return vec![CheckFinding::of("settings", Err(refused(error.to_string())))],
        };
        let image = self.settings.find_inherited_image(pool).unwrap_or(image);
        let image = match self.find_pool_image(image, &pool.size, &rented) {
            Ok(image) => image,
            Err(failure) => return vec![CheckFinding::of("image", Err(failure))],
        };
        let text = match image.id.as_str() {
            "" if self.settings.template.is_some() => "that of the template".to_owned(),
            "" => "that of the program".to_owned(),
            id if image.glibc.is_some() && image.driver.is_some() => id.to_owned(),
            id => format!("{id}; only `--vm` can tell whether its drivers and its C library fit"),
        };
        let order = &VmOrder { image: image.id, ..self.trial_order(owner, pool, &rented) };
        let mut found = vec![CheckFinding::of("image", Ok(text))];
        if order.fast_network {
            // Probe every zone, because an account's zones may be in different networks.
            let probe = |zone| self.cloud.probe_fast_network(&VmOrder { zone, ..order.clone() });
            for finding in self.zones(&order.size, &rented).into_iter().flat_map(probe) {
                if !found.contains(&finding) {
                    found.push(finding);
                }
            }
        }
        // Run the dry runs in parallel, because Azure takes seconds for each.
        std::thread::scope(|scope| {
            let start = |zone| scope.spawn(move || self.check_request(&VmOrder { zone, ..order.clone() }));
            let threads: Vec<_> = self.zones(&order.size, &rented).into_iter().map(start).collect();
            found.extend(
                threads.into_iter().filter_map(|thread| thread.join().expect("a dry run has panicked")),
            );
        });
        found
    }

    fn check_request(&self, order: &VmOrder) -> Option<CheckFinding> {
        let zone = if order.zone.is_empty() { String::new() } else { format!(" in zone {}", order.zone) };
        let (subject, verdict, result) = match self.cloud.dry_run(order) {
            Ok(CloudDryRun::Unsupported) => return None,
            Ok(CloudDryRun::Passed) => ("permissions", CheckVerdict::Passed, "passes".to_owned()),
            Ok(CloudDryRun::Skipped(why)) => {
                ("permissions", CheckVerdict::Warning, format!("was not made: {why}"))
            }
            // Only warn: a capacity or quota shortage may be temporary, or be caused by the pool's own VMs.
            Err(failure) if matches!(failure.kind, FailureKind::StockOut | FailureKind::Quota(_)) => {
                ("capacity", CheckVerdict::Warning, format!("fails now: {failure}"))
            }
            Err(failure) => ("permissions", CheckVerdict::Failed, format!("fails: {failure}")),
        };
        let text = format!("a dry run for a {} {}{zone} {result}", order.tier, order.size);
        Some(CheckFinding { subject, verdict, text })
    }
}

fn with_title(title: &str, mut found: Vec<CheckFinding>) -> Vec<CheckFinding> {
    for finding in &mut found {
        finding.text = format!("{title}: {}", finding.text);
    }
    found
}
