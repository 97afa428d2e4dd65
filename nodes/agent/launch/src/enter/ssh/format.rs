//! Encodes and decodes the numbers and strings of SSH (RFC 4251, section 5).

use std::io;

/// Returns an `InvalidData` error about something that the peer has sent.
pub(super) fn wrong(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// A reader that decodes one value after another from a message.
#[derive(Debug, Clone, Copy)]
pub(super) struct SshValues<'a>(pub(super) &'a [u8]);

impl<'a> SshValues<'a> {
    pub(super) fn take(&mut self, count: usize) -> io::Result<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or_else(|| wrong("a message is too short"))?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        self.take(N)?.try_into().map_err(|_| wrong("a message is too short"))
    }

    pub(super) fn byte(&mut self) -> io::Result<u8> {
        Ok(self.array::<1>()?[0])
    }

    pub(super) fn flag(&mut self) -> io::Result<bool> {
        Ok(self.byte()? != 0)
    }

    pub(super) fn u32(&mut self) -> io::Result<u32> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    pub(super) fn read_bytes(&mut self) -> io::Result<&'a [u8]> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    pub(super) fn text(&mut self) -> io::Result<&'a str> {
        std::str::from_utf8(self.read_bytes()?).map_err(|_| wrong("a text is not UTF-8"))
    }
}

/// A builder for a message that begins with its type number.
#[derive(Debug, Clone, Default)]
pub(super) struct SshMessage(pub(super) Vec<u8>);

impl SshMessage {
    pub(super) fn new(number: u8) -> SshMessage {
        SshMessage(vec![number])
    }

    #[must_use]
    pub(super) fn raw(mut self, bytes: &[u8]) -> SshMessage {
        self.0.extend_from_slice(bytes);
        self
    }

    #[must_use]
    pub(super) fn flag(self, flag: bool) -> SshMessage {
        self.raw(&[u8::from(flag)])
    }

    #[must_use]
    pub(super) fn u32(self, number: u32) -> SshMessage {
        self.raw(&number.to_be_bytes())
    }

    #[must_use]
    pub(super) fn bytes(self, bytes: &[u8]) -> SshMessage {
        self.u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX)).raw(bytes)
    }

    /// Appends a positive big-endian integer of any length (an `mpint`). Leading zeros are stripped, and one is added
    /// if the number would otherwise read as negative.
    #[must_use]
    pub(super) fn positive(self, number: &[u8]) -> SshMessage {
        let start = number.iter().position(|byte| *byte != 0).unwrap_or(number.len());
        let number = &number[start..];
        match number.first() {
            Some(first) if *first >= 0x80 => self.bytes(&[&[0], number].concat()),
            _ => self.bytes(number),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_values_round_trip() {
        let written = SshMessage::new(9).flag(true).u32(7).bytes(b"name").0;
        let mut reader = SshValues(&written);
        assert_eq!((reader.byte().unwrap(), reader.flag().unwrap()), (9, true));
        assert_eq!(reader.u32().unwrap(), 7);
        assert_eq!(reader.text().unwrap(), "name");
        assert!(reader.byte().is_err());
        assert!(SshValues(&[0xff, 0xff, 0xff, 0xff, 1]).read_bytes().is_err(), "longer than the message");
    }

    #[test]
    fn ssh_numbers_are_encoded_as_in_the_standard() {
        let written = |number: &[u8]| SshMessage::default().positive(number).0;
        assert_eq!(written(&[0, 0]), [0, 0, 0, 0]);
        assert_eq!(written(&[0x80]), [0, 0, 0, 2, 0, 0x80]);
        assert_eq!(written(&[0, 9, 0xa3]), [0, 0, 0, 2, 9, 0xa3]);
    }
}
