//! Translates the tiers of partitions, the priorities of QOS and preemption into priorities.
//!
//! A run's priority is that of its class, moved by that of its partition. Whichever of the two decides about preemption sets
//! the band, and the other moves the run within it.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tidegate_types::policy::Band;

use super::classes::SiteClasses;
use super::entries::{SiteEntry, SiteFiles};
use super::losses::Consequence;
use super::partitions::SitePartition;
use super::preemption_terms::{add_kill_wait, add_terms, find_mode_source};

const NORMAL: i32 = 50;
/// The distance between the middles of two bands.
const BAND_STEP: i32 = 25;
/// The distance from the middle of a band to its edge.
const INNER_STEP: i32 = 12;

/// What decides which job may preempt which.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PreemptionBasis {
    None,
    Qos,
    Tier,
}

/// A partition or a QOS, with what it becomes.
struct RankedEntry<'a> {
    entry: &'a SiteEntry,
    priority: i32,
    is_protected: bool,
}

impl RankedEntry<'_> {
    fn band(&self) -> Band {
        Band::of(self.priority as u8)
    }
}

fn take_tier(partition: &SiteEntry) -> u64 {
    partition.take_number("prioritytier").or_else(|| partition.take_number("priority")).unwrap_or(1)
}

/// Sets the preemption of a pool, and the priorities of its classes and partitions. `groups` has the partitions that
/// overlap. There are only three bands, so each group ranks its own tiers.
pub(super) fn add_priorities(
    site: &SiteFiles,
    classes: &SiteClasses<'_>,
    groups: &[Vec<SitePartition<'_>>],
    pool: &mut Value,
) {
    let basis = if site.general.take_if("preempttype", "preempt/qos") {
        PreemptionBasis::Qos
    } else if site.general.take_if("preempttype", "preempt/partition_prio") {
        PreemptionBasis::Tier
    } else {
        PreemptionBasis::None
    };
    let has_tiers =
        groups.iter().any(|group| group.iter().any(|one| take_tier(one.entry) != take_tier(group[0].entry)));
    let (tier_step, qos_step) = match basis {
        PreemptionBasis::Qos if has_tiers => (INNER_STEP / 2, INNER_STEP / 2),
        PreemptionBasis::None if !has_tiers => (0, BAND_STEP),
        _ => (BAND_STEP, INNER_STEP),
    };
    let partitions = Vec::from_iter(groups.iter().flatten());
    let mut tiers = Vec::from_iter(groups.iter().flat_map(|group| rank_partitions(group, tier_step)));
    let mut qos = rank_qos(site, classes, basis, qos_step);

    // Slurm ignores the mode and the grace time of whatever it does not preempt.
    for entry in site.list("partitionname").chain(site.list("qos")).chain([&site.general]) {
        entry.accept(&["preemptmode", "preempt"]);
        entry.take("gracetime", |time| {
            time.bytes().all(|byte| byte.is_ascii_digit() || b":-".contains(&byte)).then_some(())
        });
    }
    add_kill_wait(site, pool);
    if basis == PreemptionBasis::Qos {
        settle_preemption(site, &mut qos, &|_, _| true, &|by, victim| by.has_word("preempt", &victim.name));
    } else if basis == PreemptionBasis::Tier {
        let meet = |a: usize, b: usize| partitions[a].overlaps(partitions[b]);
        settle_preemption(site, &mut tiers, &meet, &|by, victim| take_tier(by) > take_tier(victim));
    }
    if basis != PreemptionBasis::None {
        pool["preemption"] = json!("bands");
        if let Some(minutes) = site.general.take_minutes("preemptexempttime") {
            pool["min_run_time"] = json!(format!("{minutes}m"));
        }
    }
    if has_tiers {
        site.note(
            Consequence::Order,
            "A job that names several partitions takes the first that can start it, where Slurm prefers the highest tier. \
             All tasks of an array share one partition.",
        );
    }

    pool["limits"]["priority"] = json!(NORMAL);
    for ranked in &tiers {
        let keys = &mut pool["partitions"][&ranked.entry.name];
        if ranked.priority != NORMAL {
            keys["priority"] = json!(ranked.priority);
        }
        write_protection(site, keys, ranked, &tiers, basis == PreemptionBasis::Tier);
    }
    for ranked in &qos {
        let keys = &mut pool["classes"][&ranked.entry.name];
        keys["defaults"]["priority"] = json!(ranked.priority);
        keys["limits"]["priority"] = json!(ranked.priority);
        write_protection(site, keys, ranked, &qos, basis == PreemptionBasis::Qos);
    }
}

/// Protects the runs of `ranked` from the higher bands among `all`, or else gives them Slurm's terms of preemption,
/// and keeps their jobs from protecting themselves.
fn write_protection(
    site: &SiteFiles,
    keys: &mut Value,
    ranked: &RankedEntry<'_>,
    all: &[RankedEntry<'_>],
    decides: bool,
) {
    if !decides || all.iter().all(|other| other.band() <= ranked.band()) {
        return;
    }
    if ranked.is_protected {
        keys["defaults"]["preemptible"] = json!(false);
    } else {
        keys["limits"]["preemptible"] = json!(true);
        add_terms(site, ranked.entry, keys);
    }
}

/// Gives the lowest tier, the highest and those between them a priority each. Of two tiers, that of the first partition is
/// the ordinary one.
fn rank_partitions<'a>(partitions: &[SitePartition<'a>], step: i32) -> Vec<RankedEntry<'a>> {
    let tiers = BTreeSet::from_iter(partitions.iter().map(|one| take_tier(one.entry)));
    let mut ranked = Vec::new();
    for partition in partitions {
        let tier = take_tier(partition.entry);
        let rank = if tiers.len() <= 2 {
            tier.cmp(&take_tier(partitions[0].entry)) as i32
        } else {
            i32::from(tiers.last() == Some(&tier)) - i32::from(tiers.first() == Some(&tier))
        };
        if tiers.len() > 3 && rank == 0 {
            for key in ["prioritytier", "priority"] {
                partition.entry.remark(
                    key,
                    Consequence::Order,
                    "all tiers between the lowest and the highest count as one",
                );
            }
        }
        ranked.push(RankedEntry {
            entry: partition.entry,
            priority: NORMAL + step * rank,
            is_protected: false,
        });
    }
    ranked
}

