//! A simulated cloud, which holds the true state of its VMs. Callers see that state late and incompletely.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_scheduler::ids::NodeId;
use tidegate_scheduler::rental::{ListedVm, VmEnd, VmState};
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

/// The zones of every pool.
pub const ZONES: [&str; 2] = ["first", "second"];

/// Behaviour of the simulated cloud. Rates are in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CloudSettings {
    /// Mean time until the agent on a new VM starts.
    pub boot: Micros,
    /// Mean time until a deleted VM is gone.
    pub delete: Micros,
    /// Age of the data in a listing.
    pub list_lag: Micros,
    /// Rate of VMs that never boot.
    pub never_boots: u32,
    /// Rate of requests that time out although the VM is created.
    pub create_times_out: u32,
    /// Rate of requests that create two VMs.
    pub creates_twice: u32,
    /// Rate of deletions that are accepted but never carried out.
    pub delete_ignored: u32,
    /// Rate of deletions that are confirmed as done but never carried out.
    pub confirms_falsely: u32,
    /// The time for which a VM that has ended, and is no longer billed, is listed as shutting down.
    pub shutdown: Micros,
    /// Rate of requests that fail with a stock-out.
    pub refuses: u32,
    /// Rate of listings that fail, or are empty although there are VMs.
    pub list_fails: u32,
    /// Whether listings show VMs that have ended, as those of EC2 do.
    pub lists_gone: bool,
    /// The number of racks. If 0, the cloud does not report which rack a VM is in.
    pub racks: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vm {
    /// The node for which the VM was created, stored as a tag.
    pub node: NodeId,
    /// The time from which the VM is billed.
    pub billed_since: Micros,
    /// Whether the VM's agent has used the node's join token, which works only once.
    pub has_joined: bool,
    /// Whether the VM has powered off because another VM had already used its token.
    is_stopped: bool,
    /// The time at which the agent will start, or `None` if it has started or never will.
    boots_at: Option<Micros>,
    /// The time at which the VM will be gone, or `None` until it is deleted or evicted.
    ends_at: Option<Micros>,
    ended_at: Option<Micros>,
    /// The reason for `ends_at`, if the cloud ends the VM of its own accord.
    end: Option<VmEnd>,
}

/// Why a request for a VM failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloudError {
    /// No VM of this size is available.
    StockOut,
    /// The subscription's quota for the VM family is used up.
    Quota,
    /// The cloud got too many requests.
    Throttled,
    /// No response arrived. The VM may have been created nevertheless.
    TimedOut,
    /// The credentials do not allow the call.
    Refused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloudEvent {
    /// The agent on a VM starts.
    Booted { vm: u64, node: NodeId },
    /// A VM is gone.
    Gone { vm: u64 },
}

/// The maximum time for which the cloud denies that a new VM exists. The reconciler's `denial` must outlast it, even on
/// a clock that runs at double speed.
const MAX_DENIAL: Micros = Micros::seconds(4);

/// A simulated provider of VMs.
#[derive(Debug)]
pub struct Cloud {
    settings: CloudSettings,
    random: Random,
    vms: BTreeMap<u64, Vm>,
    next: u64,
    /// The error with which all requests for VMs fail during an outage, or `None` if there is no outage.
    scarce: Option<CloudError>,
    /// Whether the first zone is out of stock.
    pub is_zone_out: bool,
    /// Whether all deletions are accepted but never carried out.
    pub are_deletions_stuck: bool,
    /// The nodes whose token was used.
    joined: BTreeSet<NodeId>,
    /// A rack that is out of service.
    failed_rack: Option<u64>,
    /// The time until which each VM with an announced eviction stays, by VM ID.
    notices: BTreeMap<u64, Micros>,
    tally: CloudTally,
}

/// Counts of faults in the cloud.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CloudTally {
    pub stocked_out: u64,
    pub over_quota: u64,
    pub throttled: u64,
    /// Random stock-outs, outside of an outage.
    pub refused: u64,
    pub timed_out: u64,
    /// Requests that created two VMs.
    pub doubled: u64,
    pub never_boots: u64,
    /// Deletions that were accepted but not carried out.
    pub ignored: u64,
    /// Listings that differed from the real VMs.
    pub stale_lists: u64,
    pub failed_lists: u64,
    /// Requests for a zone that was out of stock.
    pub zone_out: u64,
}

