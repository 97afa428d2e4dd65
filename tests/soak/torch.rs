//! A training with PyTorch on two machines: by processes that Tidegate starts, and by `torchrun`.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use tidegate_tests::lab::{Lab, LabPlan, POOL};

/// Each rank has its own points of the same line, and all average their gradients with gloo.
const TRAINING: &str = "
import torch, torch.distributed as dist
dist.init_process_group('gloo')
rank, size = dist.get_rank(), dist.get_world_size()
torch.manual_seed(rank)
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1))
optimizer = torch.optim.SGD(model.parameters(), lr=0.3)
x = torch.rand(64, 1) * 2 - 1
for _ in range(100):
    optimizer.zero_grad()
    ((model(x) - (3 * x + 1)) ** 2).mean().backward()
    optimizer.step()
a, b = (parameter.item() for parameter in model.module.parameters())
print(f'rank {rank} of {size}: y = {a:.2f} * x + {b:.2f}', flush=True)
dist.barrier()
";

#[test]
fn pytorch_trains_on_two_machines_with_and_without_torchrun() -> Result<()> {
    let test = "pytorch_trains_on_two_machines_with_and_without_torchrun";
    let plan = LabPlan { controllers: &["c1"], workers: &["w1", "w2"], lost_after: 30, ..LabPlan::default() };
    let Some(lab) = Lab::start(test, plan)? else { return Ok(()) };
    // Without the options `redirects` and `tee`, PyTorch 1.13 fails under Python 3.11, which Debian 12 has.
    let torchrun = "/usr/bin/python3 -m torch.distributed.run --nnodes $WORLD_SIZE --node_rank $NODE_RANK \
                    --nproc_per_node 2 --redirects 1 --tee 1 --master_addr $MASTER_ADDR --master_port $MASTER_PORT train.py";
    let jobs = [
        (
            "processes",
            "/usr/bin/python3 train.py",
            json!({"type": "pytorch", "process_count_per_instance": 2}),
        ),
        ("torchrun", torchrun, json!({"type": "pytorch"})),
    ];
    let client = lab.client()?;
    for (name, command, distribution) in jobs {
        let folder = client.disk().join("tmp").join(name);
        fs::create_dir(&folder)?;
        fs::write(folder.join("train.py"), TRAINING)?;
        let job = json!({
            "command": command, "code": ".", "compute": format!("azureml:{POOL}"), "distribution": distribution,
            "resources": {"instance_count": 2},
        });
        fs::write(folder.join("job.json"), job.to_string())?;
        client.run(&format!("tidegate submit /tmp/{name}/job.json --name {name}"))?;
        let ended = client.output(&format!("tidegate run wait {name}"))?;
        let logs = format!("for at in 0 1; do tidegate run logs {name} --instance $at 2>&1; done");
        let output = client.run(&logs)?;
        ensure!(ended.status.success(), "{name}: {ended:?}: {output}");
        for rank in 0..4 {
            let expected = format!("rank {rank} of 4: y = 3.00 * x + 1.00");
            ensure!(output.contains(&expected), "{name}: no `{expected}` in {output}");
        }
    }
    lab.finish();
    Ok(())
}
