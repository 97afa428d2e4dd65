// The files of a run. What a run wrote is shown as text or as a picture, and never as a document of its own.
import { useEffect, useState } from "preact/hooks";
import {
  bytes,
  Card,
  Choice,
  Command,
  changed,
  command,
  count,
  download,
  Empty,
  hasEnded,
  Icon,
  inWorkspace,
  Notice,
  type Paged,
  param,
  plural,
  type Query,
  request,
  route,
  type Schema,
  Show,
  Table,
  tellFailure,
  useGet,
  useLoad,
  visible,
} from "../../parts";
import { indicesOf } from "./indices";

type Entry = { path: string; kind: "dir" | { file?: { size: number }; symlink?: { target: string } } };
type Source = { base: string; query: Query };

const LARGEST_PREVIEW = 2 ** 20;
const AT_ONCE = 1000;
// No SVG: opened in a tab of its own, its scripts would have the portal's origin.
const PICTURES: Record<string, string> = {
  png: "image/png",
  jpg: "image/jpeg",
  jpeg: "image/jpeg",
  gif: "image/gif",
  webp: "image/webp",
};

export function Outputs({ run }: { run: Schema<"RunDetails"> }) {
  const isWhole = !!run.gang && !param("element");
  const query = { workspace: run.workspace, element: isWhole ? undefined : run.element, attempt: param("attempt") };
  const base = route`/runs/${run.name}/outputs`;
  const list = useGet<Schema<"OutputList">>(base, query, { live: 2 });
  const own = run.count > 1 ? `${run.name}[${run.element}]` : run.name;
  const logged =
    useGet<Paged<Schema<"OutputView">>>(route`/tracked-runs/${own}/artifacts`, { workspace: run.workspace }, { live: 10 }).data
      ?.items ?? [];
  const words = [
    run.count > 1 && !isWhole && "--element",
    run.count > 1 && !isWhole && indicesOf(run).index(run.element),
    query.attempt && "--attempt",
    query.attempt,
  ];
  return (
    <Show of={list}>
      {({ items, attempt, other_attempts: others = [] }) => (
        <>
          {(others.length > 0 || query.attempt) && (
            <div class="row muted">
              <Choice
                name="attempt"
                label="Attempt"
                options={[["", "Accepted attempt"], ...others.map((other): [string, string] => [`${other}`, `Attempt ${other}`])]}
              />
              {attempt && `These are the outputs of attempt ${attempt}.`}
            </div>
          )}
          {logged.length > 0 && (
            <Notice>
              It has logged {logged.map(({ name, files }) => `${plural(files, "file")} in ${visible(name)}`).join(", ")} with
              MLflow. They are not shown here;{" "}
              <code>{command("run", "download", run.name, ...words, ...inWorkspace(run.workspace))}</code> fetches them.
            </Notice>
          )}
          {items.every((output) => output.files === 0) ? (
            <Card>
              <Empty title={hasEnded(run.state) ? "It has no outputs" : "Outputs appear when the run ends"}>
                Only <code>outputs/</code>, <code>logs/</code> and what the job names are kept.
              </Empty>
            </Card>
          ) : (
            <div class="with-tree">
              <div class="stack wide">
                {items.map((output) => (
                  <Output key={output.tree + output.name} output={output} source={{ base, query }} />
                ))}
                <Command text={command("run", "download", run.name, ...words, ...inWorkspace(run.workspace))} />
              </div>
              <Preview source={{ base, query }} path={param("file")} />
            </div>
          )}
        </>
      )}
    </Show>
  );
}

function Output({ output, source }: { output: Schema<"OutputView">; source: Source }) {
  const entries = useGet<Entry[]>(source.base + route`/${output.name}`, source.query, { live: false });
  return (
    <Card
      title={output.name}
      actions={
        <small>
          {plural(output.files, "file")}, {bytes(output.bytes)}
        </small>
      }
    >
      <Show of={entries}>{(all) => <Folder entries={all} prefix="" output={output.name} />}</Show>
    </Card>
  );
}

