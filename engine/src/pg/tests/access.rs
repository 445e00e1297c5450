//! Logins, roles and the limits of the port.

use bytes::BufMut;
use postgres_protocol::message::frontend;

use super::{Auth, Cluster, Options, Server, assert_starts, pause};

const USERS: &str = "CREATE USER root PASSWORD 'r' ROLE admin; CREATE USER writer PASSWORD 'w' ROLE read_write; \
    CREATE USER reader PASSWORD 'é'; CREATE USER locked; CREATE TABLE t (k INT PRIMARY KEY)";

async fn with_users() -> Server {
    let server = Server::start().await;
    for statement in USERS.split(';') {
        server.cluster.session().execute(statement).await.unwrap();
    }
    server
}

#[tokio::test]
async fn the_first_user_ends_each_connection_without_a_password() {
    const ENDED: &str = "E 28000 | [permission_denied] the cluster has a user now";
    let server = Server::start().await;
    let (mut creator, mut idle, mut reader) = (server.client().await, server.client().await, server.client().await);
    reader.query("BEGIN").await;
    assert_eq!(creator.query("CREATE USER root PASSWORD 'r' ROLE admin").await, "C CREATE USER");
    assert_starts(&creator.query("SELECT 1").await, ENDED);
    assert_starts(&reader.query("SHOW ALL").await, ENDED);
    assert_starts(&idle.answer().await, ENDED);
}

#[tokio::test]
async fn the_first_user_closes_the_port_to_all_others() {
    let server = with_users().await;
    for (user, password) in [("root", "w"), ("root", ""), ("seedbed", ""), ("locked", ""), ("ROOT", "r")] {
        let expected = format!("E 28P01 | [permission_denied] password authentication failed for user {user:?}");
        assert_eq!(server.log_in(user, password).await.err(), Some(expected));
    }
    let users = server.log_in("reader", "é").await.unwrap().query("SELECT * FROM sys.users").await;
    assert!(users.ends_with("D root | admin | t\nD writer | read_write | t\nC SELECT 4"), "{users}");
}

#[tokio::test]
async fn a_port_beyond_loopback_needs_passwords() {
    for listen in ["0.0.0.0:5432", "[::]:5432", "192.0.2.1:5432", "a.name:5432"] {
        let refusal = Server::with(listen, Auth::Auto, Cluster::options()).await.err().unwrap().to_string();
        assert!(refusal.contains("auth = \"password\""), "{refusal}");
    }
    let server = Server::with("0.0.0.0:5432", Auth::Password, Cluster::options()).await.unwrap();
    let refusal = server.log_in("seedbed", "").await.err().unwrap();
    assert!(refusal.starts_with("E 28000") && refusal.contains("CREATE USER"), "{refusal}");
}

#[tokio::test]
async fn the_port_stays_closed_after_the_last_user_is_dropped() {
    let server = Server::start().await;
    for statement in ["CREATE USER root PASSWORD 'r' ROLE admin", "DROP USER root"] {
        server.cluster.session().execute(statement).await.unwrap();
    }
    assert_starts(&server.log_in("stranger", "").await.err().unwrap(), "E 28000");
}

#[tokio::test]
async fn a_role_limits_every_statement() {
    let server = with_users().await;
    let (mut reader, mut writer) =
        (server.log_in("reader", "é").await.unwrap(), server.log_in("writer", "w").await.unwrap());
    for sql in
        ["INSERT INTO t VALUES (1)", "DELETE FROM t", "TRUNCATE t", "ALTER TABLE t ADD COLUMN n INT", "DROP TABLE t"]
    {
        assert_starts(&reader.query(sql).await, "E 42501");
        assert_starts(&writer.query(sql).await, "C ");
    }
    assert_starts(&reader.query("COPY t FROM STDIN").await, "E 42501");
    for sql in
        ["ADMIN FLUSH TABLE t", "DROP USER reader", "ALTER USER writer ROLE admin", "ALTER USER root PASSWORD 'x'"]
    {
        assert_starts(&writer.query(sql).await, "E 42501");
    }
    assert_eq!(reader.query("ALTER USER reader PASSWORD 'new'").await, "C ALTER USER");
    assert!(server.log_in("reader", "é").await.is_err() && server.log_in("reader", "new").await.is_ok());

    let session = server.cluster.frontend().session_as("reader");
    let rows = arrow::array::RecordBatch::new_empty(arrow::datatypes::Schema::empty().into());
    assert_eq!(session.insert("t", rows).await.unwrap_err().code(), "permission_denied");
}

#[tokio::test]
async fn an_open_connection_follows_changes_of_its_user_on_another_node() {
    let server = with_users().await;
    let (admin, mut client) = (server.cluster.session(), server.log_in("reader", "é").await.unwrap());
    admin.execute("ALTER USER reader ROLE read_write").await.unwrap();
    assert_eq!(client.query("INSERT INTO t VALUES (1)").await, "C INSERT 0 1");
    admin.execute("ALTER USER reader ROLE read_only").await.unwrap();
    pause(Cluster::options().user_cache_ms).await;
    assert_starts(&client.query("INSERT INTO t VALUES (2)").await, "E 42501");
    admin.execute("DROP USER reader").await.unwrap();
    admin.execute("CREATE USER reader ROLE admin").await.unwrap();
    pause(Cluster::options().user_cache_ms).await;
    assert_starts(&client.query("SELECT * FROM t").await, "E 42704 | [unknown_user] user \"reader\" was dropped");
}

#[tokio::test]
async fn each_limit_is_named_when_it_refuses() {
    let options =
        Options { pg_connections: 1, pg_message_bytes: 1 << 16, pg_idle_timeout_ms: 60_000, ..Cluster::options() };
    let server = Server::with("[::1]:1", Auth::Auto, options).await.unwrap();
    let refused = |answer: String, state: &str, option: &str| {
        assert!(answer.starts_with(&format!("E {state}")) && answer.contains(option), "{answer}");
    };
    let mut first = server.client().await;
    refused(server.log_in("second", "").await.err().unwrap(), "53300", "pg_connections");
    pause(2_000).await;
    let mut silent = server.connect();
    pause(1).await;
    refused(server.connect().answer().await, "53300", "pg_connections");
    refused(silent.answer().await, "57014", "pg_login_timeout_ms");
    // The header is enough.
    first.output.put_slice(b"Q\0\x01\0\x01");
    refused(first.answer().await, "54000", "pg_message_bytes");
    pause(2_000).await;
    let mut idle = server.client().await;
    for name in 0..33 {
        frontend::parse(&name.to_string(), &" ".repeat(2_000), [], &mut idle.output).unwrap();
    }
    refused(idle.sync().await, "54000", "prepared statements");
    refused(idle.answer().await, "57P05", "pg_idle_timeout_ms");
}
