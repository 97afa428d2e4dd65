//! Parses amounts with units. A unit can be part of a value (`4gb`, `1h30m`) or of its column's name (`memory_gb`).

use super::RowRefusal;
use super::fields::JobField;
use super::table::{TableCell, plain};
use super::values::{NO_DURATION, NO_NUMBER, Values, clock, no_value};

/// A unit: its name in reports, its plain spellings, and its size in seconds, MiB or items.
#[derive(Debug, PartialEq)]
pub(crate) struct ValueUnit(pub(crate) &'static str, &'static str, pub(crate) f64);

const HOURS: ValueUnit = ValueUnit("hours", "h hr hrs hour hours", 3600.0);
pub(crate) const DATES: ValueUnit = ValueUnit("dates", "date at utc", 1.0);
const TIMES: &[ValueUnit] = &[
    ValueUnit("seconds", "s sec secs second seconds", 1.0),
    ValueUnit("milliseconds", "ms millis milliseconds", 0.001),
    ValueUnit("minutes", "m min mins minute minutes", 60.0),
    HOURS,
    ValueUnit("days", "d day days", 86_400.0),
];
const MEMORY: &[ValueUnit] = &[
    ValueUnit("bytes", "b bytes", 1.0 / 1_048_576.0),
    ValueUnit("KiB", "k kb ki kib kbytes", 1.0 / 1024.0),
    ValueUnit("MiB", "m mb mi mib mbytes", 1.0),
    ValueUnit("GiB", "g gb gi gib gbytes", 1024.0),
    ValueUnit("TiB", "t tb ti tib tbytes", 1_048_576.0),
    ValueUnit("PiB", "p pb pi pib pbytes", 1_073_741_824.0),
];
/// The decimal memory units of Kubernetes, which distinguishes `4G` from `4Gi`.
const DECIMAL_MEMORY: &[ValueUnit] = &[
    ValueUnit("kB", "k", 1e3 / 1_048_576.0),
    ValueUnit("MB", "m", 1e6 / 1_048_576.0),
    ValueUnit("GB", "g", 1e9 / 1_048_576.0),
    ValueUnit("TB", "t", 1e12 / 1_048_576.0),
];
/// The unit `m` for memory. Kubernetes writes `1.1Gi`, which is not a whole number of bytes, as `1181116006400m`.
const MILLIBYTES: ValueUnit = ValueUnit("thousandths of a byte", "m", 1e-3 / 1_048_576.0);
const COUNTS: &[ValueUnit] =
    &[ValueUnit("thousandths", "m milli", 0.001), ValueUnit("K as 1024", "k", 1024.0)];

/// The unit name for a memory amount that cannot be used, since it could be in bytes, MiB or GiB.
pub(crate) const NO_UNIT: &str = "no unit";

/// Whether an amount is per job, per node or per CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Per {
    #[default]
    Job,
    Node,
    Cpu,
}

const PER: [(&str, Per); 8] = [
    ("perjob", Per::Job),
    ("pernode", Per::Node),
    ("perhost", Per::Node),
    ("perinstance", Per::Node),
    ("percpu", Per::Cpu),
    ("percore", Per::Cpu),
    ("perslot", Per::Cpu),
    ("pertask", Per::Cpu),
];

/// The unit of the bare numbers in a column, and what they are counted per.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Scale {
    pub(crate) unit: Option<&'static ValueUnit>,
    pub(crate) per: Per,
}

/// A value in seconds, MiB or items, with the name of the unit in which it was read.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ReadAmount {
    pub(crate) value: f64,
    pub(crate) unit: &'static str,
    pub(crate) per: Per,
}

fn units(field: JobField) -> &'static [ValueUnit] {
    use JobField::{Cpus, Duration, Eligible, End, Gpus, Limit, Memory, Nodes, ParallelCpus, Start, Submit};
    match field {
        Submit | Eligible | Start | End | Duration | Limit => TIMES,
        Memory => MEMORY,
        Nodes | ParallelCpus | Cpus | Gpus => COUNTS,
        _ => &[],
    }
}

