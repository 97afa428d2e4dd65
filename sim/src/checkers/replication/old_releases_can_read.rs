//! Checks that, until the machine version rises, the log and the history contain nothing that a release of that version
//! cannot read.

use crate::checkers::{AppliedEntry, Checker};
use crate::coverage::Coverage;
use tidegate_scheduler::command::{Command, Observation, PlanCommand};
use tidegate_scheduler::event::{NodeChange, What};
use tidegate_scheduler::version::{
    BOOKINGS, CLAIMS, ELASTIC_RUNS, GPU_RECORDS, JOB_SETTINGS, REARRANGEMENTS, STALLS,
};

pub(crate) struct OldReleasesCanRead;

/// Describes the `commands` and `events` of an entry that cannot be read by a release that supports no more than
/// `version`.
fn unreadable<'a>(
    version: u32,
    commands: &'a [Command],
    events: impl Iterator<Item = &'a What>,
) -> Vec<String> {
    let later = |command: &&Command| match command {
        Command::Client { command, .. } => command.since() > version,
        Command::Plan(PlanCommand::StopStalled { .. }) | Command::Observed(Observation::Stalls { .. }) => {
            version < STALLS
        }
        Command::Plan(PlanCommand::Claim { .. } | PlanCommand::ReleaseClaim { .. }) => version < CLAIMS,
        Command::Plan(
            PlanCommand::Displace { .. } | PlanCommand::AssignBooking { .. } | PlanCommand::Begin { .. },
        ) => version < BOOKINGS,
        Command::Plan(PlanCommand::Resize { .. }) => version < ELASTIC_RUNS,
        Command::Plan(
            PlanCommand::Rearrange(_) | PlanCommand::Pin { .. } | PlanCommand::RecordOverrun { .. },
        ) => version < REARRANGEMENTS,
        Command::Plan(PlanCommand::SwitchPartition { .. }) => {
            version < tidegate_scheduler::version::PARTITIONS
        }
        Command::Observed(Observation::GpusReported { .. }) => version < GPU_RECORDS,
        Command::Plan(_) | Command::Observed(_) => false,
    };
    let commands = commands.iter().filter(later).map(|command| format!("{command:?}"));
    let events = events.filter(|what| {
        if matches!(what, What::Spent { .. }) {
            return version < STALLS;
        }
        if matches!(what, What::Resized { .. }) {
            return version < ELASTIC_RUNS;
        }
        if matches!(what, What::StopRequested { .. }) {
            return version < REARRANGEMENTS;
        }
        version < JOB_SETTINGS
            && matches!(
                what,
                What::PoolSettings { .. }
                    | What::Requested { .. }
                    | What::Held { .. }
                    | What::RunSet { .. }
                    | What::Node { change: NodeChange::Cordoned { .. } | NodeChange::Resumed, .. }
            )
    });
    commands.chain(events.map(|what| format!("{what:?}"))).collect()
}

impl Checker for OldReleasesCanRead {
    fn check_entry(&mut self, at: &AppliedEntry<'_>, _: &mut Coverage, problems: &mut Vec<String>) {
        let items =
            unreadable(at.after.version(), at.commands, at.changes.events.iter().map(|event| &event.what));
        problems.extend(items.into_iter().map(|what| {
            format!("old releases can read: entry {} has something that they cannot read: {what}", at.index)
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{request, run};
    use tidegate_scheduler::access::UserChange;
    use tidegate_scheduler::command::ClientCommand;
    use tidegate_scheduler::ids::{ContentId, PoolId};
    use tidegate_scheduler::job::Job;
    use tidegate_scheduler::time::Millis;
    use tidegate_scheduler::version::{FIRST, TOKEN_EXPIRY};

    #[test]
    fn a_command_that_older_releases_cannot_read_is_detected() {
        let old = run("old", 1);
        let Some(submit) = old.submission().cloned() else { panic!("{old:?} submits a run") };
        let new = ClientCommand::SubmitJob(Box::new(Job::from(submit)));
        assert!(unreadable(FIRST, &[request(old)], std::iter::empty()).is_empty());
        let keep = ClientCommand::Keep { workspace: "default".into(), run: "old".into(), until: None };
        let hold = ClientCommand::Hold { workspace: "default".into(), run: "old".into(), held: true };
        let expiring =
            UserChange::SetToken { name: "ann".into(), token: ContentId([1; 32]), lifetime: Some(Millis(1)) };
        let commands = [new, keep, hold, ClientCommand::ChangeUser(expiring)].map(request);
        let found = |version| unreadable(version, &commands, std::iter::empty()).len();
        assert_eq!([FIRST, JOB_SETTINGS, TOKEN_EXPIRY].map(found), [4, 1, 0]);
        let plan = [PlanCommand::Rearrange(Box::default()), PlanCommand::Pin { pool: PoolId(1), run: None }]
            .map(Command::Plan);
        let found = |version| unreadable(version, &plan, std::iter::empty()).len();
        assert_eq!([CLAIMS, REARRANGEMENTS].map(found), [2, 0]);
    }
}
