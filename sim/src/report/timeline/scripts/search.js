// Finds events by the words that `sim replay --until` takes. A word that no event has may also be a part of a word.

// Null without a search. Otherwise { text, hits, unsearched }: the hits as a set, and the kinds that the page has only in part.
let query = null;

// An echo matches if the item that stands for its event does.
const matches = item => !query || query.hits.has(item.isEcho ? byEvent.get(item.event).find(other => other.kind === item.kind) : item);

// A search fades the other items in the lanes. The history needs its faults and leaders, so its search does not.
const isFading = () => query && !query.ofHistory;
const isBright = item => !isFading() || matches(item);

// An event has its kind, each word of its text, the value of each field and the table of each region, as in until.rs.
function wordsOf(item) {
  return item.words ??= new Set(`${item.kind.name} ${item.text}`.split(/\s+/).flatMap(word => {
    const bare = word.replace(/^[,:()]+|[,:()]+$/g, ""), value = bare.slice(bare.indexOf("=") + 1);
    return [word, bare, value, value.replace(/\/[^/]*$/, "")];
  }));
}

function testFor(word) {
  if (isNode(word)) return item => `n${item.node}` === word;
  const has = item => item.kind.name === word || item.text.includes(word) && wordsOf(item).has(word);
  if (items.some(has)) return has;
  const part = word.toLowerCase();
  return item => (item.lower ??= `${item.kind.name} ${item.label ?? item.role ?? ""} ${item.text} ${item.source ?? ""} ${item.track.name}`.toLowerCase()).includes(part);
}

function find(text) {
  const partial = kinds.filter(kind => kind.shown < kind.count);
  const [, number] = text.match(/^event\s+(\d+)$/) ?? [];
  if (number) {
    const hits = new Set(itemsOf(+number));
    return { text, hits, unsearched: hits.size || number > run.events ? [] : partial };
  }

  const [, last, rest, nth] = text.match(/^(last\s+)?(.*?)(?:\s+#([1-9]\d*))?$/s), words = rest.split(/\s+/);
  // The lines of the history repeat events, so only a search for `history` has them.
  const ofHistory = historyLines.length > 0 && words.includes(HISTORY.name), tests = words.map(testFor);
  const all = items.filter(item => !item.isEcho && isLine(item) === ofHistory && tests.every(test => test(item)));
  const wanted = [HISTORY, ...kinds].filter(kind => words.includes(kind.name));
  const unsearched = partial.filter(kind => !wanted.length || wanted.includes(kind));
  return { text, hits: new Set(last ? all.slice(-1) : nth ? all.slice(nth - 1, +nth) : all), unsearched, ofHistory };
}

function search(text) {
  text = text.trim();
  if ($("search").value.trim() !== text) $("search").value = text;
  query = text ? find(text) : null;
  change();
}

// The number of hits, and what it leaves out.
function found() {
  if (!query) return "";
  const { hits, unsearched } = query, shown = [...hits].filter(isOn).length;
  const skipped = unsearched.reduce((sum, kind) => sum + kind.count - kind.shown, 0);
  const which = unsearched.length === 1 ? unsearched[0].name : `${unsearched.length} frequent kinds`;
  return [
    `${grouped(shown)} found`,
    shown < hits.size && `${grouped(hits.size - shown)} hidden`,
    skipped && `${count(skipped, "earlier event")} of ${which} not searched (see the file "events")`,
  ].filter(Boolean).join("; ");
}
