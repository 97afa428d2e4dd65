//! Predicts how many processors will be free at each time, assuming that each job runs as long as estimated.

use tidegate_sim_base::Micros;

/// The maximum number of steps in a group. Larger groups are split.
const LARGEST_GROUP: usize = 64;

/// The number of free processors as a step function of time. The steps are grouped, so that a search can skip whole
/// groups.
#[derive(Clone, Debug)]
pub struct FreeProfile {
    free_now: i64,
    groups: Vec<StepGroup>,
}

#[derive(Clone, Copy, Debug)]
struct ProfileStep {
    at: Micros,
    /// The change in the number of free processors.
    change: i64,
}

#[derive(Clone, Debug, Default)]
struct StepGroup {
    /// The steps in chronological order. Never empty.
    steps: Vec<ProfileStep>,
    /// Sum of all changes.
    sum: i64,
    /// The lowest cumulative change after any step. `highest` is the highest.
    lowest: i64,
    highest: i64,
}

/// A time from which enough processors are free, and the number of processors that are free at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opening {
    pub at: Micros,
    pub free: u32,
}

impl FreeProfile {
    pub fn new(cpus: u32) -> FreeProfile {
        FreeProfile { free_now: cpus.into(), groups: Vec::new() }
    }

    /// Moves the beginning of the profile to `now`.
    pub fn advance(&mut self, now: Micros) {
        let mut passed = 0;
        for group in &mut self.groups {
            if group.steps.last().is_some_and(|last| last.at <= now) {
                self.free_now += group.sum;
                passed += 1;
                continue;
            }
            let steps = group.steps.partition_point(|step| step.at <= now);
            if steps > 0 {
                self.free_now += group.steps.drain(..steps).map(|step| step.change).sum::<i64>();
                group.sum_up();
            }
            break;
        }
        self.groups.drain(..passed);
    }

    pub fn free_now(&self) -> u32 {
        u32::try_from(self.free_now).unwrap_or(0)
    }

    /// Reserves `cpus` processors from `begin` until `end`. Both may be in the past, which the profile no longer
    /// stores.
    pub fn take(&mut self, now: Micros, begin: Micros, end: Micros, cpus: u32) {
        self.change(now, begin, -i64::from(cpus));
        self.change(now, end, i64::from(cpus));
    }

    /// Undoes a call of [`FreeProfile::take`] with the same `begin`, `end` and `cpus`.
    pub fn give_back(&mut self, now: Micros, begin: Micros, end: Micros, cpus: u32) {
        self.change(now, begin, i64::from(cpus));
        self.change(now, end, -i64::from(cpus));
    }

    fn change(&mut self, now: Micros, at: Micros, change: i64) {
        if at <= now {
            self.free_now += change;
            return;
        }
        // A job without an estimate is never expected to end.
        if at == Micros(u64::MAX) {
            return;
        }
        let place = self.groups.partition_point(|group| group.steps[0].at <= at).saturating_sub(1);
        let Some(group) = self.groups.get_mut(place) else {
            self.groups.push(StepGroup::of(vec![ProfileStep { at, change }]));
            return;
        };
        match group.steps.binary_search_by_key(&at, |step| step.at) {
            Ok(same) if group.steps[same].change + change == 0 => drop(group.steps.remove(same)),
            Ok(same) => group.steps[same].change += change,
            Err(between) => group.steps.insert(between, ProfileStep { at, change }),
        }
        if group.steps.is_empty() {
            self.groups.remove(place);
            return;
        }
        if group.steps.len() > LARGEST_GROUP {
            let rest = group.steps.split_off(LARGEST_GROUP / 2);
            group.sum_up();
            self.groups.insert(place + 1, StepGroup::of(rest));
            return;
        }
        group.sum_up();
    }

    /// Returns the maximum number of processors that are free at any time from `begin` until `end`.
    pub fn max_free(&self, begin: Micros, end: Micros) -> u32 {
        let mut free = self.free_now;
        let mut max = 0;
        for group in &self.groups {
            if group.steps.last().is_some_and(|last| last.at <= begin) {
                free += group.sum;
                continue;
            }
            for step in &group.steps {
                if step.at > begin {
                    max = max.max(free);
                }
                if step.at >= end {
                    return u32::try_from(max).unwrap_or(0);
                }
                free += step.change;
            }
        }
        u32::try_from(max.max(free)).unwrap_or(0)
    }

