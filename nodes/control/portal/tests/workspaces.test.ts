// Tests that "All workspaces" covers all of them, and the changes of many runs at once.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { openSignedIn, visit } from "./browser";
import { startCluster } from "./cluster";
import { confirm, findRow, openDialog } from "./dialogs";
import { poolFile } from "./sample";

const cluster = await startCluster();
after(cluster.stop);
const { sh, write, request } = cluster;

await write("none.yml", poolFile("none", "Standard_D4s_v5", 0));
await write("nightly.yml", "{name: nightly, trigger: {type: cron, expression: '0 3 29 2 *'}, create_job: {command: 'true'}}");
await sh("tidegate pool apply none.yml; tidegate pool apply none.yml --workspace vision");

function submit(stem: string, amount: number, workspace = "default") {
  const job = { command: "true", compute: "azureml:none", experiment_name: stem };
  const runs = Array.from({ length: amount }, (_, index) => ({ name: `${stem}-${index}`, job, workspace }));
  return request("/api/v1/runs:batch", { runs });
}

const countStates = async (text: string) => (await request(`/api/v1/runs:counts?text=${text}`)).states;

async function openCancelAll(page: Page, matching: number) {
  await page.getByLabel("Select all on this page").check();
  await page.getByRole("button", { name: `Select all ${matching} matching` }).click();
  const dialog = await openDialog(page, "Cancel");
  await dialog.locator("[type=submit]:enabled").waitFor();
  return dialog;
}

test("every list has what is in another workspace, and leads there", async () => {
  await submit("seen", 1, "vision");
  await sh(`export TIDEGATE_WORKSPACE=vision; mkdir ../files; echo one > ../files/part
    echo '{type: amlcompute, name: lab, tidegate: {provider: static}}' > lab.yml; tidegate pool apply lab.yml
    tidegate booking apply --name repair --pool lab --maintenance --whole-pool --at 'tomorrow 09:00' --for 1h
    tidegate team set eyes --add admin; tidegate quota set runs 7 --for-team eyes
    tidegate schedule apply nightly.yml; tidegate data register photos ../files; tidegate model register pets ../files
    echo '{name: shop, auth_mode: key}' > shop.yml; tidegate endpoint apply shop.yml`);
  const page = await openSignedIn(cluster);
  const names = {
    "/bookings": "repair",
    "/teams": "eyes",
    "/quota": "Team eyes",
    "/schedules": "nightly",
    "/data": "photos",
    "/models": "pets",
    "/endpoints": "shop",
    "/experiments": "seen",
  };
  for (const [path, name] of Object.entries(names)) {
    await visit(page, path);
    const row = findRow(page, new RegExp(`^${name} vision`));
    await row.waitFor();
    const link = row.getByRole("link", { name, exact: true });
    if (await link.count()) assert.match((await link.getAttribute("href")) ?? "", /workspace=vision/);
  }
  await visit(page, "/share");
  await page.getByRole("heading", { name: "Pool none of vision" }).waitFor();

  await visit(page, "/quota");
  await confirm(await openDialog(findRow(page, /^Team eyes/), "Edit", { Limit: "9" }));
  const { items } = await request("/api/v1/run-quotas");
  assert.deepEqual(
    items.map(({ workspace, limit }: Record<string, unknown>) => [workspace, limit]),
    [["vision", 9]],
  );
});

test("a user without a role in the cluster is not offered all workspaces, which no list would cover", async () => {
  const { token } = JSON.parse(await sh("tidegate user create ann --role reader -o json"));
  await sh("tidegate user grant ann reader --for-workspace vision");
  const page = await openSignedIn(cluster, "/runs", `--token ${token}`);
  const choice = page.getByLabel("Workspace", { exact: true });
  await choice.waitFor();
  assert.deepEqual(await choice.locator("option").allInnerTexts(), ["default", "vision"]);
});

test("all matching runs are canceled in all workspaces", async () => {
  await Promise.all([submit("both", 110), submit("both", 20, "vision")]);
  const page = await openSignedIn(cluster, "/runs?text=both");
  const dialog = await openCancelAll(page, 130);
  await dialog.getByText("These are 110 in default and 20 in vision.").waitFor();
  assert.equal(await confirm(dialog), "130 runs canceled");
  assert.deepEqual(await countStates("both"), { Canceled: 130 });
});

test("a queue that moves is canceled by its filter, without the runs that came later", async () => {
  await submit("moving", 110);
  const page = await openSignedIn(cluster, "/runs?text=moving&state=Queued");
  const dialog = await openCancelAll(page, 110);
  await sh("tidegate run cancel moving-0 moving-1 moving-2");
  await submit("moving-later", 5);
  assert.equal(await confirm(dialog), "107 runs canceled; 3 no longer matched");
  assert.deepEqual(await countStates("moving"), { Canceled: 110, Queued: 5 });
});

test("a partial success says what was done", async () => {
  await submit("mixed", 104);
  await sh("tidegate run cancel mixed-0 mixed-1");
  const page = await openSignedIn(cluster, "/runs?experiment=mixed");
  assert.equal(await confirm(await openCancelAll(page, 104)), "102 runs canceled; 2 had ended");

  const { token } = JSON.parse(await sh("tidegate user create ben --role contributor -o json"));
  await submit("shared", 1);
  await sh(`TIDEGATE_TOKEN=${token} tidegate submit --name shared-own --pool none -- true`);
  const own = await openSignedIn(cluster, "/runs?text=shared", `--token ${token}`);
  await own.getByLabel("Select all on this page").check();
  assert.match(await confirm(await openDialog(own, "Cancel")), /^1 run canceled; 1 refused:\s+shared-0: /);
});

test("a selection adds up across searches", async () => {
  await Promise.all([submit("left", 1), submit("right", 1)]);
  const page = await openSignedIn(cluster, "/runs?text=left");
  await page.getByLabel("Select left-0").check();
  await page.getByLabel("Search by name").fill("right");
  await page.getByLabel("Select right-0").check();
  assert.match((await page.getByRole("link", { name: "Compare" }).getAttribute("href")) ?? "", /runs=left-0,right-0/);
});
