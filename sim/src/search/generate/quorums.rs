//! Gives one raft group another majority in each round, with work on both sides.
//!
//! Most states of raft need several leaders in a row, each of which leaves something unfinished. So a round starts before
//! the group has recovered from the last one, and rules interrupt the recovery too.

use super::catalog::Relation;
use super::script::FORGOTTEN;
use super::walk::Walk;
use crate::scenario::build::{self, millis, named};
use crate::scenario::fault::{Direction, DiskEffect, DiskFault, DiskOp, Fault, FileClass};
use crate::scenario::target::Target;
use crate::scenario::{Rule, Statement};

impl Walk {
    pub(super) fn change_quorums(&mut self) -> bool {
        let is_possible = self.faults.are_injected() && !self.faults.destroy_data() && !self.settings.forget_results();
        let table = self.relation(|table| is_possible && table.is_writable() && table.replicas > 2);
        let Some(table) = table else { return false };
        self.join_all();
        let was_terse = std::mem::replace(&mut self.is_terse, true);
        // A slow log keeps entries and votes in flight for longer.
        if self.dice.percent(30) {
            let slow = build::disk(
                self.dice.pick(&[self.target(), Target::EveryNode]),
                FileClass::Log,
                DiskOp::Fsync,
                DiskEffect::Slow,
            );
            let lasts = millis(8 * self.settings.most("election_max_ms"));
            self.inject(Fault::Disk(DiskFault { delay: millis(self.dice.range(10, 60)), lasts, ..slow }));
        }
        let changes_members = self.dice.percent(50);
        for _ in 0..self.dice.range(1, 4) {
            self.interrupt_a_transition(&table, changes_members);
        }
        for _ in 0..self.dice.range(2, 3) {
            if changes_members && self.dice.percent(60) {
                self.change_members(&table);
            }
            self.play_round(&table);
        }
        self.is_terse = was_terse;
        true
    }

    fn play_round(&mut self, table: &Relation) {
        let leader = self.dice.percent(if table.replicas > 4 { 80 } else { 40 }).then(|| self.target());
        if let Some(node) = &leader {
            self.lead_from(table, node);
        }
        // The observer learns the leader. It never writes, so it keeps that route while it gets answers.
        let observes = self.dice.percent(if table.replicas > 4 { 70 } else { 25 });
        if observes {
            self.start_read(table);
            self.join_all();
        }
        if self.dice.percent(50) {
            self.start_writes(table, 1);
            self.sleep(self.dice.range(1, 12));
        }

        self.inject(self.split(leader.unwrap_or(build::leader(&table.name))));
        self.start_writes(table, self.dice.pick(&[0, 1, 3, 6]));
        // A leader without requests lets go, so the reads go on during the election.
        for _ in 0..6 * u64::from(observes) {
            self.start_read(table);
            self.sleep(self.settings.most("election_max_ms") / 3);
        }
        self.join_all();
        match self.dice.range(0, 5) {
            0 => self.sleep(self.outage_ms()),
            1 => self.push(Statement::new(format!("SELECT * FROM {}", table.name))),
            2 | 3 => self.write_certainly(table),
            _ => self.purge_logs(table),
        }
        if observes {
            self.start_read(table);
        }
        if self.dice.percent(20) {
            self.inject(build::kill(
                Fault::PowerLoss,
                self.dice.pick(&[self.target(), Target::EveryNode]),
                self.outage_ms(),
            ));
        }
        if self.dice.percent(75) {
            self.inject(Fault::Heal);
        }
    }

    /// Cuts `node` off from a majority. Clients still reach both sides.
    fn split(&self, node: Target) -> Fault {
        let others = (1..=self.nodes as u32).map(Target::Node).filter(|other| *other != node);
        let mut to = self.dice.shuffled(others.collect());
        let mut from = vec![node];
        // Only a known node can keep a companion, because `to` includes an unknown one.
        if self.nodes > 4 && from[0].node().is_some() && self.dice.percent(80) {
            from.extend(to.pop());
        }
        let direction = if self.dice.percent(15) { self.dice.pick(Direction::ALL) } else { Direction::Both };
        let lasts = millis(self.dice.range(3, 6) * self.settings.most("election_max_ms"));
        Fault::Partition { from, to, direction, lasts }
    }

    /// Writes whose clients give up soon. A leader without a majority logs them.
    fn start_writes(&mut self, table: &Relation, count: u64) {
        for _ in 0..count {
            let write = Statement::new(self.certain_write(table)).or(FORGOTTEN).within(self.dice.range(30, 100));
            let start = Some(self.name("s"));
            self.push(Statement { start, ..write });
        }
    }

    fn start_read(&mut self, table: &Relation) {
        let read = self.by_observer(0, Statement::new(format!("SELECT * FROM {}", table.name)).within(100));
        let start = Some(self.name("s"));
        self.push(Statement { start, ..read });
    }

    fn change_members(&mut self, table: &Relation) {
        if table.replicas < self.nodes && self.dice.percent(50) {
            self.move_replica_of(table);
        } else {
            let sql = self.set_replicas(table);
            self.push(Statement::new(sql));
        }
        self.sleep(self.dice.spread(5, 1_500));
    }

    /// A rule that stops a replica at a change of its role, its members, its commit index or the ends of its log.
    fn interrupt_a_transition(&mut self, table: &Relation, changes_members: bool) {
        // Each event with its weight. The creation of the groups has caused the first ones.
        let created = self.faults.replicas;
        let (event, first, last) = self.dice.weighted(&[
            ((format!("BecameLeader with region = {}/0", table.name), 2, 5), 4),
            (
                ("MembershipEffective".to_string(), created + 1, created + 3 * self.nodes),
                8 * u64::from(changes_members),
            ),
            (("Committed".to_string(), 6 * created, 12 * created), 2),
            (("VoteSaved".to_string(), 2 * created, 2 * created + 6 * self.nodes), 1),
            (("Truncated".to_string(), 1, 2), 1),
            (("SnapshotSending".to_string(), 1, 2), 1),
            (("SnapshotInstalled".to_string(), 1, 2), 2),
        ]);
        let fault = match self.dice.range(0, 4) {
            0 | 1 => self.split(Target::It),
            2 => self.split(build::leader(&table.name)),
            _ => build::kill(self.dice.pick(&[Fault::Crash, Fault::PowerLoss]), Target::It, self.outage_ms()),
        };
        let after = millis(self.dice.range(1, 8)).filter(|_| self.dice.percent(30));
        let at_once = after.is_none() && fault.is_a_death();
        self.scenario.add_rule(Rule {
            after,
            at_once,
            ..build::rule(named(&event), self.dice.range(first, last), fault)
        });
    }
}
