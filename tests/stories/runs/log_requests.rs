//! Parts of logs over HTTP: the last lines, earlier ones, and answers that break off or go on where a client stopped.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use tidegate_tests::{TestCluster, wait};

use crate::runs::{POOL, job, send_authorized};

const LINES: usize = 30_000;

fn lines(from: usize, to: usize) -> String {
    (from..=to).map(|line| format!("line {line} é\n")).collect()
}

fn text(cluster: &TestCluster, query: &str) -> Result<String> {
    let response = send_authorized(cluster, &format!("GET /api/v1/runs/talker/logs?{query}"), &[], b"")?;
    ensure!(response.status == 200, "{response:?}");
    Ok(response.body)
}

/// A server-sent event: its id, kind and data.
type LogEvent = (String, String, Value);

fn events(cluster: &TestCluster, query: &str, last: &str) -> Result<Vec<LogEvent>> {
    let headers = [("Accept", "text/event-stream"), ("Last-Event-ID", last)];
    let line = format!("GET /api/v1/runs/talker/logs?{query}");
    let response = send_authorized(cluster, &line, &headers, b"")?;
    ensure!(response.status == 200, "{response:?}");
    let field = |event: &str, name: &str| {
        let value = event.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.map(str::to_owned).with_context(|| format!("no {name} in {event}"))
    };
    let events = response.body.split("\n\n").filter(|event| !event.is_empty() && !event.starts_with(':'));
    let parse = |event| Ok((field(event, "id")?, field(event, "event")?, field(event, "data")?.parse()?));
    events.map(parse).collect()
}

fn stdout(events: &[LogEvent]) -> String {
    let of_stdout = events.iter().filter(|(_, kind, _)| kind == "stdout");
    of_stdout.filter_map(|(_, _, data)| data["text"].as_str()).collect()
}

#[test]
fn parts_of_a_log_can_be_requested_during_and_after_the_run() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let gate = cluster.home().path().join("gate");
    let command = format!(
        "seq -f 'line %.0f é' 1 {LINES}\necho warning >&2\nwhile [ ! -e {} ]; do sleep 0.05; done\n\
         seq -f 'line %.0f é' {} {}",
        gate.display(),
        LINES + 1,
        LINES + 5
    );
    let file = cluster.job(&job(&command, ""))?;
    cluster.tidegate(["submit", &file, "--name", "talker"])?.succeeded()?;
    let last = || text(&cluster, "stream=stderr&tail=1");
    wait::until_value("the last line before the gate", last, |last| last == "warning\n")?;

    assert_eq!(text(&cluster, "stream=stdout&tail=2")?, lines(LINES - 1, LINES));
    assert_eq!(text(&cluster, "tail=1")?, lines(LINES, LINES) + "warning\n");
    assert_eq!(text(&cluster, "stream=stdout&tail=20000&attempt=1")?, lines(LINES - 19_999, LINES));
    let early = events(&cluster, "", "")?;
    assert!(stdout(&early) == lines(1, LINES));
    let (middle, _, _) = &early[early.len() / 2];

    std::fs::write(&gate, "")?;
    let all = lines(1, LINES + 5);
    // Resumes the stream from the middle, like a browser that reconnects.
    let rest = events(&cluster, "follow=true&tail=3", middle)?;
    let before = stdout(&early[..=early.len() / 2]);
    assert!(before.clone() + &stdout(&rest) == all, "{} + {}", before.len(), stdout(&rest).len());
    let (end, kind, _) = rest.last().context("there are events")?;
    assert_eq!(kind, "end");
    let again = send_authorized(&cluster, "GET /api/v1/runs/talker/logs", &[("Last-Event-ID", end)], b"")?;
    assert_eq!(again.status, 204, "{again:?}");

    assert_eq!(cluster.wait_for_end_of("talker")?, "Completed");
    let mut page = events(&cluster, "stream=stdout&tail=9000", "")?;
    let mut read = stdout(&page);
    while let Some(offset) = page.iter().find_map(|(_, _, data)| data["offset"].as_u64()).filter(|at| *at > 0)
    {
        page = events(&cluster, &format!("stream=stdout&tail=9000&before={offset}"), "")?;
        read.insert_str(0, &stdout(&page));
    }
    assert!(read == all, "read backwards: {} bytes of {}", read.len(), all.len());
    Ok(())
}

/// Sends a request, and returns once its answer has begun.
fn begin(cluster: &TestCluster, path: &str, token: &str) -> Result<BufReader<TcpStream>> {
    let mut stream = TcpStream::connect(cluster.address())?;
    let host = cluster.address();
    let token = token.trim();
    write!(
        stream,
        "GET /api/v1{path} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\r\n"
    )?;
    let mut response = BufReader::new(stream);
    let mut status = String::new();
    response.read_line(&mut status)?;
    ensure!(status.contains(" 200 "), "{status}");
    Ok(response)
}

#[test]
fn a_log_offset_applies_to_one_attempt_and_deleting_a_user_aborts_downloads() -> Result<()> {
    const SIZE: usize = 48 << 20;
    let cluster = TestCluster::up()?;
    let command =
        format!("echo attempt$TIDEGATE_ATTEMPT; [ $TIDEGATE_ATTEMPT = 2 ] && truncate -s {SIZE} outputs/big");
    cluster.tidegate(["submit", "--name", "talker", "--wait", "--", "sh", "-c", &command])?.ended_with(1)?;
    cluster.tidegate(["pool", "drain", "default"])?.succeeded()?;
    cluster.tidegate(["run", "retry", "talker"])?.succeeded()?;
    let token = cluster.tidegate(["user", "create", "ann"])?.succeeded()?.stdout;
    let mut log = begin(&cluster, "/runs/talker/logs?stream=stdout&follow=true&offset=9", &token)?;
    cluster.tidegate(["pool", "resume", "default"])?.succeeded()?;
    let mut text = String::new();
    log.read_to_string(&mut text)?;
    assert!(text.contains("attempt2\n") && !text.contains("attempt1"), "{text}");

    let mut download = begin(&cluster, "/runs/talker/outputs/default/outputs/big", &token)?;
    cluster.tidegate(["user", "delete", "ann"])?.succeeded()?;
    let mut received = 0;
    // The client reads slowly, so that the whole download would take far longer than the server needs to notice that
    // the user was deleted.
    wait::until("the end of the download", || {
        let bytes_read = download.by_ref().take(256 << 10).read_to_end(&mut Vec::new()).unwrap_or(0);
        received += bytes_read;
        Ok((bytes_read == 0).then_some(()))
    })?;
    assert!(received < SIZE, "{received}");
    Ok(())
}
