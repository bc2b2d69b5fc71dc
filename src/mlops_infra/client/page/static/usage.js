// GPU hours and storage by person, as `mlops usage` has them.

import { h } from "./dom.js";
import * as format from "./format.js";
import { route, withQuery } from "./route.js";
import { use } from "./store.js";
import { bar, empty, figures, heading, notice, runLink, section, shown, table } from "./widgets.js";

const PERIODS = ["7", "30", "90", "365"];
const SECONDS = 30;

export function usageView(grant) {
  const days = route().query.days ?? "30";
  const periods = PERIODS.map((each) =>
    h("a", { href: withQuery({ days: each }), "aria-current": each === days ? "true" : null }, `${each} days`));
  const hours = grant?.has_queue === false ? null : use("hours", { query: { days }, seconds: SECONDS });
  const content = hours ? shown(hours, hoursTable) : empty("GPU hours are not counted", "The queue counts them, and this platform has none.");
  return [
    heading("Usage", h("nav.segments", { "aria-label": "Period of GPU hours" }, periods)),
    section("GPU hours", hours?.data && `Since ${hours.data.since}. A bar shows the hours held, and its solid part those used`, content),
    section("Storage", grant && (grant.team ? `Of the team ${grant.team}` : "Of all who are in no team"),
      shown(use("storage", { seconds: SECONDS }), storageTables)),
    shown(use("weights", { seconds: SECONDS }), weightsTable),
  ];
}

function hoursTable({ since, hours }) {
  const people = hours.filter((row) => row.person).sort((a, b) => b.held - a.held);
  if (!people.length) return empty(`No GPU hours were counted since ${since}`, "They are counted while a run or an endpoint holds a GPU.");
  const teams = hours.filter((row) => !row.person).sort((a, b) => b.held - a.held);
  const text = (value) => value.toLocaleString("en", { minimumFractionDigits: 1, maximumFractionDigits: value < 1 ? 2 : 1 });
  const chart = (row) => h("span.hours", { style: { width: format.percent(row.held / (people[0].held || 1)) } },
    bar(row.used / (row.held || 1), row.measured ? "" : "unmeasured"));
  return [
    figures(...teams.map((row) => [row.team, text(row.held), "hours held"])),
    table("hours", [
      { title: "Person", class: "lead", cell: (row) => h("strong", row.person) },
      { title: "Team", cell: (row) => row.team },
      { title: "", class: "wide", cell: chart },
      { title: "Held", class: "number", cell: (row) => text(row.held) },
      { title: "Used", class: "number", cell: (row) => (row.measured ? text(row.used) : h("span.muted", "not measured")) },
      { title: "Load", class: "number", cell: (row) => row.measured > 0 && format.percent(row.used / row.measured) },
    ], people),
  ];
}

function storageTables(storage) {
  const most = Math.max(...storage.shares.map(([, bytes]) => bytes), 1);
  const name = (run) => `${run.name}${run.deleted ? " (deleted in MLflow)" : ""}`;
  const link = (run) => (run.id && !run.deleted ? runLink(run.id, run.name) : name(run));
  return [
    figures(
      ["Results and other artifacts", format.size(storage.artifacts)],
      storage.bucket !== null && ["The team's bucket", format.size(storage.bucket)],
      storage.in_quota !== null && ["Left in the quota", format.size(storage.in_quota), `of ${format.size(storage.quota)}`],
      storage.in_store !== null && ["Left in the store", format.size(storage.in_store)]),
    storage.notices.length > 0 && notice(storage.in_store === 0 ? "warn" : "info", null, ...storage.notices),
    h("div.pair",
      storage.shares.length > 0 && section("By person", null, table("stored", [
        { title: "Person", class: "lead", cell: ([person]) => h("strong", person) },
        { title: "", class: "wide", cell: ([, bytes]) => bar(bytes / most, "plain") },
        { title: "Stored", class: "number", cell: ([, bytes]) => format.size(bytes) },
      ], storage.shares)),
      storage.largest_runs.length > 0 && section("Largest runs", null, table("largest", [
        { title: "Run", class: "wide lead", cell: link },
        { title: "Person", cell: (run) => run.person },
        { title: "Stored", class: "number", cell: (run) => format.size(run.bytes) },
      ], storage.largest_runs))),
  ];
}

function weightsTable(copies) {
  return copies.length > 0 && section("Copies of weights", "They are in the team's bucket", table("weights", [
    { title: "Copy", class: "wide lead mono", cell: (copy) => `${copy.url}/` },
    { title: "Used by", class: "labelled", cell: (copy) => copy.used_by.join(", ") || "nothing" },
    { title: "Stored", class: "number", cell: (copy) => format.size(copy.bytes) },
  ], copies));
}
