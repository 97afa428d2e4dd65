// Starts a lab: a server with TLS, machines that join with a mock `nvidia-smi`, and two students.
import { chmod, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import type { BrowserContextOptions, Page } from "playwright-core";
import { openSignedIn } from "./browser";
import { startCluster, until } from "./cluster";

/** Answers from the lines `INDEX|MODEL|LOAD` of the file `gpus` beside it. */
const NVIDIA_SMI = `#!/bin/sh
while IFS='|' read -r index model load; do
  uuid=GPU-0000000$index-1111-2222-3333-444444444444
  case "$1" in
  -L) echo "GPU $index: $model (UUID: $uuid)" ;;
  --query-gpu=*) echo "$1" | sed "s/.*=//; s/,/, /g; s/index/$index/; s/uuid/$uuid/; s/utilization.gpu/$load/; s/memory.used/$((load * 700))/; s/memory.total/81920/; s/name/$model/; s/, [a-z][^,]*/, [N\\/A]/g" ;;
  --query-compute-apps*) ;;
  *) exit 1 ;;
  esac
done < "$(dirname "$0")/gpus"`;

const SETTINGS = `
[http]
tls = true
notebook_domain = "notebooks.localhost"
`;

export type Lab = Awaited<ReturnType<typeof startLab>>;

export async function startLab(settings = "") {
  // The students' runs must see the machines' programs. They have a /tmp of their own, and without root a /var/tmp too.
  const folder = await mkdtemp(join(process.getuid?.() === 0 ? "/var/tmp" : resolve("node_modules"), "lab-"));
  await chmod(folder, 0o755);
  await writeFile(join(folder, "server.toml"), SETTINGS + settings);
  const cluster = await startCluster("--config", join(folder, "server.toml"));
  const query = async (args: string) => JSON.parse(await cluster.sh(`tidegate ${args} -o json`));
  const tokens: Record<string, string> = { admin: cluster.token };
  const addUser = async (name: string) => (tokens[name] = (await query(`user create ${name} --role contributor`)).token);
  const agents = new Map<string, () => Promise<unknown>>();
  await Promise.all([
    addUser("ann"),
    addUser("ben"),
    cluster.sh(`
      echo '{type: amlcompute, name: lab, tidegate: {provider: static, personal_bookings: {gpus: 4, duration: 2d, ahead: 14d}}}' > ~/pool.yml
      tidegate pool apply ~/pool.yml`),
  ]);
  return {
    ...cluster,
    /** A directory that all runs can read. */
    folder,
    query,
    tokens,
    addUser,
    runAs: (user: string, script: string) => cluster.sh(`export TIDEGATE_TOKEN=${tokens[user]}\n${script}`),
    open: (user: string, path = "/", options?: BrowserContextOptions) =>
      openSignedIn(cluster, path, `--token ${tokens[user]}`, { ignoreHTTPSErrors: true, ...options }),
    waitFor: (run: string, state: string) =>
      until(`${run} is ${state}`, async () => (await query(`run show ${run}`)).state === state),
    /** `programs` are put into the machine's PATH. */
    async addMachine(name: string, gpus: number, model: string, programs: Record<string, string> = {}) {
      const bin = join(folder, `bin-${name}`);
      await mkdir(bin);
      await writeFile(join(bin, "gpus"), Array.from({ length: gpus }, (_, index) => `${index}|NVIDIA ${model}|0\n`).join(""));
      for (const [program, text] of Object.entries({ "nvidia-smi": NVIDIA_SMI, ...programs }))
        await writeFile(join(bin, program), text, { mode: 0o755 });
      await cluster.sh(`
        token=$(tidegate token create --for worker --pool lab 2>&1 | grep -o 'tdg1\\.[^ ]*' | head -1)
        PATH=${bin}:$PATH tidegate worker join "$token" --name ${name} --data ~/${name} --cpus ${gpus * 8} --memory ${gpus * 32}Gi`);
      agents.set(name, cluster.startBeside(`PATH=${bin}:$PATH exec tidegate worker run --data ~/${name} > ~/${name}.log 2>&1`));
      await until(`${name} has joined`, async () => (await cluster.sh("tidegate gpu list --state free")).includes(name));
    },
    stopMachine: (name: string) => agents.get(name)?.(),
    async stop() {
      await cluster.sh("tidegate run cancel --all --yes || true");
      await until("all runs have ended", async () => (await query("status")).open_runs === 0).finally(cluster.stop);
      await rm(folder, { recursive: true });
    },
  };
}

/** Follows a link that opens a notebook or a terminal, and returns its tab. */
export async function openTool(page: Page, name: string): Promise<Page> {
  const opened = page.context().waitForEvent("page");
  await page.getByRole("link", { name }).click();
  const tab = await opened;
  await tab.waitForURL(/^https:\/\/nb-\w+\.notebooks\.localhost:/);
  return tab;
}
