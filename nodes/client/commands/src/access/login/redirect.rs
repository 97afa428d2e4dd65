//! Waits on loopback for the issuer to redirect the browser after a sign-in.

use anyhow::Context as _;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;
use tidegate_api::SIGN_IN_PATH;

const MAX_HEAD_BYTES: u64 = 64 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct RedirectListener {
    listeners: Vec<TcpListener>,
    pub(super) port: u16,
}

/// A request of the browser that is waiting for its response.
pub(super) struct BrowserVisit {
    stream: TcpStream,
    pub(super) query: String,
}

impl RedirectListener {
    pub(super) fn bind(port: u16) -> anyhow::Result<RedirectListener> {
        let advice = || {
            format!(
                "cannot wait for the browser at port {port}; end any other `tidegate login`, or add `--with code`"
            )
        };
        let first = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).with_context(advice)?;
        let port = first.local_addr()?.port();
        // Bind IPv6 too: `localhost` resolves to both addresses, and another user listening on `::1` would receive the
        // authorization code.
        let listeners = match TcpListener::bind((Ipv6Addr::LOCALHOST, port)) {
            Ok(second) => vec![first, second],
            Err(error) if error.kind() == ErrorKind::AddrInUse => return Err(error).with_context(advice),
            // The machine has no IPv6.
            Err(_) => vec![first],
        };
        Ok(RedirectListener { listeners, port })
    }

    /// Waits up to 15 minutes for the browser's request with `state`. Other requests are ignored, because any web page
    /// can send requests to this port.
    pub(super) fn wait(self, state: String) -> anyhow::Result<BrowserVisit> {
        let (found, visits) = mpsc::channel();
        for listener in self.listeners {
            let found = found.clone();
            let wanted = format!("state={state}");
            thread::spawn(move || accept(&listener, &wanted, &found));
        }
        visits
            .recv_timeout(Duration::from_mins(15))
            .ok()
            .context("nobody has signed in within 15 minutes; nothing was saved")
    }
}

fn accept(listener: &TcpListener, wanted: &str, found: &mpsc::Sender<BrowserVisit>) {
    thread::scope(|scope| {
        for stream in listener.incoming().map_while(Result::ok) {
            // Use a thread per connection, because browsers open spare connections and send nothing on them.
            scope.spawn(move || match BrowserVisit::read(stream) {
                Some(visit) if visit.query.split('&').any(|pair| pair == wanted) => drop(found.send(visit)),
                Some(visit) => visit.respond("`tidegate login` waits for another sign-in. Open its link."),
                None => {}
            });
        }
    });
}

impl BrowserVisit {
    fn read(stream: TcpStream) -> Option<BrowserVisit> {
        stream.set_read_timeout(Some(READ_TIMEOUT)).ok()?;
        let lines = BufReader::new((&stream).take(MAX_HEAD_BYTES)).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let (path, query) = head.first()?.split(' ').nth(1)?.split_once('?')?;
        (path == SIGN_IN_PATH).then(|| BrowserVisit { stream, query: query.to_owned() })
    }

    pub(super) fn respond(mut self, text: &str) {
        let response = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nX-Content-Type-Options: nosniff\r\n\
             Cache-Control: no-store\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{text}",
            text.len()
        );
        // Ignore write errors: the browser tab may be closed already, and the terminal shows the result too.
        drop(self.stream.write_all(response.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_redirect_accepts_only_the_matching_oauth_state() {
        let listener = RedirectListener::bind(0).unwrap();
        let port = listener.port;
        assert!(TcpListener::bind((Ipv6Addr::LOCALHOST, port)).is_err());
        let waiting = thread::spawn(move || listener.wait("ours".into()).unwrap().query);
        let connect = || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        let _spare = connect();
        for state in ["theirs", "ours"] {
            let mut browser = connect();
            write!(browser, "GET {SIGN_IN_PATH}?state={state} HTTP/1.1\r\n\r\n").unwrap();
            let response = std::io::read_to_string(browser).unwrap();
            assert_eq!(response.contains("another sign-in"), state == "theirs");
        }
        assert_eq!(waiting.join().unwrap(), "state=ours");
    }
}
