// The files that a run has saved. They are downloaded, and never opened on this origin.

import { h } from "./dom.js";
import * as format from "./format.js";
import { route } from "./route.js";
import { showFailure } from "./stop.js";
import { act, use, useGrant } from "./store.js";
import { empty, icon, notice, prose, searchField, section, shown, table } from "./widgets.js";

export function filesTab(run) {
  return [savedFiles(run), shown(use(`runs/${run.id}/logged`, { seconds: 5 }), loggedTable)];
}

function loggedTable(logged) {
  const grant = useGrant();
  const link = ({ name, page }) => (grant ? h("a", { href: `${grant.mlflow_url}/#/${page}`, target: "_blank", rel: "noreferrer" }, name) : name);
  return logged.length > 0 && section("Logged to MLflow", "Each opens there", table("logged", [
    { title: "Name", class: "wide lead mono", cell: (entry) => [link(entry), entry.source && h("span.muted", ` in ${entry.source}`)] },
    { title: "Kind", cell: (entry) => entry.kind },
  ], logged));
}

function savedFiles(run) {
  return shown(use(`runs/${run.id}/files`, { seconds: 5 }), ({ files, count, size, notices }) => {
    const text = (route().query.filter ?? "").toLowerCase();
    const found = files.filter((file) => file.path.toLowerCase().includes(text));
    const listed = count > files.length ? `, of which the first ${files.length} are listed` : "";
    const total = `${format.count(count, "file")} with ${format.size(size)}${listed}. To fetch all: \`mlops pull ${run.id}\``;
    return [
      notices.length > 0 && notice("info", null, ...notices),
      count === 0 && empty("No files are saved", "What the program writes is saved while it runs, and when it ends."),
      count > 0 && h("div.toolbar", h("span.muted", prose(total)), count > 10 && searchField("Filter files", "filter")),
      found.length > 0 && filesTable(run, found),
      count > 0 && !found.length && empty("No file matches"),
    ];
  });
}

function filesTable(run, files) {
  const button = (file) => h("button", { "aria-label": `Download ${file.path}`, onclick: () => download(run, file) }, icon("download"), "Download");
  return table("files", [
    { title: "Path", class: "wide lead mono", cell: (file) => [file.path, file.target && h("span.muted", ` → ${file.target}`)] },
    { title: "Size", class: "number", cell: (file) => !file.target && format.size(file.size) },
    { title: "", class: "action", cell: (file) => !file.target && button(file) },
  ], files, { key: (file) => file.path });
}

async function download(run, file) {
  const { data, error } = await act(`runs/${run.id}/ticket`, { path: file.path });
  if (error) showFailure("The file was not downloaded", error);
  else h("a", { href: `download/${data}`, download: "" }).click();
}
