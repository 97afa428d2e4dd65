//! The decisions about instances, as single cases and in a seeded simulation.

use tidegate_scheduler::serving::InstancePhase::{Queued, Ready, Starting, Stopping};
use tidegate_scheduler::serving::{DeploymentFacts, InstanceFacts, InstancePhase, RecentNeed, ScaleRules};
use tidegate_scheduler::time::Millis;

const STEP: u64 = 500;
const IDLE: Millis = Millis::seconds(10);

fn deployment(min: u32, max: u32, surge: u32, instances: &[(u64, InstancePhase)]) -> DeploymentFacts {
    let instance = |&(build, phase)| InstanceFacts { build, phase, must_move: false, load: 0 };
    DeploymentFacts {
        rules: ScaleRules { min, max, target_load: 700, idle: IDLE, surge },
        latest: 2,
        proven: Some(2),
        is_rejected: false,
        failures: (0, Millis(0)),
        is_woken: false,
        must_end: false,
        instances: instances.iter().map(instance).collect(),
    }
}

fn decided(facts: &DeploymentFacts) -> String {
    let decision = facts.decide(Millis(0), &mut RecentNeed::default());
    format!("start {} of build {}, stop {:?}", decision.start, decision.build, decision.stop)
}

#[test]
fn an_old_instance_stops_after_its_successor_is_ready_unless_there_is_no_surge() {
    assert_eq!(decided(&deployment(2, 2, 1, &[(1, Ready), (1, Ready)])), "start 1 of build 2, stop []");
    assert_eq!(
        decided(&deployment(2, 2, 1, &[(1, Ready), (1, Ready), (2, Starting)])),
        "start 0 of build 2, stop []"
    );
    assert_eq!(
        decided(&deployment(2, 2, 1, &[(1, Ready), (1, Ready), (2, Ready)])),
        "start 1 of build 2, stop [1]"
    );
    assert_eq!(decided(&deployment(1, 1, 0, &[(1, Ready)])), "start 1 of build 2, stop [0]");
}

#[test]
fn an_idle_old_instance_stops_to_free_capacity_for_its_replacement() {
    let stops = |min, load| {
        let mut facts =
            DeploymentFacts { proven: Some(1), ..deployment(min, 1, 1, &[(1, Ready), (2, Queued)]) };
        facts.instances[0].load = load;
        let mut recent = RecentNeed::default();
        [0, 9, 11].map(|second| facts.decide(Millis::seconds(60 + second), &mut recent).stop)
    };
    assert_eq!(stops(0, 0), [vec![], vec![], vec![0]]);
    assert!(stops(0, 1).iter().chain(&stops(1, 0)).all(Vec::is_empty));
}

#[test]
fn a_rejected_build_is_rolled_back_and_repeated_failures_back_off() {
    let rejected = DeploymentFacts {
        proven: Some(1),
        is_rejected: true,
        ..deployment(2, 2, 1, &[(1, Ready), (2, Queued)])
    };
    assert_eq!(decided(&rejected), "start 1 of build 1, stop [1]");
    for (failures, ago, starts) in [(1, 0, 1), (2, 999, 0), (2, 1000, 1), (5, 7999, 0), (99, 600_000, 1)] {
        let facts = DeploymentFacts { failures: (failures, Millis(ago)), ..deployment(1, 1, 1, &[]) };
        assert_eq!(decided(&facts), format!("start {starts} of build 2, stop []"));
    }
}

#[test]
fn a_previously_healthy_deployment_that_is_down_backs_off_only_briefly() {
    let starts = |facts| decided(&DeploymentFacts { failures: (99, Millis::seconds(10)), ..facts });
    assert_eq!(starts(deployment(2, 2, 1, &[])), "start 2 of build 2, stop []");
    assert_eq!(starts(deployment(2, 2, 1, &[(2, Ready)])), "start 0 of build 2, stop []");
    assert_eq!(
        starts(DeploymentFacts { proven: None, ..deployment(2, 2, 1, &[]) }),
        "start 0 of build 2, stop []"
    );
}

/// A deployment with its users, nodes and leaders. A build fails to start if its number is a multiple of 3.
struct ServedWorld {
    facts: DeploymentFacts,
    recent: RecentNeed,
    now: Millis,
    /// Open requests, in thousandths.
    load: u64,
    /// When a leader last saw a request.
    requested_at: Millis,
    seed: u64,
    random: u64,
}

impl ServedWorld {
    fn random_below(&mut self, bound: u64) -> u64 {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % bound
    }

    fn disturb(&mut self) {
        let chosen = self.random_below(self.facts.instances.len().max(1) as u64) as usize;
        match (self.random_below(60), self.facts.instances.get(chosen).is_some()) {
            (0, _) => {
                self.facts.latest += 1;
                self.facts.is_rejected = false;
            }
            (1 | 2, _) => self.load = self.random_below(3) * self.random_below(3000),
            (3, _) => self.recent = RecentNeed::default(),
            (4, true) => self.facts.instances[chosen].must_move = true,
            (5, true) => self.facts.instances[chosen].phase = Queued,
            (6, true) => self.fail(chosen),
            _ => {}
        }
    }

