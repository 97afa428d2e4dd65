//! Performs the key exchange with the client (RFC 4253 section 7, RFC 8731). Every OpenSSH since 2014 supports the
//! algorithms used here, and so does paramiko.

use std::io;

use ring::{
    agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral},
    digest::{SHA256, digest},
    rand::{SecureRandom, SystemRandom},
    signature::{Ed25519KeyPair, KeyPair},
};

use super::{
    cipher::{AES_128, AES_256, CHACHA, KeyBytes, PacketCipher},
    format::{SshMessage, SshValues, wrong},
};

pub(super) const KEXINIT: u8 = 20;
pub(super) const NEWKEYS: u8 = 21;
pub(super) const KEX_ECDH_INIT: u8 = 30;
const KEX_ECDH_REPLY: u8 = 31;

const HOST_KEY: &str = "ssh-ed25519";
const EXCHANGE: &str = "curve25519-sha256,curve25519-sha256@libssh.org";
const CIPHERS: [&str; 3] = [CHACHA, AES_128, AES_256];

/// The server's key, generated anew for each connection. The client has come over an authenticated connection, and does
/// not verify the key.
pub(super) struct HostKey(Ed25519KeyPair);

impl HostKey {
    pub(super) fn make() -> io::Result<HostKey> {
        let made = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
        let made = made.map_err(|_| io::Error::other("the system gives no random numbers"))?;
        let pair = Ed25519KeyPair::from_pkcs8(made.as_ref());
        pair.map(HostKey).map_err(|error| io::Error::other(error.to_string()))
    }
}

/// The data that client and server have sent before the key exchange.
pub(super) struct Greetings {
    /// The first line of the client and of the server.
    pub(super) lines: [Vec<u8>; 2],
    /// The `KEXINIT` message of the client and of the server.
    pub(super) offers: [Vec<u8>; 2],
}

/// The keys for both directions.
pub(super) struct Keys {
    pub(super) from_client: PacketCipher,
    pub(super) to_client: PacketCipher,
}

/// Returns the `KEXINIT` message that lists this server's algorithms.
pub(super) fn offer() -> io::Result<Vec<u8>> {
    let mut cookie = [0; 16];
    SystemRandom::new()
        .fill(&mut cookie)
        .map_err(|_| io::Error::other("the system gives no random numbers"))?;
    // The advertised MAC algorithms are never used, because the ciphers authenticate packets themselves.
    let ciphers = CIPHERS.join(",");
    let lists =
        [EXCHANGE, HOST_KEY, &ciphers, &ciphers, "hmac-sha2-256", "hmac-sha2-256", "none", "none", "", ""];
    let offer = SshMessage::new(KEXINIT).raw(&cookie);
    Ok(lists.iter().fold(offer, |offer, list| offer.bytes(list.as_bytes())).flag(false).u32(0).0)
}

/// Parses the lists of algorithms in a `KEXINIT`. Returns them with a reader for the rest of the message.
fn parse_name_lists(offer: &[u8]) -> io::Result<(Vec<&str>, SshValues<'_>)> {
    let mut reader = SshValues(offer);
    reader.take(17)?;
    Ok(((0..10).map(|_| reader.text()).collect::<io::Result<_>>()?, reader))
}

/// Checks that the client's `KEXINIT` includes this server's algorithms. Returns `true` if the client's next message is
/// a wrong guess, which must be ignored.
pub(super) fn check_offer(offer: &[u8]) -> io::Result<bool> {
    let (lists, mut reader) = parse_name_lists(offer)?;
    let ciphers = CIPHERS.join(",");
    for (list, ours, what) in [
        (lists[0], EXCHANGE, "KexAlgorithms"),
        (lists[1], HOST_KEY, "HostKeyAlgorithms"),
        (lists[2], &ciphers, "Ciphers"),
        (lists[3], &ciphers, "Ciphers"),
    ] {
        if !list.split(',').any(|one| ours.split(',').any(|our| our == one)) {
            return Err(wrong(format!(
                "the SSH client must allow {what} {}",
                ours.split(',').next().unwrap_or_default()
            )));
        }
    }
    let guessed = lists[0].split(',').next().is_some_and(|first| EXCHANGE.split(',').any(|our| our == first));
    Ok(reader.flag()? && !guessed)
}

