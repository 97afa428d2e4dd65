// Tests finding the best run and inspecting its curves. The tests share one server.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { findViolations, openSignedIn, visit } from "./browser";
import { startCluster, until } from "./cluster";
import { logNotebook } from "./notebook";
import { poolFile } from "./sample";

const cluster = await startCluster();
after(cluster.stop);

const EXPERIMENT = "/experiments/team%2Fwine";
const wine = await logNotebook(cluster, "team/wine");
const overfit = await wine.run("overfit", {
  params: { depth: 99, optimizer: "adam" },
  metrics: { "val/loss": [1, 0.175, 0.72], "train/loss": [1, 0.1, "NaN"], constructor: [1, 2] },
});
const steady = await wine.run("steady", {
  params: { depth: "1.0", optimizer: "adam" },
  metrics: { "val/loss": [1, 0.5, 0.327] },
});
const filler = (depth: number) =>
  wine.run(`tree-${depth}`, { params: { depth, optimizer: "adam" }, metrics: { "val/loss": [99, depth] } });
await Promise.all(Array.from({ length: 50 }, (_, index) => filler(index + 2)));
await cluster.write("cpu.yml", poolFile("cpu", "Standard_D4s_v5", 2));
await cluster.sh(`
  tidegate pool apply cpu.yml
  tidegate submit --name job --pool cpu --wait -- 'tidegate metric val/loss=0.25'`);

const cells = (page: Page, row: string | RegExp) => page.getByRole("row", { name: row }).getByRole("cell").allInnerTexts();
const expectTexts = (page: Page, selector: string, ...wanted: string[]) =>
  until(
    `${selector} begins with ${wanted}`,
    async () => `${(await page.locator(selector).allTextContents()).slice(0, wanted.length)}` === `${wanted}`,
  );

test("the server sorts and filters jobs and tracked runs, and the address holds the view", async () => {
  const page = await openSignedIn(cluster, "/runs?tab=metrics");
  await page.getByRole("link", { name: "Lowest val/loss" }).click();
  await expectTexts(page, "tbody td:nth-child(2)", "overfit", "job", "steady");
  assert.ok((await cells(page, "steady")).includes("1.0"), "a parameter is shown as it was logged");
  assert.equal(await page.getByRole("columnheader", { name: "optimizer" }).count(), 0, "it does not differ");
  for (const name of ["steady", "job"]) await page.getByLabel(`Select ${name}`).check();
  await page.getByRole("button", { name: "Columns" }).click();
  await page.getByLabel("Parameter optimizer").check();
  assert.deepEqual(await findViolations(page), []);
  await page.keyboard.press("Escape");

  await page.getByLabel("Filter").fill("params.depth >");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("expected a value").waitFor();
  await page.getByLabel("Filter").fill("depth > 50");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("write params.depth").waitFor();
  await page.getByLabel("Filter").fill("params.depth > 50");
  await page.keyboard.press("Enter");
  await page.reload();
  await page.getByRole("heading", { name: "2 runs" }).waitFor();
  await expectTexts(page, "tbody td:nth-child(2)", "overfit", "tree-51");
  await expectTexts(page, ".legend .clip", "steady", "job");
  assert.ok((await cells(page, "overfit")).includes("adam"));
});

test("a run keeps its colour when the selection changes", async () => {
  const page = await openSignedIn(cluster, `/runs?tab=metrics&sort=min(metrics.val/loss)&runs=${overfit},${steady}`);
  const colourOf = (name: string) => page.locator(".run-name", { hasText: name }).locator(".swatch").getAttribute("style");
  const before = await colourOf("steady");
  await page.getByLabel("Select overfit").uncheck();
  await page.getByLabel("Select job").check();
  await expectTexts(page, ".legend .clip", "steady", "job");
  assert.equal(await colourOf("steady"), before);
});

