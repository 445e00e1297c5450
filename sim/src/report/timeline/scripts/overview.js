// Draws the whole run as a strip, with a frame around the part in view.

function overview() {
  const all = LEFT + width(), pen = paper($("overview"), all, 34), wide = at => LEFT + at / end * width();
  const busy = new Float64Array(Math.ceil(width()) + 1);
  const add = (at, count) => { busy[Math.floor(at / end * width())] += count };
  items.forEach(item => { if (isOn(item) && !item.isEcho) add(item.from, 1) });
  for (const { tracks, on } of groups) if (on) for (const { busy } of tracks) for (let i = 0; i < busy.length; i += 2) add((busy[i] + .5) * end / run.slices, busy[i + 1]);
  const most = Math.log2(2 + Math.max(...busy));
  pen.fillStyle = colour("faint");
  busy.forEach((count, x) => { if (count) pen.fillRect(LEFT + x, 32 - 24 * Math.log2(1 + count) / most, 1, 24) });
  pen.fillStyle = colour("back");
  pen.fillRect(0, 33, all, 1);
  pen.fillStyle = colour("bad");
  for (const item of items) if (item.tone === "bad" && item.track.group.name === "run") pen.fillRect(wide(item.from), 2, Math.max(wide(item.to) - wide(item.from), 1.5), 4);
  if (failure) pen.fillRect(wide(failure.at) - 2, 0, 2, 34);
  for (const line of [...historyLines, ...keyLines]) dot(pen, toneOfLine(line), wide(line.from), 11, line.role ? 3.5 : 2);
  pen.fillStyle = colour("quiet");
  pen.fillText("whole run", 8, 17);
  pen.strokeStyle = colour("text");
  pen.lineWidth = 1.5;
  pen.strokeRect(wide(view.from) + 1, 1, Math.max(wide(view.to) - wide(view.from) - 2, 3), 32);
}
