//! HTTP requests that our own clients never send.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::Duration,
};

use anyhow::Result;
use serde_json::{Value, json};
use tidegate_tests::{ApiResponse, TestCluster};

use crate::bad_input::{POOL, assert_contains};

/// Checks that the response is a problem document with this status and these words.
fn problem(response: &ApiResponse, status: u16, expected: &[&str]) -> Result<()> {
    assert_eq!(response.status, status, "{response:?}");
    assert_contains(&response.head.to_lowercase(), &["content-type: application/problem+json"]);
    let problem: Value = response.json()?;
    assert_eq!(problem["status"], status, "{problem}");
    assert_contains(problem["type"].as_str().unwrap_or_default(), &["urn:tidegate:problem:"]);
    assert!(problem["title"].is_string(), "{problem}");
    assert_contains(problem["detail"].as_str().unwrap_or_default(), expected);
    Ok(())
}

#[test]
fn unauthorised_requests_are_refused_with_the_reason() -> Result<()> {
    let cluster = TestCluster::up()?;
    let host = cluster.address().to_string();
    let bearer = format!("Bearer {}", cluster.token()?);
    let request = |headers: &[(&str, &str)]| cluster.request("GET /api/v1/runs", headers, b"");
    let ours = ("Host", host.as_str());
    let token = ("Authorization", bearer.as_str());
    assert_eq!(request(&[ours, token])?.status, 200);

    problem(&request(&[ours])?, 401, &["no header `Authorization: Bearer TOKEN`", "file `token`"])?;
    problem(&request(&[ours, ("Authorization", "Bearer wrong")])?, 401, &["the token is wrong"])?;
    problem(
        &request(&[ours, ("Authorization", "Basic dDp0")])?,
        401,
        &["must have the form `Bearer TOKEN`"],
    )?;
    problem(
        &request(&[ours, token, ("Origin", "https://evil.example")])?,
        403,
        &["evil.example", "use a program"],
    )?;
    problem(&request(&[ours, token, ("Origin", "null")])?, 403, &["`null`"])?;
    let same = format!("http://{host}");
    assert_eq!(request(&[ours, token, ("Origin", &same)])?.status, 200);
    problem(&request(&[("Host", "evil.example"), token])?, 421, &["evil.example", &host, "http.names"])?;
    problem(&request(&[ours, token, token])?, 400, &["authorization", "twice"])?;
    assert_eq!(request(&[token])?.status, 400, "a request without `Host` must be refused");

    // Requests that change something and the OpenAPI document need the token too.
    for line in
        ["POST /api/v1/runs", "DELETE /api/v1/pools/default", "GET /openapi.json", "PUT /api/v1/quotas"]
    {
        problem(&cluster.request(line, &[ours], b"{}")?, 401, &["token"])?;
    }
    assert_eq!(cluster.request("GET /healthz", &[ours], b"")?.status, 200);
    let log = cluster.log();
    assert!(!log.contains(&cluster.token()?), "the log must not contain the token: {log}");
    Ok(())
}

#[test]
fn the_command_line_explains_wrong_and_missing_tokens() -> Result<()> {
    let cluster = TestCluster::up()?;
    let wrong = cluster.command().env("TIDEGATE_TOKEN", "wrong").arg("status").output()?;
    assert_eq!(wrong.status.code(), Some(3));
    assert_contains(&String::from_utf8_lossy(&wrong.stderr), &["the token is wrong", "tidegate login"]);
    let none = cluster
        .command()
        .env("XDG_CONFIG_HOME", cluster.home().path().join("empty"))
        .arg("status")
        .output()?;
    assert_eq!(none.status.code(), Some(3));
    assert_contains(&String::from_utf8_lossy(&none.stderr), &["TIDEGATE_TOKEN", "`token`", &cluster.url()]);
    Ok(())
}

