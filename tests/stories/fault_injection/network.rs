//! Cuts, losses and delays are as requested, and end when they are healed.
//!
//! To show that a packet was lost, a test sends a later one on the same path and waits for that.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream, UdpSocket},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use tidegate_tests::{faults::NetworkHosts, wait};

const PORT: u16 = 9000;

/// Hosts with a UDP socket each.
struct HostSockets {
    hosts: NetworkHosts,
    sockets: Vec<UdpSocket>,
}

impl HostSockets {
    fn new(test: &str, count: usize) -> Result<Option<HostSockets>> {
        let Some(hosts) = NetworkHosts::new(test, count)? else { return Ok(None) };
        let mut sockets = Vec::new();
        for host in hosts.all() {
            let socket = host.inside(|| UdpSocket::bind((host.address(), PORT)))??;
            socket.set_read_timeout(Some(wait::DEADLINE))?;
            set_socket_recv_buffer_size_force(&socket, 16 << 20)?;
            sockets.push(socket);
        }
        Ok(Some(HostSockets { hosts, sockets }))
    }

    fn send(&self, from: usize, to: usize, what: &str) -> Result<()> {
        let sent = self.sockets[from].send_to(what.as_bytes(), (self.hosts.host(to).address(), PORT))?;
        ensure!(sent == what.len());
        Ok(())
    }

    /// Waits for the next packet.
    fn next(&self, at: usize) -> Result<String> {
        let mut packet = [0; 64];
        let (length, _) = self.sockets[at].recv_from(&mut packet).context("no packet arrives")?;
        Ok(String::from_utf8_lossy(&packet[..length]).into_owned())
    }

    /// Sends a packet on every path, calls `heal`, and sends a second one, which arrives everywhere. Returns the paths
    /// on which the first one arrived.
    fn open_paths(&self, heal: impl FnOnce() -> Result<()>) -> Result<Vec<(usize, usize)>> {
        let paths = || {
            let all = 0..self.sockets.len();
            all.clone().flat_map(move |from| all.clone().map(move |to| (from, to))).filter(|(a, b)| a != b)
        };
        for (from, to) in paths() {
            self.send(from, to, &format!("early {from}"))?;
        }
        heal()?;
        for (from, to) in paths() {
            self.send(from, to, &format!("last {from}"))?;
        }
        let mut open = Vec::new();
        for at in 0..self.sockets.len() {
            let mut lasts = 1;
            while lasts < self.sockets.len() {
                let packet = self.next(at)?;
                let (label, from) = packet.split_once(' ').context("a packet must have two words")?;
                match label {
                    "early" => open.push((from.parse()?, at)),
                    _ => lasts += 1,
                }
            }
        }
        open.sort();
        Ok(open)
    }
}

