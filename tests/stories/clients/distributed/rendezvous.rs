//! Ranks find each other, with the variables of PyTorch and by MPI.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::json;
use tidegate_tests::lab::Lab;

use super::{submit, two_pairs};

/// Both runs last until both have printed their port.
pub(crate) fn two_runs_on_the_same_hosts_meet_at_different_ports(lab: &Lab) -> Result<()> {
    let names = ["left", "right"];
    let until_both = "touch /shared/journal/$TIDEGATE_RUN.$RANK
        until [ $(ls /shared/journal/{left,right}.[0-3] | wc -l) = 8 ]; do sleep 0.1; done";
    let command = format!("python3 average.py && echo $MASTER_ADDR:$MASTER_PORT && {{ {until_both}; }}");
    for name in names {
        submit(lab, name, "gang", two_pairs("pytorch", &command))?;
    }
    let client = lab.client()?;
    let mut places = BTreeSet::new();
    for name in names {
        client.run(&format!("tidegate run wait {name}"))?;
        for rank in 0..4 {
            let log = client.run(&format!("tidegate run logs {name} --rank {rank}"))?;
            let (average, place) = log.split_once('\n').unwrap_or_default();
            ensure!(
                average == format!("member {rank} of 4 had {}, and all have 15.0", rank * 10),
                "{name}, rank {rank}: {log}"
            );
            places.insert(place.trim().to_owned());
        }
    }
    ensure!(places.len() == 2 && places.iter().all(|place| !place.starts_with("127.")), "{places:?}");
    let both = client.run("tidegate run logs left --instance 1")?;
    ensure!(both.contains("[rank 2] member 2 of 4") && both.contains("[rank 3] member 3 of 4"), "{both}");
    Ok(())
}

/// The machines of the lab have no `sshd`, and do not know each other's names.
pub(crate) fn mpi_needs_no_ssh(lab: &Lab) -> Result<()> {
    let mut job = two_pairs("mpi", "python3 sum.py");
    // Each instance takes a whole node, so the instances run on different hosts.
    job["resources"] = json!({"instance_count": 2});
    job["limits"] = json!({"timeout": 45});
    submit(lab, "mpi", "mpi", job)?;
    let client = lab.client()?;
    client.run("tidegate run wait mpi || { tidegate run show mpi; tidegate run logs mpi; false; }")?;
    for rank in 0..4 {
        let log = client.run(&format!("tidegate run logs mpi --rank {rank}"))?;
        ensure!(log == format!("rank {rank} of 4 had {}, and the sum is 60\n", rank * 10), "{rank}: {log}");
    }
    Ok(())
}
