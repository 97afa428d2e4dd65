import type { ComponentType } from "preact";
import { Show, useLoad } from "../parts";

/** A page of pages/later.ts, by its name there. */
export function later(page: keyof typeof import("../pages/later")): ComponentType<{ name: string }> {
  return ({ name }) => {
    const pages = useLoad(page, () => import("../pages/later"), { live: false });
    const View = pages.data?.[page];
    return <Show of={pages}>{() => View && <View name={name} />}</Show>;
  };
}
