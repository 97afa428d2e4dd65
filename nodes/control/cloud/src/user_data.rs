//! The script with which a VM installs Tidegate and joins.

use crate::account::CloudAccount;
use crate::http::METADATA;
use crate::kubernetes::ROOT;
use crate::notices::{AZURE_EVENTS, NoticeSource};
use crate::settings::CloudKind;
use serde::{Deserialize, Serialize};
use tidegate_os::search_path::TOOL_INSTALLER;
use tidegate_provider::RentedSettings;
use tidegate_scheduler::ids::NodeId;
use tidegate_spec::shell::quoted;

const SCRIPT: &str = include_str!("user_data.sh");
const LOCAL_DISKS: &str = include_str!("local_disks.sh");
const INSTALL_TOOL: &str = include_str!("install_tool.sh");
const GKE_DRIVER: &str = "/usr/local/nvidia";

/// The settings that a rented VM has in addition to those of a joined machine. Only user data writes them, to `vm.json`
/// in the machine's data directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VmSettings {
    /// The command that powers the VM off.
    pub power_off: Vec<String>,
    /// Seconds without contact with a leader after which a VM that has no run powers off.
    pub idle_after_s: u64,
    /// Seconds without contact with a leader after which a VM that has a run powers off.
    pub busy_after_s: u64,
    pub notices: Option<NoticeSource>,
}

/// The information from the controller that a VM needs to boot and join the cluster.
pub struct BootOrder<'a> {
    pub node: NodeId,
    pub token: &'a str,
    /// URLs of the controllers.
    pub servers: &'a [String],
    /// The SHA-256 digest of the Tidegate program that the controllers serve.
    pub program: &'a str,
    pub pool: &'a RentedSettings,
}

fn quote_args(all: &[String]) -> String {
    all.iter().map(|arg| quoted(arg)).collect::<Vec<_>>().join(" ")
}

impl CloudAccount {
    /// Builds the user data script for the VM that `order` describes.
    pub(crate) fn user_data(&self, order: &BootOrder<'_>) -> String {
        let settings = &self.settings;
        let url = settings
            .service(settings.notices.as_ref(), METADATA)
            .replace("{node}", &order.node.0.to_string());
        let is_pod = settings.kind == CloudKind::Kubernetes;
        // A Pod needs no power-off command, because it terminates when its script exits.
        let (root, power_off) = if is_pod { (ROOT, "true") } else { ("/", "poweroff") };
        let pod_end = if is_pod { format!("{ROOT}/end") } else { String::new() };
        let events =
            if settings.kind == CloudKind::Azure { format!("{url}/{AZURE_EVENTS}") } else { String::new() };
        // The model names by which the vendors mark the disks that end with their VM.
        let disk_model = match settings.kind {
            CloudKind::Ec2 => "Amazon EC2 NVMe Instance Storage",
            CloudKind::Azure => "Microsoft NVMe Direct Disk",
            CloudKind::Kubernetes | CloudKind::Command => "",
        };
        let vm = VmSettings {
            power_off: settings.power_off.clone().unwrap_or_else(|| vec![power_off.into()]),
            idle_after_s: settings.idle_power_off_after.unwrap_or(1800).min(order.pool.power_off_after_s),
            busy_after_s: order.pool.power_off_after_s,
            notices: match settings.kind {
                CloudKind::Ec2 => Some(NoticeSource::Ec2 { url }),
                CloudKind::Azure => Some(NoticeSource::Azure { url }),
                CloudKind::Kubernetes => Some(NoticeSource::Pod { file: pod_end.clone() }),
                CloudKind::Command => None,
            },
        };
        let values = [
            ("root", settings.root.as_deref().unwrap_or(root)),
            ("pod_end", &pod_end),
            ("servers", &order.servers.join(" ")),
            ("digest", order.program),
            ("token", order.token),
            ("vm", &serde_json::json!(vm).to_string()),
            ("events", &events),
            ("disk_model", disk_model),
            ("disk_gb", &order.pool.disk_gb.to_string()),
            ("driver", GKE_DRIVER),
            ("installer", TOOL_INSTALLER),
            ("install_tool", INSTALL_TOOL),
            ("setup", order.pool.setup.as_deref().unwrap_or_default()),
        ];
        let values: String =
            values.iter().map(|(name, value)| format!("{name}={}\n", quoted(value))).collect();
        format!("#!/bin/sh\n{values}power_off() {{ {}; }}\n{}", quote_args(&vm.power_off), build_script())
    }
}

