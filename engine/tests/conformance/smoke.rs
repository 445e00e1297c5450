//! The real server on this machine: three processes on loopback, one of them killed and started again, then all.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it starts the server and looks at its files from outside"
)]

use std::fmt::Write as _;
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use nix::sys::signal::Signal;
use parquet::arrow::ArrowWriter;

use crate::commands::{show_after_failure, signal, until};

struct Cluster {
    folder: tempfile::TempDir,
    nodes: Vec<Option<Child>>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
        (1..=self.nodes.len()).for_each(|node| show_after_failure(&self.log(node)));
    }
}

impl Cluster {
    fn start(count: usize) -> Cluster {
        Cluster::start_with(count, "")
    }

    /// `sections` are added to each node's configuration.
    fn start_with(count: usize, sections: &str) -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        // Ports that are free now; nobody else on this machine is expected to take them meanwhile.
        let listeners: Vec<_> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let mut nodes = String::from("[nodes]\n");
        for (at, listener) in listeners.iter().enumerate() {
            writeln!(nodes, "{} = \"{}\"", at + 1, listener.local_addr().unwrap()).unwrap();
        }
        drop(listeners);
        for node in 1..=count {
            let config = format!(
                "cluster = \"smoke\"\nnode = {node}\ndata = \"data{node}\"\n{nodes}{sections}[options]\nmemtable_rows = 50\n"
            );
            std::fs::write(folder.path().join(format!("n{node}.toml")), config).unwrap();
        }
        let mut cluster = Cluster { folder, nodes: (0..count).map(|_| None).collect() };
        (1..=count).for_each(|node| done(&seedbed(&["init", "--config"], &cluster.config(node), &[])));
        (1..=count).for_each(|node| cluster.serve(node));
        until("the cluster is formed", || {
            seedbed(&["bootstrap", "--config"], &cluster.config(1), &[]).status.success().then_some(())
        });
        cluster
    }

    fn config(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}.toml"))
    }

    /// It has the standard error of all starts of the node.
    fn log(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}.log"))
    }

    fn serve(&mut self, node: usize) {
        let log = File::options().create(true).append(true).open(self.log(node)).unwrap();
        let child = program()
            .args(["serve", "--config"])
            .arg(self.config(node))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.nodes[node - 1] = Some(child);
    }

    /// SIGKILL: nothing of the process gets a chance to tidy up.
    fn kill(&mut self, node: usize) {
        let mut child = self.nodes[node - 1].take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// All of them, and starts them again.
    fn kill_all(&mut self) {
        (1..=self.nodes.len()).for_each(|node| self.kill(node));
        (1..=self.nodes.len()).for_each(|node| self.serve(node));
    }

    /// SIGTERM, as a service manager sends it.
    fn stop(&mut self, node: usize) {
        let mut child = self.nodes[node - 1].take().unwrap();
        signal(Signal::SIGTERM, child.id());
        assert!(child.wait().unwrap().success());
    }

    /// Changes the first header of the log of a node that does not run. Answers the name of the segment.
    fn damage_log(&self, node: usize) -> &'static str {
        let name = "00000000000000000001.seg";
        let path = self.folder.path().join(format!("data{node}/log/{name}"));
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[10] ^= 1;
        std::fs::write(path, bytes).unwrap();
        name
    }

    fn sql(&self, node: usize, sql: &str) -> String {
        until(sql, || {
            let output = seedbed(&["sql", "--node", &node.to_string(), "--config"], &self.config(node), &[sql]);
            output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
        })
    }

    /// Runs the statements once, in one session of node 1.
    fn csv(&self, statements: &[&str]) -> Output {
        seedbed(&["sql", "--format", "csv", "--config"], &self.config(1), statements)
    }
}

/// These clusters have no TLS.
fn program() -> Command {
    let mut program = Command::new(env!("CARGO_BIN_EXE_seedbed"));
    program.env("SEEDBED_INSECURE", "1");
    program
}

fn seedbed(command: &[&str], config: &Path, rest: &[&str]) -> Output {
    program().args(command).arg(config).args(rest).output().unwrap()
}

