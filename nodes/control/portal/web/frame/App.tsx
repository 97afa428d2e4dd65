// The frame around every page: navigation, workspace, user and connection status.
import { useEffect, useErrorBoundary, useState } from "preact/hooks";
import { PAGES } from "../pages";
import { Dialog, Empty, Facts, Icon, Notice, outcome, Page, Sentence, Show } from "../parts";
import { type Paged, type Schema, sessionKey } from "./api";
import { keysOff, stepRow, useKeys } from "./keys";
import { isConnected } from "./live";
import { staleSince, useGet } from "./load";
import { address, go, link, match, setParams, withQuery, workspace } from "./router";
import { SignIn } from "./SignIn";
import { may, readOnly, signOut, user } from "./session";
import { createStoredSignal } from "./stored";
import { isInAllWorkspaces } from "./workspaces";

const theme = createStoredSignal("theme");
theme.subscribe((name) => document.documentElement.setAttribute("data-theme", name));

const LISTED = PAGES.flatMap(({ path, nav }) => (nav ? [{ path, ...nav }] : []));
const TABS = PAGES.flatMap(({ path, tab }) => (tab ? [{ path, ...tab }] : []));

/** Returns the path of the menu entry under which a page is. */
const findSection = (path: string) => TABS.find((tab) => tab.path === path)?.of ?? path;

export function App({ refusal }: { refusal?: string }) {
  return sessionKey.value ? <SignedIn key={sessionKey.value} /> : <SignIn refusal={refusal} />;
}

function SignedIn() {
  const me = useGet<Schema<"UserView">>("/whoami", {}, { live: 60 });
  const [isMenuOpen, setMenuOpen] = useState(false);
  const path = address.value.pathname;
  user.value = me.data;
  useEffect(() => setMenuOpen(false), [path]);
  // Without a workspace, names resolve in `default`. If this user cannot read `default`, switch to their first
  // workspace.
  const home = me.data && !workspace.value && !may("reader", "default") ? Object.keys(me.data.workspaces)[0] : undefined;
  useEffect(() => {
    if (home) setParams({ workspace: home }, { replace: true });
  }, [home]);
  return (
    <div class="app">
      <button type="button" class="skip" onClick={() => document.querySelector("h1")?.focus()}>
        Skip to content
      </button>
      <header class="side" data-open={isMenuOpen}>
        <div class="row spread">
          <a class="brand" href={link("/")}>
            <img src="/assets/icon.svg" alt="" width="26" height="26" />
            Tidegate
          </a>
          <button
            type="button"
            class="plain menu"
            aria-label="Menu"
            aria-expanded={isMenuOpen}
            onClick={() => setMenuOpen(!isMenuOpen)}
          >
            <Icon name="menu" />
          </button>
        </div>
        <Navigation path={path} />
        <Settings />
      </header>
      <main>
        {staleSince.value && (
          <Notice tone="warn">
            The server is not responding. This is as of {new Date(staleSince.value).toLocaleTimeString()}; trying again.
          </Notice>
        )}
        {outcome.value && (
          <div class="outcome">
            <Notice tone={outcome.value.tone}>
              <Sentence text={outcome.value.text} />
            </Notice>
            <button type="button" class="plain" aria-label="Dismiss" onClick={() => (outcome.value = undefined)}>
              <Icon name="close" />
            </button>
          </div>
        )}
        <SectionTabs path={path} />
        <Show of={me}>{() => !home && <Routed key={`${path} ${workspace.value}`} path={path} />}</Show>
      </main>
    </div>
  );
}

function SectionTabs({ path }: { path: string }) {
  const pages = [...LISTED, ...TABS].filter((page) => findSection(page.path) === findSection(path));
  return pages.length < 2 ? null : (
    <nav class="tabs" aria-label="Related pages">
      {pages.map((page) => (
        <a key={page.path} href={link(page.path)} aria-current={page.path === path ? "page" : undefined}>
          {page.title}
        </a>
      ))}
    </nav>
  );
}

