//! How the CPU time and the memory of a fill grow with the table, beside DataFusion's query and the ingest of the rows.
//!
//! CPU time and peak memory are those of a process. So each fill runs in a process of its own, which is this program,
//! started with [`STEP`]. It opens the store that an earlier process loaded.
//!
//! | Variable | Meaning | Default |
//! |---|---|---|
//! | `BENCH_ROWS` | sizes of the table | `300000,3000000` |
//! | `BENCH_CASES` | names of the cases | all |
//! | `BENCH_REGIONS` | regions of the table and of each view | 1 |
//! | `BENCH_BUFFER_MIB` | `write_buffer_bytes` | the server's |

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, Float64Array, Int64Array, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type};
use engine::event::Events;
use engine::options::Options;
use serde::{Deserialize, Serialize};

use super::files::datafusion_over;
use super::memory::memory;
use super::{cpu, grouped, note, quantile, say};
use crate::one::{NODE, One};

/// Set for a process that is measured. It holds a [`Step`] as JSON.
const STEP: &str = "SEEDBED_BENCH_GROWTH";

/// The name and the query of each view. `small` has 1,000 values, `large` 100,000, and `many` a third as many as there are rows.
/// The table `u` has the first 100,000 rows of `t`.
const VIEWS: [(&str, &str); 11] = [
    ("groups_1k", "SELECT small AS k, count(*) AS a, sum(n) AS b, avg(x) AS c FROM t GROUP BY small"),
    ("filter", "SELECT id AS k, small AS a, x AS b FROM t WHERE n < 500"),
    ("groups_100k", "SELECT large AS k, count(*) AS a, sum(n) AS b FROM t GROUP BY large"),
    ("doubles_100k", "SELECT large AS k, count(*) AS a, sum(x) AS b FROM t GROUP BY large"),
    (
        "min_max",
        "SELECT small AS k, count(*) AS n, sum(n) AS s, avg(x) AS c, min(x) AS a, max(x) AS b FROM t GROUP BY small",
    ),
    ("distinct_few", "SELECT small AS k, count(DISTINCT n % 100) AS a, count(*) AS b FROM t GROUP BY small"),
    ("distinct_all", "SELECT small AS k, count(DISTINCT x) AS a, count(*) AS b FROM t GROUP BY small"),
    ("groups_many", "SELECT many AS k, count(*) AS a, sum(n) AS b FROM t GROUP BY many"),
    ("join", "SELECT t.id AS k, t.n AS a, u.x AS b FROM t JOIN u ON t.large = u.id"),
    // One key matches a third of all rows. It arrives last.
    (
        "join_one_key",
        "SELECT t.id AS k, t.n AS a, m.x AS b FROM t JOIN (SELECT min(id) AS id, max(x) AS x FROM t) m ON t.id % 3 = m.id",
    ),
    (
        "top_10",
        "SELECT small AS k, id AS a, x AS b FROM (SELECT *, row_number() OVER (PARTITION BY small ORDER BY x) AS r FROM t) WHERE r <= 10",
    ),
];
/// The last case, because it changes the table's files.
const INDEX: &str = "index";

const COLUMNS: &str = "id BIGINT PRIMARY KEY, small BIGINT, large BIGINT, many BIGINT, n BIGINT, x DOUBLE";

/// Rows of one insert.
const BATCH: u64 = 65_536;

#[derive(Serialize, Deserialize)]
struct Step {
    folder: String,
    rows: u64,
    /// None: load the table.
    case: Option<String>,
}

/// CPU seconds, and bytes of memory.
#[derive(Default, Serialize, Deserialize)]
struct Cost {
    /// Until the view or index is ready.
    ready: f64,
    /// Until its rows are flushed and compacted too.
    settled: f64,
    peak: u64,
    datafusion: Option<f64>,
    /// Of `SELECT *` from the view.
    read: Option<f64>,
    /// Row versions of the view.
    written: Option<f64>,
}

