// The pages for data assets, with their versions and runs, and for the files in datastores.
import {
  Action,
  bytes,
  Card,
  Command,
  command,
  count,
  download,
  Empty,
  escapeInvisible,
  Facts,
  go,
  inWorkspace,
  keyInWorkspace,
  link,
  linkWithParams,
  Notice,
  nameWorkspaces,
  Page,
  type Paged,
  param,
  RunBadge,
  RunLink,
  reportFailure,
  roleFor,
  route,
  type Schema,
  Search,
  Sentence,
  Show,
  send,
  Table,
  Tabs,
  Time,
  useGet,
  useWorkspaceList,
  workspace,
  workspaceColumn,
} from "../parts";

type Version = Schema<"DataView">;
type Store = { name: string; definition?: Record<string, unknown> };

const scope = () => ({ workspace: workspace.value });
const size = (version: Version) => {
  const amount = version.definition?.origin?.bytes;
  return typeof amount === "number" ? bytes(amount) : "";
};
const source = ({ definition }: Version) =>
  escapeInvisible(definition?.origin?.source ?? (definition?.path?.startsWith("tree:") ? "upload" : (definition?.path ?? "")));
const PLACE_KEYS = ["endpoint", "host", "server", "account_name", "bucket", "container_name", "file_share_name", "filesystem"];
const place = ({ definition = {} }: Store) =>
  escapeInvisible([...PLACE_KEYS, "prefix", "path"].flatMap((key) => definition[key] ?? []).join(" / ")) || "the cluster's store";

export function Data() {
  const tab = param("tab") ?? "assets";
  return (
    <Page title="Data" about={`What jobs of ${nameWorkspaces()} can read and write.`}>
      <Tabs
        current={tab}
        tabs={[
          ["assets", "Data assets"],
          ["datastores", "Datastores"],
        ]}
      />
      {tab === "datastores" ? <Datastores /> : <Assets />}
    </Page>
  );
}

function Assets() {
  const versions = useWorkspaceList<Version>("/data");
  const isWanted = (version: Version) =>
    version.latest && version.name.toLowerCase().includes(param("text")?.toLowerCase() ?? "");
  return (
    <Show of={versions}>
      {({ items }) =>
        items.length === 0 ? (
          <Card>
            <Empty title="No data assets" commands={["tidegate data register NAME ./folder"]}>
              A data asset gives files a name and versions, and knows the runs that used them.
            </Empty>
          </Card>
        ) : (
          <Card actions={<Search name="text" label="Search by name" />}>
            {!items.some(isWanted) ? (
              <Empty title="No data assets match">
                <a href={link("/data")}>Clear the search</a>
              </Empty>
            ) : (
              <Table
                label="Data assets"
                rows={items.filter(isWanted)}
                rowKey={keyInWorkspace}
                columns={[
                  {
                    title: "Name",
                    kind: "name",
                    cell: (row) => <a href={link(route`/data/${row.name}`, { workspace: row.workspace })}>{row.name}</a>,
                  },
                  workspaceColumn(items),
                  { title: "Latest", cell: (row) => row.version },
                  { title: "Type", minor: true, cell: (row) => row.definition?.type },
                  { title: "Size", kind: "number", cell: size },
                  { title: "Added", cell: (row) => <Time at={row.added_at} /> },
                  { title: "Source", kind: "text", minor: true, cell: source },
                ]}
              />
            )}
          </Card>
        )
      }
    </Show>
  );
}

function Datastores() {
  const stores = useWorkspaceList<Store>("/datastores");
  return (
    <Show of={stores}>
      {({ items }) => (
        <Card>
          <Table
            label="Datastores"
            rows={items}
            rowKey={keyInWorkspace}
            columns={[
              {
                title: "Name",
                kind: "name",
                cell: (row) => <a href={link(route`/datastores/${row.name}`, { workspace: row.workspace })}>{row.name}</a>,
              },
              workspaceColumn(items),
              { title: "Type", cell: (row) => String(row.definition?.type ?? "") },
              { title: "Location", kind: "text", cell: place },
            ]}
          />
          <Command text="tidegate datastore apply FILE" />
        </Card>
      )}
    </Show>
  );
}

export function Datastore({ name }: { name: string }) {
  const store = useGet<Store>(route`/datastores/${name}/versions/latest`, scope());
  return (
    <Page title={name} above={[["Data", "/data"]]}>
      <Show of={store}>
        {(found) => (
          <>
            {typeof found.definition?.last_problem === "string" && (
              <Notice tone="warn">
                <Sentence text={`Not published: ${found.definition.last_problem}`} />
              </Notice>
            )}
            <Card>
              <Facts
                items={[
                  ["Type", String(found.definition?.type ?? "")],
                  ["Location", place(found)],
                  ["Description", String(found.definition?.description ?? "")],
                ]}
              />
            </Card>
            <Files path={`azureml://datastores/${name}/paths`} />
          </>
        )}
      </Show>
    </Page>
  );
}

