// The files of a run: its outputs, artifacts and logged models in one tree.
import { Card, Choice, command, Empty, Equivalent, hasEnded, inWorkspace, param, Show, useLoad } from "../../parts";
import { Files } from "../files/Files";
import { parseIndices } from "./indices";
import { type AnyRun, chosenElement, fetchDirectories, isJob } from "./run-files";

const MAX_DELETED = 10;

export function Outputs({ run }: { run: AnyRun }) {
  const attempt = param("attempt");
  const job = isJob(run) ? run : undefined;
  const element = job && chosenElement(job);
  const found = useLoad(`${run.name} ${element} ${attempt}`, (signal) => fetchDirectories(run, attempt, signal), { live: 3 });
  const deleted = found.data?.list?.workdir?.deleted.paths.filter((path) => !path.endsWith("/")) ?? [];
  const options = [
    ...(job && element !== undefined ? ["--element", parseIndices(job).index(element)] : []),
    ...(attempt ? ["--attempt", attempt] : []),
    ...inWorkspace(run.workspace),
  ];
  const others = [...new Set([...(found.data?.list?.other_attempts ?? []), ...(attempt ? [Number(attempt)] : [])])];
  others.sort((one, other) => one - other);
  return (
    <>
      {others.length > 0 && (
        <div class="row muted">
          <Choice
            name="attempt"
            label="Attempt"
            options={[["", "Accepted attempt"], ...others.map((other): [string, string] => [`${other}`, `Attempt ${other}`])]}
          />
          {found.data?.list?.attempt && `These are the outputs of attempt ${found.data.list.attempt}.`}
        </div>
      )}
      {deleted.length > 0 && (
        <p class="muted">
          The run deleted {deleted.slice(0, MAX_DELETED).join(", ")}
          {deleted.length > MAX_DELETED && " and more"} from its copy of the project.
        </p>
      )}
      <Show of={found}>
        {({ directories }) =>
          directories.length > 0 ? (
            <Files roots={directories}>
              <Equivalent commands={[command("run", "download", run.name, ...options)]} />
            </Files>
          ) : (
            <Card>
              <Empty title={job && !hasEnded(job.state) ? "No files are stored yet" : "No files"}>
                {job && "A job keeps what it writes in its working directory, and its named outputs. "}
                Artifacts that are logged with MLflow appear here at once.
              </Empty>
            </Card>
          )
        }
      </Show>
    </>
  );
}
