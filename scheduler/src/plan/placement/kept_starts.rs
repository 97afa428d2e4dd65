//! Keeps the start of a pool's first waiting run between passes.
//!
//! The search for that start reads the timelines of all nodes, although most passes follow a save or a submission, which
//! changes none of them. The index forgets a start as soon as the pool or one of its nodes changes, or the expected end of an attempt.

use super::eligibility::Eligibility;
use super::reservation::{PlannedStart, ReservationRequest, StartSearch};
use super::timeline::{PoolInPass, PoolTimeline};
use crate::demand::Demand;
use crate::ids::NodeId;
use crate::time::Millis;
use std::collections::BTreeSet;

/// Which start of a run is sought.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartKind {
    /// That of [`StartSearch::find_start`].
    Earliest { is_overdue: bool },
    /// That of [`StartSearch::find_start_without_ends`].
    WithoutEnds,
}

/// What a search depends on besides the nodes and their attempts.
#[derive(Clone, Debug, PartialEq)]
struct StartQuestion {
    kind: StartKind,
    who: Eligibility,
    demand: Demand,
    without: BTreeSet<NodeId>,
    growth: Option<u32>,
}

/// The latest answer of each kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeptStarts {
    earliest: Option<(StartQuestion, Option<PlannedStart>)>,
    without_ends: Option<(StartQuestion, Option<PlannedStart>)>,
}

/// Kept starts change no decision, so they do not tell two indexes apart.
impl PartialEq for KeptStarts {
    fn eq(&self, _: &KeptStarts) -> bool {
        true
    }
}

impl KeptStarts {
    pub(crate) fn is_empty(&self) -> bool {
        self.earliest.is_none() && self.without_ends.is_none()
    }

    /// Returns the start of `kind` for `request`, from an earlier pass if that still holds.
    pub(crate) fn find(
        &mut self,
        kind: StartKind,
        timeline: &PoolTimeline,
        view: PoolInPass<'_>,
        request: ReservationRequest<'_>,
    ) -> Option<PlannedStart> {
        let now = view.input.now;
        let search = || {
            let search = StartSearch::new(timeline, view, request);
            match kind {
                StartKind::Earliest { is_overdue } => search.find_start(is_overdue),
                StartKind::WithoutEnds => search.find_start_without_ends(),
            }
        };
        if !depends_only_on_nodes(timeline, view, &request) || depends_on_time(kind, view, &request) {
            return search();
        }

        let ReservationRequest { demand, who, without, growth, .. } = request;
        let question = StartQuestion { kind, who, demand: *demand, without: without.clone(), growth };
        let kept = if kind == StartKind::WithoutEnds { &mut self.without_ends } else { &mut self.earliest };
        if let Some((asked, start)) = kept
            && *asked == question
        {
            let mut start = start.clone();
            if kind == StartKind::WithoutEnds {
                start = start.map(|start| start.with_horizon(now));
            }
            debug_assert_eq!(start, search(), "the kept start of {} is outdated", who.run);
            return start;
        }

        // A start that is possible now would lie in the past by the next pass.
        let start = search();
        *kept = start.as_ref().is_none_or(|start| start.at > now).then(|| (question, start.clone()));
        start
    }
}

/// Returns whether no booking, quota, user or earlier decision of this pass has a say in the search.
fn depends_only_on_nodes(
    timeline: &PoolTimeline,
    view: PoolInPass<'_>,
    request: &ReservationRequest<'_>,
) -> bool {
    timeline.is_blank() && request.scenario.is_none() && !view.input.state.separates_users(view.id)
}

/// Returns whether the search could give another result a moment later, although no node has changed.
fn depends_on_time(kind: StartKind, view: PoolInPass<'_>, request: &ReservationRequest<'_>) -> bool {
    let now = view.input.now;
    let has_end_from = |first| view.nodes.list_ends(view.id, first..now.after(Millis(1))).next().is_some();

    // An attempt that is due at this very moment counts as ended.
    if kind == StartKind::WithoutEnds {
        return has_end_from(now);
    }

    // The predicted end of an overdue attempt recedes, and so does the time at which a new node would be ready.
    let is_growing = view.nodes.pool(view.id).is_some_and(|nodes| nodes.coming().len() > 0);
    has_end_from(Millis(0)) || is_growing || request.growth.is_some_and(|growth| growth > 0)
}
