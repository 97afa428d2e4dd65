//! Reads and escapes parts of URLs.

use std::net::IpAddr;

use http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// All characters but those that RFC 3986 calls unreserved.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Percent-encodes `text` for use as a segment of a path, a value in a query, or a password.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns the host of `url`. An IPv6 address has no brackets.
pub fn parse_host(url: &str) -> Option<String> {
    Some(url.parse::<Uri>().ok()?.host()?.trim_matches(['[', ']']).to_owned())
}

/// Returns the host of an HTTP or HTTPS `url` like [`parse_host`], and the port that a request goes to.
pub fn parse_host_and_port(url: &str) -> Option<(String, u16)> {
    let uri: Uri = url.parse().ok()?;
    let default_port = if uri.scheme_str() == Some("http") { 80 } else { 443 };
    Some((parse_host(url)?, uri.port_u16().unwrap_or(default_port)))
}

/// Returns `true` if requests to `url` stay on this machine.
pub fn is_loopback(url: &str) -> bool {
    parse_host(url)
        .is_some_and(|host| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_decides_whether_a_url_is_loopback() {
        for url in ["http://localhost", "https://127.0.0.2:1/a", "http://[::1]", "http://a:b@[::1]:8770"] {
            assert!(is_loopback(url), "{url}");
        }
        for url in
            ["http://localhost:1@a.example", "http://localhost.example", "http://a/?http://localhost:1", ""]
        {
            assert!(!is_loopback(url), "{url}");
        }
    }

    #[test]
    fn the_scheme_gives_the_default_port() {
        assert_eq!(parse_host_and_port("http://a.example/b"), Some(("a.example".to_owned(), 80)));
        assert_eq!(parse_host_and_port("https://[::1]"), Some(("::1".to_owned(), 443)));
        assert_eq!(parse_host_and_port("https://a:8770/"), Some(("a".to_owned(), 8770)));
    }

    #[test]
    fn only_unreserved_characters_stay() {
        assert_eq!(escape("../x y?é&a=b+c_d-e~"), "..%2Fx%20y%3F%C3%A9%26a%3Db%2Bc_d-e~");
    }
}
