//! Chooses one save of each instance, so that together they are a whole checkpoint.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use super::layout::{KnownSteps, find_mixed_saves, find_step, remove_remnants};
use super::{CheckpointRecord, CheckpointSave, OTHER_RUN, SavedEntry};

/// What an instance can resume from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resumable {
    /// The latest checkpoint and the one before it, as far as they exist. They have the files of all instances.
    pub checkpoints: Vec<CheckpointSave>,
    /// Tells the user why the latest is not what was stored last.
    pub notes: Vec<String>,
}

/// One save of each instance, by rank.
type SaveSet<'a> = BTreeMap<u32, &'a CheckpointSave>;

/// A set of saves as one directory.
struct JoinedSaves<'a> {
    saves: SaveSet<'a>,
    /// A path occurs once for each instance that has written it.
    entries: Vec<&'a SavedEntry>,
    /// Why steps were left out.
    incomplete: Vec<String>,
    /// Why its files do not belong together.
    mixed: Option<String>,
}

/// What the instance with this rank can resume from, given the records of all instances by their ranks. All ranks choose the same
/// saves. A run that is not distributed has rank 0.
pub fn resumable(records: &BTreeMap<u32, CheckpointRecord>, rank: u32) -> Resumable {
    // The records of the last attempt include what it has inherited from the others.
    let attempt = records.values().map(|record| record.attempt).max();
    let current: BTreeMap<u32, &CheckpointRecord> = records
        .iter()
        .filter(|(_, record)| Some(record.attempt) == attempt)
        .map(|(rank, record)| (*rank, record))
        .collect();
    let instances = current.values().map(|record| record.instances).max().unwrap_or(1);
    let known = KnownSteps::of(current.values().flat_map(|record| record.entries()).collect(), instances);
    let is_final = current.values().all(|record| record.is_final);
    let mut candidates = Vec::new();
    for saves in save_sets(&current, rank) {
        let mut joined = JoinedSaves { entries: join(&saves), saves, incomplete: Vec::new(), mixed: None };
        if is_final && candidates.is_empty() {
            remove_remnants(&mut joined.entries);
        } else {
            joined.incomplete = known.prune(&mut joined.entries);
            joined.mixed = find_mixed_saves(&joined.entries);
        }
        candidates.push(joined);
    }
    let Some(newest) = candidates.first() else { return Resumable::default() };
    let chosen = best(&candidates);
    let mut notes: Vec<String> =
        newest.incomplete.iter().map(|flaw| format!("{flaw}, so it is not used")).collect();
    notes.extend(newest.mixed.iter().map(|flaw| match chosen {
        Some(_) => format!("{flaw}, so an earlier save is used"),
        None => format!("{flaw}, and no save is stored of all instances; save less often, or each step in a directory of its own"),
    }));
    let mut older = candidates.split_off(chosen.unwrap_or(0));
    let latest = older.remove(0);
    older.retain(|other| !other.has_progress_of(&latest));
    // An instance that is in no set has stored nothing since its attempt began.
    let own = records
        .get(&rank)
        .and_then(|own| if current.contains_key(&rank) { own.earlier.first() } else { own.all().next() });
    let both = [Some(&latest), best(&older).map(|at| &older[at])].into_iter().flatten();
    Resumable {
        checkpoints: both
            .map(|joined| joined.build_view(rank, own))
            .take_while(CheckpointSave::has_files)
            .collect(),
        notes,
    }
}

/// Goes back in time from the newest saves: each set lacks the latest save of the set before.
fn save_sets<'a>(records: &BTreeMap<u32, &'a CheckpointRecord>, rank: u32) -> Vec<SaveSet<'a>> {
    let mut left: BTreeMap<u32, &'a [CheckpointSave]> =
        records.iter().map(|(rank, record)| (*rank, &record.saves[..])).collect();
    let mut sets = Vec::new();
    loop {
        let set: SaveSet<'a> =
            left.iter().filter_map(|(rank, saves)| Some((*rank, saves.first()?))).collect();
        let Some(latest) = set.iter().max_by_key(|(_, save)| save.last_written_at()).map(|(rank, _)| *rank)
        else {
            break;
        };
        sets.push(set);
        let rest = &left[&latest][1..];
        if rest.is_empty() && records[&latest].earlier.is_empty() {
            return sets;
        }
        left.insert(latest, rest);
    }
    // An instance that has forgotten a checkpoint has also deleted its part of it.
    let common = records.values().map(|record| record.earlier.len()).min().unwrap_or(0);
    if let Some((rank, record)) = records.get_key_value(&rank).or(records.first_key_value()) {
        sets.extend(record.earlier[..common].iter().map(|save| SaveSet::from([(*rank, save)])));
    }
    sets
}

