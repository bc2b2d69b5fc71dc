// The active runs as `mlops ps` lists them, and the ended ones page by page.

import { h } from "./dom.js";
import * as format from "./format.js";
import { route, withQuery } from "./route.js";
import { stopButton } from "./stop.js";
import { use } from "./store.js";
import { badge, empty, heading, meter, runLink, searchField, section, shown, table, time } from "./widgets.js";

const COLUMNS = [
  { title: "Run", class: "wide lead", cell: description },
  { title: "State", cell: (run) => badge(run.state, run.exit_code) },
  { title: "Person", cell: (run) => run.person },
  { title: "GPUs", class: "number", cell: (run) => run.gpus || "" },
];
const SUBMITTED = { title: "Submitted", cell: (run) => time(run.submitted) };

let listAddress = "#/runs";

// Returns the address of the list as it was last seen, with its search and its page.
export function lastList() {
  return listAddress;
}

export function runsView() {
  listAddress = withQuery({});
  const { q = "", cursor = "" } = route().query;
  const text = q.trim();
  const history = use("history", { query: { q: text, cursor }, seconds: 6 });
  return [
    heading("Runs", searchField("Search by id, name, person or command", "q", { cursor: "" })),
    !cursor && section("Active", null, shown(use("runs"), (data) => activeTable(data, text))),
    section("Ended", null, shown(history, (data) => endedTable(data, text, cursor))),
  ];
}

export function titleOf(run) {
  return run.endpoint || run.name;
}

export function gpuLoad(run) {
  if (run.gpu_load === null) return null;
  return meter(run.gpu_load, run.is_idle ? "warn" : "");
}

function description(run) {
  const reason = run.reason.split("\n")[0];
  return [
    h("div.title", runLink(run.id, titleOf(run)), titleOf(run) && h("span.mono.muted", run.id),
      run.kind !== "run" && h("span.tag", run.kind), run.parent && h("span.muted", "from ", runLink(run.parent))),
    h("div.command", { title: run.work }, run.work),
    reason && h("div.reason", { class: run.is_idle ? "warn" : "" }, reason),
  ];
}

function matches(run, text) {
  return [run.id, run.name, run.endpoint, run.person, run.command].some((field) => field.toLowerCase().includes(text.toLowerCase()));
}

function activeTable({ runs, in_sweeps }, text) {
  const found = text ? [...runs, ...in_sweeps].filter((run) => matches(run, text)) : runs;
  if (!found.length) {
    return text ? empty("No active run matches") : empty("Nothing is running", "Start a run in your project: `mlops run -- python train.py`");
  }
  return table("active", [
    ...COLUMNS,
    { title: "GPU load", cell: gpuLoad },
    SUBMITTED,
    { title: "", class: "action", cell: stopButton },
  ], found.toReversed(), { key: (run) => run.id });
}

function endedTable({ runs, older }, text, cursor) {
  const took = { title: "Ended after", class: "number", cell: (run) => run.seconds !== null && format.duration(run.seconds) };
  let content;
  if (runs.length) content = table("ended", [...COLUMNS, took, SUBMITTED], runs, { key: (run) => run.id });
  else if (older) content = empty(text ? "No ended run of this page matches" : "The runs of this page are all still active");
  else if (text) content = empty("No ended run matches", "The search looks at ids, names, endpoints, people and commands.");
  else content = empty("No run has ended yet", "Runs stay here for as long as MLflow keeps them.");
  const pages = [
    cursor && h("a.button", { href: withQuery({ cursor: "" }), "data-key": "newest" }, "Newest"),
    older && h("a.button", { href: withQuery({ cursor: older }), "data-key": "older" }, "Older"),
  ];
  return [content, (cursor || older) && h("nav.pages", { "aria-label": "Pages" }, pages)];
}
