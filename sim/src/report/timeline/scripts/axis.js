// Draws the time axis: its ticks, its folds and the flags of the failure and its history.

// The round times in view, as { at, label }. A fold has them only when it is wide.
function ticks() {
  const all = [];
  for (const { from, to, fold } of stretches()) {
    const pixels = x(to) - x(from);
    if (pixels < (fold ? 300 : 30)) continue;
    const rough = (to - from) / Math.max(pixels / 90, 4), power = 10 ** Math.floor(Math.log10(rough));
    const step = Math.max([1, 2, 5, 10].find(step => step * power >= rough) * power, 1);
    const digits = Math.max(0, Math.min(6, Math.ceil(6 - Math.log10(step))));
    for (let at = Math.ceil(from / step) * step; at <= to; at += step) {
      if (!all.length || x(at) - x(all.at(-1).at) > 70) all.push({ at, label: time(at, digits) });
    }
  }
  return all;
}

function drawFolds(pen, height) {
  for (const { from, to } of stretches().filter(stretch => stretch.fold)) {
    area(pen, "faint", [[x(from), 0], [x(to), 0], [x(to), height], [x(from), height]], .2);
    if (x(to) - x(from) < 12) continue;
    for (const edge of [from, to]) stroke(pen, "faint", [[x(edge), 0], [x(edge), height]], { dash: [2, 3] });
  }
}

// Labels that would overlap give way in this order: times, the durations of folds, the failure, its history.
function drawAxis(ticks) {
  const pen = paper($("axis"), LEFT + width(), 20), taken = [];
  const size = words => pen.measureText(words).width;
  const label = (words, name, from) => {
    const to = from + size(words);
    if (to > width() || taken.some(other => from < other.to + 6 && to > other.from - 6)) return;
    taken.push({ from, to });
    pen.fillStyle = colour(name);
    pen.fillText(words, from, 10);
  };
  const flag = (words, at, name = "bad") => {
    if (at >= view.from && at <= view.to) label(words, name, Math.min(x(at) - size(words) / 2, width() - size(words) - 1));
  };
  pen.translate(LEFT, 0);
  drawFolds(pen, 20);
  for (const line of keyLines.toReversed()) flag(line.role, line.from, toneOfLine(line));
  if (failure) flag("failure", failure.at);
  if (failure?.stall) flag("last progress", failure.stall.since_ms * 1e3);
  for (const stretch of stretches().filter(stretch => stretch.fold)) {
    const from = x(stretch.from), to = x(stretch.to), long = span(Math.round(duration(stretch).toPrecision(2)));
    const words = [`${long} folded`, `+${long}`].find(words => size(words) < to - from + 8);
    if (words) label(words, "text", (from + to - size(words)) / 2);
  }
  for (const tick of ticks) label(tick.label, "quiet", x(tick.at) + 3);
}