#[test]
fn errors_for_invalid_requests_give_the_reason_and_the_location() -> Result<()> {
    let cluster = TestCluster::up()?;
    cluster.apply(POOL)?;
    let caller = cluster.caller()?;
    let send = |line: &str, body: &[u8]| caller.send(line, body);
    problem(&send("GET /api/v2/runs", b"")?, 404, &["/api/v2/runs", "/openapi.json"])?;
    problem(&send("DELETE /api/v1/runs", b"")?, 405, &["DELETE", "GET", "POST"])?;
    problem(&send("GET /api/v1/runs/nobody", b"")?, 404, &["nobody"])?;
    problem(&send("GET /api/v1/runs?limit=many", b"")?, 400, &["query"])?;
    problem(&send("GET /api/v1/runs?state=Happy", b"")?, 400, &["Happy", "Completed"])?;
    problem(&send("GET /api/v1/runs?cursor=%00", b"")?, 400, &["cursor"])?;
    problem(&send("POST /api/v1/runs", b"{\"name\": ")?, 400, &["/api/v1/runs", "line 1 column"])?;
    problem(&send("POST /api/v1/runs", b"\xff\xfe")?, 400, &["/api/v1/runs"])?;
    problem(&send("POST /api/v1/runs", b"{\"jobs\": {}}")?, 400, &["jobs", "job"])?;
    let deep = format!("{{\"job\": {}", "[".repeat(100_000));
    problem(&send("POST /api/v1/runs", deep.as_bytes())?, 400, &["recursion"])?;

    let submit = |job: Value| caller.post("/runs", &json!({"job": job}));
    let response = submit(json!({"command": ["x"], "environment": "host"}))?;
    problem(&response, 422, &["command"])?;
    let response = submit(json!({"comand": "x", "environment": "host"}))?;
    problem(&response, 422, &["did you mean `command`"])?;
    assert_eq!(response.json::<Value>()?["key"], "job.comand", "{response:?}");
    let response = submit(json!({"command": "x", "environment": "host", "compute": "azureml:gone"}))?;
    problem(&response, 404, &["gone", "tidegate pool"])?;
    let response =
        caller.post("/runs", &json!({"name": "../x", "job": {"command": "x", "environment": "host"}}))?;
    problem(&response, 422, &["../x"])?;
    let response =
        caller.post("/runs", &json!({"count": 0, "job": {"command": "x", "environment": "host"}}))?;
    assert_eq!(response.status, 422, "{response:?}");
    assert_eq!(cluster.json(["status"])?["open_runs"], 0);
    Ok(())
}

#[test]
fn the_server_survives_oversized_bodies_and_malformed_requests() -> Result<()> {
    let cluster = TestCluster::up()?;
    let caller = cluster.caller()?;
    let large = vec![b' '; (1 << 20) + 1];
    problem(&caller.send("POST /api/v1/runs", &large)?, 413, &["at most 1048576 bytes"])?;
    let digests: Vec<String> = (0..5000).map(|at| format!("sha256-{at:064}")).collect();
    let response = caller.post("/blobs:missing", &json!({"digests": digests}))?;
    problem(&response, 413, &["4096"])?;

    for garbage in [&b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"[..], b"GET\r\n\r\n", &[b'A'; 200_000]] {
        let mut stream = TcpStream::connect(cluster.address())?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        // The server may close the connection at any moment.
        drop(stream.write_all(garbage));
        drop(stream.shutdown(std::net::Shutdown::Write));
        let mut response = Vec::new();
        drop(stream.read_to_end(&mut response));
        assert!(!response.starts_with(b"HTTP/1.1 2"), "{}", String::from_utf8_lossy(&response));
    }
    // An incomplete request must not delay other requests.
    let mut silent = TcpStream::connect(cluster.address())?;
    silent.write_all(b"POST /api/v1/runs HTTP/1.1\r\nHost: x\r\nContent-Le")?;
    assert_eq!(cluster.json(["status"])?["leader"], true);
    Ok(())
}
