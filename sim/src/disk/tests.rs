use super::*;
use tidegate_scheduler::consensus::EntryKind;

fn disk() -> Disk {
    Disk::new(Speed { sync_min: Micros(100), sync_mean: Micros(100), bytes_per_second: 1_000_000 })
}

fn entry(index: u64, term: u64) -> LogEntry {
    LogEntry { index, term, kind: EntryKind::Commands, data: vec![1, 2, 3] }
}

fn persist(number: u64, entries: Vec<LogEntry>) -> Persist {
    Persist { number, entries, must_sync: true, ..Persist::default() }
}

fn point(index: u64) -> SnapshotPoint {
    SnapshotPoint { index, term: 1, ..SnapshotPoint::default() }
}

fn indexes(disk: &mut Disk) -> Vec<(u64, u64)> {
    let back = disk.read_back().expect("a sound disk");
    back.restored.entries.iter().map(|entry| (entry.index, entry.term)).collect()
}

#[test]
fn writes_during_a_sync_are_batched_into_the_next_sync() {
    let mut disk = disk();
    let mut random = Random::new(1);
    assert!(disk.write(persist(1, vec![entry(1, 1)]), &mut random).is_some_and(|pause| pause >= Micros(100)));
    assert_eq!(disk.write(persist(2, vec![entry(2, 1)]), &mut random), None);
    assert_eq!(disk.write(persist(3, vec![entry(3, 1)]), &mut random), None);
    assert!(!disk.holds(1, 1));
    let (number, next) = disk.finish_sync(&mut random);
    assert_eq!(number, Some(1));
    assert!(next.is_some() && disk.holds(1, 1) && !disk.holds(2, 1));
    assert_eq!(disk.finish_sync(&mut random), (Some(3), None));
    assert!(disk.holds(3, 1) && !disk.holds(3, 2));
}

#[test]
fn a_later_term_overwrites_entries_and_a_snapshot_restarts_the_log() {
    let mut disk = disk();
    let mut random = Random::new(1);
    disk.write(persist(1, vec![entry(1, 1), entry(2, 1), entry(3, 1)]), &mut random);
    disk.finish_sync(&mut random);
    disk.write(persist(2, vec![entry(2, 2)]), &mut random);
    disk.finish_sync(&mut random);
    assert_eq!(indexes(&mut disk), [(1, 1), (2, 2)]);
    disk.save(point(9), vec![7]);
    disk.write(Persist { snapshot: Some(point(9)), ..persist(3, vec![entry(10, 3)]) }, &mut random);
    disk.finish_sync(&mut random);
    assert_eq!(indexes(&mut disk), [(10, 3)]);
    assert!(disk.holds(5, 1) && disk.holds(10, 3));
}

#[test]
fn a_crash_keeps_or_loses_the_in_flight_write() {
    let mut seen = Vec::new();
    for seed in 0..40 {
        let mut disk = disk();
        let mut random = Random::new(seed);
        disk.write(persist(1, vec![entry(1, 1)]), &mut random);
        disk.finish_sync(&mut random);
        disk.write(persist(2, vec![entry(2, 1)]), &mut random);
        disk.write(persist(3, vec![entry(3, 1)]), &mut random);
        let remains = disk.crash(&mut random);
        let left = indexes(&mut disk).len();
        assert_eq!(left, if remains == CrashedWrite::Whole { 2 } else { 1 });
        seen.push(remains);
    }
    for remains in [CrashedWrite::Whole, CrashedWrite::Torn, CrashedWrite::Lost] {
        assert!(seen.contains(&remains), "{remains:?}");
    }
    assert_eq!(disk().crash(&mut Random::new(1)), CrashedWrite::Nothing);
}

#[test]
fn a_damaged_snapshot_falls_back_to_the_previous_one() {
    for (flaw, cut_short) in [(SnapshotFlaw::Truncated, true), (SnapshotFlaw::BitFlipped, false)] {
        let mut disk = disk();
        let mut random = Random::new(1);
        disk.write(persist(1, (1..=9).map(|index| entry(index, 1)).collect()), &mut random);
        disk.finish_sync(&mut random);
        disk.save(point(3), vec![3]);
        disk.compact(3);
        disk.save(point(6), vec![6]);
        assert!(disk.damage_snapshot(flaw, &mut random));
        let back = disk.read_back().expect("the log reaches back far enough");
        assert_eq!((back.image, back.restored.point.index), (Some(vec![3]), 3));
        assert_eq!((back.refused.len(), back.refused[0].cut_short), (1, cut_short));
        assert_ne!(back.refused[0].image, [6], "the bytes themselves are damaged");
        assert_eq!(back.restored.entries.first().map(|entry| entry.index), Some(4));
    }
}

#[test]
fn a_gap_between_snapshot_and_log_is_refused() {
    let mut disk = disk();
    let mut random = Random::new(1);
    disk.write(persist(1, (1..=9).map(|index| entry(index, 1)).collect()), &mut random);
    disk.finish_sync(&mut random);
    disk.save(point(3), vec![3]);
    disk.save(point(6), vec![6]);
    disk.compact(6);
    assert!(disk.is_sound() && disk.damage_snapshot(SnapshotFlaw::Missing, &mut random));
    assert_eq!(disk.read_back().err(), Some(DiskDamage::Gap { first: 7, snapshot: 3 }));
}

#[test]
fn a_damaged_log_is_refused() {
    let mut disk = disk();
    disk.flip_bit();
    assert_eq!(disk.read_back().err(), Some(DiskDamage::Log));
}

#[test]
fn a_misdirected_write_is_detected_at_the_next_start() {
    let mut disk = disk();
    let mut random = Random::new(1);
    disk.write(persist(1, vec![entry(1, 1), entry(2, 1)]), &mut random);
    disk.finish_sync(&mut random);
    assert!(!disk.misdirect(), "the log is too short");
    disk.write(persist(2, (3..=6).map(|index| entry(index, 1)).collect()), &mut random);
    disk.finish_sync(&mut random);
    assert!(disk.misdirect() && !disk.is_sound());
    assert_eq!(disk.read_back().err(), Some(DiskDamage::Overwritten));
    disk.save(point(6), vec![6]);
    disk.compact(5);
    assert!(!disk.is_sound(), "the last record is still missing");
    disk.compact(6);
    assert!(disk.is_sound(), "both records are compacted away");
}

#[test]
fn a_snapshot_beyond_the_end_of_the_log_restarts_the_log() {
    for (term, kept) in [(1, 2), (2, 0)] {
        let mut disk = disk();
        let mut random = Random::new(1);
        disk.write(persist(1, (1..=8).map(|index| entry(index, 1)).collect()), &mut random);
        disk.finish_sync(&mut random);
        disk.save(SnapshotPoint { term, ..point(6) }, vec![6]);
        let back = disk.read_back().expect("a sound disk");
        assert_eq!((back.restored.entries.len(), back.log_restarted), (kept, kept == 0));
        assert_eq!(disk.last(), 6 + kept as u64);
    }
}

#[test]
fn a_slow_disk_takes_longer() {
    let mut disk = disk();
    let mut random = Random::new(1);
    disk.slow(100);
    assert!(disk.write(persist(1, Vec::new()), &mut random).is_some_and(|pause| pause >= Micros(10_000)));
    assert!(disk.transfer(50_000) >= Micros::seconds(5) && disk.transfer(1 << 30) <= Micros::seconds(11));
}
