//! Compares the nodes of the state with the VMs that are known, and takes the next step for each.

use super::calls::{CallFailure, CallLimiter, CloudCall, FailureKind, ListedVm, Pacing, VmEnd, VmState};
use super::known_vm::KnownVm;
use super::spread::ZoneSpread;
use super::zones::{Market, ZoneHistory, find_recent, market};
use crate::command::PoolSettings;
use crate::ids::{NodeId, PoolId};
use crate::input::ProviderEvent;
use crate::limits::agreed;
use crate::mutants::{self, Mutant};
use crate::policy::Scarcity;
use crate::resources::Tier;
use crate::state::State;
use crate::state::nodes::{Draining, Node, NodePhase};
use crate::time::Millis;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of VMs that a problem's message names.
const NAMED_VMS: usize = 5;

/// The settings that the reconciler needs for one pool of its account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RentingPool {
    /// The pool's zones in order of preference, or a single empty name if the cloud chooses.
    pub zones: Vec<String>,
    /// The time within which a node must be ready, counted from the request for it.
    pub boot_timeout: Millis,
    /// Whether all the pool's VMs must be in one zone, because the network between them does not cross zones.
    pub is_one_zone: bool,
}

/// The output of `Reconciler::step`: the calls to make, and the events to report.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reconciled {
    pub calls: Vec<CloudCall>,
    /// The events that the driver passes to the core, each as an `Input::Provider`.
    pub events: Vec<(NodeId, ProviderEvent)>,
}

/// Keeps the VMs of one account in line with the state, for one term of one leader.
#[derive(Debug)]
pub struct Reconciler {
    pub(super) pacing: Pacing,
    pub(super) limiter: CallLimiter,
    pub(super) zones: ZoneHistory,
    pub(super) nodes: BTreeMap<NodeId, NodeRental>,
    /// The known VMs, by the cloud's id. A VM leaves this table only after the cloud has reported that it is gone.
    pub(super) vms: BTreeMap<String, KnownVm>,
    /// The zone of each pool that must stay in one, while it has VMs or requests. Each step derives it again.
    home_zones: BTreeMap<PoolId, String>,
    /// The zones of the low-priority VMs. Each step that may request one derives it again.
    spread: ZoneSpread,
    pub(super) listing: Listing,
    pub(super) delete_failure: Option<(String, String)>,
    pub(super) next: Reconciled,
    has_stepped: bool,
}

#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) requested_at: Option<Millis>,
    pub(super) is_in_flight: bool,
    /// Whether the next listing is due immediately.
    pub(super) is_urgent: bool,
    /// The nodes whose create calls got a response while the listing was in flight. Timestamps could not show this,
    /// because the clock may not advance between steps.
    pub(super) responded: BTreeSet<NodeId>,
    /// The time at which the last successful listing was requested.
    pub(super) complete: Option<Millis>,
    /// The same for the last listing that succeeded, or that failed in the cloud itself.
    pub(super) tried: Option<Millis>,
    pub(super) failure: Option<CallFailure>,
    swept: Option<Millis>,
}

#[derive(Debug, Default)]
pub(super) struct NodeRental {
    /// The market of the last request for a VM, and the time at which the request was made.
    pub(super) request: Option<(Market, Millis)>,
    pub(super) is_in_flight: bool,
    /// The time of the last request that may have created a VM about which nothing is known.
    pub(super) uncertain: Option<Millis>,
    /// The time at which the request that is being retried first failed.
    pub(super) failing_since: Option<Millis>,
    /// Whether the VM has been reported to the core.
    pub(super) is_announced: bool,
    /// The reason why the node has failed, if that was reported to the core or will be once the boot log is read.
    pub(super) failure: Option<String>,
    is_evicted: bool,
    is_billing_ended: bool,
    is_gone: bool,
}

/// A node with its pool and its VMs, without leftovers.
struct NodeVms<'a> {
    id: NodeId,
    node: &'a Node,
    settings: &'a PoolSettings,
    pool: &'a RentingPool,
    evicted: Option<&'a BTreeMap<String, Millis>>,
    vms: Vec<ListedVm>,
}

impl NodeVms<'_> {
    fn live(&self) -> impl Iterator<Item = &ListedVm> {
        self.vms.iter().filter(|vm| vm.state == VmState::Live)
    }
}

