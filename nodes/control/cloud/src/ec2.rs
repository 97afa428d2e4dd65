//! Rents VMs on EC2. Operations and fields are named as in botocore's model `ec2/2016-11-15`.

mod api;
mod catalogue;
mod network;
mod placement_groups;

use crate::boot_log::PREFIX;
use crate::check::CheckFinding;
use crate::cloud::{
    CloudDryRun, CloudResult, OWNER_TAG, RentingCloud, TaggedVm, VmOrder, find_time_since, listed, refused,
    uncertain,
};
use crate::custom_request::flatten;
use crate::glibc;
use crate::images::{CloudImage, ImageDriver, no_default};
use crate::offers::SizeOffer;
use crate::quota::QuotaUsage;
use crate::settings::AccountSettings;
use api::{AwsApi, XmlNode};
use data_encoding::BASE64;
use std::collections::BTreeMap;
use tidegate_scheduler::rental::{FailureKind, ListedVm, VmEnd, VmState};
use tidegate_scheduler::resources::{Tier, VmSize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The name of the default image: Canonical's Ubuntu.
const PLAIN_IMAGE: &str = "ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-*-server-*";
/// The owner and the name of the default image for GPUs: Amazon's Ubuntu with NVIDIA's driver.
const GPU_IMAGE: (&str, &str) = ("amazon", "Deep Learning *Base OSS Nvidia Driver GPU AMI (Ubuntu 24.04)*");

/// The CPU architecture of VMs. They execute the controller's own program, so they need its architecture.
const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "x86_64" };

type Parameters = Vec<(String, String)>;

fn parameters(pairs: &[(&str, &str)]) -> Parameters {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn filters(pairs: &[(&str, &str)]) -> Parameters {
    let filter = |(number, (name, value)): (usize, &(&str, &str))| {
        [
            (format!("Filter.{number}.Name"), (*name).to_owned()),
            (format!("Filter.{number}.Value.1"), (*value).to_owned()),
        ]
    };
    (1..).zip(pairs).flat_map(filter).collect()
}

/// Builds the `TagSpecification` fields that put `tags` on each of these kinds of `resources`.
fn build_tags(resources: &[&str], tags: &BTreeMap<String, String>) -> Parameters {
    let mut all = Parameters::new();
    for (kind, resource) in (1..).zip(resources) {
        all.push((format!("TagSpecification.{kind}.ResourceType"), (*resource).to_owned()));
        for (n, (key, value)) in (1..).zip(tags.clone()) {
            all.push((format!("TagSpecification.{kind}.Tag.{n}.Key"), key));
            all.push((format!("TagSpecification.{kind}.Tag.{n}.Value"), value));
        }
    }
    all
}

pub(crate) struct Ec2 {
    api: AwsApi,
    /// A cache of the root device name of each image that was used.
    root_devices: std::sync::Mutex<BTreeMap<String, String>>,
}

fn parse_tagged_vm(item: &XmlNode, id: &str, state: VmState) -> Option<TaggedVm> {
    let tag =
        |key: &str| item.items("tagSet").find(|tag| tag.text("key") == key).map(|tag| tag.text("value"));
    TaggedVm::of(item.text(id), state, tag)
}

fn with_placement(instance: &XmlNode, vm: ListedVm) -> ListedVm {
    let zone = instance.text("placement/availabilityZone");
    let address = instance.text("privateIpAddress");
    ListedVm { zone: zone.to_owned(), address: address.to_owned(), ..vm }
}

fn parse_instance(instance: &XmlNode) -> Option<TaggedVm> {
    let state = match instance.text("instanceState/name") {
        "terminated" => VmState::Gone,
        "shutting-down" => VmState::Ending,
        "stopped" => VmState::Stopped,
        _ => VmState::Live,
    };
    let end = match instance.text("stateReason/code") {
        "Server.SpotInstanceTermination" | "Server.SpotInstanceShutdown" => Some(VmEnd::Evicted),
        "Server.InsufficientInstanceCapacity" => {
            Some(VmEnd::Shortage(instance.text("stateReason/message").to_owned()))
        }
        "Client.VolumeLimitExceeded" => Some(VmEnd::Quota(instance.text("stateReason/message").to_owned())),
        _ => None,
    };
    let has_ended = matches!(state, VmState::Gone | VmState::Ending);
    let ended = parse_transition_time(instance.text("reason")).filter(|_| has_ended);
    let unbilled_for = ended.and_then(|seconds| find_time_since(seconds as f64));
    let TaggedVm { owner, vm } = parse_tagged_vm(instance, "instanceId", state)?;
    Some(TaggedVm { owner, vm: with_placement(instance, ListedVm { end, unbilled_for, ..vm }) })
}

/// Returns the Unix time in the reason for an instance's last change of state, such as
/// `User initiated (2027-03-01 17:05:09 GMT)`.
fn parse_transition_time(reason: &str) -> Option<i64> {
    let mut words = reason.rsplit_once('(')?.1.split(' ');
    let text = format!("{}T{}Z", words.next()?, words.next()?);
    Some(OffsetDateTime::parse(&text, &Rfc3339).ok()?.unix_timestamp())
}

/// Returns the account that owns Ubuntu's images. GovCloud and China are partitions with accounts of their own.
fn find_canonical_account(region: &str) -> &'static str {
    if region.starts_with("us-gov-") {
        "513442679011"
    } else if region.starts_with("cn-") {
        "837727238323"
    } else {
        "099720109477"
    }
}

