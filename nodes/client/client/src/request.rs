//! An HTTP request that can be sent to several servers, one after another.

use crate::doubt::RequestKind;
use crate::error::{ClientError, UploadError};
use serde::Serialize;
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidegate_api::{UPLOAD_OFFSET_HEADER, VERIFY_HEADER};
use ureq::http::request::Builder;
use ureq::http::{Method, Request};

pub(crate) use tidegate_os::url::escape as segment;

/// Header by which the server recognises a repeated change.
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// An API request that is not bound to a particular server.
pub(crate) struct ApiRequest<'a> {
    pub(crate) method: Method,
    pub(crate) path: &'a str,
    pub(crate) query: Vec<(&'a str, String)>,
    /// Idempotency key of a change; the same in every retry.
    pub(crate) key: Option<String>,
    pub(crate) kind: RequestKind,
    /// How long the server may deliberately hold the request before it responds.
    pub(crate) server_wait: Duration,
    /// The number of bytes of the response body to skip. A server that does not support ranges sends them anyway.
    pub(crate) skip: u64,
    /// The mode that selects when the server verifies the blob that it sends. `None` leaves the default.
    pub(crate) verify: Option<&'static str>,
    pub(crate) body: Option<RequestBody<'a>>,
}

/// A body that can be read again for each retry.
pub(crate) struct RequestBody<'a> {
    kind: &'static str,
    length: u64,
    /// The whole body, if it is in memory.
    pub(crate) whole: Option<Arc<[u8]>>,
    open: Box<dyn Fn() -> Result<OpenedBody<'a>, ClientError> + 'a>,
}

/// The part of a body that one try sends.
pub(crate) struct OpenedBody<'a> {
    pub(crate) bytes: Box<dyn Read + 'a>,
    /// The offset of `bytes` in the whole body. `None` if the upload is not resumable.
    pub(crate) offset: Option<u64>,
}

/// A reader of a request body that records its own read error, so that the error is not mistaken for a failure of the
/// server.
pub(crate) struct BodyUpload<'a> {
    bytes: Box<dyn Read + 'a>,
    /// The size of the whole body. Like `bytes_read`, it includes the bytes before `offset`.
    length: u64,
    offset: Option<u64>,
    failed: Option<io::Error>,
    pub(crate) bytes_read: u64,
    /// When data was last read from the body.
    pub(crate) last: Instant,
}

/// Returns a new random idempotency key.
pub fn new_key() -> String {
    format!("{:032x}", rand::random::<u128>())
}

impl<'a> ApiRequest<'a> {
    pub(crate) fn new(method: Method, path: &'a str, query: &[(&'a str, String)]) -> ApiRequest<'a> {
        let key = (method != Method::GET).then(new_key);
        ApiRequest {
            kind: RequestKind::of(&method, path),
            method,
            path,
            query: query.to_vec(),
            key,
            server_wait: Duration::ZERO,
            skip: 0,
            verify: None,
            body: None,
        }
    }

    pub(crate) fn with(self, body: RequestBody<'a>) -> ApiRequest<'a> {
        ApiRequest { body: Some(body), ..self }
    }

    /// Builds the request line and headers for `server`.
    pub(crate) fn head(&self, server: &str, token: Option<&str>) -> Builder {
        let mut url = format!("{server}/api/v1{}", self.path);
        for (at, (name, value)) in self.query.iter().enumerate() {
            let before = if at == 0 { '?' } else { '&' };
            url.push_str(&format!("{before}{name}={}", segment(value)));
        }
        let mut head = Request::builder().method(self.method.clone()).uri(url);
        if let Some(token) = token {
            head = head.header("authorization", format!("Bearer {token}"));
        }
        if let Some(key) = &self.key {
            head = head.header(IDEMPOTENCY_KEY, key);
        }
        if self.skip > 0 {
            head = head.header("range", format!("bytes={}-", self.skip));
        }
        if let Some(body) = &self.body {
            head = head.header("content-type", body.kind);
        }
        if let Some(verify) = self.verify {
            head = head.header(VERIFY_HEADER, verify);
        }
        head
    }
}

