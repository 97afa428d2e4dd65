//! Checksums for the pages of a SQLite database, in the manner of SQLite's own `cksumvfs` extension.
//!
//! A database has them if its header reserves the last eight bytes of each page. A wrapper around the default VFS fills these
//! bytes when a page is written to the database file, and checks them when it is read. The write-ahead log has checksums of its own.
//!
//! SQLite itself always sees zeros there. So if another program, such as `sqlite3`, moves the write-ahead log into the database
//! file, it leaves pages without a checksum and not pages with a wrong one. Such pages are accepted.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::path::Path;
use std::sync::Once;
use std::{ptr, slice};

use rusqlite::{Connection, OpenFlags, ffi};

const VFS_NAME: &CStr = c"tidegate-checksums";
/// The page size in bytes, which is SQLite's default. A database with another page size gets no checksums.
pub const PAGE_BYTES: usize = 4096;
const TRAILER_BYTES: usize = 8;
const SECTOR_BYTES: usize = 512;
/// The length of the part of the database header that ends with the number of reserved bytes.
const HEADER_BYTES: usize = 21;
/// The device capability flag that lets SQLite read parts of overflow pages. It is cleared, because partial pages
/// cannot be verified.
const IOCAP_SUBPAGE_READ: c_int = 0x8000;
/// SQLite's error code for a wrong checksum.
pub(crate) const IOERR_DATA: c_int = ffi::SQLITE_IOERR | (32 << 8);

#[repr(C)]
struct ChecksumVfs {
    vfs: ffi::sqlite3_vfs,
    inner: *mut ffi::sqlite3_vfs,
}

/// The checksum state of an open database file. It is stored after the default VFS's own data, and the file's
/// `pMethods` points to it.
#[repr(C)]
struct ChecksumFile {
    methods: ffi::sqlite3_io_methods,
    inner: ffi::sqlite3_io_methods,
    /// Whether the file has checksums. Once true, this stays true. Until then the header is read again, because another
    /// connection may add checksums.
    has_checksums: bool,
}

/// Opens a database. If it has checksums, they are checked and kept up to date.
pub(crate) fn open(path: &Path, flags: OpenFlags) -> rusqlite::Result<Connection> {
    static REGISTERED: Once = Once::new();
    REGISTERED.call_once(register);
    Connection::open_with_flags_and_vfs(path, flags, VFS_NAME)
}

/// Returns `true` if the database file of `db`, a connection from [`open`], has checksums.
pub fn has_checksums(db: &Connection) -> rusqlite::Result<bool> {
    let file = find_file(db)?;
    // SAFETY: the file belongs to `db`, which is borrowed and used by one thread.
    Ok(unsafe { detect_checksums(file) })
}

/// Rewrites a database so that its pages have checksums.
pub fn add_checksums(db: &Connection) -> rusqlite::Result<()> {
    let mut reserved = TRAILER_BYTES as c_int;
    // SAFETY: this operation takes a pointer to an integer.
    unsafe { control_file(db, ffi::SQLITE_FCNTL_RESERVE_BYTES, (&raw mut reserved).cast()) }?;
    // VACUUM makes a temporary copy of the whole database, which must not be in memory.
    db.pragma_update(None, "temp_store", "FILE")?;
    let rewritten = db.execute_batch("VACUUM");
    db.pragma_update(None, "temp_store", "MEMORY")?;
    rewritten.and_then(|()| super::checkpoint(db, "TRUNCATE"))
}

/// Verifies `count` pages of the file by reading them, starting at the zero-based page `first`. Returns `true` if more
/// pages may follow. Nothing may write to the file meanwhile.
pub fn check_pages(db: &Connection, first: u64, count: u64) -> rusqlite::Result<bool> {
    let file = find_file(db)?;
    let mut page = [0_u8; PAGE_BYTES];
    for number in first..first + count {
        let offset = (number * PAGE_BYTES as u64).cast_signed();
        // SAFETY: the file belongs to `db`, and the buffer has the given length.
        match unsafe { read_file(file, page.as_mut_ptr().cast(), PAGE_BYTES as c_int, offset) } {
            ffi::SQLITE_IOERR_SHORT_READ => return Ok(false),
            code => to_result(code)?,
        }
    }
    Ok(true)
}

