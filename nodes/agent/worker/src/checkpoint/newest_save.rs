//! Finds the file or directory in a snapshot that a program is to load, for `tidegate.on_resume`.
//!
//! A working directory also has data, samples and a best model, so a name counts for more than a time.

use std::collections::BTreeMap;

use tidegate_store::{
    TreeKind,
    checkpoint::{
        CheckpointSave, SavePattern, SaveStatus, SavedEntry, SavedRole, WORKING_COPY, step_directory,
    },
};

use super::project_directory::CHECKPOINT;

// The words of each list are separated by spaces.
const MODEL_EXTENSIONS: &str = "pt pth ckpt safetensors h5 hdf5 keras msgpack pdparams";
/// The extensions that both saves and data have.
const BINARY_EXTENSIONS: &str = "pkl pickle npz npy bin joblib dat";
const SOURCE_EXTENSIONS: &str = "py sh yaml yml toml cfg ini";
const LAST_WORDS: &str = "last latest";
const SAVE_WORDS: &str = "checkpoint ckpt state snapshot save resume step epoch iter";
const SIDE_WORDS: &str = "best ema optimizer optim scheduler scaler rng";
const TEMPORARY_WORDS: &str = "tmp temp part partial";
const SAVE_DIRECTORIES: &str = "checkpoint checkpoints ckpt ckpts saves snapshots";
const DATA_DIRECTORIES: &str = "data dataset datasets cache pretrained wandb mlruns";

/// What shows that a path is the save, the weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SaveEvidence {
    /// It is in the checkpoint directory or in a declared save, or the job's pattern matches it.
    Place,
    Name,
    /// It is a best model, or a part of the state that programs find beside the path that they are given.
    SideModel,
    Model,
    NamedModel,
    LastModel,
    /// It is a directory with the file that Trainer or `torch.distributed.checkpoint` writes last.
    Sealed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NewestSave<'a> {
    pub(super) evidence: SaveEvidence,
    pub(super) modified: i64,
    /// The path in the snapshot.
    pub(super) path: &'a str,
}

/// What a job says about the place of its saves.
#[derive(Debug, Default)]
pub(super) struct SaveSearch {
    pub(super) checkpoint_dir: Option<String>,
    pub(super) pattern: Option<SavePattern>,
}

impl SaveSearch {
    pub(super) fn find<'a>(&self, snapshot: &'a CheckpointSave) -> Option<NewestSave<'a>> {
        if let Some(pattern) = &self.pattern {
            return self.find_matching(pattern, snapshot);
        }

        // Look outside the checkpoint directory only if the job has not said where its saves are.
        let in_directory = infer(snapshot, &SavedEntry::is_in_directory);
        if in_directory.is_some() || self.checkpoint_dir.is_some() {
            return in_directory;
        }
        infer(snapshot, &|entry| !entry.is_in_directory())
    }

    fn find_matching<'a>(
        &self,
        pattern: &SavePattern,
        snapshot: &'a CheckpointSave,
    ) -> Option<NewestSave<'a>> {
        let directory = self.checkpoint_dir.as_deref().unwrap_or(CHECKPOINT);
        let files = snapshot.entries.iter().filter(|entry| entry.kind != TreeKind::Dir);
        let matching = files.filter_map(|entry| {
            // The pattern refers to paths as the program sees them from its working directory.
            let in_project = match entry.path.strip_prefix(WORKING_COPY) {
                None if entry.is_in_directory() => format!("{directory}/{}", entry.path),
                inside => inside.unwrap_or(&entry.path).to_owned(),
            };

            // The save is the matching file, or the matching directory above it. The empty path is the checkpoint directory itself.
            let below = in_project.len() - pattern.find_match(&in_project)?.len();
            let path = &entry.path[..entry.path.len().saturating_sub(below)];

            let evidence = match find_sealed_directory(&entry.path) {
                Some(sealed) if sealed == path => SaveEvidence::Sealed,
                _ => judge_name(path).unwrap_or(SaveEvidence::Place),
            };
            Some(NewestSave { evidence, modified: entry.modified, path })
        });
        matching.max()
    }
}

