// Tests that a button does what its dialog said: what its command does, and to the target with which it was opened.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Schema } from "../web/frame/api";
import { openSignedIn, visit } from "./browser";
import { until } from "./cluster";
import { type ButtonCase, compareWithCommands, confirm, findRow, openDialog } from "./dialogs";
import { startClusterWithProvider } from "./provider";

const cluster = await startClusterWithProvider();
after(cluster.stop);
const { sh, write } = cluster;
const get = (path: string) => cluster.request(`/api/v1${path}`);

await write(
  "rent.yml",
  "{type: amlcompute, name: rent, size: gold, max_instances: 0, tags: {cost-center: '42'}, tidegate: {provider: sky, max_hourly_cost: 9000}}",
);
await write("none.yml", "{type: amlcompute, name: none, size: Standard_D4s_v5, max_instances: 0}");
await write("nightly.yml", "{name: nightly, trigger: {type: cron, expression: '0 3 29 2 *'}, create_job: {command: 'true'}}");
await sh(`
  tidegate pool apply rent.yml; tidegate pool apply none.yml; tidegate user create ann --role contributor
  tidegate submit --name done --wait -- 'echo 1 > outputs/weights'
  mkdir ../files; echo one > ../files/part
  for version in 1 2; do echo $version > ../files/part; tidegate model register pets ../files; done`);

const select = (object: Record<string, unknown>, ...keys: string[]) => keys.map((key) => object[key]);
const readRun =
  (name: string, ...keys: string[]) =>
  async () =>
    select(await get(`/runs/${name}`), ...keys);
const readItems =
  (path: string, ...keys: string[]) =>
  async () =>
    (await get(path)).items.map((item: Record<string, unknown>) => select(item, ...keys));
const readQuotas = async () =>
  (await readItems("/quotas", "allowance", "region", "family", "tier", "workspace", "team")()).filter(
    ([allowance]: unknown[]) => allowance,
  );
const readRent = async () => {
  const { rental, tidegate, max_instances } = await get("/pools/rent");
  return { tags: rental.tags, tidegate, max_instances };
};
const readNames = async () => (await get("/runs?names=waiting")).items.length;

const queue = (options = "") => `tidegate run cancel waiting || true; tidegate run delete waiting --yes || true
  tidegate submit --name waiting --pool none ${options} -- true`;
const FAMILY = "standardDSv5Family";
const OF_TEAM = `${FAMILY} --for-workspace default --for-team nlp`;
const ofRun = { path: "/runs/waiting", read: readRun("waiting", "state", "held") };
const ofSchedule = { path: "/schedules/nightly", read: readItems("/schedules:status", "name", "paused") };
const SCHEDULE = "tidegate schedule apply nightly.yml; tidegate schedule";

