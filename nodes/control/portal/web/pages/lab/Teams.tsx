// The teams of a workspace, and the form that adds or removes a member.
import {
  ActionButton,
  Card,
  Confirmation,
  command,
  Empty,
  Field,
  inWorkspace,
  keyInWorkspace,
  may,
  Notice,
  Page,
  type Paged,
  route,
  type Schema,
  Sentence,
  Show,
  send,
  Table,
  useFields,
  useGet,
  useWorkspaceList,
  workspace,
  workspaceColumn,
} from "../../parts";
import { WorkspaceField } from "../cluster/shared";

type Team = Schema<"TeamView">;

export function Teams() {
  const loaded = useWorkspaceList<Team>("/teams");
  const teams = loaded.data?.items ?? [];
  const button = (label: string, team?: Team) => (
    <ActionButton
      label={label}
      look={team ? undefined : "primary"}
      needs="operator"
      workspace={team?.workspace}
      dialog={(close) => <MemberForm allTeams={teams} removesFrom={team} onClose={close} />}
    />
  );
  return (
    <Page
      title="Teams"
      about="The members of a team share its quota, budget and bookings."
      actions={loaded.data && button("Add a user to a team")}
    >
      <Card>
        <Show of={loaded}>
          {() =>
            teams.length === 0 ? (
              <Empty title="No teams" commands={["tidegate team set nlp --add ann"]} />
            ) : (
              <Table
                label="Teams"
                rows={teams}
                rowKey={keyInWorkspace}
                columns={[
                  { title: "Team", kind: "name", cell: ({ name }) => name },
                  workspaceColumn(teams),
                  { title: "Members", kind: "text", cell: ({ members }) => members.join(", ") },
                  {
                    title: "Open to",
                    minor: true,
                    cell: ({ closed }) => (closed ? "Members" : "Members, and users without a team"),
                  },
                  teams.some((team) => may("operator", team.workspace)) && {
                    title: "Actions",
                    cell: (team) => team.members.length > 0 && button("Remove a user", team),
                  },
                ]}
              />
            )
          }
        </Show>
      </Card>
    </Page>
  );
}

function describeJoining(name: string, team: string, teams: Team[], own: string[]) {
  if (own.includes(team)) return `${name} is in team ${team} already.`;
  const created = teams.some((known) => known.name === team) ? "" : `This creates the team ${team}. `;
  // The first team is the default. Unless it was chosen or comes from sign-in, it is the first by name.
  const [before] = own;
  const isByName = teams.some(
    (known) => known.name === before && known.members.includes(name) && !known.default_for?.includes(name),
  );
  const after = !before || (isByName && team < before) ? team : before;
  const change =
    before === after ? `still count for ${after}` : `will count for ${after}${before ? ` instead of ${before}` : ""}`;
  return `${created}${name} can use the quota and bookings of ${team}. Their new runs that name no team ${change}.`;
}

function MemberForm({ allTeams, removesFrom, onClose }: { allTeams: Team[]; removesFrom?: Team; onClose: () => void }) {
  const [form, bind] = useFields(() => ({
    user: removesFrom?.members[0] ?? "",
    team: removesFrom?.name ?? "",
    workspace: removesFrom?.workspace ?? workspace.value ?? "default",
  }));
  const teams = allTeams.filter((team) => team.workspace === form.workspace);
  const users = useGet<Paged<Schema<"UserView">>>("/users", {}, { live: false }).data?.items ?? [];
  const declared = teams.filter(({ members }) => members.includes(form.user)).map(({ name }) => name);
  const own = users.find(({ name }) => name === form.user)?.teams?.[form.workspace] ?? declared;
  const verb = removesFrom ? "remove" : "add";
  const isComplete = !!(form.user && form.team);
  const effect = removesFrom
    ? `${form.user} leaves team ${form.team}. Runs that they have submitted still count for it.`
    : describeJoining(form.user, form.team, teams, own);
  return (
    <Confirmation
      title={removesFrom ? `Remove a user from ${form.team}` : "Add a user to a team"}
      label={removesFrom ? "Remove" : "Add"}
      onClose={onClose}
      disabled={!isComplete}
      commands={isComplete ? [command("team", "set", form.team, `--${verb}`, form.user, ...inWorkspace(form.workspace))] : []}
      run={async () => {
        const team = await send<Team>("PUT", route`/teams/${form.team}`, { [verb]: [form.user] }, { workspace: form.workspace });
        return [`${form.user} ${removesFrom ? "has left" : "is in"} team ${team.name}`, ...(team.warnings ?? [])].join("\n");
      }}
    >
      <div class="fields">
        {removesFrom ? (
          <Field label="User" options={removesFrom.members.map((name) => [name, name])} {...bind("user")} />
        ) : (
          <>
            <WorkspaceField {...bind("workspace")} />
            <Field label="User" suggestions={users.map(({ name }) => name)} {...bind("user")} />
            <Field label="Team" suggestions={teams.map(({ name }) => name)} {...bind("team")} />
          </>
        )}
      </div>
      {isComplete && (
        <Notice>
          <Sentence text={effect} />
        </Notice>
      )}
    </Confirmation>
  );
}
