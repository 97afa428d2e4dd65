//! Random programs write, number, rename and delete files, in runs that are interrupted, continued, reused, included and
//! brought home, without any option for files. The oracle is the same programs, undisturbed, in one directory on a plain disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use tidegate_tests::{TestCluster, chance, wait};

use super::{run_stdout, sh};

const SPOT: &str =
    "{type: amlcompute, name: spot, size: Standard_D2s_v3, tier: low_priority, max_instances: 1}";
/// Git also ignores `data`, which no program touches, and `weights`, which programs only replace as a whole.
const DIRECTORIES: [&str; 5] = ["model", "model", "outputs", "saved", ".state"];
/// Prints every line of the files that an evaluation must see, after its path.
const LIST_FILES: &str = "grep -r . . --exclude-dir=data --exclude-dir=weights | LC_ALL=C sort";

/// The content of each file, by its relative path.
type Files = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    None,
    AutomaticRetry,
    ManualRetry,
    Continuation,
    Eviction,
    LostNode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Submission {
    Inline,
    JobFile,
    Pipeline,
    ReusedSweep,
}

/// What a program does when it is started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restart {
    Resumes,
    ResumesFromVariable,
    Overwrites,
    Appends,
}

const ROUNDS: [(Interruption, Submission); 10] = [
    (Interruption::None, Submission::Inline),
    (Interruption::AutomaticRetry, Submission::Inline),
    (Interruption::AutomaticRetry, Submission::Pipeline),
    (Interruption::AutomaticRetry, Submission::ReusedSweep),
    (Interruption::ManualRetry, Submission::JobFile),
    (Interruption::ManualRetry, Submission::Inline),
    (Interruption::Continuation, Submission::Inline),
    (Interruption::Continuation, Submission::JobFile),
    (Interruption::Eviction, Submission::JobFile),
    (Interruption::LostNode, Submission::Inline),
];

struct Story {
    cluster: TestCluster,
    random: StdRng,
    project: PathBuf,
    oracle: PathBuf,
    /// Makes every name of a run and every written line unique.
    counter: u32,
    /// The programs and commands of this round with what they have printed, for a failure's message.
    report: String,
}

fn read_files(root: &Path) -> Result<Files> {
    let mut files = Files::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_dir() {
                directories.push(path);
            } else {
                files.insert(path.strip_prefix(root)?.display().to_string(), fs::read_to_string(&path)?);
            }
        }
    }
    Ok(files)
}

impl Story {
    fn start(test: &str) -> Result<Story> {
        let cluster = TestCluster::up()?;
        cluster.apply(SPOT)?;
        let project = cluster.home().path().join("project");
        let oracle = cluster.home().path().join("oracle");
        Ok(Story { cluster, random: chance(test)?, project, oracle, counter: 0, report: String::new() })
    }

    fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    fn draw_operation(&mut self, restart: Restart) -> String {
        let directory = DIRECTORIES.choose(&mut self.random).expect("there are directories");
        let path = format!("{directory}/{}", ["a", "b"].choose(&mut self.random).expect("there are names"));
        let line = self.next_number();
        let kinds = match restart {
            Restart::Overwrites => 0..5,
            Restart::Appends => 5..6,
            Restart::Resumes | Restart::ResumesFromVariable => 0..9,
        };
        match self.random.random_range(kinds) {
            0 => format!("mkdir -p {directory}; echo line-{line} > {path}"),
            1 => format!("echo line-{line} > top"),
            2 => format!("rm -f {path}"),
            3 => format!("rm -rf {directory}; mkdir {directory}; echo line-{line} > {path}"),
            4 => format!("rm -rf weights; mkdir weights; echo line-{line} > weights/part-{}.pt", line % 3),
            5 => format!("mkdir -p {directory}; echo line-{line} >> {path}"),
            6 => format!("[ ! -e {path} ] || mv {path} {path}.old"),
            number => {
                let run = format!("{}/run_$n", if number == 7 { "logs" } else { directory });
                format!(
                    "n=1; while [ -d {run} ]; do n=$((n + 1)); done; mkdir -p {run}; echo line-{line} > {run}/model"
                )
            }
        }
    }

    fn draw_phase(&mut self, restart: Restart) -> String {
        let count = self.random.random_range(1..4);
        (0..count).map(|_| self.draw_operation(restart)).collect::<Vec<_>>().join("\n")
    }

