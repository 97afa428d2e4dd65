//! Clusters of several controllers in one process: replication, fail-over, joining and replacement.

use crate::support::{config, pool, submit};
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;
use tidegate_controller::{ControllerConfig, JoinBundle, RunningController, create_cluster, start};
use tidegate_history::RunFilter;
use tidegate_scheduler::command::ClientCommand;
use tidegate_scheduler::ids::{ControllerId, RequestKey};
use tidegate_scheduler::version;
use tidegate_scheduler::{Limits, Outcome, Refusal};

/// The time limit of each wait, far above the usual time.
const TIME_LIMIT: Duration = Duration::from_secs(30);

pub(crate) fn free_addresses(count: usize) -> Vec<SocketAddr> {
    let sockets: Vec<UdpSocket> = (0..count).map(|_| UdpSocket::bind("127.0.0.1:0").unwrap()).collect();
    sockets.iter().map(|socket| socket.local_addr().unwrap()).collect()
}

pub(crate) async fn install_and_start(
    data: &Path,
    bundle: &JoinBundle,
    listen: SocketAddr,
    limits: Limits,
) -> RunningController {
    bundle.install(data).unwrap();
    start_controller(data, listen, limits).await
}

pub(crate) async fn start_controller(data: &Path, listen: SocketAddr, limits: Limits) -> RunningController {
    let config = ControllerConfig { listen, ..config(data, limits) };
    start(config).await.unwrap()
}

