//! Bounds the log entries, syncs and system calls of one short run, so that no feature adds to them unnoticed.
//!
//! Timers add calls to some runs, and more of them on a busy machine. So runs are executed one at a time, and each budget
//! applies to the cheapest of them. Work that every run does is part of that one too.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::MetadataExt,
    path::Path,
    process::{Child, ChildStderr, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidegate_skip::report_skipped;
use tidegate_tests::{TestCaller, TestCluster, wait};

const TEST: &str = "a_short_run_stays_within_its_budget_of_log_entries_and_syscalls";
/// The most that a run may cost. Before you raise a number, make the runs that do not use your feature skip its work. The
/// keeper has room for differences between machines, and the controller for its timers.
const BUDGETS: [(&str, usize); 5] = [
    ("log entries", 3),
    ("syncs", 3),
    ("controller's calls", 14),
    ("agent's calls", 39),
    ("keeper's calls", 35),
];
/// The calls that wait, wake a thread or manage memory. Their number depends on timing or on the build. `rt_sigaction`
/// depends on the signals that the test's parent ignores.
const IGNORED_CALLS: &str = "futex epoll_wait epoll_pwait epoll_ctl poll ppoll waitid wait4 sched_yield clock_gettime \
     clock_nanosleep restart_syscall mmap munmap mprotect madvise brk fcntl accept4 getrandom rt_sigaction";
/// Messages and the history database are batched by time, and timers read `/proc` and the notice of an eviction.
const IGNORED_FILES: [&str; 5] = ["<socket:", "[eventfd]", "/history", "/proc/", "/evict"];

/// `strace`, attached to a process and its threads, and to its children until they execute a program.
struct CallCounter {
    child: Child,
    trace: File,
    /// Must stay open: strace reports new threads here, and a closed pipe would end it.
    messages: BufReader<ChildStderr>,
}

impl CallCounter {
    /// Attaches strace to the process `pid`. If it is missing or not permitted, skips the test and returns `None`.
    fn attach(pid: i32, folder: &Path) -> Result<Option<CallCounter>> {
        let path = folder.join(format!("trace-{pid}"));
        fs::write(&path, "")?;
        let mut command = Command::new("strace");
        command.args(["-f", "-y", "-b", "execve", "-s", "0", "-p", &pid.to_string(), "-o"]).arg(&path);
        let mut child = match command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                report_skipped(TEST, "needs strace");
                return Ok(None);
            }
            child => child?,
        };
        let messages = BufReader::new(child.stderr.take().context("strace has no standard error")?);
        let mut tracer = CallCounter { child, trace: File::open(path)?, messages };
        let mut message = String::new();
        tracer.messages.read_line(&mut message)?;
        if !message.contains("attached") {
            report_skipped(TEST, &format!("strace cannot attach: {}", message.trim()));
            return Ok(None);
        }
        Ok(Some(tracer))
    }

    /// Returns the calls that count, of those made since this method was last called.
    fn take_calls(&mut self) -> Result<Vec<String>> {
        let mut bytes = Vec::new();
        self.trace.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(parse_counted_call)
            .map(str::to_owned)
            .collect())
    }
}

