//! The walk through a folder, by which code, working directories, checkpoints, homes and downloads are listed.
//!
//! It follows no link, even if another process replaces a folder with one meanwhile. It keeps only one folder open,
//! however deep they are nested. A [`FolderVisitor`] decides what is entered, and what an error means.

#[cfg(all(test, unix))]
mod tests;

use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Path, PathBuf};

use crate::EntryMetadata;
use crate::beneath::{OpenFolder, inspect, list_names, open_folder};

/// The longest path of a folder that is entered. No other call could name what lies deeper.
const MAX_PATH_BYTES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalkOrder {
    /// The content of a folder comes right after the folder.
    DepthFirst,
    /// All entries of one depth come before those of the next.
    ByLevel,
}

/// The names in a folder, as they are read.
pub type FolderNames<'a> = &'a mut dyn Iterator<Item = io::Result<OsString>>;

/// What a [`walk_folder`] does with the entries. Paths are relative to the top, whose own path is empty.
pub trait FolderVisitor {
    /// What a folder passes on to its entries.
    type Context;
    type Error;

    /// Chooses which `names` of the folder at `path` are visited, and in which order. An error counts as that of listing
    /// the folder.
    fn select(&mut self, _path: &str, names: FolderNames<'_>) -> io::Result<Vec<OsString>> {
        names.collect()
    }

    /// Visits an entry of a folder with the context `above`. To enter it, returns its own context.
    fn visit(
        &mut self,
        entry: &WalkedEntry<'_>,
        above: &Self::Context,
    ) -> Result<Option<Self::Context>, Self::Error>;

    /// Handles a folder that cannot be read. After `Ok`, the walk goes on without the rest of that folder.
    fn fail(&mut self, folder: UnreadableFolder<'_>, context: &Self::Context) -> Result<(), Self::Error>;

    /// Ends the visit of the folder at `path`, even a failed one. Depth first, this comes after all that lies below.
    fn leave(&mut self, _path: &str, _context: Self::Context) {}
}

/// An entry that has only been named so far. Looking at it may hang, if it is a mount.
pub struct WalkedEntry<'a> {
    /// The path with `/` between names. Bytes that are not UTF-8 are replaced.
    pub path: String,
    pub name: &'a OsStr,
    pub(crate) parent: &'a OpenFolder,
    parent_path: &'a Path,
}

impl WalkedEntry<'_> {
    pub fn inspect(&self) -> io::Result<EntryMetadata> {
        inspect(self.parent, self.name)
    }

    /// Returns the path as the system spells it.
    pub fn exact_path(&self) -> PathBuf {
        self.parent_path.join(self.name)
    }
}

pub struct UnreadableFolder<'a> {
    pub path: &'a str,
    /// Whether it could be opened, so that `error` is that of listing it.
    pub is_open: bool,
    pub error: io::Error,
}

/// Returns `true` if `error` means that an entry was deleted or replaced while it was being looked at.
pub fn has_vanished(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

/// A folder whose entries have not all been visited.
struct PendingFolder<C> {
    path: String,
    exact_path: PathBuf,
    context: C,
    /// The names that are left, or `None` before it is listed.
    names: Option<std::vec::IntoIter<OsString>>,
}

/// Shows the entries below `root`, whose context is `top`, to `visitor`. Stops at the visitor's first error.
pub fn walk_folder<V: FolderVisitor>(
    root: &OpenFolder,
    order: WalkOrder,
    top: V::Context,
    visitor: &mut V,
) -> Result<(), V::Error> {
    let top = PendingFolder { path: String::new(), exact_path: PathBuf::new(), context: top, names: None };
    let mut pending = VecDeque::from([top]);
    while let Some(mut folder) = pending.pop_front() {
        let entered = folder.advance(root, order, visitor)?;
        if order == WalkOrder::DepthFirst && !entered.is_empty() {
            pending.push_front(folder);
            entered.into_iter().for_each(|below| pending.push_front(below));
        } else {
            visitor.leave(&folder.path, folder.context);
            pending.extend(entered);
        }
    }
    Ok(())
}

impl<C> PendingFolder<C> {
    /// Visits the entries that are left, and returns the folders to enter. Depth first, it pauses at the first of those.
    fn advance<V: FolderVisitor<Context = C>>(
        &mut self,
        root: &OpenFolder,
        order: WalkOrder,
        visitor: &mut V,
    ) -> Result<Vec<Self>, V::Error> {
        let mut entered = Vec::new();
        if self.names.as_ref().is_some_and(|names| names.as_slice().is_empty()) {
            return Ok(entered);
        }

        let fail = |visitor: &mut V, is_open, error| {
            visitor
                .fail(UnreadableFolder { path: &self.path, is_open, error }, &self.context)
                .map(|()| Vec::new())
        };
        let opened = match self.open(root) {
            Ok(opened) => opened,
            Err(error) => return fail(visitor, false, error),
        };
        let parent = opened.as_ref().unwrap_or(root);
        if self.names.is_none() {
            match list_names(parent).and_then(|mut names| visitor.select(&self.path, &mut names)) {
                Ok(names) => self.names = Some(names.into_iter()),
                Err(error) => return fail(visitor, true, error),
            }
        }

        let separator = if self.path.is_empty() { "" } else { "/" };
        for name in self.names.iter_mut().flatten() {
            let path = format!("{}{separator}{}", self.path, name.to_string_lossy());
            let entry = WalkedEntry { path, name: &name, parent, parent_path: &self.exact_path };
            let Some(context) = visitor.visit(&entry, &self.context)? else { continue };
            entered.push(Self { exact_path: entry.exact_path(), path: entry.path, context, names: None });
            if order == WalkOrder::DepthFirst {
                break;
            }
        }
        Ok(entered)
    }

    /// Opens the folder, or returns `None` if it is `root` itself.
    fn open(&self, root: &OpenFolder) -> io::Result<Option<OpenFolder>> {
        if self.exact_path.as_os_str().len() > MAX_PATH_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidFilename, "its path is too long"));
        }
        let mut opened = None;
        for name in &self.exact_path {
            opened = Some(open_folder(opened.as_ref().unwrap_or(root), name)?);
        }
        Ok(opened)
    }
}
