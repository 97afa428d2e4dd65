//! Waits on loopback for the browser that the issuer sends back.

use anyhow::Context as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use tidegate_api::SIGN_IN_PATH;

const MAX_HEAD_BYTES: u64 = 64 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct RedirectListener {
    listener: TcpListener,
    pub(super) port: u16,
}

/// A request of the browser, which waits for its answer.
pub(super) struct BrowserVisit {
    stream: TcpStream,
    pub(super) query: String,
}

impl RedirectListener {
    pub(super) fn bind(port: u16) -> anyhow::Result<RedirectListener> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(|| {
            format!("cannot wait for the browser at port {port}; end any other `tidegate login`, or add `--with code`")
        })?;
        Ok(RedirectListener { port: listener.local_addr()?.port(), listener })
    }

    /// Any web page can send requests here, so only the one with this `state` counts.
    pub(super) fn wait(self, state: String) -> anyhow::Result<BrowserVisit> {
        let (found, visits) = mpsc::channel();
        thread::spawn(move || {
            for stream in self.listener.incoming().flatten() {
                let found = found.clone();
                let wanted = format!("state={state}");
                // Browsers open spare connections, on which they send nothing.
                thread::spawn(move || match BrowserVisit::read(stream) {
                    Some(visit) if visit.query.split('&').any(|pair| pair == wanted) => {
                        drop(found.send(visit))
                    }
                    Some(visit) => visit.answer(
                        "`tidegate login` waits for another sign-in. Open the link that it has printed.",
                    ),
                    None => {}
                });
            }
        });
        visits
            .recv_timeout(Duration::from_mins(15))
            .ok()
            .context("nobody has signed in within 15 minutes; nothing was saved")
    }
}

impl BrowserVisit {
    fn read(stream: TcpStream) -> Option<BrowserVisit> {
        stream.set_read_timeout(Some(READ_TIMEOUT)).ok()?;
        let lines = BufReader::new((&stream).take(MAX_HEAD_BYTES)).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let (path, query) = head.first()?.split(' ').nth(1)?.split_once('?')?;
        (path == SIGN_IN_PATH).then(|| BrowserVisit { stream, query: query.to_owned() })
    }

    pub(super) fn answer(mut self, text: &str) {
        let response = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nX-Content-Type-Options: nosniff\r\n\
             Cache-Control: no-store\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{text}",
            text.len()
        );
        // The tab may be closed already. The terminal shows the result too.
        drop(self.stream.write_all(response.as_bytes()));
    }
}
