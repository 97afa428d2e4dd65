//! Changes the prerequisites of a run, and keeps their index in step.

use super::Runs;
use crate::command::DependsOn;
use crate::ids::RunId;

impl Runs {
    /// Replaces the prerequisites of the run `id`.
    pub(crate) fn set_prerequisites(&mut self, id: RunId, after: Vec<(RunId, DependsOn)>) {
        let Some(run) = self.by_id.get_mut(&id) else { return };
        for (earlier, _) in std::mem::replace(&mut run.terms.get_or_insert_default().after, after) {
            self.by_prerequisite.remove(&(earlier, id));
        }
        for prerequisite in run.prerequisites() {
            self.by_prerequisite.insert((prerequisite, id), ());
        }
    }
}
