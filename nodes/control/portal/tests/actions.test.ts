// Tests the actions on each kind of run, and the path from a logged run to an endpoint's response. The tests share one
// server and build on each other's state.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Page } from "playwright-core";
import { findViolations, openSignedIn, visit } from "./browser";
import { startCluster } from "./cluster";
import { poolFile } from "./sample";

const cluster = await startCluster();
after(cluster.stop);
const { sh, write, request } = cluster;

const SEED = "6687881544318117707";
const INPUTS = `inputs: {seed: ${SEED}, share: 1.0}`;
const SAVE = `command: 'echo \${{inputs.seed}} \${{inputs.share}} > \${{outputs.model}}/weights', resources: {cpus: 1}`;
const PORTS = `${INPUTS}, outputs: {model: {type: uri_folder}}, compute: 'azureml:cpu'`;
const SWEEP =
  `type: sweep, trial: {${SAVE}}, ${PORTS}, sampling_algorithm: grid, search_space: {rate: {type: choice, values: [1.0]}},
  objective: {goal: minimize, primary_metric: loss}, limits: {max_total_trials: 1}`.replace(
    "echo",
    "tidegate metric loss 1; echo",
  );

await write("cpu.yml", poolFile("cpu", "Standard_D8s_v5", 2));
await write("job.yml", `{${SAVE}, ${PORTS}}`);
await write("sweep.yml", `{${SWEEP}}`);
await write(
  "pipeline.yml",
  `{type: pipeline, outputs: {model: {type: custom_model, name: piped}}, jobs: {tune: {${SWEEP}},
  fit: {${SAVE}, ${INPUTS}, compute: 'azureml:cpu', outputs: {model: '\${{parent.outputs.model}}'}}}}`,
);
await sh(`
  tidegate pool apply cpu.yml
  tidegate submit job.yml --name single; tidegate submit job.yml --name array --array 5,7; tidegate submit job.yml --name gang --nodes 2
  tidegate submit sweep.yml --name sweep; tidegate submit pipeline.yml --name pipeline
  for run in single array gang sweep pipeline; do tidegate run wait $run; done`);

/** Opens the dialog of a button, fills in its fields, and confirms it. */
async function act(page: Page, button: string, fields: Record<string, string> = {}, { audit = false } = {}) {
  await page.getByRole("button", { name: button, exact: true }).click();
  const dialog = page.getByRole("dialog");
  for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(text);
  if (audit) assert.deepEqual(await findViolations(page), []);
  await dialog.locator("[type=submit]").click();
  await page.waitForFunction(() => !document.querySelector("dialog") || document.querySelector("dialog [role=alert]"));
  assert.deepEqual(await dialog.getByRole("alert").allInnerTexts(), []);
}

const fact = (page: Page, name: string) => page.locator(`dt:text-is("${name}") + dd`);

for (const run of ["single", "array", "gang", "pipeline", "pipeline-fit", "sweep", "sweep-1"]) {
  test(`${run}: is tagged, kept and registered, and its exact copy is run and deleted`, async () => {
    const page = await openSignedIn(cluster, `/runs/${run}`);
    await act(page, "Edit tags", { Key: "verdict", Value: "good" });
    await act(page, "Keep");
    await fact(page, "Tags").getByText("verdict: good").waitFor();
    await fact(page, "Expires").getByText("Never").waitFor();
    await act(page, "Register model", { "Model name": run });
    const registered = fact(page, "Registered as").getByRole("link", { name: `${run}:1` });
    await fact(page, "Source run")
      .getByRole("link", { name: run === "sweep" ? "sweep-1" : run })
      .click();
    await registered.waitFor();
    await visit(page, `/runs/${run}`);
    await registered.waitFor();

    await page.getByRole("link", { name: "Run again" }).click();
    await page.getByLabel("Name", { exact: true }).fill(`${run}-copy`);
    if (run === "pipeline" || run === "sweep") assert.ok(!(await page.getByLabel("Reuse earlier").isChecked()));
    await page.getByRole("button", { name: /^Submit/ }).click();
    await page.locator(".page-head").getByText("Completed").waitFor();
    assert.equal((await request(`/api/v1/runs/${run}-copy`)).count, (await request(`/api/v1/runs/${run}`)).count);
    await visit(page, `/runs/${run}-copy?tab=outputs&file=model/weights`);
    assert.equal(await page.locator("pre").innerText(), `${SEED} 1.0\n`);
    await act(page, "Delete");
    await assert.rejects(request(`/api/v1/runs/${run}-copy`), /no run/);
  });
}

