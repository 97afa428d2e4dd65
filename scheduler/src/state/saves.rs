//! What the core knows about checkpoints: where they are, and when a program has last saved its state in one.

use super::State;
use super::runs::{Attempt, Run};
use crate::ids::{ContentId, Fence, RunId};
use crate::job::ResumeFrom;
use crate::time::Millis;
use serde::Deserialize;

/// The newest checkpoint of an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct Checkpoint {
    /// The attempt that saved the checkpoint. Attempts with lower fencing numbers cannot replace it.
    pub fence: Fence,
    pub content: ContentId,
    /// The checkpoint to resume from. `content` also includes earlier saves, which a client can choose.
    #[serde(default)]
    pub resume: ResumeFrom,
    /// Whether the element has never saved, so that the checkpoint has only files such as logs.
    #[serde(default)]
    pub lacks_save: bool,
}

impl Run {
    /// Returns whether any element has stored a save.
    pub fn has_save(&self) -> bool {
        self.terms.as_ref().is_some_and(|extras| extras.checkpoints.values().any(|kept| !kept.lacks_save))
    }

    /// Returns whether the element of `attempt` would have a save to resume from if it were stopped now.
    pub(crate) fn can_resume(&self, attempt: &Attempt) -> bool {
        let kept = self.terms.as_ref().and_then(|extras| extras.checkpoints.get(&attempt.slot.element));
        attempt.captured.is_some() || kept.is_some_and(|kept| !kept.lacks_save)
    }
}

impl State {
    /// Returns whether the program of the run `id` is known to continue from its saves: its job says so, or it has shown it.
    pub fn is_known_to_resume(&self, id: RunId) -> bool {
        let has_resumed =
            || self.run(id).and_then(|run| run.terms.as_ref()).is_some_and(|extras| extras.has_resumed);
        self.settings(id).and_then(|settings| settings.resumes).unwrap_or_else(has_resumed)
    }
}

impl Attempt {
    /// Returns the time at which the attempt's last save was stored. Use this to report on saves: a node makes a save seem
    /// older if no run should be stopped at it.
    pub fn find_stored_save(&self) -> Option<Millis> {
        self.stored.or((self.saved > self.placed).then_some(self.saved))
    }

    /// Returns the time of the attempt's last save, even if that is still being uploaded: a stop lets the upload finish.
    pub(crate) fn find_last_save(&self) -> Option<Millis> {
        self.captured.or((self.saved > self.placed).then_some(self.saved))
    }
}