impl Reconciler {
    /// Creates a reconciler that knows of no VM yet.
    pub fn new(pacing: Pacing) -> Reconciler {
        Reconciler {
            pacing,
            limiter: CallLimiter::default(),
            zones: ZoneHistory::default(),
            nodes: BTreeMap::new(),
            vms: BTreeMap::new(),
            home_zones: BTreeMap::new(),
            spread: ZoneSpread::default(),
            listing: Listing::default(),
            delete_failure: None,
            next: Reconciled::default(),
            has_stepped: false,
        }
    }

    /// Returns the account's current problem, if any: why the last listing failed, or what is wrong with the deletion
    /// of VMs that still exist.
    pub fn problem(&self) -> Option<String> {
        let stays = |vm: &String| self.vms.get(vm).is_some_and(KnownVm::exists);
        let deleting = self.delete_failure.as_ref().filter(|(vm, _)| stays(vm));
        let listing = self.listing.failure.as_ref().map(|failure| format!("VMs cannot be listed: {failure}"));
        listing
            .or(deleting.map(|(vm, failure)| format!("{vm} cannot be deleted: {failure}")))
            .or_else(|| self.stuck_deletions())
    }

    fn stuck_deletions(&self) -> Option<String> {
        let listed = self.listing.complete?;
        let mut stuck = self.vms.values().filter_map(|known| known.problem(listed, &self.pacing));
        let named = stuck.by_ref().take(NAMED_VMS).collect::<Vec<_>>().join("; ");
        let more = match stuck.count() {
            0 => String::new(),
            more => format!("; and {more} more"),
        };
        (!named.is_empty())
            .then(|| format!("{named}{more}. The request is repeated; check the cloud's console, and forget the node if its VM is gone"))
    }

    /// Takes the next step for each node of `pools` and for each VM, and returns the resulting calls and events.
    ///
    /// Call this after each response, and several times within each [`Pacing::list_busy`] interval. `now` is the
    /// cluster time.
    pub fn step(&mut self, now: Millis, state: &State, pools: &BTreeMap<PoolId, RentingPool>) -> Reconciled {
        let nodes = || state.nodes().filter(|(_, node)| pools.contains_key(&node.pool));
        if !self.has_stepped {
            self.has_stepped = true;
            for (id, node) in nodes() {
                self.inherit(now, state, id, node);
            }
        }
        self.drop_removed_nodes(state);
        self.list(now, nodes().any(|(_, node)| !node.is_up() || node.phase == EVICTED));
        let mut by_node: BTreeMap<NodeId, Vec<ListedVm>> = BTreeMap::new();
        for vm in self.vms.values().map(|known| known.vm.clone()).collect::<Vec<_>>() {
            if is_unwanted(state, &vm) {
                self.delete(now, &vm, now);
            } else if vm.state != VmState::Leftover {
                by_node.entry(vm.node).or_default().push(vm);
            }
        }
        self.home_zones = self.find_home_zones(state, pools, &by_node);
        self.spread = self.find_spread(state, pools, &by_node);
        // Nodes are visited in request order, so old VMs are deleted before new VMs use up the allowed API calls.
        for (id, node) in nodes() {
            let (Some(settings), Some(pool)) = (state.pool(node.pool), pools.get(&node.pool)) else {
                continue;
            };
            let vms = by_node.remove(&id).unwrap_or_default();
            let evicted = state.rentals().pool(node.pool).map(|rented| &rented.evicted);
            self.step_node(now, &NodeVms { id, node, settings: &settings.settings, pool, evicted, vms });
        }
        self.look_up(now);
        std::mem::take(&mut self.next)
    }

    /// Drops the nodes that the state no longer has. If an operator has forgotten one, its VMs are dropped too, until a
    /// listing shows them.
    fn drop_removed_nodes(&mut self, state: &State) {
        let nodes = &self.nodes;
        let is_forgotten =
            |id: NodeId| state.node(id).is_none() && nodes.get(&id).is_some_and(|rental| !rental.is_gone);
        self.vms.retain(|_, known| !is_forgotten(known.vm.node));
        self.nodes.retain(|id, _| state.node(*id).is_some());
    }

