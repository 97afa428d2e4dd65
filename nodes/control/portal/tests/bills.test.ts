// Tests that a run shows its VM and price, and the cost page its waste and savings, as the command line does.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { findViolations, openSignedIn, visit } from "./browser";
import { startCluster, until } from "./cluster";
import { findFact, findRow, openDialog } from "./dialogs";
import { startClusterWithProvider } from "./provider";

const cluster = await startClusterWithProvider();
after(cluster.stop);
const { sh, write, request } = cluster;

const dollars = (amount: number) => amount.toLocaleString("en-US", { style: "currency", currency: "USD" });

test("a run shows its VM, its part of the price and its bound", async (context) => {
  const local = await startCluster();
  context.after(local.stop);
  const job = `{command: sleep 900, resources: {cpus: 1}, queue_settings: {job_tier: spot},
    tidegate: {max_price: 0.5, vm_sizes: [Standard_D2s_v5], dedicated_after: 2}}`;
  await local.write("job.yml", job);
  for (const name of ["one", "two"]) {
    await local.sh(`tidegate submit job.yml --name ${name}`);
    await until(`${name} runs`, async () => (await local.request(`/api/v1/runs/${name}`)).state === "Running");
  }
  const page = await openSignedIn(local, "/runs/one");
  const read = (...names: string[]) => Promise.all(names.map((name) => findFact(page, name).innerText()));
  const [price, bound, moves, ...offer] = await read("Price", "Highest price", "Moves", "Size", "Tier", "Account");
  assert.deepEqual(offer, ["Standard_D2s_v5", "Spot (low-priority)", "None: the VM is imitated, and not billed"]);
  assert.match(price ?? "", /^\$0\.\d{4} of the VM's /);
  const shown = await local.sh("tidegate run show one");
  assert.ok(shown.includes(`${price}; at most ${bound}`) && shown.includes(` ${moves}\n`), shown);
  assert.deepEqual(await findViolations(page), []);

  // No VM of these tests' provider boots, so the answer is given what only a rented one has.
  await page.route(/\/api\/v1\/runs\/two(\?|$)/, async (route) => {
    const run = await (await route.fetch()).json();
    const cost = { total: 4, work: 3, lost: 1, boot: 0, idle: 0, vm_seconds: 60, spot_saving: 12, merge_saving: 0.5 };
    await route.fulfill({ json: { ...run, cost, vm: { ...run.vm, account: "sky", zone: "north-2" } } });
  });
  await visit(page, "/runs/two");
  const rented = await read("Account", "Zone", "Cost", "Of that, lost", "Spot saved", "Merges saved");
  assert.deepEqual(rented, ["sky", "north-2", "$4.00", "$1.00", "$12.00", "$0.50"]);
});

test("the cost page says what spot VMs saved, and why money was spent without work", async () => {
  const pool = "name: cheap, size: gold, tier: low_priority, min_instances: 1, max_instances: 1";
  await write("cheap.yml", `{type: amlcompute, ${pool}, tidegate: {provider: sky, boot_timeout: 10s}}`);
  await sh("tidegate pool apply cheap.yml");
  await until("a boot has failed", async () => (await request("/api/v1/costs")).total.failed_boots > 0);
  await sh("tidegate pool delete cheap");
  await until("the VM is gone", async () => (await request("/api/v1/providers")).items[0].vms === 0);

  const { total } = await request("/api/v1/costs");
  const page = await openSignedIn(cluster, "/cost");
  const readStat = (label: string) => page.locator(".stat", { hasText: label }).locator("strong").innerText();
  const [waste, saving] = [await readStat("Without work"), await readStat("Saved on spot")];
  const printed = await sh("tidegate cost");
  assert.ok(printed.includes(`Spent ${waste} (100%) without work`) && printed.includes(`Saved ${saving} on spot VMs`), printed);
  assert.ok((await findRow(page, /^Included above: failed boots/).innerText()).endsWith(dollars(total.failed_boots)));
  assert.ok((await findRow(page, /^cheap /).innerText()).endsWith(saving));
  assert.equal(await findRow(page, /distributed runs/).count(), 0);
  await findRow(page, /^sky /)
    .getByText(`${dollars(total.total)}, no limit`)
    .waitFor();
  assert.deepEqual(await findViolations(page), []);
});

test("the limits of a serverless pool say that they do not bind its runs", async () => {
  await sh("tidegate submit --name roaming --cpus 1 --set compute=serverless -- true");
  await until("its pool exists", async () => (await sh("tidegate pool list")).includes("serverless-"));
  const page = await openSignedIn(cluster, "/cost");
  const dialog = await openDialog(findRow(page, /^serverless-\S+ .*no limit/), "Edit");
  await dialog.getByText("only the account's limits bind them").waitFor();
  await sh("tidegate run cancel roaming");
});
