//! Checks the structure of a frame's body before anything is decoded from it.

/// The maximum nesting depth of arrays and maps. Deeper bodies are refused, because decoding them could overflow the
/// stack.
pub const MAX_DEPTH: usize = 128;

/// The reason why a body is not exactly one valid MessagePack value within the limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ShapeError {
    /// Arrays and maps nest more deeply than [`MAX_DEPTH`].
    #[error("nests more than {MAX_DEPTH} levels deep at byte {at}")]
    TooDeep {
        /// The byte offset in the body at which the limit is exceeded.
        at: usize,
    },
    /// A length claims more bytes than follow, or the value is cut off.
    #[error("ends in the middle of the value that starts at byte {at}")]
    CutOff {
        /// The byte offset in the body at which the limit is exceeded.
        at: usize,
    },
    /// The body contains a MessagePack extension or the reserved marker, which Tidegate's frames never use.
    #[error("has the unsupported marker 0x{marker:02x} at byte {at}")]
    Marker {
        marker: u8,
        /// The byte offset in the body at which the limit is exceeded.
        at: usize,
    },
    /// The body continues after the value.
    #[error("has {extra} bytes after its value")]
    Trailing { extra: usize },
}

/// The content that follows a MessagePack marker and its length field.
enum MarkerPayload {
    /// This many bytes of data, which contain no further values.
    Data(usize),
    /// This many nested values.
    Values(usize),
}

/// Checks that `body` is exactly one MessagePack value, within [`MAX_DEPTH`], and that no length claims more than was
/// sent. Decoders may then safely reserve memory by the claimed lengths. The check takes one pass without allocations
/// and skips the contents of strings.
///
/// # Errors
///
/// The first violation, with its offset.
pub fn check(body: &[u8]) -> Result<(), ShapeError> {
    // The number of values still expected at each open nesting level. Level 0 is the body itself, which holds one
    // value.
    let mut open = [0usize; MAX_DEPTH + 1];
    let mut depth = 0;
    open[0] = 1;
    let mut at = 0;
    loop {
        while open[depth] == 0 {
            if depth == 0 {
                let extra = body.len() - at;
                return if extra == 0 { Ok(()) } else { Err(ShapeError::Trailing { extra }) };
            }
            depth -= 1;
        }
        open[depth] -= 1;
        let start = at;
        let (head, item) = read_item(body, at)?;
        let left = body.len().checked_sub(at + head).ok_or(ShapeError::CutOff { at: start })?;
        at += head;
        match item {
            MarkerPayload::Data(len) if len > left => return Err(ShapeError::CutOff { at: start }),
            MarkerPayload::Data(len) => at += len,
            MarkerPayload::Values(0) => {}
            // Every value takes at least one byte.
            MarkerPayload::Values(n) if n > left => return Err(ShapeError::CutOff { at: start }),
            MarkerPayload::Values(_) if depth == MAX_DEPTH => return Err(ShapeError::TooDeep { at: start }),
            MarkerPayload::Values(n) => {
                depth += 1;
                open[depth] = n;
            }
        }
    }
}

/// Reads the marker at offset `at` and its length field. Returns their combined size in bytes, and a description of the
/// content that follows.
fn read_item(body: &[u8], at: usize) -> Result<(usize, MarkerPayload), ShapeError> {
    let marker = *body.get(at).ok_or(ShapeError::CutOff { at })?;
    let len = |bytes: usize| -> Result<usize, ShapeError> {
        let field = body.get(at + 1..at + 1 + bytes).ok_or(ShapeError::CutOff { at })?;
        Ok(field.iter().fold(0, |n, &byte| n << 8 | usize::from(byte)))
    };
    let pairs = |n: usize| n.checked_mul(2).ok_or(ShapeError::CutOff { at });
    Ok(match marker {
        // small integers; nil, false, true
        0x00..=0x7f | 0xe0..=0xff | 0xc0 | 0xc2 | 0xc3 => (1, MarkerPayload::Data(0)),
        0x80..=0x8f => (1, MarkerPayload::Values(usize::from(marker & 0x0f) * 2)),
        0x90..=0x9f => (1, MarkerPayload::Values(usize::from(marker & 0x0f))),
        0xa0..=0xbf => (1, MarkerPayload::Data(usize::from(marker & 0x1f))),
        // byte strings and strings with a length of one, two and four bytes
        0xc4 | 0xd9 => (2, MarkerPayload::Data(len(1)?)),
        0xc5 | 0xda => (3, MarkerPayload::Data(len(2)?)),
        0xc6 | 0xdb => (5, MarkerPayload::Data(len(4)?)),
        // integers and floats of one, two, four and eight bytes
        0xcc | 0xd0 => (1, MarkerPayload::Data(1)),
        0xcd | 0xd1 => (1, MarkerPayload::Data(2)),
        0xca | 0xce | 0xd2 => (1, MarkerPayload::Data(4)),
        0xcb | 0xcf | 0xd3 => (1, MarkerPayload::Data(8)),
        0xdc => (3, MarkerPayload::Values(len(2)?)),
        0xdd => (5, MarkerPayload::Values(len(4)?)),
        0xde => (3, MarkerPayload::Values(pairs(len(2)?)?)),
        0xdf => (5, MarkerPayload::Values(pairs(len(4)?)?)),
        0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => return Err(ShapeError::Marker { marker, at }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_holds_exactly_one_value() {
        assert_eq!(check(&[0x01]), Ok(()));
        assert_eq!(check(&[0x92, 0x01, 0xa1, b'x']), Ok(()));
        assert_eq!(check(&[0x81, 0x01, 0x90]), Ok(()));
        assert_eq!(check(&[0x01, 0x02, 0x03]), Err(ShapeError::Trailing { extra: 2 }));
        assert_eq!(check(&[]), Err(ShapeError::CutOff { at: 0 }));
    }

    #[test]
    fn a_length_field_may_not_exceed_the_remaining_bytes() {
        for claim in [
            &[0xdd, 0xff, 0xff, 0xff, 0xff][..],
            &[0xdf, 0xff, 0xff, 0xff, 0xff],
            &[0xc6, 0xff, 0xff, 0xff, 0xff, 0],
            &[0xdb, 0, 0, 0, 2, b'x'],
            &[0x92, 0x01],
            &[0xcf, 0, 0],
            &[0xdd, 0, 0],
        ] {
            assert_eq!(check(claim), Err(ShapeError::CutOff { at: 0 }), "{claim:02x?}");
        }
    }

    #[test]
    fn nesting_depth_is_limited() {
        let nested = |depth: usize| {
            let mut body = vec![0x91; depth];
            body.push(0xc0);
            body
        };
        assert_eq!(check(&nested(MAX_DEPTH)), Ok(()));
        assert_eq!(check(&nested(MAX_DEPTH + 1)), Err(ShapeError::TooDeep { at: MAX_DEPTH }));
        assert_eq!(check(&nested(1_000_000)), Err(ShapeError::TooDeep { at: MAX_DEPTH }));
    }

    #[test]
    fn messagepack_extensions_are_refused() {
        assert_eq!(check(&[0x91, 0xd4, 1, 2]), Err(ShapeError::Marker { marker: 0xd4, at: 1 }));
    }
}