/// The calls for one kind of resource: each action with the parameter that names the resource.
struct ResourceCalls {
    delete: (&'static str, &'static str),
    describe: (&'static str, &'static str),
    /// The element of the description that lists the resources.
    set: &'static str,
}

impl ResourceCalls {
    fn of(id: &str) -> ResourceCalls {
        match id.split('-').next() {
            Some("vol") => ResourceCalls {
                delete: ("DeleteVolume", "VolumeId"),
                describe: ("DescribeVolumes", "VolumeId.1"),
                set: "volumeSet",
            },
            Some("eni") => ResourceCalls {
                delete: ("DeleteNetworkInterface", "NetworkInterfaceId"),
                describe: ("DescribeNetworkInterfaces", "NetworkInterfaceId.1"),
                set: "networkInterfaceSet",
            },
            _ => ResourceCalls {
                delete: ("TerminateInstances", "InstanceId.1"),
                describe: ("DescribeInstances", "InstanceId.1"),
                set: "reservationSet",
            },
        }
    }
}

fn is_not_found(code: &str) -> bool {
    code.ends_with(".NotFound")
}

fn read_image(image: &XmlNode) -> CloudImage {
    let root = image
        .items("blockDeviceMapping")
        .find(|disk| disk.text("deviceName") == image.text("rootDeviceName"));
    let name = image.text("name");
    let drivers = [("ubuntu/images/", ImageDriver::NoGpu), ("OSS Nvidia Driver", ImageDriver::Nvidia)];
    CloudImage {
        id: image.text("imageId").to_owned(),
        driver: drivers.into_iter().find(|(part, _)| name.contains(part)).map(|(_, driver)| driver),
        glibc: glibc::infer_image_version(name),
        disk_gb: root.and_then(|disk| disk.text("ebs/volumeSize").parse().ok()),
    }
}

impl Ec2 {
    pub(crate) fn new(settings: AccountSettings) -> Ec2 {
        Ec2 { api: AwsApi::new(settings), root_devices: Default::default() }
    }

    /// Fetches the description of the resource `id`, or returns `None` if EC2 does not know it.
    fn find_resource(&self, id: &str) -> CloudResult<Option<XmlNode>> {
        let ResourceCalls { describe: (action, key), set, .. } = ResourceCalls::of(id);
        let response = self.api.ec2_accepting(action, &parameters(&[(key, id)]), is_not_found)?;
        Ok(response.items(set).next().cloned())
    }

