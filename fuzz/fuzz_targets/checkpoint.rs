//! Reads any bytes as the record of a checkpoint, and any lines as the paths that two instances have saved.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tidegate_store::TreeKind;
use tidegate_store::checkpoint::{CheckpointRecord, CheckpointSave, SavedEntry, resumable};

fuzz_target!(|bytes: &[u8]| {
    let (tree, _) = CheckpointRecord::default().encode(0).unwrap();
    let decoded = CheckpointRecord::decode(&tree, Some(bytes), 0).unwrap_or_default();
    let mut records = [decoded, CheckpointRecord::default()];
    for (time, line) in (0..).zip(String::from_utf8_lossy(bytes).lines()) {
        let entry = |path: &str| SavedEntry {
            path: path.to_owned(),
            kind: TreeKind::Symlink { target: "a".to_owned() },
            modified: time,
            replaced: Some(time - 2),
            writer: time as u32 % 2,
            is_inherited: false,
            object: None,
            observed_role: None,
            origin: None,
            mode: None,
        };
        let entries = line.split(' ').map(entry).collect();
        let record = &mut records[time as usize % 2];
        let save = CheckpointSave { entries, ..CheckpointSave::default() };
        record.add(CheckpointSave { mark: record.find_new_mark(&save, time), ..save });
    }
    let found = resumable(&(0..).zip(records).collect(), 0).checkpoints;
    assert!(found.len() <= 20);
    found.iter().for_each(|save| drop(save.directory_tree()));
});
