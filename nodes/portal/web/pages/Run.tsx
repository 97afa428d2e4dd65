import { useRef } from "preact/hooks";
import {
  Action,
  Card,
  command,
  Facts,
  hasEnded,
  inWorkspace,
  link,
  may,
  Page,
  param,
  plural,
  roleFor,
  route,
  type Schema,
  Show,
  Switch,
  send,
  setParams,
  Tabs,
  Time,
  useGet,
  visible,
  workspace,
} from "../parts";
import { flatten, isVariable, RunState } from "./run/cells";
import { ElementField, Elements } from "./run/Elements";
import { Log } from "./run/Log";
import { Metrics } from "./run/Metrics";
import { Outputs } from "./run/Outputs";
import { Overview } from "./run/Overview";

type Details = Schema<"RunDetails">;

export function Run({ name }: { name: string }) {
  const run = useGet<Details>(route`/runs/${name}`, { workspace: workspace.value, element: param("element") }, { every: 10 });
  const last = useLast(run.data, !run.error);
  if (!last) {
    return (
      <Page title={name} above={[["Runs", "/runs"]]}>
        <Show of={run}>{() => null}</Show>
        {run.error?.status === 404 && (
          <p class="muted">
            Ended runs are removed after a time, 30 days unless the server is set up otherwise. The run may also be in another
            workspace.
          </p>
        )}
      </Page>
    );
  }
  return <Found run={last} />;
}

/** The page stays while another element is fetched. */
function useLast<Value>(value: Value | undefined, isKept: boolean) {
  const last = useRef(value);
  last.current = value ?? (isKept ? last.current : undefined);
  return last.current;
}

function Found({ run }: { run: Details }) {
  const hasSteps = ["pipeline", "sweep"].includes(flatten(run.job).type ?? "");
  const views = {
    overview: ["Overview", Overview],
    ...(run.count > 1 && { elements: ["Elements", Elements] as const }),
    ...(!hasSteps && { logs: ["Logs", Log] as const, metrics: ["Metrics", Metrics] as const }),
    outputs: ["Outputs", Outputs],
    settings: ["Settings", Settings],
  } as const;
  const tab = Object.keys(views).find((key) => key === param("tab")) ?? "overview";
  const View = (views[tab as keyof typeof views] ?? views.overview)[1];
  const above: [string, string][] = [["Runs", "/runs"]];
  if (run.parent) above.push([run.parent, route`/runs/${run.parent}`]);
  return (
    <Page
      title={run.display_name ?? run.name}
      above={above}
      badge={
        <span role="status">
          <RunState run={run} />
        </span>
      }
      about={
        <>
          {run.display_name && `${run.name} · `}Submitted <Time at={run.submitted_at} /> by {run.owner}
          {run.description && ` · ${visible(run.description)}`}
        </>
      }
      actions={<Actions run={run} />}
    >
      <Tabs current={tab} tabs={Object.entries(views).map(([key, [title]]) => [key, title])} />
      {run.count > 1 && tab !== "elements" && tab !== "settings" && (
        <ElementField
          label={tab === "overview" ? "Times, attempts and last lines are those of element" : "Element"}
          run={run}
          element={tab === "outputs" && run.gang && !param("element") ? undefined : run.element}
          choose={(element) => setParams({ element, attempt: undefined, line: undefined, file: undefined })}
        />
      )}
      <View key={run.element} run={run} />
    </Page>
  );
}

function Actions({ run }: { run: Details }) {
  const action = (verb: string, label: string, title: string, look?: "danger") => (
    <Action
      key={verb}
      label={label}
      title={title}
      look={look}
      needs={roleFor(run)}
      workspace={run.workspace}
      commands={[command("run", verb, run.name, ...inWorkspace(run.workspace))]}
      run={() => send("POST", route`/runs/${run.name}/${verb}`, undefined, { workspace: run.workspace })}
    />
  );
  const broken = run.elements.failed + run.elements.canceled;
  const onNodes = (run.children ?? run.elements).running;
  const isOpen = !hasEnded(run.state);
  return (
    <>
      {isOpen && run.held && action("release", "Release", `Release ${run.name}`)}
      {isOpen && !run.held && (run.elements.queued > 0 || !!run.children) && action("hold", "Hold", `Hold ${run.name}`)}
      {broken > 0 && action("retry", "Retry", run.count > 1 ? `Retry ${plural(broken, "element")}` : `Retry ${run.name}`)}
      {isOpen &&
        action("cancel", "Cancel", `Cancel ${run.name}${onNodes ? `, ${plural(onNodes, "element")} on nodes` : ""}`, "danger")}
      {may("contributor", run.workspace) && (
        <a class="button" href={link("/submit", { like: run.name })}>
          Run again
        </a>
      )}
    </>
  );
}

function Settings({ run }: { run: Details }) {
  const job = Object.entries(flatten(run.job));
  return (
    <Card
      title="The job as it was accepted"
      actions={job.some(([key]) => isVariable(key)) && <Switch name="values" label="Show the values of variables" />}
    >
      <Facts
        items={job.map(([key, value]) => [
          key,
          <pre key={key}>{isVariable(key) && !param("values") ? "••••••" : visible(value)}</pre>,
        ])}
      />
    </Card>
  );
}