/// All that the instances have written, and the inherited entries that none of them has deleted or replaced.
fn join<'a>(saves: &SaveSet<'a>) -> Vec<&'a SavedEntry> {
    let all = || saves.values().copied().flat_map(|save| &save.entries).filter(|entry| !entry.is_output());
    let mut holders: HashMap<&str, usize> = HashMap::new();
    all().for_each(|entry| *holders.entry(&entry.path).or_default() += 1);
    let (inherited, mut joined): (Vec<&SavedEntry>, Vec<&SavedEntry>) =
        all().partition(|entry| entry.is_inherited);
    let mut versions: HashSet<(&str, u32)> =
        joined.iter().map(|entry| (entry.path.as_str(), entry.writer)).collect();
    versions.extend(joined.iter().map(|entry| (entry.path.as_str(), OTHER_RUN)));
    for entry in inherited {
        if holders[entry.path.as_str()] >= saves.len() && versions.insert((entry.path.as_str(), entry.writer))
        {
            joined.push(entry);
        }
    }
    joined
}

/// The first candidate whose files belong together. If steps were left out of it, a later one may have the same step intact,
/// or one that the program has deleted since.
fn best(candidates: &[JoinedSaves<'_>]) -> Option<usize> {
    let mut usable = candidates.iter().enumerate().filter(|(_, joined)| joined.mixed.is_none()).peekable();
    if let Some((at, _)) = usable.next_if(|(_, joined)| joined.incomplete.is_empty()) {
        return Some(at);
    }
    let best =
        usable.max_by_key(|(at, joined)| (joined.last_step(), joined.incomplete.is_empty(), Reverse(*at)));
    best.map(|(at, _)| at)
}

impl JoinedSaves<'_> {
    /// When the newest directory of a step was written.
    fn last_step(&self) -> Option<i64> {
        let of_steps = self.entries.iter().filter(|entry| entry.is_state() && find_step(entry).is_some());
        of_steps.map(|entry| entry.modified).max()
    }

    /// Whether it has all the state of another, so that going back to it would change nothing.
    fn has_progress_of(&self, other: &JoinedSaves<'_>) -> bool {
        let versions: HashSet<_> = self.entries.iter().map(|entry| (&entry.path, entry.modified)).collect();
        other
            .entries
            .iter()
            .all(|entry| !entry.is_state() || versions.contains(&(&entry.path, entry.modified)))
    }

    /// What one instance finds: of a path that several have written its own version, and only its own outputs.
    fn build_view(&self, rank: u32, otherwise: Option<&CheckpointSave>) -> CheckpointSave {
        let mut seen: BTreeMap<&str, &SavedEntry> = BTreeMap::new();
        for entry in &self.entries {
            seen.entry(&entry.path).or_insert(entry);
        }
        for own in self.saves.get(&rank).copied().or(otherwise).into_iter().flat_map(|save| &save.entries) {
            let is_rival = |other: &&SavedEntry| {
                if own.writer == OTHER_RUN {
                    other.writer == OTHER_RUN
                } else {
                    own.writer == rank && other.writer != rank
                }
            };
            if own.is_output() || seen.get(own.path.as_str()).is_some_and(is_rival) {
                seen.insert(&own.path, own);
            }
        }
        let inherit = |entry: &SavedEntry| SavedEntry { is_inherited: true, ..entry.clone() };
        CheckpointSave { entries: seen.into_values().map(inherit).collect() }
    }
}
