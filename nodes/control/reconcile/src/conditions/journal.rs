//! Turns a series of observations into records with a beginning and an end.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidegate_api::{ConditionRecord, ConditionView, Timestamp, format_wall};
use tidegate_scheduler::time::WallMicros;

/// How long a record is kept after its end.
pub const KEPT_FOR: Duration = Duration::from_secs(30 * 86_400);
/// The maximum number of ended records of one kind, so that a flood of one kind displaces no other.
const MAX_ENDED: usize = 500;
/// The maximum number of conditions of one kind that are recorded at one time. One more stands for the rest.
const MAX_AT_ONCE: usize = 100;
const MAX_TEXT_CHARS: usize = 1000;
/// The kinds that say that a machine cannot be heard, so that nothing is known about its other conditions.
const UNHEARD: [&str; 2] = ["nodes.silent", "majority.down"];

/// The conditions about which an observation says something.
#[derive(Clone, Copy)]
pub(super) enum JournalScope<'a> {
    Cluster,
    /// Those that the controller with this name can judge without a leader.
    Own(&'a str),
}

impl JournalScope<'_> {
    fn covers(self, condition: &ConditionView) -> bool {
        let JournalScope::Own(name) = self else { return true };
        match (condition.check.as_str(), condition.kind.as_str()) {
            (_, "majority.no-leader" | "majority.down") => true,
            (_, "majority.unfit") | ("disks" | "certificates", _) => condition.subject == name,
            _ => false,
        }
    }
}

/// The records of one controller. Each method that changes them returns those that have begun or ended.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ConditionJournal {
    records: Vec<ConditionRecord>,
    /// When the last complete backup that a client has confirmed was stored, in seconds since 1970.
    pub last_backup: Option<i64>,
    /// The time of the previous observation, for each condition that it found to have begun or ended. A change counts
    /// only if the next observation confirms it, so that a restart or an election leaves no records.
    #[serde(skip)]
    unconfirmed: BTreeMap<String, Timestamp>,
}

impl ConditionJournal {
    /// Lists the records that are open, or that ended at `since` or later.
    pub fn list_since(&self, since: &Timestamp) -> Vec<ConditionRecord> {
        let is_recent = |record: &&ConditionRecord| record.ended.as_ref().is_none_or(|ended| ended >= since);
        self.records.iter().filter(is_recent).cloned().collect()
    }

    pub fn list_open(&self) -> Vec<ConditionView> {
        let open = self.records.iter().filter(|record| record.ended.is_none());
        open.map(|record| record.condition.clone()).collect()
    }

    /// Compares the open records in `scope` with the conditions that were `found` at the time `now`.
    pub(super) fn update(
        &mut self,
        mut found: Vec<ConditionView>,
        scope: JournalScope<'_>,
        now: &Timestamp,
    ) -> Vec<ConditionRecord> {
        found.retain(|condition| scope.covers(condition));
        let is_unheard = |condition: &ConditionView| UNHEARD.contains(&condition.kind.as_str());
        let unheard: BTreeSet<String> =
            found.iter().filter(|found| is_unheard(found)).map(|found| found.subject.clone()).collect();
        let mut found: BTreeMap<String, ConditionView> =
            limit(found).into_iter().map(|condition| (build_key(&condition), condition)).collect();
        let mut earlier = std::mem::take(&mut self.unconfirmed);
        let mut confirm = |key: String| {
            let time = earlier.remove(&key);
            if time.is_none() {
                self.unconfirmed.insert(key, now.clone());
            }
            time
        };

        let mut changes = Vec::new();
        for record in &mut self.records {
            if record.ended.is_some() || !scope.covers(&record.condition) {
                continue;
            }
            let key = build_key(&record.condition);
            if found.remove(&key).is_none()
                && (is_unheard(&record.condition) || !unheard.contains(&record.condition.subject))
                && let Some(ended) = confirm(key)
            {
                record.ended = Some(ended);
                changes.push(record.clone());
            }
        }
        for (key, condition) in found {
            if let Some(began) = confirm(key) {
                let record = ConditionRecord { condition, began, ended: None };
                self.records.push(record.clone());
                changes.push(record);
            }
        }
        self.prune(now);
        changes
    }