impl Cloud {
    pub fn new(settings: CloudSettings, random: Random) -> Cloud {
        Cloud {
            settings,
            random,
            vms: BTreeMap::new(),
            next: 0,
            scarce: None,
            is_zone_out: false,
            are_deletions_stuck: false,
            joined: BTreeSet::new(),
            failed_rack: None,
            notices: BTreeMap::new(),
            tally: CloudTally::default(),
        }
    }

    /// Creates a VM for `node` in `zone`.
    ///
    /// # Errors
    /// If no VM is available, or if no answer came.
    pub fn create(&mut self, now: Micros, node: NodeId, zone: &str) -> Result<ListedVm, CloudError> {
        if self.is_zone_out && zone == ZONES[0] {
            self.tally.zone_out += 1;
            return Err(CloudError::StockOut);
        }
        if let Some(why) = self.scarce {
            match why {
                CloudError::StockOut | CloudError::TimedOut | CloudError::Refused => {
                    self.tally.stocked_out += 1
                }
                CloudError::Quota => self.tally.over_quota += 1,
                CloudError::Throttled => self.tally.throttled += 1,
            }
            return Err(why);
        }
        if self.failed_rack.is_some_and(|rack| self.rack_number(node) == rack) {
            return Err(CloudError::StockOut);
        }
        if self.random.chance(self.settings.refuses) {
            self.tally.refused += 1;
            // Only a cloud that lists ended VMs can report a shortage after it has accepted the request.
            if !self.settings.lists_gone || node.0.is_multiple_of(2) {
                return Err(CloudError::StockOut);
            }
            let id = self.make(now, node);
            let vm = self.vms.get_mut(&id).expect("the VM was just made");
            vm.boots_at = None;
            vm.ends_at = Some(now.after(Micros::seconds(1)));
            vm.end = Some(VmEnd::Shortage("there was no VM of this size after all".into()));
            return Ok(self.describe(now, id, VmState::Live));
        }
        let vm = self.make(now, node);
        if self.random.chance(self.settings.creates_twice) {
            self.tally.doubled += 1;
            self.make(now, node);
        }
        if self.random.chance(self.settings.create_times_out) {
            self.tally.timed_out += 1;
            Err(CloudError::TimedOut)
        } else {
            Ok(self.describe(now, vm, VmState::Live))
        }
    }

    fn make(&mut self, now: Micros, node: NodeId) -> u64 {
        self.next += 1;
        let never = self.random.chance(self.settings.never_boots);
        self.tally.never_boots += u64::from(never);
        let boot = Micros(self.settings.boot.0 / 4 + self.random.exponential(self.settings.boot.0 * 3 / 4));
        let boots_at = (!never).then(|| now.after(boot));
        self.vms.insert(
            self.next,
            Vm {
                node,
                billed_since: now,
                has_joined: false,
                is_stopped: false,
                boots_at,
                ends_at: None,
                ended_at: None,
                end: None,
            },
        );
        self.next
    }

    /// Requests the deletion of `vm`. Returns whether the cloud reports the VM as gone, which it also does for a VM
    /// that it does not list yet.
    ///
    /// # Errors
    /// If the cloud is like EC2 and has forgotten the VM, whose tags would have allowed the call.
    pub fn delete(&mut self, now: Micros, vm: u64) -> Result<bool, CloudError> {
        if self.settings.lists_gone && !self.vms.contains_key(&vm) {
            return Err(CloudError::Refused);
        }
        let lag = self.settings.list_lag.min(MAX_DENIAL);
        let is_found = |vm: &Vm| vm.ended_at.is_none() && vm.billed_since <= now.since(lag);
        if !self.vms.get(&vm).is_some_and(is_found) {
            let ended_at = self.vms.get(&vm).and_then(|vm| vm.ended_at);
            return Ok(ended_at.is_none_or(|ended_at| ended_at.after(self.settings.shutdown) <= now));
        }
        if self.settings.confirms_falsely > 0 && self.random.chance(self.settings.confirms_falsely) {
            return Ok(true);
        }
        if self.are_deletions_stuck || self.random.chance(self.settings.delete_ignored) {
            self.tally.ignored += 1;
            return Ok(false);
        }
        let span = Micros(self.random.exponential(self.settings.delete.0));
        if let Some(vm) = self.vms.get_mut(&vm) {
            vm.ends_at.get_or_insert(now.after(span));
        }
        Ok(false)
    }

