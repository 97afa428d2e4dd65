//! A server with the input of one size, on which rows are executed and measured.

use std::{
    collections::BTreeMap,
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::Value;
use tidegate_tests::light_agents::{JoinedMachines, LightAgents};

use super::table::{GrowthRow, RowInterface, RowMode};
use crate::{connection::Connection, cpu, server::MeasuredServer};

/// The names under which rows call the program.
const PROGRAMS: &str =
    "tidegate squeue sacct scancel sinfo scontrol sshare sprio sacctmgr sreport seff sstat";
/// The number of repetitions of `<<...>>` in one request.
const BATCH: usize = 1000;
/// A server that uses less than a tenth of this time is idle. History is written 100 ms after a change.
const IDLE_SPAN: Duration = Duration::from_millis(150);
/// The number of such spans for which the work that a change leaves behind is awaited.
const MAX_SPANS: usize = 40;
/// Evaluates an expression, and prints its CPU time without that of the imports, and the length of its result.
const PYTHON: &str = "\
import resource, sys, tidegate
if 'frame' in sys.argv[1]: import pandas
cpu = lambda: sum(sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
client = tidegate.Client()
client.whoami()
before = cpu()
result = eval(sys.argv[1])
print(cpu() - before, len(result.to_csv() if hasattr(result, 'to_csv') else str(list(result) if isinstance(result, list) else result)))";

#[derive(Clone, Copy)]
pub(super) struct RowCost {
    /// The CPU time of the controller, the agents and the keepers.
    pub(super) server: Duration,
    /// The CPU time of the commands or of Python. `None` for plain requests.
    pub(super) client: Option<Duration>,
    /// The size of the result, which shows whether a row has found its input.
    pub(super) output_bytes: usize,
}

impl RowCost {
    pub(super) fn min(self, other: RowCost) -> RowCost {
        RowCost { server: self.server.min(other.server), client: self.client.min(other.client), ..self }
    }
}

pub(super) struct GrowthScene {
    agents: Vec<LightAgents>,
    server: MeasuredServer,
    connection: Connection,
    size: u64,
    chance: StdRng,
    python: Option<PathBuf>,
}

impl GrowthScene {
    pub(super) fn start(size: u64, seed: u64, python: Option<PathBuf>) -> Result<GrowthScene> {
        let server = MeasuredServer::start()?;
        let program = PathBuf::from(server.cluster.command().get_program());
        fs::create_dir(server.file("work"))?;
        fs::create_dir(server.file("bin"))?;
        for name in PROGRAMS.split(' ') {
            symlink(&program, server.file("bin").join(name))?;
        }
        let connection = server.connect();
        let chance = StdRng::seed_from_u64(seed);
        Ok(GrowthScene { agents: Vec::new(), server, connection, size, chance, python })
    }

    pub(super) fn measure(&mut self, row: &GrowthRow) -> Result<RowCost> {
        let before = self.read_cpu_times()?;
        let done = self.execute(row).with_context(|| format!("{} at the size {}", row.name, self.size));
        let (client, output_bytes) = done?;
        if matches!(row.mode, RowMode::Setup | RowMode::Change) {
            self.wait_until_idle()?;
        }
        Ok(RowCost { server: self.cpu_time_since(&before)?, client, output_bytes })
    }

    /// Returns the CPU time of the client, and the size of its result.
    fn execute(&mut self, row: &GrowthRow) -> Result<(Option<Duration>, usize)> {
        let action = row.action.replace("{n}", &self.size.to_string());
        match row.interface {
            RowInterface::Shell => {
                let mut shell = self.command(Path::new("/bin/sh"));
                shell.args(["-ec", &self.fill(&action, 0)]);
                let before = cpu::children_micros();
                let output = run(&mut shell)?;
                Ok((Some(Duration::from_micros(cpu::children_micros() - before)), output.len()))
            }
            RowInterface::Python | RowInterface::PythonAlone => {
                let mut python = self.command(self.python.as_ref().context("Python is not installed")?);
                python.env("PYTHONPATH", Path::new(env!("CARGO_MANIFEST_DIR")).join("../../python"));
                if row.interface == RowInterface::PythonAlone {
                    python.env("PATH", "").env("TIDEGATE_TOKEN", self.server.cluster.token()?);
                }
                let output = String::from_utf8(run(python.args(["-c", PYTHON, &self.fill(&action, 0)]))?)?;
                let last = output.lines().last().and_then(|line| line.split_once(' '));
                let (seconds, bytes) = last.with_context(|| format!("unexpected output: {output}"))?;
                Ok((Some(Duration::from_secs_f64(seconds.parse()?)), bytes.parse()?))
            }
            RowInterface::Rest | RowInterface::Portal => {
                let mut bytes = 0;
                for template in action.split(" ; ") {
                    for request in self.expand(template.trim()) {
                        bytes += self.send(&request, row.interface)?;
                    }
                }
                Ok((None, bytes))
            }
            RowInterface::Agents => {
                let machines = JoinedMachines::join(&self.server.cluster, &action, self.size as usize)?;
                self.agents.push(LightAgents::start(machines)?);
                let path = format!("/pools/{action}");
                tidegate_tests::wait::until("the nodes to be idle", || {
                    Ok((self.connection.get(&path)?["nodes"]["idle"] == self.size).then_some(()))
                })?;
                Ok((None, 0))
            }
        }
    }

    fn command(&self, program: &Path) -> Command {
        let path = format!("{}:{}", self.server.file("bin").display(), env::var("PATH").unwrap_or_default());
        let mut command = self.server.cluster.home().command(program);
        command.env("TIDEGATE_SERVER", self.server.cluster.url()).env("PATH", path);
        command.current_dir(self.server.file("work")).stdin(Stdio::null());
        command
    }

    /// Returns the requests that `template` stands for.
    fn expand(&mut self, template: &str) -> Vec<String> {
        let numbers: Vec<u64> = (1..=self.size).collect();
        if let Some((head, rest)) = template.split_once("<<")
            && let Some((item, tail)) = rest.split_once(">>")
        {
            let to_request = |batch: &[u64]| {
                let items: Vec<String> = batch.iter().map(|number| self.fill(item, *number)).collect();
                format!("{head}{}{tail}", items.join(","))
            };
            numbers.chunks(BATCH).map(to_request).collect()
        } else if template.contains("{i}") {
            numbers.into_iter().map(|number| self.fill(template, number)).collect()
        } else {
            vec![self.fill(template, 0)]
        }
    }

    /// Replaces the placeholders for the item `number` and for random numbers.
    fn fill(&mut self, template: &str, number: u64) -> String {
        let previous = number.saturating_sub(1);
        let mut text = template.replace("{i}", &number.to_string()).replace("{i-1}", &previous.to_string());
        for (placeholder, range) in [("{random}", 1000..100_000_u32), ("{digit}", 0..10)] {
            while text.contains(placeholder) {
                text = text.replacen(placeholder, &self.chance.random_range(range.clone()).to_string(), 1);
            }
        }
        text
    }

    /// Sends `[METHOD] PATH [BODY]`, and returns the size of the responses.
    fn send(&self, request: &str, interface: RowInterface) -> Result<usize> {
        let (method, rest) =
            if request.starts_with('/') { None } else { request.split_once(' ') }.unwrap_or(("GET", request));
        let (path, body) = rest.split_once(' ').unwrap_or((rest, "{}"));
        let (connection, path) = match path.strip_prefix("/mlflow") {
            Some(path) => (self.connection.clone().for_mlflow(), path),
            None => (self.connection.clone(), path),
        };
        let body: Value = serde_json::from_str(body).with_context(|| format!("not JSON: {body:.300}"))?;
        let mut response = match method {
            "GET" => connection.get(path)?,
            "POST" => connection.post(path, &body)?,
            "PUT" => connection.put(path, &body)?,
            _ => bail!("unknown method {method}"),
        };
        // A batch succeeds even if its runs are refused.
        let refused =
            response["runs"].as_array().and_then(|runs| runs.iter().find_map(|run| run.get("problem")));
        ensure!(refused.is_none(), "a run of a batch was refused: {refused:?}");

        let mut bytes = response.to_string().len();
        while interface == RowInterface::Rest
            && let Some(cursor) = response["next_cursor"].as_str()
        {
            let separator = if path.contains('?') { '&' } else { '?' };
            response = connection.get(&format!("{path}{separator}cursor={cursor}"))?;
            bytes += response.to_string().len();
        }
        Ok(bytes)
    }

    /// Returns the CPU time so far of each of the server's processes, by process id.
    fn read_cpu_times(&self) -> Result<BTreeMap<i32, Duration>> {
        let controller = self.server.pid()?;
        let mut times = BTreeMap::from([(controller, cpu::exact_time(controller)?)]);
        for process in self.server.cluster.agents()?.into_iter().chain(self.server.cluster.keepers()?) {
            // The node may have been removed since it was listed.
            times.extend(cpu::exact_time(process.pid).ok().map(|time| (process.pid, time)));
        }
        Ok(times)
    }

    fn cpu_time_since(&self, before: &BTreeMap<i32, Duration>) -> Result<Duration> {
        let since =
            |(pid, time): (i32, Duration)| time.saturating_sub(before.get(&pid).copied().unwrap_or_default());
        Ok(self.read_cpu_times()?.into_iter().map(since).sum())
    }

    /// Waits for the work that a change has left behind, so that no later row is charged for it.
    fn wait_until_idle(&self) -> Result<()> {
        for _ in 0..MAX_SPANS {
            let before = self.read_cpu_times()?;
            thread::sleep(IDLE_SPAN);
            if self.cpu_time_since(&before)? < IDLE_SPAN / 10 {
                break;
            }
        }
        Ok(())
    }
}

/// Runs a command that must succeed, and returns its standard output.
fn run(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output().with_context(|| format!("cannot start {:?}", command.get_program()))?;
    ensure!(output.status.success(), "{}: {:.2000}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}