    pub(crate) fn add_events(&mut self, events: Vec<ConditionView>, now: &Timestamp) -> Vec<ConditionRecord> {
        let to_record =
            |condition| ConditionRecord { condition, began: now.clone(), ended: Some(now.clone()) };
        let added: Vec<ConditionRecord> = limit(events).into_iter().map(to_record).collect();
        self.records.extend(added.iter().cloned());
        self.prune(now);
        added
    }

    /// Takes over the leader's open and recent records. An open record that the leader lacks ends `now`.
    pub(crate) fn adopt(&mut self, copied: Vec<ConditionRecord>, now: &Timestamp) -> Vec<ConditionRecord> {
        self.unconfirmed.clear();
        let mut changes = Vec::new();
        let mut is_confirmed = vec![false; self.records.len()];
        for record in copied {
            let mut known = self.records.iter().zip(&is_confirmed);
            let Some(at) = known.position(|(own, is_taken)| !is_taken && is_same(own, &record)) else {
                self.records.push(record.clone());
                changes.push(record);
                continue;
            };
            is_confirmed[at] = true;
            let own = &mut self.records[at];
            if own.ended.is_some() != record.ended.is_some() {
                own.ended = record.ended;
                changes.push(own.clone());
            }
        }
        for (own, is_confirmed) in self.records.iter_mut().zip(is_confirmed) {
            if !is_confirmed && own.ended.is_none() {
                own.ended = Some(now.clone());
                changes.push(own.clone());
            }
        }
        self.prune(now);
        changes
    }

    /// Drops the ended records that are too old, or too many.
    fn prune(&mut self, now: &Timestamp) {
        let oldest = now.micros().unwrap_or_default().saturating_sub(KEPT_FOR.as_micros() as u64);
        let oldest = Timestamp(format_wall(WallMicros(oldest)));
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        self.records.reverse();
        self.records.retain(|record| {
            let Some(ended) = &record.ended else { return true };
            let count = counts.entry(record.condition.kind.clone()).or_default();
            *count += 1;
            *count <= MAX_ENDED && *ended >= oldest
        });
        self.records.reverse();
    }
}

fn build_key(condition: &ConditionView) -> String {
    format!("{:?}", condition.identity())
}

/// Returns `true` if two controllers' records describe the same occurrence.
fn is_same(one: &ConditionRecord, other: &ConditionRecord) -> bool {
    if one.is_event() || other.is_event() {
        return one == other;
    }
    let reaches =
        |record: &ConditionRecord, time: &Timestamp| record.ended.as_ref().is_none_or(|ended| ended >= time);
    one.condition.identity() == other.condition.identity()
        && (one.began == other.began || (reaches(one, &other.began) && reaches(other, &one.began)))
}

