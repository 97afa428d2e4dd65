//! Reads the submissions of a case, and drops the words that do not apply to the finished case.

use super::words::LineWords;
use super::{CaseAction, CaseSubmission, ExploredCase, InertRule, PARTITION_NAMES};
use crate::spec::amounts::{SHARE_OF_GPU, WHOLE};
use crate::spec::cluster::{CLUSTER_OWNER, PoolAccess, TinyJob};
use crate::spec::gpu_set::GpuSet;
use crate::spec::partitions::PARTITIONS;

/// The words of a submission that ask for something else than whole GPUs with their share of the node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnevenWords {
    gpu_milli: Option<u32>,
    amounts: [Option<u32>; 2],
    /// The name of the parent.
    parent: Option<char>,
}

/// Reads a word such as `partitions=qp`, in which each letter is the name of a partition.
fn take_partitions(words: &mut LineWords<'_>) -> Option<[Option<usize>; PARTITIONS]> {
    let letters: String = words.take_number("partitions").unwrap_or_default();
    let mut named = [None; PARTITIONS];
    for (rank, letter) in letters.chars().enumerate() {
        *named.get_mut(rank)? = Some(PARTITION_NAMES.iter().position(|name| name.starts_with(letter))?);
    }
    Some(named)
}

impl ExploredCase {
    pub(super) fn parse_submission(
        &self,
        words: &mut LineWords<'_>,
        team: usize,
        node: Option<usize>,
    ) -> Option<CaseSubmission> {
        let name = words
            .take_first()?
            .parse()
            .ok()
            .filter(|name| self.list_submissions().all(|known| known.job.name != *name))?;
        let cluster = &self.cluster;
        let model = words.take_choice("model", &[("a100", "A100"), ("v100", "V100")]);
        // VMs have no names by which a job could choose them.
        let machine = node.filter(|node| !cluster.pools[cluster.nodes[*node].pool].is_rented);
        let of_model = match model {
            Some("V100") => cluster.v100s,
            Some(_) => GpuSet::ALL - cluster.v100s,
            None => GpuSet::ALL,
        };
        let min_size = words.take_number("nodes").unwrap_or(1).max(1);
        let max_size = words.take_number("max-nodes").unwrap_or(1).max(min_size);
        let whole_size = self.take_whole_size(words);
        let gpus = whole_size.unwrap_or(words.take_number("gpus").unwrap_or(1).max(1));
        let job = TinyJob {
            name,
            home: words
                .take_number::<usize>("pool")
                .unwrap_or(1)
                .checked_sub(1)
                .filter(|pool| *pool < cluster.pools.len())?,
            team,
            user: 2 * team + usize::from(words.take_flag("colleague")),
            band: words.take_choice("priority", &[("low", 0), ("high", 2)]).unwrap_or(1),
            gpus_per_member: gpus,
            gpu_milli: WHOLE,
            amounts: [SHARE_OF_GPU * gpus; 2],
            min_size,
            max_size,
            elements: words.take_number("count").filter(|_| max_size == 1).unwrap_or(1).max(1),
            time: words.take_number("time").filter(|time| *time > 0),
            grace: words.take_number("grace").unwrap_or(30).max(1),
            is_protected: words.take_flag("protected"),
            crosses_bookings: words.take_choice("crosses", &[("yes", true), ("no", false)]),
            suitable: of_model & machine.map_or(GpuSet::ALL, GpuSet::all_of),
            partitions: [None; PARTITIONS],
            names_model: model.is_some(),
            needs_one_model: words.take_flag("one-model"),
            needs_distinct_nodes: words.take_flag("distinct"),
            is_service: words.take_flag("service"),
            parent: None,
            deadline: words.take_number("deadline"),
        };
        Some(CaseSubmission {
            job,
            model,
            machine,
            partitions: take_partitions(words)?,
            begin_after: words.take_number("begin").unwrap_or(0),
            has_image: words.take_flag("image"),
            uneven: UnevenWords {
                gpu_milli: words.take_number("milli").filter(|milli| *milli < WHOLE),
                amounts: [words.take_number("cpus"), words.take_number("memory")],
                parent: words.take_number("parent"),
            },
            is_whole: whole_size.is_some(),
            is_slow: words.take_flag("slow"),
            is_fragile: words.take_flag("fragile"),
        })
    }

