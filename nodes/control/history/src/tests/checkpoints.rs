//! Tests that only the newest checkpoint of an element is kept.

use std::time::Duration;

use tidegate_scheduler::command::Place;
use tidegate_types::job::Elasticity;
use tidegate_types::policy::Gang;

use super::copy::{HistoryReplica, copy, rows};
use super::*;
use tidegate_store::{FolderTree, TreeEntry, TreeKind};

/// Stores a folder with one file as a checkpoint of the attempt. Returns the digests of the file and the folder.
fn save(fixture: &mut HistoryFixture, blobs: &BlobStore, fence: Fence, content: &str) -> [Digest; 2] {
    let file = blobs.put(content.as_bytes().to_vec()).unwrap();
    let kind = TreeKind::File { digest: file, size: content.len() as u64, executable: false };
    let tree = FolderTree::new(vec![TreeEntry { path: "model".into(), kind }]).unwrap();
    let tree = blobs.put(tree.encode()).unwrap();
    fixture.apply(vec![Command::Observed(Observation::Checkpointed { fence, content: tree.into() })]);
    [file, tree]
}

#[test]
fn the_newest_checkpoint_is_kept_as_long_as_the_outputs() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let run = fixture.submit(submission("train", 1, "{}"));
    let slot = Slot { run, element: 0 };
    let fence = fixture.start(run, 0);
    assert_eq!(fixture.history().checkpoint(slot).unwrap(), None);
    let first = save(&mut fixture, &blobs, fence, "epoch 1");
    let second = save(&mut fixture, &blobs, fence, "epoch 2");
    assert_eq!(fixture.history().checkpoint(slot).unwrap().unwrap().tree, second[1]);
    assert_eq!(fixture.history().sweep_blobs(Duration::ZERO).unwrap().blobs, 2);
    assert_eq!(blobs.find_missing(&first).unwrap().len(), 2);

    // The checkpoint is kept because the next attempt needs it.
    fixture.end(fence, End::System { reason: "lost".into() });
    let fence = fixture.start(run, 0);
    assert_eq!(fixture.history().sweep_blobs(Duration::ZERO).unwrap().blobs, 0);
    fixture.end(fence, End::Succeeded);
    assert_eq!(fixture.history().sweep_blobs(Duration::ZERO).unwrap().blobs, 0);
    fixture.history().expire_outputs(Box::new(|runs| runs.iter().copied().collect()));
    assert_eq!(fixture.history().sweep_blobs(Duration::ZERO).unwrap().blobs, 2);
}

#[test]
fn a_replaced_checkpoint_is_freed_unless_a_client_still_needs_its_content() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let run = fixture.submit(submission("train", 1, "{}"));
    let fence = fixture.start(run, 0);
    let [unused, wanted, newest] =
        ["a", "b", "c"].map(|text| save(&mut fixture, &blobs, fence, &text.repeat(100_000)));
    assert!(blobs.hold(&wanted).unwrap().is_empty());
    let mut candidates = fixture.history().find_large_files(&[unused[1], wanted[1], newest[1]]).unwrap();
    let backup = blobs.keep_for_backup();
    assert!(fixture.history().free_blobs(&mut candidates).unwrap().is_empty());
    drop(backup);
    assert_eq!(fixture.history().free_blobs(&mut candidates).unwrap(), [unused[0]]);
    assert_eq!(Vec::from_iter(candidates), [wanted[0]]);
}

#[test]
fn the_first_checkpoint_of_a_smaller_gang_replaces_those_of_departed_ranks() {
    let mut fixture = HistoryFixture::new();
    let blobs = fixture.history().inner.blobs.clone();
    let mut job = submission("train", 1, "{}");
    job.scheduling.gang = Some(Gang::default());
    job.settings.elasticity = Some(Elasticity::new(3));
    fixture.apply(vec![client(ClientCommand::Submit(Box::new(job)))]);
    let run = fixture.state.find_run("default", "train").unwrap().0;
    let start = |fixture: &mut HistoryFixture, size: usize| -> Vec<Fence> {
        let places = vec![Place { node: NodeId(1), devices: Default::default() }; size];
        fixture.apply(vec![Command::Plan(PlanCommand::StartGang { run, places })]);
        fixture.state.run(run).unwrap().elements.placed().map(|(_, fence)| fence).collect()
    };
    let large = start(&mut fixture, 3);
    let saved: Vec<_> =
        large.iter().map(|fence| save(&mut fixture, &blobs, *fence, &fence.to_string())[1]).collect();
    fixture.end(large[2], End::Succeeded);
    large[..2].iter().for_each(|fence| fixture.end(*fence, End::System { reason: "lost".into() }));
    let small = start(&mut fixture, 2);
    assert_eq!(fixture.history().list_departed_checkpoints(run).unwrap(), [saved[2]]);
    assert!(fixture.history().attempt_of_each_element(run, None).unwrap().is_empty(), "rank 2 has no result");
    let replica = HistoryReplica::new();
    copy(fixture.history(), fixture.state.applied(), replica.history(), 1 << 20);

    save(&mut fixture, &blobs, small[1], "after the resize");
    let find_tree =
        |element| fixture.history().checkpoint(Slot { run, element }).unwrap().map(|row| row.tree);
    assert_eq!([find_tree(0), find_tree(2)], [Some(saved[0]), None]);
    assert_eq!(Vec::from_iter(fixture.history().count_instances(run).unwrap()), [(1, 3), (2, 2)]);
    copy(fixture.history(), fixture.state.applied(), replica.history(), 1 << 20);
    assert_eq!(replica.rows(), rows(&fixture));
}
