//! The time to submit a run whose code folder has 100,000 new small files.

pub(crate) mod download;

use std::{fs, time::Instant};

use anyhow::Result;

use crate::{
    machine::MachineSpeed,
    report::{BenchFigure, BenchReport, FigureBound},
    server::{MeasuredServer, POOL},
};

const FILES: u32 = 100_000;
const FILES_IN_FOLDER: u32 = 1_000;

pub(crate) fn measure(report: &mut BenchReport) -> Result<()> {
    report.title("Submitting a directory of 100,000 new small files");
    let server = MeasuredServer::start()?;
    server.make_pool_without_quota()?;
    let yaml = format!("command: ls\ncompute: {POOL}\ncode: src\n");
    let file = server.cluster.job(&yaml)?;
    let code = std::path::Path::new(&file).with_file_name("src");
    for number in 0..FILES {
        let folder = code.join(format!("part-{}", number / FILES_IN_FOLDER));
        if number.is_multiple_of(FILES_IN_FOLDER) {
            fs::create_dir_all(&folder)?;
        }
        fs::write(folder.join(format!("{number}.txt")), format!("sample {number}\n").repeat(50))?;
    }
    let submit = |name: &str| -> Result<f64> {
        let started = Instant::now();
        server.cluster.tidegate(["submit", &file, "--name", name])?.succeeded()?;
        Ok(started.elapsed().as_secs_f64())
    };
    let (new, machine) = MachineSpeed::around(|| submit("new"))?;
    let figures = vec![
        BenchFigure::new("submit_100000_new_files", new, "s").target(FigureBound::Below(15.0)),
        BenchFigure::new("submit_100000_known_files", submit("known")?, "s"),
    ];
    report.add("small_files", figures, Some(&machine))
}
