//! Small disks can be filled and emptied, and are unmounted at the end.

use std::{
    fs,
    io::{BufRead, BufReader, ErrorKind, Write},
};

use anyhow::{Context, Result};
use tidegate_tests::{TestHome, faults::SmallDisk};

use crate::fault_injection::ignored_test;

#[test]
fn a_small_disk_can_be_filled_and_emptied() -> Result<()> {
    let home = TestHome::new()?;
    let at = home.path().join("disk");
    let Some(disk) = SmallDisk::mount("a_small_disk_can_be_filled_and_emptied", &at, 4)? else {
        return Ok(());
    };
    assert_eq!(disk.path(), at);
    fs::write(at.join("before"), "there")?;
    disk.fill()?;
    let mut file = fs::OpenOptions::new().append(true).open(at.join("before"))?;
    // The last page of the file may still have space, so more than a page is written.
    let full = file.write_all(&[0; 8192]).expect_err("the disk is full");
    assert_eq!(full.kind(), ErrorKind::StorageFull);
    disk.resize(5)?;
    fs::write(at.join("room"), vec![0; 500_000])?;
    disk.fill()?;
    disk.empty()?;
    fs::write(at.join("more"), vec![0; 3 << 20])?;
    assert!(fs::read(at.join("before"))?.starts_with(b"there"));
    drop(file);
    drop(disk);
    assert_eq!(fs::read_dir(&at)?.count(), 0);
    Ok(())
}

#[test]
fn the_next_test_unmounts_the_disk_left_by_a_killed_test() -> Result<()> {
    let home = TestHome::new()?;
    if SmallDisk::mount(
        "the_next_test_unmounts_the_disk_left_by_a_killed_test",
        &home.path().join("first"),
        1,
    )?
    .is_none()
    {
        return Ok(());
    }
    let mut test = ignored_test("fault_injection::disk::mounts_a_disk_and_is_killed")?.spawn()?;
    let lines = BufReader::new(test.stdout.take().context("standard output is not a pipe")?).lines();
    let at = lines.map_while(Result::ok).find_map(|line| Some(line.split_once("left: ")?.1.to_owned()));
    let at = at.context("the other test did not mount a disk")?;
    test.kill()?;
    test.wait()?;
    let is_mounted = || -> Result<bool> {
        let mounts = fs::read_to_string("/proc/self/mounts")?;
        Ok(mounts.lines().any(|line| line.split(' ').nth(1) == Some(at.as_str())))
    };
    drop(SmallDisk::mount(
        "the_next_test_unmounts_the_disk_left_by_a_killed_test",
        &home.path().join("second"),
        1,
    )?);
    assert!(!is_mounted()?);
    // A killed test leaves its temporary directory behind, so it is removed here.
    fs::remove_dir_all(std::path::Path::new(&at).parent().context("the path has no parent directory")?)?;
    Ok(())
}

#[test]
#[ignore = "started by the_next_test_unmounts_the_disk_left_by_a_killed_test"]
fn mounts_a_disk_and_is_killed() -> Result<()> {
    let home = TestHome::new()?;
    let disk = SmallDisk::mount("mounts_a_disk_and_is_killed", &home.path().join("disk"), 1)?;
    println!("left: {}", disk.context("mounting is not possible")?.path().display());
    // Blocks on standard input until the parent test kills this process.
    std::io::stdin().lines().for_each(drop);
    Ok(())
}
