//! Reads the table of fixtures and rows. The head of `table.txt` describes its format.

use anyhow::{Context, Result, bail};

/// Rows that share a server, in the order in which they run.
pub(super) struct GrowthFixture {
    pub(super) name: String,
    /// The large size.
    pub(super) size: u64,
    pub(super) unit: String,
    pub(super) rows: Vec<GrowthRow>,
}

pub(super) struct GrowthRow {
    /// The full name, as in `queue_slurm_squeue`.
    pub(super) name: String,
    pub(super) mode: RowMode,
    pub(super) interface: RowInterface,
    /// The goal for the server's CPU time at the large size.
    pub(super) goal_seconds: Option<f64>,
    pub(super) action: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowMode {
    /// It prepares later rows, and is not reported.
    Setup,
    /// It changes the server, so it runs once.
    Change,
    /// It can be repeated.
    Read,
    /// It can be repeated, and its cost should not depend on the size.
    Flat,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowInterface {
    /// A line of the shell, with Tidegate's and Slurm's commands.
    Shell,
    /// Requests, with all pages of a list.
    Rest,
    /// The requests of a page of the portal, with the first page of a list.
    Portal,
    Python,
    /// Python without the program.
    PythonAlone,
    /// Agents without processes join a pool.
    Agents,
}

pub(super) fn parse(text: &str) -> Result<Vec<GrowthFixture>> {
    let mut fixtures: Vec<GrowthFixture> = Vec::new();
    let joined = text.replace("\\\n", "");
    for line in joined.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let parsed = match (line.strip_prefix("== "), fixtures.last_mut()) {
            (Some(heading), _) => parse_heading(heading).map(|fixture| fixtures.push(fixture)),
            (None, Some(fixture)) => parse_row(&fixture.name, line).map(|row| fixture.rows.push(row)),
            (None, None) => bail!("the table must begin with `== FIXTURE SIZE UNIT`"),
        };
        parsed.with_context(|| format!("in the line `{line}` of the table"))?;
    }
    Ok(fixtures)
}

/// Keeps the rows whose names contain one of the texts in `wanted`, which commas separate, and the changes before them.
pub(super) fn select(mut fixtures: Vec<GrowthFixture>, wanted: &str) -> Vec<GrowthFixture> {
    let is_wanted =
        |row: &GrowthRow| row.mode != RowMode::Setup && wanted.split(',').any(|part| row.name.contains(part));
    for fixture in &mut fixtures {
        let end = fixture.rows.iter().rposition(is_wanted).map_or(0, |last| last + 1);
        fixture.rows.truncate(end);
        for row in &mut fixture.rows {
            if row.mode == RowMode::Change && !is_wanted(row) {
                row.mode = RowMode::Setup;
            }
        }
        fixture.rows.retain(|row| row.mode == RowMode::Setup || is_wanted(row));
    }
    fixtures.retain(|fixture| !fixture.rows.is_empty());
    fixtures
}

fn parse_heading(line: &str) -> Result<GrowthFixture> {
    let (name, rest) = split_column(line)?;
    let (size, unit) = split_column(rest)?;
    Ok(GrowthFixture { name: name.to_owned(), size: size.parse()?, unit: unit.to_owned(), rows: Vec::new() })
}

fn parse_row(fixture: &str, line: &str) -> Result<GrowthRow> {
    let (mode, rest) = split_column(line)?;
    let (interface, rest) = split_column(rest)?;
    let (name, action) = split_column(rest)?;
    let (name, goal_seconds) = match name.split_once('<') {
        Some((name, goal)) => (name, Some(goal.parse()?)),
        None => (name, None),
    };

    let name = format!("{fixture}_{interface}_{name}");
    let mode = match mode {
        "setup" => RowMode::Setup,
        "change" => RowMode::Change,
        "read" => RowMode::Read,
        "flat" => RowMode::Flat,
        _ => bail!("unknown mode `{mode}`"),
    };
    let interface = match interface {
        "cli" | "slurm" => RowInterface::Shell,
        "rest" => RowInterface::Rest,
        "portal" => RowInterface::Portal,
        "python" => RowInterface::Python,
        "alone" => RowInterface::PythonAlone,
        "agents" => RowInterface::Agents,
        _ => bail!("unknown interface `{interface}`"),
    };
    Ok(GrowthRow { name, mode, interface, goal_seconds, action: action.to_owned() })
}

fn split_column(text: &str) -> Result<(&str, &str)> {
    let (column, rest) = text.split_once(' ').context("a column is missing")?;
    Ok((column, rest.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_rows_of_the_table_have_unique_names() {
        let mut names = BTreeSet::new();
        for row in parse(include_str!("table.txt")).unwrap().into_iter().flat_map(|fixture| fixture.rows) {
            assert!(names.insert(row.name.clone()), "{}", row.name);
        }
    }

    #[test]
    fn a_selected_row_keeps_only_the_changes_before_it() {
        let text =
            "== a 10 x\nchange cli b :\nread cli c :\nread cli d :\nchange cli e :\n== f 10 x\nread cli g :";
        let rows = select(parse(text).unwrap(), "cli_d").into_iter().flat_map(|fixture| fixture.rows);
        let kept: Vec<_> = rows.map(|row| (row.name, row.mode == RowMode::Setup)).collect();
        assert_eq!(kept, [("a_cli_b".to_owned(), true), ("a_cli_d".to_owned(), false)]);
    }
}
