// Every page. To add one, write its file in pages/ and add a line here.
import type { ComponentType } from "preact";
import { later } from "./frame/later";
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
    view: later("Experiments"),
    nav: { title: "Experiments", group: "Work", icon: "experiment", key: "x" },
  },
  { path: "/experiments/:name", view: later("Experiment") },
  { path: "/compare", view: later("Compare"), nav: { title: "Compare", group: "Work", icon: "compare" } },
  { path: "/submit", view: later("Submit") },
  { path: "/schedules", view: later("Schedules"), nav: { title: "Schedules", group: "Work", icon: "wait", key: "s" } },
  { path: "/schedules/:name", view: later("Schedule") },
  // Assets
  { path: "/data", view: later("Data"), nav: { title: "Data", group: "Assets", icon: "data", key: "d" } },
  { path: "/data/:name", view: later("DataAsset") },
  { path: "/datastores/:name", view: later("Datastore") },
  { path: "/models", view: later("Models"), nav: { title: "Models", group: "Assets", icon: "model", key: "m" } },
  { path: "/models/:name", view: later("Model") },
  { path: "/endpoints", view: later("Endpoints"), nav: { title: "Endpoints", group: "Assets", icon: "endpoint", key: "e" } },
  { path: "/endpoints/:name", view: later("Endpoint") },
  // Cluster
  { path: "/pools", view: later("Pools"), nav: { title: "Pools", group: "Cluster", icon: "pools", key: "p" } },
  { path: "/pools/:name", view: later("PoolPage") },
  { path: "/nodes", view: later("Nodes"), nav: { title: "Nodes", group: "Cluster", icon: "nodes", key: "n" } },
  { path: "/nodes/:name", view: later("NodePage") },
  { path: "/quota", view: later("Quota"), nav: { title: "Quota", group: "Cluster", icon: "quota", key: "q" } },
  { path: "/interruptions", view: later("Interruptions"), nav: { title: "Interruptions", group: "Cluster", icon: "bolt" } },
  { path: "/cost", view: later("Cost"), nav: { title: "Cost", group: "Cluster", icon: "cost", key: "c" } },
  { path: "/planner", view: later("Planner"), nav: { title: "Planner", group: "Cluster", icon: "planner" } },
];
