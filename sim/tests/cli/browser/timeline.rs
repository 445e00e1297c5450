//! The timeline of one seed.

use std::path::PathBuf;

use serde_json::{Value, json};
use sim::internal::{draw_timeline, read_repro};

use super::tab::Tab;
use super::{FAILING, project};
use crate::command::Project;
use crate::screen::{INDEX_FILL, STALLED_FILL, VIEW_FILL};

/// Replays `scenario` in a project of its own, and returns the project and the run directory.
fn replayed(scenario: &str, code: i32) -> (Project, PathBuf) {
    let project = project(scenario);
    project.sim("replay x --seed 1 --out out", code);
    let run = project.path("out/x@1");
    (project, run)
}

/// Types `words` into the search, and returns what the page says about the hits.
fn search(tab: &mut Tab, words: &str) -> String {
    tab.press("Escape");
    tab.keys(&format!("/{words}"));
    tab.text("#found")
}

#[test]
#[ignore = "needs a browser"]
fn a_failure_is_debugged_with_keys_addresses_and_searches() {
    let (_project, run) = replayed(FAILING, 10);
    let events = std::fs::read_to_string(run.join("events")).unwrap();
    let mut tab = Tab::open(&run.join("timeline.html"));
    assert!(tab.text("#what").contains("7004") && tab.is_in_sight("#what pre"));
    assert!(tab.is_in_sight("footer kbd") && !tab.is_in_sight("#report"), "a replay has no report");

    keys_step_from_the_failure(&mut tab);
    searches_find_what_until_finds(&mut tab, &events);
    an_address_holds_the_chosen_event(&mut tab, &events);
    the_controls_zoom_and_filter(&mut tab);
}

fn keys_step_from_the_failure(tab: &mut Tab) {
    let rows = tab.texts("#list div");
    tab.click("#list div");
    tab.keys("f");
    assert!(rows.last().unwrap().contains("SELECT k + 7000"), "{rows:#?}");
    for row in rows.iter().rev().take(6) {
        tab.keys("k");
        assert_eq!(tab.texts("#list .chosen"), std::slice::from_ref(row));
    }
    tab.keys("j");
    assert_eq!(tab.text("#list .chosen"), rows[rows.len() - 5]);
    assert!(tab.is_in_sight("#list .chosen"));
}

fn searches_find_what_until_finds(tab: &mut Tab, events: &str) {
    let count = |words: &[&str]| events.lines().filter(|line| words.iter().all(|word| line.contains(word))).count();
    for (words, parts) in [
        ("BecameLeader revenue/0", [" BecameLeader ", "region=revenue/0 "]),
        ("revenue BecameLeader", [" BecameLeader ", "region=revenue/"]),
        ("n1 BecameLeader", [" n1 BecameLeader ", ""]),
        ("BecameLeader term=1", [" BecameLeader ", " term=1"]),
        ("becamelead", [" BecameLeader ", ""]),
    ] {
        assert!(count(&parts) > 0, "{words}");
        let found = search(tab, words);
        assert!(found.starts_with(&format!("{} found", count(&parts))), "{words}: {found}");
        assert_eq!(tab.texts("#list div").len(), count(&parts), "{words}");
    }
    let found = search(tab, "net.sent").replace(',', "");
    let wanted = format!("1000 found; {} earlier events of net.sent not searched", count(&[" net.sent "]) - 1000);
    assert!(found.starts_with(&wanted), "{found}");
}

fn an_address_holds_the_chosen_event(tab: &mut Tab, events: &str) {
    let mut elections = (1..).zip(events.lines()).filter(|(_, line)| line.contains(" BecameLeader "));
    let (number, _) = elections.nth(2).unwrap();
    search(tab, "BecameLeader #3");
    tab.press("Enter");
    tab.press("Escape");
    tab.keys("jk");
    let row = tab.text("#list .chosen");
    assert!(tab.text("#stop code").ends_with(&format!("x@1 --until 'event {number}'")));

    let address = tab.address();
    assert!(address.ends_with(&format!("&event={number}")), "{address}");
    let is_shown = |tab: &mut Tab| {
        let lane = tab.value("`${chosen.track.group.name} ${chosen.track.name}`");
        let is_marked = tab.text("#list .chosen") == row && tab.value("isInView(chosen.from)") == true;
        is_marked && tab.is_in_sight("#list .chosen") && tab.is_in_sight(&format!("[data-lane={lane}]"))
    };
    tab.open_in_new_tab(&address);
    assert!(is_shown(tab));

    // A pasted address also undoes the filters that hide its event. It needs no zoom.
    let page = address.split_once('#').unwrap().0;
    for address in [address.clone(), format!("{page}#event={number}")] {
        tab.value("chosen.track.group.button.click()");
        tab.keys("fk");
        assert_ne!(tab.text("#list .chosen"), row);
        assert_ne!(tab.address(), address);
        tab.paste(&address);
        assert!(is_shown(tab), "{address}");
    }
    tab.paste(&format!("{page}#1-x&event=99999999"));
    assert!(tab.text("#stop").contains("no bar or mark for event 99999999"));

    // Safari limits the changes of the address.
    let pans = "let changes = 0; history.replaceState = () => changes++; for (let i = 0; i < 50; i++) { zoom(.99); drawNow() }";
    assert!(tab.value(&format!("(() => {{ {pans}; return changes }})()")).as_u64().unwrap() <= 1);
}

