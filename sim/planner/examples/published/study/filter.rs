//! The rules by which a paper chose and repaired the rows of a log, read from sentences.

use super::log::{ALLOCATED, LogRow, REQUESTED, REQUESTED_TIME, RUN};
use anyhow::{Result, anyhow};

#[derive(Debug, PartialEq)]
pub(crate) enum FilterRule {
    /// Drops a row that meets any of the conditions.
    DropIf(Vec<Condition>),
    /// Takes allocated processors for requested ones, or the reverse, if only one of them is known.
    EitherCpus,
    /// A job was killed at its limit, so a longer run time is an error of the log.
    CutAtLimit,
    KeepOrder,
}

#[derive(Debug, PartialEq)]
pub(crate) struct Condition {
    column: usize,
    is: FilterOperator,
    value: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum FilterOperator {
    Above,
    AtLeast,
    Below,
    AtMost,
    Equal,
}

const COMPARISONS: [(&str, FilterOperator); 5] = [
    (">", FilterOperator::Above),
    (">=", FilterOperator::AtLeast),
    ("<", FilterOperator::Below),
    ("<=", FilterOperator::AtMost),
    ("=", FilterOperator::Equal),
];

/// Rules that are known as whole sentences, without spaces.
const EITHER: &str = "procs:ifbothcol5,col8>0keep;ifonlyone>0copyittotheother;ifnonedrop;thejobusescol8";
const CUT: &str = "ifrequestedtime<runtime:runtime:=requestedtime";

impl FilterRule {
    /// Reads a rule, such as `drop if run time (col 4) <= 0`.
    pub(crate) fn parse(text: &str, cpus: u32) -> Result<FilterRule> {
        let plain: String = text.to_lowercase().split_whitespace().collect();
        if let Some(conditions) = text.trim().strip_prefix("drop if ") {
            let conditions = conditions.split(" or ").map(|one| Condition::parse(one, cpus));
            if let Some(conditions) = conditions.collect::<Option<Vec<Condition>>>() {
                return Ok(FilterRule::DropIf(conditions));
            }
        }
        match plain.as_str() {
            EITHER => Ok(FilterRule::EitherCpus),
            "keeplogorder" => Ok(FilterRule::KeepOrder),
            _ if plain.starts_with(CUT) => Ok(FilterRule::CutAtLimit),
            _ => Err(anyhow!(
                "unknown filter rule `{text}`; known are `drop if NAME (col N) <= NUMBER or ...`, and the rules for \
                 missing processors, for run times beyond the request, and for the order of the log"
            )),
        }
    }

    /// Whether the row stays. It may be changed.
    pub(crate) fn apply(&self, row: &mut LogRow) -> bool {
        match self {
            FilterRule::DropIf(conditions) => !conditions.iter().any(|condition| condition.is_met(row)),
            FilterRule::EitherCpus => {
                let allocated = row.get(ALLOCATED);
                let requested = row.get(REQUESTED);
                let known = if requested > 0.0 { requested } else { allocated };
                row.set(REQUESTED, known);
                known > 0.0
            }
            FilterRule::CutAtLimit => {
                row.set(RUN, row.get(RUN).min(row.get(REQUESTED_TIME)));
                true
            }
            FilterRule::KeepOrder => true,
        }
    }
}

impl Condition {
    /// Reads `NAME (col N) <= NUMBER`; the number may be `MaxProcs`.
    fn parse(text: &str, cpus: u32) -> Option<Condition> {
        let (column, rest) = text.split_once("(col ")?.1.split_once(')')?;
        let (sign, value) = rest.trim().split_once(' ')?;
        let value = match value.trim() {
            "MaxProcs" => f64::from(cpus),
            number => number.parse().ok()?,
        };
        let column = column.trim().parse().ok().filter(|column| (1..=18).contains(column))?;
        let (_, is) = COMPARISONS.into_iter().find(|(known, _)| *known == sign)?;
        Some(Condition { column, is, value })
    }

    fn is_met(&self, row: &LogRow) -> bool {
        let found = row.get(self.column);
        match self.is {
            FilterOperator::Above => found > self.value,
            FilterOperator::AtLeast => found >= self.value,
            FilterOperator::Below => found < self.value,
            FilterOperator::AtMost => found <= self.value,
            FilterOperator::Equal => found == self.value,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_rules_are_parsed_from_sentences() {
        let parse = |text: &str| FilterRule::parse(text, 100).map_err(|error| error.to_string());
        let wide = Condition { column: 5, is: FilterOperator::Above, value: 100.0 };
        let empty = Condition { column: 4, is: FilterOperator::AtMost, value: 0.0 };
        assert_eq!(
            parse("drop if allocated procs (col 5) > MaxProcs or run time (col 4) <= 0"),
            Ok(FilterRule::DropIf(vec![wide, empty]))
        );
        assert_eq!(
            parse("if requested time < run time: run time := requested time (kill at limit)"),
            Ok(FilterRule::CutAtLimit)
        );
        for unknown in ["drop if the user is unknown", "drop if queue (col 19) > 1", "sort by user"] {
            assert!(parse(unknown).is_err_and(|message| message.contains(unknown)), "{unknown}");
        }
    }
}