impl Drop for CallCounter {
    fn drop(&mut self) {
        // Killing the tracer does not affect the traced process.
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

/// Returns the call that begins in a line of the form `THREAD NAME(ARGUMENTS`, unless it is ignored.
fn parse_counted_call(line: &str) -> Option<&str> {
    let call = line.split_once(' ')?.1.trim_start();
    let (name, arguments) = call.split_once('(')?;
    let is_counted = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && !IGNORED_CALLS.split(' ').any(|ignored| ignored == name)
        && (is_sync(call) || !IGNORED_FILES.iter().any(|file| arguments.contains(file)))
        && !(name == "read" && arguments.contains("<pipe:"));
    is_counted.then_some(call)
}

fn is_sync(call: &str) -> bool {
    call.starts_with("fsync(") || call.starts_with("fdatasync(")
}

fn read_log_index(caller: &TestCaller) -> Result<u64> {
    caller.get("/status")?.json::<Value>()?["applied"].as_u64().context("the status has no log index")
}

/// Executes one run, and returns what it has cost, in the order of [`BUDGETS`]. `runs` is the node's folder of attempts.
fn trace_run(caller: &TestCaller, tracers: &mut [CallCounter; 3], runs: &Path) -> Result<[Vec<String>; 5]> {
    let before = read_log_index(caller)?;
    for tracer in tracers.iter_mut() {
        tracer.take_calls()?;
    }
    let name = format!("short-{before}");
    let job = json!({"command": "/bin/true", "compute": "one"});
    let submitted = caller.post("/runs", &json!({"name": name, "job": job}))?;
    ensure!(submitted.status == 201, "{submitted:?}");
    let ended: Value = caller.get(&format!("/runs/{name}/wait?timeout_s=25"))?.json()?;
    ensure!(ended["state"] == "Completed", "{ended}");
    wait::until("the attempt's directory to go", || Ok(fs::read_dir(runs)?.next().is_none().then_some(())))?;
    let [controller, agent, keeper] = tracers.each_mut().map(CallCounter::take_calls);
    let controller = controller?;
    let syncs = controller.iter().filter(|call| is_sync(call)).cloned().collect();
    let entries = (before..read_log_index(caller)?).map(|index| format!("entry {}", index + 1)).collect();
    Ok([entries, syncs, controller, agent?, keeper?])
}

#[test]
fn a_short_run_stays_within_its_budget_of_log_entries_and_syscalls() -> Result<()> {
    let cluster = TestCluster::up()?;
    let home = cluster.home().path();
    if home.metadata()?.dev() != fs::metadata("/var/tmp")?.dev() {
        // On another file system, each run needs a symlink to its checkpoint directory, which adds system calls.
        report_skipped(TEST, "needs its temporary directory on the file system of /var/tmp");
        return Ok(());
    }
    cluster
        .apply("{name: one, type: amlcompute, size: Standard_D2s_v3, min_instances: 1, max_instances: 1}")?;
    wait::until("the node to be ready", || Ok(cluster.nodes("one", Some("idle"))?.pop()))?;
    let agent = cluster.agents()?.pop().context("the node has no agent")?;
    let keeper = cluster.keepers()?.pop().context("the node has no keeper")?;
    let server = cluster.server_pid().context("the server is not running")?;
    let Some(of_controller) = CallCounter::attach(server, home)? else { return Ok(()) };
    let Some(of_agent) = CallCounter::attach(agent.pid, home)? else { return Ok(()) };
    let Some(of_keeper) = CallCounter::attach(keeper.pid, home)? else { return Ok(()) };
    let mut tracers = [of_controller, of_agent, of_keeper];

    let caller = cluster.caller()?;
    let mut cheapest: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let is_met = |cheapest: &BTreeMap<&str, Vec<String>>| {
        BUDGETS.iter().all(|(what, budget)| cheapest.get(what).is_some_and(|cost| cost.len() <= *budget))
    };
    for _ in 0..100 {
        let costs = trace_run(&caller, &mut tracers, &agent.folder.join("runs"))?;
        for ((what, _), cost) in BUDGETS.into_iter().zip(costs) {
            ensure!(!cost.is_empty(), "the trace shows no {what}");
            if cheapest.get(what).is_none_or(|known| cost.len() < known.len()) {
                cheapest.insert(what, cost);
            }
        }
        if is_met(&cheapest) {
            break;
        }
    }
    let counts: BTreeMap<_, _> = cheapest.iter().map(|(what, cost)| (what, cost.len())).collect();
    println!("{counts:?}");
    assert!(is_met(&cheapest), "a run costs {counts:?}, but the budgets are {BUDGETS:?}: {cheapest:#?}");
    Ok(())
}
