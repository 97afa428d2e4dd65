// A file tree, next to a preview of the file that the URL parameter `file` names.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import {
  bytes,
  Card,
  count,
  Empty,
  escapeInvisible,
  get,
  Icon,
  linkWithParams,
  param,
  plural,
  type Query,
  Show,
  useLoad,
  withQuery,
} from "../../parts";
import { Preview } from "./Preview";

export type FileEntry = { path: string; kind: "dir" | { file?: { size: number }; symlink?: { target: string } } };

/** A directory at the top of the tree. */
export type FileRoot = {
  /** The prefix of the parameter `file` for files in this directory. */
  key: string;
  title: string;
  /** The route of the API that lists it, with a final slash. The path of a file is appended. */
  path: string;
  query: Query;
  /** The listing and the preview are fetched again when this value changes. */
  version: string;
};

const PAGE_SIZE = 1000;

export const encodePath = (path: string) => path.split("/").map(encodeURIComponent).join("/");

export function Files({ roots, children }: { roots: FileRoot[]; children?: ComponentChildren }) {
  const file = param("file") ?? "";
  // Reject `..`, which the browser would resolve. Otherwise a link could make the preview request any route with the
  // user's session key.
  const leavesRoot = file.split("/").includes("..");
  const root = leavesRoot ? undefined : roots.find(({ key }) => file.startsWith(`${key}/`));
  // On a narrow screen the preview is below the list, where choosing a file would seem to do nothing.
  const panes = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const preview = panes.current?.lastElementChild;
    if (root && preview && preview.getBoundingClientRect().top > innerHeight * 0.8) preview.scrollIntoView();
  }, [file]);
  return (
    <div class="with-tree" ref={panes}>
      <Card>
        <div class="stack tree">
          {roots.map((shown) => (
            <Root key={shown.key} root={shown} />
          ))}
        </div>
        {children}
      </Card>
      {root ? (
        <Preview
          name={file.split("/").at(-1) ?? ""}
          path={root.path + encodePath(file.slice(root.key.length + 1))}
          query={root.query}
          version={root.version}
        />
      ) : (
        <Card>
          <Empty title="Select a file to preview it" />
        </Card>
      )}
    </div>
  );
}

function Root({ root: { key, title, path, query, version } }: { root: FileRoot }) {
  const entries = useLoad(`${withQuery(path, query)} ${version}`, (signal) => get<FileEntry[]>(path, query, signal), {
    live: false,
  });
  const sizes = entries.data?.flatMap(({ kind }) => (kind !== "dir" && kind.file ? [kind.file.size] : []));
  return (
    <div>
      <div class="row spread">
        <h2>{escapeInvisible(title)}</h2>
        {sizes && (
          <small>
            {plural(sizes.length, "file")}, {bytes(sizes.reduce((sum, size) => sum + size, 0))}
          </small>
        )}
      </div>
      <Show of={entries}>{(all) => <Directory entries={all} prefix="" root={key} />}</Show>
    </div>
  );
}

function Directory({ entries, prefix, root }: { entries: FileEntry[]; prefix: string; root: string }) {
  const [limit, setLimit] = useState(PAGE_SIZE);
  const [toggled, setToggled] = useState<Record<string, boolean>>({});
  const own = entries
    .filter(({ path }) => !path.includes("/", prefix.length))
    .sort((a, b) => Number(b.kind === "dir") - Number(a.kind === "dir"));
  const item = ({ path, kind }: FileEntry) => {
    const name = escapeInvisible(path.slice(prefix.length));
    const whole = `${root}/${path}`;
    if (kind === "dir") {
      const isOpen = toggled[whole] ?? (!prefix || !!param("file")?.startsWith(`${whole}/`));
      return (
        <>
          <button type="button" class="plain" aria-expanded={isOpen} onClick={() => setToggled({ ...toggled, [whole]: !isOpen })}>
            <Icon name="folder" /> {name}
          </button>
          {isOpen && (
            <Directory entries={entries.filter((entry) => entry.path.startsWith(`${path}/`))} prefix={`${path}/`} root={root} />
          )}
        </>
      );
    }
    if (!kind.file)
      return (
        <span>
          {name} → {escapeInvisible(kind.symlink?.target ?? "")}
        </span>
      );
    return (
      <a href={linkWithParams({ file: whole })} aria-current={param("file") === whole ? "true" : undefined}>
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
          <button type="button" onClick={() => setLimit(limit + PAGE_SIZE)}>
            Show more of {count(own.length)}
          </button>
        </li>
      )}
    </ul>
  );
}
