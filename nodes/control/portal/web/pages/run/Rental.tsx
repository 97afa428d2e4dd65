// The card with the VM of a run, its price, and what the run has cost and saved.
import { Card, duration, Facts, hourly, money, plural, type Schema } from "../../parts";

type Run = Schema<"RunDetails">;

export function Rental({ run }: { run: Run }) {
  const { vm, cost, max_price } = run;
  if (!vm && !cost && max_price == null) return null;
  const amount = (dollars?: number) => !!dollars && money(dollars);
  const hasNoPrice = cost?.total === 0 && cost.vm_seconds >= 1;
  const total = cost && `${money(cost.total)}${run.count > 1 ? " for all elements" : ""}`;
  return (
    <Card title="VM and cost">
      <Facts
        items={[
          ["Size", vm?.size],
          ["Tier", vm && (vm.tier === "low_priority" ? "Spot (low-priority)" : "Dedicated")],
          ["Account", vm && (vm.account ?? "None: the VM is imitated, and not billed")],
          ["Zone", vm?.zone],
          ["Price", vm && describePrice(vm)],
          ["Highest price", max_price != null && `${hourly(max_price)} an hour`],
          ["Moves", describeMoves(run)],
          ["Cost", hasNoPrice ? "Unknown: its VM size has no price" : total],
          ["Of that, lost", amount(cost?.lost)],
          ["Spot saved", amount(cost?.spot_saving)],
          ["Merges saved", amount(cost?.merge_saving)],
        ]}
      />
    </Card>
  );
}

function describePrice({ hourly_price: whole, hourly_part: part }: Schema<"RunVmView">): string {
  if (whole == null || part == null) return "Unknown";
  return `${hourly(part)}${part < whole ? ` of the VM's ${hourly(whole)}` : ""} an hour`;
}

function describeMoves({ dedicated_after: evictions, dedicated_after_seconds: wait, resumes, vm }: Run): string {
  const after = evictions != null ? plural(evictions, "eviction") : wait != null && `a wait of ${duration(wait)}`;
  const moves = [after && `to a dedicated VM after ${after}`, resumes && vm && "to a cheaper VM at a save"];
  return moves.filter(Boolean).join("; ");
}
