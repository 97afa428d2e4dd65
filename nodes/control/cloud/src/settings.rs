//! An account as the controller's file describes it: the table `[providers.NAME]`.

use crate::kubernetes::PodSize;
use crate::money_limit::MoneyLimit;
use crate::serverless::{self, ServerlessSettings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tidegate_os::url::is_loopback;
use tidegate_scheduler::command::{AccountTerms, SpendingLimits};
use tidegate_scheduler::rental::Pacing;
use tidegate_scheduler::time::Millis;

/// The settings of a provider account: the keys common to all providers, and those specific to each.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountSettings {
    /// `ec2`, `azure`, `kubernetes` or `command`.
    pub(crate) kind: CloudKind,
    /// The cloud's region. It cannot change while the account has VMs.
    pub(crate) region: Option<String>,
    /// The source of the account's credentials; see [clouds](./clouds.md#accounts) and
    /// [Kubernetes](../operate/kubernetes.md#provider-settings).
    pub(crate) credentials: Option<Credentials>,
    /// Zones in order of preference; on Kubernetes, values of `topology.kubernetes.io/zone`. Default: any.
    #[serde(default)]
    pub(crate) zones: Vec<String>,
    /// The [spending limit](./clouds.md#spending-limits) in US dollars per hour, or `"none"`.
    max_hourly_cost: Option<MoneyLimit>,
    /// The spending limit in US dollars per month, or `"none"`. At the limit, runs save and wait.
    max_monthly_cost: Option<MoneyLimit>,
    /// The maximum number of VMs at any time. Default: 20.
    #[serde(default = "default_max_vms")]
    max_vms: u32,
    /// The workspaces that may use this account, for pools or for runs without a pool. Default: all.
    workspaces: Option<Vec<String>>,
    /// Whether `compute: serverless` may rent VMs from this account, or a table with the
    /// [settings of those VMs](./clouds.md#settings-of-serverless-vms). Default: `true`.
    #[serde(default = "serverless::enabled", with = "serverless")]
    pub(crate) serverless: Option<ServerlessSettings>,
    /// A CSV file with the columns `size,dedicated,low_priority`. Default: the cloud's price list.
    pub(crate) prices: Option<PathBuf>,
    /// The price of disks in US dollars per GB and month. Default: 0.08; 0 for `command`.
    pub(crate) disk_price: Option<f64>,
    /// The price of a public IP address in US dollars per hour. Default: 0.005; 0 for `command`.
    pub(crate) address_price: Option<f64>,
    /// URLs at which VMs reach the controllers. Default: those that the cluster lists.
    #[serde(default)]
    pub servers: Vec<String>,
    /// The instance profile, or the resource id of a managed identity. Every run can use it.
    pub(crate) vm_identity: Option<String>,
    /// A [tag](./clouds.md#tags) to set on every VM, and on its disks and network interfaces.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, String>,
    /// Fields that are [merged into the cloud's request](./clouds.md#reservations-disks-and-networks) for each VM.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    pub(crate) request: serde_json::Map<String, serde_json::Value>,

    /// EC2: a subnet for each zone.
    #[serde(default)]
    pub(crate) subnets: BTreeMap<String, String>,
    /// EC2: the security groups of the VMs.
    #[serde(default)]
    pub(crate) security_groups: Vec<String>,
    /// EC2: the name of a key pair. Azure: a public key for the user `tidegate`.
    pub(crate) ssh_key: Option<String>,
    /// Azure: the id of the subscription.
    pub(crate) subscription: Option<String>,
    /// Azure: the resource group of the VMs.
    pub(crate) resource_group: Option<String>,
    /// Azure: `VNET/SUBNET` in the resource group, or a resource id.
    pub(crate) subnet: Option<String>,
    /// `command`: the provider program and its leading arguments.
    #[serde(default)]
    pub(crate) program: Vec<String>,
    /// Kubernetes: the namespace of the Pods.
    pub(crate) namespace: Option<String>,
    /// Kubernetes: the kubeconfig context to use. Set it if you switch contexts, or else the Pods in the previous
    /// cluster are left behind. Default: the current context.
    pub(crate) context: Option<String>,
    /// Kubernetes: a Pod manifest to use as a template. The file is read again for each Pod.
    pub(crate) template: Option<PathBuf>,
    /// Kubernetes: the available Pod sizes. A pool keeps the resources that it was created with, so define a size with
    /// a new name to change them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) sizes: BTreeMap<String, PodSize>,
    /// Kubernetes: how many seconds a Pod may wait to be scheduled. Use 600 with a cluster autoscaler. Default: 30.
    pub(crate) schedule_timeout: Option<u64>,
    /// Kubernetes: the maximum number of seconds that a Pod has after SIGTERM, such as 15 on GKE's spot machines.
    /// Default: the template's grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) eviction_notice: Option<u64>,
    /// Kubernetes: the `PriorityClass` for `tier: low_priority`. Default: as in the template.
    pub(crate) low_priority_class: Option<String>,

    /// The URL of the cloud's API. A loopback URL is also used for the cloud's other services. Default: the cloud's.
    pub(crate) endpoint: Option<String>,
    /// The URL at which the controller authenticates. Default: the cloud's.
    pub(crate) login_endpoint: Option<String>,
    /// The URL of the price list. Default: the cloud's.
    pub(crate) prices_endpoint: Option<String>,
    /// EC2 and Azure: the URL that a VM polls for eviction notices; `{node}` is replaced by its node ID. Default: the
    /// cloud's.
    pub(crate) notices: Option<String>,
    /// The command that powers a VM off. Default: `["poweroff"]`.
    pub(crate) power_off: Option<Vec<String>>,
    /// The directory on a VM under which Tidegate is installed. Default: `/`.
    pub(crate) root: Option<String>,
    /// Seconds without contact with a leader after which a VM that has no run powers off. Default: 1800.
    pub(crate) idle_power_off_after: Option<u64>,
    /// Seconds between polls of the VM list while VMs start or stop. The account's other intervals scale with this
    /// value. Default: 5.
    poll: Option<f64>,
}

