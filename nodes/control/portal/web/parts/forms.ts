// Hooks for forms that show their effect before they apply it.
import { useEffect, useState } from "preact/hooks";
import { send } from "../frame/api";
import { type Loaded, useLoad } from "../frame/load";
import type { Query } from "../frame/router";

/** Returns the texts of a form, and a function that gives the props which bind a `Field` to one of them. */
export function useFields<Key extends string>(initial: () => Record<Key, string>) {
  const [form, setForm] = useState(initial);
  const bind = (key: Key) => ({ value: form[key], onChange: (value: string) => setForm((old) => ({ ...old, [key]: value })) });
  return [form, bind] as const;
}

/** Like `useFields`, but a field that the user has not touched follows `present`. The third result drops all edits. */
export function useEdits<Key extends string>(present: Record<Key, string>) {
  const [edits, setEdits] = useState<Partial<Record<Key, string>>>({});
  const form: Record<Key, string> = { ...present, ...edits };
  const bind = (key: Key) => ({ value: form[key], onChange: (value: string) => setEdits((old) => ({ ...old, [key]: value })) });
  return [form, bind, () => setEdits({})] as const;
}

/** Sends a dry run once the request has stayed the same for half a second. The result never belongs to an older request. */
export function usePreview<Result>(path: string | undefined, body: unknown, query: Query): Loaded<Result> {
  const current = path && JSON.stringify([path, body, query]);
  const [settled, settle] = useState(current);
  useEffect(() => {
    const timer = setTimeout(() => settle(current), 500);
    return () => clearTimeout(timer);
  }, [current]);
  return useLoad(settled === current ? current : undefined, () => send<Result>("POST", path ?? "", body, query), { live: 15 });
}
