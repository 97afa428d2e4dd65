// The pages for registered models: their versions, each version's source and files, and the endpoints that serve it.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import {
  ActionButton,
  Card,
  Confirmation,
  command,
  Empty,
  Equivalent,
  escapeInvisible,
  Facts,
  Field,
  figure,
  inWorkspace,
  isMap,
  link,
  linkWithParams,
  ModelLink,
  Notice,
  nameWorkspaces,
  Page,
  type Paged,
  param,
  plural,
  RunLink,
  route,
  type Schema,
  Search,
  Show,
  send,
  Table,
  Tags,
  Time,
  toText,
  useGet,
  useWorkspaceList,
  workspace,
  workspaceColumn,
} from "../parts";
import { Files } from "./files/Files";
import { runKey } from "./run/cells";
import { Deploy } from "./serving/Deploy";

type Version = Schema<"ModelView">;

const MAX_ROWS = 200;

const aliases = (versions: Version[]) => (
  <Tags
    tags={Object.fromEntries(
      versions.flatMap((model) => model.aliases?.map((alias) => [`@${alias}`, versions.length > 1 ? model.version : null]) ?? []),
    )}
  />
);

const useEndpoints = () => useWorkspaceList<Schema<"EndpointStatus">>("/endpoints:status", {}, { live: 5 }).data?.items ?? [];

/** Links to the endpoints of `workspace` that serve a wanted `NAME:VERSION`. */
function endpointLinks(endpoints: Schema<"EndpointStatus">[], workspace: string, isWanted: (id: string) => boolean) {
  const own = endpoints.filter((endpoint) => endpoint.workspace === workspace);
  const serving = own.filter(({ deployments }) => deployments.some(({ model }) => model && isWanted(model)));
  return (
    serving.length > 0 && (
      <span class="row">
        {serving.map(({ name }) => (
          <a key={name} href={link(route`/endpoints/${name}`, { workspace })}>
            {name}
          </a>
        ))}
      </span>
    )
  );
}

export function Models() {
  const list = useWorkspaceList<Version>("/models", {}, { live: 5 });
  const endpoints = useEndpoints();
  return (
    <Page title="Models" about={`Registered in ${nameWorkspaces()}`} actions={<Search name="text" label="Search by name" />}>
      <Show of={list}>
        {({ items }) => {
          const versions = Map.groupBy(items, runKey);
          const rows = items.filter(
            (model) => model.latest && model.name.toLowerCase().includes(param("text")?.toLowerCase() ?? ""),
          );
          return (
            <Card>
              {items.length === 0 ? (
                <Empty title="No models" commands={["tidegate model register NAME outputs/model --run RUN"]}>
                  Open a run and choose "Register model", or use the command line.
                </Empty>
              ) : rows.length === 0 ? (
                <Empty title="No models match">
                  <a href={link("/models")}>Clear filters</a>
                </Empty>
              ) : (
                <Table
                  label="Models"
                  rows={rows.slice(0, MAX_ROWS)}
                  rowKey={runKey}
                  columns={[
                    {
                      title: "Model",
                      kind: "name",
                      cell: ({ name, workspace }) => (
                        <a href={link(route`/models/${name}`, { workspace })}>{escapeInvisible(name)}</a>
                      ),
                    },
                    workspaceColumn(rows),
                    { title: "Latest", cell: ({ version }) => version },
                    { title: "Aliases", kind: "text", cell: (model) => aliases(versions.get(runKey(model)) ?? []) },
                    {
                      title: "Endpoints",
                      kind: "text",
                      minor: true,
                      cell: ({ name, workspace }) => endpointLinks(endpoints, workspace, (id) => id.startsWith(`${name}:`)),
                    },
                    { title: "Versions", kind: "number", minor: true, cell: (model) => versions.get(runKey(model))?.length },
                    { title: "Added", kind: "number", minor: true, cell: (model) => <Time at={model.added_at} /> },
                  ]}
                />
              )}
              {rows.length > MAX_ROWS && (
                <small>
                  The first {MAX_ROWS} of {plural(rows.length, "model")}. Search for others.
                </small>
              )}
            </Card>
          );
        }}
      </Show>
    </Page>
  );
}

const versionId = ({ name, version }: Version) => `${name}:${version}`;
const versionPath = ({ name, version }: Version) => route`/models/${name}/versions/${version}`;

