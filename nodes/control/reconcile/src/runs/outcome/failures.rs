//! Finds what has failed in a run, groups it by result, and quotes the log of the most common failure.

use super::{LogAccess, OutcomeReader, RecordedRun, list_failed_children};
use crate::error::ReconcileResult;
use crate::runs::history::{self, HistoryAttempt};
use crate::runs::live::LiveRun;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use tidegate_api::{FailedPart, LogExcerpt, StreamEnd};
use tidegate_history::{AttemptRow, RunHistory};
use tidegate_scheduler::Core;
use tidegate_scheduler::ids::{NodeId, RunId, Slot};
use tidegate_scheduler::message::End;
use tidegate_scheduler::sorting::CompactSort;
use tidegate_spec::{ArrayIndices, PipelineDocument};

/// The maximum number of failed elements that are examined.
const MAX_ELEMENTS: u32 = 1000;
/// The maximum number of failed steps or trials that are examined.
const MAX_CHILDREN: usize = 100;
/// The maximum number of different results that are named.
const MAX_GROUPS: usize = 5;

/// What has failed in a run.
#[derive(Default)]
pub(super) struct RunFailures {
    pub(super) parts: Vec<FailedPart>,
    /// An element with its attempt for each of the most common results. Empty for a pipeline or sweep.
    pub(super) attempts: Vec<(u32, HistoryAttempt)>,
    /// The first step or trial with the most common result, with its own failures.
    pub(super) child: Option<Box<(RecordedRun, RunFailures)>>,
}

/// Returns the last attempts of the failed elements. If a run that `has_failed` was retried since, returns its last
/// failure.
fn list_failed_rows(history: &RunHistory, id: RunId, has_failed: bool) -> ReconcileResult<Vec<AttemptRow>> {
    let mut rows = history.list_failed_attempts(id, MAX_ELEMENTS)?;
    if rows.is_empty() && has_failed {
        history.scan_attempts(id, &mut |row| {
            let end = row.report.as_ref().map(|report| &report.end);
            if row.accepted() && end.is_some_and(|end| !matches!(end, End::Succeeded | End::Stopped)) {
                rows = vec![row];
            }
        })?;
    }
    Ok(rows)
}

/// Returns the largest groups, the largest first.
fn select_largest<T>(groups: BTreeMap<String, Vec<T>>) -> Vec<(String, Vec<T>)> {
    let mut groups = Vec::from_iter(groups);
    groups.compact_sort_by_key(|(_, members)| Reverse(members.len()));
    groups.truncate(MAX_GROUPS);
    groups
}