#[test]
fn partitions_affect_only_the_chosen_paths_and_can_be_healed() -> Result<()> {
    let Some(net) = HostSockets::new("partitions_affect_only_the_chosen_paths_and_can_be_healed", 3)? else {
        return Ok(());
    };
    let hosts = &net.hosts;
    let all = vec![(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
    assert_eq!(net.open_paths(|| Ok(()))?, all);
    hosts.cut(&[0], &[1])?;
    assert_eq!(net.open_paths(|| hosts.heal())?, [(0, 2), (1, 2), (2, 0), (2, 1)]);
    hosts.cut_one_way(&[0], &[1])?;
    assert_eq!(net.open_paths(|| hosts.heal())?, [(0, 2), (1, 0), (1, 2), (2, 0), (2, 1)]);
    hosts.cut_off(2)?;
    assert_eq!(net.open_paths(|| hosts.heal())?, [(0, 1), (1, 0)]);
    // Host 1 can only receive.
    hosts.cut_one_way(&[1], &hosts.others(1))?;
    assert_eq!(net.open_paths(|| hosts.heal())?, [(0, 1), (0, 2), (2, 0), (2, 1)]);
    // Two cuts, one of which is partly healed.
    hosts.cut(&[0, 1], &[2])?;
    hosts.cut_one_way(&[1], &[0])?;
    hosts.heal_between(&[0], &[2])?;
    assert_eq!(net.open_paths(|| hosts.heal())?, [(0, 1), (0, 2), (2, 0)]);
    assert_eq!(net.open_paths(|| hosts.heal())?, all);
    let unknown = hosts.cut(&[0], &[3]).expect_err("there are only three hosts");
    assert_eq!(unknown.to_string(), "there is no host 3");
    Ok(())
}

#[test]
fn the_requested_share_of_packets_is_lost() -> Result<()> {
    let Some(net) = HostSockets::new("the_requested_share_of_packets_is_lost", 2)? else { return Ok(()) };
    let arrived = |per_mille: u32| -> Result<usize> {
        net.hosts.set_loss(per_mille)?;
        for _ in 0..2000 {
            net.send(0, 1, "one")?;
        }
        net.hosts.set_loss(0)?;
        net.send(0, 1, "last")?;
        let mut count = 0;
        while net.next(1)? == "one" {
            count += 1;
        }
        Ok(count)
    };
    assert_eq!(arrived(0)?, 2000);
    assert_eq!(arrived(1000)?, 0);
    // The tolerance is more than six standard deviations.
    let at_30_percent = arrived(300)?;
    let at_5_percent = arrived(50)?;
    println!("of 2000 packets, {at_30_percent} arrived at 30 % loss, {at_5_percent} at 5 %");
    assert!((1270..=1530).contains(&at_30_percent), "{at_30_percent}");
    assert!((1840..=1960).contains(&at_5_percent), "{at_5_percent}");
    assert!(net.hosts.set_loss(1001).is_err());
    Ok(())
}

#[test]
fn packets_are_delayed_as_requested_and_stay_in_order() -> Result<()> {
    let Some(net) = HostSockets::new("packets_are_delayed_as_requested_and_stay_in_order", 3)? else {
        return Ok(());
    };
    // Returns the shortest of five round-trip times.
    let round_trip = || -> Result<Duration> {
        let mut best = Duration::MAX;
        for _ in 0..5 {
            let started = Instant::now();
            net.send(0, 1, "ping")?;
            ensure!(net.next(1)? == "ping");
            net.send(1, 0, "pong")?;
            ensure!(net.next(0)? == "pong");
            best = best.min(started.elapsed());
        }
        Ok(best)
    };
    let undisturbed = round_trip()?;
    net.hosts.set_delay(Duration::from_millis(50))?;
    let slow = round_trip()?;
    net.hosts.set_delay(Duration::from_millis(20))?;
    let faster = round_trip()?;
    println!(
        "round trips: {undisturbed:?} without delay, {slow:?} with 50 ms per direction, {faster:?} with 20 ms"
    );
    assert!(slow >= Duration::from_millis(100), "{slow:?}");
    assert!(faster >= Duration::from_millis(40) && faster < slow, "{faster:?}");
    for number in 0..1000 {
        net.send(2, 1, &number.to_string())?;
    }
    for number in 0..1000 {
        assert_eq!(net.next(1)?, number.to_string());
    }
    // Packets that are still held back when the delay is removed must not be lost.
    net.send(0, 2, "held")?;
    net.hosts.set_delay(Duration::ZERO)?;
    assert_eq!(net.next(2)?, "held");
    assert!(round_trip()? < slow);
    let rules = net.hosts.host(0).output(Command::new("iptables").arg("-S"))?;
    assert!(!String::from_utf8_lossy(&rules.stdout).contains("NFQUEUE"), "{rules:?}");
    Ok(())
}

#[test]
fn a_tcp_stream_survives_loss_delay_and_a_partition() -> Result<()> {
    let Some(hosts) = NetworkHosts::new("a_tcp_stream_survives_loss_delay_and_a_partition", 2)? else {
        return Ok(());
    };
    let sent: Vec<u8> = (0..64 << 10).map(|at: u32| at.to_le_bytes()[at as usize % 3]).collect();
    let listener = hosts.host(1).inside(|| TcpListener::bind((hosts.host(1).address(), PORT)))??;
    let mut from = hosts.host(0).inside(|| TcpStream::connect(listener.local_addr()?))??;
    let (mut to, _) = listener.accept()?;
    to.set_read_timeout(Some(wait::DEADLINE))?;
    hosts.set_loss(50)?;
    hosts.set_delay(Duration::from_millis(50))?;
    let half = sent.len() / 2;
    let received = thread::scope(|scope| -> Result<Vec<u8>> {
        let reader = scope.spawn(move || {
            let mut received = Vec::new();
            to.read_to_end(&mut received).map(|_| received)
        });
        from.write_all(&sent[..half])?;
        hosts.cut_off(0)?;
        from.write_all(&sent[half..])?;
        hosts.heal()?;
        drop(from);
        Ok(reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })?;
    assert!(received == sent, "received {} of {} bytes", received.len(), sent.len());
    Ok(())
}
