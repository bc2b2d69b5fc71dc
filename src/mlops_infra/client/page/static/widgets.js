// What several views show in the same way.

import { h } from "./dom.js";
import * as format from "./format.js";
import { route, setQuery } from "./route.js";
import { connection, isStale } from "./store.js";

const ROWS_AT_FIRST = 50;
const TONES = {
  running: "active", saving: "active", finished: "good", ready: "good", failed: "bad",
  waiting: "warn", "not ready": "warn",
};
const ICONS = {
  gpus: "M6 6h12v12H6zM10 10h4v4h-4zM9 3v3M15 3v3M9 18v3M15 18v3M3 9h3M3 15h3M18 9h3M18 15h3",
  runs: "M7 4.5v15l12-7.5z",
  schedules: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 7v5l3 2",
  endpoints: "M4 5h16v6H4zM4 13h16v6H4zM7.5 8h.01M7.5 16h.01",
  usage: "M5 20v-8M12 20V4M19 20v-11",
  theme: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 3v18M12 8h7M12 12h9M12 16h7",
  outside: "M14 5h5v5M19 5l-8 8M17 14v5H5V7h5",
  download: "M12 4v11M7 11l5 5 5-5M5 20h14",
};

export function icon(name) {
  return h("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": true }, h("path", { d: ICONS[name] }));
}

// Shows what is between backticks as code, as the messages of `mlops` mean it.
export function prose(text) {
  return text.split("`").map((piece, index) => (index % 2 ? h("code", piece) : piece));
}

export function heading(title, ...tools) {
  return h("header.heading", h("h1", title), h("div.tools", tools));
}

export function section(title, note, ...content) {
  const head = h("header", h("h2", title), note && h("span.muted", note));
  return h("section", { "aria-label": title, "data-key": title }, head, content);
}

export function empty(title, advice) {
  return h("div.empty", h("strong", title), advice && h("p", prose(advice)));
}

export function notice(tone, title, ...lines) {
  const paragraphs = lines.filter(Boolean).map((line) => h("p", prose(line)));
  const role = tone === "bad" ? "alert" : null;
  return h("div.notice", { class: tone, role }, title && h("strong", prose(title)), paragraphs);
}

export function failure(error) {
  return notice("bad", error.brief, error.details, error.cause, error.remedy);
}

// Draws a part's data. A part that could not be read is never drawn as an empty one.
// `others` are further parts that `draw` uses. If one of them is out of date, so is the whole.
export function shown(part, draw, ...others) {
  if (part.data === null) {
    if (part.error) return failure(part.error);
    if (connection.isGone) return empty("This could not be read");
    return h("div.loading", part.isLate ? "The platform has not answered yet…" : "Loading…");
  }
  const [oldest] = [part, ...others].filter(isStale).sort((a, b) => a.time - b.time);
  const brief = oldest?.error?.brief ?? "The platform is slow to answer";
  const warning = oldest && !connection.isGone;
  return [
    warning && notice("warn", `${brief}. This is as of ${format.clock(oldest.time)}.`, oldest.error?.remedy),
    h("div.part", { class: oldest ? "stale" : "" }, draw(part.data)),
  ];
}

export function badge(state, exitCode) {
  const text = exitCode && state !== "stopped" ? `${state} (exit code ${exitCode})` : state;
  return h("span.badge", { class: TONES[state] ?? "" }, text);
}

export function bar(share, tone = "") {
  const width = format.percent(Math.min(Math.max(share, 0), 1));
  return h("span.bar", { class: tone, "aria-hidden": true }, h("span", { style: { width } }));
}

export function meter(share, tone) {
  return h("span.meter", bar(share, tone), h("span", format.percent(share)));
}

export function figures(...entries) {
  const items = entries.filter(Boolean).map(([label, value, note]) =>
    h("div", h("dt", label), h("dd", h("strong", value), note && h("span.muted", note))));
  return h("dl.figures", items);
}

export function facts(...entries) {
  const known = entries.filter(([, value]) => value);
  return h("dl.facts", known.map(([label, value]) => h("div", h("dt", label), h("dd", value))));
}

export function time(stamp) {
  return h("time", { datetime: stamp, title: format.moment(stamp) }, format.relative(stamp));
}

export function runLink(id, text) {
  return h("a", { href: `#/runs/${encodeURIComponent(id)}`, class: text ? "" : "mono" }, text || id);
}

let typing;

// A field whose text is `name` in the address.
export function searchField(label, name, alsoSet = {}) {
  const oninput = ({ target }) => {
    const changes = { [name]: target.value, ...alsoSet };
    clearTimeout(typing);
    typing = setTimeout(() => target.isConnected && setQuery(changes), 250);
  };
  const value = route().query[name] ?? "";
  return h("input.search", { type: "search", placeholder: label, "aria-label": label, "aria-keyshortcuts": "/", value, oninput });
}

// A column has a `title`, a function `cell`, and may have a `class` and its own `head`.
// Long tables show their first rows and a button. `name` is the entry of the address that says how many.
export function table(name, columns, rows, { key = () => null, scrolls = false } = {}) {
  const most = Number(route().query[`${name}-rows`]) || ROWS_AT_FIRST;
  const heads = columns.map((column) => column.head ?? h("th", { scope: "col", class: column.class }, column.title));
  const cells = (row) => columns.map((column) => h("td", { class: column.class, "data-title": column.title }, column.cell(row)));
  const body = rows.slice(0, most).map((row) => h("tr", { "data-key": key(row) }, cells(row)));
  const onclick = () => setQuery({ [`${name}-rows`]: most * 4 });
  return h("div.panel",
    h("div.rows", { class: scrolls ? "scrolls" : "stacks" }, h("table", h("thead", h("tr", heads)), h("tbody", body))),
    rows.length > most && h("footer", h("span.muted", `${most} of ${rows.length}`), h("button", { onclick }, "Show more")));
}
