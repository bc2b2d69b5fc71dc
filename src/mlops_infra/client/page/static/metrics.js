// A plot for each metric of a run. Its points are only read while it is in sight.

import { h } from "./dom.js";
import * as format from "./format.js";
import { plot } from "./plot.js";
import { route } from "./route.js";
import { redraw, use } from "./store.js";
import { empty, facts, searchField, section, shown } from "./widgets.js";

const MOST_PLOTS = 60;
// The next row is read too, because Tab reaches only plots that are drawn.
const NEARBY_PIXELS = 400;
let inSight = new Set();

export function metricsTab(run) {
  return shown(use(`runs/${run.id}/metrics`, { seconds: 5 }), ({ metrics, parameters }) => {
    const text = (route().query.filter ?? "").toLowerCase();
    const found = metrics.filter((metric) => metric.key.toLowerCase().includes(text));
    const own = found.filter((metric) => !isSystem(metric));
    const system = found.filter(isSystem);
    const given = Object.entries(parameters);
    return [
      metrics.length > 6 && searchField("Filter metrics", "filter"),
      own.length > 0 && plots(own),
      !own.length && !text && empty("The program has logged no metrics", "Each `mlflow.log_metric(\"loss\", value, step=step)` is drawn here."),
      !found.length && text && empty("No metric matches"),
      system.length > 0 && section("System", null, plots(system)),
      given.length > 0 && section("Parameters", null, h("div.panel.padded", facts(...given))),
    ];
  });
}

// Notes which plots are in sight, and returns whether there are new ones. It is called when the document has changed or moved.
export function findPlotsInSight() {
  const visible = [...document.querySelectorAll("figure[data-key]")].filter((figure) => {
    const { top, bottom } = figure.getBoundingClientRect();
    return bottom > -NEARBY_PIXELS && top < innerHeight + NEARBY_PIXELS;
  });
  const keys = new Set(visible.map((figure) => figure.dataset.key));
  const hasNew = [...keys].some((key) => !inSight.has(key));
  inSight = keys;
  if (hasNew) redraw();
  return hasNew;
}

function isSystem(metric) {
  return metric.key.startsWith("system/");
}

function systemTitle(key) {
  return key.replace(/^system\//, "")
    .replace(/^rank_(\d+)\//, "Rank $1: ")
    .replace(/gpu_(\d+)_utilization_percentage$/, "GPU $1 load (%)")
    .replace(/gpu_(\d+)_memory_usage_megabytes$/, "GPU $1 memory (MB)")
    .replace(/gpu_(\d+)_memory_usage_percentage$/, "GPU $1 memory (%)")
    .replace(/cpu_utilization_percentage$/, "CPU load (%)")
    .replace(/system_memory_usage_megabytes$/, "Memory (MB)");
}

function plots(metrics) {
  return [
    h("div.plots", metrics.slice(0, MOST_PLOTS).map(figure)),
    metrics.length > MOST_PLOTS && h("p.muted", `The filter finds the other ${metrics.length - MOST_PLOTS}.`),
  ];
}

function figure(metric) {
  const key = `${metric.run} ${metric.key}`;
  const title = isSystem(metric) ? systemTitle(metric.key) : metric.key;
  let content = h("div.loading");
  if (inSight.has(key)) {
    const query = { run: metric.run, key: metric.key, last: metric.last.join() };
    content = shown(use("points", { query, key, seconds: 5 }), (curve) => plot(key, title, curve, isSystem(metric)));
  }
  return h("figure.panel", { "data-key": key, "aria-label": metric.key },
    h("figcaption", h("span", { title: metric.key }, title, metric.source && h("span.muted", ` in ${metric.source}`)),
      h("strong", format.number(metric.last[2]))),
    content);
}
