//! What each activity needs from a run, and the steps that start it.

use super::catalog::Relation;
use super::drills::Cluster;
use super::overlaps::Intrusion;
use super::script::RACED;
use super::topics::{self, Topic};
use super::walk::Walk;
use crate::scenario::fault::{Activity, Fault};
use crate::scenario::target::{Region, Target};
use crate::scenario::{Action, Statement, build};

/// How runs are made for an activity.
pub(super) struct Recipe {
    /// How often it is dealt, relative to the drills and the walks.
    pub weight: u64,
    pub focus: &'static str,
    /// The smallest cluster in which it can be held.
    pub cluster: Cluster,
    /// About how many disk operations or messages it has.
    pub points: u64,
    /// Steers the faults that meet it.
    pub topic: &'static Topic,
    /// Options without which it seldom occurs.
    pub options: &'static [(&'static str, u64)],
}

const UNCACHED: &[(&str, u64)] = &[("block_cache_bytes", 0)];
const SHORT_LOG: &[(&str, u64)] = &[("raft_keep_entries", 0)];
const FLUSHED_BY_HAND: &[(&str, u64)] = &[("memtable_rows", 2_000), ("memtable_bytes", 1 << 20)];
const COMPACTED_BY_HAND: &[(&str, u64)] =
    &[("compaction_active_runs", 8), ("compaction_inactive_runs", 8), ("compaction_small_files", 8)];

pub(super) fn recipe(activity: Activity) -> Recipe {
    use {Activity::*, Cluster::*};
    let of = |weight, focus, cluster, points, topic, options: &'static [(&'static str, u64)]| Recipe {
        weight,
        focus,
        cluster,
        points,
        topic,
        options,
    };
    match activity {
        Write => of(8, "retries", OneNode, 2, &topics::WRITE, &[]),
        Commit => of(6, "storage", OneNode, 1, &topics::WRITE, &[]),
        Scan => of(5, "storage", OneNode, 3, &topics::READ, &[]),
        Read => of(5, "storage", OneNode, 2, &topics::READ, UNCACHED),
        Flush => of(16, "storage", OneNode, 7, &topics::FLUSH, FLUSHED_BY_HAND),
        Compaction => of(20, "storage", OneNode, 7, &topics::COMPACTION, COMPACTED_BY_HAND),
        Recovery => of(4, "storage", OneNode, 8, &topics::RESTART, &[]),
        ViewPage => of(16, "view fills", OneNode, 4, &topics::VIEW_FILL, UNCACHED),
        IndexChunk => of(16, "index fills", OneNode, 4, &topics::INDEX_FILL, UNCACHED),
        Batch => of(8, "view fills", Spread, 4, &topics::VIEW_FILL, &[]),
        ViewFlush => of(6, "view fills", OneNode, 3, &topics::FLUSH_VIEWS, &[]),
        Attach => of(5, "catalog", Spread, 6, &topics::VIEW_FILL, &[]),
        Create => of(3, "catalog", Spread, 4, &topics::CREATE, &[]),
        Drop => of(3, "catalog", Spread, 4, &topics::DROP, &[]),
        Alter => of(5, "catalog", Spread, 2, &topics::ALTER, &[]),
        Truncate => of(5, "catalog", Spread, 2, &topics::TRUNCATE, &[]),
        Move => of(7, "catalog", Spread, 5, &topics::MOVE, &[]),
        Election => of(3, "replication", Replicated, 2, &topics::ELECTION, &[]),
        Replication => of(12, "replication", Replicated, 2, &topics::WRITE, SHORT_LOG),
        Snapshot => of(5, "replication", Replicated, 5, &topics::MOVE, SHORT_LOG),
        Install => of(5, "replication", Replicated, 10, &topics::MOVE, SHORT_LOG),
        Repair => of(4, "replication", Replicated, 4, &topics::REPAIR, UNCACHED),
        Fetch => of(8, "sources", OneNode, 1, &topics::DELIVERY, &[]),
        Delivery => of(6, "sources", Spread, 2, &topics::DELIVERY, &[]),
    }
}