    fn describe_image(&self, id: &str) -> CloudResult<XmlNode> {
        let images = self.api.all("DescribeImages", parameters(&[("ImageId.1", id)]), "imagesSet")?;
        images
            .into_iter()
            .next()
            .ok_or_else(|| refused(format!("region {} has no image {id}", self.api.settings.region())))
    }

    fn find_root_device(&self, image: &str) -> CloudResult<String> {
        let mut known = self.root_devices.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if !known.contains_key(image) {
            known.insert(image.to_owned(), self.describe_image(image)?.text("rootDeviceName").to_owned());
        }
        Ok(known[image].clone())
    }

    /// Builds the fields of the `RunInstancesRequest` for `order`.
    fn request(&self, order: &VmOrder) -> CloudResult<Parameters> {
        let settings = &self.api.settings;
        let mut all = parameters(&[
            ("ImageId", &order.image),
            ("InstanceType", &order.size),
            ("MinCount", "1"),
            ("MaxCount", "1"),
            ("ClientToken", &order.name()),
            ("UserData", &BASE64.encode(order.user_data.as_bytes())),
            // By default EC2 only stops a VM that powers off, and keeps billing for its disk.
            ("InstanceInitiatedShutdownBehavior", "terminate"),
            ("MetadataOptions.HttpTokens", "required"),
            ("BlockDeviceMapping.1.DeviceName", &self.find_root_device(&order.image)?),
            ("BlockDeviceMapping.1.Ebs.VolumeSize", &order.disk_gb.to_string()),
            ("BlockDeviceMapping.1.Ebs.VolumeType", "gp3"),
            ("BlockDeviceMapping.1.Ebs.Encrypted", "true"),
            ("BlockDeviceMapping.1.Ebs.DeleteOnTermination", "true"),
        ]);
        let spot = |value| (order.tier == Tier::LowPriority).then_some(value);
        let optional = [
            ("Placement.AvailabilityZone", Some(order.zone.as_str()).filter(|zone| !zone.is_empty())),
            ("KeyName", settings.ssh_key.as_deref()),
            ("IamInstanceProfile.Name", settings.vm_identity.as_deref()),
            ("InstanceMarketOptions.MarketType", spot("spot")),
            ("InstanceMarketOptions.SpotOptions.SpotInstanceType", spot("one-time")),
            ("InstanceMarketOptions.SpotOptions.InstanceInterruptionBehavior", spot("terminate")),
        ];
        all.extend(
            optional.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))),
        );
        all.extend(network::build_interfaces(&self.api, order)?);
        let mut tags = order.all_tags();
        tags.entry("Name".to_owned()).or_insert_with(|| order.name());
        all.extend(build_tags(&["instance", "volume", "network-interface"], &tags));
        let custom = flatten(&settings.request);
        all.retain(|(name, _)| !custom.iter().any(|(replaced, _)| replaced == name));
        all.extend(custom);
        Ok(all)
    }

    fn fetch_console(&self, id: &str) -> CloudResult<String> {
        // Only newer instance types support `Latest`. Without it, the console output is minutes old.
        let read =
            |latest| self.api.ec2("GetConsoleOutput", &parameters(&[("InstanceId", id), ("Latest", latest)]));
        let output: String =
            read("true").or_else(|_| read("false"))?.text("output").split_whitespace().collect();
        let bytes = BASE64
            .decode(output.as_bytes())
            .map_err(|error| uncertain(format!("it is not base64: {error}")))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Fetches the reason why EC2 ended the instance `id`. Returns `None` if there is none, or the instance powered
    /// itself off.
    fn fetch_state_reason(&self, id: &str) -> CloudResult<Option<String>> {
        let all = self.find_resource(id)?;
        let mut instances = all.iter().flat_map(|reservation| reservation.items("instancesSet"));
        let ended = instances.find(|instance| {
            !["", "Client.InstanceInitiatedShutdown"].contains(&instance.text("stateReason/code"))
        });
        Ok(ended.map(|instance| instance.text("stateReason/message").to_owned()))
    }

    fn probe_subnet(&self, zone: &str, id: &str) -> CloudResult<String> {
        let subnets = self.api.all("DescribeSubnets", parameters(&[("SubnetId.1", id)]), "subnetSet")?;
        let subnet = subnets.first().ok_or_else(|| refused(format!("there is no subnet {id}")))?;
        match subnet.text("availabilityZone") {
            found if found == zone => {
                Ok(format!("{id} in {zone} has {} free addresses", subnet.text("availableIpAddressCount")))
            }
            found => Err(refused(format!("{id} is in {found}, but `subnets` names it for {zone}"))),
        }
    }
}

