//! Gives a name to a new table or view while a client is cut off together with the old one. The run is
//! [loose](super::pairs).

use super::walk::Walk;
use crate::scenario::Statement;
use crate::scenario::clients::Client;
use crate::scenario::fault::{Direction, Fault};
use crate::scenario::target::Target;

/// The client on the minority's side.
const APART: &str = "apart";

/// Longer than meta waits for the leases of silent nodes.
const FENCE_MS: u64 = 15_000;

impl Walk {
    pub(super) fn reuse_a_name_apart(&mut self) -> bool {
        if self.nodes < 3 {
            return false;
        }
        self.is_loose = true;
        self.join_all();
        // Nodes that join have no replica of meta, so its majority may be on the smaller side.
        let is_uneven = self.nodes == 3 && self.dice.percent(70);
        if is_uneven {
            (self.nodes, self.scenario.cluster.nodes) = (5, 5);
            [4, 5].into_iter().for_each(|node| self.inject(Fault::AddNode(Target::Node(node))));
            self.sleep(3_000);
        }
        let mut majority = self.dice.shuffled(Vec::from_iter(1..=self.nodes));
        if is_uneven {
            majority.sort_by_key(|node| *node > 3);
        }
        let minority = majority.split_off(if is_uneven { 2 } else { majority.len() / 2 + 1 });
        let targets = |nodes: &[u64]| Vec::from_iter(nodes.iter().map(|node| Target::Node(*node as u32)));
        let beside = targets(&minority).pop();
        self.scenario.cluster.clients.insert(APART.to_string(), Client { beside, ..Client::default() });

        // Meta's minority gets a majority of the old owner, and the client learns its route.
        let replicas = self.dice.pick(&[1, (2 * minority.len() - 1).min(3)]);
        let is_view = self.nodes < 4 || self.dice.percent(50);
        let Reuse { name, before, meanwhile, probe } = if is_view {
            self.reuse_of_view(replicas)
        } else {
            self.reuse_of_table(replicas, &minority[..minority.len().min(2)])
        };
        before.into_iter().for_each(|sql| _ = self.send_sql(sql));
        for to in &minority {
            for from in &majority {
                self.send_sql(format!("ADMIN MOVE REPLICA OF TABLE {name} REGION 0 FROM NODE {from} TO NODE {to}"));
            }
        }
        let probe = Statement { client: Some(APART.to_string()), ..Statement::new(probe) };
        self.push(probe.clone());

        self.inject(Fault::Partition {
            from: targets(&minority),
            to: targets(&majority),
            direction: Direction::Both,
            lasts: None,
        });
        self.sleep(self.dice.spread(500, 8_000));
        let disturbed = self.dice.range(0, 2 * meanwhile.len() as u64);
        for (at, (sql, pause_ms)) in (0..).zip(meanwhile) {
            if at == disturbed {
                let kind =
                    self.draw_fault_kind(self.dice.pick(&[Some("pause"), Some("clock"), Some("power_loss"), None]));
                self.prepare_fault(kind);
                let fault = self.draw_fault(kind, self.target());
                self.inject(fault);
            }
            self.send_sql(sql);
            self.sleep(self.dice.pick(&[1, pause_ms, pause_ms]));
        }
        self.push(probe.clone());
        self.inject(Fault::Heal);
        self.push(probe);
        self.send_sql(format!("SELECT * FROM {name}"));
        true
    }

    fn reuse_of_table(&mut self, replicas: usize, minority: &[u64]) -> Reuse {
        let name = self.name("d");
        let create =
            format!("CREATE TABLE {name} (k INT PRIMARY KEY, n INT) WITH (regions = 1, replicas = {replicas})");
        let mut meanwhile = Vec::from_iter(minority.iter().map(|node| (format!("ADMIN REMOVE NODE {node}"), 1)));
        meanwhile.extend([(format!("DROP TABLE {name}"), FENCE_MS), (create.clone(), 1)]);
        Reuse { probe: format!("INSERT INTO {name} VALUES (1, 1)"), name, before: vec![create], meanwhile }
    }

    fn reuse_of_view(&mut self, replicas: usize) -> Reuse {
        let (table, name) = (self.name("d"), self.name("v"));
        let view = format!("MATERIALIZED VIEW {name}");
        let definition = format!("{view} WITH (regions = 1, replicas = {replicas}) AS SELECT k, n FROM {table}");
        let before = vec![
            format!("CREATE TABLE {table} (k INT PRIMARY KEY, n INT) WITH (regions = 1, replicas = {})", self.nodes),
            format!("INSERT INTO {table} VALUES (1, 1)"),
            format!("CREATE {definition}"),
            format!("WAIT FOR {view}"),
        ];
        let mut meanwhile = match self.dice.range(0, 5) {
            0 => vec![(format!("CREATE OR REPLACE {definition}"), 1)],
            1 | 2 => vec![(format!("DROP {view}"), FENCE_MS), (format!("CREATE {definition}"), 1)],
            _ => vec![(format!("REFILL {view}"), FENCE_MS)],
        };
        let writes =
            [format!("WAIT FOR {view}"), format!("INSERT INTO {table} VALUES (2, 2)"), format!("FLUSH {view}")];
        meanwhile.extend(writes.map(|sql| (sql, 1)));
        Reuse { probe: format!("SELECT * FROM {name}"), name, before, meanwhile }
    }
}

/// The statements about one name.
struct Reuse {
    name: String,
    before: Vec<String>,
    /// Those during the partition, each with the time that it may still need after its deadline.
    meanwhile: Vec<(String, u64)>,
    /// That of the client with the old route.
    probe: String,
}
