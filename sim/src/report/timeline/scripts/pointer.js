// What the pointer does: tips, clicks, drags and the wheel.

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
  // A later bar is drawn over an earlier one. A bar that is only near comes second.
  const ofLayer = bars.filter(bar => !bar.ground && bar.layer === layer);
  const bar = ofLayer.findLast(bar => bar.from <= now && now <= bar.to) ?? ofLayer.at(-1);
  return bar ?? nearest ?? bars.find(bar => bar.ground) ?? null;
}

function hover(event) {
  const item = under(event), lane = item && `${item.track.group.title}: ${item.track.title.replace("\n", " ")}`;
  showTip(event, item && [item.role || (item.label ?? item.kind.name), `${time(item.from, 6)}${item.to > item.from ? `, for ${span(item.to - item.from)}` : ""}, ${lane}`, [item.text, item.source].filter(Boolean).join("\n")]);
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
$("plot").onpointerup = event => {
  // A point of a curve is no item, so it cannot be chosen.
  const item = under(event);
  if (drag && !drag.moved) choose(item?.id ? item : null);
  drag = null;
};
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

addEventListener("pointerdown", event => { if (!$("kinds").contains(event.target)) $("kinds").open = false });
