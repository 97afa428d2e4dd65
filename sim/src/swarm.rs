//! Settings of one simulation, all drawn from its seed (swarm testing): which faults happen and how often, how fast
//! hosts are, what clients request, and the core's limits.

use crate::cloud::CloudSettings;
use crate::disk::Speed;
use crate::faults::{FaultKind, FaultTiming};
use crate::network::Quality;
use crate::workload::WorkloadMix;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tidegate_scheduler::Limits;
use tidegate_scheduler::time::Millis;
use tidegate_sim_base::Micros;
use tidegate_sim_base::Random;

#[derive(Clone, Debug)]
pub struct Swarm {
    /// The seed of the simulation.
    pub seed: u64,
    /// Number of controllers at the start.
    pub founders: u64,
    /// Length of the first phase, in which faults happen.
    pub safety: Micros,
    /// The kinds of faults that happen.
    pub kinds: BTreeSet<FaultKind>,
    /// Mean time between two faults of a kind.
    pub gaps: BTreeMap<FaultKind, Micros>,
    pub quality: Quality,
    pub speed: Speed,
    pub cloud: CloudSettings,
    /// Largest deviation of a clock's rate, in millionths.
    pub drift: u64,
    /// The mix of requests that clients send.
    pub mix: WorkloadMix,
    pub limits: Limits,
    /// `Some(force)` if the cluster is drained at the end, where `force` is whether the drain is forced.
    pub drains: Option<bool>,
    /// Whether quotas, maximum pool sizes and run limits are lifted for the second phase, so that all runs must end.
    pub lifts_limits: bool,
}

impl Swarm {
    /// Draws the settings; kinds of faults in `without` are left out.
    pub fn draw(seed: u64, without: &BTreeSet<FaultKind>) -> Swarm {
        let mut random = Random::stream(seed, "swarm");
        let founders = [1, 3, 3, 3, 3, 5, 5][random.below(7) as usize];
        let safety = Micros::seconds(random.between(600..=720));
        // The fraction of fault kinds to enable, so that some simulations have few faults and others many.
        let share = [100_000, 250_000, 400_000, 600_000][random.below(4) as usize];
        let mut on: BTreeSet<FaultKind> = BTreeSet::new();
        let mut gaps = BTreeMap::new();
        // Later kinds have their own stream, so that the seeds of known bugs keep their settings.
        let mut later = Random::stream(seed, "later faults");
        for kind in FaultKind::ALL {
            let random = if *kind > FaultKind::HungDisk { &mut later } else { &mut random };
            let chosen = random.chance(share);
            let gap = Micros::seconds(random.scale(20..=300));
            if !chosen || without.contains(kind) {
                continue;
            }
            on.insert(*kind);
            if kind.timing() == FaultTiming::AtMoments {
                gaps.insert(*kind, gap);
            }
        }
        let quality = draw_quality(&mut random, &on);
        let speed = Speed {
            sync_min: Micros(random.scale(50..=2000)),
            sync_mean: Micros(random.scale(50..=5000)),
            bytes_per_second: random.scale(50_000..=200_000_000),
        };
        let cloud = draw_cloud(&mut random, &on);
        let drift = random.scale(1..=50_000);
        let drift = if on.contains(&FaultKind::Drift) { drift } else { 0 };
        let mix = WorkloadMix::draw(&mut random);
        let limits = draw_limits(&mut random);
        let lifts_limits = random.flip();
        let drains = [None, None, Some(false), Some(true)][random.below(4) as usize];
        let kinds = on;
        Swarm {
            seed,
            founders,
            safety,
            kinds,
            gaps,
            quality,
            speed,
            cloud,
            drift,
            mix,
            limits,
            drains,
            lifts_limits,
        }
    }
}

impl Swarm {
    /// Draws the limits of controller `id`. Limits on which no replicated decision depends may differ between
    /// controllers.
    pub fn draw_limits(&self, id: u64) -> Limits {
        let mut random = Random::stream(self.seed ^ id.rotate_left(40), "knobs");
        if random.flip() {
            return self.limits.clone();
        }
        Limits {
            commands_per_entry: random.scale(1..=4096) as usize,
            bytes_per_entry: random.scale(200..=1 << 20) as usize,
            entries_per_snapshot: random.scale(3..=1000),
            bytes_per_snapshot: random.scale(20_000..=256 << 20),
            tail_bytes: random.scale(1..=1 << 20),
            replicated_tail_bytes: random.scale(1..=1 << 20),
            lagging_bytes: random.scale(1..=1 << 20),
            ..self.limits.clone()
        }
    }
}