test("a sweep that is a step offers its pipeline, and the form's command does the same", async () => {
  const page = await openSignedIn(cluster, "/runs/pipeline-tune");
  await page.getByRole("link", { name: "Run the pipeline again" }).click();
  await page.getByText("All other settings").click();
  assert.equal(await page.getByLabel("jobs.fit.inputs.seed").inputValue(), SEED);
  await page.getByLabel("jobs.fit.inputs.share").fill("2.0");
  await sh(`${await page.locator("form .command code", { hasText: "2.0" }).textContent()} --name typed --wait`);
  await visit(page, "/runs/typed");
  await fact(page, "Result")
    .getByRole("link", { name: /^piped:/ })
    .click();
  await page.getByRole("link", { name: "weights" }).click();
  await page.getByText(`${SEED} 2.0`).waitFor();
});

test("the plain text of a large log is truncated, and says so", async () => {
  const page = await openSignedIn(cluster, "/runs/single?tab=logs");
  await page.route(/logs\?(?!.*tail=)/, (route) => route.fulfill({ body: "x".repeat(17 * 2 ** 20) }));
  const opened = await page.getByRole("button", { name: "Plain text" }).evaluate(async (button: HTMLElement) => {
    // Capture the blob instead of opening it, because rendering this much text in a tab would take seconds.
    const blob = await new Promise<Blob>((resolve) => {
      Object.assign(URL, { createObjectURL: resolve });
      Object.assign(window, { open: () => null });
      button.click();
    });
    return { mebibytes: Math.round(blob.size / 2 ** 20), end: await blob.slice(-100).text() };
  });
  assert.equal(opened.mebibytes, 16);
  assert.match(opened.end, /Only the first 16 MiB/);
});

test("a tab does not inherit the page of another tab's list", async () => {
  const page = await openSignedIn(cluster, "/runs/sweep?cursor=1");
  await page.getByRole("link", { name: "Metrics", exact: true }).click();
  assert.equal(new URL(page.url()).search, "?tab=metrics");
  await page.getByRole("row", { name: "loss 1" }).waitFor();
});

test("a link cannot make the preview leave the files of its run", async () => {
  const page = await openSignedIn(cluster, "/runs/single?tab=outputs&file=model/../../../../whoami");
  assert.ok(await page.getByText("Select a file to preview it").isVisible());
});

test("a run's files are those of all attempts, with the checkpoint at its path in the project", async () => {
  const program =
    "echo step $TIDEGATE_ATTEMPT > saved/state; echo try > try-$TIDEGATE_ATTEMPT; rm -f cpu.yml; test $TIDEGATE_ATTEMPT = 2";
  await sh(`tidegate submit --name resumed --pool cpu --wait --retries 1 --checkpoint-dir saved -- '${program}'`);
  const page = await openSignedIn(cluster, "/runs/resumed?tab=outputs&file=default/saved/state");
  for (const text of ["step 2", "try-1", "The run deleted cpu.yml"]) await page.getByText(text).first().waitFor();
});

const mlflow = (path: string, body: unknown) => request(`/api/2.0/mlflow/${path}`, body);

async function logRun(experiment_id: string, run_name: string, loss: number, files: Record<string, string> = {}) {
  const { run_id, artifact_uri } = (await mlflow("runs/create", { experiment_id, run_name, start_time: Date.now() })).run.info;
  await mlflow("runs/log-metric", { run_id, key: "loss", value: loss, timestamp: Date.now() });
  const directory = artifact_uri.replace("mlflow-artifacts:", `${cluster.url}/api/2.0/mlflow-artifacts/artifacts`);
  for (const [path, body] of Object.entries(files)) {
    assert.ok(
      (await fetch(`${directory}/${path}`, { method: "PUT", headers: { Authorization: `Bearer ${cluster.token}` }, body })).ok,
    );
  }
  return run_id;
}

