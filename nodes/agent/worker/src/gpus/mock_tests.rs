//! Checks the parsers and the health check against a mock driver. Its output has the layout of public bug reports.

use std::{os::unix::fs::PermissionsExt, time::Duration};

use tempfile::TempDir;
use tidegate_types::gpu_record::GpuHealth;

use super::{
    check::ADVICE,
    smi_output::{LOADS, SmiFault, parse_details, parse_links, parse_listing},
    *,
};

/// An H800 under driver 525, shortened.
pub(super) const DETAILS: &str = "
==============NVSMI LOG==============

Driver Version                            : 525.105.17
Attached GPUs                             : 8
GPU 00000000:18:00.0
    Product Name                          : NVIDIA H800
    MIG Mode
        Current                           : Disabled
        Pending                           : Disabled
    GPU UUID                              : GPU-a
    Minor Number                          : 2
    ECC Errors
        Volatile
            SRAM Correctable              : 0
            SRAM Uncorrectable            : 0
            DRAM Correctable              : 17
            DRAM Uncorrectable            : 0
        Aggregate
            DRAM Uncorrectable            : 4
    Retired Pages
        Double Bit ECC                    : N/A
        Pending Page Blacklist            : N/A
    Remapped Rows
        Uncorrectable Error               : 4
        Pending                           : No
        Remapping Failure Occurred        : No
    Temperature
        GPU Current Temp                  : 35 C
    Fabric
        State                             : Completed
        Status                            : Success
    Processes                             : None
";
/// Two pairs with NVLink bridges. The header is underlined by escape codes.
const TOPOLOGY: &str = "\t\x1b[4mGPU0\tGPU1\tGPU2\tGPU3\tNIC0\tCPU Affinity\tNUMA Affinity\x1b[0m
GPU0\t X \tNV4\tSYS\tSYS\tPIX\t0-63\t0
GPU1\tNV4\t X \tSYS\tSYS\tPIX\t0-63\t0
GPU2\tSYS\tSYS\t X \tNV4\tSYS\t64-127\t1
GPU3\tSYS\tSYS\tNV4\t X \tSYS\t64-127\t1
NIC0\tPIX\tPIX\tSYS\tSYS\t X

Legend:

  X    = Self
  NV#  = Connection traversing a bonded set of # NVLinks
";
const LOST: &str = "Unable to determine the device handle for gpu 0000:55:00.0: Unknown Error\n";

/// Returns [`DETAILS`] with another value in the first line that has this key.
pub(super) fn change_detail(key: &str, value: &str) -> String {
    let line = DETAILS.lines().find(|line| line.split(':').next().unwrap().trim() == key).unwrap();
    DETAILS.replacen(line, &format!("{}: {value}", line.split(':').next().unwrap()), 1)
}

fn format_listing(gpus: &[(usize, char)]) -> String {
    gpus.iter().map(|(index, id)| format!("GPU {index}: NVIDIA H800 (UUID: GPU-{id})\n")).collect()
}

/// A machine whose `nvidia-smi` prints the file that is named like its first argument.
pub(super) struct MockDriver(pub(super) TempDir);

impl MockDriver {
    pub(super) fn new(listing: &str) -> Self {
        let driver = Self(tempfile::tempdir().unwrap());
        driver.write("-L", listing);
        driver.write("check-cuda", "#!/bin/sh\nexit 69\n");
        std::fs::set_permissions(driver.0.path().join("check-cuda"), PermissionsExt::from_mode(0o755))
            .unwrap();
        driver
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let file = self.0.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }

    /// Starts the agent of a node that has these of the machine's `present` GPUs.
    pub(super) fn start_agent(&self, numbers: &[usize], present: usize, scope: GpuCheckScope) -> GpuCheck {
        let root = self.0.path().to_owned();
        let script = r#"cat "$0/$1" && ! grep -q -e Unable -e mismatch "$0/$1""#;
        let command = ["sh", "-c", script, root.to_str().unwrap()].map(str::to_owned).into();
        let gpus = NodeGpus {
            offered: numbers.len(),
            present,
            numbers: numbers.to_vec(),
            folder: Some(root.clone()),
            probe: GpuProbe { command, root: root.clone(), ..GpuProbe::default() },
            inventory: Arc::new(Mutex::new(NodeGpuInventory::new(numbers.len()))),
            ..NodeGpus::default()
        };
        gpus.load_faults();
        GpuCheck { gpus, scope, program: root.join("check-cuda") }
    }
}