    /// Draws a program that writes its name to a file `phase` between its two phases, and is interrupted there in its first
    /// attempt. Runs it on the plain disk, and returns the command.
    fn draw_program(&mut self, name: &str, restart: Restart, interruption: Interruption) -> Result<String> {
        let stop = match interruption {
            Interruption::None => ":",
            Interruption::AutomaticRetry | Interruption::ManualRetry | Interruption::Continuation => "exit 1",
            Interruption::Eviction | Interruption::LostNode => "{ echo saved; sleep 1000; }",
        };
        let saved = match restart {
            Restart::ResumesFromVariable => "${TIDEGATE_CHECKPOINT_DIR:-checkpoint}",
            Restart::Resumes | Restart::Overwrites | Restart::Appends => "progress",
        };
        let is_done = match restart {
            Restart::Resumes | Restart::ResumesFromVariable => format!("grep -qsx {name} {saved}/phase"),
            Restart::Overwrites | Restart::Appends => "false".to_owned(),
        };
        let write = if restart == Restart::Appends { ">>" } else { ">" };
        let first = self.draw_phase(restart);
        let second = self.draw_phase(restart);
        let program = format!(
            "set -e\nif ! {is_done}; then\n{first}\nmkdir -p {saved}; echo {name} {write} {saved}/phase\n\
             [ \"$TIDEGATE_ATTEMPT$CONTINUED\" != 1 ] || {stop}\nfi\n{second}\necho {name} done {write} {saved}/phase\n\
             [ -z \"$TIDEGATE_ATTEMPT\" ] || tidegate metric loss=1\n"
        );

        self.report += &program;
        let command = format!("sh {}", self.cluster.home().write(&format!("{name}.sh"), program)?.display());
        run_stdout(&self.cluster, &format!("cd ../oracle; {command}"))?;
        Ok(command)
    }

    fn execute(&mut self, line: &str) -> Result<String> {
        let result = sh(&self.cluster, line)?;
        self.report += &format!("$ {line}\n{}", result.stderr);
        Ok(result.succeeded().map_err(|error| error.context(self.report.clone()))?.stdout)
    }

    /// Runs a new program, and returns the name of the run that has its results.
    fn train(&mut self, interruption: Interruption, submission: Submission) -> Result<String> {
        let name = format!("train-{}", self.next_number());
        let restarts =
            [Restart::Resumes, Restart::ResumesFromVariable, Restart::Overwrites, Restart::Appends];
        let restart = *restarts.choose(&mut self.random).expect("there are kinds");
        let command = self.draw_program(&name, restart, interruption)?;
        let job = format!("{{command: {command}, code: project}}");
        let rest = match submission {
            Submission::Inline => format!("-- {command}"),
            Submission::JobFile => self.cluster.home().write("job.yml", &job)?.display().to_string(),
            Submission::Pipeline => return self.train_in_pipeline(&name, &job),
            Submission::ReusedSweep => return self.train_in_sweep(name, &command),
        };

        let failure = format!("if tidegate submit -n {name} --wait {rest}; then exit 1; fi");
        match interruption {
            Interruption::None | Interruption::AutomaticRetry => {
                self.execute(&format!("tidegate submit -n {name} --wait --retries 1 {rest}"))?;
            }
            Interruption::ManualRetry => {
                self.execute(&format!("{failure}; tidegate retry {name}; tidegate wait {name}"))?;
            }
            Interruption::Continuation => {
                self.execute(&format!(
                    "{failure}; tidegate continue {name} -n {name}-on --env CONTINUED=1 --wait"
                ))?;
                return Ok(format!("{name}-on"));
            }
            Interruption::Eviction | Interruption::LostNode => {
                self.execute(&format!("tidegate submit -n {name} --pool spot {rest}"))?;
                self.evict(&name, interruption)?;
            }
        }
        Ok(name)
    }

    fn evict(&mut self, name: &str, interruption: Interruption) -> Result<()> {
        let (probe, expected, notice) = match interruption {
            // Only what was stored while the program ran survives a lost node.
            Interruption::LostNode => (
                format!(
                    "rm -rf ../early; tidegate download {name} --out ../early >&2; cat ../early/*/phase || true"
                ),
                name,
                0,
            ),
            _ => (format!("tidegate logs {name}"), "saved", 5),
        };
        let look = || Ok(sh(&self.cluster, &probe)?.stdout);
        wait::until_value("the first phase", look, |seen| seen.lines().any(|line| line == expected))?;

        let drill = "tidegate drill evict --pool spot --rate 1000%/s --max-time 20s --at-most 1";
        self.execute(&format!("{drill} --notice {notice}s; tidegate wait {name}")).map(drop)
    }

    /// Runs `job` as a step, and checks that the next step reads what a download of it has.
    fn train_in_pipeline(&mut self, name: &str, job: &str) -> Result<String> {
        let pipeline = format!(
            "type: pipeline\nsettings: {{default_step: {{tidegate: {{retries: 1}}}}}}\njobs:\n  fit: {job}\n  test:\n    \
             command: cd ${{{{inputs.files}}}}; {LIST_FILES}\n    \
             inputs: {{files: '${{{{parent.jobs.fit.outputs.artifacts}}}}'}}\n"
        );
        self.cluster.home().write("pipeline.yml", pipeline)?;
        let read = self.execute(&format!(
            "tidegate submit ../pipeline.yml -n {name} --wait >&2; tidegate logs {name}-test"
        ))?;
        let downloaded = self.execute(&format!(
            "tidegate download {name}-fit --out ../{name} >&2; cd ../{name}; {LIST_FILES}"
        ))?;
        ensure!(read == downloaded, "the next step has read\n{read}and not\n{downloaded}{}", self.report);
        Ok(format!("{name}-fit"))
    }

