//! The verdict on a simulation: kept, crashed, stuck or wrong.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SimulationVerdict {
    /// Every promise was kept.
    Kept,
    /// The core panicked.
    Crashed { message: String },
    /// After all faults ended, something did not finish in time.
    Stuck {
        /// Descriptions of what is unfinished, and since when.
        what: Vec<String>,
    },
    /// A promise was broken.
    Wrong { broken: Vec<String> },
}

impl SimulationVerdict {
    /// Returns the process exit code for this verdict: 0 if kept, 127 if crashed, 128 if stuck, and 129 if wrong.
    pub fn exit_code(&self) -> i32 {
        match self {
            SimulationVerdict::Kept => 0,
            SimulationVerdict::Crashed { .. } => 127,
            SimulationVerdict::Stuck { .. } => 128,
            SimulationVerdict::Wrong { .. } => 129,
        }
    }

    pub fn is_kept(&self) -> bool {
        *self == SimulationVerdict::Kept
    }

    /// Returns a text that identifies the failure: its kind, and the title of the first check that failed.
    pub fn signature(&self) -> String {
        let name = |lines: &[String]| {
            let first = lines.first().map_or("", String::as_str);
            first.split(':').next().unwrap_or_default().to_owned()
        };
        match self {
            SimulationVerdict::Kept => "kept".into(),
            SimulationVerdict::Crashed { message } => {
                format!("crashed {}", message.lines().next().unwrap_or_default())
            }
            SimulationVerdict::Stuck { what } => format!("stuck {}", name(what)),
            SimulationVerdict::Wrong { broken } => format!("wrong {}", name(broken)),
        }
    }
}

impl fmt::Display for SimulationVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, title: &str, lines: &[String]| {
            write!(f, "{title}")?;
            lines.iter().try_for_each(|line| write!(f, "\n  {line}"))
        };
        match self {
            SimulationVerdict::Kept => f.write_str("every promise was kept"),
            SimulationVerdict::Crashed { message } => write!(f, "CRASHED: {message}"),
            SimulationVerdict::Stuck { what } => list(f, "STUCK:", what),
            SimulationVerdict::Wrong { broken } => list(f, "WRONG:", broken),
        }
    }
}