fn done(output: &Output) {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn insert(from: usize, to: usize) -> String {
    let rows: Vec<String> = (from..to).map(|n| format!("('k{n}', {n})")).collect();
    format!("INSERT INTO t VALUES {}", rows.join(", "))
}

#[test]
fn three_nodes_survive_kill_9() {
    let mut cluster = Cluster::start(3);
    cluster.sql(1, "CREATE TABLE t (k STRING PRIMARY KEY, n BIGINT) WITH (regions = '4')");
    cluster.sql(1, &insert(0, 200));
    let second = seedbed(&["serve", "--config"], &cluster.config(1), &[]);
    assert!(String::from_utf8_lossy(&second.stderr).contains("another process runs a node in"));
    cluster.kill(2);
    cluster.sql(1, &insert(200, 400));
    cluster.sql(3, "UPDATE t SET n = n + 1000 WHERE n < 100");
    cluster.serve(2);
    let sum: usize = (0..400).sum::<usize>() + 100 * 1000;
    let counted = |out: &str| out.contains("400") && out.contains(&sum.to_string());
    let out = cluster.sql(2, "SELECT count(*), sum(n) FROM t");
    assert!(counted(&out), "{out}");
    cluster.kill_all();
    let out = cluster.sql(3, "SELECT count(*), sum(n) FROM t");
    assert!(counted(&out), "{out}");

    // What else writes files, and takes them away.
    cluster.sql(2, "ALTER TABLE t ADD COLUMN IF NOT EXISTS c INT DEFAULT 5");
    cluster.sql(1, "ADMIN FLUSH TABLE t");
    cluster.sql(3, "ADMIN COMPACT TABLE t");
    cluster.kill_all();
    let out = cluster.sql(2, "SELECT count(*), sum(c) FROM t");
    assert!(out.contains("400") && out.contains("2000"), "{out}");
    cluster.sql(1, "TRUNCATE TABLE t");
    cluster.sql(1, "INSERT INTO t (k, n) VALUES ('again', 7)");
    cluster.kill_all();
    let out = cluster.sql(3, "SELECT k, n FROM t");
    assert!(out.contains("again") && !out.contains("k1"), "{out}");
    cluster.sql(2, "DROP TABLE IF EXISTS t");
    cluster.stop(1);
}

#[test]
fn a_file_is_ingested_once() {
    let cluster = Cluster::start(1);
    cluster.sql(1, "CREATE TABLE t (k STRING PRIMARY KEY, n BIGINT) WITH (merge_mode = 'append')");
    let keys: ArrayRef = Arc::new(StringArray::from(vec!["a", "b"]));
    let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1, 2]));
    let rows = RecordBatch::try_from_iter([("k", keys), ("n", numbers)]).unwrap();
    let file = cluster.folder.path().join("rows.parquet");
    let mut writer = ArrowWriter::try_new(File::create(&file).unwrap(), rows.schema(), None).unwrap();
    writer.write(&rows).unwrap();
    writer.close().unwrap();
    for _ in 0..2 {
        let told = seedbed(&["ingest", "--table", "t", "--config"], &cluster.config(1), &[file.to_str().unwrap()]);
        done(&told);
        assert!(String::from_utf8_lossy(&told.stdout).ends_with("rows.parquet: 2 rows\n"));
    }
    let out = cluster.sql(1, "SELECT count(*), sum(n) FROM t");
    assert!(out.contains("| 2 ") && out.contains("| 3 "), "{out}");
}

#[test]
fn a_folder_is_ingested_with_its_partitions() {
    let cluster = Cluster::start(1);
    cluster.sql(1, "CREATE TABLE t (n BIGINT, year INT)");
    let data = cluster.folder.path().join("run=1/data");
    for (year, name) in [(2023, "part-0.parquet"), (2024, "000000_0"), (2025, "_temporary/part-0.parquet")] {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1, 1]));
        let rows = RecordBatch::try_from_iter(["N", "__index_level_0__", "extra"].map(|name| (name, numbers.clone())))
            .unwrap();
        let path = data.join(format!("year={year}/{name}"));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut writer = ArrowWriter::try_new(File::create(path).unwrap(), rows.schema(), None).unwrap();
        writer.write(&rows).unwrap();
        writer.close().unwrap();
    }
    std::fs::write(data.join("README.txt"), "not Parquet").unwrap();
    let ingest = |args: &[&str]| seedbed(&["ingest", "--table", "t", "--config"], &cluster.config(1), args);
    let data = data.to_str().unwrap();
    let refused = String::from_utf8_lossy(&ingest(&[data]).stderr).into_owned();
    assert!(
        refused.contains("README.txt is skipped") && refused.contains("no column \"extra\" (--skip-unknown"),
        "{refused}"
    );
    for spelling in [data.to_string(), format!("{data}/./"), format!("{data}/year=2024")] {
        done(&ingest(&["--skip-unknown-columns", &spelling]));
    }
    let out = cluster.sql(1, "SELECT sum(n), sum(year) FROM t");
    assert!(out.contains("| 4 ") && out.contains("| 8094 "), "{out}");
}

