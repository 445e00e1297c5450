// The header has the outcome, the evidence, the faults and the commands that replay the run.

function block(lines) {
  const pre = make("pre", "");
  pre.append(...lines.map(line => make("span", `${line}\n`, { "- ": "missing", "+ ": "unexpected" }[line.slice(0, 2)])));
  return pre;
}

function offer(label, command) {
  const line = make("span", `${label} `);
  line.append(make("code", command));
  return line;
}

function tell() {
  const outcome = run.stopped_ms === null ? run.outcome : `stopped at ${run.stopped_ms / 1e3} s`;
  document.title = `${run.scenario}@${run.seed}: ${outcome}`;
  const badge = document.querySelector(".outcome");
  badge.textContent = outcome;
  if (run.outcome === "pass") badge.classList.add(run.stopped_ms === null ? "pass" : "stopped");
  $("name").textContent = `${run.scenario} with seed ${run.seed}${run.cell ? ` (${run.cell})` : ""}`;
  $("numbers").textContent = `${reported(run.end)} of virtual time, ${count(run.events, "event")}, build ${run.build}`;
  $("report").hidden = !run.has_report;
  $("replay").append(...replayCommands(run.replay, ".").map(([label, command]) => offer(label, command)));
  $("verdict").hidden = !run.why?.verdict;
  $("verdict").textContent = run.why?.verdict ?? "";
  if (failure) tellFailure();
}

function tellFailure() {
  const [first, ...more] = failure.what.split("\n"), { stall } = failure;
  $("broke").textContent = `${failure.oracle ? failure.oracle + ": " : ""}${first} (at ${reported(failure.at)})`;
  const ofStall = stall ? [...stall.statements.map(text => `open: ${text}`), ...stall.waits_for.map(text => `waits for: ${text}`),
    `stalled at ${time(stall.since_ms * 1e3)}, when ${stall.last_progress}`] : [];
  const [heading, ...faults] = run.faults;
  const boxes = { what: [...more, ...ofStall], evidence: failure.evidence, faults: [`faults: ${heading}`, ...faults] };
  for (const [id, lines] of Object.entries(boxes)) if (lines.length) $(id).append(block(lines));
  $("failure").hidden = false;

  // If the evidence is too long for its box, the box starts near the first difference.
  const box = $("evidence"), difference = box.querySelector(".missing, .unexpected");
  if (difference?.offsetTop > box.clientHeight / 2) box.scrollTop = difference.offsetTop - box.clientHeight / 4;
}

// The command that stops a replay at the chosen event.
function offerStop() {
  const command = chosen?.event && replayOfDirectory(run.replay, ".", `event ${chosen.event}`);
  $("stop").replaceChildren(...command ? [offer("Stop there:", command)] : []);
}
