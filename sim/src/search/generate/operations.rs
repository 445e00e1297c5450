//! The rows of the table of overlaps: the steps that start each operation. They are for a [loose](super::pairs) run.

use std::collections::BTreeSet;

use super::actions::Deed;
use super::stage::{Cast, Shape};
use super::walk::Walk;
use crate::scenario::fault::wear::{Corrupt, StoredFile};
use crate::scenario::fault::{Death, Direction, Fault};
use crate::scenario::kafka::Kafka;
use crate::scenario::overlap::Operation;
use crate::scenario::target::Target;
use crate::scenario::{Statement, build};

/// The name of the sink and of its topic.
const SINK: &str = "out";

/// The events that show the operation at work.
pub(super) fn triggers(operation: Operation) -> &'static [&'static str] {
    use Operation::*;
    match operation {
        Move | Rebuild | Reshape | SetReplicas => &[
            "SnapshotSending",
            "SnapshotInstalled",
            "ProcedureStep with kind = move_replica",
            "ReplicaSetAside",
            "ReplicaDropping",
        ],
        CatchUp => &["SnapshotSending", "SnapshotInstalled"],
        Repair | Scrub => &["FileDamaged", "ReplicaReopening"],
        Recover => &["RegionRecovered"],
        Fill => &["BatchSent", "BatchAbsorbed"],
        Ship | CreateSink => &["SinkSending", "SinkAcknowledged"],
        Compact => &["CompactionStarted"],
        _ => &[],
    }
}

impl Walk {
    /// Creates the object that the operation needs, if the run has none.
    pub(super) fn prepare_operation(&mut self, operation: Operation) {
        use Operation::*;
        let has_view = self.catalog.relations.iter().any(|relation| relation.is_view());
        match operation {
            FlushViews | Check | DropView | Refill | Job if !has_view => _ = self.create_view(),
            DropIndex => _ = self.create_index(),
            Produce | ControlSource | DropSource if self.source.is_none() => self.add_source(),
            Recover if self.source.is_none() && self.dice.percent(50) => self.add_source(),
            ControlSink | DropSink | Ship => self.prepare_sink(),
            _ => {}
        }
    }

    /// Appends the steps of the operation. Returns false if the run does not allow it.
    pub(super) fn operate(&mut self, operation: Operation, cast: &Cast) -> bool {
        use Operation::*;
        let Cast { node, subject, .. } = cast;
        match operation {
            Insert | Update | Delete | Truncate | Read | Flush | Compact | Pin | Transfer | FlushViews | Ingest
            | Check | Alter | CreateTable | DropTable | CreateView | DropView | CreateIndex | DropIndex | Job
            | Produce | ControlSource | DropSource | Inspect | User => {
                return self.take(Deed::of(operation).expect("it has an action of its name"));
            }
            Refill => return self.take(self.dice.pick(&[Deed::Refill, Deed::Replace])),
            Fill => return self.take(Deed::CreateView) && self.take(Deed::Insert) && self.take(Deed::Wait),

            CreateSink if self.has_sink() => return false,
            CreateSink => self.prepare_sink(),
            ControlSink => _ = self.send_sql(format!("PAUSE SINK {SINK}")).send_sql(format!("RESUME SINK {SINK}")),
            DropSink => _ = self.send_sql(format!("DROP SINK {SINK}")),
            Ship => _ = self.write_everywhere(cast).send_sql(format!("WAIT FOR SINK {SINK}")),

            _ if self.nodes < 3 => return false,
            // The walk does not know where the replicas are, so most of these are refused.
            Move => {
                let others = self.dice.shuffled(Vec::from_iter((1..=self.nodes).filter(|from| from != node)));
                for table in BTreeSet::from_iter(self.spread_tables.iter().chain([subject]).cloned()) {
                    for from in &others {
                        let way = format!("FROM NODE {from} TO NODE {node}");
                        self.send_sql(format!("ADMIN MOVE REPLICA OF TABLE {table} REGION 0 {way}"));
                    }
                }
            }
            Close => {
                let replicas = format!("REPLICA OF TABLE {subject} ON NODE {node}");
                self.send_sql(format!("ADMIN CLOSE {replicas}")).write_everywhere(cast);
                if self.dice.percent(25) {
                    self.send_sql(format!("ADMIN OPEN {replicas}"));
                }
            }
            SetReplicas => {
                let is_view = self.catalog.get(subject).is_some_and(|relation| relation.is_view());
                let kind = if is_view { "MATERIALIZED VIEW" } else { "TABLE" };
                let count = self.dice.pick(&[1, 1, 2, self.dice.range(1, self.nodes)]);
                self.send_sql(format!("ALTER {kind} {subject} SET (replicas = {count})")).wait_for_cluster();
            }
            Reshape if self.dice.percent(30) => self.send_sql("ADMIN REBALANCE".to_string()).wait_for_cluster(),
            Reshape => {
                self.send_sql(format!("ADMIN REMOVE NODE {node}"));
                self.sleep(self.dice.spread(1, 2_000));
                if self.dice.percent(15) {
                    self.send_sql(format!("ADMIN KEEP NODE {node}"));
                }
                self.wait_for_cluster();
            }
            Recover => self.recover(cast),

            Rebuild => self.lose_nodes(cast),
            CatchUp => {
                self.inject(Fault::Crash(Death { target: cast.target(), restart_after: None }));
                self.write_everywhere(cast).write_everywhere(cast).flush_subject(cast);
                self.inject(Fault::Restart(cast.target()));
                self.sleep(5_000);
            }
            Repair => {
                self.flush_subject(cast).flip_a_bit(cast.target(), StoredFile::Sst);
                for table in BTreeSet::from_iter(self.table_names().into_iter().chain([subject.clone()])) {
                    self.send_sql(format!("ADMIN CHECKSUM TABLE {table}"));
                }
                self.sleep(3_000);
            }
            Scrub => {
                self.scenario.cluster.options.scrub_period_ms = 20_000;
                let file = self.dice.pick(StoredFile::ALL);
                if file == StoredFile::Index {
                    self.store_an_index();
                }
                self.flush_subject(cast).flip_a_bit(cast.target(), file);
                self.sleep(25_000);
            }
        }
        true
    }

