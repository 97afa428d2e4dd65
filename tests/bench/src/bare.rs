//! The limits of the machine without a scheduler: the plain `posix_spawn` rate, and a loop that creates the same
//! folders and files for each command as an agent, spawns it in the same way, and deletes them.

use std::{
    ffi::{CString, c_char},
    fs::{self, DirBuilder, File},
    io::{self, Write},
    mem::MaybeUninit,
    os::unix::{ffi::OsStrExt, fs::DirBuilderExt},
    path::Path,
    ptr, thread,
    time::Instant,
};

use anyhow::Result;

use crate::{
    cpu,
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport},
};

/// Number of commands in each measurement.
const RUNS: u64 = 10_000;
/// Size of the file that an agent writes before a run's command starts.
const ASSIGNMENT_BYTES: usize = 600;
/// Number of environment variables that an agent sets for a command.
const VARIABLES: usize = 17;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("The machine without a scheduler, running /bin/true");
    for threads in [1, 2] {
        let name = format!("bare_spawn_{threads}_thread{}", if threads == 1 { "" } else { "s" });
        let (figures, machine) = MachineSpeed::around(|| measure_time(&name, || spawn_all(threads, RUNS)))?;
        report.add(&name, figures, Some(&machine))?;
    }
    // The loop is measured twice: with new directories for each command, and with reused directories, as in the agent.
    for (name, reuse) in [("bare_loop", false), ("bare_loop_reusing", true)] {
        let folder = tempfile::Builder::new().prefix("tidegate-bench-").tempdir()?;
        let work = || loop_all(2, RUNS, folder.path(), reuse);
        let (figures, machine) = MachineSpeed::around(|| measure_time(name, work))?;
        report.add(name, figures, Some(&machine))?;
    }
    Ok(())
}

fn measure_time(name: &str, work: impl FnOnce() -> io::Result<()>) -> Result<Vec<BenchFigure>> {
    let started = Instant::now();
    let cpu = cpu::own_micros() + cpu::children_micros();
    work()?;
    let elapsed = started.elapsed();
    let cpu = cpu::own_micros() + cpu::children_micros() - cpu;
    Ok(vec![
        BenchFigure::new(name, RUNS as f64 / elapsed.as_secs_f64(), "runs/s"),
        BenchFigure::new(format!("{name}_cpu"), cpu as f64 / RUNS as f64, "us of CPU/run"),
    ])
}

/// Spawns `/bin/true` `count` times, one at a time on each thread.
pub(crate) fn spawn_all(threads: u64, count: u64) -> io::Result<()> {
    on_threads(threads, count, |_| run(&SpawnOptions::bare()?))
}

/// As [`spawn_all`], with an agent's file operations. With `reuse`, each thread creates its folders once and renames
/// them for each command.
fn loop_all(threads: u64, count: u64, parent: &Path, reuse: bool) -> io::Result<()> {
    on_threads(threads, count, |number| {
        let root = parent.join(number.to_string());
        let work = root.join("wd");
        let folders = [root.clone(), root.join("tmp"), work.clone(), work.join("outputs"), work.join("logs")];
        if reuse && number >= threads {
            fs::rename(parent.join((number - threads).to_string()), &root)?
        } else {
            folders.iter().try_for_each(|folder| DirBuilder::new().mode(0o700).create(folder))?
        }
        let files = [root.join("assignment"), root.join("stdout"), root.join("stderr")];
        File::create(&files[0])?.write_all(&[b'x'; ASSIGNMENT_BYTES])?;
        run(&SpawnOptions::like_agent(&work, &files[1], &files[2])?)?;
        files.iter().try_for_each(fs::remove_file)?;
        if reuse { Ok(()) } else { folders.iter().rev().try_for_each(fs::remove_dir) }
    })
}

fn on_threads(threads: u64, count: u64, run: impl Fn(u64) -> io::Result<()> + Sync) -> io::Result<()> {
    let run = &run;
    thread::scope(|scope| {
        let of_thread = |thread| move || (thread..count).step_by(threads as usize).try_for_each(run);
        let started: Vec<_> = (0..threads).map(|thread| scope.spawn(of_thread(thread))).collect();
        started.into_iter().try_for_each(|thread| {
            thread.join().unwrap_or_else(|_| Err(io::Error::other("a thread has panicked")))
        })
    })
}