/// Prints a line for each size and case.
pub fn run() {
    let sizes = list("BENCH_ROWS").unwrap_or_else(|| vec!["300000".into(), "3000000".into()]);
    let mut cases: Vec<&str> = VIEWS.iter().map(|(name, _)| *name).chain([INDEX]).collect();
    if let Some(asked) = list("BENCH_CASES") {
        assert!(asked.iter().all(|name| cases.contains(&name.as_str())), "BENCH_CASES takes some of {cases:?}");
        cases.retain(|case| asked.iter().any(|name| name == case));
    }
    note(format_args!(
        "CPU seconds; growth is per ten times the rows; write buffer {} MiB",
        options().write_buffer_bytes >> 20
    ));
    let mut before: Option<(u64, Vec<Cost>)> = None;
    for rows in sizes {
        let rows: u64 = rows.parse().expect("BENCH_ROWS is a list of numbers");
        let folder = tempfile::tempdir().unwrap();
        let ingest = measured(folder.path(), rows, None).settled;
        say(format_args!("  {} rows: ingest {ingest:.2}", grouped(rows as f64)));
        say(format_args!(
            "    case            ready  growth  settled  growth  peak MiB  DataFusion  times  of ingest    read   written"
        ));
        let mut costs = Vec::new();
        for (at, case) in cases.iter().enumerate() {
            let cost = measured(folder.path(), rows, Some(case));
            let growth = |of: fn(&Cost) -> f64| {
                let (fewer, costs) = before.as_ref()?;
                Some((of(&cost) / of(&costs[at])).powf(1.0 / (rows as f64 / *fewer as f64).log10()))
            };
            let shown =
                |value: Option<f64>, digits: usize| value.map_or("-".into(), |value| format!("{value:.digits$}"));
            say(format_args!(
                "    {case:<14}{:>7.2}{:>8}{:>9.2}{:>8}{:>10}{:>12}{:>7}{:>11.2}{:>8}{:>10}",
                cost.ready,
                shown(growth(|cost| cost.ready), 1),
                cost.settled,
                shown(growth(|cost| cost.settled), 1),
                cost.peak >> 20,
                shown(cost.datafusion, 3),
                shown(cost.datafusion.map(|theirs| cost.ready / theirs), 1),
                cost.ready / ingest,
                shown(cost.read, 4),
                shown(cost.written, 0),
            ));
            costs.push(cost);
        }
        before = Some((rows, costs));
    }
}

/// Does the step that this process was started for. False: there is none.
pub fn step() -> bool {
    let Ok(step) = std::env::var(STEP) else { return false };
    let Step { folder, rows, case } = serde_json::from_str(&step).unwrap();
    let one = One::start_in(Path::new(&folder), options(), Events::of(NODE));
    let cost = match case.as_deref() {
        None => load(&one, rows),
        Some(INDEX) => fill(&one, "CREATE INDEX i ON t (x)", "t"),
        Some(case) => view(&one, rows, VIEWS.iter().find(|(name, _)| *name == case).unwrap().1),
    };
    say(format_args!("{}", serde_json::to_string(&cost).unwrap()));
    true
}

fn measured(folder: &Path, rows: u64, case: Option<&str>) -> Cost {
    let step = Step { folder: folder.to_str().unwrap().into(), rows, case: case.map(str::to_string) };
    let mut command = Command::new(std::env::current_exe().unwrap());
    let ended = command.env(STEP, serde_json::to_string(&step).unwrap()).stderr(Stdio::inherit()).output().unwrap();
    assert!(ended.status.success(), "the process that is measured ended with {}", ended.status);
    serde_json::from_slice(&ended.stdout).unwrap()
}

fn load(one: &One, rows: u64) -> Cost {
    one.sql(&format!("CREATE TABLE t ({COLUMNS}) WITH (regions = {})", regions()));
    let (started, mut making) = (cpu(), 0.0);
    for first in (0..rows).step_by(BATCH as usize) {
        let before = cpu();
        let batch = batch(first..(first + BATCH).min(rows), rows);
        making += cpu() - before;
        one.load("t", &batch);
    }
    Cost { settled: settle(one, "t") - started - making, ..Cost::default() }
}

fn view(one: &One, rows: u64, query: &str) -> Cost {
    let files = one.files();
    let other = query.contains("JOIN u").then(|| batch(0..100_000, rows));
    if let Some(other) = &other {
        one.sql(&format!("CREATE TABLE u ({COLUMNS})"));
        one.load("u", other);
        settle(one, "u");
    }
    let cost = fill(one, &format!("CREATE MATERIALIZED VIEW v WITH (regions = {}) AS {query}", regions()), "v");
    let context = datafusion_over("t", files.clone());
    other.into_iter().for_each(|other| drop(context.register_batch("u", other).unwrap()));
    let theirs = |sql: &str| one.wait(async { context.sql(sql).await.unwrap().collect().await.unwrap() });
    let totals = |from: &str| format!("SELECT count(*), sum(k), sum(a), sum(b) FROM {from}");
    let (found, expected) = (one.sql(&totals("v")), theirs(&totals(&format!("({query})"))));
    for (found, expected) in numbers(&found[0]).zip(numbers(&expected[0])) {
        assert!((found - expected).abs() <= 1e-9 * expected.abs(), "{query}: {found} is not {expected}");
    }
    let datafusion = median_cpu(|| drop(theirs(query)));
    let read = median_cpu(|| drop(one.sql("SELECT * FROM v")));
    let written = numbers(&one.sql("SELECT sum(sequence) FROM sys.regions WHERE table_name = 'v'")[0]).next();
    one.sql("DROP MATERIALIZED VIEW v");
    one.sql("DROP TABLE IF EXISTS u");
    // The next process takes all files for the table's.
    until_idle();
    assert_eq!(one.files(), files, "the view's files were not removed");
    Cost { datafusion: Some(datafusion), read: Some(read), written, ..cost }
}

