// Numbers and times as text.

export function size(bytes) {
  for (const [unit, factor] of [["TiB", 2 ** 40], ["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10]]) {
    if (bytes >= factor) return `${(bytes / factor).toFixed(1)} ${unit}`;
  }
  return `${bytes} B`;
}

export function memory(used, total) {
  const gibibytes = (bytes) => Number((bytes / 2 ** 30).toFixed(bytes < 10 * 2 ** 30 ? 1 : 0));
  return total ? `${gibibytes(used)} of ${gibibytes(total)} GiB` : size(used);
}

export function percent(share) {
  return `${Math.round(share * 100)}%`;
}

export function count(number, noun) {
  return `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
}

// A value of a metric. NaN and infinity arrive as text.
export function number(value, digits = 5) {
  if (typeof value !== "number") return value ?? "";
  const magnitude = Math.abs(value);
  if (magnitude !== 0 && (magnitude < 1e-3 || magnitude >= 1e7)) {
    return Number(value.toPrecision(Math.min(digits, 4))).toExponential();
  }
  return String(magnitude >= 10 ** digits ? Math.round(value) : Number(value.toPrecision(digits)));
}

export function duration(seconds) {
  if (seconds >= 3600 && seconds < 7200) return `1 h ${Math.floor(seconds / 60) - 60} min`;
  for (const [unit, factor] of [["d", 86400], ["h", 3600], ["min", 60]]) {
    if (seconds >= 2 * factor) return `${Math.floor(seconds / factor)} ${unit}`;
  }
  return `${Math.max(Math.floor(seconds), 0)} s`;
}

export function relative(stamp) {
  const seconds = (Date.now() - new Date(stamp)) / 1000;
  return seconds < -5 ? `in ${duration(-seconds)}` : `${duration(seconds)} ago`;
}

export function moment(stamp) {
  return new Date(stamp).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" });
}

export function clock(stamp) {
  const date = new Date(stamp);
  return date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : moment(stamp);
}
