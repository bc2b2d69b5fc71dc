// The schedules, each with its next and its last run.

import { h } from "./dom.js";
import { use } from "./store.js";
import { badge, empty, heading, prose, runLink, shown, table, time } from "./widgets.js";

export function schedulesView() {
  return [heading("Schedules"), shown(use("schedules"), schedulesTable)];
}

function schedulesTable(schedules) {
  if (!schedules.length) return empty("There are no schedules", "To train every night: `mlops run --every @daily --name nightly -- python train.py`");
  return table("schedules", [
    { title: "Schedule", class: "wide lead", cell: description },
    { title: "Person", class: "labelled", cell: (schedule) => schedule.person },
    { title: "Every", class: "labelled", cell: (schedule) => [h("div.mono", schedule.every), h("div.muted", schedule.time_zone)] },
    { title: "Next", class: "labelled", cell: next },
    { title: "Active", class: "labelled", cell: ({ present }) => present && outcome(present) },
    { title: "Last", class: "labelled", cell: ({ last }) => (last ? outcome(last) : h("span.muted", "none yet")) },
  ], schedules, { key: (schedule) => schedule.name });
}

function description({ name, command, present, last, is_outdated }) {
  return [
    h("strong", name),
    h("div.command", { title: command }, command),
    present?.reason && h("div.reason", `Active: ${present.reason}`),
    last?.reason && h("div.reason", `Last: ${last.reason}`),
    is_outdated && h("div.reason", prose(`It runs the programs of an older release: \`mlops renew ${name}\``)),
  ];
}

function next(schedule) {
  if (schedule.is_paused) return badge("paused");
  return schedule.next ? time(schedule.next) : "unknown";
}

function outcome({ id, state, exit_code, began }) {
  return [h("div", badge(state, exit_code)), h("div.muted", runLink(id), ", ", time(began))];
}