/// Waits for a leader, and returns its position in `running`.
pub(crate) async fn wait_for_leader(running: &[RunningController]) -> usize {
    tokio::time::timeout(TIME_LIMIT, async {
        loop {
            for (at, member) in running.iter().enumerate() {
                if member.controller.leadership().borrow().leading {
                    return at;
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .expect("a controller leads in time")
}

async fn run_names(running: &RunningController) -> Vec<String> {
    tokio::time::timeout(TIME_LIMIT, running.controller.readable())
        .await
        .expect("the state is readable in time")
        .unwrap();
    let names = |core: &tidegate_scheduler::Core| {
        core.state().runs().iter().map(|(_, run)| run.name.to_string()).collect::<Vec<_>>()
    };
    running.controller.read(names).await.unwrap()
}

/// Waits until this controller's history has `count` runs.
pub(crate) async fn wait_for_history(running: &RunningController, count: usize) {
    tokio::time::timeout(TIME_LIMIT, async {
        loop {
            running.controller.settle_history().await.unwrap();
            let history = running.controller.history().clone();
            let filter = RunFilter::default();
            let runs =
                tokio::task::spawn_blocking(move || history.list_runs(&filter, None, 1000)).await.unwrap();
            if runs.is_ok_and(|page| page.items.len() == count) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .expect("history has all runs in time");
}

/// Waits until controller `new` votes and controller `old` has left the cluster.
async fn wait_for_replacement(running: &RunningController, new: u64, old: u64) {
    tokio::time::timeout(TIME_LIMIT, async {
        loop {
            let voters = running.controller.read(|core| core.members().voters.clone()).await.unwrap();
            let known = running.controller.read(|core| core.state().controllers().count()).await.unwrap();
            if voters.contains(&new) && !voters.contains(&old) && known == 3 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .expect("the old controller is replaced in time");
}

/// Waits until this controller's state contains the address of controller `id`.
async fn wait_for_address(running: &RunningController, id: u64) {
    let has_address = move |core: &tidegate_scheduler::Core| {
        let known = core.state().controller(ControllerId(id));
        known.is_some_and(|known| !known.card.address.is_empty())
    };
    tokio::time::timeout(TIME_LIMIT, async {
        while !running.controller.read(has_address).await.unwrap() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .expect("the address is known in time");
}

#[test]
fn a_majority_of_the_founders_works_at_the_oldest_version_until_the_last_has_started() {
    let temp = tempfile::tempdir().unwrap();
    let addresses = free_addresses(3);
    let bundles =
        create_cluster("test", &addresses.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
    let begin = async |at: usize| {
        let data = temp.path().join(at.to_string());
        install_and_start(&data, &bundles[at], addresses[at], Limits::default()).await
    };
    actix::System::new().block_on(async {
        let running = [begin(0).await, begin(1).await];
        let leader = &running[wait_for_leader(&running).await].controller;
        let delete = ClientCommand::DeleteRun { workspace: "default".to_owned(), run: "x".to_owned() };
        assert_eq!(leader.execute(None, delete).await, Err(Refusal::UnknownRun("x".to_owned())));
        assert_eq!(leader.read(|core| core.state().version()).await, Ok(version::OLDEST));
        let last = begin(2).await;
        crate::machines::until(leader, "the version rises", |core| core.state().version() == version::NEWEST)
            .await;
        for member in running.into_iter().chain([last]) {
            member.stop().await;
        }
    });
}

/// A joining controller dials before the state contains its address. It must not be taken for a removed one when the
/// state changes meanwhile.
#[test]
fn a_joining_controller_is_not_mistaken_for_a_removed_one() {
    let temp = tempfile::tempdir().unwrap();
    let addresses = free_addresses(2);
    actix::System::new().block_on(async {
        let bundle = &create_cluster("test", &[addresses[0].to_string()]).unwrap()[0];
        let first = install_and_start(&temp.path().join("c1"), bundle, addresses[0], Limits::default()).await;
        let invite = first.controller.invite(None, None, false, None).await.unwrap();
        let inviting = first.controller.clone();
        let stop = std::rc::Rc::new(std::cell::Cell::new(false));
        let stopped = stop.clone();
        let invitations = actix_rt::spawn(async move {
            while !stopped.get() {
                inviting.invite(None, None, false, None).await.unwrap();
            }
        });
        let second =
            install_and_start(&temp.path().join("c2"), &invite, addresses[1], Limits::default()).await;
        let own = second.controller.membership().id;
        tokio::select! {
            biased;
            () = second.removed.wait() => panic!("the joining controller was told that it was removed"),
            () = wait_for_address(&second, own) => {}
        }
        stop.set(true);
        invitations.await.unwrap();
        assert!(run_names(&second).await.is_empty(), "the new controller can read the state");
        second.stop().await;
        first.stop().await;
    });
}

#[test]
fn three_controllers_replicate_fail_over_and_replace_one() {
    let temp = tempfile::tempdir().unwrap();
    let addresses = free_addresses(4);
    let address_texts: Vec<String> = addresses.iter().take(3).map(ToString::to_string).collect();
    let bundles = create_cluster("test", &address_texts).unwrap();
    // Take frequent snapshots and keep a short log in memory, so that a controller that joins later needs a snapshot.
    let limits = || Limits {
        entries_per_snapshot: 5,
        replicated_tail_bytes: 0,
        lagging_bytes: 0,
        ..Limits::default()
    };
    actix::System::new().block_on(async {
        let mut running = Vec::new();
        for (at, bundle) in bundles.iter().enumerate() {
            let data = temp.path().join(format!("c{}", bundle.id));
            running.push(install_and_start(&data, bundle, addresses[at], limits()).await);
        }
        let first = wait_for_leader(&running).await;
        assert_eq!(running[first].controller.execute(None, pool()).await, Ok(Outcome::Done));
        for n in 0..20 {
            let result = running[first].controller.execute(None, submit(&format!("run-{n}"), "a body")).await;
            assert!(matches!(result, Ok(Outcome::Submitted { known: false, .. })), "{result:?}");
        }
        for member in &running {
            assert_eq!(run_names(member).await.len(), 20);
        }
        // A follower refuses commands.
        let other = (first + 1) % 3;
        let refused = running[other].controller.execute(None, pool()).await;
        assert_eq!(refused, Err(Refusal::NotLeader));

        // The leader stops, and another controller takes over.
        let gone = running.remove(first);
        let id = gone.controller.membership().id;
        gone.stop().await;
        let second = wait_for_leader(&running).await;
        let key = Some(RequestKey([7; 16]));
        let invite =
            running[second].controller.invite(key, None, true, Some(ControllerId(id))).await.unwrap();
        let same = running[second].controller.invite(key, None, true, Some(ControllerId(id))).await.unwrap();
        assert_eq!((invite.id, same.id), (4, 4), "a repeated key adds no second controller");
        for n in 20..40 {
            let result =
                running[second].controller.execute(None, submit(&format!("run-{n}"), "a body")).await;
            assert!(matches!(result, Ok(Outcome::Submitted { known: false, .. })), "{result:?}");
        }
        // A new controller replaces the stopped one.
        let data = temp.path().join("c4");
        running.push(install_and_start(&data, &invite, addresses[3], limits()).await);
        wait_for_replacement(&running[2], 4, id).await;
        assert_eq!(run_names(&running[2]).await.len(), 40);
        wait_for_history(&running[2], 40).await;

        // When the old controller starts again, it learns that it was removed.
        let at = addresses[id as usize - 1];
        let old = start_controller(&temp.path().join(format!("c{id}")), at, limits()).await;
        tokio::time::timeout(TIME_LIMIT, old.removed.wait())
            .await
            .expect("the removed controller learns of it in time");
        old.stop().await;
        for member in running {
            member.stop().await;
        }
    });
}

#[test]
fn new_voters_have_all_files_and_a_deleted_history_is_copied() {
    let temp = tempfile::tempdir().unwrap();
    let addresses = free_addresses(3);
    let data = |id: usize| temp.path().join(format!("c{id}"));
    let limits = || Limits { entries_per_snapshot: 5, ..Limits::default() };
    actix::System::new().block_on(async {
        let bundle = &create_cluster("test", &[addresses[0].to_string()]).unwrap()[0];
        let mut running = vec![install_and_start(&data(1), bundle, addresses[0], limits()).await];
        let first = running[0].controller.clone();
        wait_for_address(&running[0], 1).await;
        // No run references these blobs yet.
        let uploads = first.blobs().put_many(vec![b"small".to_vec(), vec![7; 3 << 20]]).await.unwrap();
        for id in [2, 3] {
            let invite = first.invite(None, None, true, None).await.unwrap();
            running.push(install_and_start(&data(id), &invite, addresses[id - 1], limits()).await);
        }
        crate::machines::until(&first, "three vote", |core| core.members().voters.len() == 3).await;
        for member in &running {
            assert_eq!(member.controller.blobs().local().find_missing(&uploads).unwrap(), []);
        }

        let count = crate::restart::submit_until_snapshot(&running[0], &data(3)).await;
        wait_for_history(&running[2], count).await;
        running.pop().unwrap().stop().await;
        std::fs::remove_file(data(3).join("store/history.db")).unwrap();
        running.push(start_controller(&data(3), addresses[2], limits()).await);
        wait_for_history(&running[2], count).await;
        for member in running {
            member.stop().await;
        }
    });
}
