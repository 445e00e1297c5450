// Lays out the lanes, and writes their names.

const BAR = 14, MARKS = 10, GROUP = 20;
// Each fault and each batch of a fill has a bar of its own. Other work may overlap a hundredfold, and shares so many layers.
const LAYERS = 3;

for (const track of tracks) {
  const most = ["run", "views"].includes(track.group.name) ? Infinity : LAYERS, bars = track.bars.filter(bar => !bar.ground);
  for (const bar of bars) bar.layer = Math.min(bar.layer, most - 1);
  // In the shared layer, a label ends where the next bar covers it.
  bars.filter(bar => bar.layer === most - 1).forEach((bar, i, all) => { bar.covered = all[i + 1]?.from });
  track.layers = bars.reduce((layers, bar) => Math.max(layers, bar.layer + 1), 0);
  track.top = track.curves.length ? CURVE : 0;
}

// Each is { group or track, y, height }.
let rows = [];

// Whether the failure is about the region of a lane.
const concerned = new Set((failure?.about ?? "").split(" and key ")[0].split(", "));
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

// Scrolls the lane of `track` into sight.
function showLane(track) {
  const row = rows.find(row => row.track === track), lanes = $("lanes");
  if (!row) return;
  const { y, height } = row;
  if (y < lanes.scrollTop || y + height > lanes.scrollTop + lanes.clientHeight) lanes.scrollTop = y + (height - lanes.clientHeight) / 2;
}
