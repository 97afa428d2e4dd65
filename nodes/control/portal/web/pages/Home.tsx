// The page that shows and downloads the files of the user's home, which needs no session.
import {
  Card,
  command,
  download,
  Empty,
  Equivalent,
  Icon,
  inWorkspace,
  link,
  Page,
  reportFailure,
  type Schema,
  Show,
  useGet,
  Warnings,
  workspace,
} from "../parts";
import { Files } from "./files/Files";
import { formatUse } from "./start/Files";

export function Home() {
  const scope = { workspace: workspace.value ?? "default" };
  const home = useGet<Schema<"HomeView">>("/home", scope, { live: 10, every: 30 });
  const hasFiles = !!home.data?.files && !home.data.unix_user && !home.data.begins_with;
  const actions = hasFiles && (
    <button type="button" onClick={() => download("/home/archive", scope, "home.tar").catch(reportFailure)}>
      <Icon name="download" /> Download all
    </button>
  );
  return (
    <Page
      title="Your home"
      about={`What your sessions in the workspace ${scope.workspace} have stored${hasFiles && home.data ? `: ${formatUse(home.data)}` : ""}.`}
      actions={actions}
    >
      <Warnings texts={home.data?.notes} />
      <Show of={home}>{(found) => (hasFiles ? <HomeFiles home={found} /> : <NoFiles home={found} />)}</Show>
    </Page>
  );
}

function HomeFiles({ home }: { home: Schema<"HomeView"> }) {
  const { workspace } = home;
  const stored = useGet<Schema<"OutputView">>("/home/files", { workspace }, { live: 10, every: 30 });
  return (
    <Show of={stored}>
      {({ tree }) => (
        <Files roots={[{ key: "home", title: "Files", path: "/home/files/", query: { workspace }, version: tree }]}>
          <Equivalent commands={[command("home", "download", ...inWorkspace(workspace))]} />
        </Files>
      )}
    </Show>
  );
}

function NoFiles({ home: { unix_user, begins_with } }: { home: Schema<"HomeView"> }) {
  return (
    <Card>
      {unix_user ? (
        <Empty title="Your home is not stored here">
          Your sessions work in the Unix home of {unix_user} on the lab's machines.
        </Empty>
      ) : (
        <Empty title="Your home is empty">
          {begins_with
            ? `With your next session, it begins with the files of ${begins_with}. `
            : "It keeps the files of your sessions. "}
          <a href={link("/start")}>Start work</a>
        </Empty>
      )}
    </Card>
  );
}
