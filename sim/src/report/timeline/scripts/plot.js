// Draws the bars and marks of the lanes.

function drawBars(pen, { track, y, height }, top) {
  for (const bar of track.bars) {
    if (bar.from > view.to) break;
    if (bar.to < view.from || !bar.kind.on) continue;
    const from = Math.max(x(bar.from), -2), length = Math.max(Math.min(x(bar.to), width() + 2) - from, 2);
    const at = y - top + track.top + 2 + bar.layer * BAR;
    pen.fillStyle = colour(bar.tone);
    pen.globalAlpha = (bar.ground ? .16 : 1) * (isBright(bar) ? 1 : .15);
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
    pen.fillStyle = isFading() && matches(mark) ? colour("hit") : colour("faint");
    pen.fillRect(from, at + MARKS - 5, 1, 4);
  }
  const turns = seen.filter(mark => !mark.kind.quiet && isBright(mark));
  turns.forEach((mark, number) => {
    const from = x(mark.from), next = number + 1 < turns.length ? x(turns[number + 1].from) : width();
    pen.fillStyle = isFading() ? colour("hit") : isBad(mark) ? colour("bad") : colour("quiet");
    pen.fillRect(from - 1, at, 2.5, MARKS - 1);
    if (next - from > 40) {
      pen.fillStyle = colour(isBad(mark) ? "bad" : "quiet");
      text(pen, track.group.name === "run" ? mark.text : mark.kind.name, from + 4, at + MARKS / 2, next - from - 8);
    }
  });
}

// Draws a frame around an item, if its lane is open.
function outline(pen, item, name, top) {
  const { track } = item, row = rows.find(row => row.track === track);
  if (!row || item.to < view.from || item.from > view.to) return;
  const [y, height] = item.ground ? [1, row.height - 3]
    : item.tone ? [track.top + 1 + item.layer * BAR, BAR]
    : isLine(item) ? [2, row.height - 4]
    : item.event ? [row.height - MARKS - 3, MARKS + 3]
    : [1, track.top - 2];
  const from = nearX(item.from), margin = item.tone ? 1 : isLine(item) ? 7 : 4;
  Object.assign(pen, { strokeStyle: colour(name), lineWidth: 2 });
  pen.strokeRect(from - margin, row.y - top + y, nearX(item.to) - from + 2 * margin, height);
  pen.lineWidth = 1;
}

function lines(pen, height) {
  const line = (at, name, dash) => {
    if (!isInView(at)) return;
    pen.strokeStyle = colour(name);
    pen.setLineDash(dash);
    pen.beginPath();
    pen.moveTo(x(at), 0);
    pen.lineTo(x(at), height);
    pen.stroke();
    pen.setLineDash([]);
  };
  for (const key of keyLines) line(key.from, toneOfLine(key), [1, 3]);
  if (chosen) line(chosen.from, "hit", []);
  if (failure) line(failure.at, "bad", [4, 3]);
  if (failure?.stall) line(failure.stall.since_ms * 1e3, "bad", [1, 3]);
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
    } else if (row.track.group.name === HISTORY.name) {
      drawHistory(pen, row, top);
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
  markHistory(pen, top);
  if (chosen) outline(pen, chosen.bar ?? chosen, "text", top);
  overview();
  document.body.dataset.drawn = items.length;
}
