addEventListener("error", event => { document.body.dataset.error = event.message });

// The run. All times are microseconds of virtual time.
const run = JSON.parse(document.getElementById("run").textContent);
const $ = id => document.getElementById(id);
const BAR = 14, MARKS = 10, GROUP = 20, LAYERS = 3;
const kinds = run.kinds.map(([name, count, shown]) => ({
  name, count, shown, on: true,
  // Frequent kinds are drawn as faint ticks and left out of the list.
  quiet: count > 90 || /^((disk|net)\.(?!stall|cut|given)|decided|Applied|Appended|Durable|Committed|ViewWritten|PageRead)/.test(name),
  bad: /fail|lost|dead|damag|refus|reject|(?<!in)stall|given_up|\.cut|stopped|^fault/i.test(name),
}));
const pseudo = name => ({ name, on: true, bad: name === "fill interrupted" });
const [PROGRESS, INTERRUPTED, RESUMED] = ["progress", "fill interrupted", "fill resumed"].map(pseudo);
const end = Math.max(run.end, run.failure?.at ?? 0, 1);
const opensAtFailure = run.failure && !["vacuous", "snapshot"].includes(run.outcome);

// Every bar and every mark is an item: { track, from, to, kind, text, .. }; a mark has no length.
const groups = run.groups.map(({ name, title, tracks }) => {
  const group = { name, title, on: true, open: true };
  group.tracks = tracks.map(({ name, title, bars: b, marks: m, busy, curves }) => {
    const track = { name, title, group, busy, curves, bars: [], marks: [], layers: 0, top: curves.length ? CURVE : 0 };
    track.turns = curves.flatMap(curve => curve.turns).map(({ at, resume, label, text }) =>
      ({ track, from: at, to: at, kind: resume ? RESUMED : INTERRUPTED, label, text: `${title.replace("\n", " ")}: ${text}` }));
    for (let i = 0, at = 0; i < b.length; i += 7) {
      at += b[i];
      const tone = b[i + 4], ground = /^n\d/.test(tone) && /^n\d/.test(group.name);
      track.bars.push({ track, from: at, to: at + b[i + 1], layer: Math.min(b[i + 2], LAYERS - 1), kind: kinds[b[i + 3]], tone, ground,
        label: run.texts[b[i + 5]], text: run.texts[b[i + 6]] });
      if (!ground) track.layers = Math.max(track.layers, Math.min(b[i + 2] + 1, LAYERS));
    }
    // Bars overlap in the last layer. A label ends where the next bar covers it.
    track.bars.filter(bar => bar.layer === LAYERS - 1).forEach((bar, i, all) => { bar.covered = all[i + 1]?.from });
    for (let i = 0, at = 0; i < m.length; i += 3) {
      at += m[i];
      track.marks.push({ track, from: at, to: at, kind: kinds[m[i + 1]], text: run.texts[m[i + 2]] });
    }
    return track;
  });
  return group;
});
// Fills stand right below the faults that hit them.
const place = group => ({ run: 0, views: 1, sinks: 2, regions: 3, clients: 4 })[group.name] ?? 5;
groups.sort((a, b) => place(a) - place(b));
const tracks = groups.flatMap(group => group.tracks), curves = tracks.flatMap(track => track.curves);

// The column of names is as wide as the longest name, up to a third of the page.
const ruler = document.createElement("canvas").getContext("2d");
ruler.font = "600 13px system-ui, sans-serif";
const longest = tracks.flatMap(track => track.title.split("\n")).reduce((most, line) => Math.max(most, ruler.measureText(line).width), 0);
const LEFT = Math.ceil(Math.max(run.why ? 200 : 170, Math.min(longest + 34, innerWidth / 3)));
document.documentElement.style.setProperty("--left", `${LEFT}px`);

const items = groups.flatMap(group => group.tracks.flatMap(track => [...track.bars.filter(bar => !bar.ground), ...track.marks, ...track.turns]));
items.sort((a, b) => a.from - b.from);

