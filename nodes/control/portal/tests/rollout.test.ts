// Tests the rollout of a model: which version answers, a second deployment, the traffic, a rollback and keys. The tests
// build on each other.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { findViolations, openSignedIn } from "./browser";
import { startCluster, until } from "./cluster";
import { compareWithCommands, confirm, findRow, openDialog } from "./dialogs";
import { poolFile } from "./sample";

const cluster = await startCluster();
after(cluster.stop);
const { sh, write, request } = cluster;

/** Answers with the text of its model. The model `broken` does not start, and `slow` waits for the file `gate`. */
const SCRIPT = `
import os, time
def init():
    global text
    text = open(os.environ["AZUREML_MODEL_DIR"] + "/w.txt").read().strip()
    assert text != "broken"
    while text == "slow" and not os.path.exists("${cluster.home}/gate"): time.sleep(0.1)
def run(_): return text`;

await write("score.py", SCRIPT);
await write("cpu.yml", poolFile("cpu", "Standard_D8s_v5", 1));
await sh(`tidegate pool apply cpu.yml
  for text in one slow broken four; do echo $text > ~/w.txt; tidegate model register times ~/w.txt; done
  tidegate deploy times:1 --script score.py --pool cpu --instances 1 --no-key`);

const readStatus = () => request("/api/v1/endpoints/times/status");
const waitFor = (name: string, state: string) =>
  until(`${name} is ${state}`, async () =>
    (await readStatus()).deployments.some((known: Record<string, string>) => known.name === name && known.state === state),
  );

test("during an update and after a failed one, the page names the version that answers", async () => {
  const page = await openSignedIn(cluster, "/models/times?version=2");
  await confirm(await openDialog(page, "Deploy"));
  await findRow(page, /^default Updating 100% times:1 times:2 is starting/).waitFor();
  await page.getByRole("button", { name: "Send request" }).click();
  await page.getByText("from deployment default with times:1").waitFor();
  assert.match(await sh("tidegate endpoint list"), /times:1 \(times:2 is starting\)/);
  await sh("touch ~/gate");
  await findRow(page, /^default Ready 100% times:2 /).waitFor();

  await sh("! tidegate deploy times:3 --no-key");
  await findRow(page, /^default Failed 100% times:2 times:3 has failed/).waitFor();
  await page.getByRole("alert").getByText("default with times:3").waitFor();
});

const readDeployment = (name: string) => async () => {
  const { traffic, deployments } = await readStatus();
  if (!deployments.some((known: { name: string }) => known.name === name)) return traffic;
  await waitFor(name, "Ready");
  const { pinned, ...settings } = (await request(`/api/v1/deployments/times.${name}/versions/latest`)).definition;
  return { traffic, settings };
};

test("a rollback and a replacement do what their commands do", async () => {
  const page = await openSignedIn(cluster, "/endpoints");
  const reset = "tidegate deploy times:1 --no-key; tidegate deploy times:2 --no-key";
  const read = readDeployment("default");
  const restored = await compareWithCommands(page, sh, { reset, path: "/endpoints/times", button: "Roll back", read });
  assert.equal((restored as { settings: { model: string } }).settings.model, "azureml:times:1");
  await compareWithCommands(page, sh, {
    reset: "tidegate deploy times:1 --no-key",
    path: "/models/times?version=2",
    button: "Deploy",
    read,
  });
});

test("a second deployment is added without traffic, gets a share, and then all", async () => {
  const page = await openSignedIn(cluster, "/endpoints");
  const path = "/endpoints/times";
  const added = await compareWithCommands(page, sh, {
    reset:
      "tidegate deployment delete times.green --yes || true; while tidegate endpoint list | grep -q green; do sleep 0.1; done",
    path,
    button: "Add a deployment",
    fields: { Name: "green" },
    read: readDeployment("green"),
  });
  assert.deepEqual((added as { traffic: unknown }).traffic, { default: 100 });

  const read = async () => {
    const { traffic, mirror_traffic } = await readStatus();
    return [traffic, mirror_traffic];
  };
  const reset = "tidegate endpoint traffic times default=100 --mirror green=20";
  const fields = { "Requests to default, in %": "90", "Requests to green, in %": "10", "Copies to green, in %": "0" };
  assert.deepEqual(await compareWithCommands(page, sh, { reset, path, button: "Split traffic", fields, read }), [
    { default: 90, green: 10 },
    {},
  ]);
  assert.deepEqual(await compareWithCommands(page, sh, { reset, path, button: "Route all traffic", read }), [{ green: 100 }, {}]);
  await findRow(page, /^green Ready 100% times:4/).waitFor();
  assert.deepEqual(await findViolations(page), []);

  await confirm(await openDialog(findRow(page, /^default /), "Remove"));
  await until("one deployment is left", async () => (await readStatus()).deployments.length === 1);
});

test("a new key works in the shown command until it is revoked, and its caller does not learn the model", async () => {
  const page = await openSignedIn(cluster, "/endpoints/times");
  await confirm(await openDialog(page, "Create a key"));
  const key = await page.getByText(/^KEY=/).innerText();
  const call = `${key}; echo {} > request.json; ${await page.getByText(/^curl /).innerText()} -si --noproxy '*'`;
  const answer = await sh(call);
  assert.match(answer, /"four"/);
  assert.doesNotMatch(answer, /times:4/);
  await confirm(await openDialog(page, "Revoke"));
  assert.match(await sh(call), /^HTTP\S+ 401/);
});

test("a new endpoint is what its command makes", async () => {
  const read = async () => {
    const { items } = await request("/api/v1/deployments");
    if (!items.some(({ name }: { name: string }) => name === "plain.default")) return undefined;
    const { pinned, ...settings } = (await request("/api/v1/deployments/plain.default/versions/latest")).definition;
    const { traffic, keys } = await request("/api/v1/endpoints/plain/status");
    return { settings, traffic, keys };
  };
  await compareWithCommands(await openSignedIn(cluster, "/endpoints"), sh, {
    reset:
      "tidegate endpoint delete plain --yes || true; while tidegate endpoint list | grep -q plain || tidegate deployment list | grep -q plain || tidegate list --state Running | grep -q plain; do sleep 0.1; done",
    path: "/models/times",
    button: "Deploy",
    fields: {
      Endpoint: "plain",
      "Serve with": "command",
      Command: "python3 -m http.server -b 127.0.0.1 $TIDEGATE_PORT",
      Pool: "cpu",
    },
    read,
  });
});

test("a colleague is told before confirming that the endpoint is not theirs", async () => {
  const { token } = JSON.parse(await sh("tidegate user create ann --role contributor -o json"));
  const dialog = await openDialog(await openSignedIn(cluster, "/models/times", `--token ${token}`), "Deploy");
  await dialog.getByText("This endpoint is admin's").waitFor();
  assert.ok(await dialog.locator("[type=submit]").isDisabled());
});
