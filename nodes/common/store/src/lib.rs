//! Content-addressed storage of blobs and folder trees.
//!
//! Code, inputs, outputs and logs are all stored as blobs, each named by the digest of its content. A folder enters the
//! store by a scan, which hashes its files and yields a tree. The files and the encoded tree are then stored as blobs,
//! and the tree's digest identifies the whole folder. A node or a client reverses this: it decodes the tree and writes
//! the files to disk, verifying them against their digests.
//!
//! - [`BlobStore`] stores blobs by their [`Digest`] in a local folder.
//! - [`FolderTree`] describes a folder. [`scan_folder`] reads it from disk, [`materialize`] writes it to disk, and
//!   [`MissingEntries`] resumes an interrupted download.
//! - [`walk_folder`] lists a folder, and a [`FileVersion`] tells whether a file has changed.
//! - [`PythonEnvironment`] finds the editable packages of an existing environment, and tells whether it has changed.
//! - [`read_archive`] reads a tar or zip file as a tree.
//! - [`checkpoint`] describes what a run has saved, and chooses what it resumes from.
//! - [`event_files`] reads and writes the files of TensorBoard.
//! - [`tracking`] has the names and the search language of what runs measure. The tables are in `tidegate-history`.
//! - `LogCopies` holds a controller's copies of the logs of running attempts, and [`StoredBackup`] is the backup of a cluster.
//!
//! Without the feature `database`, the crate has only what a client needs, and also builds for macOS and Windows.

#![cfg_attr(not(feature = "database"), allow(dead_code, reason = "the blob store uses these helpers"))]

#[cfg(feature = "database")]
mod archive;
mod backup;
mod beneath;
#[cfg(feature = "database")]
mod blobs;
pub mod cancellation;
pub mod checkpoint;
#[cfg(feature = "database")]
mod code_files;
mod entry_metadata;
mod error;
pub mod event_files;
mod file_times;
mod hashing;
mod local_names;
mod lock;
#[cfg(feature = "database")]
mod log_copies;
#[cfg(feature = "database")]
mod materialize;
#[cfg(target_os = "linux")]
mod python_environment;
mod resume_download;
mod scan;
#[cfg(feature = "database")]
pub mod sqlite;
pub mod tracking;
mod tree;
mod walk;

#[cfg(feature = "database")]
pub use archive::{ArchiveError, ArchiveStore, SeekableArchive, StoredFolder, read_archive};
pub use backup::{
    BackupContents, BackupEncryption, BackupError, BackupFile, BackupFolder, BackupKey, BackupLoss,
    BackupManifest, BackupMedium, BackupProgress, BackupReceiver, BackupRecipient, BackupSubject,
    MAX_PRESENT, ReceivedBackup, SERIES_PREFIX, StoredBackup, VerifiedShare, is_backup,
};
#[cfg(feature = "database")]
pub use backup::{BackupRepair, BackupSource};
pub use beneath::{OpenFolder, open_root};
#[cfg(feature = "database")]
pub use blobs::{
    BlobInfo, BlobReader, BlobStore, BlobUsage, HandedFile, NearbyStore, RemovedBlobs, StoreOptions,
    shows_damage, sync_folder,
};
#[cfg(feature = "database")]
pub use code_files::{CodeFiles, leave_out_code_files};
pub use entry_metadata::{EntryMetadata, FileVersion, FoundKind};
pub use error::{MaterializeError, StoreError};
pub use file_times::FileTimes;
pub use hashing::{DigestWriter, LARGE_FILE_BYTES, ReadChunks, hash_reader};
pub use local_names::LocalPaths;
pub use lock::FolderLock;
#[cfg(feature = "database")]
pub use log_copies::LogCopies;
#[cfg(feature = "database")]
pub use materialize::{BlobSource, FileMode, materialize};
#[cfg(target_os = "linux")]
pub use python_environment::{PythonEnvironment, UnknownPackages};
pub use resume_download::{
    BlobVisitor, MAX_BATCH_BLOBS, MAX_BATCH_BYTES, MAX_BATCHED_BLOB_BYTES, MissingEntries, ResumableSource,
};
pub use scan::{
    BACKUP, CACHE, CREDENTIALS, CodePreview, CodeRules, DATA_FOLDER, DOWNLOAD, DOWNLOAD_MARKER, GitStatus,
    IgnoreRules, IgnoredPath, LargestFiles, OUTSIDE_LINK, OutsideLinks, RESULTS, ScanError, ScanOptions,
    ScannedFolder, UnsupportedFiles, VIRTUAL_ENVIRONMENT, find_credentials, find_ignored, is_backup_name,
    is_cache_or_environment, is_home_or_root, is_placeholder, is_recreated, preview_code, scan_folder,
    scan_folder_by, scan_folder_with, select_code,
};
#[cfg(feature = "database")]
pub use scan::{InspectedFiles, SuspectFiles};
pub use tidegate_wire::{ContentAddress, Digest, NotADigest, bulk::BlobPart};
pub use tracking::{DATA_PROPERTY, PUBLISHES_PROPERTY};
pub use tree::{FolderTree, MAX_TREE_BYTES, PathClash, TreeEntry, TreeError, TreeKind, TreeUnion};
pub use walk::{
    FolderNames, FolderVisitor, UnreadableFolder, WalkOrder, WalkedEntry, has_vanished, walk_folder,
};
