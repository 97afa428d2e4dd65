//! A node with too little disk space or memory.

use std::{fs, path::Path, process::Command};

use tempfile::TempDir;
use tidegate_scheduler::message::End;

use crate::agent::node::{AgentNode, job};

/// A small file system of its own, if this machine permits mounting one.
struct SmallNodeDisk(TempDir);

impl SmallNodeDisk {
    fn new(test: &str, mib: u32) -> Option<Self> {
        let folder = TempDir::new().unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tidegate-test"]).arg(folder.path());
        match mount.output() {
            Ok(output) if output.status.success() => Some(Self(folder)),
            other => {
                tidegate_skip::report_skipped(test, &format!("no file system can be mounted: {other:?}"));
                None
            }
        }
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for SmallNodeDisk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.0.path()).status();
        assert!(unmounted.is_ok_and(|status| status.success()));
    }
}

#[actix_rt::test]
async fn on_a_full_disk_no_run_starts_and_the_reason_is_given() {
    let Some(disk) = SmallNodeDisk::new("on_a_full_disk_no_run_starts_and_the_reason_is_given", 48) else {
        return;
    };
    let place = disk.path().join("node");
    let mut node = AgentNode::with(|config| {
        fs::create_dir(&place).unwrap();
        config.folder = place.clone();
    })
    .await;
    node.run(1, "echo fine").await;
    assert_eq!(*node.controller.wait_ended(1).await.end(), End::Succeeded);
    fs::write(disk.path().join("ballast"), vec![1; 30 << 20]).unwrap();
    node.run(2, "echo fine").await;
    let ended = node.controller.wait_ended(2).await;
    let End::System { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(reason.contains(&place.display().to_string()) && reason.contains("MiB free"), "{reason}");
    fs::remove_file(disk.path().join("ballast")).unwrap();
    node.run(3, "echo fine").await;
    assert_eq!(*node.controller.wait_ended(3).await.end(), End::Succeeded);
    drop(node);
}

#[actix_rt::test]
async fn a_log_that_fills_the_disk_is_kept_so_far_with_a_note() {
    let Some(disk) = SmallNodeDisk::new("a_log_that_fills_the_disk_is_kept_so_far_with_a_note", 32) else {
        return;
    };
    let place = disk.path().join("node");
    let mut node = AgentNode::with(|config| {
        fs::create_dir(&place).unwrap();
        config.folder = place.clone();
    })
    .await;
    node.run(1, "seq 100000000; exit 5").await;
    let ended = node.controller.wait_ended(1).await;
    assert_eq!(*ended.end(), End::Exited { code: 5 });
    let text = node.controller.stdout(&ended);
    assert!(text.starts_with("1\n2\n") && text.len() > 15 << 20, "{}", text.len());
    assert!(ended.notes().contains("disk was full"), "{}", ended.notes());
    let free = || rustix::fs::statvfs(disk.path()).map_or(0, |found| found.f_bavail * found.f_frsize);
    node.controller.acknowledge_until(1, "the disk has free space again", || free() > 17 << 20).await;
    node.run(2, "echo fine").await;
    assert_eq!(*node.controller.wait_ended(2).await.end(), End::Succeeded);
    drop(node);
}

#[actix_rt::test]
async fn a_run_that_exceeds_its_memory_fails_by_itself() {
    let mut node = AgentNode::new().await;
    let body = job("head -c 300000000 /dev/zero | tail", "");
    let mut assignment = crate::agent::node::assignment(1, &body);
    assignment.resources.memory_mib = 64;
    node.run_assignment(assignment, Some(&body)).await;
    let ended = node.controller.wait_ended(1).await;
    if !ended.artifacts.confinement.contains("memory are enforced") {
        tidegate_skip::report_skipped(
            "a_run_that_exceeds_its_memory_fails_by_itself",
            &ended.artifacts.confinement,
        );
        return;
    }
    assert!(matches!(ended.end(), End::Signaled { out_of_memory: true, .. }), "{:?}", ended.end());
}

#[actix_rt::test]
async fn a_run_that_needs_more_than_the_node_offers_is_refused() {
    let mut node = AgentNode::new().await;
    let body = job("true", "");
    let mut assignment = crate::agent::node::assignment(1, &body);
    assignment.resources.vcpu = 65;
    node.run_assignment(assignment, Some(&body)).await;
    let ended = node.controller.wait_ended(1).await;
    let End::System { reason } = ended.end() else { panic!("{ended:?}") };
    assert!(reason.contains("65 vCPU") && reason.contains("64 vCPU"), "{reason}");
}