/// The options for spawning `/bin/true`.
struct SpawnOptions {
    actions: Option<Box<MaybeUninit<libc::posix_spawn_file_actions_t>>>,
    attributes: Option<Box<MaybeUninit<libc::posix_spawnattr_t>>>,
    environment: Vec<CString>,
}

impl SpawnOptions {
    fn bare() -> io::Result<SpawnOptions> {
        Ok(SpawnOptions { actions: None, attributes: None, environment: Vec::new() })
    }

    /// As an agent does it: a new session, a working folder, outputs in files, and environment variables.
    fn like_agent(work: &Path, stdout: &Path, stderr: &Path) -> io::Result<SpawnOptions> {
        let mut actions = Box::new(MaybeUninit::uninit());
        let mut attributes = Box::new(MaybeUninit::uninit());
        let [work, stdout, stderr] = [work, stdout, stderr].map(path);
        let write = libc::O_WRONLY | libc::O_APPEND | libc::O_CREAT | libc::O_NOCTTY;
        // SAFETY: both structures are initialised before use; the strings are copied by the calls and live until then.
        unsafe {
            let actions = actions.as_mut_ptr();
            check(libc::posix_spawn_file_actions_init(actions))?;
            check(libc::posix_spawn_file_actions_addopen(
                actions,
                0,
                c"/dev/null".as_ptr(),
                libc::O_RDONLY,
                0,
            ))?;
            check(libc::posix_spawn_file_actions_addopen(actions, 1, stdout?.as_ptr(), write, 0o600))?;
            check(libc::posix_spawn_file_actions_addopen(actions, 2, stderr?.as_ptr(), write, 0o600))?;
            check(libc::posix_spawn_file_actions_addchdir_np(actions, work?.as_ptr()))?;
            let attributes = attributes.as_mut_ptr();
            check(libc::posix_spawnattr_init(attributes))?;
            check(libc::posix_spawnattr_setflags(attributes, libc::POSIX_SPAWN_SETSID as libc::c_short))?;
        }
        let variable = |number| CString::new(format!("TIDEGATE_VARIABLE_{number}=a value of usual length"));
        let environment = (0..VARIABLES).map(variable).collect::<Result<_, _>>()?;
        Ok(SpawnOptions { actions: Some(actions), attributes: Some(attributes), environment })
    }
}

impl Drop for SpawnOptions {
    fn drop(&mut self) {
        // SAFETY: if a structure exists, it was initialised, and it is destroyed only here.
        unsafe {
            if let Some(actions) = &mut self.actions {
                libc::posix_spawn_file_actions_destroy(actions.as_mut_ptr());
            }
            if let Some(attributes) = &mut self.attributes {
                libc::posix_spawnattr_destroy(attributes.as_mut_ptr());
            }
        }
    }
}

/// Spawns `/bin/true` and waits until it has ended.
fn run(spawn: &SpawnOptions) -> io::Result<()> {
    let argv: [*mut c_char; 2] = [c"/bin/true".as_ptr().cast_mut(), ptr::null_mut()];
    let environment: Vec<*mut c_char> =
        spawn.environment.iter().map(|one| one.as_ptr().cast_mut()).chain([ptr::null_mut()]).collect();
    let mut pid = 0;
    let mut status = 0;
    // SAFETY: all pointers refer to values that live until the calls return; both arrays end with null.
    unsafe {
        check(libc::posix_spawn(
            &mut pid,
            argv[0],
            spawn.actions.as_ref().map_or(ptr::null(), |actions| actions.as_ptr()),
            spawn.attributes.as_ref().map_or(ptr::null(), |attributes| attributes.as_ptr()),
            argv.as_ptr(),
            environment.as_ptr(),
        ))?;
        if libc::waitpid(pid, &mut status, 0) != pid {
            return Err(io::Error::last_os_error());
        }
    }
    if status == 0 { Ok(()) } else { Err(io::Error::other(format!("/bin/true ended with status {status}"))) }
}

fn check(code: i32) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code)) }
}

fn path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}
