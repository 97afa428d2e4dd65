//! A controller whose history is damaged copies it again from the others.

use crate::group::{free_addresses, install_and_start, start_controller, wait_for_history, wait_for_leader};
use crate::support::{pool, submit};
use tidegate_controller::create_cluster;
use tidegate_history::RunFilter;
use tidegate_scheduler::Limits;

#[test]
fn a_flipped_bit_in_history_is_repaired_while_runs_are_submitted() {
    let temp = tempfile::tempdir().unwrap();
    let addresses = free_addresses(3);
    let data = |at: usize| temp.path().join(format!("c{at}"));
    actix::System::new().block_on(async {
        let bundles =
            create_cluster("test", &addresses.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        let mut running = Vec::new();
        for (at, bundle) in bundles.iter().enumerate() {
            running.push(install_and_start(&data(at), bundle, addresses[at], Limits::default()).await);
        }
        wait_for_leader(&running).await;
        let first = running[0].controller.clone();
        for command in [pool(), submit("needle", "{}")] {
            first.execute_on_leader(None, command).await.unwrap();
        }
        wait_for_history(&running[2], 1).await;
        running.remove(2).stop().await;

        // Opening the database checkpoints its write-ahead log into the main file.
        let file = data(2).join("store/history.db");
        let blobs = tidegate_store::BlobStore::open(temp.path().join("blobs"), Default::default()).unwrap();
        drop(tidegate_history::RunHistory::open(&file, blobs).unwrap());
        let mut bytes = std::fs::read(&file).unwrap();
        let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"needle")).collect();
        assert!(!places.is_empty());
        places.into_iter().for_each(|at| bytes[at] ^= 1);
        std::fs::write(&file, bytes).unwrap();

        running.push(start_controller(&data(2), addresses[2], Limits::default()).await);
        first.execute_on_leader(None, submit("later", "{}")).await.unwrap();
        wait_for_history(&running[2], 2).await;
        let history = running[2].controller.history().clone();
        let runs = history.list_runs(&RunFilter::default(), None, 10).unwrap().items;
        assert_eq!(Vec::from_iter(runs.iter().map(|run| run.submit.name.as_str())), ["later", "needle"]);
        assert!(history.find_replaced_file().is_some());
        for member in running {
            member.stop().await;
        }
    });
}
