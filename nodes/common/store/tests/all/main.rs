//! Tests of the choice among checkpoints, and of the blob store with full disks and killed processes.

mod checkpoints;
mod crash;
mod disk_full;
mod git_excludes;