fn to_result(code: c_int) -> rusqlite::Result<()> {
    if code == ffi::SQLITE_OK {
        Ok(())
    } else {
        Err(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None))
    }
}

/// Calls `sqlite3_file_control` with `operation` on the main database file of `db`.
///
/// # Safety
/// `argument` must be what the operation expects.
unsafe fn control_file(db: &Connection, operation: c_int, argument: *mut c_void) -> rusqlite::Result<()> {
    // SAFETY: the handle is valid while `db` is borrowed.
    to_result(unsafe { ffi::sqlite3_file_control(db.handle(), c"main".as_ptr(), operation, argument) })
}

/// Returns the database file of a connection. Fails unless this module's VFS has opened the file.
fn find_file(db: &Connection) -> rusqlite::Result<*mut ffi::sqlite3_file> {
    let mut vfs: *mut ffi::sqlite3_vfs = ptr::null_mut();
    let mut file: *mut ffi::sqlite3_file = ptr::null_mut();
    // SAFETY: each operation takes a pointer to a pointer of the given type, and sets it to an object that lives as
    // long as the connection.
    let is_ours = unsafe {
        control_file(db, ffi::SQLITE_FCNTL_VFS_POINTER, (&raw mut vfs).cast())?;
        control_file(db, ffi::SQLITE_FCNTL_FILE_POINTER, (&raw mut file).cast())?;
        CStr::from_ptr((*vfs).zName) == VFS_NAME && !(*file).pMethods.is_null()
    };
    to_result(if is_ours { ffi::SQLITE_OK } else { ffi::SQLITE_MISUSE }).map(|()| file)
}

/// Registers the checksum VFS with SQLite. If that fails, opening a database fails with SQLite's message that the VFS
/// is unknown.
fn register() {
    // SAFETY: the default VFS is never freed, and neither is its copy.
    unsafe {
        let inner = ffi::sqlite3_vfs_find(ptr::null());
        if inner.is_null() {
            return;
        }
        let vfs = ffi::sqlite3_vfs {
            szOsFile: (state_offset(&*inner) + size_of::<ChecksumFile>()) as c_int,
            pNext: ptr::null_mut(),
            zName: VFS_NAME.as_ptr(),
            xOpen: Some(open_file),
            ..*inner
        };
        ffi::sqlite3_vfs_register(Box::into_raw(Box::new(ChecksumVfs { vfs, inner })).cast(), 0);
    }
}

fn state_offset(inner: &ffi::sqlite3_vfs) -> usize {
    (inner.szOsFile as usize).next_multiple_of(align_of::<ChecksumFile>())
}

unsafe extern "C" fn open_file(
    vfs: *mut ffi::sqlite3_vfs,
    name: *const c_char,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    granted_flags: *mut c_int,
) -> c_int {
    // SAFETY: SQLite passes the VFS that `register` created, and an aligned `file` of the size that this VFS requested.
    unsafe {
        let inner_vfs = (*vfs.cast::<ChecksumVfs>()).inner;
        let Some(open) = (*inner_vfs).xOpen else { return ffi::SQLITE_MISUSE };
        let code = open(inner_vfs, name, file, flags, granted_flags);
        if code == ffi::SQLITE_OK && flags & ffi::SQLITE_OPEN_MAIN_DB != 0 {
            let inner = *(*file).pMethods;
            let methods = ffi::sqlite3_io_methods {
                xRead: Some(read_file),
                xWrite: Some(write_file),
                xDeviceCharacteristics: Some(describe_device),
                ..inner
            };
            let state = file.byte_add(state_offset(&*inner_vfs)).cast::<ChecksumFile>();
            state.write(ChecksumFile { methods, inner, has_checksums: false });
            (*file).pMethods = state.cast_const().cast();
        }
        code
    }
}