    /// Looks up the VMs that the last listing has not shown, with the calls that the rate limiter still allows.
    fn look_up(&mut self, now: Millis) {
        for (id, known) in &mut self.vms {
            if known.is_lookup_due(now) && self.limiter.admit(now, &self.pacing) {
                known.on_lookup_requested(now);
                self.next.calls.push(CloudCall::Describe { vm: id.clone() });
            }
        }
    }

    fn has_request_in_flight(&self, wanted: &Market) -> bool {
        let in_flight = self.nodes.values().filter(|rental| rental.is_in_flight);
        in_flight.filter_map(|rental| rental.request.as_ref()).any(|(requested, _)| requested == wanted)
    }

    /// Adopts a node from the previous leader, which may have requested a VM for it without recording that.
    fn inherit(&mut self, now: Millis, state: &State, id: NodeId, node: &Node) {
        self.rental(id).uncertain = Some(now);
        if let Some(known) = state.rentals().vm(id).filter(|known| !known.id.is_empty()) {
            self.rental(id).is_announced = true;
            let zone = node.domain.to_string();
            let address = String::new();
            let vm = ListedVm {
                id: known.id.clone(),
                node: id,
                state: VmState::Live,
                zone,
                address,
                notice: None,
                end: None,
                unbilled_for: None,
            };
            let settles = node.since.after(self.pacing.denial);
            self.vms.insert(vm.id.clone(), KnownVm::new(vm, settles));
        }
    }

    pub(super) fn rental(&mut self, node: NodeId) -> &mut NodeRental {
        self.nodes.entry(node).or_default()
    }

    pub(super) fn notify(&mut self, node: NodeId, event: ProviderEvent) {
        self.next.events.push((node, event));
    }

    /// Queues `call` if the rate limiter allows it, and returns whether it did. Otherwise a later step comes to the
    /// same decision.
    fn call(&mut self, now: Millis, call: CloudCall) -> bool {
        let is_admitted = self.limiter.admit(now, &self.pacing);
        if is_admitted {
            self.next.calls.push(call);
        }
        is_admitted
    }

    fn list(&mut self, now: Millis, is_busy: bool) {
        let is_deleting = self.vms.values().any(KnownVm::is_being_deleted);
        let every = if is_busy || is_deleting { self.pacing.list_busy } else { self.pacing.list_idle };
        let is_due = |last: Option<Millis>, every| last.is_none_or(|last| now.since(last) >= every);
        let with_leftovers = is_due(self.listing.swept, self.pacing.sweep);
        if !self.listing.is_in_flight
            && (self.listing.is_urgent || is_due(self.listing.requested_at, every))
            && self.call(now, CloudCall::List { with_leftovers })
        {
            self.listing.requested_at = Some(now);
            self.listing.is_in_flight = true;
            self.listing.is_urgent = false;
            if with_leftovers {
                self.listing.swept = Some(now);
            }
        }
    }

    /// Requests the deletion of `vm`, which has been unwanted since the time `since`, if a request is due.
    fn delete(&mut self, now: Millis, vm: &ListedVm, since: Millis) {
        if self.vms.get(&vm.id).is_some_and(|known| known.may_delete(now))
            && self.call(now, CloudCall::Delete { vm: vm.id.clone() })
            && let Some(known) = self.vms.get_mut(&vm.id)
        {
            known.on_delete_requested(now, since);
        }
    }

    fn step_node(&mut self, now: Millis, rented: &NodeVms<'_>) {
        if let Some(vm) =
            rented.live().next().or(rented.vms.first()).filter(|_| !self.rental(rented.id).is_in_flight)
        {
            self.announce(vm, Millis::NEVER);
        }
        let first_event = self.next.events.len();
        match rented.node.phase {
            NodePhase::Leaving => self.release(now, rented),
            NodePhase::Unusable { .. } => {}
            _ if self.rental(rented.id).failure.is_some() => {}
            NodePhase::Requested | NodePhase::Booting if rented.vms.is_empty() => self.create(now, rented),
            NodePhase::Requested | NodePhase::Booting => self.expect_join(now, rented),
            NodePhase::Ready | NodePhase::Draining { .. } | NodePhase::Cordoned { .. } => {
                self.keep(now, rented)
            }
        }

        // This goes first, because the end of a node brings its cost up to date.
        if let Some(ago) = self.take_billing_end(rented) {
            self.next.events.insert(first_event, (rented.id, ProviderEvent::BillingEnded { ago }));
        }
    }

