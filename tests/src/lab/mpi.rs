//! Lets MPI ranks exchange messages, between machines and between two instances on one.

use std::{collections::BTreeSet, fs};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{Lab, POOL};

/// Prints the addresses of the instances, the library's major version, and how many ranks it takes to share memory with this
/// one. There are several barriers, because ranks use their interfaces in turn.
pub const MPI_PROBE: &str = r#"
import ctypes, os
mpi = ctypes.CDLL("libmpi.so.40", mode=ctypes.RTLD_GLOBAL)
world, no_info = (ctypes.byref(ctypes.c_char.in_dll(mpi, f"ompi_mpi_{name}")) for name in ["comm_world", "info_null"])
mpi.MPI_Init(None, None)
for _ in range(20):
    mpi.MPI_Barrier(world)
near, size, version = ctypes.c_void_p(), ctypes.c_int(), ctypes.create_string_buffer(8192)
mpi.MPI_Comm_split_type(world, 0, 0, no_info, ctypes.byref(near))
mpi.MPI_Comm_size(near, ctypes.byref(size))
mpi.MPI_Get_library_version(version, ctypes.byref(ctypes.c_int()))
print(os.environ["TIDEGATE_ADDRESSES"], version.value.decode().removeprefix("Open MPI v")[0], size.value)
mpi.MPI_Finalize()
"#;

impl Lab {
    /// Runs two instances with two ranks each: on two workers, then on one. `variables` select the Open MPI, whose major
    /// version is returned.
    pub fn check_mpi(&self, variables: &Value) -> Result<String> {
        // Without `cpus`, each instance takes a whole node. With `cpus`, both instances are packed onto one node.
        self.submit_ranks("apart", &json!({"instance_count": 2}), variables)?;
        let version = self.check_ranks("apart", 2)?;
        self.submit_ranks("together", &json!({"instance_count": 2, "cpus": 1}), variables)?;
        // The test machines may be chroots, in which the worker's user cannot create namespaces.
        let log = self.client()?.run("tidegate run logs together --instance 1 2>&1")?;
        if log.contains("Open MPI needs a host name for each") {
            self.client()?.run("! tidegate run wait together")?;
        } else {
            self.check_ranks("together", 1)?;
        }
        Ok(version)
    }

    /// Submits the probe, and waits for its end, whichever that is.
    fn submit_ranks(&self, name: &str, resources: &Value, variables: &Value) -> Result<()> {
        let client = self.client()?;
        let folder = client.disk().join("tmp").join(name);
        fs::create_dir(&folder)?;
        fs::write(folder.join("probe.py"), MPI_PROBE)?;
        let job = json!({
            "command": "python3 probe.py", "code": ".", "compute": format!("azureml:{POOL}"),
            "distribution": {"type": "mpi", "process_count_per_instance": 2},
            "resources": resources, "environment_variables": variables,
            // Ranks that cannot reach each other would wait forever without a timeout.
            "limits": {"timeout": 45},
        });
        fs::write(folder.join("job.json"), job.to_string())?;
        client
            .run(&format!("tidegate submit /tmp/{name}/job.json --name {name} --wait || [ $? = 1 ]"))
            .map(drop)
    }

    fn check_ranks(&self, name: &str, hosts: usize) -> Result<String> {
        let client = self.client()?;
        client.run(&format!(
            "tidegate run wait {name} || {{ tidegate run show {name}; tidegate run logs {name}; false; }}"
        ))?;
        let output =
            client.run(&format!("for rank in 0 1 2 3; do tidegate run logs {name} --rank $rank; done"))?;
        let ranks: Vec<Vec<&str>> = output.lines().map(|line| line.split(' ').collect()).collect();
        ensure!(ranks.len() == 4 && ranks.iter().all(|rank| rank.len() == 3), "{name}: {output}");
        let addresses: BTreeSet<&str> = ranks[0][0].split(',').collect();
        ensure!(addresses.len() == hosts, "{name} is not on {hosts} hosts: {output}");
        ensure!(ranks.iter().all(|rank| rank[2] == "2"), "{name} has wrong groups: {output}");
        Ok(ranks[0][1].to_owned())
    }
}
