// Numbers as words, and words as elements. All times are microseconds of virtual time.

addEventListener("error", event => { document.body.dataset.error = event.message });

const $ = id => document.getElementById(id);
const time = (us, digits = 3) => `${(us / 1e6).toFixed(digits)} s`;
// Reports cut a time off at its millisecond.
const reported = us => time(us - us % 1e3);
const span = us => us < 1e3 ? `${us} µs` : us < 1e6 ? `${+(us / 1e3).toFixed(2)} ms` : `${+(us / 1e6).toFixed(3)} s`;
const grouped = n => n.toLocaleString("en");
const count = (n, one) => `${grouped(n)} ${one}${n === 1 ? "" : "s"}`;

// Text from the run enters the page only as `textContent`, never as markup.
const make = (tag, text, className = "") => Object.assign(document.createElement(tag), { textContent: text }, className && { className });