    /// Returns the present state of one VM, or `None` if the cloud does not know it yet, or not any more.
    pub fn look_up(&self, now: Micros, id: u64) -> Option<ListedVm> {
        let vm = self.vms.get(&id)?;
        let is_denied = vm.billed_since > now.since(self.settings.list_lag.min(MAX_DENIAL));
        if is_denied { None } else { Some(self.describe(now, id, self.find_state(vm, now)?)) }
    }

    /// Returns the state in which the cloud shows `vm` at the time `then`, or `None` if it does not show it.
    fn find_state(&self, vm: &Vm, then: Micros) -> Option<VmState> {
        match vm.ended_at {
            _ if vm.billed_since > then => None,
            Some(ended_at) if ended_at.after(self.settings.shutdown) <= then => {
                self.settings.lists_gone.then_some(VmState::Gone)
            }
            Some(ended_at) if ended_at <= then => Some(VmState::Ending),
            _ => Some(if vm.is_stopped { VmState::Stopped } else { VmState::Live }),
        }
    }

    /// Removes a VM without notice.
    pub fn vanish(&mut self, now: Micros, vm: u64) {
        if let Some(vm) = self.vms.get_mut(&vm) {
            vm.ends_at = Some(now);
        }
    }

    /// Fails the rack of `node`. The rack's VMs disappear, and no new VM is created there until `repair_racks` is
    /// called.
    pub fn fail_rack(&mut self, now: Micros, node: NodeId) {
        let rack = self.rack_number(node);
        self.failed_rack = Some(rack);
        let racks = self.settings.racks.max(1);
        for vm in self.vms.values_mut().filter(|vm| vm.node.0 % racks == rack) {
            vm.ends_at = Some(now);
        }
    }

    pub fn repair_racks(&mut self) {
        self.failed_rack = None;
    }

    fn rack_number(&self, node: NodeId) -> u64 {
        node.0 % self.settings.racks.max(1)
    }

    /// Announces that VM `id` will be evicted after `notice`. If `is_real` is `false`, the VM stays nevertheless.
    pub fn evict(&mut self, now: Micros, id: u64, notice: Micros, is_real: bool) {
        let until = now.after(notice);
        if let Some(vm) = self.vms.get_mut(&id) {
            self.notices.insert(id, until);
            if is_real {
                vm.ends_at = Some(vm.ends_at.map_or(until, |ends_at| ends_at.min(until)));
                vm.end.get_or_insert(VmEnd::Evicted);
            }
        }
    }

    fn describe(&self, now: Micros, id: u64, state: VmState) -> ListedVm {
        let Vm { node, has_joined, .. } = self.vms[&id];
        ListedVm {
            end: if state == VmState::Live { None } else { self.vms[&id].end.clone() },
            id: id.to_string(),
            unbilled_for: None,
            node,
            state,
            zone: node
                .0
                .checked_rem(self.settings.racks)
                .map(|rack| format!("rack-{rack}"))
                .unwrap_or_default(),
            // An agent derives its address from its node. Until one of a node's VMs has joined, none of them shows an
            // address.
            address: match (has_joined, self.joined.contains(&node)) {
                (true, _) => format!("{node}.nodes"),
                (false, true) => format!("{id}.doubles"),
                (false, false) => String::new(),
            },
            notice: self.notices.get(&id).map(|until| Millis(until.since(now).0.div_ceil(1000))),
        }
    }

