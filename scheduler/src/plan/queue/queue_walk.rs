//! Walks over parts of a queue in the order in which runs start: by band, then by the share of the team, then by the share of
//! the person, and then by rank. The pool's order decides which of the shares count.

use super::shares::PoolShares;
use crate::command::QueueOrder;
use crate::ids::RunId;
use crate::index::{Lane, Rank, Standing};
use crate::mutants::{self, Mutant};
use crate::plan::assertions::must_exist;
use crate::plan::pass::PlanInput;
use crate::state::pools::Pool;
use crate::state::quota::Ratio;
use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

/// The sort key of a team among teams, or of a person in a team: the standing of its next run, whether that run is not
/// pinned, its share, the rank of that run, and its index in the walk. The greatest key is next.
type Turn = Reverse<(Standing, bool, Ratio, Rank, usize)>;

/// A part of a lane, ordered so that the part to serve first is the greatest.
struct QueuePart<'q, T> {
    lane: &'q Lane,
    /// The rank of the part's first run.
    rank: Rank,
    /// The rank by which the walk orders the part.
    order: Rank,
    part: T,
}

impl<'q, T> QueuePart<'q, T> {
    fn new(lane: &'q Lane, rank: Rank, part: T, sort_key: Option<fn(&T) -> u64>) -> Self {
        QueuePart { lane, rank, order: sort_key.map_or(rank, |key| rank.with_key(key(&part))), part }
    }
}

impl<T> Ord for QueuePart<'_, T> {
    fn cmp(&self, other: &Self) -> Ordering {
        other.order.cmp(&self.order)
    }
}

impl<T> PartialOrd for QueuePart<'_, T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for QueuePart<'_, T> {
    fn eq(&self, other: &Self) -> bool {
        self.order == other.order
    }
}

impl<T> Eq for QueuePart<'_, T> {}

/// The parts that have the same share, and so are taken in order of rank: those of one person, or of a whole team if
/// the pool's order ignores people.
struct PersonTurns<'q, T> {
    /// The first of the person's lanes, which names the team and the user.
    lane: &'q Lane,
    team: usize,
    share: Ratio,
    parts: BinaryHeap<QueuePart<'q, T>>,
}

struct TeamTurns {
    share: Ratio,
    /// For a team of several people, the rank of its first run when the walk was created, which breaks ties between
    /// equal shares. The rank of the team's next run would depend on which parts the caller skips, since its people are
    /// not served in order of rank.
    first: Option<Rank>,
    people: BinaryHeap<Turn>,
}

/// A priority queue over parts of a pool's queue, which yields them in the order in which runs start.
pub(crate) struct QueueWalk<'q, T> {
    people: Vec<PersonTurns<'q, T>>,
    teams: Vec<TeamTurns>,
    order: BinaryHeap<Turn>,
    /// The index of the person whose part was returned last. Neither the person nor the team is back in its heap yet,
    /// since their shares and their next run may still change.
    current: Option<usize>,
    /// The parts that were deferred, each with the index of its person.
    deferred: Vec<(usize, QueuePart<'q, T>)>,
    /// If set, a key that orders the parts of one band and share instead of their ranks.
    sort_key: Option<fn(&T) -> u64>,
    /// The run that goes first in its band whatever the shares are, because its reservation is about to begin.
    pinned: Option<RunId>,
}

