// Tests the cluster pages: quota usage, cost, interruptions and the capacity planner.
import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { after, test } from "node:test";
import { findViolations, openSignedIn, person, visit, waitUntilSettled } from "./browser";
import { until } from "./cluster";
import { startClusterWithProvider } from "./provider";

const cluster = await startClusterWithProvider();
after(cluster.stop);

await cluster.sh(`
  pool() { echo "{type: amlcompute, name: $1, size: $2, $3}" > pool.yml; tidegate pool apply pool.yml; }
  pool rented gold 'min_instances: 1, max_instances: 1, tidegate: {provider: sky}'
  pool text Standard_D4s_v5 'max_instances: 4, tidegate: {team: nlp}'
  tidegate quota set standardDSv5Family 8
  tidegate quota set standardDSv5Family --for-workspace default --for-team nlp --nominal 4
  tidegate quota set standardDSv5Family --for-workspace default --for-team vision --nominal 4
  ann=$(tidegate user create ann --role contributor -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)["token"])')
  TIDEGATE_TOKEN=$ann tidegate submit --name pretrain --pool text --count 2 -- sleep 3600`);
await until("both elements run", async () => (await cluster.request("/api/v1/nodes?run=pretrain")).items.length === 2);
await cluster.sh("tidegate submit --name evaluate --pool text -- true");

for (const hand of ["mouse", "keyboard"] as const) {
  test(`find who uses the quota, by ${hand}`, async () => {
    const page = await openSignedIn(cluster);
    const click = person(page, hand);
    await click(page.getByRole("navigation").getByRole("link", { name: "Quota" }));
    await page.getByRole("row", { name: /Team nlp 8 vCPU, 4 of them borrowed/ }).waitFor();
    await page.getByRole("row", { name: "ann 8 nlp text pretrain" }).waitFor();
    await page.locator("p", { hasText: "Queued for quota" }).getByRole("link", { name: "evaluate" }).waitFor();
    await click(page.getByRole("link", { name: "ann", exact: true }));
    await page.getByRole("row", { name: /pretrain/ }).waitFor();
  });
}

test("see each person's share and limits", async () => {
  await cluster.sh("tidegate quota set runs 5 --for-each-user; tidegate quota set vcpus --for-team nlp --nominal 8");
  const page = await openSignedIn(cluster, "/quota");
  await person(page)(page.getByRole("navigation").getByRole("link", { name: "Share" }));
  await page.getByRole("row", { name: /^ann 2 0 .*runs: 2 of 5$/ }).waitFor();
  await page.getByRole("row", { name: /^Team nlp 8 vcpus 2 1 / }).waitFor();
  assert.deepEqual(await findViolations(page), []);
});

test("see what last week cost", async () => {
  await until("a dollar is spent", async () => (await cluster.request("/api/v1/costs?period=all")).total.total > 1);
  await cluster.sh("tidegate pool delete rented");
  await until("the VM is gone", async () => (await cluster.request("/api/v1/nodes?pool=rented")).items.length === 0);
  const [day] = (await cluster.request("/api/v1/costs?period=all&by=day")).items;
  const page = await openSignedIn(cluster);
  await page.clock.setSystemTime(Date.parse(day.name) + 7 * 86400_000);
  const click = person(page, "keyboard");
  await click(page.getByRole("navigation").getByRole("link", { name: "Cost" }));
  await click(page.getByRole("link", { name: "Last week" }));
  await page.getByText(/ to \d/).waitFor();
  const dollars = day.cost.total.toLocaleString("en-US", { style: "currency", currency: "USD" });
  await page
    .getByRole("row", { name: /^rented/ })
    .getByText(dollars)
    .last()
    .waitFor();
  assert.deepEqual(await findViolations(page), []);
  const saved = page.waitForEvent("download");
  await click(page.getByRole("button", { name: "CSV" }));
  assert.match(await readFile(await (await saved).path(), "utf8"), new RegExp(`^"default","rented",${day.cost.total},`, "m"));
  await click(page.getByRole("link", { name: "This week" }));
  await page.getByText("Nothing was spent in this time").waitFor();
});

test("a node is found on the map, drained, and evicted, and the pages follow", async () => {
  const [{ name }] = (await cluster.request("/api/v1/nodes?pool=text")).items;
  const page = await openSignedIn(cluster, "/pools/text");
  await page.getByText(/evaluate, waits: .*quota.*one more node needs 4 vCPU, 8 of 8 are used/).waitFor();
  await page.locator("canvas").click({ position: { x: 8, y: 32 } });
  await page.getByText("pretrain is on 2 nodes").waitFor();
  await page.getByRole("link", { name, exact: true }).first().click();
  await page.getByRole("button", { name: "Drain" }).click();
  await page.getByRole("button", { name: `Drain node ${name}` }).click();
  await page.getByRole("button", { name: "Resume" }).waitFor();
  await cluster.sh(`tidegate node resume ${name}`);

  await visit(page, "/interruptions");
  await page.getByText("No run was interrupted in 7 days").waitFor();
  await cluster.request(`/api/v1/nodes/${name}/evict`, { notice_s: 0 });
  await page.getByRole("row", { name: new RegExp(`Evicted by the provider ${name} text pretrain`) }).waitFor();
  assert.deepEqual(await findViolations(page), []);
  await page.getByRole("link", { name, exact: true }).click();
  await page.getByRole("cell", { name: "Evicted without notice" }).waitFor();
});

test("the planner answers a read-only session, and says what it cannot read", async () => {
  await cluster.sh("tidegate run cancel pretrain; tidegate run wait evaluate");
  const page = await openSignedIn(cluster, "/planner", "--read-only");
  await page.getByLabel("Question", { exact: true }).fill("<b>tea</b>");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").filter({ hasText: "<b>tea</b>" }).waitFor();
  await page.getByRole("link", { name: "p90 wait < 10min" }).click();
  const result = await page.locator(".answer").innerText();
  // The predicted wait depends on how long the runs took on this machine, but never exceeds the target.
  assert.match(result, /D4s_v5.*nine of ten runs start within (\d+ seconds?|([1-9]|10) minutes?)\b/);
  await waitUntilSettled(page);
  assert.deepEqual(await findViolations(page), []);
});
