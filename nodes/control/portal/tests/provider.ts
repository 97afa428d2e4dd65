// Starts a server with the provider `sky`, which is a script.
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { startCluster } from "./cluster";

/** A provider whose one VM is billed, at a dollar a second or a quarter of that as a spot VM, and never boots. */
const PROVIDER = `
cd "$(dirname "$0")"; input=$(cat)
case $1 in
  sizes) echo '{"sizes": [{"name": "gold", "vcpu": 2, "memory_mib": 4096, "price": 3600, "low_priority_price": 900}]}' ;;
  create) echo "$input" | python3 -c 'import json, sys; vm = json.load(sys.stdin)
print(json.dumps({"id": "vm", "state": "running", "owner": vm["owner"], "node": vm["node"]}))' > new; mv new vm; echo '{"id": "vm"}' ;;
  list) echo "{\\"vms\\": [$(cat vm 2>/dev/null)]}" ;;
  delete) rm -f vm; echo '{"gone": true}' ;;
  *) echo '{"error": "unsupported", "message": ""}' ;;
esac`;

export async function startClusterWithProvider() {
  const folder = await mkdtemp(join(tmpdir(), "provider-"));
  await writeFile(join(folder, "provider.sh"), PROVIDER);
  await writeFile(
    join(folder, "server.toml"),
    `[providers.sky]\nkind = "command"\nprogram = ["/bin/sh", "${folder}/provider.sh"]\npoll = 0.25\nmax_monthly_cost = "none"\n`,
  );
  const cluster = await startCluster("--config", join(folder, "server.toml"));
  return { ...cluster, stop: () => cluster.stop().finally(() => rm(folder, { recursive: true })) };
}
