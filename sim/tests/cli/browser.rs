//! The pages of real runs, opened in a real browser. Not every machine has one, so `cargo test` leaves this out and
//! `.ci/run` runs it:
//!
//! ```text
//! cargo test --workspace --test cli -- --ignored browser
//! ```

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use sim::internal::{draw_timeline, read_repro, run_within};

use super::command::Project;
use super::screen::{INDEX_FILL, STALLED_FILL, VIEW_FILL};

/// Browsers that understand these arguments, the preferred one first. Ubuntu 24.04's chromium has no usable sandbox.
const BROWSERS: &[&str] = &["google-chrome", "google-chrome-stable", "chromium", "chromium-browser", "chrome"];

fn browser() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = BROWSERS.iter().flat_map(|name| std::env::split_paths(&path).map(move |folder| folder.join(name)));
    let mut found = found.filter(|program| program.is_file());
    found.next().unwrap_or_else(|| panic!("no browser on PATH (looked for {}): install one", BROWSERS.join(", ")))
}

/// The page as it is once its scripts have run.
fn opened(page: &Path) -> String {
    let directory = tempfile::tempdir().unwrap();
    let dom = directory.path().join("dom.html");
    let mut command = Command::new(browser());
    command.args([
        "--headless",
        "--disable-gpu",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-quic",
        "--disable-sync",
        "--no-first-run",
        "--window-size=1400,900",
        "--virtual-time-budget=5000",
        "--dump-dom",
    ]);
    command.arg(format!("--user-data-dir={}", directory.path().join("profile").display()));
    // Its sandbox refuses to work for root.
    if std::fs::metadata("/proc/self").is_ok_and(|own| own.uid() == 0) {
        command.arg("--no-sandbox");
    }
    command.arg(format!("file://{}", page.display())).stdout(File::create(&dom).unwrap()).stderr(Stdio::null());
    let ended = run_within(&mut command, Duration::from_secs(120)).unwrap();
    assert!(ended.is_some_and(|status| status.success()), "the browser did not open {}: {ended:?}", page.display());
    let dom = std::fs::read_to_string(dom).unwrap();
    let body = dom.split("<body").nth(1).and_then(|rest| rest.split('>').next()).unwrap_or_default();
    // An error in a script is noted there; without the number it did not get to its end.
    assert!(!body.contains("data-error") && body.contains("data-drawn=\""), "{}: {body}", page.display());
    dom
}

/// What somebody does with a timeline, by the events that a browser makes of it; what comes of it is noted at the body.
const VISITOR: &str = r##"<script>
{
// The canvas gets its size in the first frame, which may come after this script.
drawNow();
const plot = document.getElementById("plot"), box = plot.getBoundingClientRect(), noted = document.body.dataset;
const lanes = () => document.querySelectorAll("#names [data-lane]").length;
const at = (x, y) => ({ clientX: box.left + x * box.width, clientY: box.top + y, bubbles: true, cancelable: true });
const { from: left, to: right } = view;
plot.dispatchEvent(new WheelEvent("wheel", { ...at(.5, 9), deltaY: -500 }));
noted.zoomed = view.from > left && view.to < right;
document.getElementById("all").click();
const tip = document.getElementById("tip");
for (let y = 2; y < 300 && tip.hidden; y += 4)
  for (let x = .01; x < 1 && tip.hidden; x += .01) plot.dispatchEvent(new PointerEvent("pointermove", at(x, y)));
noted.told = !tip.hidden && / s/.test(tip.textContent);
const before = lanes();
[...document.querySelectorAll("#nodes button")].find(button => button.textContent === "n2").click();
noted.filtered = lanes() < before && !document.querySelector("#names [data-lane=n2]");
const rows = () => document.getElementById("list").textContent, listed = rows();
for (const kind of document.querySelectorAll("#kinds input")) kind.click();
noted.emptied = listed.length > 0 && rows().length < listed.length;
}
</script>"##;

/// Runs the harness on the scenarios of this repository; what it keeps is in `out`.
fn sim(arguments: &str, out: &Path, code: i32) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
    let output = command.args(arguments.split_whitespace()).arg("--out").arg(out).current_dir(root).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "sim {arguments}\n{}", String::from_utf8_lossy(&output.stdout));
}

