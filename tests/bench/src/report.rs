//! Prints measured figures and stores them as JSON.

use std::{collections::BTreeMap, env, fs, path::PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::machine::MachineSpeed;

#[derive(Debug, Clone)]
pub(crate) struct BenchFigure {
    name: String,
    value: f64,
    unit: &'static str,
    context: Value,
    target: Option<FigureBound>,
}

/// The target value of a figure.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FigureBound {
    AtLeast(f64),
    Below(f64),
}

impl FigureBound {
    fn verdict(self, value: f64) -> String {
        let (met, label, bound) = match self {
            FigureBound::AtLeast(min) => (value >= min, "at least", min),
            FigureBound::Below(max) => (value < max, "below", max),
        };
        format!("{} (target: {label} {bound})", if met { "met" } else { "MISSED" })
    }
}

impl BenchFigure {
    pub(crate) fn new(name: impl Into<String>, value: f64, unit: &'static str) -> BenchFigure {
        BenchFigure { name: name.into(), value, unit, context: json!({}), target: None }
    }

    /// Sets the target value.
    pub(crate) fn target(mut self, target: FigureBound) -> BenchFigure {
        self.target = Some(target);
        self
    }

    /// Adds a detail to the figure's `context`.
    pub(crate) fn with(mut self, key: &str, value: impl Into<Value>) -> BenchFigure {
        self.context[key] = value.into();
        self
    }

    fn print(&self) {
        let verdict = self.target.map(|target| target.verdict(self.value)).unwrap_or_default();
        println!("  {:38} {:>10} {:16} {verdict}", self.name, shown(self.value), self.unit);
    }

    fn json(&self) -> Value {
        json!({ "name": self.name, "value": self.value, "unit": self.unit, "context": self.context })
    }
}

/// Prints and stores figures, and remembers their values for [`ratios`].
pub(crate) struct BenchReport {
    folder: PathBuf,
    known: BTreeMap<String, f64>,
}

impl BenchReport {
    /// Figures are stored in the folder `bench` in cargo's target folder.
    pub(crate) fn new() -> Result<BenchReport> {
        let folder = target_folder()?.join("bench");
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        println!("writing results to {}", folder.display());
        Ok(BenchReport { folder, known: BTreeMap::new() })
    }

    /// Prints the title of the next measurement.
    pub(crate) fn title(&self, title: &str) {
        println!("\n{title}");
    }

    /// Prints why a measurement is skipped.
    pub(crate) fn skipped(&self, name: &str, reason: &str) {
        println!("  skipped: {name}: {reason}");
    }

    /// Prints figures and writes them to `NAME.json`.
    pub(crate) fn add(
        &mut self,
        name: &str,
        figures: Vec<BenchFigure>,
        machine: Option<&MachineSpeed>,
    ) -> Result<()> {
        for figure in &figures {
            figure.print();
            self.known.insert(figure.name.clone(), figure.value);
        }
        if let Some(machine) = machine {
            println!("  {:38} {}", "", machine.line());
        }
        let list: Vec<Value> = figures
            .into_iter()
            .map(|figure| match machine {
                Some(machine) => figure.with("machine", machine.context()).json(),
                None => figure.json(),
            })
            .collect();
        self.write(name, list)
    }

    /// Writes figures that were printed as a table to `NAME.json`, and prints only those with a target.
    pub(crate) fn add_tabulated(&self, name: &str, figures: Vec<BenchFigure>) -> Result<()> {
        figures.iter().filter(|figure| figure.target.is_some()).for_each(BenchFigure::print);
        self.write(name, figures.iter().map(BenchFigure::json).collect())
    }

    fn write(&self, name: &str, list: Vec<Value>) -> Result<()> {
        let path = self.folder.join(format!("{name}.json"));
        fs::write(&path, format!("{:#}\n", Value::from(list)))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    fn known(&self, name: &str) -> Option<f64> {
        self.known.get(name).copied()
    }
}

fn shown(value: f64) -> String {
    match value.abs() {
        large if large >= 100.0 => format!("{value:.0}"),
        middling if middling >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Cargo's target folder: `CARGO_TARGET_DIR`, or else the folder that contains this
/// program as `PROFILE/tidegate-bench`.
pub(crate) fn target_folder() -> Result<PathBuf> {
    if let Some(folder) = env::var_os("CARGO_TARGET_DIR") {
        return Ok(PathBuf::from(folder));
    }
    let program = env::current_exe().context("cannot find the path of this program")?;
    program.ancestors().nth(2).map(PathBuf::from).context("this program is not in cargo's target directory")
}

/// Compares Tidegate with the other measurements of this run.
pub(crate) fn ratios(report: &mut BenchReport) -> Result<()> {
    const PAIRS: [(&str, &str, &str, Option<FigureBound>); 4] = [
        ("array_vs_bare_loop", "array_10000", "bare_loop", Some(FigureBound::AtLeast(0.6))),
        ("array_vs_bare_loop_reusing", "array_10000", "bare_loop_reusing", Some(FigureBound::AtLeast(0.85))),
        ("array_vs_bare_spawn_2_threads", "array_10000", "bare_spawn_2_threads", None),
        ("array_cpu_vs_bare_loop_reusing", "array_10000_cpu", "bare_loop_reusing_cpu", None),
    ];
    report.title("Compared with the other measurements of this run");
    let mut figures = Vec::new();
    for (name, ours, theirs, target) in PAIRS {
        match (report.known(ours), report.known(theirs)) {
            (Some(a), Some(b)) => {
                let figure = BenchFigure::new(name, a / b, "ratio").with("of", ours).with("to", theirs);
                figures.push(BenchFigure { target, ..figure });
            }
            (_, None) => report.skipped(name, &format!("{theirs} was not measured in this run")),
            (None, _) => report.skipped(name, &format!("{ours} was not measured in this run")),
        }
    }
    report.add("ratios", figures, None)
}
