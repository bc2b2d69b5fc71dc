// The runs of a sweep, with their values and the last value of each metric. Each column sorts them.

import { h } from "./dom.js";
import * as format from "./format.js";
import { route, setQuery } from "./route.js";
import { use } from "./store.js";
import { badge, runLink, shown, table } from "./widgets.js";

const MOST_METRICS = 40;

export function sweepTab(run) {
  return shown(use(`runs/${run.id}/trials`, { seconds: 5 }), (trials) => {
    const { sort, order } = route().query;
    const names = [...new Set(trials.flatMap((trial) => Object.keys(trial.metrics)))].sort();
    const link = (trial) => (trial.state === "not started" ? h("span.mono.muted", trial.id) : runLink(trial.id));
    const columns = [
      { id: "id", title: "Run", value: (trial) => trial.id, cell: link },
      { id: "state", title: "State", value: (trial) => trial.state, cell: (trial) => badge(trial.state, trial.exit_code) },
      ...Object.keys(trials[0].values).map(valueColumn),
      ...names.slice(0, MOST_METRICS).map(metricColumn),
    ];
    const chosen = columns.find((column) => column.id === sort);
    const rows = chosen ? sorted(trials, chosen.value, order === "descending" ? -1 : 1) : trials;
    const withHeads = columns.map((column) => ({ ...column, head: head(column, column === chosen ? order : null) }));
    return [
      table("trials", withHeads, rows, { key: (trial) => trial.id, scrolls: true }),
      names.length > MOST_METRICS && h("p.muted", `MLflow has ${names.length - MOST_METRICS} more metrics.`),
    ];
  });
}

function valueColumn(name) {
  const cell = (trial) => trial.values[name];
  const value = (trial) => (Number.isFinite(Number(cell(trial))) ? Number(cell(trial)) : cell(trial));
  return { id: `value.${name}`, title: name, class: "mono", value, cell };
}

function metricColumn(name) {
  const cell = (trial) => Object.hasOwn(trial.metrics, name) && format.number(trial.metrics[name]);
  const value = (trial) => (Number.isFinite(trial.metrics[name]) ? trial.metrics[name] : null);
  return { id: `metric.${name}`, title: name, class: "number", value, cell };
}

function head(column, order) {
  const onclick = () => setQuery({ sort: column.id, order: order === "ascending" ? "descending" : "ascending" });
  return h("th", { scope: "col", class: column.class, "aria-sort": order }, h("button.sort", { onclick }, column.title));
}

// Runs without a value come last in both directions.
function sorted(trials, value, direction) {
  return trials.toSorted((first, second) => {
    const [a, b] = [value(first), value(second)];
    if (a === null || b === null) return Number(a === null) - Number(b === null);
    if (typeof a === "number" && typeof b === "number") return direction * (a - b);
    return direction * String(a).localeCompare(String(b));
  });
}
