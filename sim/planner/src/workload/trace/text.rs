//! Decompresses and decodes the text of a file, and refuses files that are not text.

use std::io::{BufRead, BufReader, Chain, Cursor, Read};

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::bufread::MultiGzDecoder;

use super::TraceError;

/// The number of bytes that are examined to recognise a file.
const LOOK: u64 = 4096;

/// Binary formats that users may mistake for a readable trace, each with its magic bytes, a description and a remedy.
const NO_TEXT: [(&[u8], &str, &str); 6] = [
    (b"PK\x03\x04", "a zip file or an Excel workbook", "unpack it, or save its sheet as CSV"),
    (b"\xD0\xCF\x11\xE0", "an old Excel workbook", "save its sheet as CSV"),
    (b"PAR1", "a Parquet file", "export it as CSV"),
    (b"\x28\xB5\x2F\xFD", "compressed with zstd", "unpack it with `zstd -d`; only gzip is read directly"),
    (b"\xFD7zXZ", "compressed with xz", "unpack it with `xz -d`; only gzip is read directly"),
    (b"BZh", "compressed with bzip2", "unpack it with `bzip2 -d`; only gzip is read directly"),
];

type Rest<'a> = Chain<Cursor<Vec<u8>>, Box<dyn Read + 'a>>;

/// The text of a trace in UTF-8, apart from names in an unknown encoding.
pub(crate) struct TraceText<'a> {
    begin: Vec<u8>,
    rest: Box<dyn Read + 'a>,
}

impl<'a> TraceText<'a> {
    pub(crate) fn begins_as_json(&self) -> bool {
        matches!(self.begin.trim_ascii_start().first(), Some(b'{' | b'['))
    }

    pub(crate) fn reader(self) -> BufReader<Rest<'a>> {
        BufReader::with_capacity(1 << 16, Cursor::new(self.begin).chain(self.rest))
    }
}

/// Decompresses gzip, and decodes UTF-16 with or without a byte order mark. Fails if the file is not text.
pub(crate) fn decode<'a>(reader: impl BufRead + 'a) -> Result<TraceText<'a>, TraceError> {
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
    let encoding = utf16(&begin);
    if encoding.is_none()
        && !begin.starts_with(b"\xFF\xFE")
        && !begin.starts_with(b"\xFE\xFF")
        && begin.contains(&0)
    {
        return Err(TraceError::new(
            "the file is no text; a trace is an SWF log, a table such as CSV, or JSON, also gzipped",
        ));
    }
    let text = DecodeReaderBytesBuilder::new()
        .encoding(encoding)
        .utf8_passthru(true)
        .strip_bom(true)
        .bom_override(true)
        .build(Cursor::new(begin).chain(rest));
    let (begin, rest) = look(Box::new(text))?;
    Ok(TraceText { begin, rest })
}

/// Reads up to `LOOK` bytes from `reader`, and returns them with the rest of the reader.
fn look<'a>(mut reader: Box<dyn Read + 'a>) -> Result<(Vec<u8>, Box<dyn Read + 'a>), TraceError> {
    let mut begin = Vec::new();
    reader.by_ref().take(LOOK).read_to_end(&mut begin).map_err(|error| TraceError::broken(0, &error))?;
    Ok((begin, reader))
}

/// Detects UTF-16 without a byte order mark, in which every other byte of the first characters is 0.
fn utf16(begin: &[u8]) -> Option<&'static Encoding> {
    match begin {
        [first, 0, second, 0, ..] if *first != 0 && *second != 0 => Some(UTF_16LE),
        [0, first, 0, second, ..] if *first != 0 && *second != 0 => Some(UTF_16BE),
        _ => None,
    }
}