impl<'q, T> QueueWalk<'q, T> {
    /// Creates a walk over `parts`, using the shares in the state. The parts must be sorted by team and then by user,
    /// as the lanes of a queue are.
    pub(crate) fn new(
        input: &PlanInput<'_>,
        pool: &Pool,
        parts: impl Iterator<Item = (&'q Lane, Rank, T)>,
    ) -> Self {
        let mut walk = QueueWalk::group(pool.settings.order, parts);
        if walk.is_shared() {
            walk.load_shares(&PoolShares::new(input, pool));
            let first = walk.people[0].parts.peek().and_then(|part| input.state.run(part.rank.run()));
            walk.pinned = first.and_then(|run| input.state.pinned_run(run.pool));
        }
        walk.assign_turns();
        walk
    }

    /// Creates a walk over the `parts` of several queues. `find_share` returns the share of a team, or of one of its users.
    pub(crate) fn across_pools(
        parts: impl Iterator<Item = (&'q Lane, Rank, T)>,
        find_share: impl Fn(&str, Option<&str>) -> Ratio,
    ) -> Self {
        let mut walk = QueueWalk::group(QueueOrder::People, parts);
        if walk.is_shared() {
            for people in walk.people.chunk_by_mut(|one, other| one.team == other.team) {
                walk.teams[people[0].team].share = find_share(people[0].lane.team(), None);
                for person in people {
                    person.share = find_share(person.lane.team(), Some(person.lane.user()));
                }
            }
        }
        walk.assign_turns();
        walk
    }

    fn group(order: QueueOrder, parts: impl Iterator<Item = (&'q Lane, Rank, T)>) -> Self {
        let mut people = Vec::<PersonTurns<'q, T>>::new();
        let mut teams = Vec::new();

        // Sort the parts into teams and people, as far as the pool's order tells those apart.
        for (lane, rank, part) in parts {
            let previous = people.last().map(|person| person.lane);
            let is_new_team =
                previous.is_none_or(|last| order != QueueOrder::Strict && last.team() != lane.team());
            let is_new_user =
                previous.is_some_and(|last| order == QueueOrder::People && last.user() != lane.user());

            if is_new_team {
                teams.push(TeamTurns { share: Ratio::NOTHING, first: None, people: BinaryHeap::new() });
            }
            if is_new_team || is_new_user {
                people.push(PersonTurns {
                    lane,
                    team: teams.len() - 1,
                    share: Ratio::NOTHING,
                    parts: BinaryHeap::new(),
                });
            }
            if let Some(person) = people.last_mut() {
                person.parts.push(QueuePart::new(lane, rank, part, None));
            }
        }

        QueueWalk {
            people,
            teams,
            order: BinaryHeap::new(),
            current: None,
            deferred: Vec::new(),
            sort_key: None,
            pinned: None,
        }
    }

    /// Looks up the shares that will be compared: those of several teams, and those of several people in one team.
    fn load_shares(&mut self, shares: &PoolShares<'_>) {
        let has_rival_teams = self.teams.len() > 1;
        for people in self.people.chunk_by_mut(|one, other| one.team == other.team) {
            let name = people[0].lane.team();
            let team = &mut self.teams[people[0].team];
            if has_rival_teams {
                team.share = shares.find_team_share(name, 0);
            }
            if mutants::is(Mutant::IgnoreShares) {
                team.share = Ratio::NOTHING;
            }

            if people.len() == 1 {
                continue;
            }
            team.first = people.iter().filter_map(|person| Some(person.parts.peek()?.rank)).min();
            if mutants::is(Mutant::IgnorePeople) {
                continue;
            }

            let find_first =
                |person: &PersonTurns<'q, T>| Some((person.lane.user(), person.parts.peek()?.rank.run()));
            let waiting = Vec::from_iter(people.iter().filter_map(find_first));
            debug_assert_eq!(waiting.len(), people.len(), "every person of a new walk has a part");
            for (person, share) in people.iter_mut().zip(shares.list_personal_shares(name, &waiting)) {
                person.share = share;
            }
        }
    }

    fn assign_turns(&mut self) {
        if !self.is_shared() {
            return;
        }
        for person in 0..self.people.len() {
            self.requeue_person(person);
        }
        for team in 0..self.teams.len() {
            self.requeue_team(team);
        }
    }

    fn requeue_person(&mut self, index: usize) {
        let PersonTurns { team, share, parts, .. } = &self.people[index];
        if let Some(QueuePart { order: rank, .. }) = parts.peek() {
            self.teams[*team].people.push(Reverse((
                rank.standing(),
                self.pinned != Some(rank.run()),
                *share,
                *rank,
                index,
            )));
        }
    }

    fn requeue_team(&mut self, index: usize) {
        let TeamTurns { share, first, people } = &self.teams[index];
        if let Some(Reverse((standing, is_unpinned, _, rank, _))) = people.peek() {
            self.order.push(Reverse((*standing, *is_unpinned, *share, first.unwrap_or(*rank), index)));
        }
    }

    /// Orders the remaining parts by `key`, the smallest first. Bands and shares still take precedence over the key.
    pub(crate) fn sort_by(&mut self, key: fn(&T) -> u64) {
        self.sort_key = Some(key);
        for person in &mut self.people {
            let parts = std::mem::take(&mut person.parts).into_iter();
            person.parts = parts.map(|old| QueuePart::new(old.lane, old.rank, old.part, Some(key))).collect();
        }

        self.current = None;
        self.order.clear();
        for team in &mut self.teams {
            team.people.clear();
        }
        self.assign_turns();
    }

    pub(crate) fn is_sorted(&self) -> bool {
        self.sort_key.is_some()
    }

    /// Records a start of `run`. A pin holds for only one element of an array.
    pub(crate) fn unpin(&mut self, run: RunId) {
        if self.pinned == Some(run) {
            self.pinned = None;
        }
    }

    /// Returns whether shares are compared, so that the order can change with each start.
    pub(crate) fn is_shared(&self) -> bool {
        self.people.len() > 1
    }

    /// Returns whether only parts of the person who was served last are left.
    pub(crate) fn is_last_person(&self) -> bool {
        self.order.is_empty()
            && self.current.is_none_or(|person| self.teams[self.people[person].team].people.is_empty())
    }

    /// Returns the next part, with its lane and rank.
    pub(crate) fn next(&mut self) -> Option<(&'q Lane, Rank, T)> {
        let mut person = 0;
        if self.is_shared() {
            if let Some(last) = self.current.take() {
                self.requeue_person(last);
                self.requeue_team(self.people[last].team);
            }
            let Reverse((.., team)) = self.order.pop()?;
            Reverse((.., person)) = self.teams[team].people.pop()?;
        }
        let QueuePart { lane, rank, part, .. } = self.people.get_mut(person)?.parts.pop()?;
        self.current = Some(person);
        Some((lane, rank, part))
    }

    /// Adds a part of the lane that was served last.
    pub(crate) fn push(&mut self, lane: &'q Lane, rank: Rank, part: T) {
        if let Some(person) = must_exist(self.current) {
            self.people[person].parts.push(QueuePart::new(lane, rank, part, self.sort_key));
        }
    }

    /// Adds `part` millionths of a node to the shares of the person and the team that were served last.
    pub(crate) fn charge(&mut self, part: u64) {
        let Some(person) = self.current.map(|person| &mut self.people[person]) else { return };
        if !mutants::is(Mutant::IgnorePeople) {
            person.share.over += u128::from(part) * 1000;
        }
        if !mutants::is(Mutant::IgnoreShares) {
            self.teams[person.team].share.over += u128::from(part) * 1000;
        }
    }

    /// Defers a part of the lane that was served last, until [`QueueWalk::resume_deferred`] is called.
    pub(crate) fn defer(&mut self, lane: &'q Lane, rank: Rank, part: T) {
        if let Some(person) = must_exist(self.current) {
            self.deferred.push((person, QueuePart::new(lane, rank, part, None)));
        }
    }

    /// Restarts a finished walk with the parts that were deferred.
    pub(crate) fn resume_deferred(&mut self) {
        self.current = None;
        for (person, QueuePart { lane, rank, part, .. }) in self.deferred.drain(..) {
            self.people[person].parts.push(QueuePart::new(lane, rank, part, self.sort_key));
        }
        self.assign_turns();
    }
}
