// The card that lists the kept saves of a run's checkpoint directory.
import { bytes, Card, count, hasEnded, route, type Schema, Sentence, Show, Table, Time, useGet } from "../../parts";
import { parseIndices } from "./indices";

export function Saves({ run }: { run: Schema<"RunDetails"> }) {
  const isArray = run.count > 1 && !run.gang;
  const saves = useGet<Schema<"SaveList">>(
    run.save_count === 0 && !run.gang ? undefined : route`/runs/${run.name}/saves`,
    { workspace: run.workspace, element: isArray ? run.element : undefined },
    { live: 10, every: hasEnded(run.state) ? undefined : 10 },
  );
  if (!saves.data?.items.length && !saves.error) return null;
  return (
    <Card title={isArray ? `Saves of element ${parseIndices(run).index(run.element)}` : "Saves"}>
      <Show of={saves}>
        {({ items, notes }) => (
          <>
            <Table
              label="Kept saves"
              rows={items}
              rowKey={({ number }) => number}
              columns={[
                { title: "Save", cell: ({ number }) => number },
                { title: "Saved", cell: ({ saved_at }) => <Time at={saved_at} /> },
                { title: "Step", kind: "number", cell: ({ step }) => step },
                { title: "Size", kind: "number", cell: (save) => bytes(save.bytes) },
                { title: "Files", kind: "number", minor: true, cell: ({ files }) => count(files) },
                { title: "Attempt", kind: "number", minor: true, cell: ({ attempt }) => attempt },
              ]}
            />
            {[...notes, "`tidegate download` and `tidegate retry` choose one with `--save N`"].map((text) => (
              <p key={text}>
                <Sentence text={text} />
              </p>
            ))}
          </>
        )}
      </Show>
    </Card>
  );
}
