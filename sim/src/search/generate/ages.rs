//! Ages a table through tens of flushes, at the server's thresholds of compaction.
//!
//! Its rows come and go, so most of what it has stored is garbage. Fills start, pause and resume while that is freed. Some
//! old rows stay in a file that is seldom rewritten, where a tombstone that went too early would bring one back.

use super::catalog::{Column, Job, Merge, Relation, Role};
use super::options::Settings;
use super::sizes::START_MS;
use super::topics;
use super::values::Term;
use super::walk::Walk;
use crate::scenario::Statement;

/// The rows that are loaded first. Their keys are negative.
const OLD_ROWS: u64 = 24;

/// How the keys of a round follow those of the last one.
#[derive(Clone, Copy, Debug)]
enum Keys {
    /// New keys come, and the oldest go.
    Ascending,
    /// Half of the keys are written again.
    Sliding,
    /// Keys come and go all over one range.
    Scattered,
}

/// Gives a run the server's thresholds. Old versions go soon, and no limit cuts the rows into many pieces.
pub(super) fn set_options(settings: &mut Settings) {
    let server = engine::options::Options::default();
    settings.fix(&[
        ("compaction_active_runs", server.compaction_active_runs),
        ("compaction_inactive_runs", server.compaction_inactive_runs),
        ("compaction_small_files", server.compaction_small_files),
        ("compaction_max_inputs", server.compaction_max_inputs),
        ("compaction_output_bytes", server.compaction_output_bytes),
    ]);
    settings.lower(&[("version_keep_ms", 200)]);
    settings.raise(&[
        ("memtable_rows", 16),
        ("sst_row_group_rows", 8),
        ("scan_batch_rows", 8),
        ("write_batch_bytes", 400),
    ]);
}

impl Walk {
    pub(super) fn age_a_table(&mut self) -> bool {
        let keys = self.dice.pick(&[Keys::Ascending, Keys::Sliding, Keys::Scattered]);
        self.note("aged keys", &format!("{keys:?}"));
        let table = self.create_aging_table();
        let subject = self.subject.replace(table.name.clone());
        self.write_numbers(&table, &format!("-value FROM generate_series(1, {OLD_ROWS})"), 0);
        self.flush_of(&table);

        let rounds = self.dice.range(20, 26);
        let batch = self.dice.range(2, 6);
        let fills_at = [(); 2].map(|()| self.dice.range(0, rounds - 4));
        for round in 0..rounds {
            self.turn_over(&table, keys, round, batch);
            self.flush_of(&table);
            self.join_all();
            self.sleep(self.dice.pick(&[10, 60, 250]));

            if fills_at.contains(&round) && !(self.dice.percent(35) && self.create_index()) {
                self.create_view();
            }
            self.meet_the_merges(&table);
        }

        self.subject = subject;
        true
    }

    fn create_aging_table(&mut self) -> Relation {
        let column = |id, name: &str, of, role| {
            let term = Term { is_row_number: id == 0, ..Term::computed(name.to_string(), of, true) };
            Column { id, term, role, is_nullable: role == Role::Field, default: None }
        };
        let mut columns = vec![column(0, "k", "BIGINT", Role::Key), column(1, "n", "BIGINT", Role::Field)];
        columns.push(column(2, "m", "BIGINT", Role::Field));
        let merge = if self.dice.percent(25) { Merge::LastNonNull } else { Merge::LastRow };
        let replicas = self.replicas();
        let mut options = format!("regions = 1, replicas = {replicas}, merge_mode = '{}'", merge.name());
        let mut keys = "PRIMARY KEY (k)".to_string();
        if self.dice.percent(40) {
            columns.push(column(3, "ts", "TIMESTAMP(3)", Role::TimeIndex));
            keys += ", TIME INDEX (ts)";
            options += &format!(", compaction_window = '{}s'", self.dice.pick(&[8, 30]));
        }

        let name = self.name("t");
        let parts = Vec::from_iter(columns.iter().map(Column::definition)).join(", ");
        let sql = format!("CREATE TABLE {name} ({parts}, {keys}) WITH ({options})");
        let table = Relation { name, columns, regions: 1, replicas, merge, ..Relation::default() };
        self.faults.created(&table);
        self.catalog.put(table.clone());
        self.join_all();
        self.push(Statement::new(sql));
        table
    }

    /// Writes and deletes the rows of one round.
    fn turn_over(&mut self, table: &Relation, keys: Keys, round: u64, batch: u64) {
        let first = round * batch;
        let numbers = |count: u64| format!("FROM generate_series({first}, {})", first + count - 1);
        let (written, mut deleted) = match keys {
            Keys::Ascending => (format!("value {}", numbers(batch)), format!("k BETWEEN 0 AND {first} - {batch}")),
            Keys::Sliding => (format!("value {}", numbers(2 * batch)), format!("k BETWEEN 0 AND {first} - 2")),
            Keys::Scattered => {
                (format!("value * 17 % 41 {}", numbers(batch)), format!("k >= 0 AND k % 3 = {}", round % 3))
            }
        };
        if self.dice.percent(20) {
            deleted += &format!(" OR k = -{}", self.dice.range(1, OLD_ROWS));
        }
        self.write_numbers(table, &written, round);
        self.send_write(&table.name, Statement::new(format!("DELETE FROM {} WHERE {deleted}", table.name)));
    }

    /// Writes a row for each key that `keys` selects. Each round leaves one of its fields NULL.
    fn write_numbers(&mut self, table: &Relation, keys: &str, round: u64) {
        let field = if round.is_multiple_of(2) { "n" } else { "m" };
        let (time, its_value) = match table.columns.iter().any(|column| column.role == Role::TimeIndex) {
            true => (", ts", format!(", to_timestamp_millis({START_MS} + k * 1000)")),
            false => ("", String::new()),
        };
        let sql = format!(
            "INSERT INTO {} (k, {field}{time}) SELECT k, (k + {round}) % 4{its_value} FROM (SELECT {keys}) AS keys (k)",
            table.name
        );
        self.send_write(&table.name, Statement::new(sql));
    }

    /// Sometimes pauses or resumes a fill, pins the table, flushes a view, or injects a fault.
    fn meet_the_merges(&mut self, table: &Relation) {
        let job = self.dice.any(self.catalog.jobs.iter()).cloned();
        match (self.dice.range(0, 19), job) {
            (0..=5, Some(job)) if job.is_paused => self.control(Job { is_paused: false, ..job }, "RESUME", ""),
            (0..=1, Some(job)) => self.control(Job { is_paused: true, ..job }, "PAUSE", ""),
            (6, _) => _ = self.pin(),
            (7..=10, _) => {
                if let Some(view) = self.dice.any(self.catalog.readers(&table.name)) {
                    self.flush_of(&view);
                }
            }
            (11, _) => self.aim(&topics::COMPACTION, &table.name),
            (12 | 13, _) => _ = self.after_action(),
            _ => {}
        }
    }
}
