// The elements of an array, with its failures grouped by cause.
import { useLayoutEffect, useRef } from "preact/hooks";
import {
  Action,
  ApiError,
  Brief,
  Card,
  Chips,
  colour,
  command,
  count,
  Empty,
  escapeInvisible,
  inWorkspace,
  link,
  linkWithParams,
  type Paged,
  Pager,
  param,
  plural,
  RUN_TONES,
  RunBadge,
  roleFor,
  route,
  type Schema,
  Sentence,
  Show,
  send,
  setParams,
  Table,
  useGet,
} from "../../parts";
import { formatRunDuration } from "./cells";
import { parseIndices } from "./indices";

type Props = { run: Schema<"RunDetails"> };
type Failures = Schema<"FailureGroup">;
type Summary = Schema<"ElementSummary">;

const logLink = (element: number) =>
  linkWithParams({ tab: "logs", element, state: undefined, cursor: undefined, attempt: undefined });

type FieldProps = Props & { label: string; element?: number; choose: (element: number) => void };

/** A field for the index of an element. It begins with `element`, or empty. */
export function ElementField({ run, label, element, choose }: FieldProps) {
  const indices = parseIndices(run);
  const value = element === undefined ? undefined : indices.value(element);
  const input = useRef<HTMLInputElement>(null);
  // Set the value in an effect instead of through the `value` prop, which would overwrite the user's typing on every
  // refresh.
  useLayoutEffect(() => {
    if (input.current) input.current.value = element === undefined ? "" : String(indices.index(element));
  }, [element]);
  const change = ({ currentTarget: box }: { currentTarget: HTMLInputElement }) => {
    if (!box.value) return;
    const chosen = indices.element(box.valueAsNumber);
    box.setCustomValidity(chosen === undefined ? `The indices are ${indices.text}` : "");
    if (box.reportValidity() && chosen !== undefined) choose(chosen);
  };
  return (
    <label class="row muted">
      {label}
      <input ref={input} type="number" onChange={change} />
      {escapeInvisible(value === undefined ? `of ${indices.text}` : `with the value ${value}`).slice(0, 80)}
    </label>
  );
}

export function Elements({ run }: Props) {
  const scope = { workspace: run.workspace };
  const summary = useGet<Summary>(route`/runs/${run.name}/elements:summary`, scope, { live: 3 });
  const list = useGet<Paged<Schema<"ElementView">>>(
    route`/runs/${run.name}/elements`,
    { ...scope, state: param("state"), cursor: param("cursor") },
    { live: 2 },
  );
  const { queued, running, completed, failed, canceled } = run.elements;
  const { index, value } = parseIndices(run);
  return (
    <>
      <Card title={plural(run.count, "element")}>
        <Show of={summary}>{({ ranges }) => <Strip ranges={ranges} all={run.count} />}</Show>
      </Card>
      {!!summary.data?.failures.length && <Causes run={run} summary={summary.data} />}
      <div class="row spread">
        <Chips
          name="state"
          label="States"
          options={[
            ["", "All", run.count],
            ["Queued", "Queued", queued],
            ["Running", "Running", running],
            ["Completed", "Completed", completed],
            ["Failed", "Failed", failed],
            ["Canceled", "Canceled", canceled],
          ]}
        />
        <ElementField label="Go to element" run={run} choose={(element) => setParams({ tab: "logs", element })} />
      </div>
      <Show of={list}>
        {({ items, next_cursor }) => (
          <>
            <Card>
              {items.length === 0 ? (
                <Empty
                  title={next_cursor ? "None among these elements; the next page looks at more" : "No element is in this state"}
                />
              ) : (
                <Table
                  label="Elements"
                  rows={items}
                  rowKey={({ element }) => element}
                  columns={[
                    { title: "Element", cell: ({ element }) => <a href={logLink(element)}>Element {index(element)}</a> },
                    value(0) !== undefined && {
                      title: "Value",
                      kind: "name",
                      cell: ({ element }) => escapeInvisible(value(element) ?? ""),
                    },
                    { title: "State", cell: ({ state }) => <RunBadge state={state} /> },
                    { title: "Result", kind: "text", cell: ({ result }) => <Brief text={result} /> },
                    { title: "Node", minor: true, cell: ({ node }) => node && <a href={link(route`/nodes/${node}`)}>{node}</a> },
                    { title: "Duration", kind: "number", minor: true, cell: formatRunDuration },
                  ]}
                />
              )}
            </Card>
            <Pager shown={items.length} next={next_cursor} />
          </>
        )}
      </Show>
    </>
  );
}

