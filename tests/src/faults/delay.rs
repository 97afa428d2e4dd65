//! A slow network: packets leave a host later, in the same order.
//!
//! A thread of this process receives each host's packets from the kernel and releases them when they are due. Not every
//! kernel has netem, which would do the same.

use std::{
    collections::VecDeque,
    io::ErrorKind,
    process::Command,
    sync::{
        Arc, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use nfq::{Message, Queue, Verdict};

use super::{
    hosts::{INTERFACE, NetworkHosts},
    namespace::Namespace,
};

/// Number of the packet queue in each host.
const QUEUE: u16 = 1;
/// Maximum number of delayed packets for each host; further ones are dropped.
const MAX_PACKETS: u32 = 65536;
/// How many bytes of each packet are copied: few, because packets are not changed.
const COPIED_BYTES: u16 = 64;
/// How often the queues are polled, since the thread cannot wait for them.
const TICK: Duration = Duration::from_micros(500);

/// The thread that delays packets, and its settings.
#[derive(Debug)]
pub(super) struct Delay {
    micros: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<()>>>,
    hosts: Vec<Arc<Namespace>>,
}

impl NetworkHosts {
    /// Delays all packets between hosts by `one_way`, at most a minute, so a round trip takes twice that longer. Zero
    /// ends the delay.
    pub fn set_delay(&self, one_way: Duration) -> Result<()> {
        ensure!(one_way <= Duration::from_secs(60), "the delay {one_way:?} is longer than a minute");
        let mut delay = self.delay.lock().unwrap_or_else(PoisonError::into_inner);
        match delay.take() {
            Some(running) if !one_way.is_zero() => {
                running.set(one_way);
                *delay = Some(running);
                Ok(())
            }
            Some(mut running) => running.end(),
            None if one_way.is_zero() => Ok(()),
            None => {
                let hosts = self.all().iter().map(|host| host.namespace.clone()).collect();
                *delay = Some(Delay::begin(hosts, one_way)?);
                Ok(())
            }
        }
    }
}

impl Delay {
    fn begin(hosts: Vec<Arc<Namespace>>, by: Duration) -> Result<Delay> {
        let mut queues = Vec::new();
        for host in &hosts {
            let queue = host.inside(queue)?.context("cannot open a packet queue")?;
            queues.push(DelayedPackets { queue, packets: VecDeque::new() });
        }
        let micros = Arc::new(AtomicU64::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let shared_micros = micros.clone();
        let shared_stop = stop.clone();
        let thread = thread::Builder::new()
            .name("delay".to_owned())
            .spawn(move || delay_packets(queues, &shared_micros, &shared_stop))?;
        let delay = Delay { micros, stop, thread: Some(thread), hosts };
        delay.set(by);
        delay.rule("-A")?;
        Ok(delay)
    }

    fn set(&self, by: Duration) {
        let micros = u64::try_from(by.as_micros()).unwrap_or(u64::MAX);
        self.micros.store(micros, Ordering::Relaxed);
    }

    /// Adds (`-A`) or removes (`-D`) the rule that sends packets to the queue. It uses iptables because some kernels
    /// have NFQUEUE but not the `queue` statement of nftables.
    fn rule(&self, change: &str) -> Result<()> {
        for host in &self.hosts {
            let number = QUEUE.to_string();
            let mut command = Command::new("iptables");
            command.args(["--wait", change, "OUTPUT", "--out-interface", INTERFACE, "--jump", "NFQUEUE"]);
            // `--queue-bypass` lets packets through while the delaying thread is not running.
            command.args(["--queue-num", &number, "--queue-bypass"]);
            host.run_checked(&mut command, "")?;
        }
        Ok(())
    }

    /// Removes the rule, releases all delayed packets, and returns the thread's error if there was one.
    fn end(&mut self) -> Result<()> {
        let removed = self.rule("-D");
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        removed
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        if self.thread.is_none() {
            return;
        }
        if let Err(error) = self.end() {
            eprintln!("the delay of packets failed: {error:#}");
            assert!(thread::panicking(), "the delay of packets failed: {error:#}");
        }
    }
}

/// The delayed packets of one host, each with the time when it is due.
struct DelayedPackets {
    queue: Queue,
    packets: VecDeque<(Instant, Message)>,
}

/// Opens the queue of the host in whose namespace this thread runs.
fn queue() -> std::io::Result<Queue> {
    let mut queue = Queue::open()?;
    queue.bind(QUEUE)?;
    queue.set_copy_range(QUEUE, COPIED_BYTES)?;
    queue.set_queue_max_len(QUEUE, MAX_PACKETS)?;
    queue.set_nonblocking(true);
    Ok(queue)
}

fn delay_packets(mut hosts: Vec<DelayedPackets>, micros: &AtomicU64, stop: &AtomicBool) -> Result<()> {
    while !stop.load(Ordering::Acquire) {
        let by = Duration::from_micros(micros.load(Ordering::Relaxed));
        let mut busy = false;
        for host in &mut hosts {
            busy |= host.take(by)?;
            busy |= host.release_due(Instant::now())?;
        }
        if !busy {
            thread::sleep(TICK);
        }
    }
    for host in &mut hosts {
        host.take(Duration::ZERO)?;
        while let Some((_, packet)) = host.packets.pop_front() {
            host.accept(packet)?;
        }
    }
    Ok(())
}

impl DelayedPackets {
    /// Receives new packets; returns whether there were any.
    fn take(&mut self, by: Duration) -> Result<bool> {
        let mut busy = false;
        loop {
            match self.queue.recv() {
                Ok(packet) => self.packets.push_back((Instant::now() + by, packet)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(busy),
                Err(error) => return Err(error).context("cannot receive packets"),
            }
            busy = true;
        }
    }

    /// Releases all packets that are due; returns whether there were any.
    fn release_due(&mut self, now: Instant) -> Result<bool> {
        let mut busy = false;
        while self.packets.front().is_some_and(|(due, _)| *due <= now) {
            if let Some((_, packet)) = self.packets.pop_front() {
                self.accept(packet)?;
                busy = true;
            }
        }
        Ok(busy)
    }

    fn accept(&mut self, mut packet: Message) -> Result<()> {
        packet.set_verdict(Verdict::Accept);
        self.queue.verdict(packet).context("cannot release a packet")
    }
}
