//! Lists the files that a run has started with.

use super::rivals::join;
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::io::Read;
use std::path::Path;
use tidegate_client::{BlobDownload, Client};
use tidegate_spec::recorded::CHECKOUT;
use tidegate_store::{ContentAddress, Digest, FolderTree, MAX_TREE_BYTES, TreeKind, is_placeholder};

/// The files with which a run has started: its code, and the inputs that appeared in its working directory.
#[derive(Default)]
pub struct StartingFiles {
    /// The paths of the files, without those that only make git keep a directory, and of the directories above them.
    paths: HashSet<String>,
    /// The paths below which the run had files that cannot be listed. The empty path stands for all.
    unlisted: Vec<String>,
    /// The files of the code that no input has replaced.
    code: HashMap<String, Digest>,
    contents: HashSet<Digest>,
    sizes: HashSet<u64>,
}

impl StartingFiles {
    /// Stands for a run of which nothing is known.
    pub fn unknown() -> StartingFiles {
        StartingFiles { unlisted: vec![String::new()], ..StartingFiles::default() }
    }

    pub fn fetch(client: &Client, job: &Value) -> StartingFiles {
        // The copy of a checkout has its ignored files too.
        let has_checkout = !job["properties"][CHECKOUT].is_null();
        let mut files = if has_checkout { StartingFiles::unknown() } else { StartingFiles::default() };

        let placed = job["tidegate"]["input_paths"].as_object().into_iter().flatten();
        let inputs = placed.filter_map(|(name, path)| Some((path.as_str()?, &job["inputs"][name]["path"])));
        let code = job.get("code").map(|code| (".", code, true));
        for (place, address, is_code) in
            code.into_iter().chain(inputs.map(|(place, address)| (place, address, false)))
        {
            let place = if place == "." { "" } else { place };
            files.add_path(place);
            match fetch_tree(client, address) {
                Some(tree) if is_code => {
                    files.add_tree(place, &tree);
                    files.code = tree.files().map(|(path, content, _)| (path.to_owned(), content)).collect();
                }
                Some(tree) => {
                    files.add_tree(place, &tree);
                    files.code.remove(place);
                    for (path, ..) in tree.files() {
                        files.code.remove(&join(place, path));
                    }
                }
                None => files.unlisted.push(place.to_owned()),
            }
        }
        files
    }

    fn add_tree(&mut self, place: &str, tree: &FolderTree) {
        for entry in tree.entries().iter().filter(|entry| entry.kind != TreeKind::Dir) {
            if !is_placeholder(entry.path.rsplit('/').next().unwrap_or_default()) {
                self.add_path(&join(place, &entry.path));
            }
        }
        self.contents.extend(tree.contents());
        self.sizes.extend(tree.files().map(|(.., size)| size));
    }

    fn add_path(&mut self, mut path: &str) {
        while self.paths.insert(path.to_owned())
            && let Some((parent, _)) = path.rsplit_once('/')
        {
            path = parent;
        }
    }

    /// Returns `true` if the run is known to have started with the file `path`, or with files in the directory `path`.
    pub fn has(&self, path: &str) -> bool {
        self.paths.contains(path)
    }

    pub fn may_have(&self, path: &str) -> bool {
        self.has(path) || self.unlisted.iter().any(|place| Path::new(path).starts_with(place))
    }

    pub fn has_size(&self, size: u64) -> bool {
        self.sizes.contains(&size)
    }

    pub fn has_content(&self, content: Digest) -> bool {
        self.contents.contains(&content)
    }

    /// Returns `true` if the run has got the file `path` from its code with this `content`.
    pub fn is_as_in_code(&self, path: &str, content: Digest) -> bool {
        self.code.get(path) == Some(&content)
    }
}

/// Downloads the folder tree of the uploaded code at `address`. Returns `None` if it cannot be read, in which case its
/// files cannot be named.
pub fn fetch_tree(client: &Client, address: &Value) -> Option<FolderTree> {
    let digest = ContentAddress::parse_tree(address.as_str()?)?;
    let mut bytes = Vec::new();
    BlobDownload::open(client, &digest, 0).ok()?.take(MAX_TREE_BYTES as u64).read_to_end(&mut bytes).ok()?;
    FolderTree::decode(&bytes).ok()
}