/// Checks a node that must stay in service. Returns the reason of each unhealthy GPU, `ok` or `unknown`.
pub(super) fn check_health(check: &GpuCheck) -> Vec<String> {
    assert_eq!(check.find_problem(), None);
    let describe = |health| match health {
        GpuHealth::Unhealthy(reason) => reason,
        GpuHealth::Healthy => "ok".to_owned(),
        _ => "unknown".to_owned(),
    };
    check.gpus.collect_records().unwrap().into_iter().map(|record| describe(record.health)).collect()
}

#[test]
fn only_current_gpu_faults_are_reported() {
    let parse = |text: &str| parse_details(text).remove(0);
    let sound = parse(DETAILS);
    assert_eq!(
        (sound.uuid.as_str(), sound.minor, sound.fault, sound.awaits_fabric),
        ("GPU-a", Some(2), None, false)
    );
    for (key, value, fault) in [
        ("DRAM Uncorrectable", "8", Some(SmiFault::UncorrectableErrors)),
        ("DRAM Uncorrectable", "N/A", None),
        ("Pending Page Blacklist", "Yes", Some(SmiFault::PendingRemap)),
        ("Remapping Failure Occurred", "Yes", Some(SmiFault::FailedRemap)),
        ("GPU Current Temp", "GPU requires reset", Some(SmiFault::NeedsReset)),
        ("GPU Current Temp", "GPU is lost", Some(SmiFault::Lost)),
        // The first `Pending` line refers to the MIG mode, and is not a fault.
        ("Pending", "Yes", None),
    ] {
        assert_eq!(parse(&change_detail(key, value)).fault, fault, "{key}: {value}");
    }
    assert_eq!(parse(&DETAILS.replacen(": No\n", ": Yes\n", 1)).fault, Some(SmiFault::PendingRemap));
    assert!(parse(&change_detail("State", "In Progress")).awaits_fabric);
}

#[test]
fn lost_gpu_keeps_its_index_in_the_listing() {
    let find_lost = |text: String| parse_listing(&text).iter().map(|gpu| gpu.is_lost).collect::<Vec<_>>();
    assert_eq!(
        find_lost(format_listing(&[(0, 'a')]) + LOST + &format_listing(&[(2, 'c')])),
        [false, true, false]
    );
    assert_eq!(find_lost(format_listing(&[(0, 'a')]) + LOST), [false, true]);
    assert_eq!(find_lost(format_listing(&[(1, 'b')]) + LOST), [true, false]);
}

#[test]
fn node_sharing_a_machine_reports_only_its_gpus_with_local_indices() {
    assert_eq!(parse_links(TOPOLOGY), [(0, 1), (1, 0), (2, 3), (3, 2)]);
    let driver = MockDriver::new(&format_listing(&[(0, 'a'), (1, 'b'), (2, 'c'), (3, 'd')]));
    driver.write("topo", TOPOLOGY);
    driver.write("-q", &change_detail("DRAM Uncorrectable", "8"));
    driver.write(LOADS, "3, GPU-d, [N/A], 0, 81559\n");
    let check = driver.start_agent(&[1, 2, 3], 4, GpuCheckScope::Machine);
    assert_eq!(check_health(&check), ["unknown"; 3], "the fault is that of another node's GPU");
    let records = check.gpus.collect_records().unwrap();
    let links: Vec<Vec<usize>> = records.iter().map(|record| record.links.iter().collect()).collect();
    assert_eq!(links, [vec![], vec![2], vec![1]]);
    let last = &records[2];
    assert_eq!((last.uuid.as_str(), last.model.as_str(), last.memory_mib), ("GPU-d", "NVIDIA H800", 81559));
    assert_eq!(check.gpus.read_usage(false).unwrap()[0].reading.device, Some(2));
}

#[test]
fn lost_gpu_disables_only_itself_on_a_machine_but_a_whole_rented_vm() {
    let driver = MockDriver::new(&format_listing(&[(0, 'a'), (1, 'b')]));
    check_health(&driver.start_agent(&[0, 1], 2, GpuCheckScope::Machine));
    // After a reboot, the driver no longer counts the first GPU.
    for listing in [LOST.to_owned() + &format_listing(&[(1, 'b')]), format_listing(&[(0, 'b')])] {
        driver.write("-L", &listing);
        let check = driver.start_agent(&[0, 1], 2, GpuCheckScope::Machine);
        assert_eq!(check_health(&check), [SmiFault::Lost.describe(), "unknown"]);
        let variables = check.gpus.variables(Devices::from_iter([1]), GpuNaming::default(), |_| None);
        assert_eq!(variables[0], ("CUDA_VISIBLE_DEVICES", "GPU-b".to_owned()));
        let problem = driver.start_agent(&[0, 1], 2, GpuCheckScope::RentedVm).find_problem().unwrap();
        assert!(problem.starts_with("its GPU 0 is unhealthy: it has fallen off the bus"), "{problem}");
    }
}

