//! The pages of real runs, opened in a real browser. Not every machine has one, so `cargo test` leaves this out and
//! `.ci/run` runs it:
//!
//! ```text
//! cargo test --workspace --test cli -- --ignored browser
//! ```

mod report;
mod tab;
mod timeline;

use super::command::Project;

/// Fails at its last query, after more statements and messages than the timeline lists one by one.
const FAILING: &str = r#"# Goal: fail late.
sql = """
CREATE TABLE t (k BIGINT PRIMARY KEY, n BIGINT);
INSERT INTO t SELECT value, value % 8 FROM generate_series(1, 40);
CREATE MATERIALIZED VIEW revenue WITH (regions = 2) AS SELECT n, count(*) AS total FROM t GROUP BY n;
WAIT FOR MATERIALIZED VIEW revenue;
"""
step = [
    { repeat = 100, steps = [{ sql = "UPDATE t SET n = n + 1 WHERE k = 1" }] },
    { check = "SELECT k + 7000 FROM t WHERE k < 5" },
]
"#;

/// A project whose scenario `x` has this text.
fn project(scenario: &str) -> Project {
    let project = Project::new();
    project.write("scenarios/x.toml", scenario);
    project
}
