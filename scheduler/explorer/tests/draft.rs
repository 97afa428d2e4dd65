//! Builds the text of cases from features: every case of a small scope, or a larger one from a seed.

use crate::features::{DraftFeature, FEATURES};
use std::fmt::Write;
use tidegate_sim_base::Random;

const RUN_NAMES: [char; 6] = ['u', 'v', 'w', 'x', 'y', 'z'];
const MAX_POOLS: usize = 4;

/// The source of a draft's choices.
enum ChoiceSource<'a> {
    /// Follows a path through the tree of all choices, and extends it with first options. Each step of the path has the
    /// chosen option and the number of options.
    Path {
        steps: &'a mut Vec<(usize, usize)>,
        depth: usize,
    },
    Seeded(Random),
}

/// A case that features are being added to.
pub(crate) struct CaseDraft<'a> {
    source: ChoiceSource<'a>,
    pools: Vec<String>,
    /// The pool, the number of GPUs and the further words of each node.
    nodes: Vec<(usize, usize, String)>,
    headers: Vec<String>,
    runs: Vec<String>,
    /// Each event with the number of submissions that come before it.
    events: Vec<(usize, String)>,
}

/// Lists the scope that is enumerated completely: every case of every pair of different features.
pub(crate) fn list_pair_cases() -> impl Iterator<Item = String> {
    let pairs =
        (0..FEATURES.len()).flat_map(|first| (first + 1..FEATURES.len()).map(move |second| [first, second]));
    pairs.flat_map(enumerate_pair)
}

/// Lists every case of a pair of features on two nodes of two GPUs, with three runs of one or two GPUs.
fn enumerate_pair(pair: [usize; 2]) -> impl Iterator<Item = String> {
    let mut path = Some(Vec::new());
    std::iter::from_fn(move || {
        let steps = path.as_mut()?;
        let mut draft = CaseDraft::new(ChoiceSource::Path { steps, depth: 0 }, &[2, 2]);
        for team in ["a", "b", "a"] {
            let gpus = draft.pick(&[1, 2], &[]);
            draft.runs.push(format!("gpus={gpus} team={team}"));
        }
        pair.iter().for_each(|feature| FEATURES[*feature].2(&mut draft));
        let text = draft.finish();
        match steps.iter().rposition(|(chosen, options)| chosen + 1 < *options) {
            Some(last_open) => {
                steps.truncate(last_open + 1);
                steps[last_open].0 += 1;
            }
            None => path = None,
        }
        Some(text)
    })
}

/// Draws a case with up to three nodes of up to four GPUs and up to six runs. Each feature is drawn independently.
pub(crate) fn sample(seed: u64) -> String {
    let mut random = Random::new(seed);
    let largest = random.between(1..=4);
    let sizes: Vec<usize> = (0..random.between(1..=3))
        .map(|_| largest - random.below(largest) * u64::from(random.below(4) == 0))
        .map(|gpus| gpus as usize)
        .collect();
    // Cases with few features reach faults that need calm, and cases with many reach those that need a coincidence.
    let density = random.between(40..=140);
    let mut features: Vec<DraftFeature> = Vec::new();
    for (_, percentage, add) in FEATURES {
        if random.below(100 * 100) < percentage * density {
            features.extend(std::iter::repeat_n(add, 1 + usize::from(random.below(5) == 0)));
        }
    }
    random.shuffle(&mut features);
    let run_count = random.between(3..=6);
    let mut draft = CaseDraft::new(ChoiceSource::Seeded(random), &sizes);
    for _ in 0..run_count {
        let gpus = 1 + draft.choose(largest as usize) * draft.choose(3).min(1);
        let owner = draft.pick(&[], &["team=a", "team=a", "team=a colleague", "team=b", "team=b", "team=c"]);
        draft.runs.push(format!("gpus={gpus} {owner}"));
    }
    features.iter().for_each(|add| add(&mut draft));
    draft.finish()
}