    /// Returns the GPUs of a node if the job takes whole ones. The specification knows one size of a member, so all nodes
    /// must have the same.
    fn take_whole_size(&self, words: &mut LineWords<'_>) -> Option<u32> {
        let nodes = &self.cluster.nodes;
        let size = nodes.first()?.gpus.count();
        (words.take_flag("whole") && nodes.iter().all(|node| node.gpus.count() == size)).then_some(size)
    }

    /// Applies the words that depend on other lines. The specification does not know which CPUs a booking keeps, or how
    /// fractions count against a lending limit, so there the jobs stay plain.
    pub(super) fn finish_submissions(&mut self) {
        let has_action =
            |selects: fn(&CaseAction) -> bool| self.events.iter().any(|event| selects(&event.action));
        let has_bookings = has_action(|action| matches!(action, CaseAction::Book { .. }))
            || self.inert_rule == Some(InertRule::Booking);
        let has_lending_limit =
            has_action(|action| matches!(action, CaseAction::TeamQuota { lends: Some(_), .. }));

        // A cluster's owner may use every pool.
        if self.cluster.pools.iter().any(|pool| pool.access == PoolAccess::Foreign) {
            self.cluster.for_owners = GpuSet::NONE;
        }

        let mut earlier: Vec<CaseSubmission> = Vec::new();
        for event in &mut self.events {
            let CaseAction::Submit(submission) = &mut event.action else { continue };
            if !has_bookings && !submission.is_whole {
                submission.apply_amounts(!has_lending_limit);
            }
            submission.adopt_parent(&earlier);
            if submission.job.user != CLUSTER_OWNER {
                submission.job.suitable = submission.job.suitable - self.cluster.for_owners;
            }
            if submission.has_image {
                submission.job.suitable = submission.job.suitable - self.cluster.without_engine;
            }

            // Only machines have the names by which a partition chooses them.
            if submission.job.home != 0 || self.cluster.pools[0].is_rented {
                submission.partitions = [None; PARTITIONS];
            }
            for partition in submission.partitions.into_iter().flatten() {
                let machines = Some(self.partitions[partition]).filter(|machines| !machines.is_empty());
                submission.job.partitions[partition] =
                    Some(submission.job.suitable & machines.unwrap_or(GpuSet::ALL));
            }

            let job = &mut submission.job;
            if job.is_service {
                job.time = None;
            }
            job.deadline = job
                .deadline
                .filter(|deadline| job.elements == 1 && job.time.is_some_and(|time| time <= *deadline));
            self.cluster.has_uneven_jobs |= !job.is_plain();
            earlier.push(*submission);
        }
    }
}

impl CaseSubmission {
    fn apply_amounts(&mut self, allows_fractions: bool) {
        let job = &mut self.job;

        // Two members of a gang could share a GPU or a host, which a set cannot express.
        if let Some(milli) = self.uneven.gpu_milli
            && job.max_size == 1
            && (milli == 0 || allows_fractions)
        {
            (job.gpus_per_member, job.gpu_milli, job.amounts) = (1, milli, [1, 1]);
        }
        if job.gpu_milli == 0 {
            job.suitable = self.machine.map_or(GpuSet::ALL, GpuSet::all_of);
            (job.names_model, job.needs_one_model, self.model) = (false, false, None);
        }

        for (amount, stated) in job.amounts.iter_mut().zip(self.uneven.amounts) {
            *amount = stated.unwrap_or(*amount).max(1);
        }
    }

    /// Makes the job a child of the run that it names, if that is a single run without GPUs among the `earlier` ones.
    fn adopt_parent(&mut self, earlier: &[CaseSubmission]) {
        let is_parent = |CaseSubmission { job, .. }: &CaseSubmission| {
            Some(job.name) == self.uneven.parent && job.gpu_milli == 0 && job.elements == 1
        };
        let Some(index) = earlier.iter().position(is_parent) else { return };
        let parent = &earlier[index];
        (self.job.parent, self.job.team, self.job.user) = (Some(index), parent.job.team, parent.job.user);
        if self.partitions[0].is_none() {
            self.partitions = parent.partitions;
        }
    }
}
