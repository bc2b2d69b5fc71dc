// One run: its facts, and a tab with its log, its metrics, its files or the runs of its sweep.

import { h } from "./dom.js";
import { filesTab } from "./files.js";
import * as format from "./format.js";
import { logTab } from "./log.js";
import { metricsTab } from "./metrics.js";
import { gpuLoad, lastList, titleOf } from "./runs.js";
import { stopButton } from "./stop.js";
import { use } from "./store.js";
import { sweepTab } from "./sweep.js";
import { badge, facts, icon, notice, runLink, shown, time } from "./widgets.js";

const TABS = { runs: ["Runs", sweepTab], log: ["Log", logTab], metrics: ["Metrics", metricsTab], files: ["Files", filesTab] };
const TABS_OF_KIND = { sweep: ["runs", "log"], run: ["log", "metrics", "files"], notebook: ["log", "metrics", "files"] };

export function runView(grant, id, chosen) {
  return [
    h("a.back", { href: lastList() }, "Runs"),
    shown(use(`runs/${encodeURIComponent(id)}`), (run) => [head(run, grant), overview(run), tabs(run, chosen)]),
  ];
}

function head(run, grant) {
  const [experiment, id] = [run.experiment_id, run.run].map(encodeURIComponent);
  const href = `${grant?.mlflow_url}/#/experiments/${experiment}/runs/${id}`;
  return h("header.heading",
    h("div.title", h("h1", titleOf(run) || run.id), badge(run.state, run.exit_code), run.kind !== "run" && h("span.tag", run.kind)),
    h("div.tools", grant && h("a.button", { href, target: "_blank", rel: "noreferrer" }, "MLflow", icon("outside")), stopButton(run)));
}

function overview(run) {
  const tone = run.is_idle ? "warn" : { failed: "bad", waiting: "warn" }[run.state] ?? "info";
  return [
    run.reason && notice(tone, null, run.reason, run.remedy),
    h("div.panel.padded", h("pre.command", run.work), facts(
      ["Id", h("span.mono", run.id)],
      ["Person", run.person],
      ["Submitted", time(run.submitted)],
      ["Scheduled command", run.work !== run.command && h("span.mono", run.command)],
      ["Node", run.node.replaceAll(",", ", ")],
      ["GPUs", run.gpus],
      ["GPU load", gpuLoad(run)],
      ["GPU memory", run.gpu_memory !== null && format.memory(run.gpu_memory, run.gpu_memory_total)],
      ["CPUs in use", run.cpus_used?.toFixed(1)],
      ["Memory", run.memory_used !== null && format.size(run.memory_used)],
      ["Started by", run.parent && runLink(run.parent)],
      ["Resumes", run.resumes && runLink(run.resumes)])),
  ];
}

function tabs(run, chosen) {
  const names = TABS_OF_KIND[run.kind] ?? ["log"];
  const present = names.includes(chosen) ? chosen : names[0];
  const links = names.map((name) =>
    h("a", { href: `#/runs/${run.id}/${name}`, "aria-current": name === present ? "page" : null }, TABS[name][0]));
  return [
    h("nav.tabs", { "aria-label": "Parts of the run" }, links),
    h("section", { "aria-label": TABS[present][0], "data-key": `${run.id} ${present}` }, TABS[present][1](run)),
  ];
}
