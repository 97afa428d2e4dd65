//! An image gets the node's drivers. Libraries without code stand in for them, in a view that only the server has.

use std::{env::consts::ARCH, fs, process::Command};

use anyhow::{Result, ensure};
use tidegate_tests::{CommandResult, Podman, TestHome};

use super::{CONFIG, IMAGE, job, run};
use crate::environments::accelerators::MachineWithDevices;
use crate::environments::gpus::with_programs;

/// As `nvidia-ctk cdi generate` writes it. `HOST` is the folder of the driver.
const CDI: &str = "\
cdiVersion: 0.5.0
kind: nvidia.com/gpu
containerEdits:
  hooks:
  - args: [nvidia-cdi-hook, create-symlinks, --link, 'libcuda.so.1::/opt/nvidia/libcuda.so']
  - args: [nvidia-cdi-hook, update-ldcache, --folder, /opt/nvidia]
  mounts:
  - {hostPath: HOST/libcuda.so.550.1, containerPath: /opt/nvidia/libcuda.so.550.1}
  - {hostPath: HOST/no-socket, containerPath: /run/socket}
";

#[test]
fn gpu_driver_libraries_are_in_the_ldconfig_cache_of_the_container() -> Result<()> {
    let Some(podman) = Podman::new("gpu_driver_libraries_are_in_the_ldconfig_cache_of_the_container")? else {
        return Ok(());
    };
    let folder = TestHome::new()?;
    let host = folder.path().join("driver");
    let empty = folder.write("driver/empty.c", "")?;
    let compat = podman.folder().join("context/root/usr/local/cuda/compat");
    fs::create_dir_all(&compat)?;
    for (file, name) in [
        (host.join("libcuda.so.550.1"), "libcuda.so.1"),
        (host.join("libEGL_nvidia.so.0"), "libEGL_nvidia.so.0"),
        (compat.join("libcuda.so.570.1"), "libcuda.so.1"),
    ] {
        let mut compile = Command::new("cc");
        compile.args(["-shared", &format!("-Wl,-soname,{name}"), "-o"]).arg(file).arg(&empty);
        CommandResult::run(&mut compile)?.succeeded()?;
    }
    std::os::unix::fs::symlink("libcuda.so.550.1", host.join("libcuda.so.1"))?;
    podman.make_image(IMAGE, "first")?;
    folder.write("etc/cdi/other.yaml", "kind: other.example/device")?;
    let fixture_dir = folder.path().display();
    let libraries = format!("/usr/lib/{ARCH}-linux-gnu");
    let mounts = format!(
        "touch /dev/nvidiactl; mount -t overlay none -o lowerdir={fixture_dir}/driver:{libraries} {libraries}
         mount -t overlay none -o lowerdir={fixture_dir}/etc:/etc /etc; mount --bind {fixture_dir}/etc/cdi /etc/cdi"
    );
    let modprobe = [("nvidia-modprobe", "echo \"$@\" > /dev/nvidia-uvm")];
    let cluster =
        with_programs(podman.server(CONFIG)?.with_own_devices(&mounts), &folder, &modprobe)?.up()?;
    let command = "cat /dev/nvidia-uvm; /run/tidegate-run/ldconfig -p | grep -oE '/.*(cuda.so.1|EGL.*)'; ls /opt/nvidia || true";

    // The image's `libcuda` is newer than the host's driver, so the loader must list it first.
    let found = run(&cluster, "found", &job(IMAGE, command, ""))?.succeeded()?;
    let expected =
        "-u -c=0\n/usr/local/cuda/compat/libcuda.so.1\n/usr/lib/libcuda.so.1\n/usr/lib/libEGL_nvidia.so.0\n";
    ensure!(found.stdout.ends_with(expected), "{found}");

    let described = CDI.replace("HOST", &host.display().to_string());
    folder.write("etc/cdi/a-stale.yaml", described.replace("550", "535"))?;
    folder.write("etc/cdi/nvidia.yaml", described)?;
    let described = run(&cluster, "described", &job(IMAGE, command, ""))?.succeeded()?;
    assert_eq!(
        described.stdout,
        "-u -c=0\n/opt/nvidia/libcuda.so.1\nlibcuda.so\nlibcuda.so.1\nlibcuda.so.550.1\n"
    );
    Ok(())
}

#[test]
fn an_image_gets_the_devices_and_files_of_the_pools_accelerator() -> Result<()> {
    let Some(podman) = Podman::new("an_image_gets_the_devices_and_files_of_the_pools_accelerator")? else {
        return Ok(());
    };
    podman.make_image(IMAGE, "first")?;
    let folder = TestHome::new()?;
    let runtime = folder.write("libfpga", "of the host\n")?.display().to_string();
    let fpga = format!("{{kind: fpga, devices: /dev/fpga*, files: [{runtime}]}}");
    let Some(machine) = MachineWithDevices::join(podman.server(CONFIG)?, &fpga)? else { return Ok(()) };
    let command =
        format!("! (echo >{runtime}) 2>/dev/null\n[ -c \"$TIDEGATE_DEVICES\" ] && cat /marker {runtime}");
    let seen = run(&machine.cluster, "seen", &job(IMAGE, &command, "compute: lab\nresources: {gpus: 1}"))?
        .succeeded()?;
    ensure!(seen.stdout.ends_with("first\nof the host\n"), "{seen}");
    Ok(())
}