    /// Returns the time since the cloud stopped billing a node's VMs, once. The node must be ending, since a listing
    /// may show only a duplicate of its VM.
    fn take_billing_end(&mut self, rented: &NodeVms<'_>) -> Option<Millis> {
        let ago =
            rented.vms.iter().map(|vm| vm.unbilled_for.filter(|_| vm.state != VmState::Live)).min()??;
        let rental = self.rental(rented.id);
        let is_ending = rental.failure.is_some() || rented.node.phase == NodePhase::Leaving;
        if !is_ending || rental.is_in_flight || rental.is_billing_ended {
            return None;
        }
        rental.is_billing_ended = true;
        Some(ago)
    }

    /// Reports to the core that a node's VM was created, unless that was already reported.
    pub(super) fn announce(&mut self, vm: &ListedVm, ago: Millis) {
        if !self.rental(vm.node).is_announced {
            self.rental(vm.node).is_announced = true;
            self.notify(vm.node, ProviderEvent::Created { vm: vm.id.clone(), ago });
            if !vm.zone.is_empty() {
                self.notify(vm.node, ProviderEvent::Placed { domain: vm.zone.clone() });
            }
        }
    }

    fn create(&mut self, now: Millis, rented: &NodeVms<'_>) {
        let repeat = self.pacing.repeat();
        let listed = self.listing.tried;
        let rental = self.nodes.entry(rented.id).or_default();
        let has_looked = listed.is_some_and(|at| rental.uncertain.is_none_or(|uncertain| at >= uncertain));
        let refusal = self.listing.failure.as_ref().filter(|failure| match failure.kind {
            FailureKind::Uncertain => false,
            // The rate limiter already delays the request, which reports the throttling itself if that lasts.
            FailureKind::Throttled { .. } => !has_looked,
            // Create no VM while the cloud refuses listings, because it would refuse to look that VM up too.
            FailureKind::Refused | FailureKind::StockOut | FailureKind::Quota(_) => true,
        });
        if let Some(failure) = refusal
            && !rental.is_in_flight
            && now.since(rented.node.requested) >= self.pacing.list_idle
        {
            let reason = format!("VMs cannot be listed: {failure}");
            let is_throttled = matches!(failure.kind, FailureKind::Throttled { .. });
            return self.fail(rented.id, reason, is_throttled.then_some(Scarcity::Throttled));
        }
        let is_backing_off = rental.failing_since.is_some()
            && rental.request.as_ref().is_some_and(|(_, at)| now.since(*at) < repeat);
        if rental.is_in_flight || !has_looked || is_backing_off || refusal.is_some() {
            return;
        }
        // Retry in the same zone, because only an identical request is safe to repeat.
        let same =
            rental.request.as_ref().filter(|_| rental.failing_since.is_some()).map(|((_, _, zone), _)| zone);
        let home = self.home_zones.get(&rented.node.pool);
        let zones = home.map_or(&rented.pool.zones[..], std::slice::from_ref);
        let chosen = if rented.pool.is_one_zone {
            self.zones.choose_for_whole_pool(rented.settings, zones, rented.evicted, now)
        } else {
            let rank = |zone: &str| self.spread.rank(rented.node.pool, zone);
            self.zones.choose(rented.settings, zones, rented.evicted, now, &rank)
        };
        let Some(zone) = same.or(chosen).cloned() else {
            // Wait for the other requests in this zone. If they fail too, the whole pool can try the next zone.
            if home.is_some_and(|zone| self.has_request_in_flight(&market(rented.settings, zone))) {
                return;
            }
            let why = if home.is_some() {
                "the pool's fast network needs all its VMs in one zone, and "
            } else {
                ""
            };
            let reason = format!("{why}{}", self.zones.reason(rented.settings, zones));
            return self.fail(rented.id, reason, Some(Scarcity::Stock));
        };
        let request = Some((market(rented.settings, &zone), now));
        if self.call(now, CloudCall::Create { node: rented.id, zone: zone.clone() }) {
            self.spread.add(rented.node.pool, &zone);
            if rented.pool.is_one_zone {
                self.home_zones.entry(rented.node.pool).or_insert(zone);
            }
            let rental = self.rental(rented.id);
            rental.request = request;
            rental.is_in_flight = true;
        }
    }

