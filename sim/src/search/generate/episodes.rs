//! Actions of several steps that bring the cluster into a state which single statements rarely reach, and work there.

use super::catalog::{Job, Relation};
use super::script::FORGOTTEN;
use super::topics;
use super::walk::Walk;
use crate::scenario::Statement;
use crate::scenario::build::{self, millis};
use crate::scenario::fault::{Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass, Side};
use crate::scenario::target::{Region, Target};

impl Walk {
    /// Pauses a fill or a live view while its source is written, flushed, compacted and expired. It then has one large window to
    /// catch up with, and the versions that it needs must have been kept.
    pub(super) fn lag(&mut self) -> bool {
        let Some(job) = self.dice.any(self.catalog.jobs.iter().filter(|job| !job.is_paused)).cloned() else {
            return false;
        };
        self.control(Job { is_paused: true, ..job.clone() }, "PAUSE", "");
        let source = self.relation(Relation::is_writable);
        match source {
            Some(source) if self.faults.are_injected() && source.replicas > 2 && self.dice.percent(40) => {
                let laggard = self.leave_behind(&source);
                self.use_result(&source.name, Some(laggard));
            }
            Some(source) if self.dice.percent(50) => self.disturb(&source.name),
            _ => {}
        }
        for _ in 0..self.dice.range(2, 4) {
            self.act(true);
        }
        if self.data.has_expiry {
            self.sleep(self.dice.range(1_000, 3_000));
            self.insert_range();
        }
        if self.dice.percent(60) {
            self.sleep(self.dice.spread(50, 4_000));
            self.compact();
        }
        self.aim(&topics::LIVE_VIEW, job.relation());
        self.control(job, "RESUME", "");
        true
    }

    /// A [`Walk::lag`] while rows expire. One window then has both writes and an expiry.
    pub(super) fn lag_behind_expiry(&mut self) -> bool {
        self.data.has_expiry && self.lag()
    }