/// Opens the timeline in `run`, and returns the value of the JavaScript `expression` there.
fn evaluated(run: &Path, expression: &str) -> Value {
    let timeline = std::fs::read_to_string(run.join("timeline.html")).unwrap();
    let script = format!(
        "<script>drawNow(); document.body.dataset.value = encodeURIComponent(JSON.stringify({expression}))</script>"
    );
    let page = run.join("asked.html");
    std::fs::write(&page, timeline + &script).unwrap();
    let dom = opened(&page);
    let encoded = dom.split("data-value=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    let mut pieces = encoded.split('%');
    let mut bytes = pieces.next().unwrap().as_bytes().to_vec();
    for piece in pieces {
        bytes.push(u8::from_str_radix(&piece[..2], 16).unwrap());
        bytes.extend(piece[2..].bytes());
    }
    serde_json::from_slice(&bytes).unwrap()
}

/// Replays `scenario` in a project of its own, and returns the project and the run directory.
fn replayed(scenario: &str, code: i32) -> (Project, PathBuf) {
    let project = Project::new();
    project.write("scenarios/x.toml", scenario);
    project.sim("replay x --seed 1 --out out", code);
    let run = project.path("out/x@1");
    (project, run)
}

fn has(dom: &str, lanes: &[&str]) {
    for lane in lanes {
        assert!(dom.contains(&format!("data-lane=\"{lane}\"")), "there is no lane {lane}");
    }
}

#[test]
#[ignore = "needs a browser"]
fn the_timeline_of_a_fill_has_its_lanes() {
    let out = tempfile::tempdir().unwrap();
    let name = "fill_of_a_grouped_view_under_faults";
    sim(&format!("replay {name} --seed 1"), out.path(), 0);
    let dom = opened(&out.path().join(format!("{name}@1/timeline.html")));
    has(&dom, &["run faults", "clients steps", "regions meta", "regions flights/0", "n1", "n2", "n3", "n3 disk"]);
    assert!(dom.contains("data-lane=\"views flights/0 "), "no view is filled from flights/0");
    let page = out.path().join("visited.html");
    let timeline = std::fs::read_to_string(out.path().join(format!("{name}@1/timeline.html"))).unwrap();
    std::fs::write(&page, timeline + VISITOR).unwrap();
    let dom = opened(&page);
    let body = dom.split("<body").nth(1).and_then(|rest| rest.split('>').next()).unwrap_or_default();
    for what in ["zoomed", "told", "filtered", "emptied"] {
        assert!(body.contains(&format!("data-{what}=\"true\"")), "{what}: {body}");
    }
}

#[test]
#[ignore = "needs a browser"]
fn a_sweep_links_the_timeline_of_its_failure() {
    let out = tempfile::tempdir().unwrap();
    let name = "leader_transfer_during_load";
    sim(&format!("run {name} --seeds 2..3 --self-test safety@2,vacuous@3"), out.path(), 10);
    let dom = opened(&out.path().join("index.html"));
    assert!(dom.contains("2 seeds, 2 failed") && dom.contains("--seed 2 --self-test"), "{dom}");
    let cards: Vec<&str> = dom.split("<article>").skip(1).collect();
    assert!(cards[0].contains("badge safety") && cards[0].contains("<details open"), "{cards:?}");
    let link = format!("{name}%402/timeline.html");
    assert!(dom.contains(&link), "no link to {link}");
    let dom = opened(&out.path().join(format!("{name}@2/timeline.html")));
    has(&dom, &["run", "regions meta", "n1"]);
    assert!(dom.contains("class=\"outcome\">safety<"));
}

#[test]
#[ignore = "needs a browser"]
fn a_sweep_that_fails_without_a_failed_seed_is_not_green_and_shows_its_scenarios_first() {
    let project = Project::new();
    project.write("scenarios/x.toml", super::ci::MATRIX);
    project.sim("run x --seeds 1..1 --deny unchecked --out out", 14);
    let dom = opened(&project.path("out/index.html"));
    assert!(dom.contains("class=\"badge failed\"") && !dom.contains("class=\"badge pass\""), "{dom}");
    let (shown, folded) = dom.split_once("<details id=\"engine\">").unwrap();
    assert!(shown.contains("<h2>Scenarios") && folded.contains("<h2>Marks"), "{dom}");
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
    stuck: track.bars.filter(bar => bar.kind.name === "BatchSent" && bar.to > curve.end).length,
    clipped: [...$("names").children].filter(name => name.scrollWidth > name.clientWidth).length,
  };
})()"##;

#[test]
#[ignore = "needs a browser"]
fn a_fill_is_a_curve_with_its_interruption_and_its_resume_point() {
    for (scenario, title) in [(VIEW_FILL, "v\nfrom t/0"), (INDEX_FILL, "index by_n\nfrom t/0")] {
        let (_project, run) = replayed(scenario, 0);
        let wanted = json!({
            "title": title, "rows": [40, 40], "done": true, "turns": [[false, true], [true, true]],
            "painted": true, "rises": [true, false], "stuck": 0, "clipped": 0,
        });
        assert_eq!(evaluated(&run, FILL), wanted);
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
    assert_eq!(evaluated(&run, &seen), json!([true, "2", markup, true, 0, true]));
    why("of another run");
    assert_eq!(evaluated(&run, "$('why').hidden"), true);
}
