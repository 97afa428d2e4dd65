// Components and helpers shared by the cluster pages.
import {
  Action,
  Badge,
  Card,
  command,
  Empty,
  escapeInvisible,
  Field,
  inWorkspace,
  link,
  listCoveredWorkspaces,
  type Paged,
  type Query,
  RunLink,
  route,
  type Schema,
  Sentence,
  Show,
  send,
  Table,
  Time,
  type Tone,
  useGet,
  useLoad,
} from "../../parts";

export const NODE_TONES: Record<Schema<"NodeState">, Tone> = {
  running: "busy",
  idle: "good",
  requested: "wait",
  booting: "wait",
  silent: "warn",
  unusable: "bad",
  draining: "idle",
  drained: "idle",
  leaving: "idle",
};

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
export const tierName = (tier: string) => tier.replace("_", "-");
export const sum = <Item,>(items: Item[], value: (item: Item) => number) => items.reduce((all, item) => all + value(item), 0);

export function NodeBadge({ state }: { state: Schema<"NodeState"> }) {
  return <Badge tone={NODE_TONES[state]}>{capitalize(state)}</Badge>;
}

type Named = { name: string; workspace?: string | null };

export function PoolLink({ name, workspace }: Named) {
  return <a href={link(route`/pools/${name}`, { workspace })}>{escapeInvisible(name)}</a>;
}

/** Asks for the workspace of something new, if the page covers several. */
export function WorkspaceField(props: { value: string; onChange: (value: string) => void }) {
  const names = useLoad("workspaces", listCoveredWorkspaces, { live: false }).data ?? [];
  return names.length > 1 ? <Field label="Workspace" options={names.map((name) => [name, name])} {...props} /> : null;
}

export function NodeLink({ name, label }: Named & { label?: string | null }) {
  return <a href={link(route`/nodes/${name}`)}>{escapeInvisible(label ?? name)}</a>;
}

/** Links to the first runs of a list. A name may end with `[ELEMENT]`, which is not shown: only the job knows its index. */
export function RunLinks({ names, total = names.length, workspace }: { names: string[]; total?: number } & Omit<Named, "name">) {
  const parts = names.map((text) => /^(.*)\[(\d+)\]$/.exec(text)?.slice(1) ?? [text]);
  const shown = [...new Set(parts.map(([name = ""]) => name))].slice(0, 3);
  const rest = total - parts.filter(([name = ""]) => shown.includes(name)).length;
  return (
    <span class="row tight">
      {shown.map((name) => {
        const own = parts.filter(([run]) => run === name);
        return (
          <RunLink key={name} name={name} element={own[0]?.[1]} workspace={workspace}>
            {own.length > 1 ? `${own.length} × ${name}` : name}
          </RunLink>
        );
      })}
      {rest > 0 && <span class="muted">and {rest} more</span>}
    </span>
  );
}

export function Drain({ kind, name, workspace, isDrained }: Named & { kind: "pool" | "node"; isDrained: boolean }) {
  const verb = isDrained ? "resume" : "drain";
  const where = workspace ?? undefined;
  return (
    <Action
      label={capitalize(verb)}
      title={`${capitalize(verb)} ${kind} ${name}`}
      needs="operator"
      workspace={where}
      commands={[command(kind, verb, name, ...inWorkspace(where))]}
      run={() => send("POST", route`/${kind}s/${name}/${verb}`, isDrained ? undefined : {}, { workspace })}
    >
      <p>
        {isDrained ? "Runs may start there again." : "No new run starts there. Running ones continue, and no node is released."}
      </p>
    </Action>
  );
}

export function Events({ of }: { of: Query }) {
  const events = useGet<Paged<Schema<"EventView">>>("/events", { ...of, limit: 20 }, { live: 3 });
  return (
    <Card title="Recent events">
      <Show of={events}>
        {({ items }) =>
          items.length === 0 ? (
            <Empty title="No events yet" />
          ) : (
            <Table
              label="Recent events"
              rows={items}
              rowKey={(event) => items.indexOf(event)}
              columns={[
                { title: "Time", cell: (event) => <Time at={event.at} /> },
                !of.node && {
                  title: "Subject",
                  kind: "name",
                  cell: ({ run, node }) =>
                    run ? <RunLink name={run} workspace={of.workspace} /> : <NodeLink name={node ?? ""} />,
                },
                { title: "Event", kind: "text", cell: (event) => <Sentence text={capitalize(event.text)} /> },
              ]}
            />
          )
        }
      </Show>
    </Card>
  );
}
