// Components for page layout.
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { link, linkWithParams } from "../frame/router";
import type { Tone } from "./badges";
import { escapeInvisible } from "./format";

type PageProps = {
  title: string;
  /** A line below the title. */
  about?: ComponentChildren;
  /** Titles and paths of the pages above this one. */
  above?: [string, string][];
  badge?: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
};

export function Page({ title, about, above, badge, actions, children }: PageProps) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    document.title = `${escapeInvisible(title)} · Tidegate`;
  }, [title]);
  // Focus the heading, so that screen readers announce the new page.
  useEffect(() => heading.current?.focus({ preventScroll: true }), []);
  return (
    <>
      <div class="page-head">
        <div>
          {above && (
            <nav class="above" aria-label="Breadcrumb">
              {above.map(([text, path]) => (
                <a key={path} href={link(path)}>
                  {text}
                </a>
              ))}
            </nav>
          )}
          <div class="row">
            <h1 ref={heading} tabIndex={-1}>
              {escapeInvisible(title)}
            </h1>
            {badge}
          </div>
          {about && <p class="muted">{about}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </div>
      {children}
    </>
  );
}

/** A part of a page. A table or a list directly inside reaches its edges. */
export function Card({ title, actions, children }: { title?: string; actions?: ComponentChildren; children: ComponentChildren }) {
  return (
    <section class="card">
      {(title || actions) && (
        <div class="card-head">
          {title && <h2>{escapeInvisible(title)}</h2>}
          {actions && <div class="row">{actions}</div>}
        </div>
      )}
      {children}
    </section>
  );
}

type StatProps = { label: string; value: ComponentChildren; note?: ComponentChildren; href?: string; tone?: Tone };

/** One large number. Several stand in `<div class="stats">`. */
export function Stat({ label, value, note, href, tone }: StatProps) {
  const Tag = href ? "a" : "div";
  return (
    <Tag class="stat" href={href} data-tone={tone}>
      <span class="muted">{label}</span>
      <strong>{value}</strong>
      {note && <small>{note}</small>}
    </Tag>
  );
}

/** Names with values. Those without a value are left out. */
export function Facts({ items }: { items: [string, ComponentChildren][] }) {
  return (
    <dl class="facts">
      {items
        .filter(([, value]) => value || value === 0)
        .map(([name, value]) => (
          <div key={name}>
            <dt>{escapeInvisible(name)}</dt>
            <dd>{typeof value === "string" ? escapeInvisible(value) : value}</dd>
          </div>
        ))}
    </dl>
  );
}

/** Links that set `tab` in the address. Each tab opens at the first page of its own list, and with the accepted attempt. */
export function Tabs({ tabs, current }: { tabs: [key: string, title: string][]; current: string }) {
  return (
    <nav class="tabs" aria-label="Tabs">
      {tabs.map(([key, title]) => (
        <a
          key={key}
          href={linkWithParams({ tab: key, cursor: undefined, attempt: undefined })}
          aria-current={key === current ? "true" : undefined}
        >
          {title}
        </a>
      ))}
    </nav>
  );
}
