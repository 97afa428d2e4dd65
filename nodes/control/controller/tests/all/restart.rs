//! Restarts of one controller on the same data folder.

use crate::support::{config, pool, submit};
use tidegate_controller::{RunningController, StartError, start};
use tidegate_history::RunFilter;
use tidegate_scheduler::{Limits, Outcome, Refusal, version};
use tidegate_store::Digest;

async fn runs(running: &RunningController) -> Vec<String> {
    let names = |core: &tidegate_scheduler::Core| {
        core.state().runs().iter().map(|(_, run)| run.name.to_string()).collect::<Vec<_>>()
    };
    running.controller.read(names).await.unwrap()
}

#[test]
fn acknowledged_runs_survive_restarts() {
    let folder = tempfile::tempdir().unwrap();
    for start_number in 0..4 {
        // Take frequent snapshots, so that each start loads a snapshot and the log after it.
        let limits = Limits { entries_per_snapshot: 5, ..Limits::default() };
        actix::System::new().block_on(async {
            let running = start(config(folder.path(), limits)).await.unwrap();
            if start_number == 0 {
                let version = running.controller.read(|core| core.state().version()).await;
                assert_eq!(version, Ok(version::NEWEST), "the first request may use any setting");
                assert_eq!(running.controller.execute(None, pool()).await, Ok(Outcome::Done));
            }
            for n in 0..10 {
                let name = format!("run-{start_number}-{n}");
                let result =
                    running.controller.execute(None, submit(&name, &format!("body of {name}"))).await;
                assert!(matches!(result, Ok(Outcome::Submitted { known: false, .. })), "{result:?}");
            }
            let again = running.controller.execute(None, submit("run-0-3", "body of run-0-3")).await;
            assert!(matches!(again, Ok(Outcome::Submitted { known: true, .. })), "{again:?}");
            let other = running.controller.execute(None, submit("run-0-3", "another body")).await;
            assert!(matches!(other, Err(Refusal::NameConflict { .. })), "{other:?}");

            assert_eq!(runs(&running).await.len(), 10 * (start_number + 1));
            running.controller.settle_history().await.unwrap();
            let page = running.controller.history().list_runs(&RunFilter::default(), None, 1000).unwrap();
            assert_eq!(page.items.len(), 10 * (start_number + 1));
            let body = Digest::of(b"body of run-0-7");
            assert_eq!(running.controller.blobs().get(body).await.unwrap().unwrap(), b"body of run-0-7");
            running.stop().await;
        });
    }
}

#[test]
fn a_controller_without_its_log_does_not_start() {
    let folder = tempfile::tempdir().unwrap();
    actix::System::new().block_on(async {
        let running = start(config(folder.path(), Limits::default())).await.unwrap();
        assert_eq!(running.controller.execute(None, pool()).await, Ok(Outcome::Done));
        running.stop().await;
        std::fs::remove_dir_all(folder.path().join("log")).unwrap();
        for _ in 0..2 {
            let refused = start(config(folder.path(), Limits::default())).await.err().expect("refused");
            assert!(matches!(refused, StartError::LogLost { id: 1 }), "{refused}");
        }
    });
}

#[test]
fn a_single_controller_without_history_starts_only_once_the_loss_is_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let begin = || start(config(folder.path(), Limits { entries_per_snapshot: 5, ..Limits::default() }));
    let file = folder.path().join("store/history.db");
    let consent = folder.path().join("store/accept-history-loss");
    actix::System::new().block_on(async {
        let running = begin().await.unwrap();
        submit_until_snapshot(&running, folder.path()).await;
        running.stop().await;
    });
    let whole = std::fs::read(&file).unwrap();
    for is_deleted in [true, false] {
        if is_deleted {
            std::fs::remove_file(&file).unwrap();
        } else {
            std::fs::write(&file, "").unwrap();
        }
        for _ in 0..2 {
            let refused = actix::System::new().block_on(begin()).err().expect("refused").to_string();
            assert!(refused.starts_with(file.to_str().unwrap()), "{refused}");
            assert!(refused.ends_with(&format!("touch {}", consent.display())), "{refused}");
        }
    }
    let has_first_run = || {
        actix::System::new().block_on(async {
            let running = begin().await.unwrap();
            let page = running.controller.history().list_runs(&RunFilter::default(), None, 1000).unwrap();
            running.stop().await;
            page.items.iter().any(|run| run.submit.name == "run-0")
        })
    };
    std::fs::write(&file, whole).unwrap();
    assert!(has_first_run());
    std::fs::remove_file(&file).unwrap();
    std::fs::write(&consent, "").unwrap();
    assert!(!has_first_run() && !consent.exists());
}

/// Submits runs until the folder `data` has a snapshot with some of them. Returns their number.
pub(crate) async fn submit_until_snapshot(leader: &RunningController, data: &std::path::Path) -> usize {
    leader.controller.execute(None, pool()).await.unwrap();
    let is_saved = || std::fs::read_dir(data.join("snapshots")).unwrap().count() > 1;
    let mut count = 0;
    while count < 20 || !is_saved() {
        assert!(count < 1000, "no snapshot is saved");
        leader.controller.execute(None, submit(&format!("run-{count}"), "body")).await.unwrap();
        count += 1;
    }
    count
}

#[test]
fn the_error_for_a_folder_in_use_names_the_process() {
    let folder = tempfile::tempdir().unwrap();
    actix::System::new().block_on(async {
        let running = start(config(folder.path(), Limits::default())).await.unwrap();
        let refused = start(config(folder.path(), Limits::default())).await.err().expect("refused");
        assert!(matches!(refused, StartError::Folder(_)));
        assert!(refused.to_string().contains(&std::process::id().to_string()), "{refused}");
        running.stop().await;
    });
}