    /// Lists the VMs as they were `list_lag` ago.
    ///
    /// # Errors
    /// If no answer came.
    pub fn list(&mut self, now: Micros) -> Result<Vec<ListedVm>, CloudError> {
        if self.random.chance(self.settings.list_fails) {
            self.tally.failed_lists += 1;
            return if self.random.flip() { Ok(Vec::new()) } else { Err(CloudError::TimedOut) };
        }
        let then = now.since(self.settings.list_lag);
        let is_stale = self.vms.values().any(|vm| vm.billed_since > then || vm.ended_at > Some(then));
        let listed = self
            .vms
            .iter()
            .filter_map(|(id, vm)| Some(self.describe(now, *id, self.find_state(vm, then)?)))
            .collect();
        self.tally.stale_lists += u64::from(is_stale);
        Ok(listed)
    }

    /// Returns the VMs that exist and are billed, with their IDs.
    pub fn existing_vms(&self) -> impl Iterator<Item = (u64, &Vm)> {
        self.vms.iter().filter(|(_, vm)| vm.ended_at.is_none()).map(|(id, vm)| (*id, vm))
    }

    /// Returns the time at which the next VM boots or disappears, if any.
    pub fn next_at(&self) -> Option<Micros> {
        self.existing_vms().filter_map(|(_, vm)| [vm.boots_at, vm.ends_at].into_iter().flatten().min()).min()
    }

    /// Advances the cloud to `now`, and returns an event for each VM that booted or disappeared since the last call.
    pub fn advance(&mut self, now: Micros) -> Vec<CloudEvent> {
        let mut events = Vec::new();
        for (id, vm) in self.vms.iter_mut().filter(|(_, vm)| vm.ended_at.is_none()) {
            if vm.ends_at.is_some_and(|ends_at| ends_at <= now) {
                vm.ended_at = Some(now);
                vm.boots_at = None;
                events.push(CloudEvent::Gone { vm: *id });
            } else if vm.boots_at.take_if(|boots_at| *boots_at <= now).is_some() {
                vm.has_joined = self.joined.insert(vm.node);
                // A duplicate VM that cannot join powers off, unless it hangs.
                vm.is_stopped = !vm.has_joined && self.random.flip();
                events.extend(vm.has_joined.then_some(CloudEvent::Booted { vm: *id, node: vm.node }));
            }
        }
        let then = now.since(self.settings.list_lag).since(self.settings.shutdown).since(Micros::seconds(20));
        self.vms.retain(|_, vm| vm.ended_at.is_none_or(|ended_at| ended_at > then));
        events
    }

    /// Starts an outage in which requests fail with `why`, or ends the outage if `why` is `None`.
    pub fn set_scarce(&mut self, why: Option<CloudError>) {
        self.scarce = why;
    }

    pub fn tally(&self) -> CloudTally {
        self.tally
    }

