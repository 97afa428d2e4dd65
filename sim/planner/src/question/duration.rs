//! Times as people write them, such as `90s`, `10min`, `1h30min` or `2d`.

use tidegate_sim_base::Micros;

/// The units and their seconds, the longest first. Minutes may also be written `m`.
const UNITS: [(&str, u64); 4] = [("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1)];

/// Reads a time; `None` if it is none, or is 0.
pub(super) fn read(text: &str) -> Option<Micros> {
    let (mut rest, mut seconds, mut units) = (text, 0_u64, UNITS.iter());
    while !rest.is_empty() {
        let (number, more) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let (unit, more) = more.split_at(more.find(|c: char| c.is_ascii_digit()).unwrap_or(more.len()));
        // Each unit may come once, the longest first.
        let (_, factor) = units.find(|(name, _)| *name == unit || (unit == "m" && *name == "min"))?;
        seconds = seconds.checked_add(number.parse::<u64>().ok()?.checked_mul(*factor)?)?;
        rest = more;
    }
    (seconds > 0).then_some(Micros(seconds.checked_mul(1_000_000)?))
}

/// Writes a time as [`read`] reads it, without parts of a second.
pub(super) fn write(span: Micros) -> String {
    let (mut rest, mut text) = (span.0 / 1_000_000, String::new());
    for (unit, seconds) in UNITS {
        if rest >= seconds {
            text.push_str(&format!("{}{unit}", rest / seconds));
            rest %= seconds;
        }
    }
    if text.is_empty() { "0s".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_written() {
        for (text, seconds, written) in [
            ("90s", 90, "1min30s"),
            ("10m", 600, "10min"),
            ("10min", 600, "10min"),
            ("1h30m", 5_400, "1h30min"),
            ("2d", 172_800, "2d"),
        ] {
            assert_eq!(read(text), Some(Micros::seconds(seconds)), "{text}");
            assert_eq!(write(Micros::seconds(seconds)), written);
        }
        for text in ["", "0s", "h", "10", "5min1h", "1.5h", "soon", "99999999999999999999s"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
