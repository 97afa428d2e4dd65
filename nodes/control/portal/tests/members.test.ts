// Tests what the members of a lab see of their share, their queue, their bookings, their notifications and their home.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { findViolations, visit } from "./browser";
import { compareWithCommands, confirm, openDialog } from "./dialogs";
import { startLab } from "./lab";

const lab = await startLab('[notifications]\nallow_hosts = ["127.0.0.1"]\n');
after(lab.stop);
await lab.addMachine("gpu1", 4, "A100");

test("a user who has changed teams has one share, and sees the quota of VMs", async () => {
  await lab.runAs("ben", "tidegate submit --name alone -p lab --gpus 1 --wait -- sleep 1");
  await lab.sh("tidegate team set nlp --add ben; tidegate quota set standardDSv5Family 8");
  await lab.runAs("ben", "tidegate submit --name train -p lab --gpus 4 --time 1h -- sleep 900");
  await lab.waitFor("train", "Running");
  const page = await lab.open("ben");
  await page.getByText("Your fair share of lab is 100%").waitFor();
  await page.getByRole("img", { name: "Whole region: 8 of 8 vCPU left (standardDSv5Family, dedicated, in local)" }).waitFor();
});

test("the overview has the runs that start next, and those of others behind a long queue", async () => {
  await lab.runAs("ben", "for n in $(seq 23); do tidegate submit --name queued-$n -p lab --gpus 4 --time 1h -- true; done");
  await lab.runAs("ann", "tidegate submit --name other -p lab --gpus 4 --time 1h -- true");
  const page = await lab.open("ben");
  await page.getByLabel("Your runs").getByRole("link", { name: "queued-1", exact: true }).waitFor();
  await page.getByRole("link", { name: "18 more are queued or running" }).waitFor();
  await page.getByLabel("Others in the queue").getByRole("link", { name: "other" }).waitFor();
  await lab.sh("tidegate run cancel --all --yes");
  await lab.waitFor("train", "Canceled");
});

test("a booking is made and deleted as by its commands, and a second one gets another name", async () => {
  const page = await lab.open("ann", "/teams");
  const sh = (script: string) => lab.runAs("ann", script);
  const read = async () =>
    (await lab.query("booking list")).items.map(({ name, resources, windows }: Record<string, unknown>) => ({
      name,
      resources,
      windows,
    }));
  const clear = "tidegate booking delete demo || true";
  const day = new Date(Date.now() + 2 * 86400_000).toISOString().slice(0, 10);
  const when = { From: `${day}T09:00`, Until: `${day}T11:00` };
  await compareWithCommands(page, sh, {
    reset: clear,
    path: "/bookings",
    button: "Book GPUs",
    fields: { Name: "demo", ...when },
    read,
  });
  const reset = `${clear}; tidegate booking apply --name demo --pool lab --gpus 1 --for-me --at '${day} 09:00' --for 2h`;
  await compareWithCommands(page, sh, { reset, path: "/bookings", button: "Delete", read });

  const operator = await lab.open("admin", "/bookings");
  for (const _time of [1, 2]) await confirm(await openDialog(operator, "Book GPUs", { ...when, For: "users" }));
  assert.equal((await read()).length, 2);
  const dialog = await openDialog(page, "Book GPUs", { GPUs: "1.5" });
  await dialog.getByText("Enter a whole number of GPUs").waitFor();
});

test("a run behind a booking is started by its suggestion", async () => {
  await lab.sh("tidegate booking apply --name class --pool lab --gpus 4 --for-team nlp --at now+3h --for 1h");
  await lab.runAs("ann", "tidegate submit --name long -p lab --gpus 4 --time 9h -- true");
  const page = await lab.open("ann", "/runs/long");
  await confirm(await openDialog(page.locator(".suggestion", { hasText: "until the booking needs" }), "Apply"));
  await lab.waitFor("long-2", "Completed");
});

test("an operator raises a team's limit from the run that waits for it, as by its command", async () => {
  const reset = "tidegate quota set gpus --for-team nlp --pool lab --nominal 0 --borrowing-limit 1 --budget 900/week";
  await lab.sh(reset);
  await lab.runAs("ben", "tidegate submit --name holder -p lab --gpus 1 --time 1h -- sleep 900");
  await lab.waitFor("holder", "Running");
  const submit = `TIDEGATE_TOKEN=${lab.tokens.ben} tidegate submit --name limited -p lab --gpus 1 --time 1h -- true`;
  await compareWithCommands(await lab.open("admin", "/teams"), lab.sh, {
    reset: `tidegate run wait limited && tidegate run delete limited --yes; ${reset}; ${submit}`,
    path: "/runs/limited",
    within: (page) => page.locator(".reasons"),
    button: "Apply",
    read: async () =>
      (await lab.query("quota list")).run_quotas.map(({ pool, allowance }: Record<string, unknown>) => [pool, allowance]),
  });
  await lab.waitFor("limited", "Completed");
  await lab.sh("tidegate run cancel holder; tidegate quota set gpus none --for-team nlp --pool lab");
});

test("a session that has reached its time limit says so, and has its notes once", async () => {
  await lab.runAs("ann", "tidegate submit --name brief -p lab --cpus 1 --time 1s -- tidegate inside session");
  await lab.waitFor("brief", "Failed");
  const page = await lab.open("ann", "/runs/brief");
  await page.getByText("The session has reached its time limit").waitFor();
  assert.equal(await page.getByText("the session works in your home").count(), 1);
});

