//! Gives an attempt of a session the files of its owner's home.
//!
//! A *session* is an interactive run. A *home* is a stored folder tree that a user keeps from one session to the next.

use std::{io, path::PathBuf, time::Duration};

use tidegate_os::unix_user::UnixAccount;
use tidegate_store::checkpoint::OTHER_RUN;
use tidegate_types::message::{Assignment, End};
use tidegate_wire::note::Note;

use super::{FetchedCheckpoint, classify_error, read_record};
use crate::prepare::Preparer;

/// How long to wait for a controller. After that, the attempt is requeued.
const MAX_WAIT: Duration = Duration::from_secs(300);

impl FetchedCheckpoint {
    /// Asks the controllers for the home's present tree, and fetches its files. The home has what earlier attempts have
    /// stored, so their checkpoint is not read. The error is how the attempt ends instead.
    pub(super) async fn check_out_home(
        &mut self,
        preparer: &Preparer,
        assignment: &Assignment,
    ) -> Result<(), End> {
        let request = preparer.api.post_json(assignment.fence, "/api/v1/home:checkout");
        let no_answer = |_| End::System { reason: "no controller has given the session its home".to_owned() };
        let answer = tokio::time::timeout(MAX_WAIT, request).await.map_err(no_answer)?;
        let answer =
            answer.map_err(|error| End::CannotStart { reason: format!("cannot open the home: {error}") })?;

        // Without a tree, the session works in the home directory of its Unix user, and nothing is stored.
        let Some(tree) = answer["tree"].as_str() else {
            self.ledger.record.is_session = false;
            self.uses_unix_home = true;
            return Ok(());
        };

        // The tree is read like a checkpoint. `OTHER_RUN` stands in place of the rank that has written it.
        let read = async { read_record(preparer, tree.parse().map_err(io::Error::other)?, OTHER_RUN).await };
        let home = read.await.map_err(|error| classify_error("cannot fetch the home", &error))?;

        // Resume from the home's snapshots, and mark what this attempt stores as belonging to a home.
        self.ledger.record.earlier = home.saves;
        self.ledger.record.home_fence = Some(assignment.fence.0);
        self.ledger.home_limit = answer["limit_bytes"].as_u64();
        let notes = answer["notes"].as_array().into_iter().flatten();
        self.notes.extend(notes.filter_map(|note| note.as_str()).map(Note::detail));

        self.fetch_contents(preparer, assignment)
            .await
            .map_err(|error| classify_error("cannot fetch the home", &error))
    }

    /// Returns the directory of the node that the session works in as it is, if there is one. Without an `account`, the
    /// agent itself is the Unix user of the session's owner.
    pub(super) fn find_unix_home(&self, account: Option<&UnixAccount>) -> io::Result<Option<PathBuf>> {
        if !self.uses_unix_home {
            return Ok(None);
        }
        let home = account.map(UnixAccount::home).or_else(std::env::home_dir);
        home.map(Some).ok_or_else(|| io::Error::other("the session's Unix user has no home directory"))
    }
}
