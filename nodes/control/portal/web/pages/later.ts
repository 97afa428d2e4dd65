// Lazily loaded pages. They are fetched together when the first of them is opened, which keeps the initial bundle
// small.

export { Compare } from "./Compare";
export { Cost } from "./cluster/Cost";
export { Interruptions } from "./cluster/Interruptions";
export { NodePage, Nodes } from "./cluster/Nodes";
export { Planner } from "./cluster/Planner";
export { PoolPage, Pools } from "./cluster/Pools";
export { Quota } from "./cluster/Quota";
export { Data, DataAsset, Datastore } from "./Data";
export { Endpoint, Endpoints } from "./Endpoints";
export { Experiment, Experiments } from "./Experiments";
export { Results } from "./experiment/Results";
export { Notebook } from "./files/Notebook";
export { Home } from "./Home";
export { Bookings } from "./lab/Bookings";
export { GpuList, Gpus } from "./lab/Gpus";
export { LabOverview } from "./lab/LabOverview";
export { Share } from "./lab/Share";
export { Teams } from "./lab/Teams";
export { Waste } from "./lab/Waste";
export { Model, Models } from "./Models";
export { Notifications } from "./Notifications";
export { Metrics, MetricsOfChildren } from "./run/Metrics";
export { Outcome } from "./run/Outcome";
export { Selection } from "./run/Selection";
export { Sweep } from "./run/Sweep";
export { Why } from "./run/Why";
export { Schedule, Schedules } from "./Schedules";
export { Submit } from "./Submit";
export { Open } from "./start/Open";
export { OwnSessions, SessionCard } from "./start/Session";
export { Start } from "./start/Start";
export { Tracked } from "./Tracked";
