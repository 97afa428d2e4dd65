//! Fake clocks affect only the processes and clocks that they should.

use std::{
    io::{BufRead, BufReader, Lines, Write},
    process::{Child, ChildStdin, ChildStdout},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use rustix::time::{ClockId, clock_gettime};
use tidegate_tests::{
    TestHome,
    faults::{FakeClock, FakedClocks, with_uptime},
};

use crate::fault_injection::ignored_test;

const HOUR: f64 = 3600.0;
/// Tolerance for times that are rounded to text.
const ROUNDING: f64 = 0.002;

/// A child process that reports its clocks on request.
struct ClockReporter {
    child: Child,
    stdin: ChildStdin,
    stdout: Lines<BufReader<ChildStdout>>,
    /// A time before the child's start.
    started_at: Instant,
}

/// The clocks of the child process.
#[derive(Debug)]
struct ClockReport {
    /// How far its time of day is ahead of ours, in seconds.
    ahead: f64,
    /// Seconds since its start, by its `Instant`.
    elapsed: f64,
}

impl ClockReporter {
    fn start(clock: &FakeClock) -> Result<ClockReporter> {
        let started_at = Instant::now();
        let mut child =
            clock.apply(&mut ignored_test("fault_injection::clock::reports_its_clocks")?).spawn()?;
        let stdin = child.stdin.take().context("standard input is not a pipe")?;
        let stdout = BufReader::new(child.stdout.take().context("standard output is not a pipe")?).lines();
        Ok(ClockReporter { child, stdin, stdout, started_at })
    }

    /// Lets the child sleep for this many seconds by its own clock, then returns its clocks.
    fn report(&mut self, sleep: f64) -> Result<ClockReport> {
        let before = wall()?;
        writeln!(self.stdin, "{sleep}")?;
        let reported = self.stdout.by_ref().find_map(|line| {
            let line = line.ok()?;
            let fields = line.split_once("clocks: ")?.1;
            let (wall, elapsed) = fields.split_once(' ')?;
            Some((wall.parse::<f64>().ok()?, elapsed.parse::<f64>().ok()?))
        });
        let (wall_there, elapsed) = reported.context("the child process did not report its clocks")?;
        let after = wall()?;
        // The clock was read between `before` and `after`, so the error of `ahead` is below this limit.
        ensure!(after - before < HOUR / 10.0, "the child process took {} s to respond", after - before);
        Ok(ClockReport { ahead: wall_there - before, elapsed })
    }

    /// Seconds since before the child's start, by the right clock.
    fn elapsed(&self) -> f64 {
        self.started_at.elapsed().as_secs_f64()
    }
}

impl Drop for ClockReporter {
    fn drop(&mut self) {
        let ended = self.child.kill().and_then(|()| self.child.wait());
        assert!(ended.is_ok() || thread::panicking(), "{ended:?}");
    }
}

fn wall() -> Result<f64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64())
}

#[test]
fn a_fake_wall_clock_does_not_affect_the_monotonic_clock() -> Result<()> {
    let home = TestHome::new()?;
    let Some(clock) = FakeClock::new(
        "a_fake_wall_clock_does_not_affect_the_monotonic_clock",
        home.path(),
        FakedClocks::Wall,
    )?
    else {
        return Ok(());
    };
    let mut child = ClockReporter::start(&clock)?;
    for (offset, set) in [(0.0, false), (HOUR, true), (-HOUR, true), (86400.0 * 365.0, true), (0.0, true)] {
        if set {
            clock.set(offset)?;
        }
        let clocks = child.report(0.0)?;
        // `ahead` includes the time that the request took.
        assert!(
            clocks.ahead >= offset - ROUNDING && clocks.ahead < offset + HOUR / 10.0,
            "{offset}: {clocks:?}"
        );
        assert!(clocks.elapsed >= 0.0 && clocks.elapsed <= child.elapsed(), "{offset}: {clocks:?}");
    }
    let refused = clock.set_rate(0.0, 2.0).expect_err("a wall clock cannot run at another rate");
    assert!(refused.to_string().contains("WallAndMonotonic"), "{refused}");
    Ok(())
}

#[test]
fn all_clocks_can_jump_and_run_fast() -> Result<()> {
    let home = TestHome::new()?;
    let Some(clock) =
        FakeClock::new("all_clocks_can_jump_and_run_fast", home.path(), FakedClocks::WallAndMonotonic)?
    else {
        return Ok(());
    };
    let mut child = ClockReporter::start(&clock)?;
    let right = child.report(0.0)?;
    assert!(right.elapsed <= child.elapsed() + ROUNDING, "{right:?}");
    clock.set(HOUR)?;
    let jumped = child.report(0.0)?;
    assert!(jumped.ahead >= HOUR - ROUNDING && jumped.elapsed >= HOUR - ROUNDING, "{jumped:?}");
    assert!(jumped.elapsed <= HOUR + child.elapsed() + ROUNDING, "{jumped:?}");
    // At this rate, the child's sleep of 30 s takes 0.3 s.
    clock.set_rate(0.0, 100.0)?;
    let before = child.report(0.0)?;
    let started_at = Instant::now();
    let after = child.report(30.0)?;
    assert!(after.elapsed - before.elapsed >= 30.0, "{before:?} {after:?}");
    assert!(started_at.elapsed() < Duration::from_secs(30), "{:?}", started_at.elapsed());
    Ok(())
}

#[test]
fn leftovers_of_killed_processes_with_a_fake_clock_are_removed() -> Result<()> {
    let home = TestHome::new()?;
    let Some(clock) = FakeClock::new(
        "leftovers_of_killed_processes_with_a_fake_clock_are_removed",
        home.path(),
        FakedClocks::Wall,
    )?
    else {
        return Ok(());
    };
    let mut child = ClockReporter::start(&clock)?;
    child.report(0.0)?;
    let pid = child.child.id();
    let has_leftovers = || std::path::Path::new(&format!("/dev/shm/faketime_shm_{pid}")).exists();
    assert!(has_leftovers(), "the library must have created a file there");
    drop(child);
    drop(clock);
    assert!(!has_leftovers());
    Ok(())
}

#[test]
fn processes_can_be_given_a_fake_uptime() -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        tidegate_skip::report_skipped("processes_can_be_given_a_fake_uptime", "needs root");
        return Ok(());
    }
    let monotonic = || {
        let now = clock_gettime(ClockId::Monotonic);
        Duration::new(now.tv_sec.cast_unsigned(), u32::try_from(now.tv_nsec).unwrap_or_default())
            .as_secs_f64()
    };
    for seconds in [1_000_000, -10] {
        let mut python = with_uptime(seconds, "python3".as_ref());
        let before = monotonic();
        let output = python.args(["-c", "import time; print(time.monotonic())"]).output()?;
        let after = monotonic();
        ensure!(output.status.success(), "{output:?}");
        let reported: f64 = String::from_utf8(output.stdout)?.trim().parse()?;
        let corrected = reported - seconds as f64;
        assert!((before..=after).contains(&corrected), "{before} {corrected} {after}");
    }
    Ok(())
}

/// For each line of input, sleeps for that many seconds and then prints its clocks.
#[test]
#[ignore = "started by the other tests of this file"]
fn reports_its_clocks() -> Result<()> {
    let started_at = Instant::now();
    for line in std::io::stdin().lines() {
        thread::sleep(Duration::from_secs_f64(line?.trim().parse()?));
        println!("clocks: {:.6} {:.6}", wall()?, started_at.elapsed().as_secs_f64());
    }
    Ok(())
}