const CASES: Record<string, ButtonCase> = {
  "hold a run": { ...ofRun, reset: queue(), button: "Hold" },
  "release a run": { ...ofRun, reset: queue("--hold"), button: "Release" },
  "cancel a run": { ...ofRun, reset: queue(), button: "Cancel" },
  "retry a run": { ...ofRun, reset: `${queue()}; tidegate run cancel waiting`, button: "Retry in place" },
  "delete a run": { ...ofRun, reset: `${queue()}; tidegate run cancel waiting`, button: "Delete", read: readNames },
  "keep a run until a date": {
    reset: "tidegate run keep done --no-longer",
    path: "/runs/done",
    button: "Keep",
    fields: { "Keep the run, its logs and its outputs": "until", Date: "2999-03-04" },
    read: readRun("done", "keep_until"),
  },
  "drain a pool": {
    reset: "tidegate pool resume none",
    path: "/pools/none",
    button: "Drain",
    read: readItems("/pools", "drained"),
  },
  "resume a pool": {
    reset: "tidegate pool drain none",
    path: "/pools/none",
    button: "Resume",
    read: readItems("/pools", "drained"),
  },
  "pause a schedule": { ...ofSchedule, reset: `${SCHEDULE} resume nightly`, button: "Pause" },
  "resume a schedule": { ...ofSchedule, reset: `${SCHEDULE} pause nightly`, button: "Resume" },
  "delete a schedule": { ...ofSchedule, reset: `${SCHEDULE} resume nightly`, button: "Delete" },
  "register a model": {
    reset: "tidegate model delete fresh --yes || true",
    path: "/runs/done",
    button: "Register model",
    fields: { "Model name": "fresh" },
    read: async () => (await get("/models")).items.map(({ name, definition }: Schema<"ModelView">) => [name, definition?.path]),
  },
  "delete a version of data": {
    reset: "tidegate data register leaves ../files",
    path: "/data/leaves",
    button: "Delete",
    read: readItems("/data", "name"),
  },
  "delete an endpoint": {
    reset: "echo '{name: shop, auth_mode: key}' > shop.yml; tidegate endpoint apply shop.yml",
    path: "/endpoints/shop",
    button: "Delete",
    read: readItems("/endpoints", "name"),
  },
  "set an alias": {
    reset: "tidegate model set pets:1 --alias champion",
    path: "/models/pets",
    button: "Set alias",
    read: readItems("/models", "aliases"),
  },
  "add a user to a team": {
    reset: "tidegate team set nlp --remove ann",
    path: "/teams",
    button: "Add a user to a team",
    fields: { User: "ann", Team: "nlp" },
    read: readItems("/teams", "members"),
  },
  "remove a user from a team": {
    reset: "tidegate team set nlp --add ann",
    path: "/teams",
    button: "Remove a user",
    read: readItems("/teams", "members"),
  },
  "edit a quota of runs": {
    reset: "tidegate quota set gpus --for-team nlp --nominal 2 --borrowing-limit 2 --weight 3",
    path: "/quota",
    within: (page) => findRow(page, /^Team nlp GPUs/),
    button: "Edit",
    fields: { Limit: "6" },
    read: readItems("/run-quotas", "allowance"),
  },
  "set the low-priority quota of a provider's family": {
    reset: "tidegate quota set gold none --tier spot --region sky",
    path: "/quota",
    button: "Set a VM quota",
    fields: { "Provider or region": "sky", "VM family": "gold", Tier: "low_priority", "Limit, in vCPU": "64" },
    read: readQuotas,
  },
  "give a region a budget": {
    reset: `tidegate quota set ${FAMILY} 32`,
    path: "/quota",
    within: (page) => findRow(page, /^Whole region.* 32 vCPU/),
    button: "Edit",
    fields: { "Budget, in vCPU-hours": "500", Per: "week" },
    read: readQuotas,
  },
  "raise a team's quota of VMs": {
    reset: `tidegate quota set ${OF_TEAM} --nominal 4 --borrowing-limit 4 --weight 2 --lending-limit 1`,
    path: "/quota",
    within: (page) => findRow(page, /^Team nlp.* 8 vCPU/),
    button: "Edit",
    fields: { "Limit, in vCPU": "12" },
    read: readQuotas,
  },
  "remove a quota of VMs": {
    reset: `tidegate quota set ${OF_TEAM} 8`,
    path: "/quota",
    within: (page) => findRow(page, /^Team nlp.* 8 vCPU/),
    button: "Edit",
    fields: { "Limit, in vCPU": "" },
    read: readQuotas,
  },
  "set spending limits": {
    reset: "tidegate pool apply rent.yml",
    path: "/cost",
    button: "Edit",
    fields: { "Dollars a month": "200.5" },
    read: readRent,
  },
  "remove spending limits": {
    reset: "tidegate pool apply rent.yml --set tidegate.max_monthly_cost=5",
    path: "/pools/rent",
    button: "Set spending limits",
    fields: { "Dollars a month": "" },
    read: readRent,
  },
};

for (const [name, given] of Object.entries(CASES)) {
  test(`like its command: ${name}`, async () => {
    await compareWithCommands(await openSignedIn(cluster, "/teams"), sh, given);
  });
}