    /// Ends all faults of the cloud. Listings still lag behind.
    pub fn end_faults(&mut self) {
        self.scarce = None;
        self.failed_rack = None;
        self.is_zone_out = false;
        let none = CloudSettings {
            refuses: 0,
            never_boots: 0,
            create_times_out: 0,
            creates_twice: 0,
            delete_ignored: 0,
            confirms_falsely: 0,
            list_fails: 0,
            ..self.settings
        };
        self.settings = none;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cloud(settings: CloudSettings) -> Cloud {
        Cloud::new(settings, Random::new(1))
    }

    fn no_faults() -> CloudSettings {
        CloudSettings {
            boot: Micros::seconds(20),
            delete: Micros::seconds(5),
            list_lag: Micros::seconds(3),
            never_boots: 0,
            create_times_out: 0,
            creates_twice: 0,
            delete_ignored: 0,
            confirms_falsely: 0,
            refuses: 0,
            list_fails: 0,
            lists_gone: false,
            shutdown: Micros(0),
            racks: 2,
        }
    }

    fn create(cloud: &mut Cloud, at: u64, node: u64) -> Result<u64, CloudError> {
        cloud.create(Micros::seconds(at), NodeId(node), ZONES[0]).map(|vm| vm.id.parse().expect("a number"))
    }

    #[test]
    fn vms_boot_and_disappear_and_listings_lag() {
        let mut cloud = cloud(no_faults());
        let vm = create(&mut cloud, 10, 7).expect("a VM is available");
        let listed = |cloud: &mut Cloud, at| cloud.list(at).expect("a listing").len();
        assert_eq!(listed(&mut cloud, Micros::seconds(12)), 0);
        assert_eq!(
            cloud.delete(Micros::seconds(12), vm),
            Ok(true),
            "the cloud denies a VM that it does not list yet"
        );
        assert_eq!(cloud.look_up(Micros::seconds(12), vm), None);
        assert_eq!(listed(&mut cloud, Micros::seconds(13)), 1);
        let boots_at = cloud.next_at().expect("the VM boots");
        assert_eq!(cloud.advance(boots_at), [CloudEvent::Booted { vm, node: NodeId(7) }]);
        assert_eq!(cloud.delete(boots_at, vm), Ok(false));
        let ends_at = cloud.next_at().expect("the VM disappears");
        assert_eq!(cloud.advance(ends_at), [CloudEvent::Gone { vm }]);
        assert_eq!((cloud.existing_vms().count(), listed(&mut cloud, ends_at)), (0, 1));
        assert_eq!(listed(&mut cloud, ends_at.after(Micros::seconds(3))), 0);
    }

    #[test]
    fn an_ended_vm_has_its_reason_until_the_cloud_forgets_it() {
        let mut cloud = cloud(CloudSettings { lists_gone: true, ..no_faults() });
        let vm = create(&mut cloud, 0, 1).expect("a VM is available");
        cloud.evict(Micros::seconds(1), vm, Micros(0), true);
        cloud.advance(Micros::seconds(1));
        let found = cloud.look_up(Micros::seconds(9), vm).expect("the VM is still known");
        assert_eq!((found.state, found.end), (VmState::Gone, Some(VmEnd::Evicted)));

        let later = Micros::seconds(100);
        cloud.advance(later);
        assert_eq!((cloud.look_up(later, vm), cloud.delete(later, vm)), (None, Err(CloudError::Refused)));
    }

    #[test]
    fn a_failed_rack_loses_its_vms_and_creates_no_new_ones() {
        let mut cloud = cloud(no_faults());
        let [there, other] = [2, 3].map(|node| create(&mut cloud, 0, node).expect("a VM is available"));
        cloud.fail_rack(Micros::seconds(1), NodeId(4));
        assert_eq!(cloud.advance(Micros::seconds(1)), [CloudEvent::Gone { vm: there }]);
        assert_eq!(create(&mut cloud, 1, 6), Err(CloudError::StockOut));
        assert!(create(&mut cloud, 1, 7).is_ok() && cloud.existing_vms().any(|(vm, _)| vm == other));
        cloud.repair_racks();
        assert!(create(&mut cloud, 1, 6).is_ok());
    }

    #[test]
    fn a_timed_out_create_can_make_two_vms_of_which_one_joins() {
        let all = 1_000_000;
        let mut cloud = cloud(CloudSettings { create_times_out: all, creates_twice: all, ..no_faults() });
        assert_eq!(create(&mut cloud, 0, 1), Err(CloudError::TimedOut));
        assert_eq!((cloud.advance(Micros::seconds(3600)).len(), cloud.existing_vms().count()), (1, 2));
    }

    #[test]
    fn an_eviction_follows_its_notice_unless_the_notice_is_false() {
        let mut cloud = cloud(no_faults());
        let [first, second] = [1, 2].map(|node| create(&mut cloud, 0, node).expect("a VM is available"));
        let at = Micros::seconds(500);
        cloud.advance(at);
        cloud.evict(at, first, Micros::seconds(30), true);
        cloud.evict(at, second, Micros::seconds(10), false);
        let notices: Vec<_> = cloud.list(at).expect("a listing").iter().map(|vm| vm.notice).collect();
        assert_eq!(notices, [Some(Millis::seconds(30)), Some(Millis::seconds(10))]);
        assert_eq!(cloud.advance(Micros::seconds(529)), []);
        assert_eq!(cloud.advance(Micros::seconds(530)), [CloudEvent::Gone { vm: first }]);
    }
}
