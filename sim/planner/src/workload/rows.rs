//! Counts the rows of a trace that were used, repaired or left out. The counts add up to all rows of the trace.

use std::collections::BTreeMap;
use std::fmt;

/// The percentage of job rows that may be left out before a plan counts as doubtful.
const DOUBTFUL_PERCENT: u64 = 5;
/// How many line numbers are kept for each reason.
const FIRST_LINES: usize = 5;

/// Rows that were used, repaired or left out, by reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowCounts {
    /// The number of rows that were used unchanged.
    pub used: u64,
    /// The rows that were used after a change, by the rule that changed them.
    pub repaired: BTreeMap<RowRule, Rows>,
    pub left_out: BTreeMap<RowRule, Rows>,
}

/// A number of rows, with the line numbers of the first few.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows {
    pub count: u64,
    pub first_lines: Vec<u64>,
}

/// A rule by which rows are repaired or left out, given as a short description.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowRule(pub &'static str);

impl RowRule {
    /// The row is a job step, which `sacct` lists below the job itself. Nothing is lost by leaving it out.
    pub const STEP: RowRule = RowRule("it is a step of a job that has a row of its own");
    /// The row duplicates another one, as happens when overlapping exports are joined.
    pub const TWICE: RowRule = RowRule("its job has another row too");
    /// The row is not a job. Logs record other events too, and tables repeat their header or end with a sum.
    pub const NO_JOB: RowRule =
        RowRule("it is a heading, a sum, or a record of something other than a job's end");
}

impl fmt::Display for RowRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl RowCounts {
    pub fn use_row(&mut self) {
        self.used += 1;
    }

    /// Counts a row that is used with a change. A row that several rules have changed counts once, by the first rule.
    pub fn repair(&mut self, line: u64, reason: RowRule) {
        self.repaired.entry(reason).or_default().add(line);
    }

    pub fn leave_out(&mut self, line: u64, reason: RowRule) {
        self.left_out.entry(reason).or_default().add(line);
    }

    /// Returns the number of rows that were left out although they describe jobs.
    pub fn count_lost(&self) -> u64 {
        let harmless = [RowRule::STEP, RowRule::TWICE, RowRule::NO_JOB];
        self.left_out.iter().filter(|(rule, _)| !harmless.contains(rule)).map(|(_, rows)| rows.count).sum()
    }

    /// Returns `true` if so many jobs were left out that the remaining ones may not represent the trace.
    pub fn are_doubtful(&self) -> bool {
        let kept = self.used + self.repaired.values().map(|rows| rows.count).sum::<u64>();
        self.count_lost() * 100 > (kept + self.count_lost()) * DOUBTFUL_PERCENT
    }

    /// Returns the total number of rows in the trace.
    pub fn total(&self) -> u64 {
        let count = |rows: &BTreeMap<RowRule, Rows>| rows.values().map(|rows| rows.count).sum::<u64>();
        self.used + count(&self.repaired) + count(&self.left_out)
    }
}

impl Rows {
    fn add(&mut self, line: u64) {
        self.count += 1;
        if self.first_lines.len() < FIRST_LINES {
            self.first_lines.push(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_counts_add_up_to_the_trace_total() {
        let mut rows = RowCounts::default();
        rows.use_row();
        rows.repair(2, RowRule("the run time was cut to the limit"));
        (3..=9).for_each(|line| rows.leave_out(line, RowRule("it never started")));
        assert_eq!(rows.total(), 9);
        let left_out = &rows.left_out[&RowRule("it never started")];
        assert_eq!((left_out.count, &left_out.first_lines[..]), (7, &[3, 4, 5, 6, 7][..]));
    }

    #[test]
    fn many_skipped_jobs_flag_a_trace_as_doubtful_but_skipped_steps_do_not() {
        let mut rows = RowCounts::default();
        (1..=95).for_each(|_| rows.use_row());
        (96..=100).for_each(|line| rows.leave_out(line, RowRule("it never started")));
        (101..=400).for_each(|line| rows.leave_out(line, RowRule::STEP));
        assert!(!rows.are_doubtful());
        rows.leave_out(401, RowRule("it never started"));
        assert!(rows.are_doubtful());
    }
}
