//! Decompresses and decodes the text of a file, and refuses files that are not text.

use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::str::FromStr;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use flate2::bufread::MultiGzDecoder;

use super::TraceError;
use super::error::excerpt;

/// The number of bytes that are examined to recognise a file.
const LOOK: u64 = 4096;
const BUFFER_BYTES: usize = 1 << 16;

/// Binary formats that users may mistake for a readable trace, each with its magic bytes, a description and a remedy.
const NO_TEXT: [(&[u8], &str, &str); 6] = [
    (b"PK\x03\x04", "a zip file or an Excel workbook", "unpack it, or save its sheet as CSV"),
    (b"\xD0\xCF\x11\xE0", "an old Excel workbook", "save its sheet as CSV"),
    (b"PAR1", "a Parquet file", "export it as CSV"),
    (b"\x28\xB5\x2F\xFD", "compressed with zstd", "unpack it with `zstd -d`; only gzip is read directly"),
    (b"\xFD7zXZ", "compressed with xz", "unpack it with `xz -d`; only gzip is read directly"),
    (b"BZh", "compressed with bzip2", "unpack it with `bzip2 -d`; only gzip is read directly"),
];

/// The encoding that a user names for a trace, such as `windows-1252`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceEncoding(&'static Encoding);

/// The error returned when parsing a name that no encoding has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is no encoding; name one such as windows-1252, shift_jis or utf-16le")]
pub struct UnknownEncoding(String);

impl FromStr for TraceEncoding {
    type Err = UnknownEncoding;

    fn from_str(name: &str) -> Result<TraceEncoding, UnknownEncoding> {
        let encoding = Encoding::for_label_no_replacement(name.as_bytes());
        encoding.map(TraceEncoding).ok_or_else(|| UnknownEncoding(excerpt(name)))
    }
}

/// The error of a read that meets bytes which are invalid in this encoding.
#[derive(Debug, thiserror::Error)]
#[error(
    "the text is not {0}; save the file as UTF-8, or name its encoding, as in `--encoding windows-1252` or, in a \
     scenario file, with `encoding` beside `trace`"
)]
pub(super) struct InvalidBytes(&'static str);

/// A reader that converts to UTF-8. It yields all text before an invalid byte and then fails, where `encoding_rs_io`
/// would replace that byte.
pub(crate) struct DecodingReader<'a> {
    bytes: BufReader<Box<dyn Read + 'a>>,
    decoder: Decoder,
    progress: DecodingProgress,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DecodingProgress {
    Reading,
    Ended,
    Failed,
}

impl Read for DecodingReader<'_> {
    /// `buffer` must have room for a character, as that of a `BufReader` has.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.progress == DecodingProgress::Reading {
            let bytes = self.bytes.fill_buf()?;
            let is_last = bytes.is_empty();
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(bytes, buffer, is_last);
            self.bytes.consume(read);

            if matches!(result, DecoderResult::Malformed(..)) {
                self.progress = DecodingProgress::Failed;
            } else if is_last {
                self.progress = DecodingProgress::Ended;
            }
            if written > 0 {
                return Ok(written);
            }
        }
        if self.progress == DecodingProgress::Failed {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                InvalidBytes(self.decoder.encoding().name()),
            ));
        }
        Ok(0)
    }
}

/// The text of a trace in UTF-8.
pub(crate) struct TraceText<'a>(BufReader<DecodingReader<'a>>);

impl<'a> TraceText<'a> {
    pub(crate) fn begins_as_json(&self) -> bool {
        matches!(self.0.buffer().trim_ascii_start().first(), Some(b'{' | b'['))
    }

    pub(crate) fn reader(self) -> BufReader<DecodingReader<'a>> {
        self.0
    }
}

/// Decompresses gzip, and decodes the result. A byte order mark goes before `encoding`, which is UTF-8 by default. Fails
/// if the file is not text.
pub(crate) fn decode<'a>(
    reader: impl BufRead + 'a,
    encoding: Option<TraceEncoding>,
) -> Result<TraceText<'a>, TraceError> {
    let (begin, rest) = look(Box::new(reader))?;
    let packed = begin.starts_with(b"\x1F\x8B");
    let whole = Cursor::new(begin).chain(rest);
    let (begin, rest) = if packed {
        look(Box::new(MultiGzDecoder::new(BufReader::new(whole))))?
    } else {
        look(Box::new(whole))?
    };
    if let Some((_, kind, remedy)) = NO_TEXT.iter().find(|(magic, ..)| begin.starts_with(magic)) {
        return Err(TraceError::new(format!("the file is {kind}; {remedy}")));
    }

    let bytes: Box<dyn Read + 'a> = Box::new(Cursor::new(begin).chain(rest));
    let reader = DecodingReader {
        bytes: BufReader::with_capacity(BUFFER_BYTES, bytes),
        decoder: encoding.map_or(UTF_8, |named| named.0).new_decoder(),
        progress: DecodingProgress::Reading,
    };
    let mut text = BufReader::with_capacity(BUFFER_BYTES, reader);
    if text.fill_buf().map_err(|error| TraceError::broken(0, &error))?.contains(&0) {
        return Err(TraceError::new(
            "the file is no text; a trace is an SWF log, a table such as CSV, or JSON, also gzipped. UTF-16 without a \
             byte order mark needs `--encoding utf-16le` or `utf-16be`",
        ));
    }
    Ok(TraceText(text))
}

/// Reads up to `LOOK` bytes from `reader`, and returns them with the rest of the reader.
fn look<'a>(mut reader: Box<dyn Read + 'a>) -> Result<(Vec<u8>, Box<dyn Read + 'a>), TraceError> {
    let mut begin = Vec::new();
    reader.by_ref().take(LOOK).read_to_end(&mut begin).map_err(|error| TraceError::broken(0, &error))?;
    Ok((begin, reader))
}