    /// Meta is on the founders. It grows onto the first nodes that join, once there are three.
    fn nodes_of_meta(&self, cast: &Cast) -> u64 {
        if self.nodes >= 3 { cast.founders.max(3) } else { cast.founders }
    }

    /// Nodes die for good: one, or all that have no replica of meta.
    fn lose_nodes(&mut self, cast: &Cast) {
        let mut victims = self.dice.shuffled(Vec::from_iter((1..=self.nodes).filter(|node| *node != cast.node)));
        if self.nodes > self.nodes_of_meta(cast) + 1 && self.dice.percent(60) {
            victims.retain(|node| *node > self.nodes_of_meta(cast));
        } else {
            victims.truncate(1);
        }
        self.write_everywhere(cast);
        for node in victims {
            let how = self.dice.pick(&[Fault::PowerLoss, Fault::PowerLoss, Fault::Wipe][..]);
            self.inject(how(Death { target: Target::Node(node as u32), restart_after: None }));
        }
        self.sleep(self.settings.most("node_dead_ms").min(60_000));
        self.sleep(10_000);
    }

    /// Other nodes than the cast's lose their disks, often while it lags. An operator follows the manual.
    fn recover(&mut self, cast: &Cast) {
        let mut lost = self.dice.shuffled(Vec::from_iter((1..=self.nodes).filter(|node| *node != cast.node)));
        if self.dice.percent(70) {
            lost.sort_by_key(|node| *node > self.nodes_of_meta(cast));
            lost.truncate(self.nodes_of_meta(cast) as usize / 2 + 1);
        } else {
            lost.truncate(self.dice.range(1, self.nodes - 1) as usize);
        }
        let targets = Vec::from_iter(lost.iter().map(|node| Target::Node(*node as u32)));

        let survivors = self.dice.shuffled(Vec::from_iter((1..=self.nodes).filter(|node| !lost.contains(node))));
        let former =
            (survivors.len() > 1 && self.dice.percent(50)).then(|| self.strand_former_member(&survivors, &lost));

        let lags = former.is_none() && self.dice.percent(50);
        if lags {
            let (from, to) = (vec![cast.target()], targets);
            self.inject(Fault::Partition { from, to, direction: Direction::Both, lasts: None });
            self.write_everywhere(cast);
        }
        let down_ms = self.dice.pick(&[5_000, 20_000, 60_000]);
        // One node may keep a damaged disk instead. It answers, so the operator does not name it.
        if lost.len() > 1 && self.dice.percent(30) {
            let node = Target::Node(lost.remove(0) as u32);
            let file = self.dice.pick(&[StoredFile::Log, StoredFile::Log, StoredFile::Manifest, StoredFile::Sst]);
            self.flip_a_bit(node.clone(), file);
            self.inject(Fault::Restart(node));
        }
        lost.iter().for_each(|node| self.inject(build::kill(Fault::Wipe, Target::Node(*node as u32), down_ms)));
        if lags {
            self.inject(Fault::Heal);
        }
        if let Some(node) = former {
            self.inject(Fault::Restart(node));
        }
        self.produce_some();
        self.sleep(self.dice.spread(1, 12_000));

        let numbers = Vec::from_iter(lost.iter().map(u64::to_string)).join(", ");
        let empty = self.dice.pick(&[" WITH EMPTY REGIONS", " WITH EMPTY REGIONS", ""]);
        for _ in 0..self.dice.pick(&[1, 1, 2]) {
            self.send_sql(format!("ADMIN RECOVER WITHOUT NODES {numbers}{empty} ACCEPT DATA LOSS"));
        }
        if self.dice.percent(50) {
            self.take(Deed::Refill);
        }
    }