export function DataAsset({ name }: { name: string }) {
  const all = useGet<Paged<Version>>("/data", scope());
  const shown = useGet<Version>(route`/data/${name}/versions/${param("version") ?? "latest"}`, scope());
  const versions = all.data?.items.filter((version) => version.name === name).reverse() ?? [];
  return (
    <Page title={name} above={[["Data", "/data"]]} about={shown.data?.definition?.description ?? undefined}>
      <Show of={shown}>
        {(version) => (
          <>
            <OneVersion of={version} isOnly={versions.length === 1} />
            <Files path={`azureml:${name}:${version.version}`} />
            <Card title="Versions">
              <Table
                label="Versions"
                rows={versions}
                rowKey={(row) => row.version}
                columns={[
                  {
                    title: "Version",
                    cell: (row) => <a href={linkWithParams({ version: row.version, below: undefined })}>{row.version}</a>,
                  },
                  { title: "Size", kind: "number", cell: size },
                  { title: "Added", cell: (row) => <Time at={row.added_at} /> },
                  { title: "Source", kind: "text", minor: true, cell: source },
                ]}
              />
            </Card>
          </>
        )}
      </Show>
    </Page>
  );
}

function OneVersion({ of, isOnly }: { of: Version; isOnly: boolean }) {
  const path = route`/data/${of.name}/versions/${of.version}`;
  const label = `${of.name}:${of.version}`;
  const lineage = useGet<Schema<"DataLineage">>(`${path}/runs`, scope());
  const origin = of.definition?.origin;
  const remove = async () => {
    await send("DELETE", path, undefined, scope());
    go(link(isOnly ? "/data" : route`/data/${of.name}`, scope()));
  };
  const deletion = (
    <Action
      label="Delete"
      title={`Delete ${label}`}
      look="danger"
      needs={roleFor({ owner: of.author ?? undefined })}
      commands={[command("data", "delete", label, ...inWorkspace(workspace.value))]}
      run={remove}
    >
      Runs that were submitted with it keep it, and files in a datastore stay.
    </Action>
  );
  return (
    <>
      <Card title={`Version ${of.version}`} actions={deletion}>
        <Facts
          items={[
            ["Reference", <code key="address">azureml:{label}</code>],
            ["Type", of.definition?.type],
            ["Files", typeof origin?.files === "number" && `${count(origin.files)}, ${size(of)}`],
            ["Not listed", origin?.not_listed],
            ["Source", source(of)],
            ["Source run", origin?.run && <RunLink name={origin.run} {...scope()} />],
            ["Author", of.author],
          ]}
        />
      </Card>
      <Card title="Used by">
        <Show of={lineage}>
          {({ used_by }) =>
            used_by.length === 0 ? (
              <Empty title="No run has used it" />
            ) : (
              <Table
                label="The newest runs that used it"
                rows={used_by}
                rowKey={(row) => row.name}
                columns={[
                  { title: "Run", kind: "name", cell: (row) => <RunLink name={row.name} {...scope()} /> },
                  { title: "Result", cell: (row) => (row.state ? <RunBadge state={row.state} /> : "In progress") },
                  { title: "Submitted", cell: (row) => <Time at={row.submitted_at} /> },
                ]}
              />
            )
          }
        </Show>
      </Card>
    </>
  );
}

/** A listing may start a program on the server, so it is not repeated by itself. */
function Files({ path }: { path: string }) {
  const below = param("below") ?? "";
  const listing = useGet<Schema<"DataListing">>("/data-files", { ...scope(), path, below }, { live: false });
  const up = below && <a href={linkWithParams({ below: below.split("/").slice(0, -1).join("/") || undefined })}>Up</a>;
  const entry = (row: Schema<"DataEntry">, isFile: boolean) => {
    const inner = isFile ? below : [below, row.path].filter(Boolean).join("/");
    const fetchIt = () => download("/data-files/content", { ...scope(), path, below: inner }, row.path).catch(reportFailure);
    return row.is_folder ? (
      <a href={linkWithParams({ below: inner })}>{escapeInvisible(row.path)}/</a>
    ) : (
      <button type="button" onClick={fetchIt}>
        {escapeInvisible(row.path)}
      </button>
    );
  };
  return (
    <Card title={below ? `Files in ${below}` : "Files"} actions={up}>
      <Show of={listing}>
        {({ items, total, is_file }) =>
          items.length === 0 ? (
            <Empty title="No files" commands={[`tidegate data cp ./folder ${path}/folder`]} />
          ) : (
            <>
              <Table
                label="Files"
                rows={items}
                rowKey={(row) => row.path}
                columns={[
                  { title: "Name", kind: "text", cell: (row) => entry(row, is_file) },
                  { title: "Size", kind: "number", cell: (row) => (row.is_folder ? "" : bytes(row.size)) },
                ]}
              />
              {total > items.length && <Notice>{`The first ${count(items.length)} of ${count(total)} are shown.`}</Notice>}
            </>
          )
        }
      </Show>
    </Card>
  );
}