    pub(super) fn fail(&mut self, node: NodeId, reason: String, scarce: Option<Scarcity>) {
        self.rental(node).failure = Some(reason.clone());
        self.notify(
            node,
            match scarce {
                Some(scarce) => ProviderEvent::Refused { scarce, reason },
                None => ProviderEvent::Failed { reason },
            },
        );
    }

    /// Waits for a node's VM to join, and fails the node if the VM stops or times out. If there are two VMs, both are kept
    /// until one has joined.
    fn expect_join(&mut self, now: Millis, rented: &NodeVms<'_>) {
        let Some(vm) =
            rented.live().next().or(rented.vms.first()).filter(|_| !self.rental(rented.id).is_in_flight)
        else {
            return;
        };
        if vm.state != VmState::Live && self.report_taken_back(now, rented, vm) {
            return;
        }
        self.pass_on_notice(rented, vm);
        // The previous leader's request may take effect after the current leader has chosen another zone.
        if let Some(home) = self.home_zones.get(&rented.node.pool)
            && !vm.zone.is_empty()
            && vm.zone != *home
        {
            let reason =
                format!("VM {} is in zone {}, but the pool's fast network is in {home}", vm.id, vm.zone);
            return self.fail(rented.id, reason, None);
        }
        let reason = if vm.state != VmState::Live {
            format!("VM {} stopped before it joined", vm.id)
        } else if now.since(rented.node.requested) >= rented.pool.boot_timeout {
            format!("VM {} did not join within {} (`boot_timeout`)", vm.id, rented.pool.boot_timeout)
        } else {
            return;
        };
        if self.call(now, CloudCall::ReadBootLog { node: rented.id, vm: vm.id.clone() }) {
            let rental = self.rental(rented.id);
            rental.failure = Some(reason);
            // The zone may be at fault, as when its subnet has no route to the controllers.
            let requested = rental.request.as_ref().map(|(market, _)| market.clone());
            self.zones.distrust(requested.unwrap_or_else(|| market(rented.settings, &vm.zone)), now);
        }
    }

    /// Reports a VM that has ended before it joined, if the cause is the cloud's lack of capacity or quota and not a failed
    /// boot. Returns whether it is.
    fn report_taken_back(&mut self, now: Millis, rented: &NodeVms<'_>, vm: &ListedVm) -> bool {
        let market = market(rented.settings, &vm.zone);
        let reopens = now.after(self.pacing.stock_out);
        if let Some(VmEnd::Shortage(message)) = &vm.end {
            let reason = format!("the cloud found no capacity for VM {}: {message}", vm.id);
            // Such a zone costs the pool a node and a back-off each time, so it stays the last choice after it reopens.
            self.zones.distrust(market.clone(), now);
            self.zones.close(market, reopens, message.clone());
            self.fail(rented.id, reason, Some(Scarcity::Stock));
            return true;
        }
        if let Some(VmEnd::Quota(message)) = &vm.end {
            let reason = format!("the account has no quota for VM {}: {message}", vm.id);
            self.fail(rented.id, reason, Some(Scarcity::Region));
            return true;
        }

        // Azure deletes an evicted VM without a trace.
        let has_vanished = self.vms.get(&vm.id).is_some_and(KnownVm::has_vanished);
        let is_evicted =
            vm.end == Some(VmEnd::Evicted) || (has_vanished && rented.settings.tier == Tier::LowPriority);
        if is_evicted {
            let reason = format!("VM {} was evicted before it joined", vm.id);
            // Each boot is billed, so a zone that evicts again counts as out of stock.
            if find_recent(rented.evicted.and_then(|all| all.get(&vm.zone)), now).is_some() {
                self.zones.close(market, reopens, reason.clone());
            }
            self.rental(rented.id).failure = Some(reason);
            self.notify(rented.id, ProviderEvent::Evicted { notice: Millis(0) });
        }
        is_evicted
    }

    fn pass_on_notice(&mut self, rented: &NodeVms<'_>, vm: &ListedVm) {
        if let Some(notice) = vm.notice
            && !self.rental(rented.id).is_evicted
        {
            self.rental(rented.id).is_evicted = true;
            self.notify(rented.id, ProviderEvent::Evicted { notice: notice.max(Millis(1)) });
        }
    }