    /// The first survivor misses that its replica of a new table moves away, and the others close theirs. So only a former
    /// member's log is open in the recovery. Returns that node, which is down.
    fn strand_former_member(&mut self, survivors: &[u64], lost: &[u64]) -> Target {
        self.create_spread_table(Shape { regions: 1, replicas: 3 });
        let table = self.spread_tables.last().expect("it was just created").clone();
        let (former, others) = (survivors[0], &survivors[1..]);
        let send_move = |walk: &mut Walk, from: u64, to: u64| {
            walk.send_sql(format!("ADMIN MOVE REPLICA OF TABLE {table} REGION 0 FROM NODE {from} TO NODE {to}"));
        };

        // The walk does not know where the replicas are, so most moves are refused.
        for to in [former, others[0]] {
            lost.iter().for_each(|from| send_move(self, *from, to));
        }
        self.sleep(3_000);
        self.inject(Fault::Crash(Death { target: Target::Node(former as u32), restart_after: None }));
        others[1..].iter().chain(lost).for_each(|to| send_move(self, former, *to));
        self.push(Statement::new(self.spread_write(&table)));
        for node in others {
            self.send_sql(format!("ADMIN CLOSE REPLICA OF TABLE {table} ON NODE {node}"));
        }
        Target::Node(former as u32)
    }

    fn has_sink(&self) -> bool {
        self.scenario.cluster.kafka.as_ref().is_some_and(|kafka| kafka.topics.contains_key(SINK))
    }

    /// Creates a sink, if the run has none.
    pub(super) fn prepare_sink(&mut self) {
        let Some(feeder) = self.relation(|_| !self.has_sink()) else { return };
        let kafka = self.scenario.cluster.kafka.get_or_insert(Kafka { brokers: 2, topics: [].into() });
        kafka.topics.insert(SINK.to_string(), 2);
        let topic = format!("broker = 'kafka', topic = '{SINK}', reuse_topic = true, accept_duplicates = true");
        let options = format!("{topic}, key = '{}', replicas = {}", feeder.number(), self.replicas());
        self.send_sql(format!("CREATE SINK {SINK} FROM {} WITH ({options})", feeder.name));
    }

    fn flush_subject(&mut self, cast: &Cast) -> &mut Walk {
        self.send_sql(format!("ADMIN FLUSH TABLE {}", cast.subject))
    }

    fn flip_a_bit(&mut self, node: Target, file: StoredFile) {
        self.note("corrupted", &file.to_string());
        let steps = self.spread_damage(Fault::Corrupt(Corrupt { node, file, at_percent: None }));
        self.steps.extend(steps);
    }

    fn wait_for_cluster(&mut self) {
        self.send_sql("WAIT FOR CLUSTER".to_string());
    }

    pub(super) fn send_sql(&mut self, sql: String) -> &mut Walk {
        self.push(Statement::new(sql));
        self
    }
}
