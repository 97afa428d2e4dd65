//! Finds out whether CUDA starts. That is tried in a child process, because a broken driver can hang or crash its caller.

use std::{
    ffi::{CStr, c_char, c_int, c_uint, c_void},
    fmt,
    path::Path,
    process::Command,
    time::Duration,
};

use tidegate_os::{command::exchange_up_to, env_vars};
use tidegate_wire::run_text::{CUDA_FAILED_CODE, CUDA_WORKS};

use super::{call_gate::DriverCallGate, smi_output::clean_text};

/// The timeout for starting CUDA in a child process. Without a persistent driver, each GPU takes seconds.
const TIME_LIMIT: Duration = Duration::from_secs(120);
/// The results of `cuInit` that do not show whether a GPU works: memory is full, the library is a stub, or the GPU is
/// taken.
const INCONCLUSIVE: [c_int; 3] = [2, 34, 46];
/// The start of what `check-cuda` prints for `CUDA_ERROR_SYSTEM_NOT_READY`. Before Hopper, this is the only sign that
/// Fabric Manager is not running.
const NOT_READY: &str = "CUDA cannot start: cuInit returns 802 ";
pub(super) const NO_FABRIC: &str =
    "Fabric Manager has not registered it; check `systemctl status nvidia-fabricmanager`";

/// The result of calling `cuInit`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum CudaStart {
    /// The driver's library is missing, or its result does not show whether the GPUs work.
    #[default]
    Unknown,
    Works,
    /// CUDA failed to start. Holds a sentence that describes the failure.
    Failed(String),
}

impl CudaStart {
    /// The exit code of `tidegate check-cuda` if CUDA cannot start. It differs from the codes of all other errors.
    pub const FAILED_CODE: i32 = CUDA_FAILED_CODE;
    const UNKNOWN_CODE: i32 = 69;

    /// Calls `cuInit` in this process, for the GPUs that its variables make visible.
    pub fn try_in_process() -> Self {
        // SAFETY: the names end with NUL, and the functions have these signatures in `cuda.h`. The library is never unloaded.
        unsafe {
            let library = libc::dlopen(c"libcuda.so.1".as_ptr(), libc::RTLD_NOW);
            let find = |name: &CStr| {
                (!library.is_null())
                    .then(|| libc::dlsym(library, name.as_ptr()))
                    .filter(|found| !found.is_null())
            };
            let (Some(init), Some(get_name)) = (find(c"cuInit"), find(c"cuGetErrorName")) else {
                return Self::Unknown;
            };
            let init = std::mem::transmute::<*mut c_void, unsafe extern "C" fn(c_uint) -> c_int>(init);
            let get_name = std::mem::transmute::<
                *mut c_void,
                unsafe extern "C" fn(c_int, *mut *const c_char) -> c_int,
            >(get_name);
            match init(0) {
                0 => Self::Works,
                code if INCONCLUSIVE.contains(&code) => Self::Unknown,
                code => {
                    let mut name = std::ptr::null();
                    get_name(code, &raw mut name);
                    let name = if name.is_null() { c"unknown" } else { CStr::from_ptr(name) };
                    Self::Failed(format!(
                        "CUDA cannot start: cuInit returns {code} ({})",
                        name.to_string_lossy()
                    ))
                }
            }
        }
    }

    /// Executes `PROGRAM check-cuda` for the GPUs in `visible`. Blocks.
    pub(super) fn try_in_child(program: &Path, visible: &str, gate: &DriverCallGate) -> Self {
        let mut command = Command::new(program);
        command.arg("check-cuda").env(env_vars::CUDA_VISIBLE_DEVICES, visible);
        let mut call = || exchange_up_to(&mut command, Vec::new(), TIME_LIMIT, 4096);
        match gate.run(format!("check-cuda {visible}"), &mut call) {
            Ok(output) => match output.status.code() {
                Some(0) => Self::Works,
                Some(Self::FAILED_CODE) if output.stdout.starts_with(NOT_READY.as_bytes()) => {
                    Self::Failed(NO_FABRIC.to_owned())
                }
                Some(Self::FAILED_CODE) => Self::Failed(clean_text(&String::from_utf8_lossy(&output.stdout))),
                _ => Self::Unknown,
            },
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {
                Self::Failed(format!("CUDA cannot start: cuInit hangs for {} s", TIME_LIMIT.as_secs()))
            }
            Err(error) => {
                tracing::warn!(%error, "cannot try whether CUDA starts");
                Self::Unknown
            }
        }
    }

    /// Returns the exit code of `tidegate check-cuda`.
    pub fn to_exit_code(&self) -> i32 {
        match self {
            Self::Unknown => Self::UNKNOWN_CODE,
            Self::Works => 0,
            Self::Failed(_) => Self::FAILED_CODE,
        }
    }
}

impl fmt::Display for CudaStart {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Unknown => "CUDA cannot be tried: libcuda.so.1 is missing or a stub, or the GPUs are busy",
            Self::Works => CUDA_WORKS,
            Self::Failed(sentence) => sentence,
        })
    }
}