/** The tables say the same. A failure is drawn last and never thinner than a line, so that one among millions is seen. */
function Strip({ ranges, all }: { ranges: Summary["ranges"]; all: number }) {
  const states = [...new Set(ranges.map(({ state }) => state))].sort((a, b) => Number(a === "Failed") - Number(b === "Failed"));
  const x = (element: number) => (1000 * element) / all;
  return (
    <svg class="strip" viewBox="-2 0 1004 1" preserveAspectRatio="none" aria-hidden="true">
      {states.map((state) => (
        <path
          key={state}
          style={{ fill: colour(RUN_TONES[state]), stroke: state === "Failed" ? colour("bad") : undefined }}
          d={ranges
            .filter((range) => range.state === state)
            .map(({ from, to }) => `M${x(from)} 0H${x(to)}v1H${x(from)}z`)
            .join("")}
        />
      ))}
      {all <= 200 && <path class="gaps" d={Array.from({ length: all - 1 }, (_, at) => `M${x(at + 1)} 0v1`).join("")} />}
    </svg>
  );
}

function Causes({ run, summary }: Props & { summary: Summary }) {
  const { index } = parseIndices(run);
  const retry = ({ elements }: Failures) => {
    const again = async () => {
      const response = await send<Schema<"TouchedRuns">>(
        "POST",
        route`/runs/${run.name}/elements:retry`,
        { elements },
        { workspace: run.workspace },
      );
      const refusals = response.refused.slice(0, 20).map(({ name, detail }) => `${name}: ${detail}`);
      const done = `${plural(response.elements, "element")} queued again`;
      if (refusals.length === 0) return done;
      const text = [`${done}; ${count(response.refused.length)} refused:`, ...refusals].join("\n");
      if (response.elements === 0) throw new ApiError(409, text);
      return { text, tone: "warn" };
    };
    const args = ["run", "retry", run.name, ...inWorkspace(run.workspace)];
    const line =
      elements.length === run.elements.failed + run.elements.canceled
        ? command(...args)
        : `for n in ${elements.map(index).join(" ")}; do ${command(...args, "--element")} $n; done`;
    return (
      <Action
        label="Retry these"
        title={`Retry ${plural(elements.length, "element")}`}
        workspace={run.workspace}
        needs={roleFor(run)}
        commands={line.length < 1000 ? [line] : []}
        run={again}
      />
    );
  };
  const others = (all: number, named: Failures["nodes"]) => {
    const rest = named.reduce((left, failures) => left - failures.count, all);
    return named.length > 0 && rest > 0 ? [`${count(rest)} on others`] : [];
  };
  const elementLinks = ({ elements, count: all }: Failures) => (
    <span class="row tight">
      {elements.slice(0, 20).map((element) => (
        <a key={element} class="tag" href={logLink(element)}>
          {index(element)}
        </a>
      ))}
      {all > 20 && `and ${count(all - 20)} more`}
    </span>
  );
  return (
    <Card
      title="Failures by cause"
      actions={
        summary.examined < summary.failed && (
          <small>
            Examined {count(summary.examined)} of {count(summary.failed)}
          </small>
        )
      }
    >
      <Table
        label="Failures by cause"
        rows={summary.failures}
        rowKey={({ result }) => result}
        columns={[
          {
            title: "Cause",
            cell: (group) => (
              <strong>
                {count(group.count)} × <Sentence text={group.result.split("\n")[0] ?? ""} />
              </strong>
            ),
            kind: "text",
          },
          {
            title: "Nodes",
            minor: true,
            cell: ({ nodes, count: all }) =>
              nodes
                .slice(0, 3)
                .map((failures) => `${count(failures.count)} on ${failures.node}`)
                .concat(others(all, nodes.slice(0, 3)))
                .join(", "),
          },
          { title: "Elements", kind: "text", cell: elementLinks },
          { title: "Action", kind: "number", cell: retry },
        ]}
      />
    </Card>
  );
}