/// Runs `create` and waits for its job. `table` has the new rows.
fn fill(one: &One, create: &str, table: &str) -> Cost {
    // The first query elects the table's leaders and sets the planner up.
    one.sql("SELECT * FROM t WHERE id IN (0, 1, 2)");
    until_idle();
    // Resets the peak, so that it is not that of replaying the log (proc(5)).
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    let started = cpu();
    one.sql(create);
    let waited = if table == "v" { "MATERIALIZED VIEW v" } else { "INDEX i ON t" };
    let within = Duration::from_secs(3_600);
    one.wait(one.session.execute_within(&format!("WAIT FOR {waited} TIMEOUT '1h'"), within)).unwrap();
    let ready = cpu() - started;
    Cost { ready, settled: settle(one, table) - started, peak: memory("VmHWM"), ..Cost::default() }
}

/// Flushes `table`, then as [`until_idle`].
fn settle(one: &One, table: &str) -> f64 {
    one.sql(&format!("ADMIN FLUSH TABLE {table}"));
    until_idle()
}

/// Waits until the node is idle. Returns the CPU seconds at which it became so.
fn until_idle() -> f64 {
    // The raft timers of each region run in an idle node too.
    let idle = 0.01 + 0.003 * regions() as f64;
    loop {
        let before = cpu();
        std::thread::sleep(Duration::from_millis(500));
        if cpu() - before < idle {
            return before;
        }
    }
}

/// The rows with these ids, of a table of `rows` rows. All other columns are scattered.
fn batch(ids: std::ops::Range<u64>, rows: u64) -> RecordBatch {
    // The finalizer of SplitMix64.
    let scattered = |id: u64, column: u64| {
        let word = (id * 8 + column).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    };
    let below = |column: u64, end: u64| -> ArrayRef {
        Arc::new(Int64Array::from_iter_values(ids.clone().map(|id| (scattered(id, column) % end) as i64)))
    };
    let doubles = ids.clone().map(|id| scattered(id, 5) as f64 / u64::MAX as f64 * 1_000.0);
    RecordBatch::try_from_iter([
        ("id", Arc::new(Int64Array::from_iter_values(ids.clone().map(|id| id as i64))) as ArrayRef),
        ("small", below(1, 1_000)),
        ("large", below(2, 100_000)),
        ("many", below(3, rows.div_ceil(3))),
        ("n", below(4, 1_000)),
        ("x", Arc::new(Float64Array::from_iter_values(doubles))),
    ])
    .unwrap()
}

/// The cells of the first row.
pub(super) fn numbers(batch: &RecordBatch) -> impl Iterator<Item = f64> {
    batch
        .columns()
        .iter()
        .map(|column| cast(column, &DataType::Float64).unwrap().as_primitive::<Float64Type>().value(0))
}

fn median_cpu(work: impl Fn()) -> f64 {
    let once = |_| {
        let started = cpu();
        work();
        cpu() - started
    };
    quantile(&(0..3).map(once).collect::<Vec<_>>(), 0.5)
}

fn options() -> Options {
    let Some(mib) = number("BENCH_BUFFER_MIB") else { return Options::default() };
    let (usual, buffer) = (Options::default(), mib << 20);
    Options {
        memtable_bytes: usual.memtable_bytes.min(buffer / 2),
        write_buffer_bytes: buffer,
        write_buffer_stall_bytes: buffer * 3 / 2,
        write_buffer_reject_bytes: buffer * 4,
        ..usual
    }
}

fn regions() -> u64 {
    number("BENCH_REGIONS").unwrap_or(1)
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is not a number")))
}

fn list(name: &str) -> Option<Vec<String>> {
    std::env::var(name).ok().map(|text| text.split(',').map(|item| item.trim().to_string()).collect())
}
