// What a user should know before starting work, beyond the forecast: a missing step of the set-up, and borrowed GPUs.
import { type Paged, plural, type Schema, useGet, user, Warnings, workspace } from "../../parts";
import { useNotebooks } from "./OpenLinks";

type Pool = Schema<"PoolView">;
type Props = { pool?: Pool; gpus: number; isSession: boolean };

function describeBorrowing(gpus: number, pool: Pool, quotas: Schema<"RunQuotaView">[]) {
  const ownTeams = user.value?.teams?.[pool.workspace] ?? [];
  const guarantees = quotas.filter(
    (quota) => quota.team && quota.unit.startsWith("gpus") && quota.allowance?.nominal && (quota.pool ?? pool.name) === pool.name,
  );
  const unused = guarantees
    .filter((quota) => ownTeams.includes(quota.team ?? ""))
    .map((quota) => (quota.allowance?.nominal ?? 0) - quota.used);
  const left = Math.max(0, ...unused);
  if (gpus <= left || guarantees.every((quota) => ownTeams.includes(quota.team ?? ""))) return [];
  return [
    `This session would borrow GPUs, because your guarantee has ${plural(left, "GPU")} left. If another team takes them back, the session restarts later with its saved files, but without its kernels and shells.`,
  ];
}

export function Cautions({ pool, gpus, isSession }: Props) {
  const missingStep = useNotebooks().data?.missing_step;
  const scope = { workspace: workspace.value ?? "default" };
  const quotas = useGet<Paged<Schema<"RunQuotaView">>>("/run-quotas", scope, { live: 10 }).data?.items ?? [];
  const texts = [
    ...(isSession && missingStep ? [missingStep] : []),
    ...(pool && isSession ? describeBorrowing(gpus, pool, quotas) : []),
  ];
  return <Warnings texts={texts} />;
}
