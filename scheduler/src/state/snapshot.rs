//! Serializes the whole state to a snapshot image, and computes a hash that replicas can compare.

use super::State;
use crate::ids::{FNV_OFFSET, fnv1a};
use crate::stored::{self, Unreadable};
use crate::version::{self, Unsupported};
use thiserror::Error;

/// The first bytes of every image, which identify its kind and format.
const MAGIC: &[u8; 8] = b"TGSTATE1";

/// The error returned when a state image cannot be read.
#[derive(Debug, Error)]
pub enum ImageError {
    /// The bytes are not a state image, or are one of an unknown format.
    #[error("this is not a state image that this release can read")]
    Format,
    /// The image was written by a later release.
    #[error(transparent)]
    Version(Unsupported),
    #[error("the state image is damaged: {0}")]
    Damaged(#[from] Unreadable),
}

impl State {
    /// Serializes the whole state to an image.
    pub fn encode(&self) -> Vec<u8> {
        let mut image = MAGIC.to_vec();
        stored::append(self, &mut image);
        image
    }

    /// Deserializes a state from an image that `encode` produced.
    pub fn decode(image: &[u8]) -> Result<State, ImageError> {
        let body = image.strip_prefix(MAGIC).ok_or(ImageError::Format)?;
        stored::read(body).map_err(|error| match read_version(body) {
            Some(version) if version > version::NEWEST => {
                ImageError::Version(Unsupported { version, supports: version::NEWEST })
            }
            _ => ImageError::Damaged(error),
        })
    }

    /// Returns the FNV-1a hash of the state's image. Equal states have equal hashes.
    pub fn hash(&self) -> u64 {
        fnv1a(FNV_OFFSET, &self.encode())
    }
}

/// Reads the machine version from the `body` of an image. All releases store it first.
fn read_version(body: &[u8]) -> Option<u32> {
    const ARRAY: u8 = 0xdc;
    let (head, rest) = body.split_first_chunk::<3>()?;
    if head[0] == ARRAY { stored::read(rest).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_of_later_releases_are_distinguished_from_corrupt_ones() {
        const LATER: u32 = version::NEWEST + 1;
        let state = State { version: LATER, ..State::new() };
        let image = state.encode();
        assert_eq!(
            State::decode(&image).ok(),
            Some(state),
            "an image of a later version is read if possible"
        );

        // A later release may use a different format after the version field.
        let mut later = image.clone();
        later.truncate(MAGIC.len() + 5);
        let error = State::decode(&later).expect_err("the image is cut off");
        assert!(matches!(error, ImageError::Version(Unsupported { version: LATER, .. })), "{error}");
        assert!(error.to_string().contains(&format!("machine version {LATER}")), "{error}");
        let broken = State::new().encode();
        let error = State::decode(&broken[..broken.len() / 2]).expect_err("half of the image is missing");
        assert!(matches!(error, ImageError::Damaged(_)), "{error}");
    }
}