    /// Returns the earliest time from which `cpus` processors are free for the duration `span`, or `None` if there is
    /// no such time. From `horizon` on, all processors count as free.
    pub fn earliest(&self, now: Micros, cpus: u32, span: Micros, horizon: Micros) -> Option<Opening> {
        let needed = i64::from(cpus);
        let mut free = self.free_now;
        let mut opening = (free >= needed).then_some((now, free));
        let is_long = |(at, _): (Micros, i64), end: Micros| at.after(span) <= end || end >= horizon;
        for group in &self.groups {
            if let Some(found) = opening.filter(|found| is_long(*found, group.steps[0].at)) {
                return Some(found.into());
            }
            let stays = match opening {
                Some(_) => free + group.lowest >= needed,
                None => free + group.highest < needed,
            };
            if stays {
                free += group.sum;
                continue;
            }
            for step in &group.steps {
                if let Some(found) = opening.filter(|found| is_long(*found, step.at)) {
                    return Some(found.into());
                }
                free += step.change;
                opening = match opening {
                    _ if free < needed => None,
                    None => Some((step.at, free)),
                    open => open,
                };
            }
        }
        opening.map(Opening::from)
    }
}

impl From<(Micros, i64)> for Opening {
    fn from((at, free): (Micros, i64)) -> Opening {
        Opening { at, free: u32::try_from(free).unwrap_or(0) }
    }
}

impl StepGroup {
    fn of(steps: Vec<ProfileStep>) -> StepGroup {
        let mut group = StepGroup { steps, ..StepGroup::default() };
        group.sum_up();
        group
    }

    fn sum_up(&mut self) {
        self.sum = 0;
        self.lowest = i64::MAX;
        self.highest = i64::MIN;
        for step in &self.steps {
            self.sum += step.change;
            self.lowest = self.lowest.min(self.sum);
            self.highest = self.highest.max(self.sum);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_sim_base::Random;

    /// Times are below this.
    const END: usize = 400;

    fn walk(free: &[u32], now: usize, needed: u32, span: usize) -> Option<Opening> {
        let open = |at: usize| free[at..free.len().min(at + span.max(1))].iter().all(|free| *free >= needed);
        let at = (now..free.len()).find(|at| open(*at))?;
        Some(Opening { at: Micros(at as u64), free: free[at] })
    }

    #[test]
    fn earliest_openings_match_a_naive_timetable() {
        let mut random = Random::new(3);
        let mut profile = FreeProfile::new(50);
        // The table extends beyond the end of any job, so that its length never limits a search.
        let mut free = vec![50u32; 2 * END];
        let mut taken = Vec::new();
        for now in 0..END {
            let at = Micros(now as u64);
            profile.advance(at);
            assert_eq!(profile.free_now(), free[now]);
            let from = now + random.below(99) as usize;
            let long = random.between(1..=99) as usize;
            let max = profile.max_free(Micros(from as u64), Micros((from + long) as u64));
            assert_eq!(Some(&max), free[from..from + long].iter().max());
            for _ in 0..3 {
                let needed = random.between(1..=50) as u32;
                let span = random.between(1..=90) as usize;
                let found = profile.earliest(at, needed, Micros(span as u64), Micros(u64::MAX));
                assert_eq!(found, walk(&free, now, needed, span));
                let begin = found.expect("all processors are free in the end").at;
                let end = begin.after(Micros(span as u64));
                if end.0 < END as u64 {
                    profile.take(at, begin, end, needed);
                    free[begin.0 as usize..end.0 as usize].iter_mut().for_each(|free| *free -= needed);
                    taken.push((begin, end, needed));
                }
            }
            if !taken.is_empty() && random.flip() {
                let (begin, end, needed) = taken.swap_remove(random.below(taken.len() as u64) as usize);
                profile.give_back(at, begin, end, needed);
                let from = begin.max(at).0 as usize;
                free[from..(end.0 as usize).max(from)].iter_mut().for_each(|free| *free += needed);
            }
        }
    }

    #[test]
    fn cpus_of_a_job_without_estimate_never_become_free() {
        let now = Micros(0);
        let forever = Micros(u64::MAX);
        let mut profile = FreeProfile::new(4);
        profile.take(now, now, forever, 3);
        assert_eq!(profile.earliest(now, 2, Micros(1), forever), None);
        assert_eq!(profile.earliest(now, 1, forever, forever), Some(Opening { at: now, free: 1 }));
    }
}
