//! Starts a server with `tidegate up` in a temporary folder, and runs commands against it.

use serde_json::Value;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use tidegate_tests::{TestHome, wait};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_tidegate");
/// The path of an installed program in the home folder.
const PROGRAM: &str = "bin/tidegate";

/// A temporary home folder for one test.
pub(crate) struct StoryHome(TestHome);

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct CliOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CliOutput {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The standard output. Panics if the command has failed.
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }
}

impl From<Output> for CliOutput {
    fn from(output: Output) -> CliOutput {
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        // A command that was ended by a signal has no exit code.
        CliOutput {
            code: output.status.code().unwrap_or(-1),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }
}

impl StoryHome {
    pub(crate) fn new() -> StoryHome {
        StoryHome(TestHome::new().unwrap())
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        self.0.write(name, text).unwrap()
    }

    /// Writes a job file with this command and additional lines.
    pub(crate) fn job(&self, name: &str, command: &str, more: &str) -> PathBuf {
        self.write(name, &format!("environment: host\ncommand: {command}\n{more}\n"))
    }

    /// Installs the program in this folder, or replaces the installed one. Later commands use it.
    pub(crate) fn install_program(&self) {
        let program = self.path().join(PROGRAM);
        let new = self.path().join("bin/new");
        fs::create_dir_all(program.parent().unwrap()).unwrap();
        // Fall back to a copy, because hard links cannot cross file systems.
        if fs::hard_link(BINARY, &new).is_err() {
            fs::copy(BINARY, &new).unwrap();
        }
        // Remove the target first, because `rename` does nothing if both paths are hard links to the same file.
        if program.exists() {
            fs::remove_file(&program).unwrap();
        }
        fs::rename(&new, &program).unwrap();
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let installed = self.path().join(PROGRAM);
        let program = if installed.exists() { installed.as_path() } else { Path::new(BINARY) };
        let mut command = self.0.command(program);
        command.args(line.split_whitespace()).env("HOME", self.path().join("home")).env_remove("RUST_LOG");
        command
    }

    pub(crate) fn run(&self, line: &str) -> CliOutput {
        self.command(line).output().unwrap().into()
    }

    /// Repeats a command until its JSON output is as wanted.
    pub(crate) fn until(&self, line: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let parse = |done: &CliOutput| if done.code == 0 { done.json() } else { Value::Null };
        let what = format!("`{line}` to print the wanted value");
        let done = wait::until_value(&what, || Ok(self.run(line)), |done| wanted(&parse(done)));
        parse(&done.unwrap())
    }

    /// Starts a server and waits until it is up.
    pub(crate) fn up(&self, more: &str) -> UpProcess<'_> {
        let log = self.path().join("up.log");
        // Use a short timeout, so that the agents exit soon after a failed test.
        self.write("server.toml", "workers.leave_after = 20\n");
        let config = if more.contains("--config") { "" } else { "--config server.toml" };
        let http = if more.contains("--http") { "" } else { "--http 127.0.0.1:0" };
        let mut child = self
            .command(&format!("up -o json {http} {config} {more}"))
            .stdout(Stdio::piped())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let announced: Value = serde_json::from_str(&line).unwrap_or_else(|_| {
            panic!("the server did not start: {line:?} {}", fs::read_to_string(&log).unwrap())
        });
        let text = |key: &str| announced[key].as_str().unwrap().to_owned();
        UpProcess { home: self, child: Some(child), server: text("server"), data: text("data").into() }
    }
}

/// Waits for a process and returns its exit code. If it does not end in time, it is killed and the test fails.
pub(crate) fn wait_for_exit(mut child: Child, what: impl Fn() -> String) -> i32 {
    let exited = wait::until("the process to exit", || Ok(child.try_wait()?));
    let Ok(status) = exited else {
        child.kill().unwrap();
        panic!("{}", what());
    };
    status.code().unwrap_or(-1)
}

/// A running server, which is stopped when dropped.
pub(crate) struct UpProcess<'a> {
    home: &'a StoryHome,
    child: Option<Child>,
    pub(crate) server: String,
    pub(crate) data: PathBuf,
}

impl UpProcess<'_> {
    pub(crate) fn signal(&self, name: &str) {
        let pid = self.child.as_ref().unwrap().id().to_string();
        assert!(Command::new("kill").args([&format!("-{name}"), &pid]).status().unwrap().success());
    }

    pub(crate) fn wait_for_exit(&mut self) -> i32 {
        let child = self.child.take().unwrap();
        wait_for_exit(child, || format!("the server does not stop: {}", self.log()))
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("up.log")).unwrap()
    }
}

impl Drop for UpProcess<'_> {
    fn drop(&mut self) {
        if self.child.is_some() {
            self.signal("TERM");
            self.signal("TERM");
            // Skip the wait while panicking, because a second panic would abort the test binary.
            if !std::thread::panicking() {
                self.wait_for_exit();
            }
        }
    }
}