test("MLflow's links lead to their run and experiment, in any workspace, and so does a run's name", async () => {
  await cluster.sh("tidegate workspace set lab --max-running 10");
  const lab = await logNotebook(cluster, "elsewhere", "/mlflow/lab");
  const [job] = (await cluster.request("/api/v1/tracked-runs?runs=job")).items;
  const page = await openSignedIn(cluster);
  for (const [address, title] of [
    [`/#/experiments/${wine.id}/runs/${overfit}`, "overfit"],
    [`/mlflow/lab/#/experiments/${lab.id}/runs/${await lab.run("ours", {})}`, "ours"],
    [`/mlflow/lab/#/experiments/${lab.id}`, "elsewhere"],
    [`/#/experiments/0/runs/${job.id}`, "job"],
    ["/runs?experiment=team/wine", "team/wine"],
  ] as const) {
    await page.goto(address);
    await expectTexts(page, "h1", title);
  }
  await visit(page, "/runs/steady?tab=details");
  await page.waitForURL((url) => url.pathname + url.search === `/runs/${steady}?tab=details`);
  await visit(page, "/runs/unknown");
  await page.getByRole("alert").getByText("no run named").waitFor();
});

test("a comparison begins with curves, and has the lowest value beside the last", async () => {
  const page = await openSignedIn(cluster, `/compare?runs=${steady},${overfit},job,gone`);
  const chart = await page.getByRole("img", { name: "val/loss" }).boundingBox();
  assert.ok(chart && chart.y + chart.height < 860);
  assert.match((await cells(page, "val/loss lowest")).join(), /^0.327\s*,0.175.*−46 %.*,0.25/);
  assert.match((await cells(page, "val/loss last")).join(), /0.72.*\+120 %/);
  assert.equal((await cells(page, "constructor last"))[0], "none");
  await page.getByText(/Not drawn: 1 NaN or infinite value of .*overfit/).waitFor();
  await page.getByText("There is no such run").waitFor();
});

test("a curve is smoothed, zoomed to single points, joined by another metric, and follows its run", async () => {
  const id = await wine.run("noisy", { metrics: { rate: [1, 2] } });
  await wine.log(id, { metrics: { loss: Array.from({ length: 1000 }, (_, step) => 1 + (step % 2) * 2) } });
  const page = await openSignedIn(cluster, `${EXPERIMENT}?runs=${id}`);
  const hasValue = (value: string) => page.locator(".chart").getByRole("cell", { name: value, exact: true }).nth(9).waitFor();
  await page.getByLabel("Table of loss").click();
  await hasValue("2");
  const plot = page.locator(".pointer").first();
  await plot.dragTo(plot, { sourcePosition: { x: 150, y: 50 }, targetPosition: { x: 190, y: 50 } });
  await hasValue("3");
  await page.getByLabel("Smoothing").fill("100");
  await page.locator(".chart").getByRole("cell", { name: "3", exact: true }).first().waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Reset zoom" }).click();

  await page.getByLabel("Expand loss").click();
  await page.getByLabel("Add a metric").selectOption("rate");
  await expectTexts(page, "dialog .legend .clip", "loss", "rate");
  await page.getByRole("button", { name: "Pin to the page" }).click();
  assert.deepEqual(await findViolations(page), []);
  await page.getByLabel("Close").click();
  await wine.log(id, { metrics: { loss: [2] } }, 20_000);
  await page.locator(".charts").getByRole("img", { name: "loss, rate" }).getByText("20K").waitFor();
});

test("a trial has one name, state and duration on all pages, and its curve marks the second attempt", async () => {
  const command = `
    tidegate metric loss=\${{search_space.loss}} --step $TIDEGATE_ATTEMPT
    test \${{search_space.loss}} = 1 || exec sleep 600
    test $TIDEGATE_ATTEMPT = 2`;
  const tune = {
    type: "sweep",
    compute: "azureml:cpu",
    trial: { command },
    tidegate: { retries: 1 },
    sampling_algorithm: "grid",
    search_space: { loss: { type: "choice", values: [1, 9] } },
    objective: { goal: "minimize", primary_metric: "loss" },
    early_termination: { type: "bandit", slack_amount: 1 },
    limits: { max_concurrent_trials: 1 },
  };
  await cluster.write("flow.yml", JSON.stringify({ type: "pipeline", jobs: { tune } }));
  await cluster.sh("tidegate submit flow.yml --name flow --wait");
  const [, stopped] = (await cluster.request("/api/v1/runs/flow-tune/trials")).items;
  const page = await openSignedIn(cluster, "/runs/flow-tune");
  await page.getByText("2 / 2 ended").waitFor();
  await page.getByText("Attempt 2").waitFor();
  await expectTexts(page, ".charts .legend .clip", "flow-tune-1", "flow-tune-2");
  const durations: (string | undefined)[] = [];
  for (const path of ["/runs/flow-tune", "/runs/flow"]) {
    await visit(page, path);
    assert.equal((await cells(page, /^(Select \S+ )?flow-tune-2/)).includes("Stopped"), true, path);
    durations.push((await cells(page, /^(Select \S+ )?flow-tune-1/)).find((text) => /^[\d.]+ m?s$/.test(text)));
  }
  assert.ok(durations[0]);
  assert.equal(durations[1], durations[0]);
  for (const path of [`/runs/${stopped.name}`, "/runs?children=true", "/runs?tab=metrics"]) {
    await visit(page, path);
    await page.locator(".badge").getByText("Stopped").waitFor();
  }
  await visit(page, "/runs/flow?tab=metrics");
  await expectTexts(page, ".legend .clip", "flow-tune-1", "flow-tune-2");
});

