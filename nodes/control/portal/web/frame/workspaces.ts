// Lists that cover the chosen workspace, or all of them. Many routes take only one, so they are asked once for each.
import { computed } from "@preact/signals";
import { get, type Paged, type Schema } from "./api";
import { type Loaded, type Pace, useLoad } from "./load";
import { type Query, withQuery, workspace } from "./router";
import { user } from "./session";

/** Only a role in the whole cluster lets a request cover all workspaces. Other users are always in one. */
export const isInAllWorkspaces = computed(() => !workspace.value && !!user.value?.cluster);

/** Names what a page covers, as in "Models of all workspaces". */
export const nameWorkspaces = () =>
  isInAllWorkspaces.value ? "all workspaces" : `the workspace ${workspace.value ?? "default"}`;

export async function listCoveredWorkspaces(signal?: AbortSignal): Promise<string[]> {
  if (!isInAllWorkspaces.peek()) return [workspace.peek() ?? "default"];
  const { items } = await get<Paged<Schema<"WorkspaceView">>>("/workspaces", {}, signal);
  return [...new Set(["default", ...items.map(({ name }) => name)])];
}

export type InWorkspace<Item> = Item & { workspace: string };
type WorkspaceList<Item> = {
  items: InWorkspace<Item>[];
  /** The workspaces that have a further page. */
  more: { workspace: string; cursor: string }[];
};

export function useWorkspaceList<Item>(path: string, query: Query = {}, pace?: Pace): Loaded<WorkspaceList<Item>> {
  const load = async (signal: AbortSignal) => {
    const loadPage = async (name: string) => ({ name, ...(await get<Paged<Item>>(path, { ...query, workspace: name }, signal)) });
    const pages = await Promise.all((await listCoveredWorkspaces(signal)).map(loadPage));
    return {
      items: pages.flatMap(({ name, items }) => items.map((item) => ({ ...item, workspace: name }))),
      more: pages.flatMap(({ name, next_cursor }) => (next_cursor ? [{ workspace: name, cursor: next_cursor }] : [])),
    };
  };
  return useLoad(withQuery(path, { ...query, workspace: workspace.value }), load, pace);
}

type Row = { workspace: string };

export const hasOtherWorkspaces = (rows: Row[]) => rows.some((row) => row.workspace !== (workspace.value ?? "default"));

/** The column that tells the workspaces of `rows` apart, if that is needed. */
export const workspaceColumn = (rows: Row[]) =>
  hasOtherWorkspaces(rows) && { title: "Workspace", cell: (row: Row) => row.workspace };

/** The key of a row. Names are unique only within a workspace. */
export const keyInWorkspace = (row: Row & { name: string }) => `${row.workspace}/${row.name}`;