// The times in view, and their part of the axis.
let view = { from: 0, to: end, place: 0, length: end };
let chosen = null, wanted = "", hits = [], rows = [], colours = {};

const isOn = item => item.track.group.on && item.kind.on;
const isBad = item => item.tone === "bad" || (!item.tone && item.kind.bad);
const matches = item => !wanted || (item.matched ??= `${item.kind.name} ${item.label ?? ""} ${item.text} ${item.track.name}`.toLowerCase()).includes(wanted);
const time = (us, digits = 3) => `${(us / 1e6).toFixed(digits)} s`;
const span = us => us < 1e3 ? `${us} µs` : us < 1e6 ? `${+(us / 1e3).toFixed(2)} ms` : `${+(us / 1e6).toFixed(3)} s`;
const count = (n, one) => `${n.toLocaleString("en")} ${one}${n === 1 ? "" : "s"}`;

// Text from the run enters the page only here and through other uses of `textContent`, never as markup.
const make = (tag, text) => Object.assign(document.createElement(tag), { textContent: text });

// The header has the outcome, the evidence and the faults.
function tell() {
  const { failure } = run;
  document.title = `${run.scenario}@${run.seed}: ${run.outcome}`;
  const badge = document.querySelector(".outcome");
  badge.textContent = run.outcome;
  badge.classList.toggle("pass", run.outcome === "pass");
  $("name").textContent = `${run.scenario} with seed ${run.seed}${run.cell ? ` (${run.cell})` : ""}`;
  $("numbers").textContent = `${time(run.end)} of virtual time, ${count(run.events, "event")}, build ${run.build}`;
  document.querySelector("#replay code").textContent = run.replay;
  $("failed").hidden = !failure;
  $("fills").hidden = !curves.length;
  $("why").hidden = !run.why;
  $("verdict").hidden = !run.why?.verdict;
  $("verdict").textContent = run.why?.verdict ?? "";
  if (!failure) return;
  const [first, ...more] = failure.what.split("\n"), { stall } = failure;
  $("broke").textContent = `${failure.oracle ? failure.oracle + ": " : ""}${first} (at ${time(failure.at)})`;
  const ofStall = stall ? [...stall.statements.map(text => `open: ${text}`), ...stall.waits_for.map(text => `waits for: ${text}`),
    `stalled at ${time(stall.since_ms * 1e3)}, when ${stall.last_progress}`] : [];
  const block = lines => {
    const pre = make("pre", "");
    pre.append(...lines.map(line => Object.assign(make("span", `${line}\n`), { className: { "- ": "missing", "+ ": "unexpected" }[line.slice(0, 2)] ?? "" })));
    return pre;
  };
  const evidence = [...more, ...ofStall, ...failure.evidence], [heading, ...faults] = run.faults;
  if (evidence.length) $("what").append(block(evidence));
  $("faults").append(block([`faults: ${heading}`, ...faults]));
}

function legend() {
  const nodes = groups.filter(group => /^n\d/.test(group.name)).map(group => [group.name, group.name]);
  const of = [...nodes, ["bad", "fault"], ...curves.length ? [["fill", "rows stored"]] : []];
  $("legend").replaceChildren("leader:", ...of.map(([tone, text]) => {
    const entry = document.createElement("span"), swatch = document.createElement("i");
    swatch.style.background = colour(tone);
    entry.append(swatch, text);
    return entry;
  }));
}

function filters() {
  $("nodes").replaceChildren(make("small", "show"), ...groups.map(group => {
    const button = document.createElement("button");
    button.textContent = ({ run: "faults", views: "fills", regions: "leaders" })[group.name] ?? group.name;
    button.title = `show or hide: ${group.title}`;
    button.ariaPressed = true;
    button.onclick = () => { group.on = !group.on; button.ariaPressed = group.on; lay() };
    return button;
  }));
  document.querySelector("#kinds div").replaceChildren(...kinds.map(kind => {
    const label = document.createElement("label"), box = document.createElement("input"), number = document.createElement("small");
    box.type = "checkbox";
    box.checked = true;
    box.onchange = () => { kind.on = box.checked; change() };
    number.textContent = kind.shown < kind.count ? `last ${kind.shown} of ${kind.count.toLocaleString("en")}` : kind.count;
    label.append(box, kind.name, number);
    return label;
  }));
}

