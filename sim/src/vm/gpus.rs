//! The GPUs of a simulated machine: their models and links, and when they fail or someone else uses them.

use tidegate_scheduler::gpu_record::{GpuHealth, GpuRecord};
use tidegate_scheduler::message::FromWorker;
use tidegate_sim_base::{Micros, Random};

/// The interval at which an agent repeats an unchanged GPU report.
const CHECK_INTERVAL: Micros = Micros::seconds(10);

/// A model of simulated GPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SimulatedGpuModel {
    /// The model name that the GPU driver reports.
    pub(crate) name: &'static str,
    /// The names by which a job or a booking can request this model.
    pub(crate) aliases: &'static [&'static str],
    /// The advertised memory of the model, in GiB.
    pub(crate) memory_gib: u64,
    reported_mib: u64,
}

#[rustfmt::skip]
pub(crate) const GPU_MODELS: [SimulatedGpuModel; 4] = [
    SimulatedGpuModel { name: "NVIDIA A100-SXM4-40GB", aliases: &["A100"], memory_gib: 40, reported_mib: 40_960 },
    SimulatedGpuModel { name: "NVIDIA A100 80GB PCIe", aliases: &["A100", "A100-80GB"], memory_gib: 80, reported_mib: 81_920 },
    SimulatedGpuModel { name: "Tesla V100-SXM2-32GB", aliases: &["V100"], memory_gib: 32, reported_mib: 32_768 },
    SimulatedGpuModel { name: "NVIDIA A10", aliases: &["A10"], memory_gib: 24, reported_mib: 23_028 },
];

/// The GPU hardware of a machine. The client that joins the machine and the machine's agent draw the same layout.
pub(crate) struct GpuLayout {
    /// The models of the first two GPUs, and of the others.
    models: [SimulatedGpuModel; 2],
    has_label: bool,
    /// Whether the agent is of a release that reports single GPUs.
    has_records: bool,
    has_linked_pairs: bool,
}

impl GpuLayout {
    pub(crate) fn draw(seed: u64, machine: &str) -> GpuLayout {
        let mut random = Random::stream(seed, &format!("GPUs of {machine}"));
        let [first, other] = [(); 2].map(|()| GPU_MODELS[random.below(GPU_MODELS.len() as u64) as usize]);
        let is_mixed = random.below(5) < 2;
        let has_label = !is_mixed && random.below(4) > 0;
        GpuLayout {
            models: [first, if is_mixed { other } else { first }],
            has_label,
            has_records: !has_label || random.below(6) > 0,
            has_linked_pairs: random.flip(),
        }
    }

    /// Returns the `gpu` label with which the machine joins, if it has one.
    pub(crate) fn find_label(&self) -> Option<&'static str> {
        self.has_label.then_some(self.models[0].name)
    }

    fn describe(&self, device: usize, count: usize) -> GpuRecord {
        let model = self.models[usize::from(device >= 2)];
        let mut record = GpuRecord::default();
        record.uuid = format!("GPU-{device}");
        record.model = model.name.into();
        record.memory_mib = model.reported_mib;
        record.links =
            [device ^ 1].into_iter().filter(|other| self.has_linked_pairs && *other < count).collect();
        record.health = if self.has_label { GpuHealth::Healthy } else { GpuHealth::Unknown };
        record
    }
}

/// A period in which a GPU is broken, or a process outside the cluster uses it.
struct GpuIncident {
    device: usize,
    from: Micros,
    until: Micros,
    is_broken: bool,
}

/// The GPUs of a machine whose agent reports them.
pub(crate) struct SimulatedGpus {
    records: Vec<GpuRecord>,
    incidents: Vec<GpuIncident>,
    is_foreign_use_small: bool,
    next_check: Micros,
}

impl SimulatedGpus {
    /// Draws the `count` GPUs of `machine`, with incidents that end by `span`. Returns `None` if the machine's agent
    /// reports no GPUs.
    pub(crate) fn draw(
        seed: u64,
        machine: &str,
        count: usize,
        span: Micros,
        is_foreign_use_small: bool,
    ) -> Option<SimulatedGpus> {
        let layout = Some(GpuLayout::draw(seed, machine)).filter(|layout| layout.has_records && count > 0)?;
        let mut random = Random::stream(seed, &format!("incidents of {machine}"));
        let incidents = (0..random.below(6)).map(|_| {
            let from = Micros(random.below(span.0));
            let is_broken = random.below(3) == 0;
            let seconds = if is_broken { random.scale(2..=300) } else { random.between(2..=300) };
            let until = from.after(Micros::seconds(seconds)).min(span);
            GpuIncident { device: random.below(count as u64) as usize, from, until, is_broken }
        });
        let records = (0..count).map(|device| layout.describe(device, count)).collect();
        Some(SimulatedGpus {
            records,
            incidents: incidents.collect(),
            is_foreign_use_small,
            next_check: Micros(0),
        })
    }

    /// Returns the GPU records that a check finds at `now`.
    pub(crate) fn check(&self, now: Micros) -> Vec<GpuRecord> {
        let mut records = self.records.clone();
        for incident in
            self.incidents.iter().filter(|incident| (incident.from..incident.until).contains(&now))
        {
            if incident.is_broken {
                records[incident.device].health = GpuHealth::Unhealthy("it has fallen off the bus".into());
            } else {
                records[incident.device].foreign_use = Some("python (pid 4242)".into());
                records[incident.device].is_foreign_use_small = self.is_foreign_use_small;
            }
        }
        records
    }

    /// Returns the GPU report to send before `message`, if one is due.
    pub(crate) fn report_before(&mut self, message: &FromWorker, now: Micros) -> Option<FromWorker> {
        let is_due = match message {
            FromWorker::Attach { .. } => true,
            FromWorker::Heartbeat => now >= self.next_check,
            _ => false,
        };
        is_due.then(|| {
            self.next_check = now.after(CHECK_INTERVAL);
            FromWorker::Gpus(self.check(now))
        })
    }
}
