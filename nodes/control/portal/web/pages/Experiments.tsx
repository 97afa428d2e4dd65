// The list of experiments, and the page of a single experiment.
import {
  Card,
  count,
  Empty,
  escapeInvisible,
  type InWorkspace,
  isInAllWorkspaces,
  keyInWorkspace,
  link,
  nameWorkspaces,
  Page,
  Pager,
  param,
  Redirect,
  route,
  type Schema,
  Search,
  Show,
  Table,
  Time,
  useWorkspaceList,
  workspaceColumn,
} from "../parts";
import { Results } from "./experiment/Results";

type ExperimentRow = InWorkspace<Schema<"ExperimentView">>;

const experimentLink = ({ name, workspace }: ExperimentRow) => link(route`/experiments/${name}`, { workspace });

/** Lists the experiments. MLflow's links have the parameter `id`, which redirects to that experiment. */
export function Experiments() {
  const query = { id: param("id"), text: param("text"), cursor: param("cursor") };
  const experiments = useWorkspaceList<ExperimentRow>("/experiments", query, { live: 10 });
  const first = experiments.data?.items[0];
  if (query.id && first) return <Redirect to={experimentLink(first)} />;
  const allRuns = (
    <a class="button" href={link("/runs", { tab: "metrics" })}>
      View all runs
    </a>
  );
  return (
    <Page title="Experiments" about={`Jobs and MLflow runs in ${nameWorkspaces()}`} actions={allRuns}>
      <div class="row filters">
        <Search name="text" label="Search by name" />
      </div>
      <Show of={experiments}>
        {({ items, more }) => (
          <>
            <Card>
              {items.length === 0 ? (
                <NoExperiments isFiltered={!!(query.id || query.text)} />
              ) : (
                <Table
                  label="Experiments"
                  rows={items}
                  rowKey={keyInWorkspace}
                  columns={[
                    {
                      title: "Experiment",
                      kind: "text",
                      cell: (row) => <a href={experimentLink(row)}>{escapeInvisible(row.name)}</a>,
                    },
                    workspaceColumn(items),
                    { title: "Runs", kind: "number", cell: ({ runs }) => count(runs) },
                    { title: "Latest run", kind: "number", cell: (row) => <Time at={row.last_run_at} /> },
                  ]}
                />
              )}
            </Card>
            {isInAllWorkspaces.value ? (
              <div class="pager">
                {more.map((next) => (
                  <a key={next.workspace} class="button" href={link("/experiments", { ...next, text: query.text })}>
                    Next page of {next.workspace}
                  </a>
                ))}
              </div>
            ) : (
              <Pager shown={items.length} next={more[0]?.cursor} />
            )}
          </>
        )}
      </Show>
    </Page>
  );
}

function NoExperiments({ isFiltered }: { isFiltered: boolean }) {
  return isFiltered ? (
    <Empty title={`No such experiment in ${nameWorkspaces()}`}>
      <a href={link("/experiments")}>View all experiments</a>
    </Empty>
  ) : (
    <Empty title="No experiments yet" commands={["tidegate submit --experiment first -- python3 train.py"]}>
      An experiment groups runs. Name it when you submit a job, or with <code>mlflow.set_experiment</code>.
    </Empty>
  );
}

export function Experiment({ name }: { name: string }) {
  const jobs = (
    <a class="button" href={link("/runs", { experiment: name, tab: "jobs" })}>
      View jobs
    </a>
  );
  return (
    <Page title={name} above={[["Experiments", "/experiments"]]} actions={jobs}>
      <Results experiment={name} />
    </Page>
  );
}
