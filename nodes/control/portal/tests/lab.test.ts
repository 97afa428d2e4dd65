// The tasks of a GPU lab's students and operator, and the guards around notebooks. The tests build on each other.
import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after, test } from "node:test";
import { findViolations, visit } from "./browser";
import { until } from "./cluster";
import { openTool, startLab } from "./lab";

/** Takes the place of JupyterLab. It echoes each request, and invites every other origin, which must have no effect. */
const OPEN_JUPYTER = `#!/usr/bin/env python3
import http.server, json, socketserver, sys
seen = []
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        seen.append(self.path)
        size = len(self.rfile.read(int(self.headers.get("content-length", 0))))
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Access-Control-Allow-Origin", "*")
        self.send_header("Set-Cookie", "planted=1; Domain=notebooks.localhost")
        self.end_headers()
        self.wfile.write(json.dumps({"headers": dict(self.headers), "seen": seen, "size": size}).encode())
    do_POST = do_GET
    def log_message(self, *_): pass
path = next(arg for arg in sys.argv if ".sock=" in arg).split("=")[1]
socketserver.ThreadingUnixStreamServer(path, Handler).serve_forever()`;

const lab = await startLab('[notifications]\nallow_hosts = ["127.0.0.1"]\n');
after(lab.stop);
await lab.addMachine("gpu1", 4, "A100", { "jupyter-lab": OPEN_JUPYTER });
await lab.runAs(
  "ben",
  "tidegate submit --name early -p lab --gpus 1 --wait -- true; tidegate submit --name train -p lab --gpus 3 --time 5h -- sleep 900",
);

test("an operator sets a quota, adds a user to a team, finds waste and drains a GPU", async () => {
  const page = await lab.open("admin", "/quota");
  const dialog = page.getByRole("dialog");
  await page.getByRole("button", { name: "Set a quota" }).click();
  await dialog.getByLabel("Limit").fill("2");
  await dialog.getByText("Above this limit: ben with 3.").waitFor();
  await dialog.getByLabel("Limit").fill("4");
  await dialog.getByLabel("Budget").fill("500");
  assert.ok(await dialog.locator(".command").isHidden());
  await dialog.getByText("From the command line").click();
  const command = await dialog.locator(".command code", { hasText: "500/month" }).innerText();
  await dialog.getByRole("button", { name: "Save" }).click();
  const row = page.getByRole("row", { name: "Each user GPUs 4 500 hours per month" });
  await row.waitFor();
  await lab.sh("tidegate quota set gpus none --for-each-user");
  await row.waitFor({ state: "detached" });
  await lab.sh(command);
  await row.waitFor();

  // The form loads the present quota, so a new budget keeps the limit.
  await page.getByRole("button", { name: "Set a quota" }).click();
  await dialog.getByLabel("Budget").fill("600");
  await dialog.getByText("at most 4, 600 hours per month").waitFor();
  await dialog.getByRole("button", { name: "Close" }).click();

  await page.getByRole("link", { name: "Teams" }).click();
  await page.getByRole("button", { name: "Add a user" }).click();
  await dialog.getByLabel("User", { exact: true }).fill("ann");
  await dialog.getByLabel("Team", { exact: true }).fill("nlp");
  await dialog.getByText(/This creates the team nlp.*will count for nlp/).waitFor();
  await dialog.getByRole("button", { name: "Add" }).click();
  await page.getByRole("row", { name: /^nlp ann/ }).waitFor();

  await visit(page, "/");
  await page.getByRole("row", { name: /^train ben 3 / }).waitFor();
  await page.getByRole("button", { name: "GPU 3 of gpu1: Free" }).click();
  await page.getByRole("button", { name: "Drain GPU 3" }).click();
  await page.getByRole("button", { name: "Drain GPU 3 of gpu1" }).click();
  await page.getByText("Out of service: 1 GPU").waitFor();
  // The card of the viewer's sessions would be the eighth.
  await page.getByText("Recent failures of others").waitFor();
  assert.equal(await page.locator("main .card").count(), 7);
  await lab.sh("tidegate node resume gpu1 --gpu 3");
});

