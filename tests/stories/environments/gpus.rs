//! Which GPUs a run sees, and how large Ray takes it to be. Scripts and folders stand in for the drivers and for Ray.

use std::{env, fs, os::unix::fs::PermissionsExt};

use anyhow::{Result, ensure};
use tidegate_tests::{ServerOptions, TestCluster, TestHome, has_programs};

/// The third GPU has two slices.
pub(super) const LISTING: &str = "\
GPU 0: A100 (UUID: GPU-aa)
GPU 1: A100 (UUID: GPU-bb)
GPU 2: A100 (UUID: GPU-cc)
  MIG 3g.20gb     Device  0: (UUID: MIG-c0)
  MIG 3g.20gb     Device  1: (UUID: MIG-c1)
";

/// The options of a server that finds these shell scripts first.
pub(super) fn with_programs(
    options: ServerOptions,
    folder: &TestHome,
    programs: &[(&str, &str)],
) -> Result<ServerOptions> {
    for (name, script) in programs {
        let file = folder.write(&format!("bin/{name}"), format!("#!/bin/sh\n{script}\n"))?;
        fs::set_permissions(file, fs::Permissions::from_mode(0o755))?;
    }
    Ok(options.variable("PATH", format!("{}/bin:{}", folder.path().display(), env::var("PATH")?)))
}

fn submit(cluster: &TestCluster, command: &str, more: &str) -> Result<tidegate_tests::CommandResult> {
    let file = cluster.job(&format!("command: {command}\n{more}"))?;
    cluster.tidegate(["submit", &file, "--stream"])
}

#[test]
fn runs_see_only_the_servers_gpus_and_indices_refer_to_their_allocation() -> Result<()> {
    let folder = TestHome::new()?;
    let smi = format!("printf '{LISTING}'");
    let ray = format!("echo \"$@\" > {}/ray", folder.path().display());
    let options = with_programs(TestCluster::options(), &folder, &[("nvidia-smi", &smi), ("ray", &ray)])?;
    let cluster = options.variable("CUDA_VISIBLE_DEVICES", "2,GPU-b").up()?;
    let sees =
        |more: &str| submit(&cluster, "echo $CUDA_DEVICE_ORDER $CUDA_VISIBLE_DEVICES", more)?.succeeded();
    assert_eq!(sees("")?.stdout, "PCI_BUS_ID MIG-c0\n");
    assert_eq!(sees("resources: {gpus: 3}")?.stdout, "PCI_BUS_ID MIG-c0,MIG-c1,GPU-bb\n");
    submit(&cluster, "echo", "resources: {gpus: 4}")?.ended_with(3)?;

    let own = sees("resources: {gpus: 2}\nenvironment_variables: {CUDA_VISIBLE_DEVICES: '1,0'}")?;
    assert_eq!(own.stdout, "PCI_BUS_ID MIG-c1,MIG-c0\n");
    let refused =
        submit(&cluster, "echo", "environment_variables: {CUDA_VISIBLE_DEVICES: 1}")?.ended_with(3)?;
    ensure!(refused.stderr.contains("names GPU 1, which the run would not see"), "{refused}");
    let typed = submit(&cluster, "CUDA_VISIBLE_DEVICES=0 true", "resources: {gpus: 1}")?.succeeded()?;
    ensure!(typed.stderr.contains("the command sets CUDA_VISIBLE_DEVICES"), "{typed}");
    let without = |value: &str| {
        let more =
            format!("resources: {{gpus: 0}}\nenvironment_variables: {{CUDA_VISIBLE_DEVICES: '{value}'}}");
        submit(&cluster, "CUDA_VISIBLE_DEVICES=0 true", &more)
    };
    let refused = without("0")?.ended_with(3)?;
    ensure!(refused.stderr.contains("names GPU 0, which the run would not see"), "{refused}");
    let typed = without("-1")?.succeeded()?;
    ensure!(typed.stderr.contains("the command sets CUDA_VISIBLE_DEVICES"), "{typed}");

    let share = "resources: {cpus: 1, gpus: 2, memory: 200Mi}\ndistribution: {type: ray, head_node_additional_args: --own}";
    submit(&cluster, "echo", share)?.succeeded()?;
    let arguments = fs::read_to_string(folder.path().join("ray"))?;
    let expected =
        format!("--num-cpus=1 --num-gpus=2 --object-store-memory={} --memory={} ", 80 << 20, 120 << 20);
    ensure!(arguments.contains(&expected) && arguments.ends_with(" --own\n"), "{arguments}");
    Ok(())
}

#[test]
fn amd_gpus_are_detected_and_allocated() -> Result<()> {
    if !has_programs("amd_gpus_are_detected_and_allocated", &["unshare", "mount"], "unshare and mount")? {
        return Ok(());
    }
    let folder = TestHome::new()?;
    // The fake topology has a CPU, three GPUs, and a fourth GPU without a device file.
    for (node, (simd, minor)) in
        [(0, 0), (416, 128), (416, 129), (416, 130), (416, 131)].into_iter().enumerate()
    {
        let properties = format!("simd_count {simd}\ndrm_render_minor {minor}\n");
        folder.write(&format!("class/kfd/kfd/topology/nodes/{node}/properties"), properties)?;
    }
    let mounts = format!(
        "mount --bind {}/class /sys/class; mkdir /dev/dri; cd /dev/dri; touch renderD128 renderD129 renderD130",
        folder.path().display()
    );
    let options = with_programs(
        TestCluster::options().with_own_devices(&mounts),
        &folder,
        &[("nvidia-smi", "exit 9")],
    )?;
    let cluster = options.variable("ROCR_VISIBLE_DEVICES", "1,2").up()?;
    let command = "echo $ROCR_VISIBLE_DEVICES $HIP_VISIBLE_DEVICES $CUDA_VISIBLE_DEVICES";
    assert_eq!(submit(&cluster, command, "resources: {gpus: 2}")?.succeeded()?.stdout, "1,2 0,1 0,1\n");
    let second = "resources: {gpus: 2}\nenvironment_variables: {HIP_VISIBLE_DEVICES: 1}";
    assert_eq!(submit(&cluster, command, second)?.succeeded()?.stdout, "2 0 0\n");
    submit(&cluster, command, "resources: {gpus: 3}")?.ended_with(3).map(drop)
}
