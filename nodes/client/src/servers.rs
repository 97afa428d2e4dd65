//! The servers of a cluster, of which one is in use.

use crate::error::ClientError;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The URLs of the controllers of one cluster.
pub struct Servers {
    all: Vec<String>,
    at: AtomicUsize,
    /// Whether any of them did not refuse a connection.
    contacted: AtomicBool,
}

impl Servers {
    /// Fails if the list is empty.
    pub fn new(all: Vec<String>) -> Result<Servers, ClientError> {
        if all.is_empty() {
            return Err(ClientError::NoServer);
        }
        Ok(Servers { all, at: AtomicUsize::new(0), contacted: AtomicBool::new(false) })
    }

    /// Parses `http://HOST:PORT` or `https://HOST:PORT`, or several of them separated by commas.
    pub fn parse(text: &str) -> Result<Servers, ClientError> {
        let mut all: Vec<String> = Vec::new();
        for part in text.split(',') {
            let server = normalized(part)?;
            if !all.contains(&server) {
                all.push(server);
            }
        }
        Servers::new(all)
    }

    pub fn all(&self) -> &[String] {
        &self.all
    }

    pub fn has_https(&self) -> bool {
        self.all.iter().any(|server| server.starts_with("https://"))
    }

    /// The server to ask now, with its index.
    pub(crate) fn current(&self) -> (usize, &str) {
        let at = self.at.load(Ordering::Relaxed) % self.all.len();
        (at, &self.all[at])
    }

    /// Moves on from server `at` to the next one, unless another thread has done so already.
    pub(crate) fn switch_from(&self, at: usize) {
        let next = (at + 1) % self.all.len();
        // If the exchange fails, another thread has moved on.
        let _ = self.at.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Records that one of them did not refuse a connection.
    pub(crate) fn record_contact(&self) {
        self.contacted.store(true, Ordering::Relaxed);
    }

    /// Whether one of them was running during this command. If it is not any more, it is probably restarting.
    pub(crate) fn were_running(&self) -> bool {
        self.contacted.load(Ordering::Relaxed)
    }

    /// All URLs as text.
    pub(crate) fn list(&self) -> String {
        self.all.join(", ")
    }
}

/// Adds `http://` if needed and refuses everything after the port.
fn normalized(server: &str) -> Result<String, ClientError> {
    let server = server.trim().trim_end_matches('/');
    let with_scheme = if server.contains("://") { server.to_owned() } else { format!("http://{server}") };

    match with_scheme.split_once("://") {
        Some(("http" | "https", host)) if !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']) => {
            Ok(with_scheme)
        }
        _ => Err(ClientError::InvalidUrl(server.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_urls_are_normalized() {
        for (given, servers) in [
            ("http://127.0.0.1:8770/", Some("http://127.0.0.1:8770")),
            ("localhost:9", Some("http://localhost:9")),
            ("a:1,http://b:2/, a:1", Some("http://a:1, http://b:2")),
            ("https://h:1/,b:2", Some("https://h:1, http://b:2")),
            ("http://h/path", None),
            ("ftp://h", None),
            ("", None),
            ("a:1,", None),
        ] {
            assert_eq!(
                Servers::parse(given).ok().map(|servers| servers.list()).as_deref(),
                servers,
                "{given}"
            );
        }
        assert!(Servers::new(Vec::new()).is_err());
    }

    #[test]
    fn servers_take_turns_and_two_threads_switch_once() {
        let servers = Servers::parse("a:1,b:2,c:3").unwrap();
        let mut asked = Vec::new();
        for _ in 0..4 {
            let (at, server) = servers.current();
            asked.push(server.to_owned());
            servers.switch_from(at);
            servers.switch_from(at);
        }
        assert_eq!(asked, ["http://a:1", "http://b:2", "http://c:3", "http://a:1"]);
    }
}
