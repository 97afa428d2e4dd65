use std::convert::Infallible;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

use super::*;
use crate::{FoundKind, open_root};

/// Records each call, and lets a test change the folder after an entry was looked at.
struct WalkRecorder<'a> {
    calls: Vec<String>,
    disturb: &'a dyn Fn(&str),
}

impl FolderVisitor for WalkRecorder<'_> {
    type Context = ();
    type Error = Infallible;

    fn select(&mut self, _path: &str, names: FolderNames<'_>) -> io::Result<Vec<OsString>> {
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn visit(&mut self, entry: &WalkedEntry<'_>, _above: &()) -> Result<Option<()>, Infallible> {
        let kind = entry.inspect().unwrap().kind;
        self.calls.push(format!("{kind:?} {}", entry.path));
        (self.disturb)(&entry.path);
        Ok((kind == FoundKind::Folder).then_some(()))
    }

    fn fail(&mut self, folder: UnreadableFolder<'_>, _context: &()) -> Result<(), Infallible> {
        assert!(has_vanished(&folder.error), "{}", folder.error);
        self.calls.push(format!("lost {}", folder.path));
        Ok(())
    }

    fn leave(&mut self, path: &str, _context: ()) {
        self.calls.push(format!("left {path}."));
    }
}

fn record(root: &Path, order: WalkOrder, disturb: &dyn Fn(&str)) -> String {
    let mut recorder = WalkRecorder { calls: Vec::new(), disturb };
    let Ok(()) = walk_folder(&open_root(root).unwrap(), order, (), &mut recorder);
    recorder.calls.join(", ")
}

#[test]
fn both_orders_visit_each_entry_once_and_follow_no_link() {
    let root = tempfile::tempdir().unwrap();
    let at = |path: &str| root.path().join(path);
    fs::create_dir_all(at("a/b")).unwrap();
    fs::write(at("a/c"), "").unwrap();
    symlink("a", at("l")).unwrap();
    let _socket = std::os::unix::net::UnixListener::bind(at("s")).unwrap();

    assert_eq!(
        record(root.path(), WalkOrder::DepthFirst, &|_| {}),
        "Folder a, Folder a/b, left a/b., File a/c, left a., Link l, Socket s, left ."
    );
    assert_eq!(
        record(root.path(), WalkOrder::ByLevel, &|_| {}),
        "Folder a, Link l, Socket s, left ., Folder a/b, File a/c, left a., left a/b."
    );
}

#[test]
fn a_folder_that_is_deleted_or_becomes_a_link_is_not_entered() {
    let root = tempfile::tempdir().unwrap();
    let at = |path: &str| root.path().join(path);
    for folder in ["deleted", "replaced", "target"] {
        fs::create_dir(at(folder)).unwrap();
    }
    fs::write(at("target/file"), "").unwrap();
    let disturb = |path: &str| match path {
        "deleted" => fs::remove_dir(at(path)).unwrap(),
        "replaced" => fs::remove_dir(at(path)).and_then(|()| symlink("target", at(path))).unwrap(),
        _ => {}
    };

    assert_eq!(
        record(root.path(), WalkOrder::DepthFirst, &disturb),
        "Folder deleted, lost deleted, left deleted., Folder replaced, lost replaced, left replaced., \
         Folder target, File target/file, left target., left ."
    );
}

#[test]
fn a_folder_whose_name_is_not_utf8_can_be_entered() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join(OsStr::from_bytes(b"\xff"));
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("file"), "").unwrap();

    assert!(record(root.path(), WalkOrder::ByLevel, &|_| {}).contains("File \u{fffd}/file"));
}
