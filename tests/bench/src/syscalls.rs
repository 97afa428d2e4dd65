//! Reads from a trace of a server's system calls what it received, synced and sent, in order.

use std::{
    collections::HashMap,
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, ChildStderr, Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// The system calls that receive requests, send responses and sync files.
const CALLS: &str = "trace=recvfrom,read,sendto,write,writev,fdatasync,fsync";
/// How many bytes of received and sent data the trace contains.
const SHOWN: &str = "512";

/// `strace`, attached to a process and all its threads.
pub(crate) struct Tracer {
    child: Child,
    output: PathBuf,
    /// Must stay open: strace reports new threads here, and a closed pipe would end it.
    _messages: BufReader<ChildStderr>,
}

impl Tracer {
    /// Attaches strace, which writes the trace to `output`. Fails if strace is missing or not permitted.
    pub(crate) fn attach(pid: i32, output: &Path) -> Result<Tracer> {
        let mut child = Command::new("strace")
            .args(["-f", "-ttt", "-s", SHOWN, "-e", CALLS, "-p", &pid.to_string(), "-o"])
            .arg(output)
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot start strace")?;
        let mut stderr = String::new();
        let mut messages = BufReader::new(child.stderr.take().context("strace has no standard error")?);
        messages.read_line(&mut stderr)?;
        if !stderr.contains("attached") {
            child.wait()?;
            bail!("strace cannot attach: {}", stderr.trim());
        }
        Ok(Tracer { child, output: output.to_owned(), _messages: messages })
    }

    /// Detaches strace and returns the parsed trace.
    pub(crate) fn detach(mut self) -> Result<Vec<TracedCall>> {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, Signal::INT)?;
        self.child.wait()?;
        let text =
            fs::read(&self.output).with_context(|| format!("cannot read {}", self.output.display()))?;
        let seen = parse(&String::from_utf8_lossy(&text));
        ensure!(!seen.is_empty(), "the trace contains no relevant system call");
        Ok(seen)
    }
}

/// What a server did. Times are in seconds since 1970.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum TracedCall {
    /// Received bytes on a connection.
    Received {
        fd: u32,
        at: f64,
    },
    Synced {
        from: f64,
        to: f64,
    },
    /// Began to send a response; `text` has its first bytes.
    Responded {
        fd: u32,
        at: f64,
        text: String,
    },
}

/// Parses lines of the form `THREAD TIME CALL(...) = RESULT`. If other threads interrupt a call, it has two lines.
fn parse(text: &str) -> Vec<TracedCall> {
    let mut unfinished: HashMap<&str, (f64, &str)> = HashMap::new();
    let mut seen = Vec::new();
    for line in text.lines() {
        let mut parts = line.splitn(2, char::is_whitespace);
        let (Some(thread), Some(rest)) = (parts.next(), parts.next()) else { continue };
        let Some((time, call)) = rest.trim_start().split_once(' ') else { continue };
        let Ok(time) = time.parse::<f64>() else { continue };
        if let Some(first) = call.strip_suffix(" <unfinished ...>") {
            // A response is timed at the start of its system call, because the client may receive it before the call
            // returns.
            seen.extend(parse_response(first, time));
            unfinished.insert(thread, (time, first));
        } else if call.starts_with("<... ") {
            if let Some((from, first)) = unfinished.remove(thread) {
                seen.extend(complete(first, call, from, time));
            }
        } else {
            seen.extend(parse_response(call, time));
            seen.extend(complete(call, call, time, time));
        }
    }
    seen
}

fn parse_response(call: &str, at: f64) -> Option<TracedCall> {
    let (name, arguments) = call.split_once('(')?;
    let is_response = matches!(name, "sendto" | "write" | "writev") && arguments.contains("\"HTTP/1.1 ");
    let fd = arguments.split([',', ')']).next()?.parse().ok()?;
    is_response.then(|| TracedCall::Responded { fd, at, text: arguments.to_owned() })
}

/// `first` contains the call's name and file descriptor, `last` its result. They are the same line unless the
/// call was interrupted.
fn complete(first: &str, last: &str, from: f64, to: f64) -> Option<TracedCall> {
    let (name, arguments) = first.split_once('(')?;
    let result = last.rsplit_once(" = ")?.1;
    let fd = arguments.split([',', ')']).next()?.parse().ok()?;
    match name {
        "fdatasync" | "fsync" => (result == "0").then_some(TracedCall::Synced { from, to }),
        "recvfrom" | "read" => {
            (!result.starts_with(['-', '0'])).then_some(TracedCall::Received { fd, at: to })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_and_interrupted_calls_are_parsed() {
        let text = "7  10.5 recvfrom(9, \"POST /api\", 8192, 0, NULL, NULL) = 9\n\
            8  10.6 fdatasync(5 <unfinished ...>\n\
            7  10.7 recvfrom(9, 0x7f, 8192, 0, NULL, NULL) = -1 EAGAIN (Resource temporarily unavailable)\n\
            8  10.8 <... fdatasync resumed>) = 0\n\
            7  10.9 sendto(9, \"HTTP/1.1 201 Created\\r\\n\", 22, MSG_NOSIGNAL, NULL, 0) = 22\n\
            8  11.0 fsync(6)                 = -1 EIO (Input/output error)\n\
            7  11.1 write(4, \"\\1\\0\\0\", 8) = 8\n";
        let seen = parse(text);
        let [
            TracedCall::Received { fd: 9, at },
            TracedCall::Synced { from, to },
            TracedCall::Responded { fd: 9, text, .. },
        ] = &seen[..]
        else {
            panic!("{seen:?}")
        };
        assert_eq!((*at, *from, *to), (10.5, 10.6, 10.8));
        assert!(text.contains("201"));
    }
}