export function Model({ name }: { name: string }) {
  const list = useGet<Paged<Version>>("/models", { workspace: workspace.value }, { live: 5 });
  const endpoints = useEndpoints();
  const scope = { workspace: workspace.value };
  const chosen = useGet<Version>(route`/models/${name}/versions/${param("version") ?? "latest"}`, scope, { live: 2 });
  const servedBy = (model: Version) => endpointLinks(endpoints, model.workspace, (id) => id === versionId(model));
  const actions = chosen.data && (
    <>
      <SetAlias model={chosen.data} versions={list.data?.items ?? []} />
      {!chosen.data.lacks_files && <Deploy model={chosen.data} />}
    </>
  );
  return (
    <Page title={name} above={[["Models", "/models"]]} actions={actions}>
      <div class="columns">
        <Show of={chosen}>{(model) => <About key={model.version} model={model} endpoints={servedBy(model)} />}</Show>
        <Card title="Versions">
          <Show of={list}>
            {({ items }) => (
              <Table
                label="Versions"
                rows={items.filter((model) => model.name === name).reverse()}
                rowKey={({ version }) => version}
                columns={[
                  {
                    title: "Version",
                    cell: ({ version }) => (
                      <a href={linkWithParams({ version, file: undefined })}>Version {escapeInvisible(version)}</a>
                    ),
                  },
                  { title: "Aliases", cell: (model) => aliases([model]) },
                  { title: "Stage", minor: true, cell: ({ stage }) => stage },
                  { title: "Endpoints", cell: servedBy },
                  { title: "Added", kind: "number", minor: true, cell: (model) => <Time at={model.added_at} /> },
                ]}
              />
            )}
          </Show>
        </Card>
      </div>
      {chosen.data && !chosen.data.lacks_files && (
        <Files
          roots={[
            {
              key: "model",
              title: "Files",
              path: `${versionPath(chosen.data)}/files/`,
              query: scope,
              version: chosen.data.version,
            },
          ]}
        >
          <Equivalent commands={[command("model", "download", versionId(chosen.data), ...inWorkspace(workspace.value))]} />
        </Files>
      )}
    </Page>
  );
}

type AliasProps = { model: Version; versions: Version[] };

function SetAlias(props: AliasProps) {
  return (
    <ActionButton
      label="Set alias"
      workspace={props.model.workspace}
      dialog={(close) => <AliasDialog {...props} onClose={close} />}
    />
  );
}

function AliasDialog({ model, versions, onClose }: AliasProps & { onClose: () => void }) {
  const [alias, setAlias] = useState("champion");
  const holder = versions.find((other) => other.name === model.name && other.aliases?.includes(alias));
  const title = `Point @${alias} at version ${model.version}`;
  return (
    <Confirmation
      label={title.length > 50 ? "Set alias" : title}
      title={title}
      labels={{ aliases: "Alias" }}
      onClose={onClose}
      commands={[command("model", "set", versionId(model), "--alias", alias, ...inWorkspace(model.workspace))]}
      run={() => send("POST", `${versionPath(model)}/set`, { aliases: [alias] }, { workspace: model.workspace })}
    >
      <Field label="Alias" required value={alias} onChange={setAlias} />
      {holder && holder.version !== model.version && (
        <Notice tone="warn">{escapeInvisible(`The alias leaves version ${holder.version}, at which it points now.`)}</Notice>
      )}
    </Confirmation>
  );
}

const TYPES: Record<string, string> = { mlflow_model: "MLflow", custom_model: "Custom", triton_model: "Triton" };

function About({ model, endpoints }: { model: Version; endpoints: ComponentChildren }) {
  const { type, lineage } = model.definition ?? {};
  // The source run may have been deleted or have expired.
  const tracked = useGet<Paged<Schema<"TrackedRun">>>(
    model.run_id ? "/tracked-runs" : undefined,
    { workspace: model.workspace, runs: model.run_id },
    { live: false },
  ).data?.items[0];
  const run = model.run ?? tracked?.id;
  const metrics = Object.entries(tracked?.metrics ?? {}).map(([key, { last }]) => [key, figure(Number(last))]);
  const tags = (all: Record<string, string> = {}) => Object.keys(all).length > 0 && <Tags tags={all} />;
  return (
    <Card title={`Version ${model.version}`}>
      {model.lacks_files && <Notice tone="warn">The files of this version are not stored here.</Notice>}
      <Facts
        items={[
          ["Description", model.description],
          ["Aliases", !!model.aliases?.length && aliases([model])],
          ["Stage", model.stage],
          ["Type", type && TYPES[type]],
          [
            "Added",
            model.added_at && (
              <>
                <Time at={model.added_at} /> by {model.author}
              </>
            ),
          ],
          [
            "Source run",
            run && (
              <RunLink name={run} element={tracked?.element}>
                {model.run ?? tracked?.name}
              </RunLink>
            ),
          ],
          ["Source", (!run || model.lacks_files) && lineage?.source],
          ["Endpoints", endpoints],
          ["Metrics", tags(Object.fromEntries(metrics))],
          ["Parameters", tags(tracked?.params)],
          ["Command", lineage?.command && <pre>{escapeInvisible(lineage.command)}</pre>],
          ...Object.entries(lineage?.inputs ?? {}).map(([name, input]): [string, ComponentChildren] => [
            `Input ${name}`,
            renderInput(name, input, lineage?.properties),
          ]),
          ["Git commit", toText(lineage?.properties?.["azureml.git.commit"] ?? "")],
          ["Tags", tags(model.tags)],
        ]}
      />
    </Card>
  );
}

/** An input of the run. The run's properties name the model or data asset that an address has come from. */
function renderInput(name: string, input: unknown, properties: Record<string, unknown> = {}): ComponentChildren {
  if (!isMap(input)) return toText(input);
  const model = properties[`tidegate.model.${name}`];
  if (model) return <ModelLink id={toText(model)} />;
  const source = toText(properties[`tidegate.data.${name}`] ?? input.path);
  const [, data, version] = /^([^:/]+):([^:/]+)$/.exec(source) ?? [];
  if (version?.startsWith("sha256-")) return "Stored files";
  return data ? <a href={link(route`/data/${data}`, { version })}>{escapeInvisible(source)}</a> : source;
}
