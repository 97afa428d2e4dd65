//! Random programs write, number, rename and delete files, in runs that are interrupted, reused, included and brought home.
//! The oracle is the same programs in one directory on a plain disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tidegate_tests::{TestCluster, chance, wait};

use super::{run_stdout, sh};

const SPOT: &str =
    "{type: amlcompute, name: spot, size: Standard_D2s_v3, tier: low_priority, max_instances: 1}";
/// `saved` is the checkpoint directory. Git ignores `data` and `logs`, and sometimes `saved`.
const DIRECTORIES: [&str; 6] = ["model", "model", "outputs", "saved", "saved", "data"];

/// The content of each file, by its relative path.
type Files = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    None,
    AutomaticRetry,
    ManualRetry,
    Eviction,
}

struct Story {
    cluster: TestCluster,
    random: StdRng,
    project: PathBuf,
    oracle: PathBuf,
    /// Makes every name of a run and every written line unique.
    counter: u32,
    /// What the commands of this round have printed.
    messages: String,
    /// The commands of this round, for a failure's message.
    commands: String,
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
        let random = chance(test)?;
        Ok(Story {
            cluster,
            random,
            project,
            oracle,
            counter: 0,
            messages: String::new(),
            commands: String::new(),
        })
    }

    fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    fn draw_path(&mut self) -> String {
        let directory = DIRECTORIES.choose(&mut self.random).expect("there are directories");
        format!("{directory}/{}", ["a", "b"].choose(&mut self.random).expect("there are names"))
    }

    fn draw_operation(&mut self) -> String {
        let path = self.draw_path();
        let directory = &path[..path.len() - 2];
        let line = self.next_number();
        match self.random.random_range(0..9) {
            0..3 => format!("mkdir -p {directory}; echo line-{line} > {path}"),
            3 => format!("mkdir -p {directory}; echo line-{line} >> {path}"),
            4 => format!("[ ! -e {path} ] || mv {path} {path}.old"),
            5 => format!("rm -f {path}"),
            6 => format!("rm -rf {directory}; mkdir {directory}; echo line-{line} > {path}"),
            number => {
                let run = format!("{}/run_$n", if number == 7 { "logs" } else { directory });
                format!(
                    "n=1; while [ -d {run} ]; do n=$((n + 1)); done; mkdir -p {run}; echo line-{line} > {run}/model"
                )
            }
        }
    }

    fn draw_phase(&mut self) -> String {
        let count = self.random.random_range(1..4);
        (0..count).map(|_| self.draw_operation()).collect::<Vec<_>>().join("\n")
    }

    /// Draws a program that saves between its two phases, and is interrupted there in its first attempt.
    fn draw_program(&mut self, name: &str, interruption: Interruption) -> String {
        let stop = match interruption {
            Interruption::None => ":",
            Interruption::AutomaticRetry | Interruption::ManualRetry => "exit 1",
            Interruption::Eviction => "{ echo saved; sleep 1000; }",
        };
        let first = self.draw_phase();
        let second = self.draw_phase();
        format!(
            "set -e\nif ! grep -qsx {name} saved/phase; then\n{first}\nmkdir -p saved; echo {name} > saved/phase\n\
             [ \"$TIDEGATE_ATTEMPT\" != 1 ] || {stop}\nfi\n{second}\necho {name} done > saved/phase\n\
             [ -z \"$TIDEGATE_ATTEMPT\" ] || tidegate metric loss=1\n"
        )
    }

    fn execute(&mut self, line: &str) -> Result<()> {
        self.commands += &format!("{line}\n");
        self.messages += &sh(&self.cluster, line)?.succeeded()?.stderr;
        Ok(())
    }

    /// Runs a new program with `options` and on the plain disk, and returns the name of the run.
    fn train(&mut self, options: &str, interruption: Interruption) -> Result<String> {
        let name = format!("train-{}", self.next_number());
        let program = self.draw_program(&name, interruption);
        self.commands += &program;
        let file = self.cluster.home().write(&format!("{name}.sh"), program)?.display().to_string();
        run_stdout(&self.cluster, &format!("cd ../oracle; sh {file}"))?;

        let rest = format!("--checkpoint-dir saved {options} -- sh {file}");
        match interruption {
            Interruption::None | Interruption::AutomaticRetry if self.random.random_bool(0.3) => {
                for sweep in [format!("original-{name}"), name.clone()] {
                    self.execute(&format!(
                        "tidegate sweep -n {sweep} --minimize loss --trials 1 --sampling grid --retries 1 {rest} '{{1,2}}'"
                    ))?;
                }
                ensure!(self.messages.contains("1 reused"), "{}", self.messages);
            }
            Interruption::None | Interruption::AutomaticRetry => {
                self.execute(&format!("tidegate submit -n {name} --wait --retries 1 {rest}"))?;
            }
            Interruption::ManualRetry => {
                self.execute(&format!(
                    "! tidegate submit -n {name} --wait {rest}; tidegate retry {name}; tidegate wait {name}"
                ))?;
            }
            Interruption::Eviction => {
                self.execute(&format!("tidegate submit -n {name} --pool spot {rest}"))?;
                let log = || Ok(self.cluster.tidegate(["logs", &name])?.stdout);
                wait::until_value("the first phase", log, |log| log == "saved\n")?;
                let drill =
                    "tidegate drill evict --pool spot --rate 1000%/s --max-time 20s --at-most 1 --notice 5s";
                self.execute(&format!("{drill}; tidegate wait {name}"))?;
            }
        }
        Ok(name)
    }

    /// Gives the project new files of the user's own, and the oracle the same.
    fn begin_round(&mut self) -> Result<Vec<&'static str>> {
        self.messages.clear();
        self.commands.clear();
        let mut ignored = vec!["data/", "logs/"];
        if self.random.random_bool(0.4) {
            ignored.push("saved/");
        }
        let by_hand = self.draw_phase();
        let script = format!(
            "find . -name '*~' -delete; find . -mindepth 1 -type d -empty -delete; {by_hand}
             printf '{}\\n' > .gitignore; rm -rf ../oracle; cp -a . ../oracle",
            ignored.join("\\n")
        );
        self.execute(&script)?;
        Ok(ignored)
    }

    /// Plays one round, and returns the number of files that differ from the plain disk.
    fn play_round(&mut self, interruption: Interruption) -> Result<usize> {
        let ignored = self.begin_round()?;
        let mut only_local = read_files(&self.project)?;
        only_local.retain(|path, _| ignored.iter().any(|directory| path.starts_with(directory)));
        let is_whole = self.random.random_bool(0.6);

        let mut runs = vec![self.train("", interruption)?];
        if self.random.random_bool(0.4) {
            let source = if is_whole { "workdir" } else { "run" };
            runs.push(self.train(&format!("--include {source}:{}", runs[0]), Interruption::None)?);
        }
        if self.random.random_bool(0.3) {
            let path = self.draw_path();
            let line = format!("edit-{}", self.next_number());
            self.execute(&format!(
                "for top in . ../oracle; do mkdir -p $top/$(dirname {path}); echo {line} > $top/{path}; done"
            ))?;
            only_local.insert(path, line + "\n");
        }

        let before = read_files(&self.project)?;
        let update = if is_whole { "--update --workdir" } else { "--update" };
        run_stdout(&self.cluster, &format!("tidegate download {} {update} --dry-run", runs[0]))?;
        ensure!(read_files(&self.project)? == before, "a dry run has changed files");
        for run in &runs {
            self.execute(&format!("tidegate download {run} {update}"))?;
        }

        let after = read_files(&self.project)?;
        let report = format!("{}\n{}\nproject: {after:?}", self.commands, self.messages);
        for (path, content) in &only_local {
            ensure!(after.values().any(|kept| kept == content), "the content of {path} is gone\n{report}");
        }
        ensure!(
            is_whole || before.keys().all(|path| after.contains_key(path)),
            "a file was deleted\n{report}"
        );
        self.compare(&after, interruption, &report)
    }

    fn compare(&self, actual: &Files, interruption: Interruption, report: &str) -> Result<usize> {
        let expected = read_files(&self.oracle)?;
        let paths: BTreeSet<&String> = expected.keys().chain(actual.keys()).collect();
        let differing = paths.into_iter().filter(|path| expected.get(*path) != actual.get(*path));
        let mut count = 0;
        for path in differing {
            let is_named = self.messages.lines().any(|line| explains(line, path, interruption));
            ensure!(is_named, "no message names {path}\n{report}\nplain disk: {expected:?}");
            count += 1;
        }
        Ok(count)
    }
}

