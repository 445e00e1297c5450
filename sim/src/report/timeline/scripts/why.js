// Draws the probability of the failure, which `sim why` has sampled.

const WHY = 96;

// The window is often narrower than a pixel.
function drawWindow(pen, height) {
  if (!run.why?.window) return;
  const from = nearX(run.why.window.from_us), to = nearX(run.why.window.to_us), size = Math.max(to - from, 6);
  pen.fillStyle = colour("hit");
  pen.globalAlpha = .28;
  pen.fillRect((from + to - size) / 2, 0, size, height);
  pen.globalAlpha = 1;
}

function drawWhy() {
  const pen = paper($("why"), LEFT + width(), WHY), up = share => WHY - 10 - share * (WHY - 20);
  pen.fillStyle = colour("text");
  pen.fillText("Probability of this failure", 8, WHY / 2 - 7);
  pen.fillStyle = colour("quiet");
  pen.fillText("in reruns from that moment", 8, WHY / 2 + 8);
  pen.textAlign = "right";
  for (const share of [0, 1]) pen.fillText(`${share * 100} %`, LEFT - 6, up(share));
  pen.translate(LEFT, 0);
  pen.beginPath();
  pen.rect(0, 0, width(), WHY);
  pen.clip();
  for (const share of [0, .5, 1]) stroke(pen, "line", [[0, up(share)], [width(), up(share)]]);
  drawFolds(pen, WHY);
  drawWindow(pen, WHY);
  // A single rerun only steers the search; the curve goes through the points that were measured.
  const all = run.why.points.filter(point => point.runs > 0), measured = all.filter(point => point.runs > 1);
  const at = (point, share = point.failed / point.runs) => [x(point.at_us), up(share)];
  area(pen, "bad", [...measured.map(point => at(point, point.high)), ...measured.map(point => at(point, point.low)).reverse()], .12);
  const line = (measured.length > 1 ? measured : all).map(point => at(point));
  stroke(pen, "bad", line, { thick: 2 });
  // Nothing was measured outside the points, so the curve continues dashed.
  if (line.length) {
    stroke(pen, "bad", [[nearX(0), line[0][1]], line[0]], { dash: [4, 4] });
    stroke(pen, "bad", [line.at(-1), [nearX(end), line.at(-1)[1]]], { dash: [4, 4] });
  }
  for (const point of all) dot(pen, point.runs > 1 ? "bad" : "plain", ...at(point), point.runs > 1 ? 3.5 : 2);
  document.body.dataset.why = all.length;
}

function hoverWhy(event) {
  const at = event.clientX - LEFT, far = point => Math.abs(x(point.at_us) - at);
  const [point] = run.why.points.filter(point => far(point) < 8).sort((a, b) => far(a) - far(b) || b.runs - a.runs);
  const percent = share => `${Math.round(share * 100)} %`;
  showTip(event, point && [`${point.failed} of ${count(point.runs, "rerun")} failed`, time(point.at_us, 6), `The probability is between ${percent(point.low)} and ${percent(point.high)}.`]);
}
