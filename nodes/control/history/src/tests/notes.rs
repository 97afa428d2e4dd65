//! The search for attempts whose notes concern the whole run.

use tidegate_scheduler::command::{Command, Observation};
use tidegate_types::ids::NodeId;
use tidegate_types::message::{End, Report};
use tidegate_wire::artifacts::Artifacts;
use tidegate_wire::note::Note;

use super::{HistoryFixture, report, submission};

#[test]
fn run_notes_are_found_by_kind_and_by_the_text_of_earlier_releases() {
    let mut fixture = HistoryFixture::new();
    let run = fixture.submit(submission("array", 3, "{}"));
    let notes = [
        (Note::detail("the host's programs are used"), true),
        (Note::incomplete("the outputs are lost"), true),
        (Note::incomplete("3 more files were not kept"), false),
    ];
    for (element, (note, stores_kind)) in (0..).zip(notes) {
        let fence = fixture.start(run, element);
        let mut artifacts = Artifacts::default();
        let text = if stores_kind { artifacts.note_kinds.record(note) } else { note.text };
        let report =
            Report { artifacts: artifacts.encode(), notes: vec![text], ..report(fence, End::Succeeded) };
        let report = Box::new(report);
        fixture.apply(vec![Command::Observed(Observation::Ended { node: NodeId(1), report })]);
    }
    let found = fixture.history().list_attempts_with_run_notes(run, 10).unwrap();
    assert_eq!(found.iter().map(|attempt| attempt.slot.element).collect::<Vec<_>>(), [1, 2]);
}
