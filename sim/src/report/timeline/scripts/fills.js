// Draws the rows that a fill has stored, with its interruptions and resumes.

const CURVE = 74;

// The height at which a number of rows is drawn in a fill's lane, whose top is at `y`.
function level(track, y, rows) {
  track.most ??= track.curves.reduce((most, curve) => curve.points.reduce((most, [, rows]) => Math.max(most, rows), Math.max(most, curve.rows)), 1);
  return y + CURVE - 5 - rows / track.most * (CURVE - 22);
}

const storedAt = (curve, at) => curve.points.findLast(([time]) => time <= at)?.[1] ?? 0;

function drawFill(pen, { track, y }, top) {
  const up = rows => level(track, y - top, rows), labels = [];
  // A label stands at the first of its places where it covers no other.
  const label = (words, name, at, baselines) => {
    const size = pen.measureText(words).width;
    if (at < 0 || at > width()) return;
    const places = baselines.map(([side, y]) => [side > 0 ? at + 8 : at - 8 - size, y]);
    const isFree = ([from, y]) => from >= 0 && from + size <= width() && labels.every(other => Math.abs(other.y - y) > 11 || from > other.to + 6 || from + size < other.from - 6);
    const place = places.find(isFree);
    if (!place) return;
    labels.push({ from: place[0], to: place[0] + size, y: place[1] });
    // A halo keeps the label readable where it crosses the curve.
    Object.assign(pen, { strokeStyle: colour("back"), lineWidth: 3, lineJoin: "round", fillStyle: colour(name) });
    pen.strokeText(words, ...place);
    pen.fillText(words, ...place);
    pen.lineWidth = 1;
  };
  for (const curve of track.curves) {
    const start = curve.points[0][0], last = storedAt(curve, curve.end);
    if (start > view.to || curve.end < view.from) continue;
    const steps = [];
    curve.points.forEach(([at, rows], i) => steps.push([nearX(at), up(curve.points[i - 1]?.[1] ?? 0)], [nearX(at), up(rows)]));
    steps.push([nearX(curve.end), up(last)]);
    stroke(pen, "faint", [[nearX(start), up(curve.rows)], [nearX(curve.end), up(curve.rows)]], { dash: [3, 3] });
    area(pen, "fill", [...steps, [nearX(curve.end), up(0)]], .14);
    stroke(pen, "fill", steps, { thick: 2 });
    for (const turn of curve.turns) {
      const at = nearX(turn.at), y = up(turn.rows);
      if (turn.resume) { dot(pen, "live", at, y, 4.5); continue }
      stroke(pen, "bad", [[at - 4, y - 4], [at + 4, y + 4]], { thick: 2.5 });
      stroke(pen, "bad", [[at - 4, y + 4], [at + 4, y - 4]], { thick: 2.5 });
    }
    if (curve.done) dot(pen, "fill", nearX(curve.end), up(last), 3.5);
    const total = curve.done ? `done: ${count(last, "row")}` : `${grouped(last)} of ${count(curve.rows, "row")}`;
    label(total, "fill", Math.min(x(curve.end), width()), [[1, up(last)], [-1, up(last) - 10]]);
    for (const turn of curve.turns) {
      const above = up(turn.rows) - 10, below = Math.min(up(turn.rows) + 11, up(0) - 6);
      label(turn.label, turn.resume ? "live" : "bad", x(turn.at), turn.resume ? [[1, below], [-1, above], [1, above]] : [[-1, above], [1, above], [1, below]]);
    }
  }
}

// What the pointer is on in a fill's lane: an interruption, a resume point, or the curve itself.
function underFill(track, now, near) {
  const turns = track.turns.filter(turn => Math.abs(turn.from - now) <= near);
  if (turns.length) return turns.reduce((a, b) => Math.abs(a.from - now) <= Math.abs(b.from - now) ? a : b);
  const curve = track.curves.find(curve => curve.points[0][0] <= now && now <= curve.end);
  if (!curve) return null;
  const text = `A row counts once every region of a view has stored its share up to that row. The source had ${count(curve.rows, "row")} when the fill began. Later rounds add what changed since.`;
  return { track, from: now, to: now, kind: PROGRESS, label: `${count(storedAt(curve, now), "row")} stored`, text };
}
