//! Records a core's inputs, effects and states as values. A replay of the inputs must give the same effects and
//! states, on any machine and in any build of one release.

use crate::consensus::Restored;
use crate::core::{Core, Member};
use crate::effect::Effect;
use crate::ids::{FNV_OFFSET, fnv1a};
use crate::input::Input;
use crate::limits::Limits;
use crate::loaded::Loaded;
use crate::stored::{self, Unreadable};
use crate::time::Moment;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// One line of a record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Recorded {
    /// A core was created from the given values.
    Start(Box<Start>),
    /// The core received an input.
    Step { moment: Moment, input: Input },
    /// A summary of the effects that the core has emitted since the previous `Did` line.
    Did(Did),
    /// A hash of the core's state.
    State {
        /// The index of the last applied entry.
        applied: u64,
        /// The value of `State::hash`.
        hash: u64,
    },
}

impl Recorded {
    /// Serializes the line, without its [`header`].
    pub fn encode(&self) -> Vec<u8> {
        stored::write(self)
    }

    /// Deserializes a line from the bytes that [`Recorded::encode`] produced.
    pub fn decode(bytes: &[u8]) -> Result<Recorded, Unreadable> {
        stored::read(bytes)
    }
}

/// Returns the header that precedes a line in a file: `length`, then `length` with all bits inverted, each as 4 bytes
/// in little-endian order. This distinguishes a damaged length from a file that ends too early.
pub fn header(length: u32) -> [u8; 8] {
    (u64::from(length) | u64::from(!length) << 32).to_le_bytes()
}

/// Returns the length that `header` encodes, or `None` if the header is damaged.
pub fn length(header: [u8; 8]) -> Option<u32> {
    let both = u64::from_le_bytes(header);
    let length = both as u32;
    (!length == (both >> 32) as u32).then_some(length)
}

/// The arguments with which a core was created by `Core::new`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Start {
    pub member: Member,
    pub loaded: Loaded,
    pub restored: Restored,
    pub limits: Limits,
    pub moment: Moment,
}

/// A summary of a sequence of effects: their number and a hash of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Did {
    pub effects: u64,
    /// FNV-1a over all effects, in order.
    pub hash: u64,
}

impl Default for Did {
    fn default() -> Self {
        Did { effects: 0, hash: FNV_OFFSET }
    }
}

impl Did {
    /// Adds one effect to the hash.
    pub fn add(&mut self, effect: &Effect) {
        let bytes = stored::write(effect);
        self.effects += 1;
        self.hash = fnv1a(self.hash, &bytes);
    }
}

/// The error returned when a replay differs from the record.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum Diverged {
    /// An input comes before the first `Start`.
    #[error("line {line}: an input comes before the start of a core; the record is not complete")]
    NoStart { line: u64 },
    #[error("line {line}: the core cannot be created: {reason}")]
    Start { line: u64, reason: String },
    #[error("line {line}: the replay had {is:?}, but the record has {was:?}")]
    Effects {
        line: u64,
        /// The effects in the replay.
        is: Did,
        /// The effects in the record.
        was: Did,
    },
    #[error(
        "line {line}: the replay has state {is:016x} at entry {applied}, but the record has {was:016x} at entry {recorded}"
    )]
    State {
        line: u64,
        /// The index of the last applied entry in the replay.
        applied: u64,
        /// The effects in the replay.
        is: u64,
        /// The index of the last applied entry in the record.
        recorded: u64,
        /// The effects in the record.
        was: u64,
    },
}

/// Replays a record, and compares effects and states.
#[derive(Default)]
pub struct Replay {
    core: Option<Core>,
    did: Did,
    lines: u64,
    steps: u64,
    effects: u64,
    states: u64,
}

/// The progress of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replayed {
    pub steps: u64,
    /// The number of effects, all of which matched the record.
    pub effects: u64,
    /// The number of state hashes that were compared, all of which matched the record.
    pub states: u64,
    /// The index of the last applied entry.
    pub applied: u64,
}

impl Replay {
    /// Replays the next line and compares it with the record.
    pub fn step(&mut self, line: Recorded) -> Result<(), Diverged> {
        self.lines += 1;
        let at = self.lines;
        match line {
            Recorded::Start(start) => {
                let Start { member, loaded, restored, limits, moment } = *start;
                let core = Core::new(&member, loaded, restored, limits, moment)
                    .map_err(|error| Diverged::Start { line: at, reason: error.to_string() })?;
                self.core = Some(core);
                self.did = Did::default();
                self.drain();
                Ok(())
            }
            Recorded::Step { moment, input } => {
                self.core.as_mut().ok_or(Diverged::NoStart { line: at })?.step(moment, input);
                self.steps += 1;
                self.drain();
                Ok(())
            }
            Recorded::Did(was) => match std::mem::take(&mut self.did) {
                is if is == was => Ok(()),
                is => Err(Diverged::Effects { line: at, is, was }),
            },
            Recorded::State { applied: recorded, hash: was } => {
                let core = self.core.as_ref().ok_or(Diverged::NoStart { line: at })?;
                let applied = core.state().applied();
                let is = core.state().hash();
                self.states += 1;
                if applied == recorded && is == was {
                    Ok(())
                } else {
                    Err(Diverged::State { line: at, applied, is, recorded, was })
                }
            }
        }
    }

    fn drain(&mut self) {
        let Some(core) = &mut self.core else { return };
        while let Some(effect) = core.poll_effect() {
            self.did.add(&effect);
            self.effects += 1;
        }
    }

    /// Returns the progress of the replay so far.
    pub fn so_far(&self) -> Replayed {
        let applied = self.core.as_ref().map_or(0, |core| core.state().applied());
        Replayed { steps: self.steps, effects: self.effects, states: self.states, applied }
    }
}
