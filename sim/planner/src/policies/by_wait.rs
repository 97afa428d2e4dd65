//! A policy that starts the job with the highest weighted waiting time. If that job does not fit, no other job starts.

use super::machine::ReferenceMachine;
use super::request::Request;
use super::scheduler::Scheduler;
use std::collections::{BTreeMap, VecDeque};
use tidegate_sim_base::Micros;

pub struct ByWait<'a> {
    requests: &'a [Request],
    weight: fn(&Request) -> f64,
    /// The waiting jobs, grouped by processor count and estimate. Jobs in a group always keep their order of
    /// submission, so only the first job of each group is compared.
    alike: BTreeMap<(u32, Micros), JobsAlike>,
}

struct JobsAlike {
    weight: f64,
    jobs: VecDeque<usize>,
}

/// Returns the weight of `request` under WFP3, which ranks jobs by `(wait / estimate)^3 * processors` (Tang et al.,
/// CLUSTER'09). The weight is based on the cube root of that score, which gives the same order.
pub fn wfp3(request: &Request) -> f64 {
    libm::cbrt(f64::from(request.cpus)) / estimate(request)
}

/// Returns the weight of `request` under UNICEP, which ranks jobs by `wait / (log2(processors) * estimate)` (Tang et
/// al., CLUSTER'09).
pub fn unicep(request: &Request) -> f64 {
    // The logarithm is 0 for one CPU, so clamp it. Such jobs come before all others.
    let width = libm::log2(f64::from(request.cpus.max(1))).max(1e-9);
    1.0 / (width * estimate(request))
}

fn estimate(request: &Request) -> f64 {
    request.estimate.0.max(1) as f64
}

impl<'a> ByWait<'a> {
    pub fn new(requests: &'a [Request], weight: fn(&Request) -> f64) -> ByWait<'a> {
        ByWait { requests, weight, alike: BTreeMap::new() }
    }

    fn first(&self, now: Micros) -> Option<usize> {
        let mut first: Option<(f64, usize)> = None;
        for JobsAlike { weight, jobs } in self.alike.values() {
            let Some(job) = jobs.front().copied() else { continue };
            let urgency = now.since(self.requests[job].submitted).0 as f64 * weight;
            if first.is_none_or(|(max, other)| urgency > max || (urgency == max && job < other)) {
                first = Some((urgency, job));
            }
        }
        first.map(|(_, job)| job)
    }
}

fn key(request: &Request) -> (u32, Micros) {
    (request.cpus, request.estimate)
}

impl Scheduler for ByWait<'_> {
    fn on_submitted(&mut self, _: Micros, job: usize) {
        let request = &self.requests[job];
        let weight = self.weight;
        let alike = self.alike.entry(key(request));
        alike
            .or_insert_with(|| JobsAlike { weight: weight(request), jobs: VecDeque::new() })
            .jobs
            .push_back(job);
    }

    fn on_ended(&mut self, _: Micros, _: usize) {}

    fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        while let Some(job) = self.first(now) {
            let request = &self.requests[job];
            if request.cpus > machine.free() {
                return;
            }
            if let Some(alike) = self.alike.get_mut(&key(request)) {
                alike.jobs.pop_front();
                if alike.jobs.is_empty() {
                    self.alike.remove(&key(request));
                }
            }
            machine.start(job);
        }
    }
}