impl RentingCloud for Ec2 {
    fn list(&self, owner: Option<&str>, with_leftovers: bool) -> CloudResult<Vec<TaggedVm>> {
        let by_value = format!("tag:{OWNER_TAG}");
        let ours = owner.map_or(("tag-key", OWNER_TAG), |owner| (&by_value, owner));
        let reservations = self.api.all("DescribeInstances", filters(&[ours]), "reservationSet")?;
        let instances =
            Vec::from_iter(reservations.iter().flat_map(|reservation| reservation.items("instancesSet")));
        let mut found: Vec<TaggedVm> = instances.iter().copied().filter_map(parse_instance).collect();
        if !with_leftovers {
            return Ok(found);
        }

        found.extend(placement_groups::list_empty(&self.api, ours, &instances)?);
        let kinds = [
            ("DescribeVolumes", "volumeSet", "volumeId"),
            ("DescribeNetworkInterfaces", "networkInterfaceSet", "networkInterfaceId"),
        ];
        for (action, set, id) in kinds {
            let unused = self.api.all(action, filters(&[ours, ("status", "available")]), set)?;
            found.extend(unused.iter().filter_map(|item| parse_tagged_vm(item, id, VmState::Leftover)));
        }
        Ok(found)
    }

    fn describe(&self, id: &str) -> CloudResult<Option<ListedVm>> {
        let Some(reservation) = self.find_resource(id)? else { return Ok(None) };
        let mut instances = reservation.items("instancesSet");
        let Some(instance) = instances.find(|instance| instance.text("instanceId") == id) else {
            return Ok(None);
        };
        match parse_instance(instance) {
            Some(tagged) => Ok(Some(tagged.vm)),
            // A terminated instance loses its tags before EC2 forgets it.
            None if instance.text("instanceState/name") == "terminated" => Ok(None),
            None => Err(refused(format!("{id} has lost the tag {OWNER_TAG}"))),
        }
    }

    fn create(&self, order: &VmOrder) -> CloudResult<ListedVm> {
        let mut request = self.request(order)?;
        if let Some(group) = placement_groups::prepare(&self.api, order)? {
            request.push(("Placement.GroupName".to_owned(), group));
        }
        let response = self.api.ec2("RunInstances", &request)?;
        let instance =
            response.items("instancesSet").find(|instance| !instance.text("instanceId").is_empty());
        let instance = instance.ok_or_else(|| uncertain("the answer to RunInstances names no instance"))?;
        Ok(with_placement(instance, listed(instance.text("instanceId"), order.node, VmState::Live)))
    }

    fn delete(&self, id: &str) -> CloudResult<bool> {
        if id.starts_with(placement_groups::PREFIX) {
            return placement_groups::delete_if_empty(&self.api, id).map(|()| true);
        }

        let (action, key) = ResourceCalls::of(id).delete;
        match self.api.ec2_accepting(action, &parameters(&[(key, id)]), is_not_found) {
            Ok(response) => {
                Ok(response.items("instancesSet").all(|item| item.text("currentState/name") == "terminated"))
            }
            // A resource that is gone has no tag, so a policy that requires one refuses the call before EC2 looks for it.
            Err(failure)
                if failure.kind == FailureKind::Refused && matches!(self.find_resource(id), Ok(None)) =>
            {
                Ok(true)
            }
            Err(failure) => Err(failure),
        }
    }