fn the_controls_zoom_and_filter(tab: &mut Tab) {
    tab.click("#all");
    let whole = tab.value("view.length").as_f64().unwrap();
    let at = tab.value("(box => [box.x + 300, box.y + 30])($('plot').getBoundingClientRect())");
    tab.mouse(&at, json!({ "type": "mouseWheel", "deltaX": 0, "deltaY": -500 }));
    assert!(tab.value("view.length").as_f64().unwrap() < whole);

    for lane in [
        "clients steps",
        "regions meta",
        "n2 disk",
        "views t/0 > revenue → revenue/0",
        "views t/0 > revenue → revenue/1",
    ] {
        assert_eq!(tab.texts(&format!("[data-lane={lane:?}]")).len(), 1, "{lane}");
    }
    tab.click("#nodes button[title$='Node n2']");
    assert!(tab.texts("[data-lane^=n2]").is_empty());

    // The menu of kinds fits into half a laptop's screen.
    tab.resize(683, 768);
    tab.click("#kinds summary");
    assert!(tab.is_in_sight("#kinds div"));
    assert_eq!(tab.value("(menu => menu.scrollWidth - menu.clientWidth)($('kinds').lastChild)"), 0);
    assert!(tab.text("#list").contains("BatchSent"));
    tab.value("kinds.find(kind => kind.name === 'BatchSent').box.click()");
    assert!(!tab.text("#list").contains("BatchSent"));
    tab.press("Escape");
    assert_eq!(tab.value("$('kinds').open"), false);
}

#[test]
#[ignore = "needs a browser"]
fn a_stopped_run_is_no_pass_and_each_of_its_faults_has_a_bar() {
    let fault = |delay: u64| {
        format!("{{ disk = {{ node = 'n1', effect = 'slow', delay = '{delay}ms', for = '{}s' }} }}", 9 - delay)
    };
    let steps = Vec::from_iter((1..=5).map(fault)).join(", { sleep = '100ms' }, ");
    let project = project(&format!(
        "# Goal.\ncluster.nodes = 1\nstep = [{steps}, {{ sleep = '20s' }}]\nexpect.holds = ['SELECT 1 WHERE false']"
    ));
    let output = project.sim("replay x --seed 1 --until 3s --out out", 0);
    assert!(output.contains("timeline: out/x@1/timeline.html\n"), "{output}");
    let mut tab = Tab::open(&project.path("out/x@1/timeline.html"));
    assert_eq!(tab.texts(".outcome:not(.pass)"), ["stopped at 3 s"]);

    // All five overlap at the end.
    for layer in 0..5 {
        let y = format!("rows.find(row => row.track?.name === 'n1').y + ({layer} + .5) * BAR");
        let at =
            tab.value(&format!("(box => [box.x + x(run.end) - 4, box.y + {y}])($('plot').getBoundingClientRect())"));
        tab.mouse(&at, json!({ "type": "mouseMoved" }));
        assert!(tab.text("#tip b").contains(&format!(" {}ms,", layer + 1)), "{}", tab.text("#tip"));
        assert!(tab.text("#tip small").contains(&format!("for 2.{}", 9 - layer)), "{}", tab.text("#tip"));
    }
}

/// The first lane with a curve: its title, the curve, its turns, and whether the canvas has the curve's colour.
const FILL: &str = r##"(() => {
  const track = tracks.find(track => track.curves.length), [curve] = track.curves, plot = $("plot");
  const { data } = plot.getContext("2d").getImageData(0, 0, plot.width, plot.height);
  const wanted = parseInt(colour("fill").slice(1), 16);
  return {
    title: track.title, rows: [curve.rows, storedAt(curve, curve.end)], done: curve.done,
    turns: curve.turns.map(turn => [turn.resume, turn.rows > 0 && turn.rows < curve.rows]),
    painted: data.some((red, at) => at % 4 === 0 && (red << 16 | data[at + 1] << 8 | data[at + 2]) === wanted),
    // The rising part of the curve takes a good share of the width, and the election does when time is unfolded.
    rises: [true, false].map(isFolded => {
      setFolding(isFolded);
      const stopped = x(curve.turns[1].at) - x(curve.turns[0].at);
      return stopped < (x(curve.end) - x(curve.points[0][0])) / 2;
    }),
    stuck: items.filter(bar => bar.kind.name === "BatchSent" && bar.to > curve.end).length,
    clipped: [...$("names").children].filter(name => name.scrollWidth > name.clientWidth).length,
  };
})()"##;