// Whether the failure is about the region of a lane.
const concerned = new Set((run.failure?.about ?? "").split(" and key ")[0].split(", "));
const isConcerned = ({ name }) => concerned.has(name.split(" > ")[0]);
groups.find(group => group.name === "views")?.tracks.sort((a, b) => isConcerned(b) - isConcerned(a));

// Where each track is. A group's name stands above its tracks and closes them.
function lay() {
  rows = [];
  let y = 0;
  for (const group of groups.filter(group => group.on)) {
    rows.push({ group, y, height: GROUP });
    y += GROUP;
    if (!group.open) continue;
    for (const track of group.tracks) {
      const height = Math.max(track.top + track.layers * BAR + (track.marks.length || track.busy.length ? MARKS : 0), BAR) + 5;
      rows.push({ track, y, height });
      y += height;
    }
  }
  $("names").replaceChildren(...rows.map(({ group, track, y, height }) => {
    const name = document.createElement("div");
    name.style.cssText = `top:${y}px;height:${height}px;line-height:${Math.min(height, 20)}px`;
    const [title, ...below] = (group ?? track).title.split("\n");
    name.append(group ? `${group.open ? "▾" : "▸"} ${title}` : title, ...below.map(text => make("small", text)));
    name.title = [title, ...below].join(" ");
    if (track && isConcerned(track)) name.className = "concerned";
    name.dataset.lane = group ? group.name : `${track.group.name} ${track.name}`;
    if (group) {
      name.className = "group";
      name.onclick = () => { group.open = !group.open; lay() };
    }
    return name;
  }));
  $("names").style.height = `${y}px`;
  $("inner").style.height = `${Math.max(y, $("lanes").clientHeight)}px`;
  change();
}

function colour(name) {
  if (/^n\d/.test(name)) name = `n${(name.slice(1) - 1) % 6 + 1}`;
  if (/^r\d/.test(name)) name = name.slice(1) % 2 ? "round" : "round-next";
  return colours[name] ??= getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
}

function paper(canvas, width, height) {
  const ratio = devicePixelRatio || 1;
  canvas.width = width * ratio;
  canvas.height = height * ratio;
  canvas.style.width = `${width}px`;
  canvas.style.height = `${height}px`;
  const pen = canvas.getContext("2d");
  pen.scale(ratio, ratio);
  pen.font = "11px system-ui, sans-serif";
  pen.textBaseline = "middle";
  return pen;
}

const width = () => Math.max($("lanes").clientWidth - LEFT, 50);
const x = at => (placeOf(at) - view.place) / view.length * width();
const when = x => timeAt(view.place + x / width() * view.length);

// The first of sorted items that may be in view: bars before it may reach into it.
function firstAt(sorted, at) {
  let low = 0, high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle].from < at) low = middle + 1; else high = middle;
  }
  return low;
}

function text(pen, words, from, y, room) {
  if (room < 14) return;
  let told = words;
  if (pen.measureText(told).width > room) {
    let fits = Math.floor(told.length * room / pen.measureText(told).width);
    while (fits > 1 && pen.measureText(`${told.slice(0, fits)}…`).width > room) fits--;
    if (fits < 2) return;
    told = told.slice(0, fits) + "…";
  }
  pen.fillText(told, from, y);
}