    fn train_in_sweep(&mut self, name: String, command: &str) -> Result<String> {
        for sweep in [format!("original-{name}"), name.clone()] {
            self.execute(&format!(
                "tidegate sweep --reuse -n {sweep} --minimize loss --trials 1 --sampling grid --retries 1 -- {command} '{{1,2}}'"
            ))?;
        }
        ensure!(self.report.contains("1 reused"), "{}", self.report);
        Ok(name)
    }

    /// Makes the project's files the user's own, adds new ones, and gives the oracle the same.
    fn begin_round(&mut self) -> Result<()> {
        self.report.clear();
        let by_hand = self.draw_phase(Restart::Resumes);
        self.execute(&format!(
            "find . -name '*~' -prune -exec rm -r {{}} +; rm -rf checkpoint; find . -mindepth 1 -type d -empty -delete
             find . -type f -exec touch {{}} +; {by_hand}
             mkdir -p data; echo rows > data/rows; printf 'data/\\nweights/\\n' > .gitignore; rm -rf ../oracle; cp -a . ../oracle"
        ))
        .map(drop)
    }

    /// Sometimes adds a second program to the first of `runs`: in a run that includes it, or in its continuation.
    fn train_further(&mut self, runs: &mut Vec<String>, submission: Submission) -> Result<()> {
        let choice = self.random.random_range(0..3);
        if choice == 0 {
            return Ok(());
        }
        let name = format!("further-{}", self.next_number());
        let command = self.draw_program(&name, Restart::Resumes, Interruption::None)?;
        if choice == 1 && matches!(submission, Submission::Inline | Submission::JobFile) {
            self.execute(&format!("tidegate continue {} -n {name} --wait -- {command}", runs.remove(0)))?;
        } else {
            self.execute(&format!(
                "tidegate submit -n {name} --wait --include run:{} -- {command}",
                runs[0]
            ))?;
        }
        runs.push(name);
        Ok(())
    }

    fn evaluate(&mut self, runs: &[String]) -> Result<()> {
        let sources: Vec<String> = runs.iter().map(|run| format!("--include run:{run}")).collect();
        let seen =
            self.execute(&format!("tidegate submit --stream {} -- '{LIST_FILES}'", sources.join(" ")))?;
        let expected = run_stdout(&self.cluster, &format!("cd ../oracle; {LIST_FILES}"))?;
        ensure!(seen == expected, "an evaluation has read\n{seen}and not\n{expected}{}", self.report);
        Ok(())
    }

    fn bring_home(&mut self, runs: &[String]) -> Result<()> {
        let expected = read_files(&self.oracle)?;
        let mut only_local = read_files(&self.project)?;
        let changed = only_local.iter().filter(|(path, content)| expected.get(*path) != Some(content));
        let edited = changed.map(|(path, _)| path.clone()).choose(&mut self.random);
        only_local.retain(|path, _| path.starts_with("data/") || path.starts_with("weights/"));
        if let Some(path) = edited {
            let content = format!("edit-{}\n", self.next_number());
            fs::write(self.project.join(&path), &content)?;
            only_local.insert(path, content);
        }

        let before = read_files(&self.project)?;
        run_stdout(&self.cluster, &format!("tidegate download {} --update --dry-run", runs[0]))?;
        ensure!(read_files(&self.project)? == before, "a dry run has changed files");
        for run in runs {
            self.execute(&format!("tidegate download {run} --update"))?;
        }

        let mut after = read_files(&self.project)?;
        for (path, content) in &only_local {
            ensure!(
                after.values().any(|kept| kept == content),
                "the content of {path} is gone\n{}",
                self.report
            );
        }
        after.retain(|path, _| !path.contains(".~"));
        ensure!(
            after == expected,
            "the project has\n{after:#?}\nand the plain disk\n{expected:#?}\n{}",
            self.report
        );
        Ok(())
    }
}

fn play(test: &str, passes: usize) -> Result<()> {
    let mut story = Story::start(test)?;
    let mut rounds = ROUNDS.repeat(passes);
    rounds.shuffle(&mut story.random);
    for (interruption, submission) in rounds {
        story.begin_round()?;
        let mut runs = vec![story.train(interruption, submission)?];
        story.train_further(&mut runs, submission)?;
        story.evaluate(&runs)?;
        story.bring_home(&runs)?;
    }
    Ok(())
}

#[test]
fn runs_give_exactly_the_files_of_a_plain_disk_and_no_local_content_is_lost() -> Result<()> {
    play("plain_disk", 1)
}

mod soak {
    #[test]
    fn many_rounds_give_exactly_the_files_of_a_plain_disk() -> anyhow::Result<()> {
        super::play("plain_disk_soak", 10)
    }
}
