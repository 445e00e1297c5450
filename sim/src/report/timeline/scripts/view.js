// The part of the run that is in view, and the ways to zoom and pan.

// The column of names is as wide as the longest name, up to a third of the page.
const ruler = document.createElement("canvas").getContext("2d");
ruler.font = "600 13px system-ui, sans-serif";
const longest = tracks.flatMap(track => track.title.split("\n")).reduce((most, line) => Math.max(most, ruler.measureText(line).width), 0);
const LEFT = Math.ceil(Math.max(run.why ? 200 : 170, Math.min(longest + 34, innerWidth / 3)));
document.documentElement.style.setProperty("--left", `${LEFT}px`);

// The times in view, and their part of the axis.
let view = { from: 0, to: end, place: 0, length: end };

const isInView = at => view.from <= at && at <= view.to;

const width = () => Math.max($("lanes").clientWidth - LEFT, 50);
const x = at => (placeOf(at) - view.place) / view.length * width();
const when = x => timeAt(view.place + x / width() * view.length);

// A canvas loses precision far outside its edges.
const nearX = at => Math.max(-50, Math.min(x(at), width() + 50));

// Shows a part of the axis, given by places.
function look(place, length) {
  const all = placeOf(end);
  length = Math.min(Math.max(length, 1), all * 1.02);
  place = Math.max(Math.min(place, Math.max(all * 1.02 - length, all - length * .9)), 0);
  view = { from: timeAt(place), to: timeAt(place + length), place, length };
  draw();
  listSoon();
  keepAddress();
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

const interrupted = curves.filter(curve => curve.turns.length);
function toFills() {
  const shown = interrupted.length ? interrupted : curves;
  frame(Math.min(...shown.map(curve => curve.points[0][0])), Math.max(...shown.map(curve => curve.end)));
}
