// Tests that the figures of runs and costs are right, and follow the cluster.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { openSignedIn, visit } from "./browser";
import { until } from "./cluster";
import { findFact, findRow } from "./dialogs";
import { startClusterWithProvider } from "./provider";
import { poolFile } from "./sample";

const cluster = await startClusterWithProvider();
after(cluster.stop);
const { sh, write, request } = cluster;

await write("cpu.yml", poolFile("cpu", "Standard_D8s_v5", 2));
await sh("tidegate pool apply cpu.yml; tidegate submit --name steady --pool cpu --wait -- tidegate metric score=1234.26");

test("a run that has ended keeps its evictions, and close values are told apart", async () => {
  await sh(
    "tidegate submit --name evicted --pool cpu -- 'test $TIDEGATE_ATTEMPT = 2 || sleep 900; tidegate metric score=1234.42'",
  );
  const running = await until("it runs", async () => {
    const run = await request("/api/v1/runs/evicted");
    return run.state === "Running" && run;
  });
  await request(`/api/v1/nodes/${running.attempts[0].node}/evict`, {});
  await sh("tidegate run wait evicted");
  const page = await openSignedIn(cluster, "/runs/evicted");
  assert.equal(await findFact(page, "Interrupted").innerText(), "1 eviction");
  await visit(page, "/compare?runs=steady,evicted");
  await findRow(page, /^Evictions 0 1 /).waitFor();
  await findRow(page, /^score 1,234\.3 1,234\.4 \+0\.16$/).waitFor();
});

test("a save has the step that was logged before it was declared", async () => {
  await write(
    "train.sh",
    `for step in 100 200 300; do
      echo $step > $TIDEGATE_CHECKPOINT_DIR/state; sleep 0.1; tidegate metric loss=$step --step $step; tidegate checkpoint; sleep 0.1
    done`,
  );
  await sh("tidegate submit --name saver --pool cpu --set tidegate.keep_saves=3 --wait -- sh train.sh");
  const page = await openSignedIn(cluster, "/runs/saver");
  const steps = page.getByLabel("Kept saves").locator("tbody td:nth-child(3)");
  await steps.first().waitFor();
  assert.deepEqual(await steps.allInnerTexts(), ["300", "200", "100"]);
});

test("the log of an earlier attempt does not bring its outputs to another tab", async () => {
  const program = "echo attempt $TIDEGATE_ATTEMPT > outputs/model.txt; test $TIDEGATE_ATTEMPT = 2";
  await sh(`tidegate submit --name second --pool cpu --retries 1 --wait -- '${program}'`);
  const page = await openSignedIn(cluster, "/runs/second");
  await page.getByRole("link", { name: "Attempt 1" }).click();
  await page.getByRole("link", { name: "Outputs", exact: true }).click();
  await page.getByRole("link", { name: "model.txt" }).click();
  assert.equal(await page.locator("pre").innerText(), "attempt 2\n");
});

test("the cost grows while its page is open", async () => {
  await write(
    "rent.yml",
    "{type: amlcompute, name: rent, size: gold, min_instances: 1, max_instances: 1, tidegate: {provider: sky}}",
  );
  await sh("tidegate pool apply rent.yml");
  await until("something is spent", async () => (await request("/api/v1/costs")).total.total > 0);
  const page = await openSignedIn(cluster, "/cost");
  const total = page.locator(".stat", { hasText: "Total" }).locator("strong");
  const first = await total.innerText();
  await sh("tidegate submit --name later --pool cpu -- true");
  await until("the total changes", async () => (await total.innerText()) !== first);
});
