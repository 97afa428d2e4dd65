//! The queue of one pool: by team and demand, and within these by rank. Like the state, it shares its memory with forks.

use super::demands::{self, DemandBounds, DemandClass, Demands};
use super::needs::NeedCounts;
use super::team_order::TeamOrder;
use crate::command::QueueOrder;
use crate::demand::Demand;
use crate::ids::RunId;
use crate::packing::kd_tree::KdTree;
use crate::page_map::{Key, PageMap};
use crate::state::runs::{Band, Run};
use crate::time::Millis;
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

/// One point of priority counts as much as this much waiting time.
const PRIORITY_POINT: Millis = Millis::seconds(360);

/// The rank of a run among all runs of its team that wait for its pool: the smallest is first. It does not change with
/// time, because all runs age alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    band: Reverse<Band>,
    key: i64,
    run: RunId,
    /// The band without promotions. It does not affect the order, since runs differ in `run`.
    priority_band: Band,
}

impl Rank {
    /// The rank of a run in a queue with this order.
    pub fn of(id: RunId, run: &Run, order: QueueOrder) -> Rank {
        let (priority, priority_band) = (i64::from(run.priority), Band::of(run.priority));
        match order {
            QueueOrder::Fair => {
                let queued = i64::try_from(run.queued.0).unwrap_or(i64::MAX / 2);
                Rank {
                    band: Reverse(run.band),
                    key: queued - priority * PRIORITY_POINT.0 as i64,
                    run: id,
                    priority_band,
                }
            }
            QueueOrder::Strict => Rank { band: Reverse(Band::High), key: -priority, run: id, priority_band },
        }
    }

    /// The run that has this rank.
    pub fn run(&self) -> RunId {
        self.run
    }

    /// The band, which is compared before everything else.
    pub(crate) fn band(&self) -> Reverse<Band> {
        self.band
    }
}

impl Key for Rank {}

/// Orders ranks by the band of their priority first. That finds an urgent run behind any number of promoted ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ByPriority(Rank);

impl Ord for ByPriority {
    fn cmp(&self, other: &ByPriority) -> Ordering {
        self.0.priority_band.cmp(&other.0.priority_band).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for ByPriority {
    fn partial_cmp(&self, other: &ByPriority) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Key for ByPriority {}

impl Key for Demand {}

/// What the queue knows of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
struct QueuedRun {
    /// How many of its elements may start.
    waiting: u32,
    queued: Millis,
    rises_at: Millis,
}

impl QueuedRun {
    /// Setting this removes a run.
    const GONE: QueuedRun = QueuedRun { waiting: 0, queued: Millis::NEVER, rises_at: Millis::NEVER };
}

/// Runs by rank, each with the number of its elements that may start.
#[derive(Clone, Debug)]
pub struct Ranked<'a> {
    shape: &'a ShapeQueue,
    /// The run that was returned last.
    previous: Option<Rank>,
}

impl Iterator for Ranked<'_> {
    type Item = (Rank, u32);

    fn next(&mut self) -> Option<(Rank, u32)> {
        let (rank, run) = match &self.previous {
            None => self.shape.first?,
            Some(previous) => self.shape.find_next(*previous)?,
        };
        self.previous = Some(rank);
        Some((rank, run.waiting))
    }
}

/// The waiting runs with one demand.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShapeQueue {
    /// The first run is stored inline, since a pass usually reads no other, and many demands have only one run.
    first: Option<(Rank, QueuedRun)>,
    others: PageMap<ByPriority, QueuedRun>,
    waiting: u64,
    /// How many runs there are of each band.
    bands: [u32; 3],
    /// How many runs there are of each band, without promotions.
    priority_bands: [u32; 3],
}

