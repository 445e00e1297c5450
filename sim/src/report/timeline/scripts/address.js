// The address holds the zoom, the chosen event and the search: `#1.500000-2.000000&event=5120&find=BecameLeader`.

// Safari allows 100 changes of the address in 30 seconds.
const ADDRESS_PAUSE_MS = 350;

// The timer of the pause after a change, and whether another change waits for its end.
let pause = 0, isAddressDue = false;

function address() {
  const fields = new URLSearchParams({ ...chosen && { event: chosen.id }, ...query && { find: query.text } });
  return `#${(view.from / 1e6).toFixed(6)}-${(view.to / 1e6).toFixed(6)}${fields.size ? `&${fields}` : ""}`;
}

function keepAddress() {
  isAddressDue = !!pause;
  if (pause || address() === location.hash) return;
  history.replaceState(null, "", address());
  pauseAddress();
}

function pauseAddress() {
  clearTimeout(pause);
  pause = setTimeout(() => { pause = 0; if (isAddressDue) keepAddress() }, ADDRESS_PAUSE_MS);
}

// Shows what the address names. An event without a zoom gets the time around it.
function followAddress() {
  const hash = location.hash.slice(1), fields = new URLSearchParams(hash), id = fields.get("event");
  const [, from, to] = (hash.match(/^([\d.]+)-([\d.]+)(&|$)/) ?? []).map(seconds => seconds * 1e6);
  const item = !id ? null : items.find(item => item.id === id) ?? itemsOf(+id)[0] ?? null;

  // The steps below must not write their own addresses.
  pauseAddress();
  if (to > from) show(from, to);
  else if (item) frame(Math.max(item.from - 50e3, 0), Math.min(item.from + 50e3, end));
  else showOpening();
  search(fields.get("find") ?? "");
  choose(item);
  if (id && !item) $("stop").replaceChildren(`This page has no bar or mark for event ${id}.`);
}
