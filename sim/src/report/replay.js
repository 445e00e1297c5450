// The commands that replay a run. The timeline and the report share this script.

const quoted = word => /^[\w+\-./:@,]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

// The command for the run directory at the relative address `folder`, wherever the page is now. `stored` is the command
// that the run has recorded, and `until` replaces its --until. Null if `sim replay` cannot repeat the run.
function replayOfDirectory(stored, folder, until) {
  const [, program, rest] = stored.match(/^(cargo sim|(?:'[^']*'|"[^"]*"|[^ '"])+) replay (.*)$/s) ?? [];
  if (!program) return null;

  // A page from a web server knows only the directory's name.
  const url = new URL(`${folder}/`, location.href), whole = decodeURIComponent(url.pathname).slice(0, -1);
  const path = url.protocol === "file:" ? whole : whole.split("/").at(-1);

  // The directory's plan has all other options.
  const selfTest = rest.match(/ --self-test \S+/)?.[0] ?? "";
  const stop = until ? ` --until ${quoted(until)}` : rest.match(/ --until .*/s)?.[0] ?? "";
  return `${program} replay ${quoted(path)}${selfTest}${stop}`;
}

// Each is [label, command]. The first one needs no project, so it also works in an unpacked artifact.
function replayCommands(stored, folder) {
  const ofDirectory = folder && replayOfDirectory(stored, folder);
  if (!ofDirectory) return [["Replay:", stored]];
  return [["Replay:", ofDirectory], ...stored.includes(" --seed ") ? [["In the project:", stored]] : []];
}
