//! Actions of several steps that bring the cluster into a state which single statements rarely reach, and work there.

use super::catalog::{Job, Relation};
use super::script::{FORGOTTEN, Statement, Step};
use super::topics;
use super::walk::Walk;

impl Walk {
    /// Pauses a fill or a live view while its source is written, flushed, compacted and expired. It then has one large window to
    /// catch up with, and the versions that it needs must have been kept.
    pub(super) fn lag(&mut self) -> bool {
        let Some(job) = self.dice.any(self.catalog.jobs.iter().filter(|job| !job.is_paused)).cloned() else {
            return false;
        };
        self.control(Job { is_paused: true, ..job.clone() }, "PAUSE", "");
        let source = self.relation(Relation::is_writable);
        if let Some(source) = source.filter(|_| self.dice.percent(50)) {
            self.disturb(&source.name);
        }
        for _ in 0..self.dice.range(2, 4) {
            self.act(true);
        }
        if self.dice.percent(60) {
            self.sleep(self.dice.spread(50, 4_000));
            self.compact();
        }
        self.aim(&topics::LIVE_VIEW, job.relation());
        self.control(job, "RESUME", "");
        true
    }

    /// Starts a flush or a compaction on a slow disk, so that the next statement changes `table` in the middle of it.
    pub(super) fn maybe_keep_busy(&mut self, table: &str) {
        let table = self.catalog.get(table).filter(|table| table.is_writable() && !self.is_racing).cloned();
        let Some(table) = table.filter(|_| self.dice.percent(40)) else { return };
        let write = Statement::new(self.certain_write(&table));
        self.push(write.or_if(self.settings.forget_writes(), FORGOTTEN));
        let (files, ms) = (self.dice.pick(&["sst", "sst", "manifest"]), self.dice.range(20, 60));
        self.step(format!(
            "disk = {{ node = \"every node\", files = \"{files}\", op = \"fsync\", effect = \"slow\", delay = \"{ms}ms\", times = 4 }}"
        ));
        let sql = format!("ADMIN {} TABLE {}", self.dice.pick(&["FLUSH", "FLUSH", "COMPACT"]), table.name);
        let (work, start) = (self.admin(&topics::FLUSH, &table, sql), Some(self.name("s")));
        self.push(Statement { start, ..work });
        self.sleep(self.dice.range(3, 15));
        self.note("history", "change during a flush");
    }

    pub(super) fn depose_leader(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.replicas > 2);
        let Some(table) = table.filter(|_| self.faults.are_injected()) else { return false };
        self.depose(&table);
        true
    }

    /// Cuts a leader off, writes through its successor, and has every client read. Some still have the old leader in their cache.
    /// It may be reachable again by then, and not know yet that it was deposed.
    pub(super) fn depose(&mut self, table: &Relation) {
        self.read_by_all(table);
        let (leader, ms) = (format!("leader of {}/0", table.name), 3 * self.settings.most("election_max_ms"));
        let verb = self.dice.pick(&["isolate", "isolate", "isolate", "pause"]);
        let keys = vec![format!("{verb} = \"{leader}\""), format!("for = \"{ms}ms\"")];
        self.note("fault", verb);
        self.note("history", "deposed leader");
        self.faults.caused_an_election(&table.name);
        self.steps.push(Step::Keys(keys));
        let write = Statement::new(self.certain_write(table));
        self.push(write.or_if(self.settings.forget_writes(), FORGOTTEN));
        if self.dice.percent(40) {
            self.step(if verb == "pause" { "resume = \"every node\"" } else { "heal = true" }.to_string());
        }
        self.read_by_all(table);
    }

    /// The clients read at the same time, so that none waits until the cluster has recovered. Most read all rows.
    fn read_by_all(&mut self, table: &Relation) {
        let clients = if self.clients.have_frontends { self.clients.count } else { 1 };
        for client in 1..=clients {
            let all = Statement::new(format!("SELECT * FROM {}", table.name));
            let read = if self.dice.percent(70) { all } else { self.any_read(table) };
            let (read, start) = (self.by_client(client, read.within(1_000)), Some(self.name("s")));
            self.push(Statement { start, ..read });
        }
        self.join_all();
    }

    /// All nodes restart at the end of many runs. What was flushed before then comes from files, and the rest from the log.
    pub(super) fn maybe_restart_all(&mut self) {
        if !self.faults.are_injected() || !self.dice.percent(if self.is_single { 60 } else { 35 }) {
            return;
        }
        if self.dice.percent(50) {
            self.flush();
            self.join_all();
        }
        self.short_sleep();
        let verb = self.dice.pick(&["power_loss", "power_loss", "crash"]);
        self.steps.push(Step::Keys(vec![format!("{verb} = \"every node\""), "restart_after = \"100ms\"".to_string()]));
        self.note("fault", verb);
    }
}