    fn boot_log(&self, id: &str) -> CloudResult<String> {
        // Add the state reason, because EC2 may terminate a VM before it prints anything, for example if its disk
        // cannot be decrypted.
        match (self.fetch_console(id), self.fetch_state_reason(id)) {
            (Ok(console), Ok(Some(reason))) => Ok(format!("{console}\n{PREFIX}EC2 says: {reason}\n")),
            (Err(failure), Ok(Some(reason))) => Ok(format!("{failure}\n{PREFIX}EC2 says: {reason}\n")),
            (console, _) => console,
        }
    }

    fn sizes(&self) -> CloudResult<Vec<SizeOffer>> {
        catalogue::fetch_sizes(&self.api)
    }

    fn price(&self, sizes: &mut [SizeOffer]) -> CloudResult<()> {
        catalogue::fetch_prices(&self.api, sizes)
    }

    fn configured_size(&self, size: &VmSize) -> Option<SizeOffer> {
        size.name.contains('.').then(|| catalogue::offer(size.clone()))
    }

    fn driver(&self, size: &str) -> ImageDriver {
        catalogue::driver(size)
    }

    fn image(&self, named: &str, driver: ImageDriver) -> CloudResult<CloudImage> {
        if !named.is_empty() {
            let image = self.describe_image(named)?;
            return match image.text("architecture") {
                ARCHITECTURE => Ok(read_image(&image)),
                other => Err(refused(format!(
                    "image {named} is for {other}, and the controller's program for {ARCHITECTURE}"
                ))),
            };
        }
        let (owner, name) = match driver {
            ImageDriver::NoGpu => (find_canonical_account(self.api.settings.region()), PLAIN_IMAGE),
            ImageDriver::Nvidia => GPU_IMAGE,
            ImageDriver::Volta | ImageDriver::Rocm | ImageDriver::Special => return no_default(),
        };
        let mut wanted = filters(&[("name", name), ("architecture", ARCHITECTURE), ("state", "available")]);
        wanted.push(("Owner.1".to_owned(), owner.to_owned()));
        let images = self.api.all("DescribeImages", wanted, "imagesSet")?;
        let newest = images.iter().max_by_key(|image| image.text("creationDate")).map(read_image);
        newest.ok_or_else(|| {
            refused(format!("the region has no image `{name}`; name one as `image` in the pool"))
        })
    }

    fn quotas(&self) -> CloudResult<Vec<QuotaUsage>> {
        catalogue::fetch_quotas(&self.api)
    }

    fn dry_run(&self, order: &VmOrder) -> CloudResult<CloudDryRun> {
        let mut request = self.request(order)?;
        request.push(("DryRun".to_owned(), "true".to_owned()));
        self.api.ec2_accepting("RunInstances", &request, |code| code == "DryRunOperation")?;
        Ok(CloudDryRun::Passed)
    }

    fn probe(&self, _: &VmOrder) -> Vec<CheckFinding> {
        let subnets = self.api.settings.subnets.iter();
        subnets.map(|(zone, id)| CheckFinding::of("network", self.probe_subnet(zone, id))).collect()
    }

    fn probe_fast_network(&self, order: &VmOrder) -> Vec<CheckFinding> {
        let rules = CheckFinding::of("fast network", network::probe_security_groups(&self.api, &order.zone));
        [rules].into_iter().chain(placement_groups::probe(&self.api, order)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_termination_has_its_time() {
        assert_eq!(parse_transition_time("User initiated (2027-01-01 00:00:09 GMT)"), Some(1_798_761_609));
        assert_eq!(parse_transition_time("Service initiated"), None);
    }
}