impl<'a> RequestBody<'a> {
    pub(crate) fn json(value: &impl Serialize) -> Result<RequestBody<'a>, ClientError> {
        let bytes: Arc<[u8]> = serde_json::to_vec(value)?.into();
        let whole = Some(bytes.clone());
        let length = bytes.len() as u64;
        let open = move || Ok(OpenedBody { bytes: Box::new(Cursor::new(bytes.clone())), offset: None });
        Ok(RequestBody { kind: "application/json", length, whole, open: Box::new(open) })
    }

    /// Creates a body of `length` bytes. `open` returns them from the start.
    pub(crate) fn bytes(
        length: u64,
        open: impl Fn() -> Result<Box<dyn Read + 'a>, ClientError> + 'a,
    ) -> RequestBody<'a> {
        RequestBody::resumable(length, move || Ok(OpenedBody { bytes: open()?, offset: None }))
    }

    /// Creates a resumable body of `length` bytes. `open` returns the bytes that the server does not have yet.
    pub(crate) fn resumable(
        length: u64,
        open: impl Fn() -> Result<OpenedBody<'a>, ClientError> + 'a,
    ) -> RequestBody<'a> {
        RequestBody { kind: "application/octet-stream", length, whole: None, open: Box::new(open) }
    }

    pub(crate) fn open(&self) -> Result<BodyUpload<'a>, ClientError> {
        let OpenedBody { bytes, offset } = (self.open)()?;
        Ok(BodyUpload {
            bytes,
            offset,
            length: self.length,
            failed: None,
            bytes_read: offset.unwrap_or(0),
            last: Instant::now(),
        })
    }
}

impl BodyUpload<'_> {
    /// Adds the `content-length` header to `head`, and the offset header if the upload is resumable.
    pub(crate) fn announce(&self, head: Builder) -> Builder {
        match self.offset {
            Some(offset) => {
                head.header(UPLOAD_OFFSET_HEADER, offset).header("content-length", self.length - offset)
            }
            None => head.header("content-length", self.length),
        }
    }

    /// Takes the error that occurred while reading the body, if any.
    pub(crate) fn failure(&mut self) -> Option<ClientError> {
        Some(UploadError::Body(self.failed.take()?).into())
    }
}

impl Read for BodyUpload<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = match self.bytes.read(into) {
            // Turn an early EOF into an error, or the HTTP library would loop forever waiting for the missing bytes.
            Ok(0) if !into.is_empty() && self.bytes_read < self.length => {
                Err(io::Error::from(io::ErrorKind::UnexpectedEof))
            }
            read => read,
        };
        let count = read.map_err(|error| io::Error::from(self.failed.insert(error).kind()))?;
        self.bytes_read += count as u64;
        self.last = Instant::now();
        Ok(count)
    }
}

/// Returns the query parameters in `pairs` that have a value.
pub(crate) fn present<const N: usize>(pairs: [(&str, Option<String>); N]) -> Vec<(&str, String)> {
    pairs.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_keep_their_idempotency_key_and_reads_have_none() {
        let query = [("a", "x&y".to_owned()), ("b", "2".to_owned())];
        let change = ApiRequest::new(Method::POST, "/runs", &query);
        let heads =
            ["http://h:1", "http://i:2"].map(|server| change.head(server, Some("t")).body(()).unwrap());
        assert_eq!(heads[0].uri(), "http://h:1/api/v1/runs?a=x%26y&b=2");
        assert_eq!(heads[0].headers()[IDEMPOTENCY_KEY], heads[1].headers()[IDEMPOTENCY_KEY]);
        assert_eq!(heads[0].headers()["authorization"], "Bearer t");
        let other = ApiRequest::new(Method::DELETE, "/pools/p", &[]).head("http://h", None).body(()).unwrap();
        assert_ne!(other.headers()[IDEMPOTENCY_KEY], heads[0].headers()[IDEMPOTENCY_KEY]);
        let question = ApiRequest::new(Method::GET, "/runs", &[]).head("http://h", None).body(()).unwrap();
        assert!(question.headers().is_empty());
    }

    #[test]
    fn request_body_can_be_resent_and_keeps_its_read_error() {
        let sent = RequestBody::json(&serde_json::json!({"a": 1})).unwrap();
        for _ in 0..2 {
            assert_eq!(io::read_to_string(sent.open().unwrap()).unwrap(), "{\"a\":1}");
        }
        struct UnreadableBody;
        impl Read for UnreadableBody {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other("broken disk"))
            }
        }
        let mut source = RequestBody::bytes(1, || Ok(Box::new(UnreadableBody))).open().unwrap();
        assert!(source.failure().is_none());
        assert!(source.read(&mut [0]).is_err());
        assert!(source.failure().unwrap().to_string().contains("broken disk"));
    }

    #[test]
    fn body_shorter_than_its_content_length_fails() {
        let mut source = RequestBody::bytes(5, || Ok(Box::new(Cursor::new("abc")))).open().unwrap();
        assert_eq!(io::read_to_string(&mut source).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(source.failure().is_some());
    }
}