#[test]
#[ignore = "needs a browser"]
fn a_fill_is_a_curve_with_its_interruption_and_its_resume_point() {
    for (scenario, title) in [(VIEW_FILL, "v\nfrom t/0"), (INDEX_FILL, "index by_n\nfrom t/0")] {
        let project = project(scenario);
        let output = project.sim("replay x --seed 1 --out out", 0);
        let mut tab = Tab::open(&project.path("out/x@1/timeline.html"));
        let wanted = json!({
            "title": title, "rows": [40, 40], "done": true, "turns": [[false, true], [true, true]],
            "painted": true, "rises": [true, false], "stuck": 0, "clipped": 0,
        });
        assert_eq!(tab.value(FILL), wanted);

        // The curve has the row that the replay prints.
        let Value::String(label) = tab.value("curves[0].turns[1].label") else { panic!("the resume has no label") };
        let (_, resumed) = label.split_once(' ').unwrap();
        assert!(resumed.starts_with("resumed at row ") && output.contains(&format!("{resumed} of round 1")), "{label}");
    }
}

#[test]
#[ignore = "needs a browser"]
fn a_stall_opens_at_its_last_progress_and_shows_the_result_of_why_as_text() {
    let markup = "</script><img src=x onerror=alert(1)>{{run}}";
    let (_project, run) = replayed(&STALLED_FILL.replace("\"lights out\"", &format!("{markup:?}")), 11);
    let repro = read_repro(&run).unwrap();
    let stalled = repro.report.failure.as_ref().and_then(|failure| failure.stall.as_ref()).unwrap().since_ms * 1000;
    let point =
        |at_us: u64, failed: u64| json!({ "at_us": at_us, "failed": failed, "runs": 8, "low": 0.0, "high": 1.0 });
    let why = |fingerprint: &str| {
        let (points, window) =
            ([point(stalled - 500, 0), point(stalled, 8)], json!({ "from_us": stalled, "to_us": stalled }));
        let why = json!({ "v": 1, "fingerprint": fingerprint, "points": points, "window": window, "verdict": markup });
        std::fs::write(run.join("why.json"), why.to_string()).unwrap();
        draw_timeline(&run, &repro).unwrap();
    };
    why(&repro.report.fingerprint);
    let seen = format!(
        "[view.from < {stalled} && {stalled} < view.to && view.length < end / 2, document.body.dataset.why, $('verdict').textContent, \
         $('faults').textContent.includes($('verdict').textContent), document.images.length, \
         $('plot').clientHeight === $('lanes').clientHeight]"
    );
    let mut tab = Tab::open(&run.join("timeline.html"));
    assert_eq!(tab.value(&seen), json!([true, "2", markup, true, 0, true]));

    // The keys step from the last progress.
    tab.keys("fk");
    assert_eq!(tab.texts("#list .chosen + .moment").len(), 1);
    assert!(tab.text("#list .moment").starts_with("last progress at "));

    why("of another run");
    tab.reload();
    assert_eq!(tab.value("$('why').hidden"), true);
}

#[test]
#[ignore = "needs a browser"]
fn the_history_of_a_failure_is_marked_and_can_be_stepped_through() {
    let project = project(STALLED_FILL);
    project.sim("run x --seeds 1..1 --out out", 11);
    let run = project.path("out/x@1");
    let mut repro = read_repro(&run).unwrap();
    let history = repro.report.failure.as_ref().unwrap().history.clone().unwrap();

    // The report links the history, and its lines are then the whole list.
    let mut tab = Tab::open(&project.path("out/index.html"));
    tab.follow("article a[href$='#find=history']");
    assert!(tab.text("#history b").contains(&history.item));
    let rows = tab.texts("#list div");
    assert_eq!(rows.len(), history.lines.len());
    for (row, line) in rows.iter().zip(&history.lines) {
        assert!(row.contains(&line.text) && row.contains(line.source.as_deref().unwrap_or_default()), "{row}");
    }
    assert!(tab.value("named.length").as_u64().unwrap() > 0, "no event is framed in its lane");

    // No check has found the item of a stall wrong, so this test gives two lines their roles.
    let lines = &mut repro.report.failure.as_mut().unwrap().history.as_mut().unwrap().lines;
    lines.iter_mut().for_each(|line| line.role = Default::default());
    lines[1].role = serde_json::from_value(json!("last_good")).unwrap();
    lines[3].role = serde_json::from_value(json!("first_bad")).unwrap();
    draw_timeline(&run, &repro).unwrap();
    tab.open_in_new_tab(&format!("file://{}", run.join("timeline.html").display()));
    assert_eq!(tab.value("keyLines.map(line => isInView(line.from))"), json!([true, true]));
    for (keys, line, role) in [("h", 3, "first bad"), ("k", 2, "history"), ("k", 1, "last good")] {
        tab.keys(keys);
        let (row, line) = (tab.text("#list .chosen"), &history.lines[line]);
        assert!(row.contains(&format!("{role}{}", line.text)), "{row}");
        assert!(tab.text("#stop code").ends_with(&format!("--until 'event {}'", line.event)));
    }

    // The key also leads back to all events.
    tab.keys("h");
    assert!(tab.texts("#list div").len() > history.lines.len() && tab.text("#list .chosen").contains("last good"));
    tab.click("#history .bad");
    assert!(tab.text("#list .chosen").contains("first bad") && tab.is_in_sight("[data-lane='history history']"));
}
