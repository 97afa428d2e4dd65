//! The lower half of SSH: exchanges the first lines and the keys, and passes all other messages on.

use std::io;

use super::{
    cipher::PacketCipher,
    exchange::{self, Greetings, HostKey, KEX_ECDH_INIT, KEXINIT, NEWKEYS},
    format::{SshMessage, wrong},
    packets::{Incoming, Outgoing},
};

/// The server's identification line. OpenSSH reports that its output is closed (`eow@openssh.com`) only to servers
/// whose name begins like its own.
const OUR_LINE: &[u8] = b"SSH-2.0-OpenSSH_compatible tidegate";
const DISCONNECT: u8 = 1;
const DEBUG: u8 = 4;
/// The reason in a `DISCONNECT` for all errors in what a client has sent.
const PROTOCOL_ERROR: u32 = 2;

pub(super) struct Transport {
    pub(super) incoming: Incoming,
    pub(super) outgoing: Outgoing,
    host: HostKey,
    greetings: Greetings,
    /// The digest of the first exchange of keys.
    connection: Option<Vec<u8>>,
    /// The next key for the client's packets, which takes effect when the client sends `NEWKEYS`.
    next_key: Option<PacketCipher>,
    ignores_next: bool,
    /// Whether a key exchange is in progress. From the client's offer to its new key, only key exchange messages may be
    /// sent.
    pub(super) is_exchanging: bool,
}

impl Transport {
    pub(super) fn new() -> io::Result<Transport> {
        let mut outgoing = Outgoing::new();
        outgoing.bytes = [OUR_LINE, b"\r\n"].concat();
        Ok(Transport {
            incoming: Incoming::default(),
            outgoing,
            host: HostKey::make()?,
            greetings: Greetings { lines: [Vec::new(), OUR_LINE.to_vec()], offers: Default::default() },
            connection: None,
            next_key: None,
            ignores_next: false,
            is_exchanging: true,
        })
    }

    /// Returns the next message that is not part of a key exchange, or `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// The client has sent something wrong, or ends the connection.
    pub(super) fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.greetings.lines[0].is_empty() {
            match self.incoming.read_first_line()? {
                Some(line) => self.greetings.lines[0] = line,
                None => return Ok(None),
            }
        }
        while let Some(message) = self.incoming.next()? {
            match message.first().copied().unwrap_or(DEBUG) {
                KEXINIT => self.begin_exchange(message)?,
                KEX_ECDH_INIT if std::mem::take(&mut self.ignores_next) => {}
                KEX_ECDH_INIT => self.handle_exchange(&message)?,
                NEWKEYS => {
                    let key = self
                        .next_key
                        .take()
                        .ok_or_else(|| wrong("the client uses a key that it has not got"))?;
                    self.incoming.use_key(key);
                    self.is_exchanging = false;
                }
                DISCONNECT => return Err(io::ErrorKind::ConnectionReset.into()),
                // Skip the IGNORE, UNIMPLEMENTED and DEBUG messages.
                2..=DEBUG => {}
                _ if self.connection.is_none() => return Err(wrong("the client has not agreed on keys")),
                _ => return Ok(Some(message)),
            }
        }
        Ok(None)
    }

    /// Queues a `DISCONNECT` message for the client, with `error` as the reason.
    pub(super) fn disconnect(&mut self, error: &io::Error) -> io::Result<()> {
        let message =
            SshMessage::new(DISCONNECT).u32(PROTOCOL_ERROR).bytes(error.to_string().as_bytes()).bytes(b"");
        self.outgoing.push(&message.0)
    }

    fn begin_exchange(&mut self, theirs: Vec<u8>) -> io::Result<()> {
        self.is_exchanging = true;
        self.ignores_next = exchange::check_offer(&theirs)?;
        let ours = exchange::offer()?;
        self.outgoing.push(&ours)?;
        self.greetings.offers = [theirs, ours];
        Ok(())
    }

    fn handle_exchange(&mut self, init: &[u8]) -> io::Result<()> {
        if !self.is_exchanging || self.greetings.offers[0].is_empty() {
            return Err(wrong("the client has not offered any methods"));
        }
        let exchanged =
            exchange::reply_to_init(init, &self.greetings, &self.host, self.connection.as_deref())?;
        let (reply, keys, digest) = exchanged;
        self.outgoing.push(&reply)?;
        self.outgoing.push(&[NEWKEYS])?;
        self.outgoing.use_key(keys.to_client);
        self.next_key = Some(keys.from_client);
        self.connection.get_or_insert(digest);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::enter::ssh::fuzz_client;

    /// What a client sends up to its public key.
    fn build_greeting() -> Vec<u8> {
        let mut client = Outgoing::new();
        client.bytes = b"SSH-2.0-test\r\n".to_vec();
        client.push(&exchange::offer().unwrap()).unwrap();
        client.push(&SshMessage::new(KEX_ECDH_INIT).bytes(&[9; 32]).0).unwrap();
        client.push(&[NEWKEYS]).unwrap();
        client.bytes
    }

    #[test]
    fn key_exchange_must_precede_other_messages() {
        let mut transport = Transport::new().unwrap();
        transport.incoming.push(&build_greeting());
        assert_eq!(transport.next().unwrap(), None);
        assert!(!transport.is_exchanging && transport.connection.is_some());
        let mut hasty = Transport::new().unwrap();
        let mut client = Outgoing::new();
        client.bytes = b"SSH-2.0-test\r\n".to_vec();
        client.push(&SshMessage::new(90).bytes(b"session").0).unwrap();
        hasty.incoming.push(&client.bytes);
        assert!(hasty.next().is_err());
    }

    #[test]
    fn corrupt_handshakes_do_not_panic() {
        let seed: u64 = 0x55e;
        println!("seed {seed:#x}");
        let mut state = seed;
        let mut draw = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % below
        };
        let greeting = build_greeting();
        for _ in 0..2_000 {
            let mut damaged = greeting.clone();
            for _ in 0..=draw(4) {
                let at = draw(damaged.len());
                damaged[at] = draw(256) as u8;
            }
            damaged.truncate(damaged.len() - draw(damaged.len() / 2));
            fuzz_client(&damaged);
        }
    }
}
