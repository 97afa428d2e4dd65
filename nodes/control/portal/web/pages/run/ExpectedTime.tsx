// The form with which a queued run states its duration, so that it can start before a reservation.
import { useState } from "preact/hooks";
import { ActionButton, Confirmation, command, duration, Field, inWorkspace, roleFor, route, send } from "../../parts";
import { formatTime, parseTime } from "./changes";
import type { Run } from "./remedies";

/** `gap` is the number of seconds until the reservation begins. */
type Props = { run: Run; gap: number; done?: () => void };

export function SetExpectedTime(props: Props) {
  return (
    <ActionButton
      label="Set expected time"
      needs={roleFor(props.run)}
      workspace={props.run.workspace}
      dialog={(close) => <ExpectedTimeForm {...props} onClose={close} />}
    />
  );
}

function ExpectedTimeForm({ run, gap, done, onClose }: Props & { onClose: () => void }) {
  const [typed, setTyped] = useState("");
  const seconds = /^(\d{1,6} ?[dhms] ?)+$/.test(typed.trim()) ? parseTime(typed) : 0;
  const line = command("run", "set", run.name, `expected_time=${formatTime(seconds)}`, ...inWorkspace(run.workspace));
  const save = async () => {
    await send("POST", route`/runs/${run.name}/set`, { expected_time: seconds }, { workspace: run.workspace });
    done?.();
  };
  return (
    <Confirmation
      title={`Set the expected time of ${run.name}`}
      label="Save"
      labels={{ expected_time: "Expected time" }}
      disabled={!seconds}
      commands={seconds ? [line] : []}
      run={save}
      onClose={onClose}
    >
      <p>
        The reservation begins in {duration(gap)}, and a run that ends well before may start now. Its time limit stays as it is.
        If it takes longer than you say, your later runs may lose this advantage.
      </p>
      <div class="fields">
        <Field
          label="Expected time"
          placeholder="45m"
          problem={typed && !seconds ? "Enter a duration, such as 45m or 1h30m" : undefined}
          value={typed}
          onChange={setTyped}
        />
      </div>
    </Confirmation>
  );
}
