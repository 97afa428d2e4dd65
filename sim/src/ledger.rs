//! Simulates the cost ledger and the spending limits. There is one controller with a wrong clock and long outages, and
//! a cloud that confirms deletions falsely, forgets them, or takes minutes for them.
//!
//! The main simulation shows that replicas apply the same entries, so one controller is enough here.

mod controller;
mod promises;

use crate::cloud::{Cloud, CloudSettings};
use crate::verdict::SimulationVerdict;
use controller::RentingController;
use promises::MoneyPromises;
use tidegate_scheduler::Input;
use tidegate_scheduler::command::{
    AccountTerms, ClientCommand, PoolSettings, RentalCommand, RentalTerms, SpendingLimits, Submit,
};
use tidegate_scheduler::ids::{ContentId, NodeId};
use tidegate_scheduler::message::{End, FromWorker};
use tidegate_scheduler::resources::{Need, Resources, Tier, VmSize};
use tidegate_scheduler::state::nodes::NodePhase;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::{Micros, Random};

const TICK: Micros = Micros::seconds(1);
/// The number of ticks for which the controller runs.
const TICKS: u32 = 1200;
const ACCOUNT: &str = "cloud";
/// The cost of a VM for a second, in millionths of a US dollar.
const SECOND_PRICE: u64 = 1000;
const HOURLY_PRICE: u64 = 3600 * SECOND_PRICE;
const GRACE: Millis = Millis::seconds(10);

struct LedgerWorld {
    now: Micros,
    random: Random,
    cloud: Cloud,
    controller: RentingController,
    promises: MoneyPromises,
    /// The error of the controller's wall clock, in microseconds.
    clock_error: i64,
    /// Whether an operator forgets nodes. One who always did would hide a reconciler that keeps them too long.
    has_operator: bool,
}

/// Simulates the cost ledger and the spending limits with `seed`, and returns whether their guarantees held.
pub fn simulate_ledger(seed: u64) -> SimulationVerdict {
    let mut world = LedgerWorld::new(seed);
    for _ in 0..TICKS {
        world.pass_time();
        world.make_move();
        world.run_agents();
        world.controller.reconcile(world.now, &mut world.cloud, &mut world.promises.broken);
        world.promises.check_vanished(world.now, world.controller.state(), &mut world.cloud);
        world.promises.check(world.now, &world.controller);
        if !world.promises.broken.is_empty() {
            return SimulationVerdict::Wrong { broken: world.promises.broken };
        }
    }
    SimulationVerdict::Kept
}

fn draw_cloud_settings(random: &mut Random) -> CloudSettings {
    CloudSettings {
        boot: Micros::seconds(random.between(2..=30)),
        delete: Micros::seconds(random.between(1..=5)),
        list_lag: Micros::seconds(random.below(4)),
        never_boots: 50_000,
        create_times_out: 0,
        creates_twice: 0,
        delete_ignored: 100_000,
        confirms_falsely: random.below(700_000) as u32,
        shutdown: Micros::seconds(if random.flip() { 300 } else { 0 }),
        refuses: 50_000,
        list_fails: 0,
        lists_gone: random.flip(),
        racks: 0,
    }
}

/// Returns the commands that create a cloud account and its pool. One of the two, chosen at random, gets `limits`.
fn set_up(limits: SpendingLimits, random: &mut Random) -> [RentalCommand; 2] {
    let mut both = [limits, SpendingLimits::default()];
    random.shuffle(&mut both);
    let capacity = Resources { vcpu: 1, ..Resources::default() };
    let size = VmSize { name: "s".into(), family: "s".into(), capacity, hourly_price_micros: HOURLY_PRICE };
    let settings = PoolSettings::new("pool", size, 5)
        .with_region(ACCOUNT.into())
        .with_tier(Tier::LowPriority)
        .with_min_instances(random.below(2) as u32)
        .with_idle_time_before_scale_down(Millis::seconds(random.below(20)));
    let account =
        AccountTerms { location: "here".into(), limits: both[0], max_vms: 20, ..AccountTerms::default() };
    [
        RentalCommand::SetAccount {
            account: ACCOUNT.into(),
            terms: account,
            cluster: "c".into(),
            key: vec![1],
        },
        RentalCommand::ApplyPool {
            settings,
            terms: RentalTerms { limits: both[1], ..RentalTerms::default() },
        },
    ]
}

