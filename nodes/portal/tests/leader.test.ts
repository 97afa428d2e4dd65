import assert from "node:assert/strict";
import { after, test } from "node:test";
import { person, signedIn } from "./browser";
import { startCluster } from "./cluster";

const cluster = await startCluster("--controllers", "3");
after(cluster.stop);

test("task: follow a log over the death of the leader, without a lost or doubled line", async () => {
  const script = `seq 10; n=10; until test -e ${cluster.home}/stop; do n=$((n + 1)); echo $n; sleep 0.05; done; echo end`;
  await cluster.sh(`tidegate submit --name counting -- '${script}'`);
  const { controllers } = await cluster.ask("/api/v1/status");
  const leader = controllers.find((controller: { leader: boolean }) => controller.leader);
  // The page is that of the leader itself, which is the worst case: its own server dies too, and is started again.
  // Only the controller that made a sign-in code knows it.
  const page = await signedIn(cluster, "/", `--server ${leader.http}`, { baseURL: leader.http });
  const use = person(page);
  await use(page.getByRole("link", { name: "counting" }));
  await use(page.getByRole("link", { name: "Logs", exact: true }));
  const lines = page.locator(".stdout");
  await lines.nth(11).waitFor();
  process.kill(Number(await cluster.read(`data/c${leader.id}/lock`)), "SIGKILL");
  await page.getByText("Connecting again").waitFor();
  await page.getByText("Following").waitFor();
  await cluster.sh("touch ~/stop");
  await lines.getByText("end").waitFor();

  const printed = (await cluster.sh("tidegate run wait counting >&2; tidegate logs counting")).split("\n");
  await page.setViewportSize({ width: 1000, height: 400 + 20 * printed.length });
  await page.getByLabel("Wrap").check();
  await lines.nth(printed.length - 1).waitFor();
  assert.deepEqual(await lines.locator("> span").allTextContents(), printed);
  assert.equal((await cluster.sh("tidegate run show counting -o json")).match(/"fence"/g)?.length, 1, "the run went on");
});