test("a student books for Tuesday, submits, and sees the same start everywhere", async () => {
  const page = await lab.open("ann", "/gpus?range=week", { timezoneId: "UTC" });
  const dialog = page.getByRole("dialog");
  await page.getByRole("img", { name: /^early \(ben\) ran on 1 GPU/ }).waitFor();
  const plot = await page.locator(".gantt-plot").boundingBox();
  assert.ok(plot);
  await page.mouse.move(plot.x + plot.width * 0.5, plot.y + 10);
  await page.mouse.down();
  await page.mouse.move(plot.x + plot.width * 0.55, plot.y + 30, { steps: 2 });
  await page.mouse.up();
  await dialog.getByText(/This keeps 2 A100 GPUs for ann.*It stops no run/).waitFor();
  const tuesday = new Date(Date.now() + (2 + ((7 - new Date().getUTCDay()) % 7)) * 86400_000).toISOString().slice(0, 10);
  await dialog.getByLabel("From").fill(`${tuesday}T09:00`);
  await dialog.getByLabel("Until").fill(`${tuesday}T11:00`);
  await dialog.getByText(/This keeps .* Tue, .*09:00.*11:00/).waitFor();
  await assert.rejects(lab.runAs("ann", "tidegate booking apply --gpus 2 --at tuesday --for 2h"), /needs a name/);
  await lab.runAs("ann", `${await dialog.locator(".command code").textContent()} --dry-run`);
  await dialog.getByRole("button", { name: "Book", exact: true }).click();
  await page.getByText(/^Booked ann-/).waitFor();
  await visit(page, "/bookings");
  await page.getByRole("row", { name: /2 A100 GPUs ann Tue/ }).waitFor();

  await visit(page, "/start?tool=command");
  await page.getByLabel("Command").fill("true");
  for (const [gpus, lack] of Object.entries({ 16: "16 GPUs", "V100:1": "a GPU of the model V100" })) {
    await page.getByLabel("GPUs").fill(gpus);
    await page.getByText(`No machine has ${lack}. The lab has 4 × A100.`).waitFor();
  }
  await page.getByLabel("GPUs").fill("A100:2");
  await page.getByLabel("Time limit").fill("01:30:00");
  await page.getByLabel("Name").fill("wide");
  await page.getByText(/It should start in about/).waitFor();
  assert.equal(await page.getByText("default pool").count(), 0);
  await page.getByRole("button", { name: "Submit" }).click();
  await page.getByText("1 h 30 min", { exact: true }).waitFor();
  await visit(page, "/");
  await page.getByRole("row", { name: /^wide Queued 2 Starts in about (5 h|4 h \d+ min): it lacks GPUs$/ }).waitFor();
  await page.getByRole("link", { name: /^Free A100 1 of 4 next in about/ }).waitFor();
  await page.getByRole("img", { name: / of 500 GPU-hours left this month/ }).waitFor();
  assert.equal(await page.getByText("Out of service").count(), 0);
  await page.getByText("Your runs have waited the longest.").waitFor();
  assert.equal(await page.getByRole("link", { name: "wide", exact: true }).count(), 1);
  assert.match(await lab.sh("tidegate list --state Queued"), /it lacks GPUs; starts in about/);
  await visit(page, "/gpus");
  await page
    .getByRole("img", { name: /^wide \(ann\) is expected to run on 2 GPUs/ })
    .first()
    .waitFor();
  assert.deepEqual(await findViolations(page), []);
  await lab.sh("tidegate run cancel wide");

  await visit(page, "/runs/wide");
  await page.getByRole("link", { name: "Run again" }).click();
  assert.equal(await page.getByLabel("Time limit").inputValue(), "1h30m");
  await page.getByLabel("Name", { exact: true }).fill("narrow");
  await page.getByLabel("GPUs", { exact: true }).fill("A100:1");
  await page.getByRole("button", { name: "Submit" }).click();
  await page.locator(".page-head").getByText("Completed").waitFor();
  assert.equal((await lab.query("run show narrow")).need.gpus, 1);

  await visit(page, "/notifications");
  await page.getByRole("checkbox", { name: "A run saves a checkpoint" }).check();
  await page.getByRole("button", { name: "Save" }).click();
  await dialog.getByRole("button", { name: "Save your notifications" }).click();
  await page.getByText("Your notifications are saved").waitFor();
  assert.ok(JSON.parse(await lab.runAs("ann", "tidegate notify show -o json")).events.includes("run.saved"));
});

