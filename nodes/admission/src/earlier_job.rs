//! The job of the run that has a request's name already. A request that is sent again means the models, the data and the
//! environment that it meant then.

use crate::admission::{Admission, run_blocking};
use crate::error::AdmissionError;
use tidegate_scheduler::ids::RunId;
use tidegate_spec::CommandJob;

/// Reads that job from history once, for all steps of admission.
#[derive(Default)]
pub(crate) struct EarlierJob {
    run: Option<RunId>,
    job: Option<Box<CommandJob>>,
}

impl EarlierJob {
    /// `None` without a run, and for a run that is no command job. The core refuses the name of that one as taken.
    pub(crate) async fn of(
        &mut self,
        admission: &Admission,
        run: Option<RunId>,
    ) -> Result<Option<&CommandJob>, AdmissionError> {
        let Some(run) = run else { return Ok(None) };
        if self.run != Some(run) {
            let body = Box::pin(load_body(admission, run)).await?;
            self.job = CommandJob::from_json_bytes(&body).ok().map(Box::new);
            self.run = Some(run);
        }
        Ok(self.job.as_deref())
    }
}

/// Empty if the run was deleted meanwhile.
pub(crate) async fn load_body(admission: &Admission, run: RunId) -> Result<Vec<u8>, AdmissionError> {
    let history = admission.controller.complete_history().await?;
    Ok(run_blocking(move || Ok(history.load_body(run)?)).await?.unwrap_or_default())
}
