//! What happens to a job with an image before it is queued. No container program is started.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
};

use anyhow::{Result, ensure};
use tidegate_store::Digest;
use tidegate_tests::{TestCluster, TestHome};

use super::job;

const MANIFEST: &str = r#"{"schemaVersion":2}"#;

/// Starts a registry that names no digests, and answers by the tag. Returns its address.
fn plain_registry() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            // A TLS handshake starts with the byte 0x16. This registry speaks only plain HTTP, so it drops the
            // connection.
            if reader.fill_buf().is_ok_and(|bytes| bytes.first() == Some(&0x16)) {
                continue;
            }
            let request: Vec<String> =
                reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let moved = |to: &str| (format!("307 Moved\r\nLocation: {to}"), "");
            let (head, body) = match request
                .first()
                .and_then(|line| line.split(' ').nth(1)?.rsplit('/').next())
            {
                Some("plain") => ("200 OK".to_owned(), MANIFEST),
                Some("moved") => moved("/v2/y/manifests/plain"),
                Some("circle") => moved(&format!("http://{address}/v2/x/manifests/circle")),
                // Redirects to this same registry under a different host name.
                Some("away") => moved(&format!("http://localhost:{}/v2/x/manifests/plain", address.port())),
                _ => ("200 OK".to_owned(), "<html>"),
            };
            let length = body.len();
            let _gone = write!(
                &stream,
                "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            );
        }
    });
    Ok(address.to_string())
}

#[test]
fn image_tags_are_pinned_through_redirects_and_builds_support_dry_runs() -> Result<()> {
    let folder = TestHome::new()?;
    let config =
        folder.write("server.toml", "outside = false\n[preparation]\ncontainer_program = '/bin/false'\n")?;
    let cluster = TestCluster::options().argument("--config").argument(config).up()?;
    cluster.tidegate(["drain"])?.succeeded()?;
    let registry = plain_registry()?;
    let digest = Digest::of(MANIFEST.as_bytes()).hex();
    for (tag, warning) in [
        ("plain", None),
        ("moved", None),
        ("circle", Some("redirects")),
        ("away", Some("redirects")),
        ("page", Some("no manifest")),
    ] {
        let image = format!("{registry}/x:{tag}");
        let submitted = cluster
            .tidegate(["submit", &cluster.job(&job(&image, "true", ""))?, "--name", tag])?
            .succeeded()?;
        if let Some(warning) = warning {
            ensure!(submitted.stderr.contains(warning), "{submitted}");
        }
        let expected = if warning.is_some() { image } else { format!("{image}@sha256:{digest}") };
        assert_eq!(cluster.run(tag)?["job"]["environment"]["image"], expected, "{submitted}");
    }

    let file = cluster.home().write("job.yml", "command: x\nenvironment: {build: {path: image}}\n")?;
    let dry_run = || cluster.tidegate(["submit", &file.display().to_string(), "--dry-run"]);
    let missing = dry_run()?.ended_with(2)?;
    ensure!(missing.stderr.contains("environment.build.path"), "{missing}");
    cluster.home().write("image/Dockerfile", "FROM scratch\n")?;
    dry_run()?.succeeded().map(drop)
}
