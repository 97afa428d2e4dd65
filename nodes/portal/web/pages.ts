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
};

export const PAGES: Entry[] = [
  // Work
  { path: "/", view: Now, nav: { title: "Overview", group: "Work", icon: "now", key: "h" } },
  { path: "/runs", view: Runs, nav: { title: "Runs", group: "Work", icon: "runs", key: "r" } },
  { path: "/runs/:name", view: Run },
  {
    path: "/experiments",
    view: lazyView("Experiments"),
    nav: { title: "Experiments", group: "Work", icon: "experiment", key: "x" },
  },
  { path: "/experiments/:name", view: lazyView("Experiment") },
  { path: "/compare", view: lazyView("Compare"), nav: { title: "Compare", group: "Work", icon: "compare" } },
  { path: "/submit", view: lazyView("Submit") },
  { path: "/schedules", view: lazyView("Schedules"), nav: { title: "Schedules", group: "Work", icon: "wait", key: "s" } },
  { path: "/schedules/:name", view: lazyView("Schedule") },
  // Assets
  { path: "/data", view: lazyView("Data"), nav: { title: "Data", group: "Assets", icon: "data", key: "d" } },
  { path: "/data/:name", view: lazyView("DataAsset") },
  { path: "/datastores/:name", view: lazyView("Datastore") },
  { path: "/models", view: lazyView("Models"), nav: { title: "Models", group: "Assets", icon: "model", key: "m" } },
  { path: "/models/:name", view: lazyView("Model") },
  { path: "/endpoints", view: lazyView("Endpoints"), nav: { title: "Endpoints", group: "Assets", icon: "endpoint", key: "e" } },
  { path: "/endpoints/:name", view: lazyView("Endpoint") },
  // Cluster
  { path: "/pools", view: lazyView("Pools"), nav: { title: "Pools", group: "Cluster", icon: "pools", key: "p" } },
  { path: "/pools/:name", view: lazyView("PoolPage") },
  { path: "/nodes", view: lazyView("Nodes"), nav: { title: "Nodes", group: "Cluster", icon: "nodes", key: "n" } },
  { path: "/nodes/:name", view: lazyView("NodePage") },
  { path: "/gpus", view: lazyView("Gpus"), nav: { title: "GPUs", group: "Cluster", icon: "chip" } },
  { path: "/quota", view: lazyView("Quota"), nav: { title: "Quota", group: "Cluster", icon: "quota", key: "q" } },
  { path: "/bookings", view: lazyView("Bookings"), nav: { title: "Bookings", group: "Cluster", icon: "calendar" } },
  { path: "/share", view: lazyView("Share"), nav: { title: "Share", group: "Cluster", icon: "people" } },
  { path: "/interruptions", view: lazyView("Interruptions"), nav: { title: "Interruptions", group: "Cluster", icon: "bolt" } },
  { path: "/cost", view: lazyView("Cost"), nav: { title: "Cost", group: "Cluster", icon: "cost", key: "c" } },
  { path: "/planner", view: lazyView("Planner"), nav: { title: "Planner", group: "Cluster", icon: "planner" } },
];