    /// A follower hears its leader but cannot write its log. It is asked for stale rows when it lacks a write that is too old for them.
    pub(super) fn read_behind(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.replicas > 2);
        // A read needs time to ask the leader, and a snapshot would end the lag.
        let staleness = self.clients.staleness_ms;
        let is_possible =
            self.faults.are_injected() && staleness >= 200 && self.settings.least("raft_keep_entries") >= 8;
        let Some(table) = table.filter(|_| is_possible) else { return false };
        self.stall_a_follower(&table, 2 * staleness + 1_000);
        // The follower still applies the entry whose write stalls.
        for _ in 0..3 {
            self.write_certainly(&table);
        }
        self.insert_range();
        self.join_all();
        self.sleep(staleness + 20);
        for _ in 0..4 {
            let read = Statement::new(format!("SELECT * FROM {}", table.name));
            self.send_stale(&table, read.within(staleness.min(1_000) / 3));
            self.join_all();
        }
        true
    }

    /// Stalls the log of the node that a client sends its stale reads to. That is the first replica, which starts as the leader.
    fn stall_a_follower(&mut self, table: &Relation, ms: u64) {
        let region = Region::Of(table.name.clone(), 0);
        self.inject(build::transfer(region.clone(), None));
        self.sleep(100 + self.settings.most("heartbeat_ms"));
        let stall = build::disk(Target::Follower(region), FileClass::Log, DiskOp::Write, DiskEffect::Stall);
        self.inject(Fault::Disk(DiskFault { lasts: millis(ms), ..stall }));
    }

    /// Cuts `node` off from its peers while it leads. It logs writes that its successor will truncate.
    pub(super) fn strand_writes(&mut self, table: &Relation, node: &Target, ms: u64) {
        self.lead_from(table, node);
        for number in 0..3 {
            let write = Statement::new(self.certain_write(table)).or_if(self.settings.forget_writes(), FORGOTTEN);
            let start = (number > 0).then(|| self.name("s"));
            self.push(Statement { start, ..write.within(self.dice.range(30, 300)) });
            if number == 0 {
                self.part_from_peers(node, ms);
            }
        }
    }

    /// Makes `node` the leader of the table's first region, if it has a replica of it.
    pub(super) fn lead_from(&mut self, table: &Relation, node: &Target) {
        self.inject(build::transfer(Region::Of(table.name.clone(), 0), Some(node.clone())));
        self.sleep(100);
    }

    /// Clients still reach the node.
    fn part_from_peers(&mut self, node: &Target, ms: u64) {
        let to = (1..=self.nodes as u32).map(Target::Node).filter(|other| other != node).collect();
        self.inject(Fault::Partition { from: vec![node.clone()], to, direction: Direction::Both, lasts: millis(ms) });
    }

    /// Moves a replica that holds more than its newest rows: a pin, or versions that a paused view needs. The copy is then compacted.
    pub(super) fn carry_versions(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.replicas < self.nodes);
        let Some(table) = table else { return false };
        let reader = self.dice.any(self.catalog.readers(&table.name)).and_then(|view| self.job_of(&view.name));
        let job = reader.filter(|job| !job.is_paused && self.dice.percent(60));
        match &job {
            Some(job) => self.control(Job { is_paused: true, ..job.clone() }, "PAUSE", ""),
            None => self.push(Statement::new(format!("ADMIN PIN TABLE {} AS p", table.name))),
        }
        for _ in 0..2 {
            self.write_certainly(&table);
            self.flush_of(&table);
        }
        self.join_all();
        self.move_replica_of(&table);
        self.join_all();
        self.sleep(self.settings.most("version_keep_ms").min(2_000) + 20);
        let compact = self.admin(&topics::COMPACTION, &table, format!("ADMIN COMPACT TABLE {}", table.name));
        self.push(compact);
        if let Some(job) = job {
            self.control(job, "RESUME", "");
        }
        true
    }

    /// Changes the catalog while one node is cut off from its peers. Clients with the old definitions still reach that node.
    pub(super) fn define_apart(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.is_alterable());
        let Some(table) = table.filter(|_| self.nodes > 2 && self.faults.are_injected()) else { return false };
        self.join_all();
        self.observe(&table);
        self.part_from_peers(&self.target(), 3 * self.settings.most("election_max_ms"));
        match self.dice.range(0, 3) {
            0 | 1 => self.replace_table(table.clone()),
            2 => _ = self.alter(),
            _ => _ = self.create_index(),
        }
        let Some(table) = self.catalog.get(&table.name).cloned() else { return true };
        for observer in 0..3 {
            let read = format!("SELECT * FROM {} WHERE {} = {}", table.name, table.number(), self.row_number());
            let statement = Statement::new(if observer == 0 { self.certain_write(&table) } else { read });
            let (statement, start) = (self.by_observer(observer, statement.within(1_000)), Some(self.name("s")));
            self.push(Statement { start, ..statement });
        }
        self.join_all();
        true
    }

    /// A write is applied and its answer is lost. Then its leader is lost too, so the retries meet other errors until the deadline.
    pub(super) fn lose_an_answer(&mut self) -> bool {
        let table = self.relation(Relation::is_writable).filter(|_| self.faults.are_injected());
        let Some(table) = table else { return false };
        self.join_all();
        // An early retry must not learn the outcome.
        self.inject(build::cut("write", Side::Answer, self.dice.pick(&[1, 3, 3])));
        let write = Statement::new(self.certain_write(&table)).or_if(self.settings.forget_writes(), FORGOTTEN);
        let deadline = self.deadline_ms().max(300);
        let write = if self.dice.percent(75) { write.within(deadline) } else { write };
        let (write, start) = (self.by_client(1, write), Some(self.name("s")));
        self.push(Statement { start, ..write });
        self.sleep(self.dice.range(20, 60));
        let how = self.dice.pick(&[Fault::Crash, Fault::PowerLoss][..]);
        let ms = if self.dice.percent(60) { deadline + 100 } else { self.outage_ms() };
        self.inject(build::kill(how, build::leader(&table.name), ms));
        self.note("history", "lost answer");
        self.join_all();
        true
    }

    /// Four flushes and compactions in a row, each with an I/O error at another of its durable steps.
    pub(super) fn break_commits(&mut self) -> bool {
        let table = self.relation(Relation::is_writable).filter(|_| self.faults.are_injected());
        let Some(table) = table else { return false };
        use {DiskOp::*, FileClass::*};
        let steps = [(Manifest, Fsync, 1), (Manifest, Fsync, 2), (Manifest, Rename, 1), (Sst, Fsync, 1)];
        for (files, op, nth) in self.dice.shuffled(steps.to_vec()) {
            self.write_certainly(&table);
            let verb = self.dice.pick(&["COMPACT", "COMPACT", "FLUSH"]);
            if verb == "COMPACT" {
                self.flush_of(&table);
                self.join_all();
            }
            let error = build::disk(build::leader(&table.name), files, op, DiskEffect::Eio);
            self.inject(Fault::Disk(DiskFault { nth, times: Some(1), ..error }));
            let work = self.admin(&topics::COMPACTION, &table, format!("ADMIN {verb} TABLE {}", table.name));
            self.push(work);
        }
        true
    }

    pub(super) fn depose_leader(&mut self) -> bool {
        let table = self.relation(|table| table.is_writable() && table.replicas > 2);
        let Some(table) = table.filter(|_| self.faults.are_injected()) else { return false };
        self.depose(&table);
        true
    }

    /// Cuts a leader off, writes through its successor, and has clients read that still have the old leader in their cache.
    /// It may be reachable again by then, and not know yet that it was deposed.
    pub(super) fn depose(&mut self, table: &Relation) {
        let ms = 3 * self.settings.most("election_max_ms");
        let verb = self.dice.weighted(&[("isolate", 3), ("pause", 1), ("partition", 4 * u64::from(self.nodes > 2))]);
        let node = self.target();
        if verb == "partition" {
            self.lead_from(table, &node);
        }
        self.observe(table);
        match verb {
            "partition" => self.part_from_peers(&node, ms),
            "pause" => self.inject(build::pause(build::leader(&table.name), ms)),
            _ => self.inject(build::isolate(build::leader(&table.name), ms)),
        }
        self.note("history", "deposed leader");
        self.faults.caused_an_election(&table.name);
        self.write_certainly(table);
        if self.dice.percent(40) {
            self.inject(if verb == "pause" { Fault::Resume(Target::EveryNode) } else { Fault::Heal });
        }
        self.observe(table);
    }

    /// The observers read at the same time, so that none waits until the cluster has recovered. Each kind of read takes its own path.
    fn observe(&mut self, table: &Relation) {
        let all = format!("SELECT * FROM {}", table.name);
        // Several scans of a statement agree on one moment first.
        let twice = Statement::new(format!("{all} UNION ALL {all}"));
        for (observer, read) in [Statement::new(all), twice, self.any_read(table)].into_iter().enumerate() {
            let (read, start) = (self.by_observer(observer, read.within(1_000)), Some(self.name("s")));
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
        let how = self.dice.pick(&[Fault::PowerLoss, Fault::PowerLoss, Fault::Crash][..]);
        self.inject(build::kill(how, Target::EveryNode, 100));
    }
}
