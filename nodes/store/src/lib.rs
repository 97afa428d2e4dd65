//! Content-addressed storage of blobs and folder trees, and the history of runs.
//!
//! Code, inputs, outputs and logs are all stored as blobs, each named by the digest of its content. A folder enters the
//! store by a scan, which hashes its files and yields a tree. The files and the encoded tree are then stored as blobs,
//! and the tree's digest identifies the whole folder. A node or a client reverses this: it decodes the tree and writes
//! the files to disk, verifying them against their digests.
//!
//! History is a SQLite database on each controller. It is written from the scheduler's events in the order of the
//! replicated log, and serves the queries about runs, attempts and metrics. A controller that has missed events copies
//! the rows from another controller.
//!
//! - [`BlobStore`] stores blobs by their [`Digest`] in a local folder.
//! - [`FolderTree`] describes a folder. [`scan_folder`] reads it from disk, [`materialize`] writes it to disk, and
//!   [`MissingEntries`] resumes an interrupted download.
//! - [`PythonEnvironment`] finds the editable packages of an existing environment, and tells whether it has changed.
//! - [`read_archive`] reads a tar or zip file as a tree.
//! - [`checkpoint`] describes what a run has saved, and chooses what it resumes from.
//! - [`event_files`] reads and writes the files of TensorBoard.
//! - [`RunHistory`] records what happened to runs. It outlasts the log entries that it was written from.
//! - [`tracking`] is the part of history that holds what runs measured.
//! - `LogCopies` holds a controller's copies of the logs of running attempts, and `SeriesStore` its samples over time.
//! - `Scrub` reads history and all blobs to detect damage, and `StoredBackup` is the backup of a cluster in a folder.

mod archive;
mod backup;
mod beneath;
mod blobs;
pub mod cancellation;
pub mod checkpoint;
mod code_files;
pub mod event_files;
mod file_times;
mod hashing;
mod history;
mod log_copies;
mod materialize;
mod python_environment;
mod resume_download;
mod scan;
mod scrub;
mod series;
mod sqlite;
mod tree;

pub use archive::{ArchiveError, ArchiveStore, SeekableArchive, StoredFolder, read_archive};
pub use backup::{
    BackupError, BackupLoss, BackupManifest, BackupReceiver, BackupRepair, BackupSource, BackupSubject,
    MAX_PRESENT, ReceivedBackup, StoredBackup,
};
pub use blobs::{
    BlobInfo, BlobReader, BlobStore, BlobUsage, FolderLock, HandedFile, NearbyStore, RemovedBlobs,
    StoreError, StoreOptions,
};
pub use code_files::{CodeFiles, leave_out_code_files};
pub use file_times::FileTimes;
pub use hashing::{DigestWriter, LARGE_FILE_BYTES, ReadChunks, hash_reader};
pub use history::tracking;
pub use history::{
    AttemptRow, BlobRoot, BlobUser, CheckpointRow, ContentOfJob, CopyChunk, CopyError, ElementRow,
    EventFilter, HeldContent, HistoryCursor, HistoryError, HistoryPage, MeasuredItem, NotACursor,
    PinnedHistory, ReadRoots, RunFilter, RunHistory, RunRow, SelectExpired, StorageMeter,
};
pub use history::{DATA_PROPERTY, PUBLISHES_PROPERTY, tag_of_use};
pub use log_copies::LogCopies;
pub use materialize::{BlobSource, FileMode, MaterializeError, materialize};
pub use python_environment::{PythonEnvironment, UnknownPackages};
pub use resume_download::{MissingEntries, ResumableSource};
pub use scan::{
    CACHE, CREDENTIALS, CodePreview, CodeRules, DATA_FOLDER, DOWNLOAD, DOWNLOAD_MARKER, IgnoreRules,
    IgnoredPath, LargestFiles, ScanError, ScanOptions, ScannedFolder, UnsupportedFiles, VIRTUAL_ENVIRONMENT,
    find_credentials, find_ignored, is_home_or_root, is_recreated, preview_code, scan_folder, scan_folder_by,
    scan_folder_with,
};
pub use scrub::{SCRUB_STEP_BYTES, Scrub};
pub use series::{SampleValues, SeriesStore, Thinning};
pub use tidegate_wire::{ContentAddress, Digest, NotADigest, bulk::BlobPart};
pub use tree::{FolderTree, MAX_TREE_BYTES, PathClash, TreeEntry, TreeError, TreeKind, TreeUnion};