/// Responds to the client's public key in `init`. Returns the reply, the keys, and the digest of the exchange. The
/// digest of the first exchange identifies the connection, and is passed as `connection` in all later ones.
pub(super) fn reply_to_init(
    init: &[u8],
    greetings: &Greetings,
    host: &HostKey,
    connection: Option<&[u8]>,
) -> io::Result<(Vec<u8>, Keys, Vec<u8>)> {
    let failed = |_| wrong("the client's public key cannot be used");
    let theirs = SshValues(init.get(1..).unwrap_or_default()).read_bytes()?;
    let random = SystemRandom::new();
    let secret = EphemeralPrivateKey::generate(&X25519, &random).map_err(failed)?;
    let ours = secret.compute_public_key().map_err(failed)?;
    let shared =
        agree_ephemeral(secret, &UnparsedPublicKey::new(&X25519, theirs), <[u8]>::to_vec).map_err(failed)?;
    let shared = SshMessage::default().positive(&shared).0;

    let host_key = SshMessage::default().bytes(HOST_KEY.as_bytes()).bytes(host.0.public_key().as_ref()).0;
    let transcript = greetings
        .lines
        .iter()
        .chain(&greetings.offers)
        .fold(SshMessage::default(), |all, one| all.bytes(one));
    let transcript = transcript.bytes(&host_key).bytes(theirs).bytes(ours.as_ref()).raw(&shared).0;
    let exchange = digest(&SHA256, &transcript).as_ref().to_vec();
    let signature = SshMessage::default().bytes(HOST_KEY.as_bytes()).bytes(host.0.sign(&exchange).as_ref()).0;
    let reply = SshMessage::new(KEX_ECDH_REPLY).bytes(&host_key).bytes(ours.as_ref()).bytes(&signature).0;

    let connection = connection.unwrap_or(&exchange);
    let derive = |label: u8| -> io::Result<KeyBytes> {
        let base = [&shared[..], &exchange].concat();
        let first = digest(&SHA256, &[&base[..], &[label], connection].concat());
        let second = digest(&SHA256, &[&base[..], first.as_ref()].concat());
        [first.as_ref(), second.as_ref()]
            .concat()
            .try_into()
            .map_err(|_| wrong("the keys have another length"))
    };
    // Each direction uses the first cipher in the client's list that this server supports.
    let (lists, _) = parse_name_lists(&greetings.offers[0])?;
    let cipher = |list: &str, key: u8, nonce: u8| {
        let name = list.split(',').find(|name| CIPHERS.contains(name)).unwrap_or(CHACHA);
        PacketCipher::new(name, &derive(key)?, &derive(nonce)?)
    };
    let keys = Keys { from_client: cipher(lists[2], b'C', b'A')?, to_client: cipher(lists[3], b'D', b'B')? };
    Ok((reply, keys, exchange))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_exchange_accepts_shared_algorithms_and_names_missing_ones() {
        let offer = offer().unwrap();
        assert!(!check_offer(&offer).unwrap());
        let other = |lists: [&str; 10], follows| {
            let message = SshMessage::new(KEXINIT).raw(&[0; 16]);
            let message = lists.iter().fold(message, |message, list| message.bytes(list.as_bytes()));
            check_offer(&message.flag(follows).u32(0).0)
        };
        let guess = ["x,curve25519-sha256", HOST_KEY, CHACHA, AES_128, "", "", "none", "none", "", ""];
        assert!(other(guess, true).unwrap());
        let old = ["curve25519-sha256", HOST_KEY, "aes128-cbc", "aes128-cbc", "", "", "none", "none", "", ""];
        assert!(other(old, false).unwrap_err().to_string().contains("Ciphers chacha20"));
        assert!(check_offer(&offer[..40]).is_err());
    }
}