function drawBars(pen, { track, y, height }, top) {
  for (const bar of track.bars) {
    if (bar.from > view.to) break;
    if (bar.to < view.from || !bar.kind.on) continue;
    const from = Math.max(x(bar.from), -2), length = Math.max(Math.min(x(bar.to), width() + 2) - from, 2);
    const at = y - top + track.top + 2 + bar.layer * BAR;
    pen.fillStyle = colour(bar.tone);
    pen.globalAlpha = (bar.ground ? .16 : 1) * (matches(bar) ? 1 : .15);
    if (bar.ground) {
      pen.fillRect(from, y - top, length, height);
    } else {
      pen.beginPath();
      pen.roundRect(from, at, length - (length > 4 ? 1 : 0), BAR - 2, Math.min(3, length / 2));
      pen.fill();
      pen.fillStyle = colour("ink");
      text(pen, bar.label, from + 4, at + BAR / 2 - .5, Math.min(length, x(bar.covered ?? end) - from) - 8);
    }
    pen.globalAlpha = 1;
  }
}

function drawMarks(pen, { track, y, height }, top) {
  const at = y - top + height - MARKS - 1, slice = end / run.slices;
  pen.fillStyle = colour("faint");
  for (let i = 0; i < track.busy.length; i += 2) {
    const from = x(track.busy[i] * slice);
    if (from > width()) break;
    const deep = Math.min(1 + Math.log2(track.busy[i + 1]), MARKS - 2);
    pen.fillRect(from, at + MARKS - 1 - deep, Math.max(x((track.busy[i] + 1) * slice) - from, 1), deep);
  }
  const seen = track.marks.slice(firstAt(track.marks, view.from), firstAt(track.marks, view.to + 1)).filter(mark => mark.kind.on);
  let last = -9;
  for (const mark of seen.filter(mark => mark.kind.quiet)) {
    const from = x(mark.from);
    if (from - last < .7) continue;
    last = from;
    pen.fillStyle = wanted && matches(mark) ? colour("hit") : colour("faint");
    pen.fillRect(from, at + MARKS - 5, 1, 4);
  }
  const turns = seen.filter(mark => !mark.kind.quiet && matches(mark));
  turns.forEach((mark, number) => {
    const from = x(mark.from), next = number + 1 < turns.length ? x(turns[number + 1].from) : width();
    pen.fillStyle = wanted ? colour("hit") : isBad(mark) ? colour("bad") : colour("quiet");
    pen.fillRect(from - 1, at, 2.5, MARKS - 1);
    if (next - from > 40) {
      pen.fillStyle = colour(isBad(mark) ? "bad" : "quiet");
      text(pen, track.group.name === "run" ? mark.text : mark.kind.name, from + 4, at + MARKS / 2, next - from - 8);
    }
  });
}

function lines(pen, height) {
  const line = (at, name, dash) => {
    if (at < view.from || at > view.to) return;
    pen.strokeStyle = colour(name);
    pen.setLineDash(dash);
    pen.beginPath();
    pen.moveTo(x(at), 0);
    pen.lineTo(x(at), height);
    pen.stroke();
    pen.setLineDash([]);
  };
  if (chosen) line(chosen.from, "hit", []);
  if (run.failure) line(run.failure.at, "bad", [4, 3]);
  if (run.failure?.stall) line(run.failure.stall.since_ms * 1e3, "bad", [1, 3]);
}

let due = 0;
const draw = () => { due ||= requestAnimationFrame(drawNow) };
function drawNow() {
  due = 0;
  const lanes = $("lanes"), height = lanes.clientHeight, top = lanes.scrollTop;
  const all = ticks();
  drawAxis(all);
  if (run.why) drawWhy();

  const pen = paper($("plot"), width(), height);
  drawFolds(pen, height);
  pen.fillStyle = colour("line");
  for (const { at } of all) pen.fillRect(x(at), 0, 1, height);
  for (const row of rows) {
    if (row.y + row.height < top || row.y > top + height) continue;
    if (row.group) {
      pen.fillStyle = colour("raised");
      pen.fillRect(0, row.y - top, width(), row.height);
    } else {
      drawFill(pen, row, top);
      drawBars(pen, row, top);
      drawMarks(pen, row, top);
    }
    pen.fillStyle = colour("line");
    pen.fillRect(0, row.y - top + row.height - 1, width(), 1);
  }
  drawWindow(pen, height);
  lines(pen, height);
  overview();
  // The address keeps the zoom, so that it can be shared.
  history.replaceState(null, "", `#${(view.from / 1e6).toFixed(6)}-${(view.to / 1e6).toFixed(6)}`);
  document.body.dataset.drawn = items.length;
}

