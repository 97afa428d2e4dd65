//! Hosts share everything with this machine except the network, and are removed at the end.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader, Read},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result};
use tidegate_tests::{faults::NetworkHosts, wait};

use crate::fault_injection::ignored_test;

#[test]
fn hosts_reach_each_other_and_have_their_own_ports() -> Result<()> {
    let started = Instant::now();
    let Some(hosts) = NetworkHosts::new("hosts_reach_each_other_and_have_their_own_ports", 5)? else {
        return Ok(());
    };
    println!("created 5 hosts in {:?}", started.elapsed());
    let listen = |host: usize| hosts.host(host).inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 8080)));
    let listeners =
        (0..5).map(|host| listen(host)?.context("the port is in use")).collect::<Result<Vec<_>>>()?;
    for (at, listener) in listeners.iter().enumerate() {
        for host in hosts.all() {
            let mut there = host
                .inside(|| TcpStream::connect((hosts.host(at).address(), 8080)))?
                .context("cannot connect")?;
            let (here, from) = listener.accept()?;
            drop(here);
            assert_eq!(from.ip(), host.address());
            assert_eq!(there.read(&mut [0; 1])?, 0);
        }
        // The host's own loopback works too.
        hosts.host(at).inside(|| TcpStream::connect((Ipv4Addr::LOCALHOST, 8080)))??;
        listener.accept()?;
    }
    Ok(())
}

#[test]
fn hosts_share_the_machines_cgroups() -> Result<()> {
    let Some(hosts) = NetworkHosts::new("hosts_share_the_machines_cgroups", 1)? else { return Ok(()) };
    let groups = |output: std::process::Output| String::from_utf8_lossy(&output.stdout).into_owned();
    let list = || {
        let mut command = Command::new("ls");
        command.arg("/sys/fs/cgroup");
        command
    };
    let inside = groups(hosts.host(0).output(&mut list())?);
    assert!(!inside.is_empty(), "agents need the cgroups in this directory");
    assert_eq!(inside, groups(list().output()?));
    Ok(())
}

#[test]
fn removing_hosts_kills_their_processes() -> Result<()> {
    let Some(hosts) = NetworkHosts::new("removing_hosts_kills_their_processes", 2)? else { return Ok(()) };
    let names: Vec<String> = hosts.all().iter().map(|host| host.namespace().to_owned()).collect();
    let mut child = hosts.host(1).spawn(Command::new("sh").args(["-c", "sleep 1000 & sleep 1000"]))?;
    drop(hosts);
    assert!(!child.wait()?.success());
    assert!(names.iter().all(|name| !Path::new("/run/netns").join(name).exists()), "{names:?}");
    Ok(())
}

#[test]
fn the_next_test_removes_the_hosts_left_by_a_killed_test() -> Result<()> {
    if NetworkHosts::new("the_next_test_removes_the_hosts_left_by_a_killed_test", 0)?.is_none() {
        return Ok(());
    }
    let mut test = ignored_test("fault_injection::hosts::makes_hosts_and_is_killed")?.spawn()?;
    let lines = BufReader::new(test.stdout.take().context("standard output is not a pipe")?).lines();
    let printed = lines.map_while(Result::ok).find_map(|line| {
        let fields = line.split_once("left: ")?.1.split(' ').map(str::to_owned).collect::<Vec<_>>();
        Some(fields)
    });
    let printed = printed.context("the other test did not create hosts")?;
    let (process, names) = printed.split_first().context("the other test printed no process id")?;
    test.kill()?;
    test.wait()?;
    let left = || -> Result<BTreeSet<String>> {
        let entries = fs::read_dir("/run/netns")?;
        let there: BTreeSet<String> = entries
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect::<Result<_>>()?;
        Ok(names.iter().filter(|name| there.contains(*name)).cloned().collect())
    };
    assert!(names.len() == 2, "{names:?}");
    drop(NetworkHosts::new("the_next_test_removes_the_hosts_left_by_a_killed_test", 1)?);
    assert_eq!(left()?, BTreeSet::new());
    // The parent of this process is dead, so another process has to reap it.
    wait::until("the host's process to end", || {
        let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
        Ok((stat.is_empty() || stat.contains(") Z ")).then_some(()))
    })
}

#[test]
#[ignore = "started by the_next_test_removes_the_hosts_left_by_a_killed_test"]
fn makes_hosts_and_is_killed() -> Result<()> {
    let Some(hosts) = NetworkHosts::new("makes_hosts_and_is_killed", 2)? else { return Ok(()) };
    let mut child = hosts.host(0).spawn(Command::new("sleep").arg("1000"))?;
    let names: Vec<&str> = hosts.all().iter().map(|host| host.namespace()).collect();
    println!("left: {} {}", child.id(), names.join(" "));
    child.wait()?;
    Ok(())
}