test("the files of a terminal outlast it, and an unused session stops", async () => {
  const page = await lab.open("ann", "/start?tool=terminal");
  await page.getByLabel("Name").fill("shell");
  await page.getByRole("button", { name: "Start", exact: true }).click();
  const terminal = await openTool(page, "Open a terminal");
  await terminal.getByRole("textbox").pressSequentially("echo kept-$((6*7)) >note; cat note\n");
  await terminal.getByText("kept-42").waitFor();
  await lab.sh("tidegate run cancel shell");
  await page.getByRole("link", { name: "Continue with its files" }).click();
  await page.getByLabel("Name").fill("later");
  await page.locator("form").getByText("From the command line").click();
  const command = await page.locator("form .command code", { hasText: "later" }).innerText();
  await lab.runAs("ann", command.replace("--idle-timeout 1h", "--idle-timeout 1s"));
  await lab.waitFor("later", "Completed");
  assert.match(await lab.sh("tidegate run download later --checkpoint --out ~/later; grep -r kept ~/later"), /kept-42/);
});

test("a session comes first and can be extended, and its shell outlasts a reload and a sign-out", async () => {
  await lab.runAs("ann", "tidegate submit --name seat -p lab --cpus 1 --time 2h -- tidegate inside session");
  await lab.waitFor("seat", "Running");
  const page = await lab.open("ann");
  const sessions = page.getByRole("group", { name: "Your sessions" });
  await sessions.getByRole("row", { name: /^seat Running (2 h|1 h 5\d min)/ }).waitFor();
  await sessions.getByRole("button", { name: "Extend" }).click();
  await page.getByRole("button", { name: "Extend seat" }).click();
  await sessions.getByRole("row", { name: /^seat Running (3 h|2 h 5\d min)/ }).waitFor();
  assert.deepEqual(await findViolations(page), []);

  const entered = page.context().waitForEvent("request", (request) => request.url().includes("/.tidegate/enter/"));
  const terminal = await openTool(page, "Open a terminal");
  const enter = async (tab: typeof terminal, line: string, shown: string) => {
    await tab.getByRole("textbox").pressSequentially(`${line}\n`);
    await tab.getByText(shown).waitFor();
  };
  await enter(terminal, "kept=6; echo first-$kept", "first-6");
  await terminal.reload();
  await terminal.getByText("first-6").waitFor();
  await enter(terminal, "echo second-$kept", "second-6");
  const other = await lab.open("ann");
  assert.match((await (await other.goto((await entered).url()))?.text()) ?? "", /was used before/);

  // Another user's sign-in replaces the key that has opened the terminal, and the sign-out only arrives after a reload.
  await page.goto(`/${new URL((await lab.sh("tidegate ui --print")).trim()).hash}`);
  await page.waitForURL((url) => !url.hash);
  await page.route(/sessions:(end|close)/, (route) => route.fulfill({ status: 503 }));
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.getByText("has not confirmed your sign-out").waitFor();
  await page.goto("about:blank");
  await page.unrouteAll();
  await page.goto("/");
  await terminal.getByText("you have signed out").waitFor();
  assert.equal((await terminal.reload())?.status(), 401);

  const later = await openTool(await lab.open("ann", "/runs/seat"), "Open a terminal");
  await enter(later, "echo third-$kept", "third-6");
  await enter(later, "exit 3", "The shell has ended: exit code 3");
  await lab.sh("tidegate run cancel seat");
});