function overview() {
  const all = LEFT + width(), pen = paper($("overview"), all, 34), wide = at => LEFT + at / end * width();
  const busy = new Float64Array(Math.ceil(width()) + 1);
  const add = (at, count) => { busy[Math.floor(at / end * width())] += count };
  items.forEach(item => { if (isOn(item)) add(item.from, 1) });
  for (const { tracks, on } of groups) if (on) for (const { busy } of tracks) for (let i = 0; i < busy.length; i += 2) add((busy[i] + .5) * end / run.slices, busy[i + 1]);
  const most = Math.log2(2 + Math.max(...busy));
  pen.fillStyle = colour("faint");
  busy.forEach((count, x) => { if (count) pen.fillRect(LEFT + x, 32 - 24 * Math.log2(1 + count) / most, 1, 24) });
  pen.fillStyle = colour("back");
  pen.fillRect(0, 33, all, 1);
  pen.fillStyle = colour("bad");
  for (const item of items) if (item.tone === "bad" && item.track.group.name === "run") pen.fillRect(wide(item.from), 2, Math.max(wide(item.to) - wide(item.from), 1.5), 4);
  if (run.failure) pen.fillRect(wide(run.failure.at) - 2, 0, 2, 34);
  pen.fillStyle = colour("quiet");
  pen.fillText("whole run", 8, 17);
  pen.strokeStyle = colour("text");
  pen.lineWidth = 1.5;
  pen.strokeRect(wide(view.from) + 1, 1, Math.max(wide(view.to) - wide(view.from) - 2, 3), 32);
}

// The events around the chosen one, or the last ones in view, as text.
let listing = 0;
function list() {
  clearTimeout(listing);
  const told = items.filter(item => isOn(item) && (wanted ? matches(item) : !item.kind.quiet || item === chosen || item.to > item.from));
  const isSeen = chosen && chosen.from >= view.from && chosen.from <= view.to;
  // A stall's cause is at its start, even if a fold brings its end into view.
  const stall = run.failure?.stall && run.failure.span[1];
  const last = stall > view.from ? stall : run.failure ? run.failure.at + 1 : end;
  const middle = firstAt(told, isSeen ? chosen.from : Math.min(last, view.to));
  const first = Math.max(0, middle - 150), shown = told.slice(first, middle + 150);
  const entry = item => {
    const line = document.createElement("div"), { failure } = run;
    const cells = [time(item.from, 6), failure ? `${item.from > failure.at ? "+" : item.from < failure.at ? "−" : ""}${span(Math.abs(failure.at - item.from))}` : "",
      /^n\d/.test(item.track.group.name) ? item.track.group.name : /^n\d+$/.test(item.track.name) ? item.track.name : "", item.kind.name.replace(/\.begins$/, ""), item.text.replace("\n", " → ") + (item.to > item.from ? ` (${span(item.to - item.from)})` : "")];
    line.append(...cells.map(text => Object.assign(document.createElement("span"), { textContent: text })));
    line.classList.toggle("bad", isBad(item));
    line.classList.toggle("chosen", item === chosen);
    line.onclick = () => choose(item);
    return line;
  };
  const note = text => Object.assign(document.createElement("p"), { textContent: text });
  const before = first > 0 ? [note(`${count(first, "earlier event")}`)] : [];
  const after = told.length - first - shown.length;
  $("list").replaceChildren(...before, ...shown.map(entry), ...after > 0 ? [note(`${count(after, "later event")}`)] : []);
  // The moment that the list is about is in sight.
  const at = $("list").children[before.length + middle - first];
  if (at) at.scrollIntoView({ block: isSeen ? "center" : "end" }); else $("list").scrollTop = $("list").scrollHeight;
}

