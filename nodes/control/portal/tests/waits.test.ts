// Tests what the portal says of runs that wait for a reserved machine, or for one that is down.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { until } from "./cluster";
import { compareWithCommands, findRow } from "./dialogs";
import { startLab } from "./lab";

const lab = await startLab();
after(lab.stop);
await lab.addMachine("gpu1", 2, "A100");
await lab.addMachine("gpu2", 4, "T4");
await lab.sh("tidegate pool apply ~/pool.yml --set tidegate.limits.priority=medium");
await lab.runAs("ben", "tidegate submit --name busy -p lab --gpus T4:3 --time 2h -- sleep 900");
await lab.waitFor("busy", "Running");

test("a run behind a reservation starts once it has an expected time, as by its command", async () => {
  await lab.runAs("ben", "tidegate submit --name big -p lab --gpus T4:4 --time 2h -- true");
  await compareWithCommands(await lab.open("ann", "/teams"), (script) => lab.runAs("ann", script), {
    reset: `if tidegate run wait small; then tidegate run delete small --yes; fi
      tidegate submit --name small -p lab --gpus T4:1 --time 9h -- true`,
    path: "/runs/small",
    button: "Set expected time",
    fields: { "Expected time": "1h 15m" },
    read: async () => (await lab.query("run show small")).expected_seconds,
  });
  await lab.waitFor("small", "Completed");
});

test("the one reason of a run names the machine that is down, if it cannot start without it", async () => {
  await lab.stopMachine("gpu1");
  await until("gpu1 is unusable", async () => (await lab.sh("tidegate node list")).includes("unusable"));
  await lab.runAs("ann", "tidegate submit --name stranded -p lab --gpus A100:1 --time 1h -- true");
  await lab.runAs("ann", "tidegate submit --name patient -p lab --gpus T4:4 --time 1h -- true");
  const page = await lab.open("ann");
  await findRow(page, /^stranded .*gpu1/).waitFor();
  assert.doesNotMatch(await findRow(page, /^patient /).innerText(), /gpu1/);
});