    fn fail(&mut self, at: usize) {
        let facts = &mut self.facts;
        let failed = facts.instances.remove(at);
        if failed.build == facts.latest && facts.proven != Some(facts.latest) {
            facts.is_rejected = true;
        }
        facts.failures = (facts.failures.0.min(5) + 1, Millis(0));
    }

    /// Instances go on, and the load is spread over those that are ready.
    fn pass_time(&mut self) {
        self.now = self.now.after(Millis(STEP));
        self.facts.failures.1 = self.facts.failures.1.after(Millis(STEP));
        for at in (0..self.facts.instances.len()).rev() {
            let InstanceFacts { build, phase, .. } = self.facts.instances[at];
            match phase {
                _ if self.random_below(4) > 0 => {}
                Stopping => drop(self.facts.instances.remove(at)),
                Queued => {
                    self.facts.instances[at].phase = Starting;
                    self.facts.instances[at].must_move = false;
                }
                Starting if build % 3 == 0 => self.fail(at),
                _ => self.facts.instances[at].phase = Ready,
            }
        }
        let facts = &mut self.facts;
        if facts.instances.iter().any(|instance| instance.phase == Ready && instance.build == facts.latest) {
            facts.proven = Some(facts.latest);
            facts.is_rejected = false;
        }
        let ready = facts.instances.iter().filter(|instance| instance.phase == Ready).count() as u64;
        for instance in &mut facts.instances {
            instance.load = if instance.phase == Ready { self.load.div_ceil(ready) } else { 0 };
        }
        facts.is_woken = self.load > 0 && ready == 0;
    }

    /// Checks the decision, and applies it. An unreliable leader applies only a part, as if it had lost its leadership.
    fn lead(&mut self, is_reliable: bool) {
        let decision = self.facts.decide(self.now, &mut self.recent);
        let rules = self.facts.rules;
        let context = format!("seed {}: {decision:?} of {:?}", self.seed, self.facts);
        assert_eq!(self.facts.decide(self.now, &mut self.recent), decision, "{context}");
        let count = |facts: &DeploymentFacts, min| {
            facts.instances.iter().filter(|instance| instance.phase >= min).count() as u32
        };
        let ready = count(&self.facts, Ready);
        let mut after_stops = self.facts.clone();
        decision.stop.iter().for_each(|at| after_stops.instances[*at].phase = Stopping);
        if self.load > 0 {
            self.requested_at = self.now;
        }
        let is_idle = rules.min == 0 && self.now > self.requested_at.after(IDLE);
        let needed = if is_idle {
            0
        } else if rules.surge == 0 {
            // Without a surge, one instance must stop before its successor can start.
            decision.wanted.saturating_sub(1)
        } else {
            decision.wanted
        };
        assert!(count(&after_stops, Ready) >= ready.min(needed), "a needed instance stops; {context}");
        assert!(
            count(&after_stops, Queued) + decision.start <= rules.max + rules.surge,
            "too many; {context}"
        );
        assert!((rules.min..=rules.max).contains(&decision.wanted), "{context}");
        assert!(decision.wanted > 0 || self.load == 0, "none for a request; {context}");
        assert!(
            decision.wanted > 0 || count(&self.facts, Queued) == 0 || ready > 0,
            "a start counts as idle; {context}"
        );
        assert!(
            !self.facts.is_rejected || self.facts.proven.is_none_or(|proven| proven == decision.build),
            "{context}"
        );
        if is_reliable || self.random_below(4) > 0 {
            self.facts = after_stops;
            let started = if is_reliable {
                decision.start.into()
            } else {
                self.random_below(u64::from(decision.start) + 1)
            };
            let new = InstanceFacts { build: decision.build, phase: Queued, must_move: false, load: 0 };
            self.facts.instances.extend((0..started).map(|_| new));
        }
    }

    fn settle(&mut self) -> Vec<InstanceFacts> {
        for _ in 0..400 {
            self.pass_time();
            self.lead(true);
        }
        self.facts.instances.clone()
    }
}

#[test]
fn instance_counts_stay_in_bounds_keep_serving_and_converge() {
    for seed in 0..200 {
        let min = seed as u32 % 3;
        let surge = seed as u32 / 3 % 3;
        let facts =
            DeploymentFacts { proven: None, ..deployment(min, min.max(1) + seed as u32 / 9 % 4, surge, &[]) };
        let recent = RecentNeed::default();
        let now = Millis(0);
        let mut world = ServedWorld { facts, recent, now, load: 0, requested_at: now, seed, random: seed };
        for _ in 0..300 {
            world.disturb();
            world.pass_time();
            world.lead(false);
        }
        if world.facts.proven.is_none() || seed % 2 == 0 {
            world.facts.latest = 3001;
            world.facts.is_rejected = false;
        }
        for (load, needed) in [(2000, 3), (0, 0)] {
            world.load = load;
            let all = world.settle();
            let rules = world.facts.rules;
            assert_eq!(
                all.len() as u32,
                needed.clamp(rules.min, rules.max),
                "seed {seed}: {:?}",
                world.facts
            );
            let is_right = |instance: &InstanceFacts| {
                instance.phase == Ready && !instance.must_move && Some(instance.build) == world.facts.proven
            };
            assert!(all.iter().all(is_right), "seed {seed}: {:?}", world.facts);
        }
    }
}