const change = () => { draw(); list() };

function choose(item) {
  chosen = item;
  if (item && (item.from < view.from || item.from > view.to)) centre(placeOf(item.from));
  const row = item && rows.find(row => row.track === item.track), lanes = $("lanes");
  if (row && (row.y < lanes.scrollTop || row.y + row.height > lanes.scrollTop + lanes.clientHeight)) lanes.scrollTop = row.y - lanes.clientHeight / 2;
  change();
}

// Shows a part of the axis, given by places.
function look(place, length) {
  const all = placeOf(end);
  length = Math.min(Math.max(length, 1), all * 1.02);
  place = Math.max(Math.min(place, Math.max(all * 1.02 - length, all - length * .9)), 0);
  view = { from: timeAt(place), to: timeAt(place + length), place, length };
  draw();
  clearTimeout(listing);
  listing = setTimeout(list, 150);
}

// The pixel `at` keeps its time.
function zoom(factor, at = width() / 2) {
  if (factor > 1 || duration(view) > 100) look(view.place + at / width() * view.length * (1 - factor), view.length * factor);
}
const pan = part => look(view.place + part * view.length, view.length);
const centre = place => look(place - view.length / 2, view.length);
const whole = () => look(0, Infinity);
const show = (from, to) => look(placeOf(from), placeOf(to) - placeOf(from));
function frame(from, to) {
  const length = placeOf(to) - placeOf(from), margin = Math.max(length, 1e3) * .08;
  look(placeOf(from) - margin, length + 2.2 * margin);
}
function setFolding(isOn) {
  folds = isOn ? findFolds() : [];
  $("fold").checked = isOn;
  show(view.from, view.to);
}
const toFailure = () => { if (run.failure) frame(...run.failure.span) };
const interrupted = curves.filter(curve => curve.turns.length);
function toFills() {
  const shown = interrupted.length ? interrupted : curves;
  frame(Math.min(...shown.map(curve => curve.points[0][0])), Math.max(...shown.map(curve => curve.end)));
}

function search(words) {
  wanted = words.trim().toLowerCase();
  hits = wanted ? items.filter(item => isOn(item) && matches(item)) : [];
  $("found").textContent = wanted ? `${hits.length} found` : "";
  change();
}

function step(all, way) {
  if (!all.length) return;
  const at = chosen ? all.indexOf(chosen) : way > 0 ? -1 : all.length;
  const next = at < 0 && chosen ? firstAt(all, chosen.from) : at + way;
  choose(all[Math.min(Math.max(next, 0), all.length - 1)]);
}

// What is under the pointer: a mark that is near, else the bar that is there.
function under(event) {
  const box = $("plot").getBoundingClientRect(), at = event.clientX - box.left, y = event.clientY - box.top + $("lanes").scrollTop;
  const row = rows.find(row => row.track && y >= row.y && y < row.y + row.height);
  if (!row) return null;
  const { track } = row, near = Math.max(when(at + 5) - when(at), 1), now = when(at);
  if (y - row.y < track.top) return underFill(track, now, near);
  const marks = track.marks.slice(firstAt(track.marks, now - near), firstAt(track.marks, now + near)).filter(mark => mark.kind.on);
  const nearest = marks.sort((a, b) => a.kind.quiet - b.kind.quiet || Math.abs(a.from - now) - Math.abs(b.from - now))[0];
  const layer = Math.floor((y - row.y - track.top - 2) / BAR);
  const bars = track.bars.filter(bar => bar.kind.on && bar.from <= now + near / 3 && bar.to >= now - near / 3);
  const bar = bars.find(bar => !bar.ground && bar.layer === layer);
  return bar ?? nearest ?? bars.find(bar => bar.ground) ?? null;
}

