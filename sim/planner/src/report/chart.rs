//! Renders charts as SVG. The SVG holds only the shapes: labels are ordinary text of the page, which stays readable on
//! a narrow screen.

use std::fmt::Write;

use tidegate_scheduler::time::WallMicros;
use time::OffsetDateTime;

use super::text::{number, span};
use crate::study::PoolSupply;

/// The maximum number of points in a line. More could not be told apart.
const POINTS: usize = 240;
const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 200.0;
/// The multiple of the node limit at which demand is clipped, since everything else would otherwise look flat.
const MAX_TIMES: f64 = 3.0;

/// Renders a chart of a pool's demand over time, with its nodes and its limit.
pub(super) fn supply(supply: &PoolSupply, begins: Option<WallMicros>) -> String {
    let demand: Vec<f64> =
        supply.running.iter().zip(&supply.waiting).map(|(one, other)| one + other).collect();
    let [nodes, running, demand] = [&supply.nodes, &supply.running, &demand].map(|values| shorten(values));
    let max = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
    let limit = supply
        .within_quota
        .map_or(f64::from(supply.max_nodes), |quota| f64::from(supply.max_nodes).min(quota as f64));
    let needed = max(&demand).max(max(&nodes));
    let top = round_up(needed.min(limit.max(max(&nodes)) * MAX_TIMES).max(1.0));
    let mut svg = format!(
        r#"<svg viewBox="0 0 {WIDTH} {HEIGHT}" preserveAspectRatio="none" role="img" aria-label="Demand and nodes of pool {} over time">"#,
        super::page::escape(&supply.pool)
    );
    let mut area = |class: &str, values: &[f64]| {
        let path = line(values, top);
        let _ = write!(svg, r#"<path class="{class}" d="M0 {HEIGHT}L{}L{WIDTH} {HEIGHT}Z"/>"#, &path[1..]);
    };
    area("waiting", &demand);
    area("running", &running);
    let _ = write!(svg, r#"<path class="nodes" d="{}"/>"#, line(&nodes, top));
    if limit <= top {
        let at = height(limit, top);
        let _ = write!(svg, r#"<path class="limit" d="M0 {at:.1}L{WIDTH} {at:.1}"/>"#);
    }
    svg.push_str("</svg>");
    let length = supply.every_seconds * supply.nodes.len() as f64;
    let begins = begins.map(|begins| WallMicros(begins.0.saturating_add((supply.from_seconds * 1e6) as u64)));
    let times: String = (0..5)
        .map(|part| format!("<span>{}</span>", moment(begins, length * f64::from(part) / 4.0, length)))
        .collect();
    let cut = if needed > top {
        format!("<p class=\"note\">The chart is cut: demand rises to {} nodes.</p>", number(needed.round()))
    } else {
        String::new()
    };
    format!(
        "<div class=\"chart\"><div class=\"high\"><span>{}</span><span>{}</span><span>0</span></div>{svg}<div class=\"long\">{times}</div></div>{cut}",
        number(top),
        number(top / 2.0)
    )
}

/// Renders a stacked bar whose parts have the CSS classes `part0`, `part1` and so on. `whole` is the value of the full
/// width.
pub(super) fn bar(parts: &[f64], whole: f64) -> String {
    let mut svg = String::from(
        r#"<svg class="bar" viewBox="0 0 1000 10" preserveAspectRatio="none" aria-hidden="true">"#,
    );
    let mut from = 0.0;
    for (at, part) in parts.iter().enumerate() {
        let width = part / whole.max(f64::MIN_POSITIVE) * WIDTH;
        if width > 0.0 {
            let _ = write!(svg, r#"<rect class="part{at}" x="{from:.1}" width="{width:.1}" height="10"/>"#);
        }
        from += width;
    }
    svg + "</svg>"
}

/// Averages neighbouring `values` so that at most `POINTS` points are left.
fn shorten(values: &[f64]) -> Vec<f64> {
    let each = values.len().div_ceil(POINTS).max(1);
    values.chunks(each).map(|chunk| chunk.iter().sum::<f64>() / chunk.len() as f64).collect()
}

fn height(value: f64, top: f64) -> f64 {
    HEIGHT - value.min(top) / top * HEIGHT
}

fn line(values: &[f64], top: f64) -> String {
    let step = WIDTH / (values.len().max(2) - 1) as f64;
    let mut path = String::new();
    for (at, value) in values.iter().enumerate() {
        let _ = write!(
            path,
            "{}{:.1} {:.1}",
            if at == 0 { 'M' } else { 'L' },
            at as f64 * step,
            height(*value, top)
        );
    }
    if values.len() == 1 {
        let _ = write!(path, "L{WIDTH} {:.1}", height(values[0], top));
    }
    if path.is_empty() { "M0 0".to_owned() } else { path }
}

/// Rounds `value` up to the next number that reads well on an axis.
fn round_up(value: f64) -> f64 {
    let mut step = 1.0;
    loop {
        for times in [1.0, 2.0, 4.0, 6.0, 8.0] {
            if value <= step * times {
                return step * times;
            }
        }
        step *= 10.0;
    }
}

/// Formats an axis label for the moment `seconds` after `begins`: a date or time of day, or the time since the first
/// job if `begins` is `None`. `length` is the length of the axis in seconds.
fn moment(begins: Option<WallMicros>, seconds: f64, length: f64) -> String {
    let is_long = length >= 2.0 * 86_400.0;
    let date = begins.and_then(|begins| {
        OffsetDateTime::from_unix_timestamp((begins.0 / 1_000_000) as i64 + seconds as i64).ok()
    });
    match date {
        Some(date) if is_long => format!("{}-{:02}-{:02}", date.year(), u8::from(date.month()), date.day()),
        Some(date) => format!("{:02}:{:02}", date.hour(), date.minute()),
        None if is_long => format!("day {:.0}", seconds / 86_400.0),
        None => span(seconds),
    }
}
