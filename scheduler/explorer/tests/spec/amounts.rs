//! What runs hold beside whole GPUs: CPUs, memory and fractions, and how those count against a guarantee.

use super::cluster::{RunningUnit, TinyCluster, TinyJob};
use super::gpu_set::GpuSet;

/// The thousandths of one GPU.
pub(crate) const WHOLE: u32 = 1000;
/// A node has this many CPUs, and as many GiB of memory, for each of its GPUs.
pub(crate) const SHARE_OF_GPU: u32 = 4;

/// A number of CPUs, and one of GiB of memory.
pub(crate) type HostAmounts = [u32; 2];

impl TinyJob {
    /// Returns the thousandths of GPUs that the job holds on `gpus`.
    pub(super) fn measure(&self, gpus: GpuSet) -> u32 {
        gpus.count() * self.gpu_milli
    }

    pub(super) fn has_gpus(&self) -> bool {
        self.gpu_milli > 0
    }

    /// Returns whether the job needs exactly whole GPUs with their share of the node.
    pub(crate) fn is_plain(&self) -> bool {
        self.gpu_milli == WHOLE && self.amounts == [SHARE_OF_GPU * self.gpus_per_member; 2]
    }

    /// Returns whether the job has GPUs, and needs no more than their share of CPUs and memory. CPUs are whole.
    pub(super) fn is_within_share(&self) -> bool {
        let share = SHARE_OF_GPU * self.gpus_per_member * self.gpu_milli;
        let [cpus, memory] = self.amounts;
        self.has_gpus() && cpus <= share.div_ceil(WHOLE) && memory * WHOLE <= share
    }
}

impl TinyCluster {
    /// Returns everything in the pool of `run` on which it could be placed: GPUs, or hosts if it needs no GPU.
    pub(super) fn list_places(&self, run: usize) -> GpuSet {
        let pool = self.runs[run].pool;
        if self.job(run).has_gpus() {
            return self.gpus_of_pool(pool);
        }
        (0..self.nodes.len()).filter(|node| self.nodes[*node].pool == pool).map(GpuSet::host_of).collect()
    }

    /// Returns the places of `run` on which enough of the GPU is free.
    pub(super) fn find_free(&self, run: usize) -> GpuSet {
        let needed = self.job(run).gpu_milli;
        let places = self.list_places(run);
        if needed == WHOLE {
            return places - self.held_by(|_| true);
        }

        let sum_on = |gpu: GpuSet| -> u32 {
            self.units.iter().map(|unit| self.job(unit.run).measure(unit.gpus() & gpu)).sum()
        };
        places.list_subsets(1).filter(|gpu| sum_on(*gpu) + needed <= WHOLE).collect()
    }

    /// Returns the CPUs and memory that no unit holds on `node`.
    pub(super) fn find_free_amounts(&self, node: usize) -> HostAmounts {
        let mut free = [SHARE_OF_GPU * self.nodes[node].gpus.count(); 2];
        for unit in &self.units {
            let job = self.job(unit.run);
            let members = (unit.gpus() & GpuSet::all_of(node)).count() / job.gpus_per_member;
            for (left, each) in free.iter_mut().zip(unit.taken.unwrap_or(job.amounts)) {
                *left = left.saturating_sub(members * each);
            }
        }
        free
    }

    /// Returns the cluster once the selected units have stopped. A borrower keeps what its parent has lent it.
    pub(super) fn after_stops(&self, selects: impl Fn(&RunningUnit) -> bool) -> TinyCluster {
        let mut cluster = self.without(&selects);
        for at in 0..cluster.units.len() {
            let RunningUnit { run, taken: Some(taken), .. } = cluster.units[at] else { continue };
            let job = self.job(run);
            if self.units.iter().any(|unit| job.parent == Some(unit.run) && selects(unit)) {
                let gpus = cluster.units[at].gpus();
                let node = (0..self.nodes.len()).position(|node| gpus.overlaps(GpuSet::all_of(node)));
                let free = node.map_or([0; 2], |node| cluster.find_free_amounts(node));
                cluster.units[at].taken =
                    Some([0, 1].map(|kind| job.amounts[kind].min(taken[kind] + free[kind])));
            }
        }
        cluster
    }