fn find(units: &'static [ValueUnit], spelled: &str) -> Option<&'static ValueUnit> {
    units.iter().find(|unit| unit.1.split(' ').any(|spelling| spelling == spelled))
}

impl Scale {
    /// Parses a unit such as `min`, `GiB/node` or `per_cpu`. Returns `None` if `field` has no such unit.
    pub(crate) fn parse(field: JobField, text: &str) -> Option<Scale> {
        let mut text = plain(&text.replace('/', "per"));
        let mut per = Per::Job;
        let is_size = matches!(field, JobField::Cpus | JobField::Gpus | JobField::Memory);
        if let Some((keyword, found)) = PER.iter().find(|(keyword, _)| is_size && text.contains(keyword)) {
            text = text.replacen(keyword, "", 1);
            per = *found;
        }
        if text.is_empty() {
            return Some(Scale { unit: None, per });
        }
        let is_moment = (JobField::Submit..=JobField::End).contains(&field);
        let unit = find(units(field), &text).or_else(|| find(&[DATES], &text).filter(|_| is_moment))?;
        Some(Scale { unit: Some(unit), per })
    }

    /// Parses `cell` as a duration or a size. Returns `None` if the cell marks the value as missing or unlimited.
    pub(crate) fn read(
        self,
        field: JobField,
        cell: &TableCell<'_>,
        values: &mut Values,
    ) -> Result<Option<ReadAmount>, RowRefusal> {
        let is_time = matches!(field, JobField::Duration | JobField::Limit);
        if field == JobField::Gpus && (cell.text.contains(':') || cell.text.starts_with("gpu")) {
            return Ok(Some(ReadAmount { value: gres(&cell.text), unit: "", per: Per::Node }));
        }
        let (text, per) = self.split_per(field, &cell.text);
        let endless = ["unlimited", "partition_limit", "invalid", "infinite", "infinity"];
        if field == JobField::Limit && endless.iter().any(|keyword| keyword.eq_ignore_ascii_case(text)) {
            return Ok(None);
        }
        let (value, unit) = if is_time && text.contains(':') {
            let example = "3600` or `1-02:30:00";
            self.clock(field, text).ok_or_else(|| no_value(cell, NO_DURATION, "a duration", example))?
        } else if let Some(found) = with_units(field, cell, text, values)? {
            found
        } else {
            let Some(number) = values.parse_number(&cell.with(text))? else { return Ok(None) };
            match self.unit {
                Some(unit) => (number * unit.2, unit.0),
                None if is_time => (number, "seconds"),
                None if field == JobField::Memory => (0.0, NO_UNIT),
                None => (number, ""),
            }
        };
        match field {
            _ if is_time && value.abs() > 1e10 => {
                Err(no_value(cell, NO_DURATION, "a possible duration in seconds", "3600"))
            }
            _ if !is_time && value > f64::from(u32::MAX) => {
                Err(no_value(cell, NO_NUMBER, "a number below 4 billion", "8"))
            }
            // Many traces write -1 for unknown.
            _ if value < 0.0 && field != JobField::Duration => Ok(None),
            _ => Ok(Some(ReadAmount { value, unit, per })),
        }
    }

    /// Splits off the suffix that says what a value is counted per. Slurm writes `4000Mc` and `16Gn`; LSF writes
    /// `2/task`, and a host's name after a limit.
    fn split_per(self, field: JobField, text: &str) -> (&str, Per) {
        if let Some((amount, keyword)) = text.split_once('/') {
            match PER.iter().find(|(known, _)| known.strip_prefix("per") == Some(keyword)) {
                Some((_, per)) => return (amount, *per),
                None if field == JobField::Limit => return (amount, self.per),
                None => {}
            }
        }
        let ends = [('c', Per::Cpu), ('n', Per::Node), ('?', self.per)];
        let cut = ends.into_iter().find_map(|(end, per)| Some((text.strip_suffix(end)?, per)));
        cut.filter(|_| field == JobField::Memory).unwrap_or((text, self.per))
    }

    /// Parses a duration with colons, and returns its seconds and the name of its format. A limit such as `02:00` is
    /// read as hours and minutes, since two minutes would cut runs short.
    fn clock(self, field: JobField, text: &str) -> Option<(f64, &'static str)> {
        let text = text.replace(" days, ", "-").replace(" day, ", "-");
        if text.matches(':').count() > 1 {
            return Some((clock(&text)?, "hours:minutes:seconds"));
        }
        if text.contains('-') || self.unit.map_or(field == JobField::Limit, |unit| *unit == HOURS) {
            return Some((clock(&format!("{text}:00"))?, "hours:minutes"));
        }
        Some((clock(&text)?, "minutes:seconds"))
    }
}

/// Parses a value with units, such as `62.5G`, `3600 second(s)` or `1h30m`. Returns `None` if `text` is not of this
/// form.
fn with_units(
    field: JobField,
    cell: &TableCell<'_>,
    mut text: &str,
    values: &mut Values,
) -> Result<Option<(f64, &'static str)>, RowRefusal> {
    let mut found: Option<(f64, &'static str)> = None;
    while !text.is_empty() {
        let Some(at) = text.find(char::is_alphabetic).filter(|at| *at > 0) else { return Ok(None) };
        let (number, rest) = text.split_at(at);
        let (unit, rest) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        let decimal =
            kubernetes_memory_unit(unit).filter(|_| values.decimal_memory && field == JobField::Memory);
        let Some(unit) = decimal.or_else(|| find(units(field), &plain(unit))) else { return Ok(None) };
        let Some(number) = values.parse_number(&cell.with(number))? else { return Ok(None) };
        found = Some((found.map_or(0.0, |(sum, _)| sum) + number * unit.2, unit.0));
        text = rest;
    }
    Ok(found)
}

/// Returns the unit of a memory `suffix` that has a different meaning in Kubernetes, or `None` for other suffixes.
/// Kubernetes is the only format in which `m` differs from `M`.
fn kubernetes_memory_unit(suffix: &str) -> Option<&'static ValueUnit> {
    if suffix.trim() == MILLIBYTES.1 { Some(&MILLIBYTES) } else { find(DECIMAL_MEMORY, &plain(suffix)) }
}

/// Parses the number of GPUs per node as Slurm writes it: `gpu:2`, `gpu:a100:2`, `craynetwork:1,gpu` or
/// `gpu:2(IDX:0,3)`.
fn gres(text: &str) -> f64 {
    let mut gpus = 0.0;
    // Slurm writes `(null)` for an unknown model. Other parentheses list devices or sockets.
    for part in text.replace("(null)", "").split(',') {
        let part = part.split('(').next().unwrap_or_default().trim();
        let resource = part.trim_start_matches("gres:").trim_start_matches("gres/");
        let is_about_use = ["gpumem", "gpu_mem", "gpuutil"].iter().any(|name| resource.starts_with(*name));
        if resource.starts_with("gpu") && !is_about_use {
            let count = resource.rsplit([':', '=']).next().and_then(|count| count.parse::<u16>().ok());
            gpus += f64::from(count.unwrap_or(1));
        }
    }
    gpus
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_m_in_kubernetes_memory_means_thousandths_of_a_byte() {
        let mut values = Values::new(None, b',');
        values.decimal_memory = true;
        for (text, mib) in [("1181116006400m", 1126), ("1000M", 953), ("1000Mi", 1000)] {
            let cell = TableCell { line: 1, column: "memory", text: text.into() };
            let amount = Scale::default().read(JobField::Memory, &cell, &mut values).ok().flatten();
            assert_eq!(amount.map(|amount| amount.value as u64), Some(mib), "{text}");
        }
    }

    #[test]
    fn device_lists_and_gpu_memory_do_not_count_as_gpus() {
        for text in [
            "gpu:a100:2(IDX:0,3)",
            "gpu:2(S:0-1)",
            "gpu:(null):2(IDX:0-1)",
            "gpu:2,gpumem:16000",
            "gres/gpu=2",
        ] {
            assert_eq!(gres(text), 2.0, "{text}");
        }
        assert_eq!(gres("craynetwork:1,gpu"), 1.0);
    }
}
