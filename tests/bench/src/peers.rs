//! Compares Tidegate with HyperQueue, Slurm and Nomad. The Python program in `tests/bench/peers` drives them.

use std::{env, fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound, target_folder},
};

/// Runs the comparison, which prints its progress and the name of each peer that is missing.
pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Tidegate and its peers in turns; a ratio above 1 to a peer is in Tidegate's favour");
    let output = tempfile::NamedTempFile::new()?;
    let mut command = Command::new("python3");
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("peers/compare.py"));
    command.arg("--tidegate").arg(tidegate_tests::tidegate_binary()?);
    command.arg("--bench").arg(env::current_exe()?);
    command.arg("--tools").arg(target_folder()?.join("tools"));
    command.arg("--json").arg(output.path());
    let (status, machine) = MachineSpeed::around(|| command.status().context("cannot start python3"))?;
    ensure!(status.success(), "the comparison with the peers has failed: {status}");
    let figures: Vec<Value> = serde_json::from_slice(&fs::read(output.path())?)?;
    let figures = figures
        .iter()
        .map(|figure| parse_figure(figure).with_context(|| format!("unexpected figure {figure}")))
        .collect::<Result<Vec<_>>>()?;
    report.add("peers", figures, Some(&machine))
}

fn parse_figure(json: &Value) -> Option<BenchFigure> {
    let name = format!("peers_{}", json["name"].as_str()?);
    let unit = ["ratio", "bytes/run", "round trips"].into_iter().find(|unit| json["unit"] == *unit)?;
    let mut figure = BenchFigure::new(name, json["value"].as_f64()?, unit);
    if let Some(min) = json["at_least"].as_f64() {
        figure = figure.target(FigureBound::AtLeast(min));
    }
    if let Some(max) = json["below"].as_f64() {
        figure = figure.target(FigureBound::Below(max));
    }
    Some(
        json["context"]
            .as_object()?
            .iter()
            .fold(figure, |figure, (key, value)| figure.with(key, value.clone())),
    )
}