    /// Returns whether the nodes of `gpus` have the CPUs and memory for the members of `run` there.
    pub(super) fn has_amounts_for(&self, run: usize, gpus: GpuSet) -> bool {
        let job = self.job(run);
        !self.has_uneven_jobs
            || (0..self.nodes.len()).all(|node| {
                let members = (gpus & GpuSet::all_of(node)).count() / job.gpus_per_member;
                members == 0
                    || self
                        .find_free_amounts(node)
                        .iter()
                        .zip(job.amounts)
                        .all(|(free, each)| members * each <= *free)
            })
    }

    /// Returns what a start on `gpus` competes for. Unless all jobs are plain, that is everything on the same nodes,
    /// as it always is on those that take one user.
    pub(super) fn widen_to_rivalry(&self, gpus: GpuSet) -> GpuSet {
        gpus | self.widen_to_nodes(if self.has_uneven_jobs { gpus } else { gpus & self.for_one_user })
    }

    /// Returns the hosts and all devices of the nodes that have any of `gpus`.
    pub(super) fn widen_to_nodes(&self, gpus: GpuSet) -> GpuSet {
        (0..self.nodes.len()).map(GpuSet::all_of).filter(|all| all.overlaps(gpus)).collect()
    }

    /// Returns the thousandths of GPUs that the selected jobs hold among `within`, also while they stop.
    pub(super) fn sum_held(&self, within: GpuSet, selects: impl Fn(&TinyJob) -> bool) -> u32 {
        let units = self.units.iter().filter(|unit| selects(self.job(unit.run)));
        units.map(|unit| self.job(unit.run).measure(unit.gpus() & within)).sum()
    }

    /// Returns the thousandths of GPUs that the selected units of `team` count against its guarantee.
    pub(super) fn sum_occupied(&self, team: usize, selects: impl Fn(&RunningUnit) -> bool) -> u32 {
        let units = self.units.iter().filter(|unit| self.job(unit.run).team == team && selects(unit));
        (units.map(RunningUnit::gpus).collect::<GpuSet>() - GpuSet::HOSTS).count() * WHOLE
    }

    /// Returns the GPUs among `within` that the selected jobs occupy once `run` has started on `gpus`. Fractions that exceed
    /// one GPU together need another.
    pub(super) fn count_occupied_after(
        &self,
        run: usize,
        gpus: GpuSet,
        within: GpuSet,
        selects: impl Fn(&TinyJob) -> bool,
    ) -> u32 {
        if !self.has_uneven_jobs {
            return (self.sum_held(within, selects) + self.job(run).measure(gpus & within)) / WHOLE;
        }
        let devices = self.nodes.iter().map(|node| node.gpus).collect::<GpuSet>() & within;
        let sum_on = |gpu: GpuSet| self.sum_held(gpu, &selects) + self.job(run).measure(gpus & gpu);
        devices.list_subsets(1).map(|gpu| sum_on(gpu).div_ceil(WHOLE)).sum()
    }

    /// Returns what one member of `unit` counts against its team's guarantee. A team's fractions on one device divide it in
    /// proportion to their sizes.
    pub(super) fn weigh_member(&self, unit: &RunningUnit) -> u32 {
        let job = self.job(unit.run);
        if job.gpu_milli.is_multiple_of(WHOLE) {
            return job.gpus_per_member * job.gpu_milli;
        }
        let staying = self.without(|other| other.notice.is_some() && other.id != unit.id);
        job.gpu_milli * WHOLE
            / staying.sum_held(unit.gpus(), |other| other.team == job.team).max(job.gpu_milli)
    }
}