#[test]
fn cuda_is_tested_per_gpu() {
    let driver = MockDriver::new(&format_listing(&[(0, 'a'), (1, 'b')]));
    let check = driver.start_agent(&[0, 1], 2, GpuCheckScope::Machine);
    driver.write(
        "check-cuda",
        "#!/bin/sh\ncase $CUDA_VISIBLE_DEVICES in *GPU-b*) echo broken; exit 70; esac\n",
    );
    assert_eq!(check_health(&check), ["ok", "broken"]);
    driver.write("check-cuda", "#!/bin/sh\n");
    assert_eq!(check_health(&check), ["ok", "ok"]);
    driver.write("check-cuda", "#!/bin/sh\necho 802; exit 70\n");
    assert_eq!(check_health(&check), ["ok", "ok"], "there is no reason to try again");
    driver.write("-q", &change_detail("State", "In Progress"));
    let health = check_health(&check);
    assert!(health[0].starts_with("Fabric Manager") && health[1] == "802", "{health:?}");
}

#[test]
fn gpu_inventory_matches_the_drivers_listing() {
    let check = |listing: &str| {
        MockDriver::new(listing).start_agent(&[0, 1], 2, GpuCheckScope::Machine).find_problem()
    };
    assert_eq!(check("GPU 0: A100\nGPU 1: A100\n"), None);
    let one = check("GPU 0: A100\n").unwrap();
    assert!(one.starts_with("programs can use 1 of its 2 GPUs"), "{one}");
    let failed = check("Driver/library version mismatch\n").unwrap();
    assert!(failed.contains("(Driver/library version mismatch)") && failed.ends_with(ADVICE), "{failed}");
}

#[test]
fn gpu_check_opens_the_device_files_if_nvidia_smi_is_missing() {
    let driver = MockDriver::new("");
    let check = |wanted| {
        let mut check = driver.start_agent(&[0], wanted, GpuCheckScope::Machine);
        check.gpus.probe.command = vec!["/nonexistent".to_owned()];
        check.find_problem()
    };
    driver.write("dev/nvidia0", "");
    driver.write("dev/nvidiactl", "");
    assert_eq!(check(1), None);
    assert!(check(2).unwrap().starts_with("programs can use 1 of its 2 GPUs"));
    std::fs::create_dir(driver.0.path().join("dev/nvidia1")).unwrap();
    let problem = check(2).unwrap();
    assert!(problem.contains("dev/nvidia1 cannot be opened"), "{problem}");
}

#[test]
fn gpu_isolation_rejects_mig_slices_and_unknown_device_files() {
    let slices = "GPU 2: A100 (UUID: GPU-c)\n  MIG 3g.20gb     Device  0: (UUID: MIG-c0)\n";
    let driver = MockDriver::new(&(format_listing(&[(0, 'a'), (1, 'b')]) + slices));
    driver.write("-q", DETAILS);
    for name in ["dev/nvidia0", "dev/nvidia2", "dev/nvidiactl"] {
        driver.write(name, "");
    }
    let gpus = driver.start_agent(&[0, 1, 2], 3, GpuCheckScope::Machine).gpus;
    let deny = |device| gpus.list_denied_files(Devices::one(device).unwrap());
    assert_eq!(deny(0).unwrap(), [driver.0.path().join("dev/nvidia0")]);
    assert!(matches!(deny(1), Err(isolation::GpuIsolationError::UnknownFile(_))));
    assert!(matches!(deny(2), Err(isolation::GpuIsolationError::Slice)));
}

#[test]
fn gpu_probe_limits_its_duration_and_output_size() {
    let list = |script: &str, time_limit| {
        let command = ["sh", "-c", script].map(str::to_owned).into();
        GpuProbe { command, time_limit, ..GpuProbe::default() }.list()
    };
    assert!(matches!(list("exec yes GPU", Duration::from_secs(60)), Err(GpuProbeError::Failed(_))));
    let late = list("sleep 600", Duration::from_millis(50));
    assert!(matches!(late, Err(GpuProbeError::Io(error)) if error.kind() == io::ErrorKind::TimedOut));
}