/// Guesses the save to load among the entries that are `wanted`. The candidate with the strongest `SaveEvidence` wins, and
/// among equals the newest. From weak to strong, the evidence is: the place, the name, a side model (such as the best one, or
/// an optimizer), a model, a model named like a save, a model named `last`, and a sealed directory.
fn infer<'a>(snapshot: &'a CheckpointSave, wanted: &dyn Fn(&SavedEntry) -> bool) -> Option<NewestSave<'a>> {
    let is_declared = matches!(snapshot.status, SaveStatus::Declared(_));

    // Rate each file. Those in the directory of a training step, such as `checkpoint-100`, are set aside by that directory.
    let mut candidates = Vec::new();
    let mut steps: BTreeMap<&str, Vec<Option<NewestSave<'a>>>> = BTreeMap::new();
    for entry in snapshot.entries.iter().filter(|entry| wanted(entry) && may_be_state(entry)) {
        let SavedEntry { path, modified, .. } = entry;
        // A directory is sealed if it has the file that a training library writes last.
        if let Some(path) = find_sealed_directory(path) {
            candidates.push(NewestSave { evidence: SaveEvidence::Sealed, modified: *modified, path });
            continue;
        }

        // If the name says nothing, a file still counts if it is state in the checkpoint directory, or if the program has
        // declared this snapshot to be a save.
        let by_place = (is_declared || entry.can_make_save()).then_some(SaveEvidence::Place);
        let found =
            judge_name(path).or(by_place).map(|evidence| NewestSave { evidence, modified: *modified, path });
        match step_directory(path) {
            Some(step) => steps.entry(step).or_default().push(found),
            None => candidates.extend(found),
        }
    }

    // The directory of a step is one candidate, which is rated by its best file.
    for (step, files) in steps {
        let Some(main) = files.iter().flatten().max() else { continue };
        // The file itself is the save if it is alone. So is a model named `last`: its directory is then no step, but an
        // experiment with a name such as `epoch100`.
        if files.len() == 1 || main.evidence == SaveEvidence::LastModel {
            candidates.push(*main);
        } else if main.evidence >= SaveEvidence::SideModel {
            // The directory holds a model, and is itself named like a save.
            candidates.push(NewestSave { evidence: SaveEvidence::NamedModel, path: step, ..*main });
        } else {
            candidates.push(NewestSave { path: step, ..*main });
        }
    }
    candidates.into_iter().max()
}

fn may_be_state(entry: &SavedEntry) -> bool {
    let name = find_name(&entry.path);
    let is_temporary = |path: &str| has_word(find_name(path), TEMPORARY_WORDS);
    entry.content().is_some_and(|(_, size)| size > 0)
        && entry.observed_role != Some(SavedRole::Log)
        && SavedRole::of(name) != SavedRole::Log
        && !entry.is_description()
        && (!name.starts_with('.') || name == ".metadata")
        && !is_temporary(name)
        && !step_directory(&entry.path).is_some_and(is_temporary)
}

fn find_sealed_directory(file: &str) -> Option<&str> {
    match file.rsplit_once('/')? {
        (directory, ".metadata") => Some(directory),
        (directory, "trainer_state.json") => step_directory(file).filter(|step| *step == directory),
        _ => None,
    }
}

fn judge_name(path: &str) -> Option<SaveEvidence> {
    let (above, name) = path.rsplit_once('/').unwrap_or(("", path));
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_below = |directories: &str| above.split('/').any(|directory| is_among(directory, directories));
    let is_named = has_word(stem, LAST_WORDS) || has_word(stem, SAVE_WORDS);
    let is_suggested = has_word(stem, "model weights") || is_below(SAVE_DIRECTORIES);

    // An archive such as `last.pth.tar` has two extensions.
    let is_model = name.split('.').skip(1).any(|part| is_among(part, MODEL_EXTENSIONS))
        || (is_among(extension, BINARY_EXTENSIONS) && (is_named || is_suggested));
    if !is_model {
        let is_text = is_among(extension, "json txt");
        let has_name = is_named || (is_suggested && !is_text);
        let is_excluded = is_among(extension, SOURCE_EXTENSIONS) || is_below(DATA_DIRECTORIES);
        return (has_name && !is_excluded).then_some(SaveEvidence::Name);
    }

    if has_word(stem, SIDE_WORDS) {
        Some(SaveEvidence::SideModel)
    } else if has_word(stem, LAST_WORDS) {
        Some(SaveEvidence::LastModel)
    } else if is_named {
        Some(SaveEvidence::NamedModel)
    } else if is_below(SAVE_DIRECTORIES) || !is_below(DATA_DIRECTORIES) {
        Some(SaveEvidence::Model)
    } else {
        None
    }
}