function hover(event) {
  const item = under(event), lane = item && `${item.track.group.title}: ${item.track.title.replace("\n", " ")}`;
  showTip(event, item && [item.label ?? item.kind.name, `${time(item.from, 6)}${item.to > item.from ? `, for ${span(item.to - item.from)}` : ""}, ${lane}`, item.text]);
}

// `lines` are a heading, a place and a text; without them the tip is hidden.
function showTip(event, lines) {
  const tip = $("tip");
  tip.hidden = !lines;
  if (!lines) return;
  tip.replaceChildren(make("b", lines[0]), make("small", lines[1]), lines[2]);
  tip.style.left = `${Math.min(event.clientX + 14, innerWidth - tip.offsetWidth - 8)}px`;
  tip.style.top = `${event.clientY + 18 + tip.offsetHeight > innerHeight ? event.clientY - tip.offsetHeight - 10 : event.clientY + 18}px`;
}

let drag = null;
$("plot").onpointerdown = event => {
  drag = { x: event.clientX, y: event.clientY, place: view.place, top: $("lanes").scrollTop, moved: false };
  $("plot").setPointerCapture(event.pointerId);
};
$("plot").onpointermove = event => {
  if (!drag) return hover(event);
  const [x, y] = [event.clientX - drag.x, event.clientY - drag.y];
  drag.moved ||= Math.hypot(x, y) > 4;
  if (!drag.moved) return;
  $("tip").hidden = true;
  $("lanes").scrollTop = drag.top - y;
  look(drag.place - x / width() * view.length, view.length);
};
$("plot").onpointerup = event => { if (drag && !drag.moved) choose(under(event)); drag = null };
$("why").onpointermove = hoverWhy;
$("plot").onpointerleave = $("why").onpointerleave = () => { $("tip").hidden = true };
$("plot").addEventListener("wheel", event => {
  // With shift it scrolls, as it does over the names.
  if (event.shiftKey) return;
  event.preventDefault();
  if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) return pan(event.deltaX / width());
  zoom(1.0016 ** event.deltaY, event.clientX - $("plot").getBoundingClientRect().left);
}, { passive: false });
$("overview").onpointerdown = $("overview").onpointermove = event => {
  if (event.buttons) centre(placeOf((event.clientX - LEFT) / width() * end));
};
$("search").oninput = event => search(event.target.value);
$("all").onclick = whole;
$("fills").onclick = toFills;
$("failed").onclick = toFailure;
$("lanes").onscroll = draw;
$("fold").onchange = event => setFolding(event.target.checked);
// The lanes also change their size when the header wraps or the list is dragged.
new ResizeObserver(() => { lay(); drawNow() }).observe($("lanes"));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => { colours = {}; legend(); draw() });
addEventListener("keydown", event => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.target === $("search")) {
    if (event.key === "Enter") step(hits, event.shiftKey ? -1 : 1);
    if (event.key === "Escape") { event.target.value = ""; search(""); event.target.blur() }
    return;
  }
  const told = () => items.filter(item => isOn(item) && (wanted ? matches(item) : !item.kind.quiet));
  const act = {
    ArrowLeft: () => pan(-.2), ArrowRight: () => pan(.2), ArrowUp: () => { $("lanes").scrollTop -= 60 }, ArrowDown: () => { $("lanes").scrollTop += 60 },
    "+": () => zoom(.6), "=": () => zoom(.6), "-": () => zoom(1 / .6), 0: whole, f: toFailure, "/": () => $("search").focus(),
    i: () => $("fold").click(),
    j: () => step(told(), 1), k: () => step(told(), -1), n: () => step(hits, 1), N: () => step(hits, -1), Escape: () => choose(null),
  }[event.key];
  if (act) { event.preventDefault(); act() }
});

tell();
legend();
filters();
setFolding(true);
const [from, to] = location.hash.slice(1).split("-").map(Number);
if (to > from) show(from * 1e6, to * 1e6);
else if (opensAtFailure) toFailure();
else if (interrupted.length) toFills();
else whole();
lay();
