// Finds events by the words that `sim replay --until` takes. A word that no event has may also be a part of a word.

// Null without a search. Otherwise { text, hits, unsearched }: the hits as a set, and the kinds that the page has only in part.
let query = null;

// An echo matches if the item that stands for its event does.
const matches = item => !query || query.hits.has(item.isEcho ? byEvent.get(item.event).find(other => other.kind === item.kind) : item);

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
  return item => (item.lower ??= `${item.kind.name} ${item.label ?? ""} ${item.text} ${item.track.name}`.toLowerCase()).includes(part);
}

function find(text) {
  const events = items.filter(item => !item.isEcho), partial = kinds.filter(kind => kind.shown < kind.count);
  const [, number] = text.match(/^event\s+(\d+)$/) ?? [];
  if (number) {
    const hits = new Set(itemsOf(+number));
    return { text, hits, unsearched: hits.size || number > run.events ? [] : partial };
  }

  const [, last, rest, nth] = text.match(/^(last\s+)?(.*?)(?:\s+#([1-9]\d*))?$/s), words = rest.split(/\s+/);
  const tests = words.map(testFor), all = events.filter(item => tests.every(test => test(item)));
  const named = kinds.filter(kind => words.includes(kind.name));
  const unsearched = partial.filter(kind => !named.length || named.includes(kind));
  return { text, hits: new Set(last ? all.slice(-1) : nth ? all.slice(nth - 1, +nth) : all), unsearched };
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