impl LedgerWorld {
    fn new(seed: u64) -> LedgerWorld {
        let mut random = Random::stream(seed, "ledger");
        let limits = SpendingLimits {
            hourly: Some(random.between(1..=6) * HOURLY_PRICE),
            monthly: Some(random.scale(500..=50_000) * SECOND_PRICE),
            ..SpendingLimits::default()
        };
        let mut controller = RentingController::new();
        for command in set_up(limits, &mut random) {
            controller.request(Micros(0), ClientCommand::Rental(Box::new(command)));
        }
        let cloud = Cloud::new(draw_cloud_settings(&mut random), Random::stream(seed, "ledger's cloud"));
        LedgerWorld {
            now: Micros(0),
            has_operator: random.flip(),
            random,
            cloud,
            controller,
            promises: MoneyPromises::new(limits),
            clock_error: 0,
        }
    }

    fn pass_time(&mut self) {
        self.promises.bill(&self.cloud);
        self.now = self.now.after(TICK);
        self.cloud.advance(self.now);
    }

    fn make_move(&mut self) {
        match self.random.below(1000) {
            0..30 => {
                let submit = Submit::new(format!("r{}", self.now.0), Need::WholeNode, ContentId([0; 32]));
                self.controller
                    .request(self.now, ClientCommand::Submit(Box::new(Submit { grace: GRACE, ..submit })));
            }
            30..36 => {
                let vms: Vec<u64> = self.cloud.existing_vms().map(|(id, _)| id).collect();
                if let Some(vm) = self.random.pick(&vms) {
                    self.cloud.vanish(self.now, *vm);
                }
            }
            36..38 => self.cloud.are_deletions_stuck = true,
            38..46 => self.cloud.are_deletions_stuck = false,
            46..48 if self.clock_error == 0 => self.simulate_outage(),
            48..52 if self.clock_error == 0 => {
                let error = self.some_days() * if self.random.flip() { 1 } else { -1 };
                self.set_clock_error(error);
            }
            52..150 => {
                self.set_clock_error(0);
                self.promises.is_outage_false = false;
            }
            150..300 if self.has_operator => self.forget_a_node(),
            _ => {}
        }
        self.controller.step(self.now, Input::Wake);
    }

    /// Acts as an operator who sees in the cloud's console that the VM of a leaving node is gone.
    fn forget_a_node(&mut self) {
        let state = self.controller.state();
        let is_gone = |id: NodeId| {
            state.rentals().vm(id).is_some() && self.cloud.existing_vms().all(|(_, vm)| vm.node != id)
        };
        let gone = state
            .nodes()
            .find(|(id, node)| node.phase == NodePhase::Leaving && is_gone(*id))
            .map(|(id, _)| id);
        if let Some(node) = gone {
            let command = RentalCommand::Forget { node };
            self.controller.request(self.now, ClientCommand::Rental(Box::new(command)));
        }
    }

    fn some_days(&mut self) -> i64 {
        Micros::seconds(self.random.scale(1..=2000) * 24 * 3600).0.cast_signed()
    }

    fn set_clock_error(&mut self, error: i64) {
        self.controller.clock.jump_wall(error - self.clock_error);
        self.clock_error = error;
    }

    /// Turns the controller off for a random time, and restarts it, possibly with a clock that is ahead.
    fn simulate_outage(&mut self) {
        for _ in 0..self.random.scale(10..=3000) {
            self.pass_time();
            self.promises.excuse_unobserved(self.controller.state(), &self.cloud);
        }
        if self.random.flip() {
            let error = self.some_days();
            self.set_clock_error(error);
            self.promises.is_outage_false = true;
        }
        self.promises.record_restart(self.now, self.controller.state());
        self.controller.restart(self.now);
    }

    /// Sends the agents' heartbeats, and ends attempts at random. Every eighth run hangs, and ignores its notice too.
    fn run_agents(&mut self) {
        let joined = self.cloud.existing_vms().filter(|(_, vm)| vm.has_joined);
        let nodes: Vec<NodeId> = joined.map(|(_, vm)| vm.node).collect();
        let mut messages: Vec<_> = nodes.iter().map(|node| (*node, FromWorker::Heartbeat)).collect();
        for (fence, attempt) in self.controller.state().attempts() {
            let (end, mean_ticks) =
                if attempt.stopping.is_some() { (End::Stopped, 4) } else { (End::Succeeded, 40) };
            let hangs = attempt.slot.run.0.is_multiple_of(8);
            if nodes.contains(&attempt.node) && !hangs && self.random.below(mean_ticks) == 0 {
                let report = crate::agent::report(fence, end, Micros(0), Micros(0));
                messages.push((attempt.node, FromWorker::Ended(Box::new(report))));
            }
        }
        for (node, message) in messages {
            self.controller.receive(self.now, node, message);
        }
    }
}