fn rank_qos<'a>(
    site: &SiteFiles,
    classes: &SiteClasses<'a>,
    basis: PreemptionBasis,
    step: i32,
) -> Vec<RankedEntry<'a>> {
    let normal = site.find("qos", &classes.default).and_then(|qos| qos.take_number("priority")).unwrap_or(0);
    let mut ranked = Vec::new();
    for qos in classes.list_qos() {
        let rank = qos.take_number("priority").unwrap_or(0).cmp(&normal) as i32;
        if rank != 0 {
            qos.remark(
                "priority",
                Consequence::Order,
                "it only counts whether a QOS is above or below the default one",
            );
        }

        let is_victim = classes.list_qos().any(|other| other.has_word("preempt", &qos.name));
        let priority = if basis != PreemptionBasis::Qos || qos.name == classes.default {
            NORMAL + step * rank
        } else if qos.has_word("preempt", &classes.default) {
            NORMAL + BAND_STEP
        } else if is_victim {
            NORMAL - BAND_STEP
        } else {
            NORMAL + step * rank
        };
        ranked.push(RankedEntry { entry: qos, priority, is_protected: false });
    }
    ranked
}

/// Protects what nothing preempted in Slurm, and records each pair that the bands still get wrong. `meet` tells by their
/// positions whether two entries share a machine.
fn settle_preemption(
    site: &SiteFiles,
    all: &mut [RankedEntry<'_>],
    meet: &dyn Fn(usize, usize) -> bool,
    preempts: &dyn Fn(&SiteEntry, &SiteEntry) -> bool,
) {
    for at in 0..all.len() {
        let victim = all[at].entry;
        let source = find_mode_source(site, victim);
        let rivals = Vec::from_iter((0..all.len()).filter(|other| *other != at && meet(*other, at)));
        if source.has_word("preemptmode", "off")
            || !rivals.iter().any(|other| preempts(all[*other].entry, victim))
        {
            all[at].is_protected = true;
            continue;
        }

        for other in rivals {
            let does_now = all[other].band() > all[at].band();
            if does_now != preempts(all[other].entry, victim) {
                let change = if does_now { "can now" } else { "can no longer" };
                let text = format!("its jobs {change} be preempted by those of {}", all[other].entry.name);
                victim.remark(&victim.kind, Consequence::Preemption, &text);
            }
        }
    }
}
