// The time axis, on which idle time is folded. A fill takes milliseconds, and the election that interrupts it takes seconds.
//
// A place is a position on the axis. Outside of folds, a microsecond has the length 1. A fold only has a smaller scale, so it
// hides nothing, and zooming into it shows its events.

// In microseconds: the shortest idle time that is folded, and the least length of a fold on the axis.
const IDLE = 60e3, FOLD = 8e3;

const gapsOf = times => [...new Set(times)].sort((a, b) => a - b).flatMap((to, i, all) => i ? [{ from: all[i - 1], to }] : []);
const duration = ({ from, to }) => to - from;

// The folds between `moments`, as { from, to, place, length }. Their length suits the gaps that `matters` selects.
function foldsBetween(moments, matters) {
  const gaps = gapsOf(moments), main = gaps.filter(matters).map(duration).sort((a, b) => a - b);
  // A steady pace, such as that of a fill with a rate limit, is not idle time.
  const idle = Math.max(IDLE, main.length > 8 ? 3 * main[main.length >> 1] : 0);
  const busy = main.filter(gap => gap <= idle);
  const length = Math.max(FOLD, busy.reduce((sum, gap) => sum + gap, 0) / 2 / Math.max(main.length - busy.length, 4));
  let saved = 0;
  return gaps.filter(gap => duration(gap) > Math.max(idle, 2 * length)).map(gap => {
    const from = gap.from + length / 8, to = gap.to - length / 8, place = from - saved;
    saved += to - from - length;
    return { from, to, place, length };
  });
}

// The folds of the run. During a fill, time is idle if no fill moves and no fault begins. Elsewhere every listed event counts.
function findFolds() {
  const isInFill = at => curves.some(curve => curve.points[0][0] <= at && at < curve.end);
  const decisive = run.why?.window;
  const leadsToFailure = at => opensAtFailure && !failure.stall && at >= failure.span[0];
  const listed = items.filter(item => item.isNotable).flatMap(item => [item.from, item.to]);
  const moments = [
    0, end,
    ...curves.flatMap(curve => [...curve.points.map(([at]) => at), ...curve.turns.map(turn => turn.at), curve.end]),
    ...items.filter(item => item.track.group.name === "run" && item.track.name === "faults").map(item => item.from),
    ...listed.filter(at => !isInFill(at) || leadsToFailure(at)),
    ...failure?.stall ? [failure.stall.since_ms * 1e3] : [],
    ...historyLines.map(line => line.from),
    ...decisive ? [decisive.from_us, decisive.to_us] : [],
  ];
  return foldsBetween(moments, gap => !curves.length || isInFill(gap.from));
}

// Empty while folding is switched off.
let folds = [];

function placeOf(at) {
  const fold = folds[firstAt(folds, at) - 1];
  if (!fold) return at;
  return fold.place + (at < fold.to ? (at - fold.from) / duration(fold) * fold.length : fold.length + at - fold.to);
}

function timeAt(place) {
  const fold = folds.findLast(fold => fold.place < place);
  if (!fold) return place;
  const into = place - fold.place;
  return into < fold.length ? fold.from + into / fold.length * duration(fold) : fold.to + into - fold.length;
}

// The parts of the view that have one scale each, as { from, to, fold }.
function stretches() {
  const all = [];
  let from = view.from;
  for (const fold of folds.filter(fold => fold.to > view.from && fold.from < view.to)) {
    all.push({ from, to: fold.from }, { from: Math.max(fold.from, view.from), to: Math.min(fold.to, view.to), fold });
    from = fold.to;
  }
  return [...all, { from, to: view.to }].filter(stretch => duration(stretch) > 0);
}