const scoring = (response: string) => ({
  "model/score.py": `def init(): pass\ndef run(text): return "${response} got " + text\n`,
});

test("the best of 200 logged runs is found, compared, registered, deployed and called", async () => {
  const { experiment_id } = await mlflow("experiments/create", { name: "wine" });
  await Promise.all(
    Array.from({ length: 10 }, async (_, first) => {
      for (let number = first; number < 200; number += 10) {
        await logRun(experiment_id, `try-${number}`, 1 + Math.abs(number - 37.2), number === 37 ? scoring("best") : {});
      }
    }),
  );
  const page = await openSignedIn(cluster, "/experiments");
  await page.getByRole("link", { name: "wine" }).click();
  await page.getByRole("link", { name: "Lowest loss" }).click();
  await page.locator("tbody tr:first-child", { hasText: "try-37" }).waitFor();
  for (const row of [0, 1, 2]) await page.locator("tbody [type=checkbox]").nth(row).check();
  await page
    .getByRole("main")
    .getByRole("link", { name: /^Compare/ })
    .click();
  await page.getByRole("heading", { name: /^Compare/ }).waitFor();
  await page.getByRole("link", { name: "try-36" }).waitFor();
  await page.getByRole("link", { name: "try-37" }).click();
  await act(page, "Register model", { "Model name": "wine" }, { audit: true });
  await act(page, "Deploy", { Pool: "cpu" }, { audit: true });
  await page.getByLabel("Request body").fill("[1.0]");
  await page.getByRole("button", { name: "Send request" }).click();
  await page.getByText("best got [1.0]").waitFor();
  await page.getByRole("img", { name: "Latency" }).waitFor();
  assert.deepEqual(await findViolations(page), []);
  await page.getByRole("link", { name: "wine:1" }).click();
  await fact(page, "Source run").getByRole("link", { name: "try-37" }).waitFor();
  await fact(page, "Endpoints").getByRole("link", { name: "wine" }).waitFor();
});

test("a new version keeps the settings of its deployment, and a refused one leaves no endpoint", async () => {
  const page = await openSignedIn(cluster, `/runs/${await logRun("0", "next", 0, scoring("next"))}`);
  await act(page, "Register model", { "Model name": "wine" });
  await assert.rejects(act(page, "Deploy", { Endpoint: "other", Pool: "absent" }), /absent/);
  assert.equal((await request("/api/v1/endpoints")).items.length, 1);
  await page.getByRole("button", { name: "Close" }).click();
  await act(page, "Deploy");
  const { definition } = await request("/api/v1/deployments/wine.default/versions/latest");
  assert.deepEqual([definition.model, definition.compute], ["azureml:wine:2", "cpu"]);
  assert.equal(definition.code_configuration.code, (await request("/api/v1/models/wine/versions/2")).definition.path);
});

test("a model is served by a script of its run's code, or by a command", async () => {
  await write("score.py", "def init(): pass\ndef run(text): return 'from the code'\n");
  await sh(
    "tidegate submit job.yml --name coded --set code=. --wait; tidegate model register coded --run coded --output-name model",
  );
  const page = await openSignedIn(cluster);
  for (const isCommand of [false, true]) {
    await visit(page, "/models/coded");
    await page.getByRole("button", { name: "Deploy" }).click();
    await page.getByLabel("Endpoint", { exact: true }).fill(isCommand ? "by-command" : "by-script");
    await page.getByLabel("Pool").fill("cpu");
    await page.getByLabel("Environment").selectOption({ label: "Same as run coded" });
    if (isCommand) {
      await page.getByLabel("Serve with").selectOption("command");
      await page.getByLabel("Command").fill("python3 -m http.server -b 127.0.0.1 -d $TIDEGATE_MODEL_DIR $TIDEGATE_PORT");
    }
    await page.getByRole("dialog").getByRole("button", { name: "Deploy" }).click();
    await page.getByLabel("Request body").fill(isCommand ? "" : "{}");
    if (isCommand) await page.getByLabel("Path").fill("/weights");
    await page.getByRole("button", { name: "Send request" }).click();
    assert.match(await page.locator(".reply").innerText(), isCommand ? /707 1\.0/ : /from the code/);
    await act(page, "Delete");
  }
});

