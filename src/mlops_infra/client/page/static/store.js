// The data of the page. A view names the parts that it shows with `use`, and those are polled while the tab is visible.

const STALE_SECONDS = 15;
const parts = new Map();
let wanted = new Set();
let draw = () => {};
let isDrawDue = false;

// `refusal` is the error of a token or a grant that does not work. `isGone` means that `mlops ui` does not answer.
export const connection = { refusal: null, isGone: false };

export function start(render) {
  draw = render;
  setInterval(poll, 250);
  // Ages change without new data.
  setInterval(() => document.hidden || redraw(), 5000);
  document.addEventListener("visibilitychange", redraw);
  redraw();
}

export function redraw() {
  if (isDrawDue) return;
  isDrawDue = true;
  setTimeout(() => {
    isDrawDue = false;
    wanted = new Set();
    draw();
    poll();
  });
}

// Returns a part as far as it is known: its `data`, the `time` of that, an `error`, and whether it `isLate`.
// `key` lets a part keep its data while its query changes.
export function use(path, { query = {}, seconds = 3, key } = {}) {
  const url = urlOf(path, query);
  if (!parts.has(key ?? url)) parts.set(key ?? url, { data: null, time: null, error: null, asked: 0, isKnown: false });
  const part = parts.get(key ?? url);
  Object.assign(part, { url, seconds, used: Date.now() });
  wanted.add(part);
  return part;
}

// Asking for this often also tells every view soon that the grant or `mlops ui` has ended.
export function useGrant() {
  return use("grant", { seconds: 5 }).data;
}

// Whether a part has not been asked for in time, as after the tab was hidden or the laptop asleep.
export function isOverdue(part) {
  return part.data !== null && Date.now() - part.answered > (part.seconds + STALE_SECONDS) * 1000;
}

export function isStale(part) {
  if (part.data === null) return false;
  const isOld = Date.now() - part.time > STALE_SECONDS * 1000;
  return connection.isGone || Boolean(part.error) || (Boolean(part.isLate) && isOld);
}

export function usedParts() {
  return [...wanted];
}

// Sends a request that changes something. Returns its `data` or its `error`.
export async function act(path, query = {}) {
  try {
    return await (await request(urlOf(path, query), "POST")).json();
  } catch {
    return { error: { brief: "`mlops ui` has not answered", remedy: "Check with `mlops ps` what has happened." } };
  }
}

export function refresh() {
  for (const part of parts.values()) part.asked = 0;
  redraw();
}

// Moves the token out of the address. It may be an old one, so other tabs get it only once the server has accepted it.
export function takeToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) return;
  sessionStorage.setItem("untried", token);
  history.replaceState(null, "", "#/");
  refresh();
}

function urlOf(path, query) {
  return `api/${path}?${new URLSearchParams(query)}`;
}

async function request(url, method) {
  const untried = sessionStorage.getItem("untried");
  const headers = { Authorization: `Bearer ${untried ?? localStorage.getItem("token")}` };
  const response = await fetch(url, { method, headers, signal: AbortSignal.timeout(method === "GET" ? 15_000 : 90_000) });
  if (!untried) return response;
  if (sessionStorage.getItem("untried") === untried) sessionStorage.removeItem("untried");
  if (response.status === 401) return request(url, method);
  localStorage.setItem("token", untried);
  return response;
}

function poll() {
  if (document.hidden) return;
  for (const [key, part] of parts) {
    if (!wanted.has(part)) {
      if (Date.now() - part.used > STALE_SECONDS * 1000) parts.delete(key);
      continue;
    }
    const isTroubled = part.error || part.isLate || connection.refusal || connection.isGone;
    const seconds = isTroubled ? Math.min(part.seconds, 3) : part.seconds;
    if (!part.isLoading && Date.now() - part.asked >= seconds * 1000) load(part);
  }
}

async function load(part) {
  part.isLoading = true;
  part.asked = Date.now();
  try {
    const response = await request(part.url, "GET");
    const answer = await response.json();
    connection.isGone = false;
    if (response.ok) accept(part, answer);
    else refuse(answer.error);
  } catch {
    connection.isGone = true;
  }
  part.isLoading = false;
  redraw();
}

function accept(part, answer) {
  connection.refusal = null;
  part.answered = Date.now();
  part.error = answer.error;
  part.isLate = answer.is_late;
  part.isKnown = answer.data !== null || answer.error !== null || part.data !== null;
  if (answer.data !== null) {
    part.data = answer.data;
    part.time = Date.now() - answer.age * 1000;
  } else if (answer.error && !answer.error.is_unreachable) {
    part.data = null;
  }
}

function refuse(error) {
  connection.refusal = error;
  for (const part of parts.values()) Object.assign(part, { data: null, error: null, isKnown: false });
}
