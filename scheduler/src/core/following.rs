//! Lets a follower answer clients as the leader would: the leader tells what only it knows.

use super::Core;
use super::pending_reads::Reader;
use crate::consensus::Progress;
use crate::ids::{ClientToken, ControllerId};
use crate::leader_view::{LeaderStatus, LeaderView};
use crate::node_monitor::NodeMonitor;
use crate::time::Millis;
use std::collections::BTreeMap;

/// The leader's most recent status, as a follower has received it.
pub(super) struct FollowedLeader {
    status: LeaderStatus,
    /// When the status arrived, on this controller's clock.
    received_at: Millis,
    /// When observations of attempts that have ended were dropped last.
    cleaned: Millis,
}

impl FollowedLeader {
    /// The cluster's time, from the leader's clock.
    pub(super) fn now(&self, elapsed: Millis) -> Millis {
        self.status.now.after(elapsed.since(self.received_at))
    }
}

impl Core {
    /// What a follower needs to answer clients; `None` unless this controller leads. Changes up to number `after` are left out,
    /// if the follower knows them from this `term`.
    pub fn leader_view(&self, term: u64, after: u64) -> Option<LeaderView> {
        let after = if self.leading_term()? == term { after } else { 0 };
        Some(LeaderView {
            status: self.leader_status(),
            applied: self.state.applied(),
            silent: self.watch.silent().clone(),
            changes: self.watch.changes_since(after),
        })
    }

    /// What the leader knows of itself and of the controllers. A follower repeats what the leader has told.
    pub fn leader_status(&self) -> LeaderStatus {
        if let Some(leader) = &self.followed {
            return leader.status.clone();
        }
        let controllers = self.state.controllers().map(|(id, _)| id);
        let progress: BTreeMap<ControllerId, Progress> =
            controllers.filter_map(|id| Some((id, self.consensus.progress(id.0)?))).collect();
        LeaderStatus {
            controller: self.id(),
            leads: self.is_leading(),
            term: self.term(),
            now: self.cluster_now(),
            is_draining: self.is_draining(),
            pressure: self.pressure.clone(),
            progress,
            survey: self.current_scan(),
            delays: self.membership_delays(),
        }
    }

    /// Adopts the leader's view as soon as this controller has applied the same entries.
    pub(super) fn on_leader_view(&mut self, token: ClientToken, view: Box<LeaderView>) {
        self.reads.confirmed.push((view.applied, vec![Reader::Follower(token, view)]));
        self.serve_reads();
    }

    pub(super) fn follow(&mut self, view: LeaderView) {
        let LeaderView { status, applied: _, silent, changes } = view;
        let known = self.followed.as_ref().map_or(0, |leader| leader.status.term);
        if self.leading.is_some() || status.term < known {
            return;
        }
        if status.term > known {
            self.watch = NodeMonitor::default();
        }
        self.watch.follow(silent, changes.attempts);
        let now = self.moment.elapsed;
        let mut cleaned = self.followed.as_ref().map_or(now, |leader| leader.cleaned);
        if cleaned.after(self.limits.watch_every) <= now {
            self.watch.forget_gone(&self.state);
            cleaned = now;
        }
        self.followed = Some(FollowedLeader { status, received_at: now, cleaned });
    }
}