test("each kind of run is released, held, canceled and retried", async () => {
  await sh("tidegate pool drain cpu");
  const page = await openSignedIn(cluster);
  for (const run of ["single", "array", "gang", "pipeline", "sweep"]) {
    await sh(`tidegate submit --like ${run} --name ${run}-held --hold`);
    await visit(page, `/runs/${run}-held?tab=settings`);
    for (const button of ["Release", "Hold", "Cancel", "Retry in place"]) await act(page, button);
    assert.notEqual((await request(`/api/v1/runs/${run}-held`)).state, "Canceled");
  }
});

test("the artifacts of a logged run are shown without running, and it is tagged and deleted", async () => {
  const script = "<script>localStorage.ran = 'yes'</script>";
  const id = await logRun("0", "notebook", 0, {
    "plot.svg": `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 1 1">${script}<rect width="1" height="1" fill="red"/></svg>`,
    "report.html": script,
    "report.ipynb": JSON.stringify({ cells: [{ source: ["plot()"], outputs: [{ data: { "text/html": script } }] }] }),
    "large.csv": `name,count\n${"cat,1\n".repeat(200_000)}`,
  });
  const page = await openSignedIn(cluster, `/runs/${id}?tab=outputs`);
  await page.getByRole("link", { name: "plot.svg" }).click();
  const pixel = (canvas: HTMLCanvasElement) => canvas.getContext("2d")?.getImageData(9, 9, 1, 1).data.join();
  assert.equal(await page.locator("canvas").evaluate(pixel), "255,0,0,255");
  await page.getByRole("link", { name: "report.html" }).click();
  await page.getByText(script).waitFor();
  await page.getByRole("link", { name: "report.ipynb" }).click();
  await page.getByText("An output of the type text/html is not shown").waitFor();
  await page.getByRole("link", { name: "large.csv" }).click();
  await page.getByText("The first 200 rows").waitFor();
  assert.equal(await page.evaluate(() => localStorage.ran), undefined);

  await visit(page, `/runs/${id}?tab=details`);
  await act(page, "Edit tags", { Key: "draft", Value: "yes" }, { audit: true });
  await fact(page, "draft").waitFor();
  for (const name of ["Edit tags", "Remove draft", "Save"]) await page.getByRole("button", { name }).click();
  await fact(page, "draft").waitFor({ state: "detached" });
  await act(page, "Delete");
  await assert.rejects(request(`/api/v1/tracked-runs?runs=${id}`), /no run/);
});

test("a schedule is paused, resumed, run and deleted, and what is stuck shows its warning", async () => {
  await write("schedule.yml", "{name: leap, trigger: {type: cron, expression: '0 3 29 2 *'}, create_job: ./job.yml}");
  await sh("tidegate schedule apply schedule.yml");
  const page = await openSignedIn(cluster, "/schedules/leap");
  for (const button of ["Pause", "Resume", "Run now"]) await act(page, button);
  await page.getByRole("heading", { name: /^leap-/ }).waitFor();

  // Inject the warning, because the server only warns after a minute of failures.
  await page.route(/(schedules|endpoints).*status/, async (route) => {
    const json = await (await route.fetch()).json();
    const status = json.items?.[0] ?? json;
    (status.deployments?.[0] ?? status).warnings = ["it makes no progress"];
    await route.fulfill({ json });
  });
  for (const path of ["/endpoints", "/endpoints/wine", "/schedules", "/schedules/leap"]) {
    await visit(page, path);
    await page.getByText("it makes no progress").waitFor();
  }
  await page.unrouteAll({ behavior: "wait" });
  await act(page, "Delete");
  await page.getByText("No schedules").waitFor();
  await visit(page, "/endpoints/wine");
  await act(page, "Delete");
  await page.getByText("No endpoints").waitFor();
});
