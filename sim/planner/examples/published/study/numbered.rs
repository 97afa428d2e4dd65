//! Backfill on machines with numbers, by the rules of Batsim's schedules: each job takes the lowest machines that are free
//! for as long as it may run.

use tidegate_planner::policies::{ReferenceMachine, Request, Scheduler};
use tidegate_sim_base::Micros;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BackfillKind {
    Easy,
    Conservative,
}

/// The machines of a job, for the time that it may run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Allocation {
    begin: Micros,
    end: Micros,
    pub(crate) machines: Vec<usize>,
}

pub(crate) struct NumberedMachines<'a> {
    requests: &'a [Request],
    backfill: BackfillKind,
    /// Jobs on each machine, running or reserved.
    taken: Vec<Vec<usize>>,
    places: Vec<Allocation>,
    /// Waiting jobs in the order of submission.
    queue: Vec<usize>,
    new: Vec<usize>,
    some_ended: bool,
}

impl<'a> NumberedMachines<'a> {
    pub(crate) fn new(
        requests: &'a [Request],
        machines: u32,
        backfill: BackfillKind,
    ) -> NumberedMachines<'a> {
        NumberedMachines {
            requests,
            backfill,
            taken: vec![Vec::new(); machines as usize],
            places: vec![Allocation::default(); requests.len()],
            queue: Vec::new(),
            new: Vec::new(),
            some_ended: false,
        }
    }

    /// Where each job ran.
    pub(crate) fn into_places(self) -> Vec<Allocation> {
        self.places
    }

    /// Takes the earliest place for a job.
    fn take(&mut self, now: Micros, job: usize) {
        let ends = self.taken.iter().flatten().map(|other| self.places[*other].end);
        let mut times: Vec<Micros> = ends.filter(|end| *end > now).chain([now]).collect();
        times.sort();
        let Request { cpus, estimate, .. } = self.requests[job];
        let place = times.into_iter().find_map(|begin| {
            let end = begin.after(estimate);
            let apart = |other: &usize| self.places[*other].end <= begin || self.places[*other].begin >= end;
            let free = (0..self.taken.len()).filter(|machine| self.taken[*machine].iter().all(apart));
            let machines: Vec<usize> = free.take(cpus as usize).collect();
            (machines.len() == cpus as usize).then_some(Allocation { begin, end, machines })
        });
        self.places[job] = place.expect("the machines are free after the last end, and the job fits them");
        self.places[job].machines.iter().for_each(|machine| self.taken[*machine].push(job));
    }

    fn give_back(&mut self, job: usize) {
        for machine in &self.places[job].machines {
            self.taken[*machine].retain(|other| *other != job);
        }
    }

    /// The first job that cannot start keeps its place during the pass; later ones start now or not at all.
    fn pass_easy(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        let mut first = None;
        let mut waiting = Vec::new();
        for job in std::mem::take(&mut self.queue) {
            self.take(now, job);
            if self.places[job].begin == now {
                machine.start(job);
                continue;
            }
            waiting.push(job);
            match first {
                None => first = Some(job),
                Some(_) => self.give_back(job),
            }
        }
        if let Some(job) = first {
            self.give_back(job);
        }
        self.queue = waiting;
    }

    /// Each job keeps its place until it finds an earlier one.
    fn pass_conservative(&mut self, now: Micros, new: &[usize], machine: &mut ReferenceMachine) {
        if std::mem::take(&mut self.some_ended) {
            for job in self.queue.clone() {
                if !new.contains(&job) {
                    self.give_back(job);
                    self.take(now, job);
                }
            }
        }
        new.iter().for_each(|job| self.take(now, *job));
        let places = &self.places;
        let (begin, wait) = self.queue.iter().partition(|job| places[**job].begin <= now);
        self.queue = wait;
        let begin: Vec<usize> = begin;
        begin.into_iter().for_each(|job| machine.start(job));
        if let Some(next) = self.queue.iter().map(|job| self.places[*job].begin).min() {
            machine.wake_up(next);
        }
    }
}

impl Scheduler for NumberedMachines<'_> {
    fn on_submitted(&mut self, _: Micros, job: usize) {
        self.queue.push(job);
        self.new.push(job);
    }

    fn on_ended(&mut self, _: Micros, job: usize) {
        self.give_back(job);
        self.some_ended = true;
    }

    fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        let new = std::mem::take(&mut self.new);
        match self.backfill {
            BackfillKind::Easy => self.pass_easy(now, machine),
            BackfillKind::Conservative => self.pass_conservative(now, &new, machine),
        }
    }
}
