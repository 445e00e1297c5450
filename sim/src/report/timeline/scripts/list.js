// The list of events, the chosen one among them, and the steps from one to the next.

// The list has so many rows on each side of its position.
const REACH = 150;

let chosen = null;

// The moments that the list rules off. Reports have milliseconds.
const moments = [
  failure?.stall && { at: Math.min(failure.stall.since_ms * 1e3 + 999, failure.at), name: "last progress" },
  failure && { at: failure.at, name: "failure" },
].filter(Boolean);

// The list and the keys have the same events.
const listed = () => items.filter(item => item === chosen || isOn(item) && !item.isEcho && (query ? matches(item) : item.isNotable));

// Without a chosen event, the list stands at the first moment in view, or else at the end of the view.
const momentInView = () => moments.find(moment => isInView(moment.at));
const position = all => firstAt(all, Math.floor(momentInView()?.at ?? view.to) + 1);

function entry(item) {
  const distance = failure ? `${item.from > failure.at ? "+" : item.from < failure.at ? "−" : ""}${span(Math.abs(failure.at - item.from))}` : "";
  const node = groups.find(group => group.name === `n${item.node}`)?.name ?? "";
  const words = item.bar ? `${item.bar.label} → ${item.text}` : item.text.replaceAll("\n", " → ");
  const text = words + (duration(item.bar ?? item) ? ` (${span(duration(item.bar ?? item))})` : "");
  const line = make("div", "");
  line.append(...[time(item.from, 6), distance, node, item.role || item.kind.name.replace(/\.begins$/, ""), text].map(cell => make("span", cell)));
  const ofHistory = isLine(item) ? item : lineOf(item);
  if (ofHistory) {
    line.classList.add("line", toneOfLine(ofHistory));
    line.lastChild.append(" ", make("small", [ofHistory !== item && ofHistory.role, ofHistory.source].filter(Boolean).join(", ")));
  }
  line.dataset.event = item.id;
  if (isBad(item)) line.classList.add("bad");
  line.classList.toggle("chosen", item === chosen);
  line.onclick = () => choose(item);
  return line;
}

let listing = 0;
function list() {
  clearTimeout(listing);
  const all = listed(), isAtChosen = chosen && chosen.to >= view.from && chosen.from <= view.to, middle = isAtChosen ? all.indexOf(chosen) : position(all);
  const first = Math.max(0, middle - REACH), shown = all.slice(first, middle + REACH), later = all.length - first - shown.length;
  const entries = shown.map(entry), box = $("list");
  const note = (number, what) => number ? [make("p", count(number, what))] : [];
  const ending = note(later, "later event");
  box.replaceChildren(...note(first, "earlier event"), ...entries, ...ending);

  // The entry after each moment, and the one at the list's position.
  const before = (index, rule) => box.insertBefore(rule, entries[index - first] ?? ending[0] ?? null);
  let sought = entries[middle - first - (isAtChosen ? 0 : 1)];
  for (const moment of moments) {
    const index = firstAt(all, moment.at + 1);
    if (index < first || index > first + shown.length) continue;
    const rule = before(index, make("p", `${moment.name} at ${reported(moment.at)}`, "moment"));
    if (!isAtChosen && moment === momentInView()) sought = rule;
  }

  const room = box.clientHeight - (sought?.offsetHeight ?? 0);
  box.scrollTop = sought ? sought.offsetTop - Math.max(isAtChosen ? room / 2 : room - 4, 0) : 0;
  $("found").textContent = found();
}

// A list that follows a drag frame by frame would be unreadable and slow.
function listSoon() {
  clearTimeout(listing);
  listing = setTimeout(list, 150);
}

function change() {
  draw();
  list();
  keepAddress();
}

// Chooses an item, or none, and brings it into sight.
function choose(item) {
  chosen = item;
  if (item) {
    reveal(item);
    if (item.to < view.from || item.from > view.to) centre(placeOf(item.from));
    showLane(item.track);
  }
  offerStop();
  change();
}

// Chooses the next listed event (1) or the previous one (-1).
function step(way) {
  const all = listed();
  if (!all.length) return;
  const start = () => way < 0 ? position(all) - 1 : momentInView() ? position(all) : firstAt(all, view.from);
  const item = all[Math.min(Math.max(chosen ? all.indexOf(chosen) + way : start(), 0), all.length - 1)];
  if (!isInView(item.from)) centre(placeOf(item.from));
  choose(item);
}

function toFailure() {
  if (!failure) return;
  frame(...failure.span);
  choose(null);
}