    fn keep(&mut self, now: Millis, rented: &NodeVms<'_>) {
        // The agent has reported its address. A VM with a different address is a duplicate that can no longer join.
        let is_joined = |vm: &&ListedVm| {
            mutants::is(Mutant::KeepFirstDouble)
                || (!vm.address.is_empty() && *vm.address == *rented.node.address)
        };
        let only = rented.vms.first().filter(|vm| rented.vms.len() == 1 && vm.address.is_empty());
        let joined = rented.vms.iter().find(is_joined).or(only).filter(|_| !mutants::is(Mutant::KeepDoubles));
        let is_duplicate = |vm: &ListedVm| {
            joined.is_some_and(|joined| !vm.address.is_empty() && joined.address != vm.address)
        };
        for vm in &rented.vms {
            let is_early = vm.notice.is_some() && mutants::is(Mutant::DeleteAtNotice);
            if is_duplicate(vm) || vm.state == VmState::Stopped || is_early {
                self.delete(now, vm, now);
            } else if vm.state == VmState::Live {
                self.pass_on_notice(rented, vm);
            }
        }
        // A terminated duplicate may be listed before the VM that joined, so also check that no live VM could be the
        // node.
        let ended = joined.filter(|vm| vm.state != VmState::Live && rented.live().all(is_duplicate));
        if let Some(vm) = ended {
            self.report_end(rented, vm);
        }
    }

    /// Reports the end of a VM that had joined.
    fn report_end(&mut self, rented: &NodeVms<'_>, vm: &ListedVm) {
        let mut reason = format!("VM {} was stopped or deleted in its cloud", vm.id);
        let event = match (&vm.end, rented.settings.tier) {
            (Some(VmEnd::Storage(message)), _) => {
                let message: String =
                    message.chars().filter(|c| !c.is_control()).take(agreed::REASON).collect();
                reason = format!("VM {} was ended for what its runs used: {message}", vm.id);
                ProviderEvent::Overused { reason: reason.clone() }
            }
            (Some(VmEnd::Memory(suspects)), _) => {
                reason = format!("VM {} ran out of memory", vm.id);
                ProviderEvent::OutOfMemory { reason: reason.clone(), suspects: suspects.clone() }
            }
            (Some(VmEnd::Evicted), _) | (_, Tier::LowPriority) => {
                ProviderEvent::Evicted { notice: Millis(0) }
            }
            (Some(VmEnd::Shortage(_) | VmEnd::Quota(_)) | None, Tier::Dedicated) => {
                ProviderEvent::Failed { reason: reason.clone() }
            }
        };
        self.rental(rented.id).failure = Some(reason);
        self.notify(rented.id, event);
    }

    fn release(&mut self, now: Millis, rented: &NodeVms<'_>) {
        let max = if mutants::is(Mutant::KeepDoubles) { 1 } else { usize::MAX };
        for vm in rented.vms.iter().take(max) {
            self.delete(now, vm, rented.node.since);
        }
        let settle = self.pacing.settle;
        let listed = self.listing.complete;
        let rental = self.rental(rented.id);
        // One listed VM is enough to be certain, because a duplicate that is listed later is deleted as an orphan.
        let is_certain =
            !rented.vms.is_empty() || rental.uncertain.is_none_or(|at| listed >= Some(at.after(settle)));
        let is_gone = rented.vms.iter().all(|vm| !vm.state.is_billed()) || mutants::is(Mutant::GoneWhenAsked);
        if is_gone && is_certain && !rental.is_in_flight && !rental.is_gone {
            rental.is_gone = true;
            self.notify(rented.id, ProviderEvent::Gone);
        }
    }
}

pub(super) const EVICTED: NodePhase = NodePhase::Draining { why: Draining::Evicted };

/// Returns `true` if `vm`, which may be a leftover, is an orphan. A node id that `state` has not assigned yet may come
/// from a later leader.
fn is_unwanted(state: &State, vm: &ListedVm) -> bool {
    match state.node(vm.node) {
        Some(node) => vm.state == VmState::Leftover && !node.is_coming(),
        None => state.has_been(vm.node) || vm.state == VmState::Stopped,
    }
}
