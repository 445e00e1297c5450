// Colours, shapes and labels on a canvas.

let colours = {};

function colour(name) {
  if (/^n\d/.test(name)) name = `n${(name.slice(1) - 1) % 6 + 1}`;
  if (/^r\d/.test(name)) name = name.slice(1) % 2 ? "round" : "round-next";
  return colours[name] ??= getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();
}

function paper(canvas, width, height) {
  const ratio = devicePixelRatio || 1;
  canvas.width = width * ratio;
  canvas.height = height * ratio;
  canvas.style.width = `${width}px`;
  canvas.style.height = `${height}px`;
  const pen = canvas.getContext("2d");
  pen.scale(ratio, ratio);
  pen.font = "11px system-ui, sans-serif";
  pen.textBaseline = "middle";
  return pen;
}

function text(pen, words, from, y, room) {
  if (room < 14) return;
  let told = words;
  if (pen.measureText(told).width > room) {
    let fits = Math.floor(told.length * room / pen.measureText(told).width);
    while (fits > 1 && pen.measureText(`${told.slice(0, fits)}…`).width > room) fits--;
    if (fits < 2) return;
    told = told.slice(0, fits) + "…";
  }
  pen.fillText(told, from, y);
}

function stroke(pen, name, points, { dash = [], thick = 1 } = {}) {
  pen.strokeStyle = colour(name);
  pen.lineWidth = thick;
  pen.setLineDash(dash);
  pen.beginPath();
  for (const point of points) pen.lineTo(...point);
  pen.stroke();
  pen.setLineDash([]);
  pen.lineWidth = 1;
}

function area(pen, name, points, alpha) {
  pen.fillStyle = colour(name);
  pen.globalAlpha = alpha;
  pen.beginPath();
  for (const point of points) pen.lineTo(...point);
  pen.fill();
  pen.globalAlpha = 1;
}

function dot(pen, name, at, y, radius) {
  pen.fillStyle = colour(name);
  pen.beginPath();
  pen.arc(at, y, radius, 0, 7);
  pen.fill();
}
