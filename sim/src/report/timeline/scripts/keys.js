// What the keys do.

function back() {
  if ($("kinds").open) $("kinds").open = false;
  else if (chosen) choose(null);
  else search("");
}

const KEYS = {
  j: () => step(1),
  k: () => step(-1),
  n: () => query && step(1),
  N: () => query && step(-1),
  f: toFailure,
  h: toHistory,
  0: whole,
  i: () => $("fold").click(),
  "/": () => { $("kinds").open = false; $("search").focus(); $("search").select() },
  "+": () => zoom(.6),
  "=": () => zoom(.6),
  "-": () => zoom(1 / .6),
  ArrowLeft: () => pan(-.2),
  ArrowRight: () => pan(.2),
  ArrowUp: () => { $("lanes").scrollTop -= 60 },
  ArrowDown: () => { $("lanes").scrollTop += 60 },
  Escape: back,
};

function inSearch({ key, shiftKey }) {
  if (key === "Enter" && query) {
    // The first Enter goes to the first hit, wherever the view is.
    const hits = listed().filter(matches);
    if (chosen && matches(chosen)) step(shiftKey ? -1 : 1);
    else choose(hits.at(shiftKey ? -1 : 0) ?? null);
  }
  if (key === "Escape") {
    search("");
    $("search").blur();
  }
}

addEventListener("keydown", event => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.target === $("search")) return inSearch(event);
  if (!Object.hasOwn(KEYS, event.key)) return;
  event.preventDefault();
  KEYS[event.key]();
});