#[test]
fn a_node_that_lost_its_disk_joins_again() {
    let mut cluster = Cluster::start(3);
    cluster.sql(1, "CREATE TABLE t (k STRING PRIMARY KEY, n BIGINT)");
    cluster.sql(1, &insert(0, 100));
    let config = cluster.config(2);
    let empty = std::fs::read_to_string(&config).unwrap().replace("data2", "empty2");
    std::fs::write(&config, empty).unwrap();
    let refused = seedbed(&["join", "--config"], &config, &[]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("n2 is running and has a store"));
    cluster.kill(2);
    let refused = seedbed(&["init", "--config"], &config, &[]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("already belongs to a cluster"));
    done(&seedbed(&["join", "--config"], &config, &[]));
    cluster.serve(2);
    cluster.sql(2, &insert(100, 200));
    // A learner has a row too. The row of the lost replica stays, without a value, until the learner has its vote.
    until("its two replicas are rebuilt", || {
        let rebuilt = "SELECT count(*) = 2 AND count(applied) = 2 AS done FROM sys.regions WHERE node = 2";
        cluster.sql(1, rebuilt).contains("| true ").then_some(())
    });
    // From now on it is one of the two that must agree.
    cluster.kill(3);
    let out = cluster.sql(2, "SELECT count(*) FROM t");
    assert!(out.contains("200"), "{out}");
}

#[test]
fn a_node_with_a_damaged_log_is_filled_by_the_others_unless_it_has_rows_alone() {
    let mut cluster = Cluster::start(3);
    cluster.sql(1, "CREATE TABLE t (k STRING PRIMARY KEY, n BIGINT)");
    cluster.sql(1, "CREATE TABLE lone (k STRING PRIMARY KEY) WITH (regions = 3, replicas = 1)");
    cluster.sql(1, &insert(0, 100));
    cluster.kill(2);
    let segment = cluster.damage_log(2);
    let stopped = String::from_utf8(seedbed(&["serve", "--config"], &cluster.config(2), &[]).stderr).unwrap();
    assert!(stopped.contains(segment) && stopped.contains("lone has no majority without this node"), "{stopped}");

    // Nothing was changed: with the byte as it was, the node runs.
    cluster.damage_log(2);
    cluster.serve(2);
    cluster.sql(2, "SELECT count(*) FROM lone");
    cluster.sql(1, "DROP TABLE IF EXISTS lone");
    cluster.kill(2);
    cluster.damage_log(2);
    cluster.serve(2);
    // Its replica of meta had the id 2, that of the table one of 4 to 6.
    let has = |id: u64| cluster.folder.path().join(format!("data2/replicas/{id}")).exists();
    until("others have taken the place of its replicas", || (!(1..=6).any(has)).then_some(()));
    let mut aside = std::fs::read_dir(cluster.folder.path().join("data2/damaged")).unwrap();
    assert!(aside.next().unwrap().unwrap().path().join(segment).exists());
    cluster.kill(3);
    let out = cluster.sql(2, "SELECT count(*) FROM t");
    assert!(out.contains("100"), "{out}");
}

