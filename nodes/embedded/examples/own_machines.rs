// Your program as the source of machines. The scheduler asks for as many as the work needs, and gives them back when they are
// idle. Here a machine is a small server that shouts; put the calls to your cloud or hypervisor in its place.

use std::collections::HashMap;
use tidegate_embedded::{BoxError, CallContext, NodeId, NodeSource, Scheduler, WantedNode, Work, WorkPool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

#[derive(Default)]
struct ShoutingMachines(Mutex<HashMap<NodeId, (String, JoinHandle<std::io::Result<()>>)>>);

impl NodeSource for ShoutingMachines {
    async fn create(&self, node: &WantedNode) -> Result<String, BoxError> {
        let mut machines = self.0.lock().await;
        // The same node can be asked for twice.
        if let Some((address, _)) = machines.get(&node.id) {
            return Ok(address.clone());
        }
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        println!("created {} at {address}", node.id);
        machines.insert(node.id, (address.clone(), tokio::spawn(machine(listener))));
        Ok(address)
    }

    async fn delete(&self, node: &WantedNode) -> Result<(), BoxError> {
        if let Some((_, machine)) = self.0.lock().await.remove(&node.id) {
            machine.abort();
            println!("deleted {}", node.id);
        }
        Ok(())
    }
}

async fn machine(listener: TcpListener) -> std::io::Result<()> {
    loop {
        let (mut stream, mut text) = (listener.accept().await?.0, String::new());
        stream.read_to_string(&mut text).await?;
        stream.write_all(text.to_uppercase().as_bytes()).await?;
    }
}

/// Runs in this program, and has the machine that the scheduler has chosen do the work.
async fn shout(words: Vec<String>, call: CallContext) -> Result<String, BoxError> {
    let (mut stream, mut answer) = (TcpStream::connect(&call.address).await?, String::new());
    stream.write_all(words[call.index as usize].as_bytes()).await?;
    stream.shutdown().await?;
    stream.read_to_string(&mut answer).await?;
    Ok(format!("{answer} from {}", call.node))
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let pool = WorkPool::new("machines", 3).vcpu(2).source(ShoutingMachines::default());
    let scheduler = Scheduler::in_memory().function("shout", shout).pool(pool).start().await?;
    let words = ["six", "calls", "fit", "on", "three", "machines", "at", "once"];
    let id = scheduler.submit(Work::new("shout", words).array(words.len() as u32)).await?;
    for answer in scheduler.wait_all::<String>(&id).await? {
        println!("{}", answer?);
    }
    Ok(scheduler.shutdown().await?)
}