/// An activity that the steps have started.
#[derive(Default)]
pub(super) struct Started {
    /// The names of its statements, which run in the background.
    pub statements: Vec<String>,
    /// Its statements are answered while it goes on, and the intrusions wait for that.
    pub outlives_statements: bool,
    /// The catalog is uncertain until its statements are answered.
    pub is_racing: bool,
    /// The disk operations that come before the part to hold.
    pub earlier_points: u64,
    /// The node that falls behind.
    pub laggard: Option<Target>,
}

impl Walk {
    /// Whether the cluster and the options allow the activity on a table or a source.
    pub(super) fn allows(&self, activity: Activity, table: &Relation) -> bool {
        let Recipe { cluster, options, .. } = recipe(activity);
        let fits = match cluster {
            Cluster::OneNode => true,
            Cluster::Spread => self.nodes > 1,
            Cluster::Replicated | Cluster::Wide | Cluster::Roomy => table.replicas > 2,
        };
        fits && match activity {
            Activity::Move => table.replicas < self.nodes,
            Activity::Snapshot | Activity::Install => self.settings.most("raft_keep_entries") < 3,
            Activity::Repair if !self.faults.may_damage() => false,
            _ => options != UNCACHED || self.settings.most("block_cache_bytes") < 1_000,
        }
    }

    /// Appends the steps up to the start of the activity. It works on what the intrusions will change.
    pub(super) fn start(&mut self, activity: Activity, table: &Relation, intrusions: &[Intrusion]) -> Option<Started> {
        use Activity::*;
        let name = &table.name;
        let has = |word: &str| intrusions.iter().any(|one| one.name().contains(word));
        // A view is stored like a table, and has state of its own.
        let view_percent = if has("index") || has("alter") {
            0
        } else if has("drop view") || has("refill") {
            75
        } else {
            35
        };
        let view = self.dice.any(self.catalog.readers(name)).filter(|_| self.dice.percent(view_percent));
        let stored = view.as_ref().unwrap_or(table);
        if matches!(activity, Scan | Flush | Compaction | Move | Election) {
            self.subject = Some(stored.name.clone());
        }
        if recipe(activity).options == UNCACHED {
            self.feed(table);
            self.flush_of(table);
        }

        match activity {
            Write => self.in_background(&self.dice.pick(&[Walk::update, Walk::delete, Walk::insert_select][..])),
            Scan | Read => self.in_background(&Walk::read),
            Batch if !self.catalog.readers(name).is_empty() && self.dice.percent(50) => self.start_feeding(table),
            Commit | Fetch | Delivery => self.start_feeding(table),
            Flush | Compaction => {
                for _ in 0..if activity == Flush { self.dice.range(0, 1) } else { 2 } {
                    self.feed(table);
                    self.flush_of(stored);
                }
                if activity == Flush {
                    self.feed(table);
                }
                let sql =
                    format!("ADMIN {} TABLE {}", if activity == Flush { "FLUSH" } else { "COMPACT" }, stored.name);
                let statement = self.admin(recipe(activity).topic, stored, sql);
                // The rows come first, and then each index. A flush commits all of them together.
                let indexes = self.catalog.indexes(&stored.name).len() as u64;
                let tree = if has("drop index") { indexes } else { self.dice.range(0, indexes) };
                let earlier_points = tree * if activity == Flush { 2 } else { recipe(activity).points };
                Some(Started { earlier_points, ..self.start_statement(statement)? })
            }
            Recovery => {
                if self.dice.percent(50) {
                    self.flush_of(table);
                }
                self.feed(table);
                let how = self.dice.pick(&[Fault::Crash, Fault::PowerLoss][..]);
                self.inject(build::kill(how, build::leader(name), 10));
                Some(Started::default())
            }

            ViewPage | Batch | Attach | IndexChunk => {
                let create = if activity == IndexChunk { Walk::create_index } else { Walk::create_view };
                Some(Started { outlives_statements: true, ..self.in_background(&create)? })
            }
            ViewFlush => self.in_background(&Walk::flush_views),
            Create => Some(Started { is_racing: true, ..self.in_background(&Walk::create_view)? }),
            Drop => Some(Started { is_racing: true, ..self.in_background(&Walk::drop_view)? }),
            Alter if intrusions.iter().any(|one| one.needs_catalog()) => {
                let sql = format!("ALTER TABLE {name} SET (memtable_rows = {})", self.dice.range(8, 99));
                self.start_statement(Statement::new(sql).or(RACED))
            }
            Alter => Some(Started { is_racing: true, ..self.in_background(&Walk::alter)? }),
            Truncate => self.start_statement(Statement::new(format!("TRUNCATE TABLE {name}"))),
            Move => {
                let first = self.steps.len();
                self.move_replica_of(stored);
                Some(self.detach(first))
            }

            Election => {
                self.inject(build::transfer(Region::Of(stored.name.clone(), 0), None));
                Some(Started::default())
            }
            Replication => {
                let laggard = Some(self.make_a_follower(table));
                Some(Started { laggard, ..self.start_feeding(table)? })
            }
            Snapshot | Install => Some(Started { laggard: Some(self.leave_behind(table)), ..Started::default() }),
            Repair => {
                self.rot_a_file(build::leader(name));
                self.start_statement(Statement::new(format!("SELECT * FROM {name}")))
            }
        }
    }

