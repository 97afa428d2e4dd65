// Lazily loaded pages. They are fetched together when the first of them is opened, which keeps the initial bundle
// small.

export { Compare } from "./Compare";
export { Bookings } from "./cluster/Bookings";
export { Cost } from "./cluster/Cost";
export { Gpus } from "./cluster/Gpus";
export { Interruptions } from "./cluster/Interruptions";
export { NodePage, Nodes } from "./cluster/Nodes";
export { Planner } from "./cluster/Planner";
export { PoolPage, Pools } from "./cluster/Pools";
export { Quota } from "./cluster/Quota";
export { Share } from "./cluster/Share";
export { Data, DataAsset, Datastore } from "./Data";
export { Endpoint, Endpoints } from "./Endpoints";
export { Experiment, Experiments } from "./Experiments";
export { Results } from "./experiment/Results";
export { Notebook } from "./files/Notebook";
export { Model, Models } from "./Models";
export { Metrics, MetricsOfChildren } from "./run/Metrics";
export { Sweep } from "./run/Sweep";
export { Schedule, Schedules } from "./Schedules";
export { Submit } from "./Submit";
export { Tracked } from "./Tracked";
