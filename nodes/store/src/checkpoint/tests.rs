//! Tests which saves are kept and chosen. A save is written as words `PATH@TIME`.

use std::collections::BTreeMap;

use super::*;
use crate::{Digest, FolderTree, TreeKind};

type Records = BTreeMap<u32, CheckpointRecord>;

fn add(record: &mut CheckpointRecord, writer: u32, text: &str) {
    let entry = |token: &str| {
        let (path, time) = token.split_once('@').unwrap();
        let modified = time.parse().unwrap();
        match record.entries().find(|known| known.path == path) {
            Some(known) if known.modified == modified => known.clone(),
            known => SavedEntry {
                path: path.to_owned(),
                kind: TreeKind::File { digest: Digest::of(token.as_bytes()), size: 1, executable: false },
                modified,
                replaced: known.map(|known| known.modified),
                writer,
                is_inherited: false,
                object: None,
            },
        }
    };
    let save = CheckpointSave { entries: text.split_whitespace().map(entry).collect() };
    if !record.would_lose_state(&save) {
        record.add(save);
    }
}

/// The records after one more attempt, in which each instance has stored these saves.
fn attempt(before: &Records, instances: &[&[&str]]) -> Records {
    let mut after = before.clone();
    for (rank, saves) in (0..).zip(instances).filter(|(_, saves)| !saves.is_empty()) {
        let mut record = CheckpointRecord {
            attempt: before.values().map(|record| record.attempt).max().unwrap_or(0) + 1,
            instances: instances.len() as u32,
            earlier: resumable(before, rank).checkpoints,
            ..CheckpointRecord::default()
        };
        saves.iter().for_each(|save| add(&mut record, rank, save));
        let (tree, blobs) = record.encode(rank).unwrap();
        after.insert(rank, CheckpointRecord::decode(&tree, Some(&blobs[0]), rank).unwrap());
    }
    after
}

fn first(instances: &[&[&str]]) -> Records {
    attempt(&Records::new(), instances)
}

fn found(records: &Records, rank: u32) -> Vec<String> {
    let describe = |entry: &SavedEntry| format!("{}@{}", entry.path, entry.modified);
    let text = |save: &CheckpointSave| save.entries.iter().map(describe).collect::<Vec<_>>().join(" ");
    resumable(records, rank).checkpoints.iter().map(text).collect()
}

#[test]
fn logs_do_not_displace_the_previous_checkpoint() {
    let records = first(&[&["a@10", "a@20", "a@30", "a@30 x.log@31", "a@30 x.log@32"]]);
    assert_eq!(found(&records, 0), ["a@30 x.log@32", "a@20"]);
    assert_eq!(records[&0].all().count(), 2);
    let failed = attempt(&records, &[&["a@30 x.log@40"]]);
    assert_eq!(found(&failed, 0), ["a@30 x.log@40", "a@20"]);
}

#[test]
fn half_a_step_is_not_used_even_if_the_program_has_deleted_the_whole_one() {
    let whole = "step-9/a@10 step-9/b@11";
    for half in [&["step-9/a@10 step-9/b@11 step-10/a@20"][..], &["step-9/b@11", "", "step-10/a@20"]] {
        let records = first(&[&[&["step-9/a@10", whole], half].concat()]);
        assert_eq!(found(&records, 0), [whole]);
        assert!(resumable(&records, 0).notes[0].contains("`step-10` is incomplete: it lacks `b`"));
    }
    assert!(found(&first(&[&["step-1/__0_0.distcp@1"]]), 0).is_empty());
}

#[test]
fn a_file_that_only_one_step_has_costs_no_later_steps() {
    let records = first(&[&["step-1/a@10 step-1/extra@11", "step-2/a@20", "step-3/a@30"]]);
    assert_eq!(found(&records, 0)[0], "step-3/a@30");
}

#[test]
fn instances_get_the_step_that_all_have_stored() {
    let model: &[&str] = &["step-1/model@10", "step-2/model@20", "step-3/model@30"];
    let behind = first(&[model, &["step-1/rng@11 step-2/rng@21"]]);
    let ahead = first(&[&model[..2], &["step-1/rng@11 step-2/rng@21 step-3/rng@29"]]);
    for rank in [0, 1] {
        assert_eq!(found(&behind, rank)[0], "step-2/model@20 step-2/rng@21");
        assert_eq!(found(&ahead, rank)[0], "step-2/model@20 step-2/rng@21");
    }
}

#[test]
fn shards_that_are_overwritten_come_from_one_save() {
    let records = first(&[&["shard0@10", "shard0@20", "shard0@30"], &["shard1@11", "shard1@21"]]);
    assert_eq!(found(&records, 1), ["shard0@20 shard1@21", "shard0@10 shard1@11"]);
    let again = attempt(&records, &[&["shard0@50 shard1@21"], &[]]);
    assert_eq!(found(&again, 1)[0], "shard0@20 shard1@21");
}

#[test]
fn inherited_copies_neither_win_nor_come_back() {
    let records = first(&[&["best-1@10 last@11"], &[]]);
    let again = attempt(&records, &[&["best-2@20 last@21"], &["best-1@10 last@11 one.log@22"]]);
    assert_eq!(found(&again, 1)[0], "best-2@20 last@21 one.log@22");
}

#[test]
fn an_instance_keeps_its_own_version_of_a_path_and_its_own_outputs() {
    let records = first(&[&["state@10 .outputs/o/a@9"], &["state@11 .outputs/o/b@9"]]);
    assert_eq!(found(&records, 0), [".outputs/o/a@9 state@10"]);
    assert_eq!(found(&records, 1), [".outputs/o/b@9 state@11"]);
}

#[test]
fn a_record_cannot_name_content_that_its_tree_lacks() {
    let (tree, blobs) = first(&[&["secret@1"]])[&0].encode(0).unwrap();
    let rest = tree.entries().iter().filter(|entry| entry.path != "secret").cloned().collect();
    let decoded = CheckpointRecord::decode(&FolderTree::new(rest).unwrap(), Some(&blobs[0]), OTHER_RUN);
    assert!(matches!(decoded, Err(DamagedCheckpoint::Foreign(_))), "{decoded:?}");
}
