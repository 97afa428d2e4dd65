//! Detects whether a person types in a run's terminals, or its processes compute.

use std::{collections::BTreeMap, ffi::OsString, fs, io, os::unix::fs::MetadataExt, time::Duration};

use tidegate_os::env_vars::{TIDEGATE_CHECKPOINT_DIR, TIDEGATE_FENCE};
use tidegate_os::procfs;

/// The share of one CPU from which a run counts as computing. An open JupyterLab tab causes about 1%.
const BUSY_PERCENT: u128 = 5;

/// The previous readings of a run's processes.
#[derive(Default)]
pub(super) struct ProcessActivity {
    cpu_us: BTreeMap<i32, u64>,
    /// The latest time at which a terminal had input or output, in seconds since 1970.
    terminal_used: i64,
}

impl ProcessActivity {
    /// Returns `true` if the run was used since the previous call, which was `interval` ago.
    pub(super) fn check_use(&mut self, interval: Duration) -> io::Result<bool> {
        // A shell that a user opens is no descendant of this process, but has the variables of the attempt.
        let marks = [TIDEGATE_FENCE, TIDEGATE_CHECKPOINT_DIR]
            .map(|name| (OsString::from(name), std::env::var_os(name).unwrap_or_default()));
        // In a container, `/proc` may number processes differently than `getpid` does.
        let own = fs::read_link("/proc/self")?;
        let is_of_run = |pid: &i32| {
            // A process that cannot be read has ended, or belongs to another user.
            let variables = procfs::read_environment(*pid).unwrap_or_default();
            marks.iter().all(|mark| variables.contains(mark)) && own.as_os_str() != pid.to_string().as_str()
        };
        let pids: Vec<i32> = procfs::list_pids()?.into_iter().filter(is_of_run).collect();
        Ok(self.check_processes(&pids, interval))
    }

    fn check_processes(&mut self, pids: &[i32], interval: Duration) -> bool {
        let earlier = std::mem::take(self);
        let mut used_us = 0;
        for &pid in pids {
            let total = procfs::read_cpu_us(pid).unwrap_or(0);
            used_us += total.saturating_sub(earlier.cpu_us.get(&pid).copied().unwrap_or(0));
            self.cpu_us.insert(pid, total);
            self.terminal_used = self.terminal_used.max(read_terminal_time(pid).unwrap_or(0));
        }

        self.terminal_used > earlier.terminal_used
            || u128::from(used_us) * 100 >= interval.as_micros() * BUSY_PERCENT
    }
}

/// Returns when the terminal of a process was last used, as `w` determines it.
fn read_terminal_time(pid: i32) -> Option<i64> {
    let input = format!("/proc/{pid}/fd/0");
    fs::read_link(&input).ok().filter(|target| target.starts_with("/dev/pts"))?;
    fs::metadata(input).ok().map(|terminal| terminal.atime().max(terminal.mtime()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_whose_name_is_cut_within_a_character_counts_as_computing() {
        use std::io::Read;
        use std::process::{Command, Stdio};

        // The shell computes until the kernel has counted two ticks for it, and then waits.
        let script = r#"printf обучение_модели > /proc/$$/comm
            until read -r line < /proc/$$/stat; set -- $line; [ $((${14} + ${15})) -gt 1 ]; do :; done
            echo; read -r line"#;
        let mut command = Command::new("/bin/sh");
        let mut child =
            command.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let pid = child.id().cast_signed();
        assert!(fs::read_to_string(format!("/proc/{pid}/stat")).is_err(), "the name is not UTF-8");

        let mut activity = ProcessActivity::default();
        assert!(activity.check_processes(&[pid], Duration::from_millis(100)));
        assert!(!activity.check_processes(&[pid], Duration::from_secs(60)));
        child.wait().unwrap();
    }
}
