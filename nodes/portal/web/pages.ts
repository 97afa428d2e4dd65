// Every page. To add one, write its file in pages/ and add a line here.
import type { ComponentType } from "preact";
import { Data, DataAsset, Datastore } from "./pages/Data";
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
  // Assets
  { path: "/data", view: Data, nav: { title: "Data", group: "Assets", icon: "data", key: "d" } },
  { path: "/data/:name", view: DataAsset },
  { path: "/datastores/:name", view: Datastore },
  // Cluster
];