/// Returns the boot script without comments and indentation, for which EC2's 16 KiB have no room beside a long `setup`.
fn build_script() -> String {
    let lines = LOCAL_DISKS.lines().chain(SCRIPT.lines()).map(str::trim_start);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_setup_script_fits_into_the_user_data_of_ec2() {
        let account = CloudAccount::new(toml::from_str("kind = 'ec2'").unwrap(), "tidegate".into());
        let pool = RentedSettings { setup: Some("x".repeat(8 << 10)), ..RentedSettings::default() };
        let token = &"t".repeat(1000);
        let order = BootOrder { node: NodeId(1), token, servers: &[], program: "", pool: &pool };
        assert!(account.user_data(&order).len() <= 16 << 10);
    }

    /// Executes the boot script after `prelude`, which writes the mock program `tidegate`. Returns the console.
    fn boot(prelude: &str) -> String {
        const MOCKS: &str = r#"
chmod +x tidegate
digest=$(sha256sum tidegate | cut -d' ' -f1)
PATH=$PWD:$PATH root=. servers= token= vm= setup= events= disk_model= install_tool= installer=install-tool
power_off() { :; }
sleep() { :; }
"#;
        let root = tempfile::tempdir().unwrap();
        let mut shell = std::process::Command::new("sh");
        shell.arg("-c").arg([prelude, MOCKS, &build_script()].concat()).args(["boot", "60"]);
        let ended = shell.env_remove("LD_LIBRARY_PATH").current_dir(root.path()).output().unwrap();
        String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned()
    }

    #[test]
    fn a_refused_join_is_reported_with_its_own_exit_code() {
        let console = boot(r#"pod_end=; printf '#!/bin/sh\n[ "$1" = --version ] || exit 3\n' >tidegate"#);
        assert!(console.contains("joining failed with exit code 3"), "{console}");
    }

    #[test]
    fn an_image_that_has_the_full_program_behind_the_client_downloads_nothing() {
        let console = boot(
            r#"pod_end=; printf '#!/bin/sh\n[ "$1" = --version ] || exit 3\n' >tidegate
            mkdir -p image/bin image/libexec/tidegate; install tidegate image/libexec/tidegate
            echo client >image/bin/tidegate
            command() { case $2 in tidegate) echo "$PWD/image/bin/tidegate" ;; sh) echo sh ;; *) false ;; esac; }"#,
        );
        assert!(console.contains("joining failed with exit code 3"), "{console}");
    }

    /// Returns what is done to the NVMe `disks`, each with its model, its GiB and its content, for a `disk_gb` of 100.
    fn use_disks(disks: &[(&str, u64, &str)]) -> String {
        const MOCKS: &str = r#"
set -u; root=. data=data disk_model=Ephemeral disk_gb=100 PATH=$PWD:$PATH
mkdir data mnt
for tool in mdadm mkfs.ext4 mount; do printf '#!/bin/sh\necho %s "$@"\n' $tool >$tool; chmod +x $tool; done
blkid() { [ -s "$2" ] || return 2; }
lsblk() { grep '^/' "$3"; }
df() { echo $((500 << 20)); }
mkdir() { :; }
use_local_disks
"#;
        let root = tempfile::tempdir().unwrap();
        let write = |path: String, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("etc/fstab".into(), "");
        for (number, (model, gib, content)) in disks.iter().enumerate() {
            write(format!("sys/block/nvme{number}/device/model"), model);
            write(format!("sys/block/nvme{number}/size"), &(gib << 21).to_string());
            write(format!("dev/nvme{number}"), content);
        }
        let mut shell = std::process::Command::new("sh");
        let ended =
            shell.arg("-c").arg([LOCAL_DISKS, MOCKS].concat()).current_dir(root.path()).output().unwrap();
        assert!(ended.status.success(), "{ended:?}");
        String::from_utf8(ended.stdout).unwrap()
    }

    #[test]
    fn only_empty_ephemeral_disks_that_are_large_enough_are_formatted() {
        for disks in
            [&[("Remote", 500, "")][..], &[("Ephemeral", 99, "")], &[("Ephemeral", 500, "data")], &[]]
        {
            assert_eq!(use_disks(disks), "", "{disks:?}");
        }
        let one = use_disks(&[("Remote", 500, ""), ("Ephemeral v2", 100, "")]);
        assert!(one.starts_with("mkfs.ext4") && one.contains("mount ./dev/nvme1 data"), "{one}");
        let two = use_disks(&[("Ephemeral", 50, ""), ("Ephemeral", 50, ""), ("Ephemeral", 50, "data")]);
        assert!(two.contains("--raid-devices=2 ./dev/nvme0 ./dev/nvme1\n"), "{two}");
        let mounted = use_disks(&[("Ephemeral", 500, "/opt/nvme")]);
        assert!(mounted.starts_with("mount --bind /opt/nvme/tidegate data"), "{mounted}");
    }

    #[test]
    fn the_agent_of_a_pod_finds_a_mounted_driver() {
        let console = boot(
            r#"pod_end=end driver=nvidia; mkdir -p nvidia/bin nvidia/lib64
printf '#!/bin/sh\n[ "$2" != run ] || echo "agent ${PATH##*:} $LD_LIBRARY_PATH."\n' >tidegate"#,
        );
        assert!(console.contains("agent nvidia/bin nvidia/lib64."), "{console}");
    }
}
