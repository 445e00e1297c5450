// The controls that hide groups of lanes and kinds of events, and the legend.

function legend() {
  const nodes = groups.filter(group => isNode(group.name)).map(group => [group.name, group.name]);
  const of = [...nodes, ["bad", "fault"], ...curves.length ? [["fill", "rows stored"]] : []];
  $("legend").replaceChildren("leader:", ...of.map(([tone, text]) => {
    const entry = document.createElement("span"), swatch = document.createElement("i");
    swatch.style.background = colour(tone);
    entry.append(swatch, text);
    return entry;
  }));
}

function filters() {
  $("nodes").replaceChildren(make("small", "show"), ...groups.map(group => {
    const button = group.button = make("button", ({ run: "faults", views: "fills", regions: "leaders" })[group.name] ?? group.name);
    button.title = `show or hide: ${group.title}`;
    button.ariaPressed = true;
    button.onclick = () => { group.on = !group.on; button.ariaPressed = group.on; lay() };
    // The history has its buttons in the header.
    button.hidden = group.name === HISTORY.name;
    return button;
  }));
  document.querySelector("#kinds div").replaceChildren(...kinds.map(kind => {
    const label = make("label", ""), box = kind.box = Object.assign(document.createElement("input"), { type: "checkbox", checked: true });
    box.onchange = () => { kind.on = box.checked; change() };
    label.append(box, kind.name, make("small", kind.shown < kind.count ? `last ${grouped(kind.shown)} of ${grouped(kind.count)}` : grouped(kind.count)));
    return label;
  }));
}

// Switches on whatever hides an item.
function reveal({ kind, track: { group } }) {
  if (!kind.on) kind.on = kind.box.checked = true;
  if (group.on && group.open) return;
  group.on = group.open = group.button.ariaPressed = true;
  lay();
}
