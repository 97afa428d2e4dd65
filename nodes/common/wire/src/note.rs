//! Notes that an agent adds to the report of an attempt, and their kinds.
//!
//! `Report::notes` is a list of texts whose format is released, so the kinds are sent separately, in
//! [`Artifacts`](crate::artifacts::Artifacts).

use serde::{Deserialize, Serialize};

use crate::Digest;

/// The subject of a note. The names of the variants are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoteKind {
    /// The note concerns only its own attempt. Notes of all other kinds are also shown for the whole run.
    Detail,
    /// Outputs, logs, metrics or checkpoints are missing, or may be.
    IncompleteResults,
    /// The files of an input were not those that the job names.
    ChangedInput,
    /// The preparation reached its time limit, so the command never started.
    PreparationTimeout,
    /// The note names the process that failed first in a distributed run. Every instance has the same note.
    FirstFailure,
    /// The attempt used a GPU that it was not given.
    GpuConflict,
    /// A GPU of the attempt lowered its clocks because of heat or a lack of power.
    GpuThrottled,
    /// The job probably cannot use what it has requested. Every element has the same note.
    Misconfigured,
}

/// The keywords that determine the kind of a note from releases up to 0.3.0, which stored no kinds. The first match
/// applies.
const LEGACY_KEYWORDS: [(&str, NoteKind); 4] = [
    (" failed first, ", NoteKind::FirstFailure),
    ("changed since this version", NoteKind::ChangedInput),
    ("kept", NoteKind::IncompleteResults),
    ("incomplete", NoteKind::IncompleteResults),
];

impl NoteKind {
    /// Guesses the kind of a note that was stored without one.
    pub fn infer(text: &str) -> Self {
        LEGACY_KEYWORDS
            .iter()
            .find(|(keyword, _)| text.contains(keyword))
            .map_or(Self::Detail, |(_, kind)| *kind)
    }

    pub fn concerns_run(self) -> bool {
        self != Self::Detail
    }

    /// Returns search strings for notes that concern the whole run. An encoded report with such a note contains at
    /// least one of them, so a search can skip the other reports without decoding them.
    pub fn search_patterns() -> impl Iterator<Item = &'static str> {
        let names = [
            "IncompleteResults",
            "ChangedInput",
            "PreparationTimeout",
            "FirstFailure",
            "GpuConflict",
            "GpuThrottled",
            "Misconfigured",
        ];
        names.into_iter().chain(LEGACY_KEYWORDS.map(|(keyword, _)| keyword))
    }
}

/// A message for the owner of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub kind: NoteKind,
    pub text: String,
}

impl Note {
    pub fn new(kind: NoteKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    pub fn detail(text: impl Into<String>) -> Self {
        Self::new(NoteKind::Detail, text)
    }

    pub fn incomplete(text: impl Into<String>) -> Self {
        Self::new(NoteKind::IncompleteResults, text)
    }
}

/// The kinds of the notes in a stored list of texts.
///
/// A kind is found by a hash of its text, and not by position, because controllers insert and remove texts without updating
/// the kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoteKinds(Vec<(u64, NoteKind)>);

impl NoteKinds {
    /// Records the kind of a note, and returns the text to store.
    pub fn record(&mut self, note: Note) -> String {
        self.0.push((hash_text(&note.text), note.kind));
        note.text
    }

    /// Returns the note for the stored `text`, with its recorded kind. The kind is inferred if none was recorded.
    pub fn restore(&self, text: String) -> Note {
        let hash = hash_text(&text);
        let recorded = self.0.iter().find(|(other, _)| *other == hash);
        Note { kind: recorded.map_or_else(|| NoteKind::infer(&text), |(_, kind)| *kind), text }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn hash_text(text: &str) -> u64 {
    Digest::of(text.as_bytes()).as_bytes()[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::artifacts::Artifacts;

    #[test]
    fn recorded_note_kinds_do_not_depend_on_wording_or_order() {
        let notes = [Note::detail("the image `kept` is not used"), Note::incomplete("the outputs are lost")];
        let mut artifacts = Artifacts::default();
        let texts = notes.clone().map(|note| artifacts.note_kinds.record(note));
        let encoded = artifacts.encode();
        assert!(encoded.starts_with(&Artifacts::default().encode()), "earlier releases read this prefix");
        let kinds = Artifacts::decode(&encoded).unwrap().note_kinds;
        for (text, note) in texts.into_iter().zip(notes).rev() {
            assert_eq!(kinds.restore(text), note);
        }
    }

    #[test]
    fn notes_of_earlier_releases_are_classified_by_their_text() {
        for (text, kind) in [
            ("3 more files were not kept", NoteKind::IncompleteResults),
            ("the results may be incomplete", NoteKind::IncompleteResults),
            ("the files of x have changed since this version was made", NoteKind::ChangedInput),
            ("rank 1 failed first, on kept-1: exit code 3", NoteKind::FirstFailure),
            ("the command itself has succeeded", NoteKind::Detail),
        ] {
            assert_eq!(NoteKinds::default().restore(text.to_owned()).kind, kind, "{text}");
        }
    }

    #[test]
    fn search_patterns_match_exactly_the_kinds_that_concern_a_run() {
        use NoteKind::{
            ChangedInput, Detail, FirstFailure, GpuConflict, IncompleteResults, PreparationTimeout,
        };
        for kind in [Detail, IncompleteResults, ChangedInput, PreparationTimeout, FirstFailure, GpuConflict] {
            let mut artifacts = Artifacts::default();
            artifacts.note_kinds.record(Note::new(kind, "text"));
            let encoded = String::from_utf8_lossy(&artifacts.encode()).into_owned();
            assert_eq!(
                NoteKind::search_patterns().any(|pattern| encoded.contains(pattern)),
                kind.concerns_run()
            );
        }
    }
}