test("a node is drained and resumed, a session extended and notifications saved, as by their commands", async () => {
  const page = await lab.open("admin", "/teams");
  const [{ node }] = (await lab.query("gpu list")).items;
  const ofNode = { path: `/nodes/${node}`, read: async () => (await lab.query(`node show ${node}`)).state };
  await compareWithCommands(page, lab.sh, { ...ofNode, reset: `tidegate node resume ${node}`, button: "Drain" });
  await page.getByText("It is drained, so no new run starts here").waitFor();
  await compareWithCommands(page, lab.sh, { ...ofNode, reset: `tidegate node drain ${node}`, button: "Resume" });

  await lab.sh("tidegate submit --name later -p lab --cpus 1 --time 1h --hold -- tidegate inside session");
  await compareWithCommands(page, lab.sh, {
    reset: "tidegate run set later time=1h",
    path: "/runs/later",
    button: "Extend",
    fields: { By: "2" },
    read: async () => (await lab.query("run show later")).timeout,
  });
  await lab.sh("tidegate run cancel later");

  await lab.sh("tidegate notify set --weekly-report off");
  await visit(page, "/notifications");
  await page.getByLabel("Weekly report of waste").selectOption("all");
  const dialog = await openDialog(page, "Save");
  const command = await dialog.locator(".command code").textContent();
  await confirm(dialog);
  const saved = await lab.query("notify show");
  await lab.sh(`tidegate notify set --weekly-report off; ${command}`);
  assert.deepEqual([saved.weekly_report, await lab.query("notify show")], ["all", saved]);
});

test("an open form of notifications saves only what was changed in it", async () => {
  const page = await lab.open("ann", "/notifications");
  await page.getByRole("checkbox").first().click();
  await lab.runAs("ann", "tidegate notify set --weekly-report own");
  const dialog = await openDialog(page, "Save");
  assert.doesNotMatch((await dialog.locator(".command code").textContent()) ?? "", /--email|--weekly-report/);
  await confirm(dialog);
  assert.equal(JSON.parse(await lab.runAs("ann", "tidegate notify show -o json")).weekly_report, "own");
});

test("a home is browsed and downloaded without a session, by its owner alone", async () => {
  const long = "n".repeat(120);
  const program = `mkdir thesis; echo chapter one > thesis/${long}.txt; : > empty; head -c 1024 /dev/zero > even; ln -s even link`;
  await lab.runAs("ann", "tidegate submit --name monday -p lab --cpus 1 --time 1h -- tidegate inside session");
  await lab.waitFor("monday", "Running");
  await lab.runAs("ann", `tidegate run exec monday -- sh -c '${program}'; tidegate cancel monday`);
  await lab.waitFor("monday", "Canceled");
  const page = await lab.open("ann", "/home");
  await page.getByRole("link", { name: long }).click();
  await page.getByText("chapter one").waitFor();
  assert.deepEqual(await findViolations(page), []);

  const downloaded = page.waitForEvent("download");
  await page.getByRole("button", { name: "Download all" }).click();
  await (await downloaded).saveAs(`${lab.home}/home.tar`);
  await lab.runAs(
    "ann",
    "cd; tar xf home.tar; tidegate home download --out by-command; diff -r -x .tidegate-download --no-dereference home by-command",
  );

  const other = await lab.open("ben", "/home");
  await other.getByText("Your home is empty").waitFor();
  for (const path of ["archive", "files/even"]) {
    const headers = { Authorization: `Bearer ${lab.tokens.ben}` };
    assert.equal((await other.request.get(`/api/v1/home/${path}?owner=ann`, { headers })).status(), 403);
  }
});

test("a model is registered from the files of a session", async () => {
  const page = await lab.open("ann", "/runs/monday");
  await confirm(
    await openDialog(page, "Register model", { "Model name": "thesis", "File or directory of the session": "~/thesis" }),
  );
  await page.getByRole("link", { name: /^n+\.txt/ }).waitFor();
});

test("the refusal of a full home goes when room is made in the form", async () => {
  await lab.sh("tidegate config set homes.limit_mib 1");
  await lab.runAs("ann", "tidegate submit --name tuesday -p lab --cpus 1 --time 1h -- tidegate inside session");
  await lab.waitFor("tuesday", "Running");
  await lab.runAs("ann", "tidegate run exec tuesday -- sh -c 'head -c 1500000 /dev/urandom > large'; tidegate cancel tuesday");
  await lab.waitFor("tuesday", "Canceled");
  const page = await lab.open("ann", "/start?tool=terminal");
  await page.getByLabel("Time limit").fill("1h");
  const refused = page.waitForResponse((response) => /\/runs(\?|$)/.test(response.url()) && !response.ok());
  await page.getByRole("button", { name: "Start", exact: true }).click();
  await refused;
  const refusal = page.getByRole("alert").filter({ hasText: "over its limit" });
  await refusal.waitFor();
  await confirm(await openDialog(page.locator(".row", { has: page.locator("code", { hasText: "large" }) }), "Delete"));
  await refusal.waitFor({ state: "detached" });
});
