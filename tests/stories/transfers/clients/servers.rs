//! An SFTP server, and a web server that breaks off and redirects.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    thread,
};

use anyhow::{Result, ensure};
use tidegate_tests::{TestCluster, stores::SftpServer};

use crate::transfers::{DataLab, input, output};

#[test]
fn an_sftp_server_must_present_the_expected_host_key() -> Result<()> {
    let Some(sftp) = SftpServer::start("an_sftp_server_must_present_the_expected_host_key")? else {
        return Ok(());
    };
    let lab = DataLab::up(TestCluster::options(), "")?;
    let other_key = SftpServer::new_key(&lab.home.path().join("key"))?;
    let stores = [
        ("box", &sftp.host_key, SftpServer::PASSWORD),
        ("other", &other_key, SftpServer::PASSWORD),
        ("wrong", &sftp.host_key, "guess"),
    ];
    for (name, key, password) in stores {
        let port = sftp.server.port;
        lab.cluster.apply_datastore(&format!(
            "{{name: {name}, type: sftp, host: 127.0.0.1, port: {port}, user: ann, host_key: {key}, credentials: {{password: {password}}}}}"
        ))?;
    }
    fs::create_dir(sftp.files().join("set"))?;
    fs::write(sftp.files().join("set/a"), "first\n")?;
    for (name, modes) in [("mounted", ["", ""]), ("copied", ["mode: download", "mode: upload"])] {
        lab.run(
            name,
            "cp <in>/a <out>",
            &(input("box/paths/set", modes[0]) + &output("box/paths/${{name}}", modes[1])),
            &[],
        )?;
        assert_eq!(fs::read_to_string(sftp.files().join(name).join("a"))?, "first\n");
    }
    lab.fails("other", &input("other/paths/set", ""), &["another key than the datastore's `host_key`"])?;
    lab.fails("wrong", &input("wrong/paths/set", ""), &["refuses the key in the secret"])?;
    lab.fails("typo", &input("box/paths/sett", ""), &["nothing is there"])?;
    Ok(())
}

const DIGITS: &str = "0123456789";

/// Sends at most four bytes of `/digits.txt` at a time, and redirects all below `/away` to `elsewhere`. Returns the first byte asked for.
fn respond(mut stream: &TcpStream, elsewhere: &str) -> Result<Option<usize>> {
    let head: Vec<String> =
        BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let range = head
        .iter()
        .find_map(|line| line.to_lowercase().strip_prefix("range: bytes=")?.split('-').next()?.parse().ok());
    let (status, rest) =
        match (head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default(), range) {
            ("/digits.txt", _) => {
                let (from, status) = range.map_or((0, "200 OK"), |from| (from, "206 Partial Content"));
                let part =
                    range.map(|from| format!("content-range: bytes {from}-9/10\r\n")).unwrap_or_default();
                (
                    status,
                    format!(
                        "etag: \"1\"\r\n{part}content-length: {}\r\n\r\n{}",
                        10 - from,
                        &DIGITS[from..10.min(from + 4)]
                    ),
                )
            }
            (path, _) if path.starts_with("/away") => (
                "307 Temporary Redirect",
                format!("location: http://{elsewhere}{path}\r\ncontent-length: 0\r\n\r\n"),
            ),
            _ => ("404 Not Found", "content-length: 0\r\n\r\n".to_owned()),
        };
    write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\n{rest}")?;
    Ok(range)
}

#[test]
fn an_interrupted_download_resumes_and_redirects_are_checked() -> Result<()> {
    // The redirect target is a second server of this test, at an address that is not on the allowlist.
    let web = TcpListener::bind("127.0.0.1:0")?;
    let unlisted = TcpListener::bind("127.0.0.2:0")?;
    let address = web.local_addr()?;
    let elsewhere = unlisted.local_addr()?.to_string();
    let (sender, ranges) = mpsc::channel();
    thread::spawn(move || {
        web.incoming()
            .flatten()
            .try_for_each(|stream| sender.send(respond(&stream, &elsewhere).ok().flatten()))
    });
    let lab = DataLab::up(TestCluster::options(), "")?;
    let from = |path: &str| format!("inputs: {{in: {{type: uri_file, path: 'http://{address}/{path}'}}}}");
    lab.run("digits", "basename <in>; cat <in>", &from("digits.txt"), &["digits.txt", DIGITS])?;
    lab.run("again", "cat <in>", &from("digits.txt"), &[DIGITS, "from the cache"])?;
    assert_eq!(ranges.try_iter().collect::<Vec<_>>(), [Some(0), None, Some(4), Some(8), Some(0)]);
    lab.fails("typo", &from("digit.txt"), &["digit.txt: nothing is there"])?;
    lab.fails("away", &from("away"), &["may not be reached"])?;
    if tidegate_tests::has_programs(
        "an_interrupted_download_resumes_and_redirects_are_checked",
        &["rclone"],
        "rclone",
    )? {
        lab.cluster.apply_datastore(&format!(
            "{{name: moved, type: s3, bucket: away, endpoint: 'http://{address}'}}"
        ))?;
        lab.fails("bucket", &input("moved/paths/set", ""), &["127.0.0.2 may not be reached"])?;
    }
    unlisted.set_nonblocking(true)?;
    ensure!(unlisted.accept().is_err(), "a node has connected to a host that is not listed");
    Ok(())
}