#[test]
fn mistakes_get_a_clear_answer() {
    let cluster = Cluster::start(1);
    let stderr = |sql: &str| {
        let output = seedbed(&["sql", "--config"], &cluster.config(1), &[sql]);
        assert!(!output.status.success(), "{sql}");
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(stderr("SELEC 1").contains("[syntax]"));
    assert!(stderr("SELECT * FROM nothing").contains("[unknown_table]"));
    let again = seedbed(&["init", "--config"], &cluster.config(1), &[]);
    assert!(String::from_utf8_lossy(&again.stderr).contains("[mismatch]"));
    let other = cluster.folder.path().join("other.toml");
    std::fs::write(&other, "cluster = \"smoke\"\nnode = 9\ndata = \"data9\"\n[nodes]\n1 = \"127.0.0.1:1\"\n").unwrap();
    let wrong = seedbed(&["serve", "--config"], &other, &[]);
    assert!(String::from_utf8_lossy(&wrong.stderr).contains("node 9 is not listed in `nodes`"));
}

/// The simulator checks every answer of the golden stores. This shows the same path on real files.
#[test]
fn a_store_of_format_1_is_upgraded_and_a_newer_one_is_refused() {
    let mut cluster = Cluster { folder: tempfile::tempdir().unwrap(), nodes: vec![None] };
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/data/store-v1.tar.gz");
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(archive).arg("-C").arg(cluster.folder.path()).args(["--strip-components=2", "store-v1/one"]);
    done(&tar.output().unwrap());
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let config = std::fs::read_to_string(cluster.config(1)).unwrap().replace("127.0.0.1:7251", &address);
    std::fs::write(cluster.config(1), config).unwrap();
    cluster.serve(1);
    let out = cluster.sql(1, "SELECT count(*) FROM orders");
    assert!(out.contains("| 1981 "), "{out}");
    cluster.stop(1);

    let data = cluster.folder.path().join("data1");
    let format = engine::format::STORE_FORMAT;
    assert_eq!(std::fs::read_to_string(data.join("format")).unwrap(), format!("{format}\n"));
    std::fs::write(data.join("format"), format!("{}\n", format + 1)).unwrap();
    let incarnation = std::fs::read(data.join("incarnation")).unwrap();
    for command in ["serve", "init", "join"] {
        let refused = seedbed(&[command, "--config"], &cluster.config(1), &[]);
        let told = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && told.contains("[mismatch] the store has format"), "{command}: {told}");
    }
    assert_eq!(std::fs::read(data.join("incarnation")).unwrap(), incarnation);
}

#[test]
fn the_store_and_the_backup_of_8754fc7_give_their_answers() {
    check_release("store-8754fc7", 7751, &[("half", 800)]);
}

#[test]
fn the_store_and_the_backup_of_ddec2ae_give_their_answers() {
    check_release("store-ddec2ae", 7651, &[("half", 400), ("deferred", 400)]);
}

#[test]
fn the_store_and_the_backup_of_a307f5cf_give_their_answers() {
    check_release("store-a307f5cf", 25091, &[("half", 200)]);
}

#[test]
fn the_store_and_the_backup_of_d3f3c962_give_their_answers() {
    check_release("store-d3f3c962", 27201, &[("half", 200)]);
}

#[test]
fn the_store_and_the_backup_of_d87cb937_give_their_answers() {
    check_release("store-d87cb937", 29371, &[("half", 30)]);
}

#[test]
fn the_store_and_the_backup_of_7b4d0f3d_give_their_answers() {
    check_release("store-7b4d0f3d", 28411, &[("half", 30)]);
}

#[test]
fn the_store_and_the_backup_of_7a75f323_give_their_answers() {
    check_release("store-7a75f323", 23401, &[("half", 30)]);
}

#[test]
fn the_store_and_the_backup_of_553b8ea3_give_their_answers() {
    check_release("store-553b8ea3", 24301, &[("half", 30)]);
}

#[test]
fn the_store_and_the_backup_of_8e8143ae_give_their_answers() {
    check_release("store-8e8143ae", 27641, &[("half", 30)]);
}

