//! Pairs a state with its index. Building the index is slow, and may be done on any thread.

use crate::index::Index;
use crate::state::State;
use crate::state::snapshot::ImageError;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A `State` with its `Index`, which is what a core needs to start.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    pub(crate) state: State,
    pub(crate) index: Index,
}

impl Loaded {
    /// Builds the index of `state`, which is slow for a large state.
    pub fn of(state: State) -> Loaded {
        Loaded { index: Index::of(&state), state }
    }

    /// Deserializes a state from the bytes that [`State::encode`] produced, and builds its index.
    pub fn decode(image: &[u8]) -> Result<Loaded, ImageError> {
        State::decode(image).map(Loaded::of)
    }

    /// Returns the state, without its index.
    pub fn state(&self) -> &State {
        &self.state
    }
}

impl Serialize for Loaded {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.state.encode())
    }
}

impl<'de> Deserialize<'de> for Loaded {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Loaded, D::Error> {
        let image: Vec<u8> = serde_bytes::deserialize(deserializer)?;
        Loaded::decode(&image).map_err(serde::de::Error::custom)
    }
}