fn default_max_vms() -> u32 {
    20
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CloudKind {
    Ec2,
    Azure,
    Kubernetes,
    Command,
}

/// The source of an account's credentials. The controller's configuration file itself contains no secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Credentials {
    /// A JSON file with keys, as printed by the cloud's command-line tool.
    Keys(PathBuf),
    /// A profile of the AWS command line.
    Profile(String),
    /// A program that prints the keys in the same JSON format as for `Keys`.
    Command(Vec<String>),
    /// The identity of the controller's own VM.
    Machine,
    Kubeconfig(PathBuf),
    /// The service account of the controller's own Pod.
    ServiceAccount,
}

/// The error for an invalid account in the controller's configuration file.
#[derive(Debug, thiserror::Error)]
#[error("[providers.{name}]: {what}")]
pub struct InvalidAccount {
    name: String,
    what: String,
}

/// Converts US dollars to millionths of a dollar, rounding to the nearest.
pub fn micros(dollars: f64) -> u64 {
    (dollars * 1e6).round() as u64
}

impl AccountSettings {
    /// Returns the kind of cloud: `ec2`, `azure`, `kubernetes` or `command`.
    pub fn kind(&self) -> &'static str {
        match self.kind {
            CloudKind::Ec2 => "ec2",
            CloudKind::Azure => "azure",
            CloudKind::Kubernetes => "kubernetes",
            CloudKind::Command => "command",
        }
    }

    /// Returns the cloud's region, or an empty string if the account has none, as with a `command` provider.
    pub fn region(&self) -> &str {
        self.region.as_deref().unwrap_or_default()
    }

    /// Returns the zones in order of preference. The list is empty if the cloud chooses the zone.
    pub fn zones(&self) -> Vec<String> {
        if self.zones.is_empty() { self.subnets.keys().cloned().collect() } else { self.zones.clone() }
    }

    /// Returns the name of the resource by which a Pod of `size` requests its GPUs. Returns `None` for VMs.
    pub fn gpu_resource(&self, size: &str) -> Option<&str> {
        self.sizes.get(size).map(PodSize::gpu_resource)
    }

    /// Returns `true` if `workspace` may rent VMs from this account.
    pub fn admits(&self, workspace: &str) -> bool {
        self.workspaces.as_ref().is_none_or(|all| all.iter().any(|name| name == workspace))
    }

    /// Returns the part of these settings that the scheduler needs.
    pub fn to_scheduler_settings(&self) -> AccountTerms {
        let place = [
            Some(self.kind()),
            self.region.as_deref(),
            self.subscription.as_deref(),
            self.resource_group.as_deref(),
            self.context.as_deref(),
            self.namespace.as_deref(),
        ];
        AccountTerms {
            location: place.into_iter().flatten().collect::<Vec<_>>().join(" "),
            limits: SpendingLimits {
                hourly: self.max_hourly_cost.and_then(MoneyLimit::micros),
                monthly: self.max_monthly_cost.and_then(MoneyLimit::micros),
                ..SpendingLimits::default()
            },
            max_vms: self.max_vms,
            serverless: self.serverless.as_ref().map(ServerlessSettings::to_terms).unwrap_or_default(),
            image_hash: self.serverless.as_ref().map_or(0, ServerlessSettings::hash_image),
        }
    }

    /// Returns whether the account states neither a spending limit nor `"none"`. Pods without prices need neither.
    pub fn lacks_limit(&self) -> bool {
        let is_free = self.kind == CloudKind::Kubernetes
            && self.prices.is_none()
            && self.sizes.values().all(|size| size.price == 0.0);
        self.max_hourly_cost.is_none() && self.max_monthly_cost.is_none() && !is_free
    }

    pub fn pacing(&self) -> Pacing {
        let default = Pacing::every(Millis((self.poll.unwrap_or(5.0) * 1000.0) as u64));
        match self.kind {
            // Kubernetes lists a Pod as soon as it is created, so a short settle time is enough.
            CloudKind::Kubernetes => {
                Pacing { settle: default.list_busy, denial: default.list_busy, ..default }
            }
            // A creation on Azure returns only once the VM has a host.
            CloudKind::Azure => Pacing { denial: default.list_idle, ..default },
            CloudKind::Ec2 | CloudKind::Command => default,
        }
    }

    /// Makes the paths in these settings absolute. `folder` is the folder of the configuration file.
    pub fn resolve(&mut self, folder: &Path) {
        let program = |args: &mut Vec<String>| {
            if let Some(first) = args.first_mut().filter(|first| first.contains('/')) {
                *first = folder.join(&*first).display().to_string();
            }
        };
        program(&mut self.program);
        self.prices = self.prices.take().map(|path| folder.join(path));
        self.template = self.template.take().map(|path| folder.join(path));
        match &mut self.credentials {
            Some(Credentials::Keys(path) | Credentials::Kubeconfig(path)) => *path = folder.join(&*path),
            Some(Credentials::Command(args)) => program(args),
            Some(Credentials::Profile(_) | Credentials::Machine | Credentials::ServiceAccount) | None => {}
        }
    }

    /// Returns the file with the account's credentials, if it has one.
    pub fn credentials_file(&self) -> Option<&Path> {
        match &self.credentials {
            Some(Credentials::Keys(path) | Credentials::Kubeconfig(path)) => Some(path),
            _ => None,
        }
    }

    /// Validates the settings of the account `name`. Fails if a required key is missing, or a key would have no effect.
    pub fn check(&self, name: &str) -> Result<(), InvalidAccount> {
        let is_plain =
            |text: &str| text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        let [hourly, monthly] = [self.max_hourly_cost, self.max_monthly_cost].map(|limit| limit?.dollars());
        let amounts = [hourly, monthly, self.disk_price, self.address_price];
        let endpoints = [&self.endpoint, &self.login_endpoint, &self.prices_endpoint];
        let what = if !is_plain(name) || !(1..=32).contains(&name.len()) || name.starts_with('-') {
            "a name has up to 32 lower-case letters, digits and `-`".to_owned()
        } else if ["local", "static", "machines"].contains(&name) {
            "this name is taken by a built-in provider; choose another".to_owned()
        } else if let Some(what) =
            self.wrong_key().or_else(|| self.wrong_for_kubernetes()).or_else(|| self.wrong_request())
        {
            what
        } else if let Err(failure) = self.check_tags(&self.tags) {
            failure.message
        } else if !is_plain(self.region()) {
            "`region` is a name such as us-east-1 or eastus".to_owned()
        } else if self.namespace.as_ref().is_some_and(|name| name.is_empty() || !is_plain(name)) {
            "`namespace` has lower-case letters, digits and `-`".to_owned()
        } else if amounts.into_iter().flatten().any(|amount| !(0.0..1e12).contains(&amount)) {
            "an amount of money is a number of US dollars from 0".to_owned()
        } else if let Some(what) = self.serverless.as_ref().and_then(ServerlessSettings::find_wrong_key) {
            what.to_owned()
        } else if self.poll.is_some_and(|poll| !(0.1..=60.0).contains(&poll)) {
            "`poll` is 0.1 to 60 seconds".to_owned()
        } else if self.power_off.as_ref().is_some_and(Vec::is_empty) {
            "`power_off` names no program".to_owned()
        } else if endpoints.into_iter().flatten().any(|url| !url.starts_with("https://") && !is_loopback(url))
        {
            "an endpoint beyond loopback must begin with https://, since it gets credentials".to_owned()
        } else if let Some(zone) =
            self.zones.iter().find(|zone| !self.subnets.is_empty() && !self.subnets.contains_key(*zone))
        {
            format!("zone {zone} has no entry in `subnets`")
        } else if let Some(zone) =
            self.zones().iter().find(|zone| self.kind == CloudKind::Ec2 && !zone.starts_with(self.region()))
        {
            format!("zone {zone} is not in the region {}", self.region())
        } else if let Some(url) = self
            .servers
            .iter()
            .find(|url| !(url.starts_with("https://") || url.starts_with("http://") && is_loopback(url)))
        {
            format!("`{url}` in `servers` is no URL such as https://10.0.0.1:8770")
        } else if self.kind == CloudKind::Azure && matches!(self.credentials, Some(Credentials::Profile(_))) {
            r#"Azure has no profiles; for the login of `az`, write credentials.command = ["az", "account", "get-access-token"]"#.to_owned()
        } else {
            return Ok(());
        };
        Err(InvalidAccount { name: name.to_owned(), what })
    }

    fn wrong_for_kubernetes(&self) -> Option<String> {
        let is_its_own =
            matches!(self.credentials, Some(Credentials::Kubeconfig(_) | Credentials::ServiceAccount));
        let what = if is_its_own != (self.kind == CloudKind::Kubernetes) {
            r#"kind kubernetes, and no other, has credentials.kubeconfig = "FILE" or credentials = "service_account""#
        } else if self.context.is_some() && matches!(self.credentials, Some(Credentials::ServiceAccount)) {
            "`context` needs `credentials.kubeconfig`"
        } else if self.schedule_timeout.is_some_and(|seconds| !(1..=3600).contains(&seconds)) {
            "`schedule_timeout` is 1 to 3600 seconds"
        } else {
            return self.sizes.iter().find_map(|(name, size)| Some(size.offer(name).err()?.message));
        };
        Some(what.to_owned())
    }

    fn wrong_key(&self) -> Option<String> {
        use CloudKind::{Azure, Command, Ec2, Kubernetes};
        // Each row has a key, whether it is set, the cloud kinds that accept it, and the kinds that require it.
        let keys: [(&str, bool, &[CloudKind], &[CloudKind]); _] = [
            ("region", self.region.is_some(), &[Ec2, Azure], &[Ec2, Azure]),
            ("credentials", self.credentials.is_some(), &[Ec2, Azure, Kubernetes], &[Ec2, Azure, Kubernetes]),
            ("namespace", self.namespace.is_some(), &[Kubernetes], &[Kubernetes]),
            ("template", self.template.is_some(), &[Kubernetes], &[Kubernetes]),
            ("sizes", !self.sizes.is_empty(), &[Kubernetes], &[Kubernetes]),
            ("context", self.context.is_some(), &[Kubernetes], &[]),
            ("schedule_timeout", self.schedule_timeout.is_some(), &[Kubernetes], &[]),
            ("eviction_notice", self.eviction_notice.is_some(), &[Kubernetes], &[]),
            ("low_priority_class", self.low_priority_class.is_some(), &[Kubernetes], &[]),
            ("power_off", self.power_off.is_some(), &[Ec2, Azure, Command], &[]),
            ("request", !self.request.is_empty(), &[Ec2, Azure, Command], &[]),
            ("root", self.root.is_some(), &[Ec2, Azure, Command], &[]),
            ("subnets", !self.subnets.is_empty(), &[Ec2], &[]),
            ("security_groups", !self.security_groups.is_empty(), &[Ec2], &[]),
            ("subscription", self.subscription.is_some(), &[Azure], &[Azure]),
            ("resource_group", self.resource_group.is_some(), &[Azure], &[Azure]),
            ("subnet", self.subnet.is_some(), &[Azure], &[Azure]),
            ("program", !self.program.is_empty(), &[Command], &[Command]),
            ("ssh_key", self.ssh_key.is_some(), &[Ec2, Azure], &[Azure]),
            ("vm_identity", self.vm_identity.is_some(), &[Ec2, Azure], &[]),
            ("endpoint", self.endpoint.is_some(), &[Ec2, Azure], &[]),
            ("login_endpoint", self.login_endpoint.is_some(), &[Azure], &[]),
            ("prices_endpoint", self.prices_endpoint.is_some(), &[Ec2, Azure], &[]),
            ("notices", self.notices.is_some(), &[Ec2, Azure], &[]),
        ];
        let kind = self.kind();
        let page = if self.kind == Kubernetes { kind } else { "clouds" };
        keys.into_iter().find_map(|(key, is_given, have, need)| {
            if is_given {
                (!have.contains(&self.kind)).then(|| format!("kind {kind} has no key `{key}`"))
            } else {
                need.contains(&self.kind)
                    .then(|| format!("kind {kind} needs the key `{key}`; see docs/reference/{page}.md"))
            }
        })
    }

    /// Returns the URL of one of the cloud's other services: `given` if set, and otherwise `default`. If the account's
    /// endpoint is a stand-in on loopback, that replaces `default`, so that no other host is contacted.
    pub(crate) fn service(&self, given: Option<&String>, default: &str) -> String {
        let stand_in = self.endpoint.as_ref().filter(|url| is_loopback(url));
        given.or(stand_in).map_or(default, |url| url.trim_end_matches('/')).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_account_settings_error_names_the_key() {
        let check = |name: &str, text: &str| toml::from_str::<AccountSettings>(text).unwrap().check(name);
        let ec2 = "kind = 'ec2'\nregion = 'us-east-1'\ncredentials = 'machine'\n";
        check("aws", ec2).unwrap();
        let pods = "kind = 'kubernetes'\nnamespace = 'n'\ntemplate = 't'\ncredentials = 'service_account'\nsizes.s = {cpus = 1, memory = '1Gi'}\n";
        check("pods", pods).unwrap();
        for (name, text, expected) in [
            (
                "aws",
                "kind = 'ec2'\nregion = 'us-east-1'".to_owned(),
                "needs the key `credentials`; see docs/reference/clouds.md",
            ),
            ("aws", format!("{ec2}subnet = 'a/b'"), "has no key `subnet`"),
            ("aws", format!("{ec2}endpoint = 'http://example.org'"), "https://"),
            ("aws", format!("{ec2}max_hourly_cost = -1"), "from 0"),
            ("aws", format!("{ec2}zones = ['a']\nsubnets.b = 'subnet-1'"), "zone a has no entry"),
            ("aws", format!("{ec2}zones = ['us-west-2b']"), "not in the region"),
            ("aws", format!("{ec2}servers = ['127.0.0.1:1']"), "no URL"),
            ("pods", pods.replace("service_account", "machine"), "credentials.kubeconfig"),
            ("pods", pods.replace("1Gi", "much"), "sizes.s: `memory`"),
            ("pods", pods.replace("'n'", "'a/b'"), "`namespace` has"),
            ("pods", format!("{pods}context = 'c'"), "`context` needs"),
            ("aws", format!("{ec2}tags.Tidegate-Owner = 'me'"), "finds its VMs"),
            ("aws", format!("{ec2}request.TagSpecification.1.Tag.1.Value = 'me'"), "use `tags`"),
            ("aws", format!("{ec2}request.MaxCount = 2"), "`request.MaxCount` cannot be set"),
            ("aws", format!("{ec2}request.NetworkInterfaces = [{{a = 1}}]"), "list `NetworkInterface`"),
            ("local", ec2.to_owned(), "built-in"),
            ("A W S", ec2.to_owned(), "lower-case"),
        ] {
            let error = check(name, &text).unwrap_err().to_string();
            assert!(error.contains(expected) && error.starts_with("[providers."), "{error}");
        }
    }
}