impl ShapeQueue {
    /// The runs by rank, each with the number of its elements that may start.
    pub fn runs(&self) -> Ranked<'_> {
        Ranked { shape: self, previous: None }
    }

    /// Lists the bands that runs have by their priority, the highest first.
    fn list_priority_bands(&self) -> impl Iterator<Item = Band> + '_ {
        [Band::High, Band::Medium, Band::Low]
            .into_iter()
            .filter(|band| self.priority_bands[*band as usize] > 0)
    }

    /// Returns the first of `others` that comes after `rank` and whose priority lies in this band.
    fn find_next_of(&self, priority_band: Band, rank: Rank) -> Option<(Rank, QueuedRun)> {
        let (ByPriority(next), run) = self.others.after(&ByPriority(Rank { priority_band, ..rank }))?;
        (next.priority_band == priority_band).then_some((*next, *run))
    }

    /// Returns the first of `others` that comes after `rank`.
    fn find_next(&self, rank: Rank) -> Option<(Rank, QueuedRun)> {
        self.list_priority_bands()
            .filter_map(|band| self.find_next_of(band, rank))
            .min_by_key(|(next, _)| *next)
    }

    /// Lists the run with this rank and those behind it: by the band of their priority, and then in queue order.
    pub(crate) fn list_by_priority(&self, from: Rank) -> impl Iterator<Item = RunId> + '_ {
        let ranks = self.list_priority_bands().flat_map(move |band| {
            let next = move |rank: &Rank| self.find_next_of(band, *rank).map(|(next, _)| next);
            std::iter::successors(if from.priority_band == band { Some(from) } else { next(&from) }, next)
        });
        ranks.map(|rank| rank.run)
    }

    /// The first run of each band that can rise, with the moment at which it does.
    pub(crate) fn promotions(&self) -> impl Iterator<Item = (RunId, Millis)> + '_ {
        let bands = [Band::Low, Band::Medium].into_iter().filter(|band| self.bands[*band as usize] > 0);
        let heads = bands.filter_map(|band| {
            self.first.filter(|(rank, _)| rank.band.0 == band).or_else(|| {
                self.find_next(Rank {
                    band: Reverse(band),
                    key: i64::MIN,
                    run: RunId(0),
                    priority_band: band,
                })
            })
        });
        heads.map(|(rank, run)| (rank.run, run.rises_at))
    }

    /// How many elements may start.
    pub fn waiting(&self) -> u64 {
        self.waiting
    }

    fn len(&self) -> u64 {
        u64::from(self.first.is_some()) + self.others.len() as u64
    }

    fn bounds(&self, demand: Demand) -> Option<DemandBounds> {
        let (first, QueuedRun { queued, .. }) = self.first?;
        let rises_at = self.promotions().map(|(_, at)| at).min().unwrap_or(Millis::NEVER);
        let priority_band = self.list_priority_bands().next()?;
        Some(DemandBounds { min: demand, first, queued, rises_at, priority_band })
    }

    fn remove(&mut self, rank: Rank) {
        let removed = match self.first {
            Some((first, run)) if first == rank => {
                self.first = self.find_next(first);
                if let Some((next, _)) = self.first {
                    self.others.remove(&ByPriority(next));
                }
                Some(run)
            }
            _ => self.others.remove(&ByPriority(rank)),
        };
        if let Some(run) = removed {
            self.bands[rank.band.0 as usize] -= 1;
            self.priority_bands[rank.priority_band as usize] -= 1;
            self.waiting -= u64::from(run.waiting);
        }
    }

    fn set(&mut self, rank: Rank, run: QueuedRun) {
        let before = match &mut self.first {
            _ if run.waiting == 0 => return self.remove(rank),
            Some((first, known)) if *first == rank => Some(std::mem::replace(known, run)),
            Some((first, _)) if *first < rank => self.others.insert(ByPriority(rank), run),
            first => {
                if let Some((displaced, known)) = first.replace((rank, run)) {
                    self.others.insert(ByPriority(displaced), known);
                }
                None
            }
        };
        self.bands[rank.band.0 as usize] += u32::from(before.is_none());
        self.priority_bands[rank.priority_band as usize] += u32::from(before.is_none());
        self.waiting = self.waiting + u64::from(run.waiting) - before.map_or(0, |run| u64::from(run.waiting));
    }
}

/// The waiting runs of one team.
#[derive(Clone, Debug, Default, PartialEq)]
struct TeamQueue {
    shapes: PageMap<Demand, ShapeQueue>,
    /// The same demands, for searches.
    trees: BTreeMap<DemandClass, KdTree<DemandBounds>>,
    order: TeamOrder,
}

impl TeamQueue {
    /// Sets what the trees know of a demand; `None` removes it.
    fn set_bounds(&mut self, demand: &Demand, bounds: Option<DemandBounds>) {
        let class = DemandClass::of(demand);
        let tree = self.trees.entry(class).or_default();
        if let Some(bounds) = bounds {
            return tree.insert(bounds);
        }
        tree.remove(&demands::key(demand));
        if tree.root().is_none() {
            self.trees.remove(&class);
        }
        self.shapes.remove(demand);
    }
}

/// All runs that wait for one pool.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Queue {
    teams: BTreeMap<Box<str>, TeamQueue>,
    /// Runs that were evicted as often as they allow.
    evicted_too_often: PageMap<RunId, ()>,
    singles: NeedCounts,
    waiting: u64,
    runs: u64,
}

impl Queue {
    /// Sets how many elements of a run may start; a run without any is removed.
    pub(super) fn set(&mut self, id: RunId, run: &Run, order: QueueOrder) {
        self.put(id, run, order, run.startable());
    }

    pub(super) fn remove(&mut self, id: RunId, run: &Run, order: QueueOrder) {
        self.put(id, run, order, 0);
    }

    fn put(&mut self, id: RunId, run: &Run, order: QueueOrder, waiting: u32) {
        if waiting > 0 && run.is_tired() {
            self.evicted_too_often.insert(id, ())
        } else {
            self.evicted_too_often.remove(&id)
        };
        let demand = run.demand();
        let rank = Rank::of(id, run, order);
        // Remove the entries that the run had before it was promoted.
        let mut band = Band::of(run.priority);
        while order == QueueOrder::Fair && band < run.band {
            self.set_entry(run.team(), demand, Rank { band: Reverse(band), ..rank }, QueuedRun::GONE);
            band = band.higher();
        }
        let queued = QueuedRun { waiting, queued: run.queued, rises_at: run.rises_at(order) };
        self.set_entry(run.team(), demand, rank, queued);
    }

