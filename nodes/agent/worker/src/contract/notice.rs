//! The notice file, which notifies a command that it must stop, why, and how soon. The file is written before SIGTERM
//! is sent.

use std::{
    io::{self, Read},
    path::Path,
};

use tidegate_os::atomic_file::{self, Durability, PRIVATE};
use tidegate_types::{message::StopCause, time::Millis};

/// Why a command must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoticeReason {
    /// The provider is evicting the node, or the node's machine is shutting down.
    Evicted,
    /// A run that is more entitled needs the node.
    Preempted,
    /// Another member of the attempt's gang ended early.
    Gang,
    /// The run was canceled.
    Canceled,
    /// A later attempt has replaced this one.
    Superseded,
    /// The node leaves the cluster.
    Leaving,
    /// No leader can be reached, and the run has `on_disconnect: stop` or may soon start elsewhere.
    Disconnected,
    /// A rule for stalls or idle GPUs stops the run.
    Stalled,
}

/// The content of a notice file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) why: NoticeReason,
    /// How long until processes that still run are killed.
    pub(crate) left: Millis,
}

impl NoticeReason {
    fn as_str(self) -> &'static str {
        match self {
            NoticeReason::Evicted => "evicted",
            NoticeReason::Preempted => "preempted",
            NoticeReason::Gang => "gang",
            NoticeReason::Canceled => "canceled",
            NoticeReason::Superseded => "superseded",
            NoticeReason::Leaving => "leaving",
            NoticeReason::Disconnected => "disconnected",
            NoticeReason::Stalled => "stalled",
        }
    }

    /// Returns `true` if another attempt continues where the stopped attempt leaves off, however its command ends.
    pub(crate) fn will_be_resumed(self) -> bool {
        match self {
            NoticeReason::Evicted
            | NoticeReason::Preempted
            | NoticeReason::Gang
            | NoticeReason::Leaving
            | NoticeReason::Stalled => true,
            NoticeReason::Canceled | NoticeReason::Superseded | NoticeReason::Disconnected => false,
        }
    }
}

impl From<StopCause> for NoticeReason {
    fn from(cause: StopCause) -> Self {
        match cause {
            StopCause::Canceled => NoticeReason::Canceled,
            StopCause::Superseded => NoticeReason::Superseded,
            StopCause::NodeLeaving | StopCause::Drained | StopCause::Capped => NoticeReason::Leaving,
            StopCause::Evicted => NoticeReason::Evicted,
            StopCause::Preempted
            | StopCause::Postponed
            | StopCause::Booked
            | StopCause::Yielded
            | StopCause::Relocated
            | StopCause::Economizing
            | StopCause::Growing
            | StopCause::Shrinking => NoticeReason::Preempted,
            StopCause::GangBroken => NoticeReason::Gang,
            StopCause::Stalled => NoticeReason::Stalled,
        }
    }
}

impl Notice {
    fn text(self) -> String {
        format!("{{\"why\":\"{}\",\"seconds\":{}}}\n", self.why.as_str(), self.left.0 / 1000)
    }

    /// Returns `true` if the notice file at `path` exists and does not give `why` as its reason.
    pub(crate) fn has_other_reason(path: &Path, why: NoticeReason) -> bool {
        crate::link::open_log(path).is_ok_and(|file| {
            let notice = serde_json::from_reader::<_, serde_json::Value>(io::BufReader::new(file.take(1024)));
            !notice.is_ok_and(|notice| notice["why"] == why.as_str())
        })
    }

    /// Writes the file atomically, so that the command never reads half of it.
    pub(crate) fn write(self, path: &Path) -> io::Result<()> {
        atomic_file::write(path, self.text(), PRIVATE, Durability::Unsynced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_json_with_a_reason_and_seconds() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("notice");
        Notice { why: StopCause::GangBroken.into(), left: Millis(2999) }.write(&path).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let notice: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(notice, serde_json::json!({"why": "gang", "seconds": 2}));
    }
}
