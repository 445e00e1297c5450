// Connects the controls, and opens the page.

// The view of an address without a zoom.
function showOpening() {
  if (opensAtFailure) frame(Math.min(failure.span[0], ...keyLines.map(line => line.from)), failure.span[1]);
  else if (interrupted.length) toFills();
  else whole();
}

$("failed").hidden = $("key-f").hidden = !failure;
$("fills").hidden = !curves.length;
$("why").hidden = !run.why;
$("search").oninput = event => search(event.target.value);
$("all").onclick = whole;
$("fills").onclick = toFills;
$("failed").onclick = toFailure;
$("lanes").onscroll = draw;
$("fold").onchange = event => setFolding(event.target.checked);
addEventListener("hashchange", followAddress);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => { colours = {}; legend(); draw() });

// The lanes also change their size when the header wraps or the list is dragged.
new ResizeObserver(() => {
  lay();
  if (chosen) showLane(chosen.track);
}).observe($("lanes"));

// The address must stay until it has been read.
pauseAddress();
tell();
tellHistory();
legend();
filters();
setFolding(true);
lay();
followAddress();