impl OutcomeReader<'_> {
    pub(super) async fn load_failures(&self, run: &RecordedRun) -> ReconcileResult<RunFailures> {
        if run.has_steps() {
            return Box::pin(self.load_failed_children(run)).await;
        }
        let id = run.live.id;
        let has_failed = self.request.has_failed;
        let mut groups: BTreeMap<String, Vec<(u32, HistoryAttempt)>> = BTreeMap::new();
        for row in history::query(self.app, move |history| list_failed_rows(history, id, has_failed)).await? {
            let element = row.slot.element;
            let attempt = HistoryAttempt::read(row)?;
            let result = self.describe_attempt(&run.live, &attempt).unwrap_or_else(|| "an error".to_owned());
            groups.entry(result).or_default().push((element, attempt));
        }

        let indices = ArrayIndices::of_job(&run.job);
        let mut failures = RunFailures::default();
        let mut unnamed = run.live.elements.failed as usize;
        for (result, mut members) in select_largest(groups) {
            let names: Vec<String> =
                members.iter().map(|(element, _)| indices.index(*element).to_string()).collect();
            unnamed = unnamed.saturating_sub(names.len());
            let first = members.swap_remove(0);
            if run.live.count > 1 {
                let option = run.name_element_option();
                failures.parts.push(FailedPart {
                    text: FailedPart::format_text(run.name_element_noun(), &result, &names),
                    run: run.live.name.clone(),
                    element: Some(first.0),
                    command: format!(
                        "tidegate run logs {} --{option} {}{}",
                        run.live.name, names[0], self.workspace_option
                    ),
                });
            }
            failures.attempts.push(first);
        }
        if run.live.count > 1 {
            failures.parts.extend(self.describe_unnamed(&run.live, unnamed));
        }
        Ok(failures)
    }

    async fn load_failed_children(&self, run: &RecordedRun) -> ReconcileResult<RunFailures> {
        let is_sweep = PipelineDocument::is_sweep(&run.job);
        let mut ids = list_failed_children(self.app, run.live.id, is_sweep).await?;
        let mut unnamed = ids.len();
        ids.truncate(MAX_CHILDREN);
        let read = move |core: &Core| -> Vec<LiveRun> {
            ids.into_iter().filter_map(|id| Some(LiveRun::of(core, id, core.state().run(id)?))).collect()
        };

        let mut groups: BTreeMap<String, Vec<(RecordedRun, RunFailures)>> = BTreeMap::new();
        for child in self.app.read(read).await? {
            let child = RecordedRun::load(self.app, child).await?;
            let failures = Box::pin(self.load_failures(&child)).await?;
            let result = self.describe_result(&child, &failures).unwrap_or_else(|| "an error".to_owned());
            groups.entry(result).or_default().push((child, failures));
        }

        let mut failures = RunFailures::default();
        for (result, mut members) in select_largest(groups) {
            let names: Vec<String> = members.iter().map(|(child, _)| child.live.name.clone()).collect();
            unnamed -= names.len();
            failures.parts.push(FailedPart {
                text: FailedPart::format_text(if is_sweep { "trial" } else { "step" }, &result, &names),
                run: names[0].clone(),
                element: None,
                command: format!("tidegate run show {}{}", names[0], self.workspace_option),
            });
            // A step that was refused has no pool, and no log either.
            let first = members.swap_remove(0);
            if failures.child.is_none() && (first.0.has_steps() || !first.0.live.pool.is_empty()) {
                failures.child = Some(Box::new(first));
            }
        }
        failures.parts.extend(self.describe_unnamed(&run.live, unnamed));
        Ok(failures)
    }

    fn describe_unnamed(&self, run: &LiveRun, count: usize) -> Option<FailedPart> {
        (count > 0).then(|| FailedPart {
            text: format!("{count} more failed"),
            run: run.name.clone(),
            element: None,
            command: format!("tidegate run show {}{}", run.name, self.workspace_option),
        })
    }

    /// Returns how an attempt has ended, unless the reader may not know.
    pub(super) fn describe_attempt(&self, run: &LiveRun, attempt: &HistoryAttempt) -> Option<String> {
        if self.request.logs == LogAccess::Shown {
            return attempt.result_by(|end| run.result(end));
        }
        let end = attempt.end()?;
        let is_plain =
            matches!(end, End::Exited { .. } | End::Signaled { .. } | End::TimedOut | End::Stalled { .. });
        is_plain.then(|| run.result(end))
    }

    pub(super) async fn load_log(
        &self,
        run: &RecordedRun,
        failures: &RunFailures,
    ) -> ReconcileResult<Option<LogExcerpt>> {
        let chosen = if run.is_array() || run.live.gang.is_some() { self.request.element } else { None };
        let (run, failures) = failures.find_leaf(run);
        let Some((first, failed)) = failures.attempts.first() else { return Ok(None) };
        if self.request.logs == LogAccess::Hidden {
            return Ok(None);
        }

        // Unlike the rows of failures, these attempts have the copied logs of a node that was lost.
        let element = chosen.unwrap_or(*first);
        let attempts = history::load_attempts(self.app, Slot { run: run.live.id, element }).await?;
        let is_wanted = |attempt: &HistoryAttempt| element != *first || attempt.fence == failed.fence;
        let Some(attempt) = attempts.into_iter().rfind(is_wanted) else { return Ok(None) };
        // The result of a failed build already has the last lines of its log.
        if attempt.node == NodeId::NONE || attempt.result().is_some_and(|result| result.contains('\n')) {
            return Ok(None);
        }

        let (streams, error) = match attempt.read_stream_ends(self.app).await {
            Ok(streams) if streams.is_empty() => return Ok(None),
            Ok(streams) => {
                let error = attempt.find_error(&streams);
                (streams, error)
            }
            Err(error) => {
                let notice = format!("(the log cannot be read now: {error})");
                (Vec::from_iter(StreamEnd::from_text("stderr", &notice)), None)
            }
        };

        let index = ArrayIndices::of_job(&run.job).index(element);
        let element_name = (run.live.count > 1).then(|| format!("{} {index}", run.name_element_option()));
        let option = element_name.as_ref().map(|name| format!(" --{name}")).unwrap_or_default();
        Ok(Some(LogExcerpt {
            run: run.live.name.clone(),
            element: (run.live.count > 1).then_some(element),
            element_name,
            command: format!("tidegate logs {}{option}{}", run.live.name, self.workspace_option),
            streams,
            error,
        }))
    }
}

impl RunFailures {
    /// Returns the step or trial in which these failures of `run` began, or `run` itself.
    pub(super) fn find_leaf<'a>(&'a self, run: &'a RecordedRun) -> (&'a RecordedRun, &'a RunFailures) {
        match &self.child {
            Some(child) => child.1.find_leaf(&child.0),
            None => (run, self),
        }
    }
}
