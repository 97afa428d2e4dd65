// The route table of all pages. To add a page, create its file in pages/ and add a line here.
import type { ComponentType } from "preact";
import { lazyView } from "./frame/later";
import { Now } from "./pages/Now";
import { Run } from "./pages/Run";
import { Runs } from "./pages/Runs";
import type { IconName } from "./parts";

type Entry = {
  /** `:name` stands for one part of the path, which the view gets as `name`. */
  path: string;
  view: ComponentType<{ name: string }>;
  /** Its place in the navigation. `key` is the letter after `g`. */
  nav?: { title: string; group: "Work" | "Assets" | "Cluster"; icon: IconName; key?: string };
  /** Makes the page a tab of the menu entry whose path is `of`. */
  tab?: { title: string; of: string; key?: string };
};

export const PAGES: Entry[] = [
  // Work
  { path: "/", view: Now, nav: { title: "Overview", group: "Work", icon: "now", key: "h" } },
  { path: "/start", view: lazyView("Start"), nav: { title: "Start work", group: "Work", icon: "plus" } },
  { path: "/runs", view: Runs, nav: { title: "Runs", group: "Work", icon: "runs", key: "r" } },
  { path: "/runs/:name", view: Run },
  { path: "/runs/:name/open", view: lazyView("Open") },
  { path: "/notifications", view: lazyView("Notifications") },
  {
    path: "/experiments",
    view: lazyView("Experiments"),
    nav: { title: "Experiments", group: "Work", icon: "experiment", key: "x" },
  },
  { path: "/experiments/:name", view: lazyView("Experiment") },
  { path: "/compare", view: lazyView("Compare") },
  { path: "/submit", view: lazyView("Submit") },
  { path: "/schedules", view: lazyView("Schedules"), nav: { title: "Schedules", group: "Work", icon: "wait", key: "s" } },
  { path: "/schedules/:name", view: lazyView("Schedule") },
  // Assets
  { path: "/home", view: lazyView("Home"), nav: { title: "Your home", group: "Assets", icon: "folder" } },
  { path: "/data", view: lazyView("Data"), nav: { title: "Data", group: "Assets", icon: "data", key: "d" } },
  { path: "/data/:name", view: lazyView("DataAsset") },
  { path: "/datastores/:name", view: lazyView("Datastore") },
  { path: "/models", view: lazyView("Models"), nav: { title: "Models", group: "Assets", icon: "model", key: "m" } },
  { path: "/models/:name", view: lazyView("Model") },
  { path: "/endpoints", view: lazyView("Endpoints"), nav: { title: "Endpoints", group: "Assets", icon: "endpoint", key: "e" } },
  { path: "/endpoints/:name", view: lazyView("Endpoint") },
  // Cluster
  { path: "/gpus", view: lazyView("Gpus"), nav: { title: "GPUs", group: "Cluster", icon: "chip" } },
  { path: "/gpu-list", view: lazyView("GpuList"), tab: { title: "List", of: "/gpus" } },
  { path: "/bookings", view: lazyView("Bookings"), tab: { title: "Bookings", of: "/gpus" } },
  { path: "/waste", view: lazyView("Waste"), tab: { title: "Waste", of: "/gpus" } },
  { path: "/pools", view: lazyView("Pools"), nav: { title: "Pools", group: "Cluster", icon: "pools", key: "p" } },
  { path: "/pools/:name", view: lazyView("PoolPage") },
  { path: "/nodes", view: lazyView("Nodes"), tab: { title: "Nodes", of: "/pools", key: "n" } },
  { path: "/nodes/:name", view: lazyView("NodePage") },
  { path: "/interruptions", view: lazyView("Interruptions"), tab: { title: "Interruptions", of: "/pools" } },
  { path: "/quota", view: lazyView("Quota"), nav: { title: "Quota", group: "Cluster", icon: "quota", key: "q" } },
  { path: "/share", view: lazyView("Share"), tab: { title: "Share", of: "/quota" } },
  { path: "/teams", view: lazyView("Teams"), tab: { title: "Teams", of: "/quota" } },
  { path: "/cost", view: lazyView("Cost"), nav: { title: "Cost", group: "Cluster", icon: "cost", key: "c" } },
  { path: "/planner", view: lazyView("Planner"), tab: { title: "Planner", of: "/cost" } },
];
