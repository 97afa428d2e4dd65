//! Membership converges to what the table of controllers requests: joint consensus ends, each running voter votes, and
//! leaving controllers are removed. A leaving controller may stay only if the remaining voters would have no majority
//! without it.

use super::LivenessDemand;
use crate::world::SimulatedWorld;
use std::collections::BTreeSet;
use tidegate_scheduler::State;
use tidegate_scheduler::consensus::Members;
use tidegate_scheduler::controllers::DesiredRole;
use tidegate_scheduler::ids::ControllerId;
use tidegate_sim_base::Micros;

/// A controller that is at most this many entries behind has caught up.
const CAUGHT_UP: u64 = 50;

#[derive(Default)]
pub(super) struct MembershipSettles {
    /// The membership change that is still outstanding, and since when.
    missing: Option<(String, Micros)>,
}

/// Returns `true` if a majority of `voters` is in `there`.
fn decide(voters: &BTreeSet<u64>, there: &BTreeSet<u64>) -> bool {
    voters.intersection(there).count() * 2 > voters.len()
}

/// Describes how `members` still differs from the table of controllers, or returns `None` if it has settled. `there`
/// holds the controllers that are running and have caught up.
fn find_unsettled(state: &State, members: &Members, there: &BTreeSet<u64>) -> Option<String> {
    if members.is_joint() {
        return Some(format!("joint consensus does not end: {members:?}"));
    }
    let wish = |id: u64| state.controller(ControllerId(id)).map(|controller| controller.wish);
    for (id, controller) in state.controllers() {
        let votes = members.voters.contains(&id.0);
        let follows = members.learners.contains(&id.0);
        match controller.wish {
            DesiredRole::Voter if !votes && !follows => {
                return Some(format!("{id} should vote, and is not a member"));
            }
            DesiredRole::Voter if !votes && there.contains(&id.0) => {
                return Some(format!("{id} should vote and has caught up, and is still a learner"));
            }
            DesiredRole::Learner if !follows => return Some(format!("{id} should be a learner, and is not")),
            DesiredRole::Leaving if !members.contains(id.0) => {
                return Some(format!("{id} has left, and is still in the table"));
            }
            DesiredRole::Voter | DesiredRole::Learner | DesiredRole::Leaving => {}
        }
    }
    if let Some(id) = members.all().into_iter().find(|id| wish(*id).is_none()) {
        return Some(format!("{id} is a member, and not in the table"));
    }
    let mut leaving = members.all().into_iter().filter(|id| wish(*id) == Some(DesiredRole::Leaving));
    leaving
        .find(|id| may_go(*id, state, members, there))
        .map(|id| format!("{id} should leave, and is still a member"))
}

/// Returns `true` if the leaving member `id` could be removed: its successor votes, and the remaining voters have a
/// majority.
fn may_go(id: u64, state: &State, members: &Members, there: &BTreeSet<u64>) -> bool {
    let awaited = |(other, controller): (ControllerId, &tidegate_scheduler::controllers::Controller)| {
        controller.replaces == Some(ControllerId(id))
            && controller.wish == DesiredRole::Voter
            && !members.voters.contains(&other.0)
    };
    let left: BTreeSet<u64> = members.voters.iter().copied().filter(|voter| *voter != id).collect();
    !state.controllers().any(awaited) && decide(&left, there)
}

impl LivenessDemand for MembershipSettles {
    fn within(&self) -> Micros {
        Micros::seconds(120)
    }

    fn since(&self) -> Micros {
        self.missing.as_ref().map_or(Micros(0), |(_, since)| *since)
    }

    fn find_missing(&mut self, world: &SimulatedWorld, _: Micros) -> Option<String> {
        let newest = world.reference.index();
        let has_caught_up = |id: &u64| {
            let core = world
                .controllers
                .get(id)
                .filter(|controller| controller.is_up())
                .and_then(|controller| controller.core.as_ref());
            core.is_some_and(|core| core.state().applied() + CAUGHT_UP >= newest)
        };
        let there: BTreeSet<u64> = world.healed_quorum.iter().copied().filter(has_caught_up).collect();
        let now = world.now();
        let what = find_unsettled(world.reference.state(), &world.members, &there);
        self.missing = what.map(|what| match self.missing.take() {
            Some((known, since)) if known == what => (known, since),
            _ => (what, now),
        });
        self.missing.as_ref().map(|(what, since)| {
            format!(
                "membership: {what}, since {since:?}; members {:?}, of which {there:?} have caught up",
                world.members
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example::{apply, request};
    use tidegate_scheduler::command::{ClientCommand, Command, PlanCommand};

    fn group(commands: Vec<ClientCommand>) -> State {
        let mut state = State::founded(&[1, 2, 3]);
        apply(&mut state, commands.into_iter().map(request).collect());
        state
    }

    fn judged(state: &State, members: &Members, there: &[u64]) -> Option<String> {
        find_unsettled(state, members, &there.iter().copied().collect())
    }

    #[test]
    fn membership_that_matches_the_request_counts_as_settled() {
        assert_eq!(judged(&group(vec![]), &Members::of(&[1, 2, 3]), &[1, 2]), None);
    }

    #[test]
    fn joint_consensus_that_never_ends_is_detected() {
        let joint = Members { outgoing: vec![1, 2, 3], ..Members::of(&[1, 2]) };
        assert!(judged(&group(vec![]), &joint, &[1, 2, 3]).is_some());
    }

    #[test]
    fn a_caught_up_learner_that_is_not_promoted_is_detected() {
        let state = group(vec![ClientCommand::AddController { voter: true, replaces: None }]);
        let members = Members { learners: vec![4], ..Members::of(&[1, 2, 3]) };
        assert!(judged(&state, &Members::of(&[1, 2, 3]), &[1, 2, 3]).is_some(), "it is not a member");
        assert_eq!(judged(&state, &members, &[1, 2, 3]), None, "it has not caught up");
        assert!(judged(&state, &members, &[1, 2, 3, 4]).is_some());
    }

    #[test]
    fn a_member_that_is_not_removed_is_detected_unless_quorum_needs_it() {
        let mut state = group(vec![ClientCommand::RemoveController { id: ControllerId(3) }]);
        assert!(judged(&state, &Members::of(&[1, 2, 3]), &[1, 2]).is_some());
        assert_eq!(judged(&state, &Members::of(&[1, 2, 3]), &[1, 3]), None, "1 alone is no majority");
        assert!(judged(&state, &Members::of(&[1, 2]), &[1, 2]).is_some(), "it is still in the table");
        apply(&mut state, vec![Command::Plan(PlanCommand::ForgetController { id: ControllerId(3) })]);
        assert!(judged(&state, &Members::of(&[1, 2, 3]), &[1, 2]).is_some(), "it is still a member");
        assert_eq!(judged(&state, &Members::of(&[1, 2]), &[1, 2]), None);
    }

    #[test]
    fn a_replaced_member_may_stay_until_its_successor_votes() {
        let replaces = Some(ControllerId(3));
        let state = group(vec![ClientCommand::AddController { voter: true, replaces }]);
        let members = Members { learners: vec![4], ..Members::of(&[1, 2, 3]) };
        assert_eq!(judged(&state, &members, &[1, 2, 3]), None);
        let both = Members::of(&[1, 2, 3, 4]);
        assert!(judged(&state, &both, &[1, 2, 4]).is_some());
    }
}