test("a shell that exits with the code of a lost connection ends, and leaves the other shell alone", async () => {
  await lab.runAs("ann", "tidegate submit --name pair -p lab --cpus 1 --time 2h -- tidegate inside session");
  await lab.waitFor("pair", "Running");
  const page = await lab.open("ann", "/runs/pair");
  const openShell = async (name: string) => {
    const tab = await openTool(page, "Open a terminal");
    await tab.getByRole("textbox").pressSequentially(`name=${name}; echo shell-$name\n`);
    await tab.getByText(`shell-${name}`).waitFor();
    return tab;
  };
  const first = await openShell("one");
  const second = await openShell("two");
  await first.close();
  await second.getByRole("textbox").pressSequentially("sh -c 'exit 255'; exit\n");
  await second.getByText("The shell has ended: exit code 255").waitFor();
  assert.equal(await second.getByText("shell-one").count(), 0);
  await lab.sh("tidegate run cancel pair");
});

test("a command gets the files of a home, and a session that is run again gets its own", async () => {
  const work = (name: string, options: string, script: string) =>
    lab.runAs(
      "ben",
      `tidegate submit --name ${name} -p lab --cpus 1 ${options} -- tidegate inside session
      until tidegate run exec ${name} -- sh -c '${script}'; do sleep 0.2; done
      tidegate run cancel ${name}; tidegate run wait ${name} || true`,
    );
  await work("desk", "", "mkdir proj; echo 1 >proj/part; echo ls -A >train.sh; echo HF_TOKEN=imitated >.env; seq 200000 >large");
  const page = await lab.open("ben", "/start?tool=command&from=desk");
  await page.getByLabel("Command", { exact: true }).fill("sh train.sh");
  await page.getByLabel("GPUs").fill("");
  await page.getByLabel("Name").fill("from-home");
  await page.getByLabel("Directory").fill("~/proj");
  await page.getByText("1 file, 2 B").waitFor();
  await page.getByLabel("Directory").fill("");
  await page.getByText("Left out: .env").waitFor();
  await page.getByRole("button", { name: "Submit", exact: true }).click();
  await page.getByText("Submitted from-home").waitFor();
  await lab.waitFor("from-home", "Completed");
  assert.match(await lab.sh("tidegate run logs from-home"), /^large\n.*train\.sh/s);

  await work("apart", "--set tidegate.home=false", "echo own >note");
  const again = await lab.open("ben", "/submit?like=apart");
  await again.getByText("continues with the files of apart").waitFor();
  await again.getByLabel("Name", { exact: true }).fill("apart-again");
  await again.getByRole("button", { name: "Submit", exact: true }).click();
  await again.getByText("Submitted apart-again").waitFor();
  await lab.waitFor("apart-again", "Running");
  assert.match(await lab.sh("tidegate run exec apart-again -- sh -c 'cat $TIDEGATE_CHECKPOINT_DIR/note'"), /own/);

  await lab.sh("tidegate run cancel apart-again; tidegate config set homes.limit_mib 1");
  const form = await lab.open("ben", "/start?tool=terminal");
  await form.getByText("so no session starts in it").waitFor();
  await form.getByRole("button", { name: "Delete", exact: true }).first().click();
  await form.getByRole("button", { name: "Delete large" }).click();
  await form.getByText("so no session starts in it").waitFor({ state: "hidden" });
  await lab.sh("tidegate config unset homes.limit_mib");
});