/// Bounds the number of `conditions` of each kind, and makes each text one line, since agents and users write parts of it.
fn limit(conditions: Vec<ConditionView>) -> Vec<ConditionView> {
    let clean = |text: &str| format!("{text:.MAX_TEXT_CHARS$}").replace(char::is_control, " ");
    let mut by_kind: BTreeMap<String, Vec<ConditionView>> = BTreeMap::new();
    for condition in conditions {
        by_kind.entry(condition.kind.clone()).or_default().push(condition);
    }
    let mut kept = Vec::new();
    for (kind, all) in by_kind {
        for ConditionView { subject, result, text, remedy, .. } in all.iter().take(MAX_AT_ONCE) {
            kept.push(ConditionView::new(&kind, &clean(subject), *result, clean(text), clean(remedy)));
        }
        if let Some(next) = all.get(MAX_AT_ONCE) {
            let text =
                format!("more than {MAX_AT_ONCE} have the condition {kind}, and the others are not recorded");
            kept.push(ConditionView::new(
                &kind,
                "others",
                next.result,
                text,
                "`tidegate doctor` counts them",
            ));
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::Severity;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(format_wall(WallMicros(seconds * 1_000_000)))
    }

    fn silent(machine: &str) -> ConditionView {
        ConditionView::new("nodes.silent", machine, Severity::Failed, "silent", "")
    }

    /// Observes `machines` as silent, and returns the changes as subjects with their times.
    fn observe(
        journal: &mut ConditionJournal,
        seconds: u64,
        machines: &[&str],
    ) -> Vec<(String, Timestamp, Option<Timestamp>)> {
        let found = machines.iter().copied().map(silent).collect();
        let changes = journal.update(found, JournalScope::Cluster, &at(seconds));
        changes.into_iter().map(|record| (record.condition.subject, record.began, record.ended)).collect()
    }

    #[test]
    fn a_change_counts_from_its_first_sighting_once_it_is_confirmed() {
        let mut journal = ConditionJournal::default();
        assert_eq!(observe(&mut journal, 1, &["a", "blip"]), []);
        assert_eq!(observe(&mut journal, 2, &["a"]), [("a".to_owned(), at(1), None)]);
        assert_eq!(observe(&mut journal, 3, &["blip"]), []);
        assert_eq!(observe(&mut journal, 4, &["a"]), []);
        // Without a leader, nothing is known about nodes.
        for seconds in [5, 6] {
            assert_eq!(journal.update(Vec::new(), JournalScope::Own("c1"), &at(seconds)), []);
        }
        assert_eq!(observe(&mut journal, 7, &[]), []);
        assert_eq!(observe(&mut journal, 8, &[]), [("a".to_owned(), at(1), Some(at(7)))]);
        observe(&mut journal, 8 + KEPT_FOR.as_secs(), &[]);
        assert_eq!(journal.list_since(&at(0)), []);
    }

    #[test]
    fn a_condition_does_not_end_because_its_machine_is_silent() {
        let mut journal = ConditionJournal::default();
        let low = ConditionView::new("disks.low", "a", Severity::Warning, "low", "");
        for seconds in [1, 2] {
            journal.update(vec![low.clone()], JournalScope::Cluster, &at(seconds));
        }
        observe(&mut journal, 3, &["a"]);
        assert_eq!(observe(&mut journal, 4, &["a"]), [("a".to_owned(), at(3), None)]);
        observe(&mut journal, 5, &[]);
        assert_eq!(
            observe(&mut journal, 6, &[]),
            [("a".to_owned(), at(1), Some(at(5))), ("a".to_owned(), at(3), Some(at(5)))]
        );
    }

    #[test]
    fn a_follower_that_takes_over_ends_the_record_of_the_former_leader() {
        let mut leader = ConditionJournal::default();
        let mut follower = ConditionJournal::default();
        observe(&mut leader, 1, &["a"]);
        observe(&mut leader, 2, &["a"]);
        leader.add_events(vec![silent("event")], &at(2));
        assert_eq!(follower.adopt(leader.list_since(&at(0)), &at(3)).len(), 2);
        assert_eq!(follower.adopt(leader.list_since(&at(0)), &at(4)), []);

        assert_eq!(observe(&mut follower, 5, &["a"]), []);
        observe(&mut follower, 6, &[]);
        assert_eq!(observe(&mut follower, 7, &[]), [("a".to_owned(), at(1), Some(at(6)))]);
        assert_eq!(leader.adopt(follower.list_since(&at(0)), &at(8)).len(), 1);
        assert_eq!(leader.list_since(&at(0)), follower.list_since(&at(0)));
    }

    #[test]
    fn a_flood_is_bounded_and_displaces_no_other_kind() {
        let mut journal = ConditionJournal::default();
        let rare = ConditionView::new("disks.hung", "c1", Severity::Failed, "two\nlines", "");
        journal.add_events(vec![rare], &at(1));
        for seconds in 2..20 {
            let flood = (0..5000).map(|number| silent(&number.to_string())).collect();
            assert_eq!(journal.add_events(flood, &at(seconds)).len(), MAX_AT_ONCE + 1);
        }
        let kept = journal.list_since(&at(0));
        assert_eq!(kept.len(), MAX_ENDED + 1);
        assert_eq!(kept[0].condition.text, "two lines");
    }
}