/// Returns the checksum state of `file`.
///
/// # Safety
/// Here and below, `file` must be an open database file from [`open_file`], and used by one thread at a time.
unsafe fn state_of(file: *mut ffi::sqlite3_file) -> *mut ChecksumFile {
    // SAFETY: `open_file` has set `pMethods` to point to the first field of the state.
    unsafe { (*file).pMethods.cast_mut().cast() }
}

unsafe fn detect_checksums(file: *mut ffi::sqlite3_file) -> bool {
    let mut header = [0_u8; HEADER_BYTES];
    // SAFETY: see `state_of`. The buffer has the given length.
    unsafe {
        let state = state_of(file);
        if let (false, Some(read)) = ((*state).has_checksums, (*state).inner.xRead) {
            let code = read(file, header.as_mut_ptr().cast(), HEADER_BYTES as c_int, 0);
            (*state).has_checksums = code == ffi::SQLITE_OK && reserves_trailers(&header);
        }
        (*state).has_checksums
    }
}

unsafe extern "C" fn read_file(
    file: *mut ffi::sqlite3_file,
    buffer: *mut c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: see `state_of`. SQLite passes a buffer of `length` bytes, which a successful read has filled.
    unsafe {
        let Some(read) = (*state_of(file)).inner.xRead else { return ffi::SQLITE_MISUSE };
        let code = read(file, buffer, length, offset);
        if code != ffi::SQLITE_OK || length != PAGE_BYTES as c_int || !detect_checksums(file) {
            return code;
        }
        let page = slice::from_raw_parts_mut(buffer.cast::<u8>(), PAGE_BYTES);
        if !is_intact(page, offset) {
            return IOERR_DATA;
        }
        page[PAGE_BYTES - TRAILER_BYTES..].fill(0);
        code
    }
}

unsafe extern "C" fn write_file(
    file: *mut ffi::sqlite3_file,
    buffer: *const c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: see `state_of`. SQLite passes a buffer of `length` bytes.
    unsafe {
        let Some(write) = (*state_of(file)).inner.xWrite else { return ffi::SQLITE_MISUSE };
        if length != PAGE_BYTES as c_int {
            return write(file, buffer, length, offset);
        }
        let mut page = buffer.cast::<[u8; PAGE_BYTES]>().read();
        // The first page contains the header, which determines whether pages have checksums, including the first page
        // itself.
        let has_trailer = if offset == 0 { reserves_trailers(&page) } else { detect_checksums(file) };
        if has_trailer {
            let (content, trailer) = page.split_at_mut(PAGE_BYTES - TRAILER_BYTES);
            trailer.copy_from_slice(&compute_trailer(content, offset));
        }
        write(file, page.as_ptr().cast(), length, offset)
    }
}

unsafe extern "C" fn describe_device(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: see `state_of`.
    unsafe {
        (*state_of(file)).inner.xDeviceCharacteristics.map_or(0, |inner| inner(file)) & !IOCAP_SUBPAGE_READ
    }
}

fn reserves_trailers(header: &[u8]) -> bool {
    header[16..18] == (PAGE_BYTES as u16).to_be_bytes() && usize::from(header[20]) == TRAILER_BYTES
}

/// Computes the trailer of the page at `offset`: the CRC-32 of `content`, and the page's number counted from 1. The
/// number reveals a page that was written to the wrong place.
fn compute_trailer(content: &[u8], offset: i64) -> [u8; TRAILER_BYTES] {
    let mut crc = flate2::Crc::new();
    crc.update(content);
    let number = offset.cast_unsigned() / PAGE_BYTES as u64 + 1;
    ((u64::from(crc.sum()) << 32) | number).to_be_bytes()
}

fn is_intact(page: &[u8], offset: i64) -> bool {
    let (content, trailer) = page.split_at(PAGE_BYTES - TRAILER_BYTES);
    if trailer != [0; TRAILER_BYTES] {
        return trailer == compute_trailer(content, offset);
    }
    // A zeroed sector also erases the checksum. That is detectable in a non-empty B-tree leaf, which stores its rows at
    // the end of the page.
    let is_filled_leaf = matches!(page[0], 10 | 13) && page[3..5] != [0, 0];
    !(is_filled_leaf && page.ends_with(&[0; SECTOR_BYTES]))
}