pub(super) fn find_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn has_word(name: &str, words: &str) -> bool {
    name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| is_among(word, words))
}

fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use tidegate_store::Digest;

    use super::*;

    /// Returns the save among `files` of the working directory, which were written in this order.
    fn find(files: &str, pattern: Option<&str>) -> Option<String> {
        let entry = |(path, modified): (&str, i64)| SavedEntry {
            path: format!("{WORKING_COPY}{path}"),
            kind: TreeKind::File { digest: Digest::of(b"x"), size: 1, executable: false },
            modified,
            replaced: None,
            writer: 0,
            is_inherited: false,
            object: None,
            observed_role: None,
            origin: None,
            mode: None,
        };
        let entries = files.split_whitespace().zip(0..).map(entry).collect();
        let snapshot = CheckpointSave { entries, ..CheckpointSave::default() };
        let pattern = pattern.map(|pattern| SavePattern::parse(pattern).unwrap());
        let found = SaveSearch { checkpoint_dir: None, pattern }.find(&snapshot)?;
        Some(found.path[WORKING_COPY.len()..].to_owned())
    }

    #[test]
    fn the_save_of_a_known_layout_is_the_path_that_its_program_loads() {
        for (files, save) in [
            ("data/char/train.bin data/char/meta.pkl out/ckpt.pt", "out/ckpt.pt"),
            ("checkpoint.pth.tar model_best.pth.tar", "checkpoint.pth.tar"),
            (
                "o/1/last.pth.tar o/2/last.pth.tar o/2/checkpoint-3.pth.tar o/2/tmp.pth.tar",
                "o/2/last.pth.tar",
            ),
            (
                "o/checkpoint-90/trainer_state.json o/checkpoint-100/model.safetensors o/checkpoint-100/trainer_state.json \
                 o/checkpoint-110/model.safetensors o/model.safetensors o/trainer_state.json",
                "o/checkpoint-100",
            ),
            (
                "v0/checkpoints/epoch=9-step=90.ckpt v1/checkpoints/epoch=10-step=99.ckpt",
                "v1/checkpoints/epoch=10-step=99.ckpt",
            ),
            ("step_9/model.safetensors step_9/optimizer.bin samples/step_9.png", "step_9"),
            ("epoch100/last.pt epoch100/best.pt", "epoch100/last.pt"),
            ("net.pt optimizer.pt", "net.pt"),
            ("state.json rows.txt", "state.json"),
        ] {
            assert_eq!(find(files, None).as_deref(), Some(save), "{files}");
        }
    }

    #[test]
    fn what_a_program_writes_before_its_first_save_is_none() {
        let files = "data/char/meta.pkl data/processed/training.pt train.bin o/args.yaml o/summary.csv o/tokenizer.json \
                     o/model_config.json o/events.out.tfevents.1 checkpoints/opt.txt o/model.py o/.last.pt o/last.pt.tmp";
        assert_eq!(find(files, None), None);
    }

    #[test]
    fn a_pattern_alone_decides_what_a_save_is() {
        let files = "run/7/arrays run/8/arrays run/8/index last.pt";
        assert_eq!(find(files, Some("run/*")).as_deref(), Some("run/8"));
        assert_eq!(find(files, Some("arrays")).as_deref(), Some("run/8/arrays"));
        assert_eq!(find(files, Some("*.ckpt")), None);
    }
}