function Routed({ path }: { path: string }) {
  const [fault] = useErrorBoundary((thrown) => reportError(thrown));
  if (fault) {
    return (
      <Page title="Something went wrong">
        <Notice tone="bad">{String(fault)}. Reload the page. If the server was upgraded, that fetches the new portal.</Notice>
      </Page>
    );
  }
  for (const { path: pattern, view: View } of PAGES) {
    const found = match(pattern, path);
    if (found) return <View name={found.name} />;
  }
  return (
    <Page title="No such page">
      <Empty title="There is nothing at this address">
        <a href={link("/")}>Go to the overview</a>
      </Empty>
    </Page>
  );
}

function Navigation({ path }: { path: string }) {
  const workspaces = useGet<Paged<Schema<"WorkspaceView">>>("/workspaces", {}, { live: 30 }).data?.items ?? [];
  const names = [...new Set([...workspaces.map(({ name }) => name), ...(workspace.value ? [workspace.value] : [])])];
  const top = `/${path.split("/")[1]}`;
  // The current item may not exist in another workspace, so switching opens its list page, or else the overview.
  const list = [...LISTED, ...TABS].some((page) => page.path === top) ? top : "/";
  return (
    <nav aria-label="Pages">
      {(names.length > 1 || workspace.value) && (
        <select
          aria-label="Workspace"
          value={isInAllWorkspaces.value ? "" : (workspace.value ?? "default")}
          onChange={(event) => go(withQuery(list, { workspace: event.currentTarget.value }))}
        >
          {user.value?.cluster && <option value="">All workspaces</option>}
          {names.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
      )}
      {["Work", "Assets", "Cluster"].map((group) => (
        <div key={group}>
          <p class="group">{group}</p>
          {LISTED.filter((page) => page.group === group).map((page) => (
            <a key={page.path} href={link(page.path)} aria-current={page.path === findSection(top) ? "page" : undefined}>
              <Icon name={page.icon} />
              {page.title}
            </a>
          ))}
        </div>
      ))}
    </nav>
  );
}

function Settings() {
  const [isHelpOpen, setHelpOpen] = useState(false);
  const withShortcut = [...LISTED, ...TABS].filter((page) => page.key);
  useKeys({
    ...Object.fromEntries(withShortcut.map((page) => [`g ${page.key}`, () => go(link(page.path))])),
    "/": () => document.querySelector<HTMLElement>("main [type=search]")?.focus(),
    "?": () => setHelpOpen(true),
    j: () => stepRow(1),
    k: () => stepRow(-1),
    J: () => stepRow(1, true),
    K: () => stepRow(-1, true),
  });
  const keys = [
    ...withShortcut.map((page) => [`g ${page.key}`, page.title]),
    ["/", "Search on this page"],
    ["j k", "Next and previous row; with Shift, select them"],
    ["f n N", "In a log: follow, next and previous match"],
  ];
  return (
    <div class="settings">
      <nav aria-label="Account">
        <a href={link("/notifications")} aria-current={address.value.pathname === "/notifications" ? "page" : undefined}>
          <Icon name="bell" />
          Notifications
        </a>
      </nav>
      <p class="who">
        <span class="clip">{user.value?.name}</span>
        {readOnly.value && <span class="tag">read-only</span>}
        <span class="live" data-tone={isConnected.value ? "good" : "warn"}>
          {isConnected.value ? "Live" : "Offline"}
        </span>
      </p>
      <div class="row">
        <select aria-label="Theme" value={theme.value} onChange={(event) => (theme.value = event.currentTarget.value)}>
          <option value="">System</option>
          <option value="light">Light</option>
          <option value="dark">Dark</option>
        </select>
        <button
          type="button"
          class="plain"
          aria-label="Keyboard shortcuts"
          title="Keyboard shortcuts"
          onClick={() => setHelpOpen(true)}
        >
          <Icon name="keys" />
        </button>
        <button type="button" class="plain" aria-label="Sign out" title="Sign out" onClick={signOut}>
          <Icon name="leave" />
        </button>
      </div>
      {isHelpOpen && (
        <Dialog title="Keyboard shortcuts" onClose={() => setHelpOpen(false)}>
          <Facts items={keys.map(([key, what]) => [what ?? "", <kbd key={key}>{key}</kbd>])} />
          <label class="row">
            <input type="checkbox" checked={!keysOff.value} onChange={() => (keysOff.value = keysOff.value ? "" : "yes")} />
            Enable shortcuts
          </label>
        </Dialog>
      )}
    </div>
  );
}
