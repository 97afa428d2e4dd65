import { useState } from "preact/hooks";
import {
  Action,
  Card,
  Command,
  changed,
  command,
  Empty,
  Facts,
  figure,
  inWorkspace,
  link,
  Notice,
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
  useGet,
  visible,
  workspace,
} from "../parts";
import { flatten, keyOf } from "./run/cells";

type Version = Schema<"AssetView">;

const AT_ONCE = 200;

const useVersions = () => useGet<Paged<Version>>("/models", { workspace: workspace.value }, { live: 5 });
const aliases = (versions: Version[]) => (
  <Tags
    tags={Object.fromEntries(
      versions.flatMap((one) => one.aliases?.map((alias) => [`@${alias}`, versions.length > 1 ? one.version : null]) ?? []),
    )}
  />
);

export function Models() {
  const list = useVersions();
  return (
    <Page
      title="Models"
      about={`Registered in the workspace ${workspace.value ?? "default"}`}
      actions={<Search name="text" label="Search by name" />}
    >
      <Show of={list}>
        {({ items }) => {
          const versions = new Map<string, Version[]>();
          for (const one of items) versions.set(one.name, [...(versions.get(one.name) ?? []), one]);
          const rows = items.filter((one) => one.latest && one.name.toLowerCase().includes(param("text")?.toLowerCase() ?? ""));
          return (
            <Card>
              {items.length === 0 ? (
                <Empty title="No model is registered" commands={["tidegate model register NAME outputs/model --run RUN"]}>
                  A model has versions, and each remembers the run that made it.
                </Empty>
              ) : rows.length === 0 ? (
                <Empty title="No model fits this filter">
                  <a href={link("/models")}>Clear filters</a>
                </Empty>
              ) : (
                <Table
                  label="Models"
                  rows={rows.slice(0, AT_ONCE)}
                  rowKey={keyOf}
                  columns={[
                    {
                      title: "Model",
                      kind: "name",
                      cell: ({ name }) => <a href={link(route`/models/${name}`)}>{visible(name)}</a>,
                    },
                    { title: "Latest", cell: ({ version }) => version },
                    { title: "Aliases", kind: "text", cell: ({ name }) => aliases(versions.get(name) ?? []) },
                    { title: "Description", kind: "text", minor: true, cell: ({ description }) => description },
                    { title: "Versions", kind: "number", minor: true, cell: ({ name }) => versions.get(name)?.length },
                    { title: "Added", kind: "number", minor: true, cell: (one) => <Time at={one.added_at} /> },
                  ]}
                />
              )}
              {rows.length > AT_ONCE && (
                <small>
                  The first {AT_ONCE} of {plural(rows.length, "model")}. Search for others.
                </small>
              )}
            </Card>
          );
        }}
      </Show>
    </Page>
  );
}

export function Model({ name }: { name: string }) {
  const list = useVersions();
  const path = route`/models/${name}/versions/${param("version") ?? "latest"}`;
  const chosen = useGet<Version>(path, { workspace: workspace.value }, { live: 2 });
  const versions = (list.data?.items ?? [])
    .filter((one) => one.name === name)
    .sort((a, b) => (b.added_at ?? "").localeCompare(a.added_at ?? ""));
  return (
    <Page title={name} above={[["Models", "/models"]]}>
      <div class="columns">
        <Show of={chosen}>
          {(version) => (
            <About key={version.version} version={version} path={route`/models/${name}/versions/${version.version}`} />
          )}
        </Show>
        {versions.length > 0 && (
          <Card title={plural(versions.length, "version")}>
            <Table
              label="Versions"
              rows={versions}
              rowKey={({ version }) => version}
              columns={[
                { title: "Version", cell: ({ version }) => <a href={changed({ version })}>Version {visible(version)}</a> },
                { title: "Aliases", cell: (one) => aliases([one]) },
                { title: "Stage", cell: ({ stage }) => stage },
                { title: "Added", kind: "number", cell: (one) => <Time at={one.added_at} /> },
              ]}
            />
          </Card>
        )}
      </div>
    </Page>
  );
}

function About({ version, path }: { version: Version; path: string }) {
  const [alias, setAlias] = useState("champion");
  const facts = flatten(version.definition);
  const [run, scope] = [facts["lineage.run"], { workspace: version.workspace }];
  // The version outlasts its run, so there may be no metrics.
  const metrics =
    useGet<Paged<Schema<"TrackedRun">>>(run && "/tracked-runs", { ...scope, runs: run }, { live: false }).data?.items[0]
      ?.metrics ?? {};
  const id = `${version.name}:${version.version}`;
  const give = (
    <Action
      label="Give an alias"
      title={`Point @${alias} at version ${version.version}`}
      workspace={version.workspace}
      commands={[command("model", "set", id, "--alias", alias, ...inWorkspace(version.workspace))]}
      run={() => send("POST", `${path}/set`, { aliases: [alias] }, scope)}
    >
      <label class="field">
        Alias
        <input value={alias} onInput={(event) => setAlias(event.currentTarget.value)} />
      </label>
    </Action>
  );
  return (
    <Card title={`Version ${version.version}`} actions={give}>
      {version.lacks_files && <Notice tone="warn">The files of this version are not stored here.</Notice>}
      <Facts
        items={[
          ["Description", version.description],
          ["Aliases", !!version.aliases?.length && aliases([version])],
          ["Stage", version.stage],
          ["Type", facts.type],
          [
            "Added",
            version.added_at && (
              <>
                <Time at={version.added_at} /> by {version.author}
              </>
            ),
          ],
          ["Made by", run && <RunLink name={run} />],
          ["Command", facts["lineage.command"] && <pre>{visible(facts["lineage.command"])}</pre>],
          ...Object.entries(metrics).map(([key, { last }]): [string, string] => [`Metric ${key}`, figure(Number(last))]),
          ...Object.entries(facts).flatMap(([key, value]): [string, string][] =>
            /^lineage\.(inputs|properties)\./.test(key) ? [[key.slice(8), value]] : [],
          ),
          ["Source", facts["lineage.source"]],
          ["Tags", Object.keys(version.tags ?? {}).length > 0 && <Tags tags={version.tags} />],
        ]}
      />
      <Command text={command("model", "download", id, ...inWorkspace(version.workspace))} />
    </Card>
  );
}
