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
