//! Waits that are no stalls.

use super::command::Project;

#[test]
fn a_client_may_wait_for_the_only_connection_of_a_port() {
    let text = r#"# Goal.
cluster.nodes = 1
cluster.options = { pg_connections = 1, pg_idle_timeout_ms = 15000 }
cluster.clients.a = { protocol = "postgres", user = "root", password = "sesame" }
cluster.clients.b = { protocol = "postgres", user = "root", password = "sesame" }
step = [
    { sql = "CREATE USER root PASSWORD 'sesame' ROLE admin" },
    { sql = "CREATE TABLE t (k INT PRIMARY KEY)" },
    { sql = "INSERT INTO t VALUES (1)", client = "a" },
    { sql = "INSERT INTO t VALUES (2)", client = "b", within = "30s" },
]
"#;
    let project = Project::new();
    project.write("scenarios/x.toml", text);
    project.sim("run x --seeds 1..1", 0);
}

/// The leader confirms a read with a heartbeat, whose timeout is `election_min_ms`.
#[test]
fn a_read_may_wait_until_raft_gives_up_a_silent_connection() {
    let text = r#"# Goal.
cluster.options = { election_min_ms = 6000, election_max_ms = 12000, rpc_timeout_ms = 400, retry_max_ms = 100 }
step = [
    { sql = "CREATE TABLE t (k INT PRIMARY KEY) WITH (replicas = 2)" },
    { sql = "INSERT INTO t VALUES (1)" },
    { sleep = "2s" },
    { FAULT },
    { sql = "SELECT k FROM t" },
]
"#;
    let late = r#"cut = { kind = "append", side = "answer", late = "20s" }"#;
    let half_open = r#"half_open = "follower of t/0", to = "leader of t/0""#;
    for fault in [late, half_open] {
        let project = Project::new();
        project.write("scenarios/x.toml", &text.replace("FAULT", fault));
        project.sim("run x --seeds 1..1", 0);
    }
}
