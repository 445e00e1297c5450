// Decodes the run into groups of tracks. Each bar and mark of a track is an item: { track, from, to, event, node, kind, text }.
// `event` is its line in the file `events`. A mark has no length.

const run = JSON.parse($("run").textContent), { failure } = run;
const end = Math.max(run.end, failure?.at ?? 0, 1);
const opensAtFailure = failure && !["vacuous", "snapshot"].includes(run.outcome);

const kinds = run.kinds.map(([name, count, shown]) => ({
  name, count, shown, on: true,
  // The marks of frequent kinds are drawn as faint ticks, and only a search lists them.
  quiet: name !== "fault" && count > 90 || /^((disk|net)\.(?!stall|cut|given)|decided|Applied|Appended|Durable|Committed|ViewWritten|PageRead)/.test(name),
  bad: /fail|lost|dead|damag|refus|reject|(?<!in)stall|given_up|\.cut|stopped|^fault/i.test(name),
}));
const pseudo = name => ({ name, on: true, bad: name === "fill interrupted" });
const [PROGRESS, INTERRUPTED, RESUMED] = ["progress", "fill interrupted", "fill resumed"].map(pseudo);

const ANSWER = kinds.find(kind => kind.name === "statement.ends");

const isNode = name => /^n\d+$/.test(name);

// `Texts::track` in page.rs writes these arrays.
function decodeTrack(group, { name, title, bars, marks, busy, curves }) {
  const track = { name, title, group, busy, curves, bars: [], marks: [] };
  for (let i = 0, from = 0; i < bars.length; i += 10) {
    const [after, event, node, kind, text, length, layer, tone, label, endEvent] = bars.slice(i, i + 10);
    from += after;
    // In a node's lane, its leadership is the ground behind the other bars.
    const ground = isNode(tone) && isNode(group.name);
    track.bars.push({ track, from, to: from + length, event, endEvent, node, kind: kinds[kind], text: run.texts[text],
      layer, tone, ground, label: run.texts[label] });
  }
  for (let i = 0, from = 0; i < marks.length; i += 5) {
    const [after, event, node, kind, text] = marks.slice(i, i + 5);
    from += after;
    track.marks.push({ track, from, to: from, event, node, kind: kinds[kind], text: run.texts[text] });
  }
  // The answer to a statement may come long after its start, so it has a row of its own. A failed query ends its run.
  track.answers = track.bars.filter(bar => bar.kind.name === "statement.begins" && bar.endEvent).map(bar =>
    ({ track, bar, from: bar.to, to: bar.to, event: bar.endEvent, node: bar.node, kind: ANSWER, text: bar.text.split("\nstatement").at(-1).trim() }));
  track.turns = curves.flatMap(curve => curve.turns).map(({ at, node, resume, label, text }) =>
    ({ track, from: at, to: at, node, kind: resume ? RESUMED : INTERRUPTED, label, text: `${title.replace("\n", " ")}: ${text}` }));
  return track;
}

const groups = run.groups.map(({ name, title, tracks }) => {
  const group = { name, title, on: true, open: true };
  group.tracks = tracks.map(track => decodeTrack(group, track));
  return group;
});

// The history of the failure's wrong item has a lane of its own, because the page may lack the events that it names.
const HISTORY = pseudo("history");
const historyLines = failure?.history?.lines.map(({ at_us: at, event, node, text, source, role }) =>
  ({ from: at, to: at, event, node, kind: HISTORY, text, source, role: role === "step" ? "" : role.replace("_", " ") })) ?? [];
if (historyLines.length) {
  const group = { name: "history", title: "History", on: true, open: true };
  const track = { ...decodeTrack(group, { name: "history", title: failure.history.item, bars: [], marks: [], busy: [], curves: [] }), marks: historyLines };
  for (const line of historyLines) line.track = track;
  historyLines.sort((a, b) => a.from - b.from);
  groups.push(Object.assign(group, { tracks: [track] }));
}

// Fills stand right below the faults that hit them.
const rank = group => ({ history: -1, run: 0, views: 1, sinks: 2, regions: 3, clients: 4 })[group.name] ?? 5;
groups.sort((a, b) => rank(a) - rank(b));
const tracks = groups.flatMap(group => group.tracks), curves = tracks.flatMap(track => track.curves);

// All items in the order of the run. The turns of a fill are no events, and follow those of their microsecond.
const items = tracks.flatMap(track => [...track.marks, ...track.bars, ...track.answers, ...track.turns]);
const isLine = item => item.kind === HISTORY;
const numberOf = item => item.event ?? run.events + 1;
items.sort((a, b) => a.from - b.from || numberOf(a) - numberOf(b) || isLine(a) - isLine(b) || !!a.tone - !!b.tone || !!a.ground - !!b.ground);

// An election is a mark and two bars. The first item of an event stands for it in the list, and the others are its echoes.
const byEvent = Map.groupBy(items, item => item.event ?? "fill");
for (const [event, same] of byEvent) {
  same.forEach((item, nth) => {
    item.id = nth ? `${event}.${nth}` : `${event}`;
    item.isEcho = !!item.event && !isLine(item) && same.find(other => other.kind === item.kind) !== item;
    item.lines = same.filter(isLine);
    // The list has each event of the history. A line stands in for an event that the page lacks.
    item.isNotable = isLine(item) ? same.every(isLine) : !item.kind.quiet || !!item.bar || same.some(other => other.tone || isLine(other));
  });
}

// The items of the event with this number. A bar stands in for the event that ends it.
const itemsOf = number => (byEvent.get(number) ?? items.filter(item => item.endEvent === number)).filter(item => !item.isEcho);

const isOn = item => item.track.group.on && item.kind.on;
const isBad = item => (item.bar ?? item).tone === "bad" || (!item.tone && item.kind.bad) || item.role === "first bad";

// The index of the first of the sorted items that begins at `at` or later.
function firstAt(sorted, at) {
  let low = 0, high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle].from < at) low = middle + 1; else high = middle;
  }
  return low;
}
