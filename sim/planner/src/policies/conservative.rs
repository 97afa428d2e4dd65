//! Conservative backfill: each waiting job has a reservation, and no later job may delay any of them.

use super::freed_capacity::FreedTimes;
use super::machine::ReferenceMachine;
use super::profile::FreeProfile;
use super::request::{JobOrder, Request};
use super::scheduler::Scheduler;
use super::waiting::{BackfillCapacity, WaitingJobs};
use std::collections::{BTreeSet, VecDeque};
use tidegate_sim_base::Micros;

const FOREVER: Micros = Micros(u64::MAX);

/// The conservative backfill scheduler. When a job ends before its estimate, each reservation in turn moves to the
/// earliest time that the other reservations allow. So no reservation ever moves to a later time.
pub struct Conservative<'a> {
    requests: &'a [Request],
    /// Jobs without a reservation, in the order of submission. A job stays here only while it is behind a job that
    /// waits for jobs without estimates.
    unreserved: VecDeque<usize>,
    /// Jobs with a reservation, in the order of submission.
    reserved: WaitingJobs,
    /// The jobs in `reserved`, ordered by the start of their reservation.
    agenda: BTreeSet<(Micros, usize)>,
    /// The planned or actual start time of each job.
    begins: Vec<Micros>,
    /// The processors that running jobs and reservations leave free over time.
    profile: FreeProfile,
    /// The capacity that has become free since the last pass, or during that pass after some jobs had already been
    /// examined.
    freed: FreedTimes,
    ended_early: bool,
}

impl<'a> Conservative<'a> {
    pub fn new(requests: &'a [Request], cpus: u32) -> Conservative<'a> {
        Conservative {
            requests,
            unreserved: VecDeque::new(),
            reserved: WaitingJobs::new(JobOrder::by_submission(requests)),
            agenda: BTreeSet::new(),
            begins: vec![Micros(0); requests.len()],
            profile: FreeProfile::new(cpus),
            freed: FreedTimes::default(),
            ended_early: false,
        }
    }

    /// Moves each reservation to the earliest possible time.
    fn move_up(&mut self, now: Micros) {
        let mut freed = std::mem::take(&mut self.freed);
        let mut last = None;
        loop {
            let capacity =
                BackfillCapacity { free: freed.max_before(FOREVER), ends_within: FOREVER, extra: 0 };
            let Some(job) = self.reserved.next_fitting(last, &capacity) else { return };
            last = Some(job);
            let Request { cpus, estimate, .. } = self.requests[job];
            let begin = self.begins[job];
            let end = begin.after(estimate);
            if freed.max_before(end) < cpus {
                continue;
            }
            // An earlier slot may overlap the job's current reservation, so treat the CPUs from `begin` on as free.
            let earlier = self.profile.earliest(now, cpus, estimate, begin);
            if earlier.is_none_or(|earlier| earlier.at >= begin) {
                continue;
            }
            self.profile.give_back(now, begin, end, cpus);
            let found = self.profile.earliest(now, cpus, estimate, FOREVER);
            let at = found.map_or(begin, |found| found.at);
            self.profile.take(now, at, at.after(estimate), cpus);
            if at != begin {
                self.agenda.remove(&(begin, job));
                self.agenda.insert((at, job));
                self.begins[job] = at;
                let free = self.profile.max_free(begin, end);
                freed.add(begin, free);
                self.freed.add(begin, free);
            }
        }
    }

    fn reserve(&mut self, now: Micros) {
        while let Some(job) = self.unreserved.front().copied() {
            let Request { cpus, estimate, .. } = self.requests[job];
            let Some(found) = self.profile.earliest(now, cpus, estimate, FOREVER) else { return };
            self.profile.take(now, found.at, found.at.after(estimate), cpus);
            self.begins[job] = found.at;
            self.agenda.insert((found.at, job));
            self.reserved.insert(job, &self.requests[job]);
            self.unreserved.pop_front();
        }
    }
}

impl Scheduler for Conservative<'_> {
    fn on_submitted(&mut self, _: Micros, job: usize) {
        self.unreserved.push_back(job);
    }

    fn on_ended(&mut self, now: Micros, job: usize) {
        self.profile.advance(now);
        let Request { cpus, estimate, .. } = self.requests[job];
        let expected = self.begins[job].after(estimate);
        self.profile.give_back(now, now, expected, cpus);
        if expected > now {
            self.ended_early = true;
            self.freed.add(now, self.profile.max_free(now, expected));
        }
    }

    fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine) {
        self.profile.advance(now);
        if std::mem::take(&mut self.ended_early) {
            self.move_up(now);
        }
        self.reserve(now);
        while let Some((at, job)) = self.agenda.first().copied() {
            if at > now {
                machine.wake_up(at);
                return;
            }
            self.agenda.pop_first();
            self.reserved.remove(job);
            machine.start(job);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policies::simulate;
    use tidegate_sim_base::Random;

    /// Looks for an earlier place for each job, without the quick check.
    struct Thorough<'a>(Conservative<'a>);

    impl Scheduler for Thorough<'_> {
        fn on_submitted(&mut self, now: Micros, job: usize) {
            self.0.on_submitted(now, job);
        }

        fn on_ended(&mut self, now: Micros, job: usize) {
            self.0.on_ended(now, job);
        }

        fn pass(&mut self, now: Micros, machine: &mut ReferenceMachine) {
            let all = &mut self.0;
            all.profile.advance(now);
            let jobs = if std::mem::take(&mut all.ended_early) {
                all.agenda.iter().map(|(_, job)| *job).collect()
            } else {
                BTreeSet::new()
            };
            for job in jobs {
                let Request { cpus, estimate, .. } = all.requests[job];
                let begin = all.begins[job];
                all.profile.give_back(now, begin, begin.after(estimate), cpus);
                let found = all.profile.earliest(now, cpus, estimate, FOREVER).expect("it fits").at;
                assert!(found <= begin, "a reservation moved to a later time");
                all.profile.take(now, found, found.after(estimate), cpus);
                all.agenda.remove(&(begin, job));
                all.agenda.insert((found, job));
                all.begins[job] = found;
            }
            all.pass(now, machine);
        }
    }

    mod soak {
        use super::*;

        #[test]
        fn reservations_move_up_to_the_earliest_free_slot() {
            let mut random = Random::new(11);
            let mut at = 0;
            let (requests, runs): (Vec<Request>, Vec<Micros>) = (0..2000)
                .map(|_| {
                    at += random.below(30);
                    let estimate = random.between(1..=200);
                    let cpus = random.between(1..=16) as u32;
                    let request = Request { submitted: Micros(at), cpus, estimate: Micros(estimate) };
                    (request, Micros(random.between(1..=estimate)))
                })
                .unzip();
            let mut quick = ReferenceMachine::new(16, &requests, &runs, Micros(0));
            simulate(&mut quick, &requests, &mut Conservative::new(&requests, 16), None);
            let mut thorough = ReferenceMachine::new(16, &requests, &runs, Micros(0));
            simulate(&mut thorough, &requests, &mut Thorough(Conservative::new(&requests, 16)), None);
            assert_eq!(quick.into_outcomes(), thorough.into_outcomes());
        }
    }
}
