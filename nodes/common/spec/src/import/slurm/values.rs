//! The values of Slurm's options: counts, times, memory, GPUs and signals.

use super::options::{SlurmOption, SlurmOptionError};

impl SlurmOption {
    pub fn invalid(&self, expected: &'static str) -> SlurmOptionError {
        SlurmOptionError::Invalid { option: self.clone(), expected }
    }

    /// Parses the value as a count of at least 1. For a range of nodes such as `2-4`, returns the minimum.
    pub fn count(&self) -> Result<u32, SlurmOptionError> {
        let range = self.value.split_once('-').filter(|_| self.name == "nodes");
        let count = range.map_or(self.value.as_str(), |(min, _)| min).parse().ok();
        count.filter(|count| *count > 0).ok_or_else(|| self.invalid("a whole number from 1"))
    }

    /// Parses the value as a time limit, and returns it in seconds, rounded up to whole minutes. 0 means no limit.
    pub fn parse_seconds(&self) -> Result<u64, SlurmOptionError> {
        if ["unlimited", "infinite", "-1"].contains(&self.value.to_lowercase().as_str()) {
            return Ok(0);
        }
        let minutes = self.value.parse::<u32>().ok().map(u64::from);
        // Round up to whole minutes, as Slurm does.
        let minutes = minutes.or_else(|| Some(clock_time(&self.value)?.div_ceil(60)));
        Ok(minutes.ok_or_else(|| self.invalid("minutes, or a time such as 01:30:00 or 2-00:00"))? * 60)
    }

    /// Parses the value as an amount of memory, whose default unit is MiB.
    pub fn parse_mebibytes(&self) -> Result<u64, SlurmOptionError> {
        let invalid = || self.invalid("an amount such as 500M or 16G");
        let digits = self.value.trim_end_matches(char::is_alphabetic);
        let number = u64::from(digits.parse::<u32>().map_err(|_| invalid())?);
        match self.value[digits.len()..].to_lowercase().as_str() {
            "k" | "kb" => Ok(number.div_ceil(1024)),
            "" | "m" | "mb" => Ok(number),
            "g" | "gb" => Ok(number << 10),
            "t" | "tb" => Ok(number << 20),
            _ => Err(invalid()),
        }
    }

    /// Returns whether `--distribution` takes the tasks round the nodes. Its further levels only bind tasks to cores.
    pub fn is_cyclic(&self) -> Result<bool, SlurmOptionError> {
        match self.value.split([':', ',']).next() {
            Some("cyclic") => Ok(true),
            Some("block" | "*") => Ok(false),
            _ => Err(self.invalid("`block` or `cyclic`")),
        }
    }

    /// Parses the GPU model and count in `[MODEL:]N`, or in `gpu[:MODEL][:N]` of `--gres`.
    pub fn parse_gpus(&self) -> Result<(Option<&str>, u32), SlurmOptionError> {
        let is_gres = self.name == "gres";
        let resources = self.value.split(',').filter(|one| !is_gres || !["", "none", "NONE"].contains(one));
        let mut of_gpus = resources.map(|one| one.trim_start_matches("gres:").split(':').collect::<Vec<_>>());
        if is_gres && of_gpus.clone().any(|parts| parts[0] != "gpu") {
            return Err(self.invalid("only `gpu`, since no other resource can be reserved"));
        }
        let Some(parts) = of_gpus.next() else { return Ok((None, 0)) };
        let found = match parts[usize::from(is_gres)..] {
            [] => Some((None, 1)),
            [one] => one.parse().ok().map(|count| (None, count)).or(is_gres.then_some((Some(one), 1))),
            [model, count] => count.parse().ok().map(|count| (Some(model), count)),
            _ => None,
        };
        found
            .filter(|_| of_gpus.next().is_none())
            .ok_or_else(|| self.invalid("a number of GPUs of one model"))
    }
}

/// Splits the value of `--export` at the commas outside of quotes. As in Slurm, the quotes stay part of a value.
pub fn split_exports(list: &str) -> impl Iterator<Item = &str> {
    let mut quote = None;
    let items = list.split(move |c: char| {
        match quote {
            Some(open) if c == open => quote = None,
            None if c == '"' || c == '\'' => quote = Some(c),
            _ => {}
        }
        c == ',' && quote.is_none()
    });
    items.filter(|item| !item.is_empty())
}

/// The signals of Linux, in the order of their numbers.
const SIGNAL_NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP \
    TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// The signal that announces a time limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitSignal {
    pub number: i32,
    pub seconds_before: u16,
    /// Whether the script gets the signal, and not the tasks of `srun`.
    pub is_for_script: bool,
}

impl LimitSignal {
    pub(super) const EXPECTED: &str = "a signal and up to 65535 seconds, such as USR1@300 or B:TERM@60";

    /// Reads `[{R|B}:]SIGNAL[@SECONDS]`. `R` concerns Slurm's reservations.
    pub fn parse(text: &str) -> Option<LimitSignal> {
        let text = text.to_ascii_uppercase();
        let (flags, rest) = text.split_once(':').unwrap_or(("", &text));
        let (signal, seconds) = rest.split_once('@').unwrap_or((rest, "60"));
        let (number, _) = (1..).zip(SIGNAL_NAMES.split(' ')).find(|(number, name)| {
            signal.trim_start_matches("SIG") == *name || signal.parse::<i32>() == Ok(*number)
        })?;
        let signal =
            LimitSignal { number, seconds_before: seconds.parse().ok()?, is_for_script: flags.contains('B') };
        flags.trim_matches(['R', 'B']).is_empty().then_some(signal)
    }
}

/// Parses `MM:SS`, `HH:MM:SS` or `DAYS-HH[:MM[:SS]]` into seconds, as Slurm does. Returns `None` for any other text.
pub fn clock_time(text: &str) -> Option<u64> {
    let numbers = text.split(['-', ':']).map(|part| part.parse::<u32>().ok()).collect::<Option<Vec<_>>>()?;
    let units: &[u64] =
        match (text.split(':').next()?.matches('-').count(), text.matches('-').count(), numbers.len()) {
            (1, 1, 2..=4) => &[86_400, 3600, 60, 1],
            (0, 0, 3) => &[3600, 60, 1],
            (0, 0, 2) => &[60, 1],
            _ => return None,
        };
    Some(numbers.into_iter().zip(units).map(|(number, unit)| u64::from(number) * unit).sum())
}

/// Rewrites the names of `sacctmgr`'s fields in lower case and in the short form of its headings, so that
/// `MaxSubmitJobsPerUser` becomes `maxsubmitpu`.
pub fn shorten_sacctmgr_names(names: &str) -> String {
    let parts = [
        ("peruser", "pu"),
        ("peraccount", "pa"),
        ("perjob", ""),
        ("duration", ""),
        ("submitjobs", "submit"),
        ("fairshare", "share"),
        ("qoslevel", "qos"),
    ];
    parts.iter().fold(names.to_lowercase(), |names, (long, short)| names.replace(long, short))
}
