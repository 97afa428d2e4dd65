//! Formats figures as text, for tables and pages.

use super::{SeedBand, Unit};
pub use tidegate_scheduler::duration::rounded_span as span;

/// Formats `value` with its `unit`, such as `1h05m`, `$1,240` or `62 %`.
pub fn value(unit: Unit, value: f64) -> String {
    match unit {
        Unit::Seconds => span(value),
        Unit::Hours => format!("{} h", number(value)),
        Unit::Dollars if value < 0.0 => format!("-${}", number(-value)),
        Unit::Dollars if (0.000_05..0.005).contains(&value) => format!("${value:.4}"),
        Unit::Dollars => format!("${}", number(value)),
        Unit::Part if (0.000_5..0.01).contains(&value) => format!("{:.1} %", value * 100.0),
        Unit::Part => format!("{:.0} %", value * 100.0),
        Unit::Count => number(value.round()),
        Unit::Times => format!("{value:.1}"),
    }
}

/// Formats `band` as its median, followed by its range in brackets unless both ends of the range format alike.
pub fn band(unit: Unit, band: &SeedBand) -> String {
    let at_least = if band.at_least { "at least " } else { "" };
    let [low, middle, high] = [band.p5, band.p50, band.p95].map(|figure| value(unit, figure));
    if low == high { format!("{at_least}{middle}") } else { format!("{at_least}{middle} ({low} to {high})") }
}

/// Formats `difference` with its sign and `unit`.
pub fn difference(unit: Unit, difference: f64) -> String {
    match difference {
        0.0 => "0".to_owned(),
        less if less < 0.0 => format!("-{}", value(unit, -less)),
        more => format!("+{}", value(unit, more)),
    }
}

/// Formats `value` with thousands separators. A number below 100 that is not whole keeps two decimals.
pub fn number(value: f64) -> String {
    let decimals = if value.fract() == 0.0 || value.abs() >= 100.0 { 0 } else { 2 };
    let text = format!("{:.decimals$}", value.abs());
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let mut grouped = String::new();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    let sign = if value < 0.0 && text.contains(|c: char| ('1'..='9').contains(&c)) { "-" } else { "" };
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{sign}{grouped}{point}{fraction}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_units() {
        let written = [
            (Unit::Seconds, 3900.0, "1h05m"),
            (Unit::Seconds, 0.44, "0.4s"),
            (Unit::Seconds, 0.0, "0s"),
            (Unit::Dollars, 1_234_567.8, "$1,234,568"),
            (Unit::Dollars, -0.5, "-$0.50"),
            (Unit::Count, 999.0, "999"),
            (Unit::Part, 0.617, "62 %"),
            (Unit::Hours, 12.345, "12.35 h"),
        ];
        for (unit, figure, text) in written {
            assert_eq!(value(unit, figure), text);
        }
        assert_eq!(difference(Unit::Seconds, -61.0), "-1m01s");
        assert_eq!(difference(Unit::Dollars, 20.0), "+$20");
    }

    #[test]
    fn a_band_shows_a_range_only_if_its_values_differ() {
        let waits = SeedBand { p5: 60.0, p50: 90.0, p95: 130.0, at_least: true };
        assert_eq!(band(Unit::Seconds, &waits), "at least 1m30s (1m00s to 2m10s)");
        assert_eq!(band(Unit::Count, &SeedBand { p5: 3.0, p50: 3.0, p95: 3.0, at_least: false }), "3");
    }
}