/// `paused` names the paused fills, and the rows that each has at least.
fn check_release(name: &str, first_port: u16, paused: &[(&str, u64)]) {
    let (count, nodes) = if name == "store-7a75f323" { (4, "four") } else { (3, "three") };
    let mut stored = Cluster { folder: tempfile::tempdir().unwrap(), nodes: (0..count).map(|_| None).collect() };
    let folder = stored.folder.path().to_path_buf();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../scenarios/data/{name}.tar.gz"));
    for part in
        [["--strip-components=1", &format!("--exclude={nodes}")], ["--strip-components=2", &format!("{name}/{nodes}")]]
    {
        done(&Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(&folder).args(part).output().unwrap());
    }

    let ports = Vec::from_iter((0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()));
    let addresses = Vec::from_iter(ports.iter().map(|port| port.local_addr().unwrap()));
    // It stands for the broker of sources and sinks, and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let broker = silent.local_addr().unwrap().to_string();
    drop(ports);
    for node in 1..=usize::from(count) {
        let mut config = std::fs::read_to_string(stored.config(node)).unwrap();
        config = config.replace(&format!("127.0.0.1:{}", first_port + count + 1), &broker);
        for (port, address) in (first_port..).zip(&addresses) {
            config = config.replace(&format!("127.0.0.1:{port}"), &address.to_string());
        }
        // The unoptimized program would spend most of the test on heartbeats.
        std::fs::write(stored.config(node), config + "heartbeat_ms = 600\nelection_min_ms = 1500\n").unwrap();
        stored.serve(node);
    }
    for (fill, rows) in paused {
        let is_reported = format!("object = '{fill}' AND state <> 'ready' AND rows_done >= {rows}");
        stored.sql(1, &format!("SELECT 1 / count(*) FROM sys.fills WHERE {is_reported}"));
    }
    // A sink that waits to follow its feeder has no count.
    let sinks = if matches!(name, "store-7b4d0f3d" | "store-7a75f323") { 3 } else { 2 };
    stored.sql(1, &format!("SELECT 1 / (count(unsent_keys) >= least(count(*), {sinks}))::INT FROM sys.sinks"));

    check_transcript(&stored, name, &folder.join("expected-store.txt"), paused);
    // Idle nodes use CPU too. The folder stays, because it has the backup.
    (1..=usize::from(count)).for_each(|node| stored.kill(node));

    let restored = Cluster::start_with(1, &format!("[brokers.main]\naddresses = [\"{broker}\"]\n"));
    done(&seedbed(&["restore", "--config"], &restored.config(1), &[folder.join("backup").to_str().unwrap()]));
    check_transcript(&restored, name, &folder.join("expected-backup.txt"), paused);
}

/// In a transcript, each statement follows `> `, and its rows follow it. The logins at its end need psql.
fn check_transcript(cluster: &Cluster, release: &str, file: &Path, paused: &[(&str, u64)]) {
    let last_line = |sql: &str| {
        let output = cluster.csv(&[sql]);
        done(&output);
        String::from_utf8(output.stdout).unwrap().lines().last().unwrap_or_default().to_owned()
    };
    let mut transcript = std::fs::read_to_string(file).unwrap();
    for (fill, _) in paused {
        let mark = format!("@{fill}");
        if transcript.contains(&mark) {
            // A view that is being replaced has two jobs.
            let job = last_line(&format!("SELECT max(job_id) FROM sys.fills WHERE object = '{fill}'"));
            transcript = transcript.replace(&mark, &job);
        }
    }
    if transcript.contains("@trash") {
        let moved = last_line("SELECT max(replica) FROM sys.trash WHERE node = 1 AND table_name = 'moved'");
        transcript = transcript.replace("@trash", &moved);
    }

    // Steps in lower case are no statements.
    let steps = transcript[2..].split("\n> ").take_while(|step| !step.starts_with("as "));
    let mut pending = Vec::new();
    for step in steps.filter(|step| !step.starts_with(char::is_lowercase)) {
        if let Some((sql, code)) = step.split_once("\nFAILED\n") {
            check_steps(cluster, &std::mem::take(&mut pending));
            let output = cluster.csv(&[sql]);
            assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(code), "{sql}");
            continue;
        }
        pending.push(step);
        // The views above a replaced one follow it by themselves.
        if release == "store-d87cb937" && step.starts_with("WAIT FOR MATERIALIZED VIEW shares") {
            check_steps(cluster, &std::mem::take(&mut pending));
            cluster.sql(1, "SELECT count(*) FROM large");
            cluster.sql(1, "SELECT count(*) FROM chained");
        }
    }
    check_steps(cluster, &pending);
}

/// Each step is a statement and the lines of its answer. One process runs them all, because its start costs more than
/// most.
fn check_steps(cluster: &Cluster, steps: &[&str]) {
    if steps.is_empty() {
        return;
    }
    let steps = Vec::from_iter(steps.iter().map(|step| Vec::from_iter(step.split('\n'))));
    let output = cluster.csv(&Vec::from_iter(steps.iter().map(|step| step[0])));
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));

    // A region is named without its table's id, which a restore changes.
    let mut lines = out.lines().filter_map(|line| line.rsplit('/').next());
    for step in &steps {
        let (sql, expected) = (step[0], &step[1..]);
        let found = Vec::from_iter(lines.by_ref().take(expected.len()));
        assert_eq!(found, expected, "{sql}, or the statement before it\n{err}");
    }
    assert_eq!(lines.next(), None, "the last answer has more rows");
    done(&output);
}
