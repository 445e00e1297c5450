// Marks the history of the failure's wrong item: in the header, on the axis, and at its events in the lanes.

const ROLES = { "last good": "live", suspect: "suspect", "first bad": "bad" };
const toneOfLine = line => ROLES[line.role] ?? "history";

// The line that says the most about an item's event, if the history names that event.
const lineOf = item => item.lines.find(line => line.role) ?? item.lines[0];

// The first line of each role.
const keyLines = Object.keys(ROLES).flatMap(role => historyLines.find(line => line.role === role) ?? []);

// The events that the history names, where the page has them.
const named = items.filter(item => item.lines.length && !isLine(item) && !item.isEcho);

function tellHistory() {
  $("history").hidden = $("key-h").hidden = !historyLines.length;
  if (!historyLines.length) return;
  const { item, verdict, omitted } = failure.history;
  const jump = line => Object.assign(make("button", `${line.role} at ${reported(line.from)}`, toneOfLine(line)), { onclick: () => choose(line) });
  const all = Object.assign(make("button", `all ${count(historyLines.length, "line")}`), { title: "key h", onclick: toHistory });
  $("history").append(make("b", `History of ${item}${verdict ? ": " : ""}`), verdict, ...keyLines.map(jump), all);
  if (omitted) $("history").append(` ${count(omitted, "lesser line")} left out`);
}

// Lists only the history, from its first bad state. A second call lists all events again, around the chosen line.
function toHistory() {
  if (!historyLines.length) return;
  if (query?.text === HISTORY.name) return search("");
  frame(historyLines[0].from, Math.max(historyLines.at(-1).from, failure.span[1]));
  search(HISTORY.name);
  choose(keyLines.at(-1) ?? historyLines.at(-1));
}

// Draws the lines in their own lane. The lines with a role come last, so that no other covers them.
function drawHistory(pen, { y, height }, top) {
  const seen = historyLines.filter(line => isInView(line.from)), middle = y - top + height / 2;
  seen.forEach((line, i) => {
    const from = x(line.from), next = seen[i + 1] ? x(seen[i + 1].from) : width();
    dot(pen, "history", from, middle, 3);
    pen.fillStyle = colour(toneOfLine(line));
    text(pen, line.text, from + 8, middle, next - from - 14);
  });
  for (const line of seen.filter(line => line.role)) dot(pen, toneOfLine(line), x(line.from), middle, 5);
}

// Frames the named events in their lanes.
function markHistory(pen, top) {
  for (const item of named) if (item.kind.on) outline(pen, item.bar ?? item, toneOfLine(lineOf(item)), top);
}
