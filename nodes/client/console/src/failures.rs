//! The failed elements of an array or distributed run, grouped by cause.

use crate::error::CliError;
use crate::table::table;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use tidegate_api::{ElementView, RunDetails, RunState};
use tidegate_client::Client;
use tidegate_spec::ArrayIndices;
use tidegate_types::sorting::CompactSort;

/// The maximum number of failed elements whose causes are fetched.
const MAX_ELEMENTS: usize = 1000;
/// The maximum number of elements that are listed for a group.
const MAX_LISTED: usize = 5;

/// Returns the name of the option that selects one part of `run`: `element` for an array, and `rank` or `instance` for
/// a distributed run.
pub fn part_name(run: &RunDetails) -> &'static str {
    match processes_per_instance(run) {
        _ if run.gang.is_none() => "element",
        1 => "rank",
        _ => "instance",
    }
}

/// Returns the number of processes that each instance of `run` starts.
pub(crate) fn processes_per_instance(run: &RunDetails) -> u32 {
    let count = run.job.pointer("/distribution/process_count_per_instance");
    count.and_then(Value::as_u64).and_then(|count| u32::try_from(count).ok()).unwrap_or(1).max(1)
}

/// Elements that failed for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SameFailures {
    pub result: String,
    pub elements: Vec<u32>,
}

/// Fetches the failed elements of a run and groups them by cause, with the most common cause first.
pub fn fetch_failures(client: &Client, name: &str) -> Result<Vec<SameFailures>, CliError> {
    let mut failed: Vec<ElementView> = Vec::new();
    let mut cursor = None;
    loop {
        let page = client.elements(name, RunState::Failed, MAX_ELEMENTS - failed.len(), cursor)?;
        failed.extend(page.items);
        cursor = page.next_cursor.filter(|_| failed.len() < MAX_ELEMENTS);
        if cursor.is_none() {
            return Ok(group_failures(failed));
        }
    }
}

fn group_failures(failed: Vec<ElementView>) -> Vec<SameFailures> {
    let mut groups: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for element in failed {
        let result = element.result.unwrap_or_else(|| "failed".to_owned());
        groups.entry(result).or_default().push(element.element);
    }
    let mut groups: Vec<SameFailures> =
        groups.into_iter().map(|(result, elements)| SameFailures { result, elements }).collect();
    groups.compact_sort_by_key(|group| std::cmp::Reverse(group.elements.len()));
    groups
}

impl SameFailures {
    /// Returns a copy of the group for display, with array indices in place of element numbers.
    pub fn by_index(&self, run: &RunDetails) -> SameFailures {
        let indices = ArrayIndices::of_job(&run.job);
        let elements = self.elements.iter().map(|element| indices.index(*element)).collect();
        SameFailures { result: self.result.clone(), elements }
    }

    /// Formats the first elements of the group, such as `3, 7, 9 and 4 more`.
    fn format_elements(&self) -> String {
        let first: Vec<String> = self.elements.iter().take(MAX_LISTED).map(u32::to_string).collect();
        match self.elements.len().saturating_sub(MAX_LISTED) {
            0 => first.join(", "),
            more => format!("{} and {more} more", first.join(", ")),
        }
    }

    /// Returns the command that prints the log of the group's first element. `part` is the result of [`part_name`].
    pub(crate) fn logs_command(&self, name: &str, part: &str, workspace_option: &str) -> String {
        let first = self.elements.first().copied().unwrap_or_default();
        format!("tidegate run logs {name} --{part} {first}{workspace_option}")
    }
}

/// Formats `groups` as a table, followed by a command that prints a failed element's log.
pub fn failure_table(groups: &[SameFailures], name: &str, part: &str, workspace_option: &str) -> String {
    let row = |group: &SameFailures| {
        [group.elements.len().to_string(), group.format_elements(), group.result.clone()]
    };
    let groups_table = table(["FAILED", "WHICH", "RESULT"], groups.iter().map(row));
    let command = groups.first().map(|group| group.logs_command(name, part, workspace_option));
    format!("{groups_table}\nfor the log of one: `{}`", command.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_elements_are_grouped_by_cause() {
        let failed = |element: u32, result: &str| ElementView {
            exit_code: None,
            started_at: None,
            ended_at: None,
            element,
            state: RunState::Failed,
            node: None,
            result: Some(result.to_owned()),
        };
        let mut all = vec![failed(1, "out of memory")];
        all.extend((2..9).map(|element| failed(element, "exit code 3")));
        let groups = group_failures(all);
        insta::assert_snapshot!(failure_table(&groups, "many", "element", ""), @r"
        FAILED  WHICH                     RESULT
        7       2, 3, 4, 5, 6 and 2 more  exit code 3
        1       1                         out of memory
        for the log of one: `tidegate run logs many --element 2`
        ");
    }
}