function Folder({ entries, prefix, output }: { entries: Entry[]; prefix: string; output: string }) {
  const [limit, setLimit] = useState(AT_ONCE);
  const [toggled, setToggled] = useState<Record<string, boolean>>({});
  const own = entries
    .filter(({ path }) => !path.includes("/", prefix.length))
    .sort((a, b) => Number(b.kind === "dir") - Number(a.kind === "dir"));
  const item = ({ path, kind }: Entry) => {
    const [name, whole] = [visible(path.slice(prefix.length)), `${output}/${path}`];
    if (kind === "dir") {
      const isOpen = toggled[whole] ?? (!prefix || !!param("file")?.startsWith(`${whole}/`));
      return (
        <>
          <button type="button" class="plain" aria-expanded={isOpen} onClick={() => setToggled({ ...toggled, [whole]: !isOpen })}>
            <Icon name="folder" /> {name}
          </button>
          {isOpen && (
            <Folder entries={entries.filter((entry) => entry.path.startsWith(`${path}/`))} prefix={`${path}/`} output={output} />
          )}
        </>
      );
    }
    if (!kind.file)
      return (
        <span>
          {name} → {visible(kind.symlink?.target ?? "")}
        </span>
      );
    return (
      <a href={changed({ file: whole })} aria-current={param("file") === whole ? "true" : undefined}>
        <Icon name="file" /> {name} <small>{bytes(kind.file.size)}</small>
      </a>
    );
  };
  return (
    <ul class="files">
      {own.slice(0, limit).map((entry) => (
        <li key={entry.path}>{item(entry)}</li>
      ))}
      {own.length > limit && (
        <li>
          <button type="button" onClick={() => setLimit(limit + AT_ONCE)}>
            Show more of {count(own.length)}
          </button>
        </li>
      )}
    </ul>
  );
}

function Preview({ source, path }: { source: Source; path?: string }) {
  const address = `${source.base}/${path?.split("/").map(encodeURIComponent).join("/")}`;
  const name = path?.split("/").at(-1) ?? "";
  const ending = name.split(".").at(-1)?.toLowerCase() ?? "";
  const read = async (signal: AbortSignal): Promise<{ text?: string; picture?: string; whyNot?: string }> => {
    const response = await request(address, source.query, { signal });
    if (Number(response.headers.get("Content-Length") ?? Infinity) > LARGEST_PREVIEW) {
      await response.body?.cancel();
      return { whyNot: "It is larger than 1 MiB" };
    }
    const content = await response.blob();
    if (Object.hasOwn(PICTURES, ending)) return { picture: URL.createObjectURL(new Blob([content], { type: PICTURES[ending] })) };
    const text = await content.text();
    return text.includes("\0") ? { whyNot: "It is not text" } : { text };
  };
  const file = useLoad(path && `${address} ${source.query.attempt}`, read, { live: false });
  useEffect(() => () => URL.revokeObjectURL(file.data?.picture ?? ""), [file.data]);
  if (!path) {
    return (
      <Card>
        <Empty title="Choose a file to see it" />
      </Card>
    );
  }
  const save = (
    <button type="button" onClick={() => download(address, source.query, name).catch(tellFailure)}>
      <Icon name="download" /> Download
    </button>
  );
  return (
    <Card title={name} actions={save}>
      <Show of={file}>
        {({ text = "", picture, whyNot }) => {
          if (whyNot) return <Empty title={whyNot}>Download it to see it.</Empty>;
          if (picture) return <img class="preview" src={picture} alt={name} />;
          return ending === "csv" ? <Csv text={text} /> : <pre>{visible(text.replaceAll("\r\n", "\n"))}</pre>;
        }}
      </Show>
    </Card>
  );
}

function Csv({ text }: { text: string }) {
  const rows: string[][] = [[]];
  for (const [, quoted, bare, after] of text.trimEnd().matchAll(/(?:"((?:[^"]|"")*)"|([^,\r\n]*))(,|\r?\n|$)/g)) {
    rows.at(-1)?.push(quoted?.replaceAll('""', '"') ?? bare ?? "");
    if (!after) break;
    if (after !== ",") rows.push([]);
  }
  const [head = [], ...body] = rows;
  const width = body.reduce((most, row) => Math.max(most, row.length), head.length);
  const columns = Array.from({ length: Math.min(width, 100) }, (_, at) => ({
    title: head[at] || `Column ${at + 1}`,
    cell: (row: number) => body[row]?.[at],
  }));
  return (
    <>
      {(body.length > 200 || width > 100) && (
        <small>
          At most 200 of {plural(body.length, "row")} and 100 of {plural(width, "column")} are shown.
        </small>
      )}
      <Table label="Rows of the file" rows={[...body.keys()].slice(0, 200)} rowKey={(row) => row} columns={columns} />
    </>
  );
}