test("every instance of a distributed run shows the run's metrics", async () => {
  const job = { command: "tidegate metric loss=0.5", compute: "azureml:cpu", resources: { instance_count: 2 } };
  await cluster.write("gang.yml", JSON.stringify(job));
  await cluster.sh("tidegate submit gang.yml --name gang --wait");
  const page = await openSignedIn(cluster, "/runs/gang?tab=metrics&element=1");
  await page.getByRole("row", { name: "loss 0.5" }).waitFor();
});

test("a sweep shows its seeds in full, and a failed trial sets no record", async () => {
  const file = `
    type: sweep
    compute: azureml:cpu
    trial: {command: 'if test \${{search_space.seed}} = 1; then tidegate metric loss=1; exit 1; fi; tidegate metric loss=5'}
    sampling_algorithm: grid
    search_space: {seed: {type: choice, values: [6687881544318117707, 1]}}
    objective: {goal: minimize, primary_metric: loss}`;
  await cluster.write("seeds.yml", file);
  await cluster.sh("tidegate submit seeds.yml --name seeds --wait");
  const page = await openSignedIn(cluster, "/runs/seeds");
  await page.getByRole("cell", { name: "6687881544318117707" }).waitFor();
  await page.getByLabel("Table of Best loss").click();
  assert.deepEqual(await page.locator(".chart td.number").allInnerTexts(), ["5"]);
});

test("a change of all matching runs reports a refusal that is on another page", async () => {
  await cluster.write("empty.yml", poolFile("empty", "Standard_D4s_v5", 0));
  await cluster.sh("tidegate pool apply empty.yml");
  const job = { command: "true", compute: "azureml:empty" };
  await cluster.request("/api/v1/runs:batch", {
    runs: Array.from({ length: 101 }, (_, index) => ({ name: `queued-${index}`, job })),
  });
  const page = await openSignedIn(cluster, "/runs?pool=empty");
  await page.route(/runs:cancel/, (route) =>
    route.fulfill({ json: { runs: 0, refused: [{ name: "queued-0", detail: "not yours" }] } }),
  );
  await page.getByLabel("Select all on this page").check();
  for (const name of ["Select all 101 matching", "Cancel", "Cancel 101 runs"])
    await page.getByRole("button", { name, exact: true }).click();
  await page.getByRole("alert").getByText("queued-0: not yours").waitFor();
});

test("an element has its `--array` index in tables, charts and comparisons", async () => {
  const program = "tidegate metric score=$TIDEGATE_ARRAY_INDEX; test $TIDEGATE_ARRAY_INDEX != 2";
  await cluster.sh(
    `tidegate submit --name arr --experiment arrays --pool cpu --cpus 1 --array 1-3 --wait -- '${program}' || true`,
  );
  const page = await openSignedIn(cluster, "/experiments/arrays");
  await page.getByRole("row", { name: /^Select arr\[2\] arr\[2\] 2 Failed/ }).waitFor();
  await page.getByRole("row", { name: /^Select arr\[3\] arr\[3\] 3 Completed/ }).waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /arr\[0\]/);

  await visit(page, "/compare?runs=arr[0],arr[1]");
  await page
    .getByRole("columnheader", { name: /^arr\[2\] Failed/ })
    .getByRole("link", { name: "arr[2]" })
    .click();
  assert.equal(await page.getByLabel("The timeline and attempts are those of element").inputValue(), "2");
});