test("a notebook is its owner's alone, and its scripts reach neither the API nor another notebook", async () => {
  await lab.runAs(
    "ann",
    "for name in one two; do tidegate submit --name $name -p lab --cpus 1 -- tidegate inside session --jupyter; done",
  );
  const page = await lab.open("ann", "/runs/one");
  const one = await openTool(page, "Open JupyterLab");
  await visit(page, "/runs/two");
  const two = await openTool(page, "Open JupyterLab");

  const echo = await one.evaluate(async () => (await fetch("/api/v1/whoami", { method: "POST", body: "x".repeat(3e6) })).json());
  assert.deepEqual([echo.size, echo.headers.cookie], [3e6, undefined]);
  assert.deepEqual(await one.evaluate(() => [document.cookie, localStorage.length, opener]), ["", 0, null]);
  for (const target of [`${lab.url}/api/v1/whoami`, `${two.url()}intruder`]) {
    const reached = await one.evaluate(async (url) => {
      await fetch(url, { credentials: "include", mode: "no-cors" }).catch(() => {});
      await fetch(url, { credentials: "include", mode: "no-cors", method: "POST" }).catch(() => {});
      const socket = new WebSocket(url.replace("http", "ws"));
      const isOpen = await new Promise((resolve) =>
        Object.assign(socket, { onopen: () => resolve(true), onerror: () => resolve(false) }),
      );
      return [isOpen, await fetch(url, { credentials: "include" }).then(Boolean, () => false)];
    }, target);
    assert.deepEqual(reached, [false, false], target);
  }
  // Frames and forms need no permission from CORS, and the browser sends the other notebook's cookie with them.
  await one.evaluate(async (url) => {
    const frame = Object.assign(document.createElement("iframe"), { name: "frame", src: url });
    const form = Object.assign(document.createElement("form"), { action: url, method: "POST", target: "frame" });
    const waitForLoad = () => new Promise((resolve) => frame.addEventListener("load", resolve));
    document.body.append(frame, form);
    await waitForLoad();
    form.submit();
    await waitForLoad();
  }, `${two.url()}intruder`);
  assert.ok(!(await two.evaluate(async () => (await fetch("/")).json())).seen.includes("/intruder"));

  const [cookie] = await page.context().cookies(one.url());
  assert.ok(cookie);
  const requestLink = async (key?: string) =>
    (
      await page.request.post("/api/v1/runs/one/browser-links", {
        headers: { Authorization: `Bearer ${key}` },
        data: { tool: "jupyter" },
      })
    ).status();
  assert.deepEqual(
    await Promise.all([lab.tokens.ann, lab.tokens.ben, lab.tokens.admin, `tgs.${cookie.value}`].map(requestLink)),
    [201, 403, 403, 401],
  );
  const other = await lab.open("ben", "/teams");
  assert.equal((await other.goto(one.url()))?.status(), 401);
  await other.context().addCookies([{ ...cookie, domain: new URL(two.url()).hostname }]);
  assert.equal((await other.goto(two.url()))?.status(), 401);

  await lab.sh("tidegate user token ann");
  await until("the access ends with the token", async () => (await one.reload())?.status() === 401);
});

test("no view counts a foreign GPU as free", async () => {
  await writeFile(
    join(lab.folder, "bin-gpu1/gpus"),
    [0, 0, 0, 97].map((load, index) => `${index}|NVIDIA A100|${load}\n`).join(""),
  );
  const page = await lab.open("ben");
  await page.getByRole("button", { name: /^GPU 3 of gpu1: .*Foreign/ }).waitFor();
  await page.getByRole("link", { name: /^Free A100 0 of 4/ }).waitFor();
  await visit(page, "/share");
  await page.getByRole("row", { name: /A100 3 of 4 0$/ }).waitFor();
});

test("with 1,000 GPUs, the timeline draws only the machines in view and fits a phone", async () => {
  const [gpu] = (await lab.query("gpu list")).items;
  const gpus = Array.from({ length: 1000 }, (_, at) => ({ ...gpu, node: `n${at >> 3}`, machine: `m${at >> 3}`, device: at % 8 }));
  const page = await lab.open("ben", "/teams", { viewport: { width: 390, height: 800 } });
  await page.route(/\/gpu-timeline/, (request) => request.fulfill({ json: { gpus, spans: [], notes: [] } }));
  await visit(page, "/gpus");
  assert.equal(await page.locator("button.tile").count(), 1000);
  assert.ok((await page.locator(".gantt-machine").count()) < 20);
  await page.locator(".gantt").evaluate((timeline) => timeline.scrollTo(0, timeline.scrollHeight));
  await page.locator(".gantt-machine", { hasText: "m124" }).waitFor();
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
});