/// Returns `true` if `line` warns of a difference at `path`, or at the file or the numbered directory from which a
/// program derives that path.
fn explains(line: &str, path: &str, interruption: Interruption) -> bool {
    let has_backup = line.contains("kept as");
    if path.ends_with('~') {
        return has_backup && line.ends_with(path);
    }
    // These lines report what a plain disk does too. After an interruption, a file may have been removed twice.
    let is_routine = line.starts_with("replacing")
        || line.starts_with("removing") && interruption == Interruption::None
        || line.contains("starts with your");
    if is_routine && !has_backup {
        return false;
    }

    let (directory, rest) = path.split_once('/').unwrap_or_default();
    let source = if rest.starts_with("run_") { "run_" } else { rest.trim_end_matches(".old") };
    let names_directory = line.contains(&format!("{directory}/"));
    let is_about_directory =
        ["starts without your", "mixes", "also has"].iter().any(|words| line.contains(words));
    let names_entry =
        line.split([' ', ',']).any(|word| word.starts_with(source) && (source.len() > 1 || word.len() <= 5));
    line.contains(&format!("{directory}/{source}"))
        || names_directory && (line.contains("the run lacks") || line.contains(" more"))
        || is_about_directory && line.contains(directory) && names_entry
}

fn play(test: &str, rounds: usize, evictions: usize) -> Result<()> {
    let mut story = Story::start(test)?;
    let kinds =
        [Interruption::None, Interruption::None, Interruption::AutomaticRetry, Interruption::ManualRetry];
    let mut exact = 0;
    for round in 0..rounds {
        let drawn = *kinds.choose(&mut story.random).expect("there are kinds");
        let interruption = if round % (rounds / evictions) == 1 { Interruption::Eviction } else { drawn };
        exact += usize::from(story.play_round(interruption)? == 0);
    }
    println!(
        "{exact} of {rounds} rounds gave exactly the plain disk's files, and messages named all other differences"
    );
    Ok(())
}

#[test]
fn every_difference_from_a_plain_disk_is_named_and_no_local_content_is_lost() -> Result<()> {
    play("plain_disk", 8, 1)
}

mod soak {
    #[test]
    fn many_rounds_differ_from_a_plain_disk_only_as_their_messages_say() -> anyhow::Result<()> {
        super::play("plain_disk_soak", 100, 5)
    }
}
