//! Finds the columns of `sacct --noheader` by their values.

use super::TraceError;
use super::dates::parse_date;
use super::values::clock;
use tidegate_scheduler::sorting::CompactSort;

/// What the values of a column look like.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueShape {
    Date,
    Clock,
    Resources,
    State,
    Number,
    Text,
}

fn shape(text: &str) -> ValueShape {
    const STATES: [&str; 8] =
        ["COMPLETED", "FAILED", "CANCELLED", "TIMEOUT", "RUNNING", "PENDING", "OUT_OF_ME", "NODE_FAIL"];
    match text {
        _ if text.contains('T') && parse_date(text, None).is_ok() => ValueShape::Date,
        _ if (text.matches(':').count() == 2 && clock(text).is_some()) || text == "UNLIMITED" => {
            ValueShape::Clock
        }
        _ if text.contains("cpu=") || text.starts_with("billing=") => ValueShape::Resources,
        _ if STATES.iter().any(|state| text.starts_with(state)) => ValueShape::State,
        _ if text.parse::<u32>().is_ok() => ValueShape::Number,
        _ => ValueShape::Text,
    }
}

/// Infers the column names from the values in `lines`. Returns `None` if the lines do not begin with an `sacct` job,
/// and an error if they do but the columns cannot be identified.
pub(crate) fn infer_sacct_names(lines: &[Vec<u8>]) -> Result<Option<Vec<String>>, TraceError> {
    let lines: Vec<_> = lines.iter().map(|line| String::from_utf8_lossy(line)).collect();
    let rows = lines.iter().filter(|line| !line.trim().is_empty()).map(|line| {
        if line.contains('|') { line.split('|').collect() } else { line.split_whitespace().collect() }
    });
    let mut rows: Vec<Vec<&str>> = rows.collect();
    let Some(first) = rows.first() else { return Ok(None) };
    let is_job = first[0].starts_with(|c: char| c.is_ascii_digit()) && !first[0].contains([',', ';', ':']);
    if !is_job || !first.iter().any(|text| matches!(shape(text), ValueShape::Date | ValueShape::State)) {
        return Ok(None);
    }
    let width = first.len();
    let line = first.join("|");
    rows.retain(|row| row.len() == width);
    let problem = "this looks like `sacct --noheader`, and its values do not tell which column is which; give the list \
                   of `sacct -o`, such as `--columns JobID,Submit,Start,Elapsed,NCPUS`";
    names(&rows, width).map(Some).ok_or_else(|| TraceError::at(1, problem).with_row(line.as_bytes()))
}

fn names(rows: &[Vec<&str>], width: usize) -> Option<Vec<String>> {
    let shape_of = |at: usize| rows.iter().map(|row| shape(row[at])).find(|shape| *shape != ValueShape::Text);
    let all =
        |wanted: Option<ValueShape>| (1..width).filter(|at| shape_of(*at) == wanted).collect::<Vec<_>>();
    let [dates, mut clocks, mut lists, states] =
        [ValueShape::Date, ValueShape::Clock, ValueShape::Resources, ValueShape::State]
            .map(|shape| all(Some(shape)));
    // Tell similar columns apart by their sums: jobs run for less than their time limit, and are allocated at least
    // what they request.
    let seconds = |at: usize| rows.iter().map(move |row| clock(row[at]).unwrap_or(1e12));
    clocks.compact_sort_by_key(|at| seconds(*at).sum::<f64>() as u64);
    let cpus = |text: &str| text.split("cpu=").nth(1)?.split(',').next()?.parse::<u32>().ok();
    let complete: Vec<&Vec<&str>> =
        rows.iter().filter(|row| lists.iter().all(|at| !row[*at].is_empty())).collect();
    lists.compact_sort_by_key(|at| {
        complete.iter().filter_map(|row| cpus(row[*at])).map(u64::from).sum::<u64>()
    });
    let ends = match (&dates[..], clocks.first()) {
        ([.., start, end], Some(elapsed)) => rows.iter().any(|row| {
            let [start, end] =
                [start, end].map(|at| parse_date(row[*at], None).ok().map(|date| date.micros / 1_000_000));
            let span = end.zip(start).map(|(end, start)| (end - start) as f64);
            span.is_some_and(|span| span > 0.0 && Some(span) == clock(row[*elapsed]))
        }),
        _ => false,
    };
    let (moments, spans): (&[&str], &[&str]) = match (dates.len(), clocks.len(), ends) {
        (_, 3.., _) | (..=1, 0, _) => return None,
        (1, ..) => (&["Submit"], &["Elapsed", "Timelimit"]),
        (2, 0, _) | (2, _, true) => (&["Start", "End"], &["Elapsed", "Timelimit"]),
        (2, ..) => (&["Submit", "Start"], &["Elapsed", "Timelimit"]),
        (3, 0, _) | (3, _, true) => (&["Submit", "Start", "End"], &["Elapsed", "Timelimit"]),
        (3, 2, false) => (&["Submit", "Eligible", "Start"], &["Elapsed", "Timelimit"]),
        (4, _, true) => (&["Submit", "Eligible", "Start", "End"], &["Elapsed", "Timelimit"]),
        (4, ..=1, false) => (&["Submit", "Eligible", "Start", "End"], &["Timelimit"]),
        _ => return None,
    };
    let resources: &[&str] = match lists.len() {
        1 => &["AllocTRES"],
        2 => &["ReqTRES", "AllocTRES"],
        // Without a TRES column, a bare number could mean either nodes or CPUs.
        _ => return None,
    };
    let mut names: Vec<String> = (1..=width).map(|number| format!("#{number}")).collect();
    // Text columns can be identified only by their positions in the `sacct` command that the manual gives.
    let texts = if dates.first() == Some(&4) && width >= 13 { vec![1, 2, 3] } else { Vec::new() };
    let found: [(Vec<usize>, &[&str]); 6] = [
        (vec![0], &["JobID"]),
        (texts, &["User", "Account", "Partition"]),
        (dates, moments),
        (clocks, spans),
        (lists, resources),
        (states, &["State"]),
    ];
    for (columns, known) in found {
        columns.into_iter().zip(known).for_each(|(at, name)| names[at] = (*name).to_owned());
    }
    Some(names)
}
