//! An SFTP server on standard input and output: version 3, as OpenSSH's `sftp` and `scp` speak it
//! (draft-ietf-secsh-filexfer-02). Relative paths begin at the working folder of the run.

mod attributes;
mod files;

use std::io::{self, BufRead, BufReader, Read, Write};

use bytes::{Buf, Bytes};
use russh_sftp::protocol::{Packet, StatusCode};

use files::Files;

/// The maximum size of a message, which is also OpenSSH's limit.
const MAX_BYTES: u32 = 256 << 10;

/// Serves SFTP requests until standard input ends.
///
/// # Errors
///
/// The client has sent something that is no request, or has gone.
pub fn serve() -> io::Result<()> {
    serve_on(io::stdin().lock(), io::stdout().lock())
}

/// The crate's own loop is not used: it needs a runtime for calls that all block, and tells nobody why it has ended.
fn serve_on(from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut from = BufReader::new(from);
    let mut files = Files::default();
    while !from.fill_buf()?.is_empty() {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length);
        if !(1..=MAX_BYTES).contains(&length) {
            return Err(bad_message(format!("a request has {length} bytes")));
        }
        let mut request = vec![0; length as usize];
        from.read_exact(&mut request)?;

        let response = respond(request.into(), &mut files)?;
        to.write_all(&Bytes::try_from(response).map_err(io::Error::other)?)?;
        to.flush()?;
    }
    Ok(())
}

fn respond(mut request: Bytes, files: &mut Files) -> io::Result<Packet> {
    // The id follows the type. It is read here, because the refusal of a malformed request needs it too.
    let id = request.slice(1..).try_get_u32().map_err(bad_message)?;
    let request = Packet::try_from(&mut request).map_err(bad_message);
    let response = request.and_then(|request| files.carry_out(id, request));
    Ok(response.unwrap_or_else(|error| Packet::status(id, status_of(&error), &error.to_string(), "en")))
}

fn bad_message(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

fn status_of(error: &io::Error) -> StatusCode {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => StatusCode::Eof,
        io::ErrorKind::NotFound => StatusCode::NoSuchFile,
        io::ErrorKind::PermissionDenied => StatusCode::PermissionDenied,
        io::ErrorKind::InvalidData => StatusCode::BadMessage,
        io::ErrorKind::Unsupported => StatusCode::OpUnsupported,
        _ => StatusCode::Failure,
    }
}

#[cfg(test)]
mod tests {
    use std::{ffi::OsStr, fs, os::unix::ffi::OsStrExt};

    use super::*;

    /// Encodes a request by hand, so that these tests do not share a mistake with the crate.
    fn encode(kind: u8, id: u32, fields: &[&[u8]]) -> Vec<u8> {
        string(&[&[kind][..], &id.to_be_bytes(), &fields.concat()].concat())
    }

    fn string(bytes: &[u8]) -> Vec<u8> {
        [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
    }

    fn collect_responses(requests: &[Vec<u8>]) -> Vec<Packet> {
        let mut received = Vec::new();
        serve_on(&*requests.concat(), &mut received).unwrap();

        let mut received = Bytes::from(received);
        let mut all = Vec::new();
        while let Ok(length) = received.try_get_u32() {
            all.push(Packet::try_from(&mut received.split_to(length as usize)).unwrap());
        }
        all
    }

    fn list_statuses(responses: &[Packet]) -> Vec<(u32, StatusCode)> {
        let status = |response: &Packet| match response {
            Packet::Status(status) => Some((status.id, status.status_code)),
            _ => None,
        };
        responses.iter().filter_map(status).collect()
    }

    #[test]
    fn sftp_writes_reads_and_renames_a_file_whose_name_is_not_utf8() {
        let temp = tempfile::tempdir().unwrap();
        let [first, second] = [b"a\xe9", b"b\xe9"].map(|name| temp.path().join(OsStr::from_bytes(name)));
        let [a, b] = [&first, &second].map(|path| string(path.as_os_str().as_bytes()));
        let handle = string(&[0; 4]);
        let found = collect_responses(&[
            encode(1, 3, &[]),
            // Open the file for reading and writing, and create it, with no attributes.
            encode(3, 1, &[&a, &0x1b_u32.to_be_bytes(), &[0; 4]]),
            encode(6, 2, &[&handle, &[0; 8], &string(b"some text")]),
            encode(5, 3, &[&handle, &5_u64.to_be_bytes(), &100_u32.to_be_bytes()]),
            encode(5, 4, &[&handle, &9_u64.to_be_bytes(), &100_u32.to_be_bytes()]),
            encode(4, 5, &[&handle]),
            encode(200, 6, &[&string(b"posix-rename@openssh.com"), &a, &b]),
            encode(17, 7, &[&a]),
        ]);

        assert!(matches!(&found[0], Packet::Version(hello) if hello.version == 3), "{found:?}");
        assert!(matches!(&found[3], Packet::Data(read) if read.data == b"text"), "{found:?}");
        let done = StatusCode::Ok;
        let expected = [(2, done), (4, StatusCode::Eof), (5, done), (6, done), (7, StatusCode::NoSuchFile)];
        assert_eq!(list_statuses(&found), expected);
        assert_eq!(fs::read(second).unwrap(), b"some text");
    }

    #[test]
    fn sftp_lists_a_directory_until_eof() {
        let temp = tempfile::tempdir().unwrap();
        (0..250).for_each(|at| fs::write(temp.path().join(format!("file-{at}")), "x").unwrap());
        let mut requests = vec![encode(11, 9, &[&string(temp.path().as_os_str().as_bytes())])];
        requests.extend((0..4).map(|id| encode(12, id, &[&string(&[0; 4])])));

        let found = collect_responses(&requests);
        let count =
            |response: &Packet| if let Packet::Name(names) = response { names.files.len() } else { 0 };
        assert_eq!(found.iter().map(count).sum::<usize>(), 252);
        assert_eq!(list_statuses(&found), [(3, StatusCode::Eof)]);
    }

    #[test]
    fn sftp_rejects_invalid_requests() {
        assert!(serve_on(&[0xff_u8; 8][..], Vec::new()).is_err());
        let unknown = encode(200, 4, &[&string(b"statvfs@openssh.com"), &string(b".")]);
        let found = collect_responses(&[encode(99, 1, &[]), encode(3, 2, &[]), encode(5, 3, &[]), unknown]);
        let bad = StatusCode::BadMessage;
        assert_eq!(list_statuses(&found), [(1, bad), (2, bad), (3, bad), (4, StatusCode::OpUnsupported)]);
    }
}