fn draw_quality(random: &mut Random, on: &BTreeSet<FaultKind>) -> Quality {
    let mut part = |kind, max| {
        let share = random.between(1_000..=max) as u32;
        if on.contains(&kind) { share } else { 0 }
    };
    let loss = part(FaultKind::Loss, 150_000);
    let duplicate = part(FaultKind::Duplicate, 150_000);
    let reorder = part(FaultKind::Reorder, 500_000);
    let queue = random.scale(2..=64) as usize;
    let queue = on.contains(&FaultKind::SmallQueues).then_some(queue);
    Quality {
        delay_min: Micros(random.scale(20..=5_000)),
        delay_mean: Micros(random.scale(20..=30_000)),
        loss,
        duplicate,
        reorder,
        queue,
    }
}

fn draw_cloud(random: &mut Random, on: &BTreeSet<FaultKind>) -> CloudSettings {
    let boot = Micros::millis(random.scale(200..=60_000));
    let delete = Micros::millis(random.scale(100..=5_000));
    let list_lag = Micros::millis(random.scale(100..=5_000));
    let racks = random.below(4);
    let lists_gone = random.flip();
    let mut part = |kind, max| {
        let share = random.between(1_000..=max) as u32;
        if on.contains(&kind) { share } else { 0 }
    };
    CloudSettings {
        boot,
        delete,
        list_lag: if on.contains(&FaultKind::StaleList) { list_lag } else { Micros(0) },
        never_boots: part(FaultKind::NeverBoots, 200_000),
        create_times_out: part(FaultKind::CreateTimesOut, 300_000),
        creates_twice: part(FaultKind::CreatesTwice, 200_000),
        delete_ignored: part(FaultKind::DeleteIgnored, 300_000),
        // No reconciler can detect a false delete confirmation that an empty listing backs up, so `ledger.rs` tests
        // those separately.
        confirms_falsely: 0,
        shutdown: if lists_gone { delete } else { Micros(0) },
        refuses: part(FaultKind::Partial, 300_000),
        list_fails: part(FaultKind::ListFails, 200_000),
        lists_gone,
        racks,
    }
}

fn draw_limits(random: &mut Random) -> Limits {
    let defaults = Limits::default();
    let mut often =
        |odds: u64, drawn: u64, default: u64| if random.below(odds) > 0 { drawn } else { default };
    let lost_after = often(2, 10_000, defaults.lost_after.0);
    let boot_timeout = often(3, 120_000, defaults.boot_timeout.0);
    Limits {
        lost_after: Millis(lost_after),
        boot_timeout: Millis(boot_timeout),
        commands_per_entry: random.scale(1..=4096) as usize,
        bytes_per_entry: random.scale(200..=1 << 20) as usize,
        placements_per_pass: random.scale(1..=1024) as usize,
        patience: Millis(random.scale(1_000..=3_600_000)),
        entries_per_snapshot: random.scale(10..=1000),
        tail_bytes: random.scale(1..=1 << 20),
        replicated_tail_bytes: random.scale(1..=1 << 20),
        lagging_bytes: random.scale(1..=1 << 20),
        retention: Millis(random.scale(60_000..=3_600_000)),
        retained_runs: random.scale(10..=1000),
        ..defaults
    }
}

impl fmt::Display for Swarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Swarm { quality, speed, cloud, mix, limits, .. } = self;
        writeln!(
            f,
            "  controllers {}, faults for {:?}, clocks +-{} ppm",
            self.founders, self.safety, self.drift
        )?;
        writeln!(f, "  network {quality:?}")?;
        writeln!(f, "  disk {speed:?}")?;
        writeln!(f, "  cloud {cloud:?}")?;
        writeln!(f, "  clients {mix:?}")?;
        writeln!(
            f,
            "  limits lifted in the second phase: {}; drained at the end, by force: {:?}",
            self.lifts_limits, self.drains
        )?;
        writeln!(f, "  {limits:?}")?;
        write!(f, "  faults, with the mean time between two of a kind:")?;
        for (kind, gap) in &self.gaps {
            write!(f, " {kind} {}s", gap.0 / 1_000_000)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_always_draws_the_same_settings() {
        let print = |seed| Swarm::draw(seed, &BTreeSet::new()).to_string();
        assert_eq!(print(4), print(4));
        assert_ne!(print(4), print(5));
    }

    #[test]
    fn disabling_faults_does_not_change_other_random_draws() {
        let all = Swarm::draw(11, &BTreeSet::new());
        let without = Swarm::draw(11, &[FaultKind::Loss, FaultKind::Crash].into());
        assert_eq!(without.quality.loss, 0);
        assert_eq!((all.mix, all.speed), (without.mix, without.speed));
    }

    #[test]
    fn all_cluster_sizes_and_fault_kinds_are_drawn() {
        let swarms: Vec<Swarm> = (0..200).map(|seed| Swarm::draw(seed, &BTreeSet::new())).collect();
        for founders in [1, 3, 5] {
            assert!(swarms.iter().any(|swarm| swarm.founders == founders));
        }
        for kind in FaultKind::ALL.iter().filter(|kind| kind.timing() == FaultTiming::AtMoments) {
            assert!(swarms.iter().any(|swarm| swarm.gaps.contains_key(kind)), "{kind}");
        }
    }
}