    /// Removes a run that had this demand, whatever its team and rank were.
    pub(super) fn remove_by_demand(&mut self, id: RunId, demand: Demand) {
        let mut entries = Vec::new();
        for (team, of_team) in &self.teams {
            let Some(shape) = of_team.shapes.get(&demand) else { continue };
            let others = shape.others.iter().map(|(ByPriority(rank), _)| rank);
            let own =
                shape.first.map(|(rank, _)| rank).into_iter().chain(others).filter(|rank| rank.run == id);
            entries.extend(own.map(|rank| (team.clone(), rank)));
        }
        for (team, rank) in entries {
            self.set_entry(&team, demand, rank, QueuedRun::GONE);
        }
        self.evicted_too_often.remove(&id);
    }

    fn set_entry(&mut self, team: &str, demand: Demand, rank: Rank, run: QueuedRun) {
        let waiting = run.waiting;
        if waiting > 0 && !self.teams.contains_key(team) {
            self.teams.insert(team.into(), TeamQueue::default());
        }
        let Some(of_team) = self.teams.get_mut(team) else { return };
        if waiting > 0 && !of_team.shapes.contains(&demand) {
            of_team.shapes.insert(demand, ShapeQueue::default());
        }
        let Some(shape) = of_team.shapes.get_mut(&demand) else { return };
        let had_waiting = shape.waiting;
        let had_runs = shape.len();
        let had_bounds = shape.bounds(demand);
        shape.set(rank, run);
        of_team.order.set(rank, if demand.members > 1 { waiting.min(1) } else { waiting });
        self.waiting = self.waiting + shape.waiting - had_waiting;
        self.runs = self.runs + shape.len() - had_runs;
        if demand.members == 1 && shape.waiting != had_waiting {
            self.singles.add(demand.need, shape.waiting as i64 - had_waiting as i64);
        }
        let bounds = shape.bounds(demand);
        if bounds != had_bounds {
            of_team.set_bounds(&demand, bounds);
        }
        if of_team.shapes.is_empty() {
            debug_assert_eq!(
                of_team.order.starts(),
                0,
                "team `{team}` has no waiting run, but its order has"
            );
            self.teams.remove(team);
        }
    }

    /// Runs that were evicted as often as they allow: they should move to a dedicated pool.
    pub fn evicted_too_often(&self) -> impl Iterator<Item = RunId> + '_ {
        self.evicted_too_often.iter().map(|(run, ())| run)
    }

    /// The teams with elements that may start.
    pub fn teams(&self) -> impl ExactSizeIterator<Item = &str> {
        self.teams.keys().map(|team| &**team)
    }

    /// The teams and demands, each with its queue. There may be as many as there are runs.
    pub fn shapes(&self) -> impl Iterator<Item = (&str, &Demand, &ShapeQueue)> {
        self.teams.iter().flat_map(|(team, of_team)| {
            of_team.shapes.entries().map(move |(demand, shape)| (&**team, demand, shape))
        })
    }

    /// The runs of a team with this demand.
    pub(crate) fn shape(&self, team: &str, demand: &Demand) -> Option<&ShapeQueue> {
        self.teams.get(team)?.shapes.get(demand)
    }

    /// All demands, in one branch for each team and class.
    pub(crate) fn demands(&self) -> impl Iterator<Item = (&str, &Demands)> {
        self.teams.iter().flat_map(|(team, of_team)| {
            of_team.trees.values().filter_map(move |tree| Some((&**team, tree.root()?)))
        })
    }

    /// Visits all demands from the largest branches down, and enters only the branches for which `enters` is true. Returns
    /// the number of steps.
    pub(crate) fn search<'a>(&'a self, mut enters: impl FnMut(&'a str, &'a Demands) -> bool) -> u64 {
        self.demands().map(|(team, root)| root.search(&mut |demands| enters(team, demands))).sum()
    }

    /// The elements that start one by one.
    pub(crate) fn singles(&self) -> &NeedCounts {
        &self.singles
    }

    /// How many elements may start.
    pub fn waiting(&self) -> u64 {
        self.waiting
    }

    /// How many runs wait.
    pub fn runs(&self) -> u64 {
        self.runs
    }

    /// How many elements come before this rank, and how many there are in total, whatever their team and demand. A
    /// gang counts as one.
    pub fn position(&self, rank: Rank) -> (u64, u64) {
        let ahead = self.orders().map(|(_, order)| order.starts_before(rank)).sum();
        (ahead, self.orders().map(|(_, order)| order.starts()).sum())
    }

    /// The teams, each with its runs by rank.
    pub(crate) fn orders(&self) -> impl Iterator<Item = (&str, &TeamOrder)> {
        self.teams.iter().map(|(team, of_team)| (&**team, &of_team.order))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.teams.is_empty()
    }
}