impl<'a> CaseDraft<'a> {
    fn new(source: ChoiceSource<'a>, sizes: &[usize]) -> CaseDraft<'a> {
        let nodes = sizes.iter().map(|gpus| (0, *gpus, String::new())).collect();
        CaseDraft {
            source,
            pools: vec![String::new()],
            nodes,
            headers: Vec::new(),
            runs: Vec::new(),
            events: Vec::new(),
        }
    }

    fn is_sampled(&self) -> bool {
        matches!(self.source, ChoiceSource::Seeded(_))
    }

    /// Returns `true` in one of `odds` draws of a sample, and never in the enumerated scope.
    pub(crate) fn is_drawn(&mut self, odds: usize) -> bool {
        self.is_sampled() && self.choose(odds) == 0
    }

    /// Returns a number below `options`.
    fn choose(&mut self, options: usize) -> usize {
        match &mut self.source {
            ChoiceSource::Seeded(random) => random.below(options as u64) as usize,
            ChoiceSource::Path { steps, depth } => {
                if *depth == steps.len() {
                    steps.push((0, options));
                }
                *depth += 1;
                steps[*depth - 1].0
            }
        }
    }

    /// Returns one of `enumerated`, or in a sample also one of `sampled`.
    pub(crate) fn pick<T: Copy>(&mut self, enumerated: &[T], sampled: &[T]) -> T {
        let chosen = self.choose(enumerated.len() + if self.is_sampled() { sampled.len() } else { 0 });
        *enumerated.get(chosen).unwrap_or_else(|| &sampled[chosen - enumerated.len()])
    }

    /// Returns the number of a node. The enumerated scope has the first of the two equal nodes, and any fallback's.
    pub(crate) fn pick_node(&mut self) -> usize {
        let is_candidate = |node: &usize| self.is_sampled() || *node != 2;
        let candidates: Vec<usize> = (1..=self.nodes.len()).filter(is_candidate).collect();
        self.pick(&candidates, &[])
    }

    pub(crate) fn pick_device(&mut self, node: usize) -> usize {
        // In a pool of equal nodes, the first one decides the size.
        let (pool, gpus, _) = self.nodes[node - 1];
        let first = self.nodes.iter().find(|(other, ..)| *other == pool).map_or(gpus, |(_, gpus, _)| *gpus);
        if self.is_sampled() { self.choose(gpus.min(first)) } else { 0 }
    }

    pub(crate) fn mark_pool(&mut self, enumerated: &[&str], sampled: &[&str]) {
        let words = self.pick(enumerated, sampled);
        self.pools[0] += &format!(" {words}");
    }

    pub(crate) fn mark_node(&mut self, enumerated: &[&str], sampled: &[&str]) {
        let (node, words) = (self.pick_node(), self.pick(enumerated, sampled));
        self.nodes[node - 1].2 += &format!(" {words}");
    }

    /// Gives the two nodes the words of `pattern`, or gives each node of a sample one of `sampled`.
    pub(crate) fn mark_each_node(&mut self, pattern: [&str; 2], sampled: &[&str]) {
        for node in 0..self.nodes.len() {
            let words =
                if self.is_sampled() { self.pick(&[], sampled) } else { pattern.get(node).unwrap_or(&"") };
            self.nodes[node].2 += &format!(" {words}");
        }
    }

    /// Adds words to one run, and in a sample also to a quarter of the others.
    pub(crate) fn mark_run(&mut self, enumerated: &[&str], sampled: &[&str]) {
        let chosen = self.choose(self.runs.len());
        for run in 0..self.runs.len() {
            if run == chosen || self.is_drawn(4) {
                let words = self.pick(enumerated, sampled);
                self.runs[run] += &format!(" {words}");
            }
        }
    }

    /// Makes a run other than the last one a driver without GPUs, and one or more later runs its children.
    pub(crate) fn add_children(&mut self) {
        let parent = self.pick(&[0], &Vec::from_iter(0..self.runs.len() - 1));
        let words = self.pick(&["milli=0"], &["milli=0", "milli=0 cpus=2", "milli=0 cpus=4"]);
        self.runs[parent] += &format!(" {words}");

        let chosen = self.pick(&[self.runs.len() - 1], &Vec::from_iter(parent + 1..self.runs.len()));
        for child in parent + 1..self.runs.len() {
            if child == chosen || self.is_drawn(4) {
                self.runs[child] += &format!(" parent={}", RUN_NAMES[parent]);
            }
        }
    }

    /// Cancels a run at some time after its submission, and retries it after the last one. `between` may come between the two.
    pub(crate) fn add_retry(&mut self, between: &str) {
        let count = self.runs.len();
        let run = self.pick(&[0], &Vec::from_iter(0..count));
        let position = self.pick(&[count - 1], &Vec::from_iter(0..=count)).max(run + 1);
        self.events.push((position, format!("cancel {}", RUN_NAMES[run])));
        self.events.push((count, format!("{between}\nretry {}", RUN_NAMES[run])));
    }

    pub(crate) fn mark_all_runs(&mut self, enumerated: &[&str], sampled: &[&str]) {
        let words = self.pick(enumerated, sampled);
        self.runs.iter_mut().for_each(|run| *run += &format!(" {words}"));
    }

    /// Gives the three runs the words of one of `patterns`, or gives each run of a sample one of `sampled`.
    pub(crate) fn mark_each_run(&mut self, patterns: &[[&str; 3]], sampled: &[&str]) {
        let pattern = self.pick(patterns, &[]);
        for run in 0..self.runs.len() {
            let words = pattern
                .get(run)
                .copied()
                .filter(|_| !self.is_sampled())
                .unwrap_or_else(|| self.pick(&[], sampled));
            self.runs[run] += &format!(" {words}");
        }
    }

    /// Adds a fallback with one node. In a sample, a run may be submitted to it directly.
    pub(crate) fn add_pool(&mut self, words: &str, gpus: usize) {
        if self.pools.len() < MAX_POOLS {
            self.nodes.push((self.pools.len(), gpus, String::new()));
            self.pools.push(words.to_owned());
            if self.is_drawn(4) {
                self.mark_run(&[&format!("pool={}", self.pools.len())], &[]);
            }
        }
    }

    pub(crate) fn add_header(&mut self, line: String) {
        self.headers.push(line);
    }

    /// Adds an event before the first submission, or in a sample sometimes later.
    pub(crate) fn add_early_event(&mut self, line: String) {
        if self.is_drawn(3) { self.add_event(line) } else { self.events.push((0, line)) }
    }

    /// Adds an event before the first submission, before the last or after it, or in a sample anywhere.
    pub(crate) fn add_event(&mut self, line: String) {
        let count = self.runs.len();
        let position = self.pick(&[0, count - 1, count], &Vec::from_iter(0..=count));
        self.events.push((position, line));
    }

    /// Adds an event of a run other than the last, before or after the last submission. A sample may have it for any
    /// run, at any time after that run's submission. `write` gets the run's name, and in a sample those of some others.
    pub(crate) fn add_event_of_run(&mut self, write: impl Fn(&[char]) -> String) {
        let count = self.runs.len();
        let run = self.pick(&Vec::from_iter(0..count - 1), &[count - 1]);
        let position = self.pick(&[count - 1, count], &Vec::from_iter(0..=count)).max(run + 1);
        let others = (0..position).filter(|other| *other != run && self.is_drawn(2));
        let names: Vec<char> = [run].into_iter().chain(others).map(|run| RUN_NAMES[run]).collect();
        self.events.push((position, write(&names)));
    }

    /// Lets the last submission, or in a sample about half of all events, follow the previous event at once.
    pub(crate) fn hurry(&mut self) {
        self.mark_each_run(&[["", "", "soon"]], &["", "soon"]);
        for event in 0..self.events.len() {
            let word = self.pick(&[""], &[" soon"]);
            self.events[event].1 += word;
        }
    }

    fn finish(self) -> String {
        let mut text = String::new();
        let mut add_line =
            |line: std::fmt::Arguments<'_>| writeln!(text, "{line}").expect("a string can grow");
        for (pool, words) in self.pools.iter().enumerate() {
            add_line(format_args!("pool {words}"));
            for (_, gpus, words) in self.nodes.iter().filter(|(other, ..)| *other == pool) {
                add_line(format_args!("node gpus={gpus}{words}"));
            }
        }
        self.headers.iter().for_each(|line| add_line(format_args!("{line}")));
        for position in 0..=self.runs.len() {
            self.events
                .iter()
                .filter(|(other, _)| *other == position)
                .for_each(|(_, line)| add_line(format_args!("{line}")));
            if let Some((name, words)) = RUN_NAMES.iter().zip(&self.runs).nth(position) {
                add_line(format_args!("submit {name} {words}"));
            }
        }
        text
    }
}