    /// Changes rows of a table or a source.
    pub(super) fn feed(&mut self, table: &Relation) {
        if table.is_writable() {
            return self.write_certainly(table);
        }
        self.produce_some();
        self.sleep(50);
    }

    fn start_feeding(&mut self, table: &Relation) -> Option<Started> {
        if table.is_writable() {
            return self.start_statement(Statement::new(self.certain_write(table)));
        }
        self.produce_some().then(Started::default)
    }

    fn start_statement(&mut self, statement: Statement) -> Option<Started> {
        self.push(statement);
        Some(self.detach(self.steps.len() - 1))
    }

    /// Takes the action, and leaves its last statement running.
    fn in_background(&mut self, action: &dyn Fn(&mut Walk) -> bool) -> Option<Started> {
        action(self).then(|| self.detach(self.steps.len() - 1))
    }

    /// Puts the statements from step `first` on into the background, on connections that no intrusion uses.
    fn detach(&mut self, first: usize) -> Started {
        let mut started = Started::default();
        for at in first..self.steps.len() {
            let Action::Sql(mut statement) = self.steps[at].clone() else { continue };
            let name = self.name("s");
            // The steps after a definition rely on its success, and on their frontend's knowledge of it.
            let defines = ["CREATE", "DROP", "ALTER"].iter().any(|verb| statement.sql.starts_with(verb));
            if !defines {
                statement = self.by_observer(0, statement.or(RACED));
            }
            self.steps[at] = Action::Sql(Statement { start: Some(name.clone()), ..statement });
            started.statements.push(name);
        }
        started
    }

    /// A node that does not lead the table's first region.
    fn make_a_follower(&mut self, table: &Relation) -> Target {
        let node = self.node();
        self.lead_from(table, &Target::Node((node % self.nodes + 1) as u32));
        Target::Node(node as u32)
    }

    /// Makes a node need a snapshot, and returns it. It may have entries that the others lack.
    pub(super) fn leave_behind(&mut self, table: &Relation) -> Target {
        let is_deposed = table.is_writable() && self.dice.percent(35);
        let node = if is_deposed { self.target() } else { self.make_a_follower(table) };
        match is_deposed {
            true => self.strand_writes(table, &node, 3 * self.settings.most("election_max_ms")),
            false => self.inject(build::hold(Activity::Replication, Some(node.clone()), 1, 600, 3_000)),
        }
        self.purge_logs(table);
        self.join_all();
        if is_deposed {
            self.inject(Fault::Heal);
        }
        node
    }

    /// Writes, and flushes the table and its views.
    pub(super) fn purge_logs(&mut self, table: &Relation) {
        for _ in 0..2 {
            self.feed(table);
        }
        self.flush_of(table);
        for view in self.catalog.readers(&table.name) {
            self.flush_of(&view);
        }
    }
}