test("a suggestion that lets a rented pool grow keeps its tags, like its command", async () => {
  await sh("tidegate pool apply rent.yml; tidegate submit --name rented --pool rent -- true");
  const after = await compareWithCommands(await openSignedIn(cluster, "/teams"), sh, {
    reset: "tidegate pool apply rent.yml",
    path: "/runs/rented",
    within: (page) => page.locator(".suggestion", { hasText: "Let pool rent grow" }),
    button: "Apply",
    read: readRent,
  });
  assert.deepEqual(select(after as Record<string, unknown>, "tags", "max_instances"), [{ "cost-center": "42" }, 1]);
  await sh("tidegate run cancel rented");
});

test("a suggestion to use another pool cancels the run and submits it there", async () => {
  await sh("tidegate submit --name misplaced --pool none --cpus 1 -- true");
  const page = await openSignedIn(cluster, "/runs/misplaced");
  await confirm(await openDialog(page.locator(".suggestion", { hasText: "Run it on pool default" }), "Apply"));
  await page.getByRole("heading", { name: "misplaced-2" }).waitFor();
  await until("the copy completes", async () => (await get("/runs/misplaced-2")).state === "Completed");
  assert.equal((await get("/runs/misplaced")).state, "Canceled");
});

test("an open dialog deletes the version that it named, although a newer one has come", async () => {
  const register = (text: string) => sh(`echo ${text} > ../files/part; tidegate data register flowers ../files`);
  await register("first");
  const page = await openSignedIn(cluster, "/data/flowers");
  const dialog = await openDialog(page, "Delete");
  await register("second");
  await page.locator("h2", { hasText: "Version 2" }).waitFor();
  assert.equal(await confirm(dialog), "Done: Delete flowers:1");
  assert.deepEqual(await readItems("/data", "version")(), [["2"]]);
});

test("an open dialog keeps the version of its model, and says where an alias comes from", async () => {
  await sh("tidegate model set pets:1 --alias champion");
  const page = await openSignedIn(cluster, "/models/pets");
  const dialog = await openDialog(page, "Set alias");
  await dialog.getByText("The alias leaves version 1").waitFor();
  await sh("echo third > ../files/part; tidegate model register pets ../files");
  await page.locator("h2", { hasText: "Version 3" }).waitFor();
  await confirm(dialog);
  assert.deepEqual((await get("/models/pets/versions/2")).aliases, ["champion"]);
});

test("forms open with the present values", async () => {
  await sh(
    `tidegate run keep done --until 2999-03-04; ${queue("--priority 20 --env HF_HOME=/secret")}; tidegate run set waiting priority=70`,
  );
  const page = await openSignedIn(cluster, "/runs/done");
  assert.equal(await (await openDialog(page, "Keep")).getByLabel("Date", { exact: true }).inputValue(), "2999-03-04");
  await visit(page, "/submit?like=waiting");
  assert.equal(await page.getByLabel("Priority").inputValue(), "70");
  await page.getByText("All other settings").click();
  const variable = page.getByLabel("environment_variables.HF_HOME");
  assert.equal(await variable.inputValue(), "••••••");
  await page.getByLabel("Show values of variables").check();
  assert.equal(await variable.inputValue(), "/secret");
});

test("errors name a field as its form does", async () => {
  const page = await openSignedIn(cluster, "/start?tool=command");
  await page.getByLabel("Command", { exact: true }).fill("true");
  await page.getByLabel("Time limit").fill("soon");
  await page
    .getByRole("alert")
    .getByText(/^Time limit: /)
    .waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /limits\.timeout/);

  await visit(page, "/quota");
  const dialog = await openDialog(page, "Set a VM quota", { "Limit, in vCPU": "99999999999999999999999" });
  await dialog.getByText("Enter a number below a billion").waitFor();
  await dialog.getByLabel("Limit, in vCPU").fill("8");
  await dialog.getByLabel("VM family").fill("nonesuch");
  await assert.rejects(confirm(dialog), /VM family/);
});
